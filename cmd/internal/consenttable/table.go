package consenttable

import (
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"slices"
	"sync/atomic"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rownumber"
	"github.com/consentd/consentd/internal/textfile"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// Table is a consent table in one or more files. Only Progress may be called during a pass.
type Table struct {
	layout *Layout
	parser *rowParser
	inputs []*input

	size int64        // of all files
	read atomic.Int64 // bytes, in the current pass
}

// Open returns the table in some files; "-" is stdin. It reads pipes to their end. The layout must
// have passed Validate and CheckPermissions.
func Open(
	ctx context.Context, paths []string, stdin io.Reader, layout *Layout, policy *consent.Policy,
) (*Table, error) {
	t := &Table{layout: layout}
	for _, path := range paths {
		in, err := openInput(ctx, path, stdin)
		if err != nil {
			t.Close()
			return nil, err
		}
		t.inputs = append(t.inputs, in)
		t.size += in.info.Size()
	}

	// The clock is read after the pipes, whose last rows may be newer than the start of the command.
	t.parser = newRowParser(layout, policy, time.Now())
	return t, nil
}

// Close deletes the copies of pipes.
func (t *Table) Close() {
	for _, in := range t.inputs {
		in.close()
	}
}

// Progress returns how many bytes the current pass has read, and the size of all files.
func (t *Table) Progress() (done, total int64) { return t.read.Load(), t.size }

// errStop ends a pass early.
var errStop = errors.New("stop")

// scan reads all files. It calls visit for each row, with its problem if it is invalid, until visit
// returns an error. The row is valid only during the call.
func (t *Table) scan(visit func(*row, *problem) error) error {
	t.read.Store(0)

	var r row
	var numbers rownumber.Sequence
	var position uint64
	cells := make([]string, len(t.parser.columns))

	scanFile := func(name string, lines *textfile.Lines) error {
		reader, err := newCellReader(lines, t.parser.columns)
		for err == nil {
			var line int
			line, err = reader.next(cells)

			found, isMalformed := errors.AsType[*problem](err)
			if err != nil && !isMalformed {
				break
			}
			if !isMalformed {
				found = t.parser.parse(&r, cells)
			}
			if found != nil {
				found.file, found.line = name, line
			}

			position++
			r.file, r.line, r.number = name, line, numbers.Next(position, r.id)
			if err = visit(&r, found); err != nil {
				return err
			}
		}

		if errors.Is(err, io.EOF) {
			return nil
		}
		return fmt.Errorf("%s: %w", name, err)
	}

	for _, in := range t.inputs {
		err := in.read(&t.read, func(lines *textfile.Lines) error { return scanFile(in.name, lines) })
		if err != nil {
			return err
		}
	}
	return nil
}

// Contents are the counts of a valid table.
type Contents struct {
	Rows        int       `json:"rows"`
	Skipped     int       `json:"skipped"`     // rows, by their purpose
	Permissions []*Counts `json:"permissions"` // in the order of the policy

	// Undated is set if a consent has only the last change of its row, or Layout.At.
	Undated bool `json:"-"`
	// Samples has a row for each permission and kind of event, for a dry run on the server.
	Samples []*consentv1.ImportRow `json:"-"`
}

// Counts are the numbers of rows with each answer to a permission.
type Counts struct {
	Permission string `json:"permission"`
	Consents   int    `json:"consents"`
	OptOuts    int    `json:"opt_outs"`
	Unanswered int    `json:"unanswered"`

	undated int // of the consents
}

// progressRows is the number of rows between two progress reports of Validate.
const progressRows = 4096

// Validate reads the whole table, and returns its counts, or an error that lists the invalid rows.
// It calls progress now and then with the number of rows so far.
func (t *Table) Validate(ctx context.Context, progress func(rows int)) (*Contents, error) {
	counter := counter{layout: t.layout, counts: map[*consent.Permission]*Counts{}}
	var invalid problems

	err := t.scan(func(r *row, found *problem) error {
		if found != nil {
			invalid.add(found)
		} else {
			counter.add(r)
		}

		if invalid.rows == maxInvalidRows {
			return &invalid
		}
		if counter.Rows%progressRows != 0 {
			return nil
		}
		progress(counter.Rows)
		return ctx.Err()
	})
	if err != nil {
		return nil, err
	}

	if invalid.rows > 0 {
		return nil, &invalid
	}
	if err := t.checkColumns(counter.Rows); err != nil {
		return nil, err
	}
	return counter.contents(t.parser.policy), nil
}

// checkColumns returns an error if no file had one of the columns.
func (t *Table) checkColumns(rows int) error {
	for _, c := range t.parser.columns {
		switch {
		case c.isSeen:
		case rows == 0:
			return errors.New("the input is empty: check that the export succeeded")
		case c.flag == "--revoked-at":
			return fmt.Errorf("no row has the key %q: correct --revoked-at, or use "+
				"--revoked-at '' if nobody has revoked a consent", c.name)
		default:
			return fmt.Errorf("no row has the key %q: correct or remove %s", c.name, c.flag)
		}
	}
	return nil
}

// counter collects the Contents of a table.
type counter struct {
	Contents
	layout *Layout
	counts map[*consent.Permission]*Counts
}

func (c *counter) add(r *row) {
	c.Rows++
	if r.isSkipped {
		c.Skipped++
	}

	for _, permission := range r.unanswered {
		c.of(permission).Unanswered++
	}

	hasFirstOptOut := false
	for _, permission := range r.withdrawn {
		counts := c.of(permission)
		counts.OptOuts++
		hasFirstOptOut = hasFirstOptOut || counts.OptOuts == 1
	}
	if hasFirstOptOut {
		c.Samples = append(c.Samples, c.layout.importRow(r, No))
	}

	// A policy may reject undated consents, so they get a sample of their own.
	hasFirstConsent := false
	for _, permission := range r.granted {
		counts := c.of(permission)
		counts.Consents++
		if r.isUndated {
			counts.undated++
			c.Undated = true
		}
		hasFirstConsent = hasFirstConsent || counts.Consents == 1 || r.isUndated && counts.undated == 1
	}
	if hasFirstConsent {
		c.Samples = append(c.Samples, c.layout.importRow(r, Yes))
	}
}

func (c *counter) of(permission *consent.Permission) *Counts {
	counts := c.counts[permission]
	if counts == nil {
		counts = &Counts{Permission: permission.Name}
		c.counts[permission] = counts
	}
	return counts
}

func (c *counter) contents(policy *consent.Policy) *Contents {
	c.Permissions = []*Counts{}
	for _, name := range permissionNames(policy) {
		if counts := c.counts[policy.Permission(name)]; counts != nil {
			c.Permissions = append(c.Permissions, counts)
		}
	}
	return &c.Contents
}

// Rows yields the opt-outs (No) or the consents (Yes) of a validated table, for client.Import. A
// row of the table has the same number in both passes.
func (t *Table) Rows(answer Answer) iter.Seq2[*consentv1.ImportRow, error] {
	return func(yield func(*consentv1.ImportRow, error) bool) {
		err := t.scan(func(r *row, found *problem) error {
			if found != nil {
				return found
			}
			if events := t.layout.importRow(r, answer); events != nil && !yield(events, nil) {
				return errStop
			}
			return nil
		})
		if err != nil && !errors.Is(err, errStop) {
			yield(nil, err)
		}
	}
}

// Place is the place of a row in the table, and its id.
type Place struct {
	File string
	Line int
	ID   string
}

// Locate returns the places of the rows with some numbers. A number from another table, or from
// another layout of it, is missing in the result.
func (t *Table) Locate(numbers []uint64) (map[uint64]Place, error) {
	places := map[uint64]Place{}
	if len(numbers) == 0 {
		return places, nil
	}

	numbers = slices.Sorted(slices.Values(numbers))
	err := t.scan(func(r *row, _ *problem) error {
		if _, isWanted := slices.BinarySearch(numbers, r.number); isWanted {
			places[r.number] = Place{r.file, r.line, r.id}
		}
		if r.number >= numbers[len(numbers)-1] {
			return errStop
		}
		return nil
	})
	if errors.Is(err, errStop) {
		err = nil
	}
	return places, err
}
