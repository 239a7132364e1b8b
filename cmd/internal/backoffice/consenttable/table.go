package consenttable

import (
	"iter"
	"slices"

	"github.com/consentd/consentd/internal/lib/textfile"
	"github.com/consentd/consentd/internal/rules/policy"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// Table holds validated rows that are ready for import.
type Table struct {
	Contents
	// Samples holds one row per permission and event kind, for a server-side dry run.
	Samples []*consentv1.ImportRow
	// HasUndated is set if any consent's time is only an upper bound, from --updated-at or --at.
	HasUndated bool
	// Warnings describes the parts of the input that may have another meaning.
	Warnings []string
	// Doubts lists some of the DoubtfulRows, each after a newline.
	Doubts string
	// Losses lists some of the LostOptOuts in the same way.
	Losses string

	paths  []string
	layout *Layout
	policy *policy.Policy

	spool  textfile.Spool
	queues []queue     // indexed by Answer
	rows   [No + 1]int // the number of rows with each Answer
}

// Contents summarizes a table.
type Contents struct {
	Rows        int      `json:"rows"`
	Skipped     int      `json:"skipped"`     // rows excluded by --skip, or with a placeholder id
	Permissions []Counts `json:"permissions"` // permissions in the table, in policy order

	DoubtfulRows int `json:"doubtful_rows"` // valid rows whose id may be damaged
	// LostOptOuts counts the skipped rows that have an opt-out under a placeholder id.
	LostOptOuts int `json:"lost_opt_outs,omitempty"`
}

// Counts holds a permission's row counts by answer.
type Counts struct {
	Permission string `json:"permission"`
	Consents   int    `json:"consents"`
	OptOuts    int    `json:"opt_outs"`
	Unanswered int    `json:"unanswered"`
}

// Close deletes the table's temporary files.
func (t *Table) Close() error { return t.spool.Close() }

// Len returns the number of rows that Events yields.
func (t *Table) Len(answer Answer) int { return t.rows[answer] }

// Events yields the opt-out rows (No) or the consent rows (Yes) for client.Import. A table row that
// contains both appears in both sequences, with the same row number.
func (t *Table) Events(answer Answer) iter.Seq2[*consentv1.ImportRow, error] {
	return func(yield func(*consentv1.ImportRow, error) bool) {
		var row *consentv1.ImportRow
		for c, err := range t.queues[answer].all() {
			if err != nil {
				yield(nil, err)
				return
			}

			// A table row may have several opt-outs, and its number must be unique.
			next := t.importRow(c)
			if row != nil && row.GetRow() == c.number {
				row.Events = append(row.Events, next.GetEvents()...)
				continue
			}
			if row != nil && !yield(row, nil) {
				return
			}
			row = next
		}
		if row != nil {
			yield(row, nil)
		}
	}
}

// OptedOutIDs returns the first distinct ids that have an opt-out, up to a limit.
func (t *Table) OptedOutIDs(limit int) (ids []string, _ error) {
	isListed := map[string]bool{}
	for c, err := range t.queues[No].all() {
		if err != nil || len(ids) == limit {
			return ids, err
		}
		if !isListed[c.id] {
			isListed[c.id] = true
			ids = append(ids, c.id)
		}
	}
	return ids, nil
}

// Place is a row's location and id.
type Place struct {
	File string
	Line int
	ID   string
}

func (t *Table) placeOf(c *choice) Place { return Place{t.paths[c.file], c.line, c.id} }

// Locate maps row numbers to their locations. It omits numbers that came from a different table or
// layout.
func (t *Table) Locate(numbers []uint64) (map[uint64]Place, error) {
	numbers = slices.Sorted(slices.Values(numbers))
	places := map[uint64]Place{}

	for _, q := range t.queues {
		for c, err := range q.all() {
			if err != nil {
				return places, err
			}
			if _, isWanted := slices.BinarySearch(numbers, c.number); isWanted {
				places[c.number] = t.placeOf(c)
			}
		}
	}
	return places, nil
}
