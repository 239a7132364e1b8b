package consenttable

import (
	"errors"
	"iter"
	"slices"

	"github.com/consentd/consentd/consent"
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

	paths  []string
	layout *Layout
	policy *consent.Policy

	consents, optOuts queue
}

// Contents summarizes a table.
type Contents struct {
	Rows        int      `json:"rows"`
	Skipped     int      `json:"skipped"`     // rows excluded by --skip
	Permissions []Counts `json:"permissions"` // permissions in the table, in policy order
}

// Counts holds a permission's row counts by answer.
type Counts struct {
	Permission string `json:"permission"`
	Consents   int    `json:"consents"`
	OptOuts    int    `json:"opt_outs"`
	Unanswered int    `json:"unanswered"`
}

// Close deletes the table's temporary files.
func (t *Table) Close() error {
	return errors.Join(t.consents.spool.Close(), t.optOuts.spool.Close())
}

func (t *Table) queueOf(answer Answer) *queue {
	if answer == No {
		return &t.optOuts
	}
	return &t.consents
}

// Len returns the number of rows that Events yields.
func (t *Table) Len(answer Answer) int { return t.queueOf(answer).length }

// Events yields the opt-out rows (No) or the consent rows (Yes) for client.Import. A table row that
// contains both appears in both sequences, with the same row number.
func (t *Table) Events(answer Answer) iter.Seq2[*consentv1.ImportRow, error] {
	return func(yield func(*consentv1.ImportRow, error) bool) {
		for c, err := range t.queueOf(answer).all() {
			if err != nil {
				yield(nil, err)
				return
			}
			if !yield(t.importRow(c, answer), nil) {
				return
			}
		}
	}
}

// Place is a row's location and id.
type Place struct {
	File string
	Line int
	ID   string
}

// Locate maps row numbers to their locations. It omits numbers that came from a different table or
// layout.
func (t *Table) Locate(numbers []uint64) (map[uint64]Place, error) {
	numbers = slices.Sorted(slices.Values(numbers))
	places := map[uint64]Place{}

	for _, q := range []*queue{&t.optOuts, &t.consents} {
		for c, err := range q.all() {
			if err != nil {
				return places, err
			}
			if _, isWanted := slices.BinarySearch(numbers, c.number); isWanted {
				places[c.number] = Place{nameOf(t.paths[c.file]), c.line, c.id}
			}
		}
	}
	return places, nil
}
