package checkcmd

import (
	"context"
	"errors"
	"io"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/consentd/consentd/cache/nearcache"
	"github.com/consentd/consentd/client"
	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/cmd/internal/cli/tableflags"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/lib/ctxsleep"
	"github.com/consentd/consentd/internal/table"
	"github.com/spf13/cobra"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// NewWatchCommand returns the watch command.
func NewWatchCommand(c *cli.Context) *cobra.Command {
	var q cli.CheckFlags
	list := &watchList{
		cli: c,
		options: table.Options{
			Stdin: c.Stdin,
		},
	}

	cmd := &cobra.Command{
		Use:   "watch PERMISSION",
		Short: "Stream the answers for a segment as they change",
		Long: `Print the current answer for each id in a file, then stream changes. An answer can
change because of an event such as a withdrawal, the passage of time, or a new policy.

The most recent line for an id is its current answer. All answers are printed again when the file
changes, and after an interruption such as a lost connection. To fail closed, treat every id as
denied during an interruption and after the command exits.

If people have several ids, pass the alias columns with --also-column. An opt-out under any of a
person's ids applies.

` + unknownIDsHelp,
		Example: `  consentd watch recommendations/web --ids ids.txt
  set -o pipefail
  consentd watch newsletter/email --ids users.csv --column email -o ndjson | ./update-mailing-tool`,
		Args: cli.ExactArgs(1, "expected one permission, such as newsletter/email"),
		RunE: c.WrapRun(func(cmd *cobra.Command, args []string) error {
			return runWatch(cmd.Context(), c, &q, list, args[0])
		}),
	}

	cmd.Flags().StringArrayVar(&list.paths, "ids", nil,
		"`FILE` of ids, one per line or in a CSV column, or - for standard input; repeatable")
	tableflags.Add(cmd.Flags(), &list.options)
	list.guard.AddFlag(cmd.Flags())
	cobra.CheckErr(cmd.MarkFlagRequired("ids"))
	q.AddSubject(cmd)
	return cmd
}

// runWatch prints the initial decisions for a list, and then streams changes until ctx is done.
func runWatch(
	ctx context.Context, c *cli.Context, q *cli.CheckFlags, list *watchList, permission string,
) error {
	if c.Format == cli.FormatYAML {
		return cli.UsageErrorf("watch doesn't support -o yaml: use ndjson or table")
	}
	question, err := q.Question("")
	if err != nil {
		return err
	}
	if len(list.paths) > 1 && slices.Contains(list.paths, "-") {
		return cli.UsageErrorf("--ids - can't be combined with files: save standard input to a " +
			"file, so that the list can be reloaded")
	}
	if err := list.options.Validate(); err != nil {
		return cli.UsageErrorf("%w", err)
	}
	first, err := list.open()
	if err != nil {
		return err
	}
	defer first.Close() //nolint:errcheck // read-only

	server, err := c.Connect(ctx)
	if err != nil {
		return err
	}
	defer server.Close()

	asked := client.Segment{
		Permission:   permission,
		SubjectType:  question.SubjectType,
		SimilarGoods: question.SimilarGoods,
	}
	list.server, list.question = server.Client, asked
	if err := list.read(ctx, first); err != nil {
		return c.DescribePermissionError(ctx, err, permission)
	}

	near, err := client.NewNearCache(nearcache.Options{
		Conn:     server.Conn(),
		MaxBytes: watchCacheBytes,
		Tenants:  []string{c.NamedTenant()},
	})
	if err != nil {
		return err
	}
	defer near.Close()

	w := &watcher{
		server:     server.Client,
		near:       near,
		list:       list,
		tenantName: c.Tenant(),
		out:        newWatchOutput(c),
		question:   asked,
	}
	w.question.Buckets = true
	err = w.run(ctx, c.Timeout)

	// A signal is the normal way to stop watching.
	if ctx.Err() != nil {
		return nil
	}
	return c.DescribePermissionError(ctx, err, permission)
}

// watchCacheBytes is the minimum size of an in-process cache. The watcher caches no records.
const watchCacheBytes = 16 << 20

// run prints all answers and then their changes, and restarts after each interruption. It returns
// on a non-retryable error, or on any error before the first full set of answers.
func (w *watcher) run(ctx context.Context, timeout time.Duration) error {
	if err := w.waitReady(ctx, timeout); err != nil {
		return err
	}
	for {
		err := w.follow(ctx)
		switch {
		case ctx.Err() != nil:
			return ctx.Err()
		case errors.Is(err, errListChanged):
			continue
		case !w.out.complete || isFinal(err):
			return err
		}
		if err := w.out.interrupted(err); err != nil {
			return err
		}

		// After lost writes, the in-process cache is ready, and follow fails again at once.
		if err := ctxsleep.For(ctx, watchInterval); err != nil {
			return err
		}
		if err := w.waitReady(ctx, 0); err != nil {
			return err
		}
	}
}

// waitReady blocks until the cache has caught up with all writes that precede the call. A zero
// timeout means no limit.
func (w *watcher) waitReady(ctx context.Context, timeout time.Duration) error {
	for began := time.Now(); ; {
		attempt, cancel := context.WithTimeout(ctx, time.Second)
		_, err := w.near.View(attempt, consent.Consistency{Full: true})
		cancel()
		if err == nil {
			return nil
		}
		if refused := w.near.Ready(); isFinal(refused) {
			return refused
		}
		if timeout > 0 && time.Since(began) > timeout {
			return err
		}
		if err := ctxsleep.For(ctx, watchInterval); err != nil {
			return err
		}
	}
}

// isFinal reports whether an error is non-retryable.
func isFinal(err error) bool {
	switch status.Code(err) {
	case codes.InvalidArgument, codes.NotFound, codes.PermissionDenied, codes.Unauthenticated,
		codes.Unimplemented:
		return true
	}
	return errors.Is(err, errOutput)
}

type watchList struct {
	cli      *cli.Context
	paths    []string
	options  table.Options
	server   *client.Client
	question client.Segment
	guard    cli.AudienceGuard
	subjects []string
	people   watchPeople   // nil without alias columns
	rejected []string      // the subjects that the last read dropped because of an unusable row
	files    []os.FileInfo // as of the last read; nil for standard input
	checked  time.Time
}

// errEscapedID is returned for an id whose leading apostrophe may have been added by a spreadsheet.
// Opt-outs may be recorded with or without the apostrophe, but without alias columns, watch tracks
// only one form.
var errEscapedID = errors.New("ambiguous id: the leading apostrophe may be a spreadsheet escape " +
	"character. Export the ids unescaped, so that no opt-out is missed")

func (l *watchList) open() (*table.Reader, error) {
	// Stat the files before reading them, so that a concurrent change is detected.
	if !slices.Contains(l.paths, "-") {
		files, err := l.stat()
		if err != nil {
			return nil, err
		}
		l.files = files
	}

	list, err := table.Open(l.paths, l.options)
	return list, tableflags.Advise(err)
}

func (l *watchList) stat() (files []os.FileInfo, err error) {
	files = make([]os.FileInfo, len(l.paths))
	for i, path := range l.paths {
		if files[i], err = os.Stat(path); err != nil {
			return nil, err
		}
	}
	return files, nil
}

// read loads the list's distinct ids, without normalizing them.
func (l *watchList) read(ctx context.Context, list *table.Reader) error {
	tableflags.ReportWarnings(l.cli, list.Notices())
	if err := checkUnsplit(ctx, l.cli, l.server, list); err != nil {
		return err
	}
	l.cli.ReportUnusedIDs(list.UnusedIDColumns())

	var people watchPeople
	if list.HasAliases() {
		people = watchPeople{}
	}

	var subjects []string
	seen := map[string]struct{}{}
	unusable := unusableRows{to: l.cli}
	guard := cli.AudienceGuard{NewIDs: l.guard.NewIDs}
	for {
		row, err := list.Next()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return err
		}

		row.Err = rowProblem(&row)
		if people != nil {
			people.add(&row)
		} else if row.Err == nil && len(row.AlsoKnownAs) > 0 {
			row.Err = errEscapedID
		}
		if row.Err != nil {
			unusable.add(row.File, row.Line, row.Err)
			continue
		}

		if _, repeated := seen[row.Subject]; !repeated {
			subject := strings.Clone(row.Subject) // rows may share a buffer
			seen[subject] = struct{}{}
			subjects = append(subjects, subject)
			guard.IDs.Add(subject)
		}
		for _, alias := range row.AlsoKnownAs {
			guard.Aliases.Add(alias)
		}
	}

	people.finish(&unusable)
	unusable.reportRest()
	l.cli.ReportHashes(list.HashedColumns())
	tableflags.ReportWarnings(l.cli, list.Warnings())

	allAllowed := func() (bool, error) { return l.allAllowed(ctx, subjects, people) }
	if err := guard.Check(ctx, l.cli, l.server, allAllowed); err != nil {
		return err
	}

	l.rejected = slices.DeleteFunc(slices.Clone(l.subjects),
		func(subject string) bool { return !people.isUnusable(subject) })
	l.subjects, l.people = slices.DeleteFunc(subjects, people.isUnusable), people
	return nil
}

// allAllowed reports whether none of the subjects is denied.
func (l *watchList) allAllowed(
	ctx context.Context, subjects []string, people watchPeople,
) (bool, error) {
	withAliases := func(yield func(string, []string) bool) {
		for _, subject := range subjects {
			var aliases []string
			if people != nil {
				aliases = people.aliasesOf(subject)
			}
			if !yield(subject, aliases) {
				return
			}
		}
	}

	for chunk, err := range l.server.CheckPeople(ctx, l.question, withAliases) {
		if err != nil {
			return false, err
		}
		for i := range chunk.Asked() {
			if !chunk.Reason(i).Allows() {
				return false, nil
			}
		}
	}
	return true, nil
}

// changed reloads the list if a file has changed, and reports whether it did. An invalid file is
// ignored until it changes again.
func (l *watchList) changed(ctx context.Context) bool {
	if l.files == nil || time.Since(l.checked) < time.Second {
		return false
	}
	l.checked = time.Now()

	now, err := l.stat()
	if err != nil || slices.EqualFunc(l.files, now, isUnchangedFile) {
		return false
	}

	previous := l.files
	if err := l.readAgain(ctx); err != nil {
		if errors.As(err, new(*client.Error)) { // a server error, so retry the same file
			l.files = previous
		}
		l.cli.Messagef("consentd: reload failed, keeping the previous list: %s", err)
		return false
	}
	return true
}

func (l *watchList) readAgain(ctx context.Context) error {
	list, err := l.open()
	if err != nil {
		return err
	}
	defer list.Close() //nolint:errcheck // read-only
	return l.read(ctx, list)
}

// isUnchangedFile reports whether a file was neither replaced nor modified between two stat calls.
func isUnchangedFile(before, now os.FileInfo) bool {
	return os.SameFile(now, before) && now.Size() == before.Size() &&
		now.ModTime().Equal(before.ModTime())
}
