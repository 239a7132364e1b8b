package checkcmd

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/consentd/consentd/client"
	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/cmd/internal/cli/tableflags"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/checkcore"
	"github.com/consentd/consentd/internal/lib/atomicfile"
	"github.com/consentd/consentd/internal/lib/wording"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/table"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

const (
	// outputBufferBytes is the pipe capacity on Linux. A smaller buffer needs more system calls.
	outputBufferBytes = 64 << 10
	// segmentHeapGrowth is the minimum heap growth between GC cycles. A larger heap costs more in
	// page faults than it saves in GC time.
	segmentHeapGrowth = 16 << 20
)

// segmentOutput is the output of segment. Each subject is allowed, denied or unusable.
type segmentOutput struct {
	Permission    string         `json:"permission"`
	Subjects      int            `json:"subjects"`
	Allowed       int            `json:"allowed"`
	Denied        int            `json:"denied"`
	Unusable      int            `json:"unusable"`
	ByReason      map[string]int `json:"by_reason"`
	PolicyVersion int64          `json:"policy_version"`
	Revision      string         `json:"revision"`
}

func checkSegment(ctx context.Context, c *cli.Context, f *segmentFlags, permission string) error {
	defer cli.SetMinHeap(segmentHeapGrowth)()

	// Keep blank rows, because downstream jobs join the output to the input by row number.
	f.options.KeepBlank = f.format() == decisionsCSV

	// Another reading of an alias may be a stranger, whose opt-out would delete this person's data.
	f.options.LiteralAliases = f.deletions

	if err := f.validate(c); err != nil {
		return err
	}
	if !slices.ContainsFunc(f.in, mayHaveRows) {
		return writeEmptySegment(ctx, c, f, permission)
	}
	list, err := table.Open(f.in, f.options)
	if err != nil {
		return tableflags.Advise(err)
	}
	defer list.Close() //nolint:errcheck // read-only
	tableflags.ReportWarnings(c, list.Notices())

	question, err := f.Question("")
	if err != nil {
		return err
	}
	server, err := c.Connect(ctx)
	if err != nil {
		return err
	}
	defer server.Close()

	asked := client.Segment{
		Permission:   permission,
		SubjectType:  question.SubjectType,
		SimilarGoods: question.SimilarGoods,
		Consistency:  question.Consistency,
	}
	if err := checkUnsplit(ctx, c, server.Client, list); err != nil {
		return err
	}
	c.ReportUnusedIDs(list.UnusedIDColumns())

	to, file, err := f.openOutput(c, list.Paths())
	if err != nil {
		return err
	}
	if file != nil {
		defer file.Discard()
	}
	f.warnOfJSONName(c)

	// A failed run discards its file, but can't take back what a pipe has received.
	if isStreamed := file == nil && to != io.Discard; isStreamed && f.isAudience() {
		to = f.guard.Hold(to)
		defer f.guard.Close()
	}

	s := &segment{
		list:     list,
		format:   f.format(),
		progress: c.NewProgress(),
		out:      segmentOutput{Permission: permission, ByReason: map[string]int{}},
		question: asked,
		guard:    &f.guard,
	}
	s.unusable.to = s.progress
	if err := s.startOutput(to); err != nil {
		return err
	}

	deletions := &deletionLookup{segment: s}
	switch s.format {
	case deletionsCSV:
		err = deletions.write(ctx, server.Client, f.deleteExpired)
	case optOutsCSV:
		err = s.writeOptOutTimes(ctx, server.Client)
	default:
		err = s.run(ctx, server.Client, len(f.options.Aliases) > 0)
	}
	s.unusable.reportRest()
	s.progress.Clear()
	c.ReportHashes(list.HashedColumns())
	if err != nil {
		return c.DescribePermissionError(ctx, err, permission)
	}
	if err := s.checkAudience(ctx, c, server.Client); err != nil {
		return err
	}

	if err := s.finishOutput(file); err != nil {
		return err
	}
	s.warnOfEscapedCells(c)
	if s.format == deletionsCSV {
		return deletions.finish(c)
	}
	return s.printSummary(c)
}

// checkAudience prints the warnings about the list. It returns an error if the ids are so wrong
// that the output would mislead.
func (s *segment) checkAudience(ctx context.Context, c *cli.Context, server *client.Client) error {
	tableflags.ReportWarnings(c, s.list.Warnings())
	if s.checkedNobody() {
		return fmt.Errorf("no row is usable (%d read), so nothing was written: correct the "+
			"rows, or select other columns with --column and --also-column", s.out.Subjects)
	}

	allAllowed := func() (bool, error) { return s.out.Allowed > 0 && s.out.Denied == 0, nil }
	return s.guard.Check(ctx, c, server, allAllowed)
}

// warnOfEscapedCells reports changes to the copied values, because a program that reads the output
// takes the apostrophe for a part of the value.
func (s *segment) warnOfEscapedCells(c *cli.Context) {
	if s.escapedIDs > 0 {
		c.Messagef("consentd: warning: added an apostrophe before %s that a spreadsheet might "+
			"evaluate: remove it before you join the output to a table",
			wording.CountOf(s.escapedIDs, "id"))
	}
	if s.format == allowedRows && s.table.EscapedCells() > 0 {
		c.Messagef("consentd: warning: escaped %s with a leading apostrophe, so that a "+
			"spreadsheet doesn't evaluate a formula. To keep all values unchanged, pass the input "+
			"as JSON Lines, which are never escaped",
			wording.CountOf(s.table.EscapedCells(), "cell"))
	}
}

// mayHaveRows reports whether an input is anything but a file of zero bytes. Empty standard input
// stays an error, because a shell hides the failure of the program that feeds a pipe.
func mayHaveRows(path string) bool {
	info, err := os.Stat(path)
	return path == "-" || err != nil || !info.Mode().IsRegular() || info.Size() > 0
}

// writeEmptySegment writes the output for files without a header or rows.
func writeEmptySegment(
	ctx context.Context, c *cli.Context, f *segmentFlags, permission string,
) error {
	if err := f.validateEmptyInput(); err != nil {
		return err
	}
	if err := probePermission(ctx, c, permission); err != nil {
		return c.DescribePermissionError(ctx, err, permission)
	}

	to, file, err := f.openOutput(c, f.in)
	if err != nil {
		return err
	}
	if file != nil {
		defer file.Discard()
	}
	c.Messagef("consentd: warning: the input has zero bytes, so the output has no ids")

	s := &segment{
		format: f.format(),
		out:    segmentOutput{Permission: permission, ByReason: map[string]int{}},
	}
	if s.format == allowedRows {
		s.format = allowedLines // there is no header to copy
	}
	if err := s.startOutput(to); err != nil {
		return err
	}
	if err := s.finishOutput(file); err != nil {
		return err
	}
	return s.printSummary(c)
}

// archiveExtensions belong to formats that have a header even if they contain no data.
var archiveExtensions = strings.Fields(".gz .gzip .tgz .zip .xlsx .xlsm .bz2 .xz .zst .7z .tar")

// validateEmptyInput returns an error unless files of zero bytes may pass for an empty segment. A
// failed export leaves such a file too.
func (f *segmentFlags) validateEmptyInput() error {
	for _, path := range f.in {
		if slices.Contains(archiveExtensions, strings.ToLower(filepath.Ext(path))) {
			return fmt.Errorf("%s has zero bytes, so it isn't a valid archive: check that the "+
				"export succeeded", cli.OneLine(path))
		}
	}

	// An empty list of allowed people fails closed, but an empty suppression list blocks nobody.
	if f.format() == decisionsCSV {
		return fmt.Errorf("%s has zero bytes, so the output would list no denied people, and "+
			"wasn't written: check that the export succeeded", cli.OneLine(f.in[0]))
	}
	if f.optOutTimes || f.deletions {
		return fmt.Errorf("%s has zero bytes, so the output would list no opt-outs, and wasn't "+
			"written: check that the export succeeded", cli.OneLine(f.in[0]))
	}
	return nil
}

// probeSubject is an arbitrary id. Checking it verifies a permission without reading the policy,
// which needs another role.
const probeSubject = "consentd-probe"

// probePermission returns an error if the server can't check a permission.
func probePermission(ctx context.Context, c *cli.Context, permission string) error {
	return c.Call(ctx, func(ctx context.Context, server *cli.Connection) error {
		question := client.Question{Subject: probeSubject, Permission: permission}
		_, err := server.Check(ctx, question)
		return err
	})
}

// checkedNobody reports whether the output would pass for a segment in which everybody is denied,
// although no id could be checked. An output with a decision per row shows the difference itself.
func (s *segment) checkedNobody() bool {
	return s.out.Unusable == s.out.Subjects && s.hasUnusableID && s.format != decisionsCSV
}

// printSummary prints the counts.
func (s *segment) printSummary(c *cli.Context) error {
	if s.format == optOutsCSV {
		return s.printOptOutSummary(c)
	}

	return c.Print(s.out, func(w io.Writer) {
		fmt.Fprintf(w, "%d ids: %d allowed, %d denied, %d unusable%s\n",
			s.out.Subjects, s.out.Allowed, s.out.Denied, s.out.Unusable, s.revisionText())
		cli.PrintCounts(w, s.out.ByReason)
	})
}

// revisionText returns the end of a summary line. It is empty if the input had no ids.
func (s *segment) revisionText() string {
	if s.out.Revision == "" {
		return ""
	}
	return ", at revision " + s.out.Revision
}

// openOutput returns the writer for the ids. The file is nil unless --out names one. If the ids go
// to standard output, openOutput sends the summary to standard error.
func (f *segmentFlags) openOutput(
	c *cli.Context, inputs []string,
) (to io.Writer, file *atomicfile.File, err error) {
	switch {
	case f.out == "-", f.out == "" && c.Format == cli.FormatTable:
		to = c.Stdout
		c.Stdout = c.Stderr
		return to, nil, nil
	case f.out == "":
		return io.Discard, nil, nil
	}

	if file, err = cli.CreateAtomic(f.out, inputs...); err != nil {
		return nil, nil, err
	}
	return file, file, nil
}

// finishOutput flushes the output, and commits the file if there is one.
func (s *segment) finishOutput(file *atomicfile.File) error {
	flush := s.lines.Flush
	if s.format == allowedRows {
		flush = s.table.Flush
	}

	// Flush also reports earlier write errors.
	if err := flush(); err != nil {
		return err
	}
	if file == nil {
		return nil
	}
	return file.Commit()
}

type segment struct {
	list     *table.Reader
	question client.Segment
	lines    *bufio.Writer
	table    *table.Writer // replaces lines for allowedRows
	format   segmentFormat
	progress *cli.Progress
	unusable unusableRows
	guard    *cli.AudienceGuard
	out      segmentOutput

	hasUnusableID bool // an unusable row has an id
	optedOut      int  // number of rows written for optOutsCSV
	escapedIDs    int  // number of ids that writeID has escaped

	unanswered []segmentRow
	readErr    error // error from reading the list; io.EOF after the last row

	outcomes [math.MaxUint8 + 1]outcome // indexed by reason
}

// outcome caches a reason's output strings, to avoid a lookup per row, and counts its rows.
type outcome struct {
	reason string
	rowEnd string // the CSV cells that follow the subject
	rows   int
}

// segmentRow is a row that awaits its check result. If the list has aliases, all of its rows may be
// pending at once.
type segmentRow struct {
	subject, file string
	line          int
	err           error
	// unescaped holds the id without its spreadsheet escape character. It is set only if the id
	// looks escaped and the list has no aliases.
	unescaped []string
	kept      *keptRow // set only for allowedRows
}

// segmentRowOf returns a row's id, position and error.
func segmentRowOf(row *table.Row) segmentRow {
	return segmentRow{subject: row.Subject, file: row.File, line: row.Line, err: rowProblem(row)}
}

// keptRow holds what a table.Writer needs to copy a row. A table.Row is several times as large.
type keptRow struct {
	part           int
	cells, aliases []string
}

// run checks every row. With aliases, an opt-out in one row applies to all rows of the person.
func (s *segment) run(ctx context.Context, server *client.Client, furtherIDs bool) error {
	chunks := server.CheckSegment(ctx, s.question, s.subjects)
	if furtherIDs {
		chunks = server.CheckPeople(ctx, s.question, s.people)
	}
	for chunk, err := range chunks {
		if err != nil {
			return err
		}
		s.out.Revision = cmp.Or(s.out.Revision, chunk.Revision.String()) // keep the oldest
		s.out.PolicyVersion = max(s.out.PolicyVersion, chunk.PolicyVersion)

		rechecked, err := s.checkUnescaped(ctx, server, s.unanswered[:len(chunk.Asked())])
		if err != nil {
			return err
		}
		for i := range chunk.Asked() {
			row, reason := &s.unanswered[i], chunk.Reason(i)
			if row.unescaped != nil {
				reason, rechecked = rechecked[0], rechecked[1:]
			}
			if chunk.HasTooManyAliases(i) {
				row.err = cmp.Or(row.err, checkcore.ErrTooManyAliases)
			}
			if reason == 0 {
				row.err = cmp.Or(row.err, errOtherRow)
			}
			if err := s.addRow(row, reason); err != nil {
				return err
			}
		}
		s.dropAnswered(len(chunk.Asked()))
		s.showProgress()
	}
	if !errors.Is(s.readErr, io.EOF) {
		return s.readErr
	}

	s.sumUp()
	return nil
}

func (s *segment) showProgress() {
	done, total := s.list.Progress()
	s.progress.Show(uint64(s.out.Subjects), done, total)
}

// checkUnescaped checks the rows whose ids seem to start with a spreadsheet escape character, and
// returns their reasons in row order. An opt-out applies whether its id has that character or not,
// so the unescaped id is sent as an alias. That takes a separate call, because the segment RPC
// doesn't support aliases.
func (s *segment) checkUnescaped(
	ctx context.Context, server *client.Client, rows []segmentRow,
) ([]consent.Reason, error) {
	people := func(yield func(string, []string) bool) {
		for i := range rows {
			if rows[i].unescaped != nil && !yield(rows[i].subject, rows[i].unescaped) {
				return
			}
		}
	}

	var reasons []consent.Reason
	for chunk, err := range server.CheckPeople(ctx, s.question, people) {
		if err != nil {
			return nil, err
		}
		for i := range chunk.Asked() {
			reasons = append(reasons, chunk.Reason(i))
		}
	}
	return reasons, nil
}

// dropAnswered removes the first rows from the pending queue. A short queue is shifted to reuse its
// memory. With aliases, the queue may hold the whole list, and shifting would be too slow.
func (s *segment) dropAnswered(rows int) {
	const mostChunksMoved = 8
	if len(s.unanswered) > mostChunksMoved*rows {
		s.unanswered = s.unanswered[rows:]
		return
	}
	s.unanswered = slices.Delete(s.unanswered, 0, rows)
}

// nextRow reads a row and appends it to the pending queue. It returns false at EOF or on an error.
func (s *segment) nextRow() (waiting *segmentRow, furtherIDs []string, ok bool) {
	row, err := s.list.Next()
	if err != nil {
		s.readErr = err
		return nil, nil, false
	}

	// With aliases, the queue holds the whole list, and append would grow it by only a quarter.
	if len(s.unanswered) == cap(s.unanswered) {
		s.unanswered = slices.Grow(s.unanswered, len(s.unanswered))
	}
	s.unanswered = append(s.unanswered, segmentRowOf(&row))
	waiting = &s.unanswered[len(s.unanswered)-1]
	if s.format == allowedRows {
		waiting.kept = &keptRow{part: row.Part, cells: row.Fields, aliases: row.AlsoKnownAs}
	}
	return waiting, row.AlsoKnownAs, true
}

// people yields each subject with its aliases. For an unusable row it yields an invalid (empty)
// alias, so that the check fails closed instead of missing an opt-out.
func (s *segment) people(yield func(string, []string) bool) {
	for {
		row, furtherIDs, ok := s.nextRow()
		if !ok {
			return
		}
		if row.err != nil {
			furtherIDs = []string{""}
		}

		// Clone the ids, which stay in memory, so that they don't pin their input lines.
		row.subject = strings.Clone(row.subject)
		for i, id := range furtherIDs {
			furtherIDs[i] = strings.Clone(id)
			s.guard.Aliases.Add(id)
		}

		if !yield(row.subject, furtherIDs) {
			return
		}
	}
}

// subjects yields each row's subject, or an empty id for an invalid row.
func (s *segment) subjects(yield func(string) bool) {
	for {
		row, unescaped, ok := s.nextRow()
		if !ok {
			return
		}
		row.unescaped = unescaped

		subject := row.subject
		if row.err != nil {
			subject = ""
		}
		if !yield(subject) {
			return
		}
	}
}

// countRow counts a row. It reports an unusable row, and samples the id of a usable one.
func (s *segment) countRow(row *segmentRow) {
	s.out.Subjects++
	if row.err == nil {
		s.guard.IDs.Add(row.subject)
		return
	}

	s.out.Unusable++
	s.hasUnusableID = s.hasUnusableID || !row.lacksID()
	if errors.Is(row.err, checkcore.ErrTooManyAliases) {
		s.unusable.addShared(row.file, row.line, row.subject)
		return
	}
	s.unusable.add(row.file, row.line, row.err)
}

// addRow counts a row and writes it to the output. reason is valid only if the row has no error.
func (s *segment) addRow(row *segmentRow, reason consent.Reason) error {
	s.countRow(row)
	if row.err != nil {
		if s.format != decisionsCSV {
			return nil
		}
		return s.writeLine(idCell(row.subject), ",REJECTED,"+csvCell(row.err.Error())+"\n")
	}

	outcome := s.outcomeOf(reason)
	outcome.rows++
	if !reason.Allows() {
		if err := s.guard.Release(); err != nil {
			return err
		}
	}

	switch {
	case s.format == decisionsCSV:
		return s.writeLine(idCell(row.subject), outcome.rowEnd)
	case !reason.Allows():
		return nil
	case s.format == allowedRows:
		kept := row.kept
		return s.table.Write(table.Row{
			Part:        kept.part,
			Subject:     row.subject,
			AlsoKnownAs: kept.aliases,
			Fields:      kept.cells,
		})
	case s.format == allowedCSV && strings.HasPrefix(row.subject, "'"):
		// Such an id is no formula, and nothing would remove a second apostrophe from this file.
		return s.writeLine(csvCell(row.subject), "\n")
	case s.format == allowedCSV:
		return s.writeID(row.subject, "\n")
	default:
		return s.writeLine(row.subject, "\n")
	}
}

// startOutput creates the writer, and writes the header if the format has one.
func (s *segment) startOutput(to io.Writer) (err error) {
	if s.format == allowedRows {
		// A person may open a mailing list in a spreadsheet, whereas a program reads other tables.
		_, channel := event.SplitPermission(s.question.Permission)
		isData := !event.KindByName(channel).SendsMessages()
		s.table, err = table.NewTableWriter(to, s.list.Parts, isData)
		return err
	}

	s.lines = bufio.NewWriterSize(to, outputBufferBytes)
	switch s.format {
	case decisionsCSV:
		return s.writeLine(strings.Join([]string{"subject", "decision", "reason"}, ","), "\n")
	case allowedCSV:
		return s.writeLine("subject", "\n")
	case deletionsCSV:
		return s.writeLine("subject,delete_up_to,reason", "\n")
	case optOutsCSV:
		return s.writeLine("subject,opted_out_at", "\n")
	default:
		return nil
	}
}

// writeLine writes the two parts of a line. Only whole lines are flushed, because after a failure a
// consumer could mistake a truncated id for another person's.
func (s *segment) writeLine(start, end string) error {
	if len(start)+len(end) > s.lines.Available() {
		if err := s.lines.Flush(); err != nil {
			return err
		}
	}

	_, _ = s.lines.WriteString(start) // the next write returns this error too
	_, err := s.lines.WriteString(end)
	return err
}

// writeID writes a line of CSV that begins with an id, and counts the id if it is escaped.
func (s *segment) writeID(id, end string) error {
	escaped := table.EscapeID(id)
	if escaped != id {
		s.escapedIDs++
	}
	return s.writeLine(csvCell(escaped), end)
}

// idCell formats an id as a CSV cell.
func idCell(id string) string { return csvCell(table.EscapeID(id)) }

// csvCell quotes a string like encoding/csv. A csv.Writer would rescan the decision and reason of
// every row, which takes an eighth of the command's time.
func csvCell(text string) string {
	first, _ := utf8.DecodeRuneInString(text)
	needsQuotes := unicode.IsSpace(first) || text == `\.` // PostgreSQL's end-of-data marker
	for i := 0; i < len(text) && !needsQuotes; i++ {
		switch text[i] {
		case ',', '"', '\r', '\n':
			needsQuotes = true
		}
	}

	if !needsQuotes {
		return text
	}
	return `"` + strings.ReplaceAll(text, `"`, `""`) + `"`
}

// outcomeOf returns a reason's outcome, initializing it on first use.
func (s *segment) outcomeOf(reason consent.Reason) *outcome {
	o := &s.outcomes[reason]
	if o.reason == "" {
		o.reason = cli.NameOf(consentv1.Reason(reason))
		o.rowEnd = "," + cli.AllowText(reason.Allows()) + "," + csvCell(o.reason) + "\n"
	}
	return o
}

// sumUp adds the per-reason counts to the summary.
func (s *segment) sumUp() {
	for reason, o := range &s.outcomes {
		if o.rows == 0 {
			continue
		}

		s.out.ByReason[o.reason] += o.rows
		if consent.Reason(reason).Allows() {
			s.out.Allowed += o.rows
		} else {
			s.out.Denied += o.rows
		}
	}
}
