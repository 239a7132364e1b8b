package recordcmd

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"github.com/consentd/consentd/cmd/internal/backoffice/people"
	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/cmd/internal/cli/tableflags"
	"github.com/consentd/consentd/cmd/internal/cli/timeflag"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/consent/subjectid"
	"github.com/consentd/consentd/internal/lib/wording"
	"github.com/consentd/consentd/internal/table"
	"github.com/consentd/consentd/internal/table/idcell"
	"github.com/spf13/cobra"
	"golang.org/x/sync/errgroup"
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

	ids      []string // paths from --ids
	columns  []string
	encoding string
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
	id, file    string
	line        int
	mayBeHeader bool
}

// listHistories prints one line of JSON for each event of the ids in --ids. As in an export,
// invalid rows are reported and skipped, and the command then fails.
func listHistories(ctx context.Context, c *cli.Context, f *historyFlags) error {
	defer cli.SetMinHeap(cli.MinHeapGrowth)()

	list, err := f.readIDs(c)
	if err != nil {
		return err
	}

	server, err := c.Connect(ctx)
	if err != nil {
		return err
	}
	defer server.Close()

	counts, err := f.printHistories(ctx, c, timeflag.PeopleOf(c, server), list.ids)
	if err != nil {
		c.Messagef("consentd: the listing is incomplete: discard it, and rerun the command")
		return err
	}

	counts.report(c)
	if invalid := len(list.invalidRows); invalid > 0 {
		return fmt.Errorf("the listing lacks %s: correct or delete each one, and rerun the command",
			wording.CountOf(invalid, "invalid row"))
	}
	return nil
}

// listingCounts describes a listing.
type listingCounts struct {
	events  int
	known   int        // the number of ids that have events
	unknown []listedID // the ids without events
}

// add counts an id and its number of events.
func (n *listingCounts) add(listed listedID, events int) {
	n.events += events
	switch {
	case events > 0:
		n.known++
	case !listed.mayBeHeader:
		n.unknown = append(n.unknown, listed)
	}
}

// report prints the counts. An id without events may have been altered, as by a spreadsheet that
// drops leading zeros, and that person's wrong events would then escape the repair.
func (n *listingCounts) report(c *cli.Context) {
	c.Messagef("consentd: listed %s of %s", wording.CountOf(n.events, "event"),
		wording.CountOf(n.known, "id"))

	switch {
	case n.events == 0:
		c.Messagef("consentd: no events found: check --column and --tenant")
	case len(n.unknown) > 0:
		first := n.unknown[0]
		c.Messagef("consentd: no events found for %d of %d ids, such as %s:%d. If they should "+
			"have events, check their spelling, such as case and leading zeros", len(n.unknown),
			n.known+len(n.unknown), first.file, first.line)
	}
}

// isPlaceholder reports whether an id stands for a missing value, such as "null". Lists reject such
// ids, but the server accepts the opt-outs that a bug writes under them.
func isPlaceholder(id string) bool {
	_, isAccepted := subjectid.Normalize(id, false)
	return isAccepted && idcell.ProblemOfValue(strings.TrimSpace(id)) != "" &&
		!idcell.HasAddress(id) && !subjectid.IsRounded(id)
}

// idList collects the distinct ids in the files of --ids, one column after the other.
type idList struct {
	cli      *cli.Context
	columns  []string // a single "" stands for the only column
	encoding string

	ids      []listedID
	isListed map[string]bool

	// The keys are row numbers.
	invalidRows map[uint64]bool
	emptyCells  map[uint64]int

	unusedBy map[string]int // the number of read columns that differ from a likely id column
}

// readIDs reads every column of --column. It reads the files once for each, because the reader's
// rules for alias columns would drop made-up ids such as "null".
func (f *historyFlags) readIDs(c *cli.Context) (*idList, error) {
	l := &idList{
		cli:         c,
		columns:     f.columns,
		encoding:    f.encoding,
		isListed:    map[string]bool{},
		invalidRows: map[uint64]bool{},
		emptyCells:  map[uint64]int{},
		unusedBy:    map[string]int{},
	}
	if len(l.columns) == 0 {
		l.columns = []string{""}
	}

	// Standard input can be read only once, so later columns get a copy.
	var copied bytes.Buffer
	stdin := c.Stdin
	if len(l.columns) > 1 {
		stdin = io.TeeReader(stdin, &copied)
	}
	for _, column := range l.columns {
		if err := l.readColumn(f.ids, column, stdin); err != nil {
			return nil, err
		}
		stdin = bytes.NewReader(copied.Bytes())
	}

	if len(l.ids) == 0 {
		return nil, errors.New("no ids found: check the file of --ids, and --column")
	}
	for _, name := range slices.Sorted(maps.Keys(l.unusedBy)) {
		if l.unusedBy[name] == len(l.columns) {
			c.Messagef("consentd: column %q may contain more ids: to list them too, pass "+
				"--column once for each id column", name)
		}
	}
	return l, nil
}

// readColumn adds the ids in one column of the files.
func (l *idList) readColumn(paths []string, column string, stdin io.Reader) error {
	list, err := table.Open(paths, table.Options{Stdin: stdin, Column: column, Encoding: l.encoding})
	if err != nil {
		return adviseColumn(err)
	}
	defer list.Close() //nolint:errcheck // read-only

	// The header of a single column may be an id, such as "user". A real header has no events.
	for _, f := range list.Files {
		if column == "" && len(f.Head) == 1 && !f.NoHeader {
			l.add(listedID{id: f.Head[0], file: f.FullName(), line: f.StartLine, mayBeHeader: true})
		}
	}

	for row := range exportRows(list, 0) {
		if row.listErr != nil {
			return row.listErr
		}
		l.addRow(row.Row)
	}

	if column == l.columns[0] { // the warnings are the same for every column
		tableflags.ReportWarnings(l.cli, append(list.Notices(), list.Warnings()...))
	}
	for _, name := range list.UnusedIDColumns() {
		l.unusedBy[name]++
	}
	return nil
}

// addRow adds a row's id, or reports the row as invalid.
func (l *idList) addRow(row table.Row) {
	// A customer may have no address, so one id in any of the columns is enough.
	if strings.TrimSpace(row.Subject) == "" {
		l.emptyCells[row.Number]++
		if l.emptyCells[row.Number] < len(l.columns) {
			return
		}
	}

	if row.Err != nil && !isPlaceholder(row.Subject) {
		l.cli.Messagef("%s:%d: %v", row.File, row.Line, row.Err)
		l.invalidRows[row.Number] = true
		return
	}
	l.add(listedID{id: row.Subject, file: row.File, line: row.Line})
}

func (l *idList) add(listed listedID) {
	if !l.isListed[listed.id] {
		l.isListed[listed.id] = true
		l.ids = append(l.ids, listed)
	}
}

// printHistories prints the events in the order of the ids, and counts them.
func (f *historyFlags) printHistories(
	ctx context.Context, c *cli.Context, tenant *people.Tenant, ids []listedID,
) (*listingCounts, error) {
	// A stale replica would omit the newest events, which would then escape their retraction.
	required := cmp.Or(f.Consistency(), cli.FullyConsistent())

	listing := newPass(c, "listing", len(ids))
	defer listing.Clear()

	counts := &listingCounts{}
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
			return nil, err
		}

		// Standard output may be the terminal that shows the progress.
		if cli.IsTerminal(c.Stdout) {
			listing.Clear()
		}
		if err := c.Write(slices.Concat(texts...), nil); err != nil {
			return nil, err
		}

		for i, text := range texts {
			counts.add(chunk[i], bytes.Count(text, []byte("\n")))
		}
	}
	return counts, nil
}

// lineError adds a position in an input file to the error of a call, if that line's id has caused
// it. The result then doesn't wrap err, because cli.Context.Report would print only the server's
// message.
func lineError(c *cli.Context, file string, line int, err error) error {
	text, isInvalid := c.ErrorText(err)
	isInvalidID := isInvalid && strings.HasPrefix(text, "subject")
	if !isInvalidID && !errors.Is(err, consent.ErrTooManyLinks) {
		return err
	}
	return fmt.Errorf("%s:%d: %s", file, line, text)
}

// pass makes a call for each of many items, and shows its progress.
type pass struct {
	*cli.Progress
	label       string
	done, total int64
	concurrency int
}

func newPass(c *cli.Context, label string, total int) *pass {
	return &pass{
		Progress:    c.NewProgress(),
		label:       label,
		total:       int64(total),
		concurrency: concurrentCalls,
	}
}

// run calls f concurrently for the next n items, with indexes from 0. It stops at the first error,
// and returns nil only if every call has succeeded.
func (p *pass) run(ctx context.Context, n int, f func(context.Context, int) error) error {
	calls, callCtx := errgroup.WithContext(ctx)
	calls.SetLimit(p.concurrency)
	for i := 0; i < n && callCtx.Err() == nil; i++ {
		calls.Go(func() error { return f(callCtx, i) })
		p.done++
		p.Renew(p.done, p.total, func() string { return p.label })
	}

	err := calls.Wait()
	return cmp.Or(ctx.Err(), err)
}
