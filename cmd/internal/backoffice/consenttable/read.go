package consenttable

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/consent/subjectid"
	"github.com/consentd/consentd/internal/lib/wording"
	"github.com/consentd/consentd/internal/rules/policy"
	"github.com/consentd/consentd/internal/table"
	"github.com/consentd/consentd/lists"
)

// Input specifies the files to read.
type Input struct {
	Paths []string // "-" is Stdin
	Stdin io.Reader
	// Encoding is the result of textfile.ParseEncoding, for files without a byte order mark.
	Encoding string
	// Progress is called periodically with the rows and bytes read.
	Progress func(rows int, done, total int64)
	// ForComparison is set if the table won't be imported. Consents then need no proof, and
	// Table.EachLatest includes the people without an answer.
	ForComparison bool
}

// progressRows is the number of rows between two calls of Input.Progress.
const progressRows = 4096

// Read reads and validates a whole table. The error lists the invalid rows. The layout must have
// passed Validate and CheckPermissions.
func Read(ctx context.Context, in Input, layout *Layout, pol *policy.Policy) (*Table, error) {
	// The files are found first, so that a typo in the last path is reported immediately.
	input := table.Input{Stdin: in.Stdin, ReadsPipes: true}
	defer input.Close() //nolint:errcheck // read-only
	files, names, err := findFiles(ctx, &input, in.Paths)
	if err != nil {
		return nil, err
	}

	r := &reader{
		in:       in,
		files:    files,
		parser:   newRowParser(layout, pol),
		table:    &Table{paths: names, layout: layout, policy: pol},
		counts:   make([]Counts, len(pol.Permissions)),
		sampled:  make([]sampleKinds, len(pol.Permissions)),
		invalid:  problems{perRemedy: 1},
		doubtful: problems{perRemedy: doubtsPerRemedy},

		lost:      problems{perRemedy: doubtsPerRemedy},
		anonymous: problems{perRemedy: 1},
	}
	r.table.queues = newQueues(&r.table.spool, len(r.table.rows))
	r.parser.skipsProofs = in.ForComparison
	r.keepsUnanswered = in.ForComparison && layout.hasConsents()

	if err := r.readAll(ctx); err != nil {
		return nil, errors.Join(err, r.table.Close())
	}
	return r.table, nil
}

// findFiles returns the files at the paths, without documents such as README.md, and their names in
// messages.
func findFiles(
	ctx context.Context, input *table.Input, paths []string,
) (files []*table.File, names []string, _ error) {
	for _, path := range paths {
		found, err := input.Path(ctx, path)
		if err != nil {
			return nil, nil, err
		}
		if len(found) == 0 {
			return nil, nil, fmt.Errorf("%s contains no table", path)
		}
		for _, f := range found {
			name := f.FullName()
			if f.Archive == "" && f.Sheet == nil {
				name = cmp.Or(f.Path, name)
			}
			if isDocument := f.Err != nil && f.IsMetadata(); !isDocument {
				files, names = append(files, f), append(names, name)
			}
		}
	}
	return files, names, nil
}

// reader builds a Table.
type reader struct {
	in         Input
	files      []*table.File
	done, size int64 // bytes
	parser     *rowParser
	// keepsUnanswered is false for a table of only opt-outs, which says nothing about consents.
	keepsUnanswered bool

	table             *Table
	numbers           lists.RowNumbers
	invalid, doubtful problems
	lost, anonymous   problems // rows with a placeholder id, with and without an opt-out
	emptyFiles        []string

	// counts and sampled are indexed by permission.
	counts  []Counts
	sampled []sampleKinds
}

func (r *reader) readAll(ctx context.Context) error {
	t := r.table
	for _, f := range r.files {
		r.size += f.Size()
	}
	for file, name := range t.paths {
		if err := r.readFile(ctx, file); err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
	}

	switch rows := r.invalid.rows; {
	case rows >= maxInvalidRows:
		return fmt.Errorf("invalid rows: %d or more%s", rows, r.invalid.list())
	case rows > 0:
		return fmt.Errorf("invalid rows: %d%s", rows, r.invalid.list())
	}
	if err := checkColumns(r.parser.columns, t.Rows); err != nil {
		return err
	}
	if err := r.checkEmptyCells(); err != nil {
		return err
	}

	t.Permissions = []Counts{}
	for i, counts := range r.counts {
		if counts != (Counts{}) {
			counts.Permission = t.policy.Permissions[i].Name
			t.Permissions = append(t.Permissions, counts)
		}
	}
	t.DoubtfulRows, t.Doubts = r.doubtful.rows, r.doubtful.list()
	t.LostOptOuts, t.Losses = r.lost.rows, r.lost.list()
	if rows := r.anonymous.rows; rows > 0 {
		r.warnf("skipped %s without an opt-out:%s",
			wording.CountOf(rows, "row"), r.anonymous.list())
	}
	r.warnAboutEmptyFiles()
	r.warnAboutUntimedOptOuts()
	return nil
}

// warnAboutEmptyFiles names the files without a header or rows. A sharded export may contain such
// files, but a failed export leaves one too.
func (r *reader) warnAboutEmptyFiles() {
	if len(r.emptyFiles) > 0 {
		r.warnf("skipped %s: %s. If an export failed, its opt-outs are missing: export it again",
			wording.CountOf(len(r.emptyFiles), "empty file"), strings.Join(r.emptyFiles, ", "))
	}
}

// checkEmptyCells returns an error if the empty cells of a column may be its opt-outs.
func (r *reader) checkEmptyCells() error {
	p := r.parser
	if p.layout.Empty != nil || !p.layout.hasConsents() {
		return nil
	}

	// A no shows how the export spells false, so an empty column beside it is merely unanswered.
	hasNo := func(cell answerCell) bool { return cell.counts[No] > 0 }
	spellsFalse := slices.ContainsFunc(p.answers, hasNo)

	for _, cell := range p.answers {
		isUnanswered := spellsFalse && cell.counts[Yes] == 0
		if cell.empty > 0 && !hasNo(cell) && !isUnanswered {
			return fmt.Errorf("column %q has %s, but never a no. If false was exported as an "+
				"empty cell, as by PHP, add --value '=no'. Otherwise add --value '=none'",
				p.columns[cell.index].name, wording.CountOf(cell.empty, "empty cell"))
		}
	}
	return nil
}

// warnAboutUntimedOptOuts warns if empty times may have lost the order of the answers.
func (r *reader) warnAboutUntimedOptOuts() {
	p := r.parser
	if p.untimedOptOuts > 0 {
		r.warnf("opt-outs in %s have no time, so they cancel every consent up to --at. If a "+
			"person may have consented again, export an earlier time in column %q",
			wording.CountOf(p.untimedOptOuts, "row"), p.columns[p.time].name)
	}
}

// readFile adds a file's rows. Invalid rows are collected in r.invalid, not returned as errors.
func (r *reader) readFile(ctx context.Context, file int) error {
	f, name := r.files[file], r.table.paths[file]
	if _, err := f.Validate(&table.Options{Encoding: r.in.Encoding}); err != nil {
		return err
	}

	err := f.ReadCounted(&r.done, func(content io.Reader) error {
		rows, titles, err := newCellReader(f, content, r.parser)
		if errors.Is(err, errNoColumn) && f.IsMetadata() {
			r.warnf("skipped %s, because its name marks it as metadata", name)
			return nil
		}
		if err != nil {
			return err
		}
		if titles > 0 {
			r.warnf("%s: skipped %s above the header", name, wording.CountOf(titles, "line"))
		}
		return r.readRows(ctx, rows, file)
	})
	if errors.Is(err, io.EOF) {
		r.emptyFiles = append(r.emptyFiles, name)
		return nil
	}
	return err
}

// readRows adds the rows of a file.
func (r *reader) readRows(ctx context.Context, rows cellReader, file int) error {
	r.parser.times.column = nil

	var parsed row
	cells := make([]string, len(r.parser.columns))
	for r.invalid.rows < maxInvalidRows && ctx.Err() == nil {
		line, err := rows.next(cells)
		found, isMalformed := errors.AsType[*problem](err)
		if err != nil && !isMalformed {
			return ignoreEOF(err)
		}

		if !isMalformed {
			if r.parser.needsTimeColumn(cells) {
				if err := r.parser.observeTimes(r.files[file]); err != nil {
					return err
				}
			}
			found = r.parser.parse(&parsed, cells)
		}
		if found != nil {
			found.file, found.line = r.table.paths[file], line
			r.invalid.add(found)
			continue
		}

		if subjectid.IsUnset(parsed.id) {
			r.skipPlaceholder(&parsed, file, line)
		}
		if !parsed.isSkipped && !r.table.layout.LiteralIDs {
			if doubt := doubtAbout(cellAt(cells, idColumn), rows, r.table.policy); doubt != nil {
				withholdMisdirectedConsents(&parsed, cellAt(cells, idColumn), doubt)
				doubt.file, doubt.line = r.table.paths[file], line
				r.doubtful.add(r.parser.withColumn(idColumn, doubt))
			}
		}
		if err := r.addRow(&parsed, file, line); err != nil {
			return err
		}
	}
	return ctx.Err()
}

// skipPlaceholder empties a row whose id comes from an unset variable. No export can recover that
// id, so the row must not keep the other rows from being written.
func (r *reader) skipPlaceholder(parsed *row, file, line int) {
	found := r.parser.withColumn(idColumn, &problem{
		file:   r.table.paths[file],
		line:   line,
		what:   "the id is a placeholder, probably from an unset variable",
		remedy: "export the person's id, or exclude the row",
	})

	if hasOptOut := len(parsed.withdrawn.permissions)+len(parsed.revoked) > 0; hasOptOut {
		r.lost.add(found)
	} else {
		r.anonymous.add(found)
	}
	*parsed = row{isSkipped: true}
}

func (r *reader) warnf(format string, args ...any) {
	r.table.Warnings = append(r.table.Warnings, fmt.Sprintf(format, args...))
}

func ignoreEOF(err error) error {
	if errors.Is(err, io.EOF) {
		return nil
	}
	return err
}

// addRow counts a valid row, and queues its consents and opt-outs.
func (r *reader) addRow(parsed *row, file, line int) error {
	t := r.table
	t.Rows++
	if parsed.isSkipped {
		t.Skipped++
	}
	if t.Rows%progressRows == 0 {
		r.in.Progress(t.Rows, r.done, r.size)
	}

	r.dropRetiredConsents(&parsed.granted)
	r.count(parsed)

	var err error
	number := r.numbers.Next(uint64(t.Rows), parsed.id)
	add := func(c *choice, answer Answer) {
		c.number, c.file, c.line, c.id, c.answer = number, file, line, parsed.id, answer
		err = errors.Join(err, r.addChoice(c))
	}

	add(&parsed.withdrawn, No)
	for i := range parsed.revoked {
		add(&parsed.revoked[i], No)
	}
	add(&parsed.granted, Yes)
	if r.keepsUnanswered {
		add(&parsed.unanswered, None)
	}
	return err
}

// dropRetiredConsents removes the permissions that the policy had lost by the time of a yes. The
// server would reject the whole row, although any edit of it may have moved that time.
func (r *reader) dropRetiredConsents(yes *choice) {
	isRetired := func(permission int) bool {
		return r.table.policy.WasRetiredBy(permission, consent.TimeOf(yes.at))
	}
	if slices.ContainsFunc(yes.permissions, isRetired) {
		yes.permissions = slices.DeleteFunc(slices.Clone(yes.permissions), isRetired)
	}
}

// count adds a row to the counts of its permissions. Several opt-outs in one row count once.
func (r *reader) count(parsed *row) {
	optOuts := parsed.withdrawn.permissions
	if len(parsed.revoked) > 0 {
		optOuts = parsed.revoked[0].permissions
	}
	r.table.rows[No] += min(1, len(optOuts))
	r.table.rows[Yes] += min(1, len(parsed.granted.permissions))

	for _, permission := range parsed.granted.permissions {
		r.counts[permission].Consents++
	}
	for _, permission := range optOuts {
		r.counts[permission].OptOuts++
	}
	for _, permission := range parsed.unanswered.permissions {
		r.counts[permission].Unanswered++
	}
}

// sampleKinds is a bit set of the kinds of rows that Table.Samples already has for a permission.
// Each kind needs its own sample, because the server may handle them differently.
type sampleKinds uint8

const (
	optOutSample sampleKinds = 1 << iota
	consentSample
	undatedConsentSample
)

func (r *reader) addChoice(c *choice) error {
	if len(c.permissions) == 0 {
		return nil
	}

	t := r.table
	kind := optOutSample
	switch {
	case c.isUndated:
		kind, t.HasUndated = undatedConsentSample, true
	case c.answer == Yes:
		kind = consentSample
	}

	lacksSample := func(permission int) bool { return r.sampled[permission]&kind == 0 }
	if c.answer != None && slices.ContainsFunc(c.permissions, lacksSample) {
		t.Samples = append(t.Samples, t.importRow(c))
		for _, permission := range c.permissions {
			r.sampled[permission] |= kind
		}
	}
	return t.queues[c.answer].add(c)
}

// checkColumns returns an error if a column didn't appear in any file.
func checkColumns(columns []column, rows int) error {
	for _, c := range columns {
		switch {
		case c.isSeen:
		case rows == 0:
			return errors.New("the input is empty: check that the export succeeded")
		case c.flag == "--revoked-at":
			return fmt.Errorf("no row has the key %q: correct its --revoked-at, or replace "+
				"that flag with --revoked-at '' if nobody has revoked a consent", c.name)
		default:
			return fmt.Errorf("no row has the key %q: correct or remove %s", c.name, c.flag)
		}
	}
	return nil
}
