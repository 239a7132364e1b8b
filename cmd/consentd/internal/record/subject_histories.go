package record

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"golang.org/x/sync/errgroup"

	"github.com/consentd/consentd/cmd/consentd/internal/timeflag"
	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/cmd/internal/tableflags"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/subjectid"
	"github.com/consentd/consentd/lists"
	"github.com/consentd/consentd/people"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

const (
	// concurrentCalls hides the latency of a call, and leaves a server's capacity to checks.
	concurrentCalls = 16
	// bufferedHistories is the number of histories that a listing holds to print them in order.
	bufferedHistories = 256
)

// historyFlags are the flags of subject history.
type historyFlags struct {
	cli.CheckFlags
	retained bool

	ids    []string // paths from --ids
	column string
}

// checkArgs checks the arguments of subject history, and rejects the flags of its other form.
func (f *historyFlags) checkArgs(cmd *cobra.Command, args []string) error {
	// The configuration isn't applied yet, so its default format can't conflict with --ids.
	output := cmd.Flag("output")
	format := cli.Format(output.Value.String())
	rejectsJSON := output.Changed && (format == cli.FormatTable || format == cli.FormatYAML)

	switch {
	case len(f.ids) == 0 && cmd.Flags().Changed("column"):
		return cli.UsageErrorf("--column requires --ids")
	case len(f.ids) == 0:
		return oneSubject(cmd, args)
	case len(args) > 0:
		return cli.UsageErrorf("--ids can't be combined with SUBJECT")
	case rejectsJSON:
		return cli.UsageErrorf("--ids prints one line of JSON per event: omit -o %s", format)
	}
	return nil
}

// listedID is an id in a file of --ids.
type listedID struct {
	id, file string
	line     int
}

// listHistories prints one line of JSON for each event of the ids in --ids. As in an export,
// invalid rows are reported and skipped, and the command then fails.
func listHistories(ctx context.Context, c *cli.Context, f *historyFlags) error {
	ids, invalid, err := f.readIDs(c)
	if err != nil {
		return err
	}

	server, err := c.Connect(ctx)
	if err != nil {
		return err
	}
	defer server.Close()

	events, known, err := f.printHistories(ctx, c, timeflag.PeopleOf(c, server), ids)
	if err != nil {
		c.Messagef("consentd: the listing is incomplete: discard it, and rerun the command")
		return err
	}

	c.Messagef("consentd: listed %s of %s", cli.CountOf(events, "event"), cli.CountOf(known, "id"))
	if events == 0 {
		c.Messagef("consentd: no events found: check --column and --tenant")
	}
	if invalid > 0 {
		return fmt.Errorf("the listing lacks %s: correct or delete each one, and rerun the command",
			cli.CountOf(invalid, "invalid row"))
	}
	return nil
}

// unnamedColumn is the name that package lists gives the column of a file without a header.
const unnamedColumn = "subject"

// isPlaceholder reports whether an id stands for a missing value, such as "null". Lists reject such
// ids, but the server accepts the opt-outs that a bug writes under them.
func isPlaceholder(id string) bool {
	optOut := &consentv1.Event{Subject: id, Kind: consentv1.EventKind_EVENT_KIND_SUPPRESSED}
	_, isAccepted := consent.NormalizeSubject(id, false)
	return isAccepted && lists.CheckOptOut(optOut) != nil && !subjectid.IsRounded(id)
}

// readIDs returns the distinct ids of the lists, and the number of invalid rows.
func (f *historyFlags) readIDs(c *cli.Context) (ids []listedID, invalid int, _ error) {
	// Row.Duplicate ignores the case of addresses, which some tenants distinguish.
	list, err := lists.Open(f.ids, lists.Options{
		Format: lists.CSV, SubjectsOnly: true, Unmarked: true, Stdin: c.Stdin, Column: f.column,
	})
	if err != nil {
		return nil, 0, err
	}
	defer list.Close() //nolint:errcheck // read-only

	// The header of a single column may be an id, such as "user". A real header has no events.
	isListed := map[string]bool{}
	for _, schema := range list.Schemas() {
		if f.column == "" && len(schema.Unused) == 1 && schema.Unused[0] != unnamedColumn {
			isListed[schema.Unused[0]] = true
			ids = append(ids, listedID{schema.Unused[0], schema.File, 1})
		}
	}

	file := ""
	for row := range exportRows(list, 0) {
		followsTitle := row.File != file && row.Line > 2 && len(list.Header()) == 1
		if followsTitle {
			c.Messagef("%s:%d: warning: earlier lines were read as a title: move any ids among "+
				"them to the end", row.File, row.Line)
		}
		file = row.File

		switch {
		case row.listErr != nil:
			return nil, 0, row.listErr
		case row.Err != nil && !isPlaceholder(row.Subject):
			c.Messagef("%s:%d: %v", row.File, row.Line, row.Err)
			invalid++
		case !isListed[row.Subject]:
			isListed[row.Subject] = true
			ids = append(ids, listedID{row.Subject, row.File, row.Line})
		}
	}

	if len(ids) == 0 {
		return nil, 0, errors.New("no ids found: check the file of --ids, and --column")
	}

	tableflags.ReportWarnings(c, list)
	for _, name := range list.UnusedIDColumns() {
		c.Messagef("consentd: column %q may contain more ids: list them with --column %[1]q", name)
	}
	return ids, invalid, nil
}

// printHistories prints the events in the order of the ids. It returns the number of events, and
// the number of ids that have any.
func (f *historyFlags) printHistories(
	ctx context.Context, c *cli.Context, tenant *people.Tenant, ids []listedID,
) (events, known int, _ error) {
	// A stale replica would omit the newest events, which would then escape their retraction.
	required := cmp.Or(f.Consistency(), cli.FullyConsistent())

	listing := newPass(c, "listing", len(ids))
	defer listing.Clear()

	for chunk := range slices.Chunk(ids, bufferedHistories) {
		texts := make([][]byte, len(chunk))
		err := listing.run(ctx, len(chunk), func(ctx context.Context, i int) error {
			listed := chunk[i]
			history, _, err := tenant.Events(ctx, listed.id, required, f.retained)
			if err != nil {
				return lineError(c, listed.file, listed.line, err)
			}
			texts[i], err = eventLines(c.Tenant(), listed.id, history)
			return err
		})
		if err != nil {
			return 0, 0, err
		}

		// Standard output may be the terminal that shows the progress.
		if cli.IsTerminal(c.Stdout) {
			listing.Clear()
		}
		if err := c.Write(slices.Concat(texts...), nil); err != nil {
			return 0, 0, err
		}

		for _, text := range texts {
			events += bytes.Count(text, []byte("\n"))
			if len(text) > 0 {
				known++
			}
		}
	}
	return events, known, nil
}

// lineError adds a position in an input file to the error of a call, if that line's id has caused
// it. The result then doesn't wrap err, because cli.Context.Report would print only the server's
// message.
func lineError(c *cli.Context, file string, line int, err error) error {
	text, isInvalid := c.ErrorText(err)
	isInvalidID := isInvalid && strings.HasPrefix(text, "subject")
	exceedsLimit := errors.Is(err, consent.ErrLongHistory) ||
		errors.Is(err, consent.ErrTooManyLinks)
	if !isInvalidID && !exceedsLimit {
		return err
	}
	return fmt.Errorf("%s:%d: %s", file, line, text)
}

// pass makes a call for each of many items, and shows its progress.
type pass struct {
	*cli.Progress
	label       string
	done, total int64
}

func newPass(c *cli.Context, label string, total int) *pass {
	return &pass{Progress: c.NewProgress(), label: label, total: int64(total)}
}

// run calls f concurrently for the next n items, with indexes from 0. It stops at the first error,
// and returns nil only if every call has succeeded.
func (p *pass) run(ctx context.Context, n int, f func(context.Context, int) error) error {
	calls, callCtx := errgroup.WithContext(ctx)
	calls.SetLimit(concurrentCalls)
	for i := 0; i < n && callCtx.Err() == nil; i++ {
		calls.Go(func() error { return f(callCtx, i) })
		p.done++
		p.Renew(p.done, p.total, func() string { return p.label })
	}

	err := calls.Wait()
	return cmp.Or(ctx.Err(), err)
}
