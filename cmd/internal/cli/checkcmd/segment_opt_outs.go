package checkcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/consentd/consentd/client"
	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/consent/subjectid"
	"github.com/consentd/consentd/internal/lib/wording"
	"github.com/consentd/consentd/internal/table"
)

// optOutTimeLayout has a fixed width, so that the times also sort as text.
const optOutTimeLayout = "2006-01-02T15:04:05.000Z"

var errRejectedID = errors.New("the server rejected an id of this row")

// optOutsOutput is the output of segment --opt-out-times.
type optOutsOutput struct {
	Permission    string `json:"permission"`
	Subjects      int    `json:"subjects"`  // input rows
	OptedOut      int    `json:"opted_out"` // output rows, which include aliases
	Unusable      int    `json:"unusable"`  // input rows with an error
	PolicyVersion int64  `json:"policy_version"`
	Revision      string `json:"revision"`
}

// optOutLookup writes the opt-out times of a segment's list.
type optOutLookup struct {
	*segment
	pending []optOutRow  // rows that await times, oldest first
	shared  *sharedTimes // nil without alias columns
}

// optOutRow is a row that awaits the times of its ids.
type optOutRow struct {
	segmentRow
	ids      []string  // the usable ids, or else one empty id that holds the row's place
	answered int       // number of ids with a response
	latest   time.Time // the latest opt-out of those ids

	isGuessed map[string]bool // see table.Reader.GuessedAliases
}

// writeOptOutTimes writes the ids that have an opt-out. Without aliases, it streams the rows.
func (s *segment) writeOptOutTimes(ctx context.Context, server *client.Client) error {
	l := &optOutLookup{segment: s}
	if s.list.HasAliases() {
		l.shared = &sharedTimes{isListed: map[string]bool{}, latest: map[string]time.Time{}}
	}

	for chunk, err := range server.OptOutTimes(ctx, s.question, l.ids) {
		if err != nil {
			return err
		}
		if err := l.addChunk(&chunk); err != nil {
			return err
		}
		s.showProgress()
	}
	if !errors.Is(s.readErr, io.EOF) {
		return s.readErr
	}

	if l.shared != nil {
		for _, id := range l.shared.ids {
			if err := l.write(id, l.shared.latest[personKey(id)]); err != nil {
				return err
			}
		}
	}
	return nil
}

// ids reads the rows, appends them to the pending queue, and yields their ids.
func (l *optOutLookup) ids(yield func(string) bool) {
	for {
		row, err := l.list.Next()
		if err != nil {
			l.readErr = err
			return
		}

		ids := usableIDs(&row)
		if len(ids) == 0 {
			ids = []string{""}
		}
		l.pending = append(l.pending, optOutRow{
			segmentRow: segmentRowOf(&row),
			ids:        ids,
			isGuessed:  l.list.GuessedAliases(&row),
		})

		for _, id := range ids {
			if !yield(id) {
				return
			}
		}
	}
}

// usableIDs returns the valid ids of a row, starting with the subject. An error in one cell doesn't
// discard the other cells, because their opt-outs would be missed. A placeholder such as NULL or
// undefined is omitted, because many people share it.
func usableIDs(row *table.Row) []string {
	ids := make([]string, 0, 1+len(row.AlsoKnownAs))
	if !row.InvalidSubject {
		ids = append(ids, row.Subject)
	}
	ids = append(ids, row.AlsoKnownAs...)
	return slices.DeleteFunc(ids, func(id string) bool { return refusedID(id) != nil })
}

// addChunk assigns the times of a chunk to the pending rows. A row's ids may span several chunks.
func (l *optOutLookup) addChunk(chunk *client.OptOutChunk) error {
	l.out.Revision = cmp.Or(l.out.Revision, chunk.Revision.String()) // keep the oldest
	l.out.PolicyVersion = max(l.out.PolicyVersion, chunk.PolicyVersion)

	isRejected := make([]bool, len(chunk.Times))
	for _, i := range chunk.Unusable {
		isRejected[i] = true
	}

	finished := 0
	for i, at := range chunk.Times {
		row := &l.pending[finished]
		if isRejected[i] {
			row.ids[row.answered] = ""
			row.err = cmp.Or(row.err, errRejectedID)
		}

		// A guessed alias may be a stranger, so it doesn't get the time of the row.
		if id := row.ids[row.answered]; row.isGuessed[id] {
			if !at.IsZero() {
				l.shared.add(id, at)
			}
			row.ids[row.answered] = ""
		}

		row.latest = later(row.latest, at)
		row.answered++
		if row.answered < len(row.ids) {
			continue
		}

		if err := l.finishRow(row); err != nil {
			return err
		}
		finished++
	}

	l.pending = slices.Delete(l.pending, 0, finished)
	return nil
}

// finishRow counts a row that has all of its times, and writes it unless the list has aliases.
func (l *optOutLookup) finishRow(row *optOutRow) error {
	l.countRow(&row.segmentRow)
	if l.shared == nil {
		for _, id := range spellingsOf(row.subject) {
			if err := l.write(id, row.latest); err != nil {
				return err
			}
		}
		return nil
	}

	for _, id := range row.ids {
		for _, spelling := range spellingsOf(id) {
			if spelling != "" {
				l.shared.add(spelling, row.latest)
			}
		}
	}
	return nil
}

// write writes the line of an id, unless the time is zero.
func (l *optOutLookup) write(id string, at time.Time) error {
	if at.IsZero() {
		return nil
	}

	l.optedOut++
	return l.writeID(id, ","+at.Format(optOutTimeLayout)+"\n")
}

// spellingsOf returns an id, followed by its restored form if it is padded or otherwise mangled.
// The table that is joined to the output may have either.
func spellingsOf(id string) []string {
	return slices.Compact([]string{id, subjectid.Restored(id)})
}

// sharedTimes holds, for each id, the latest opt-out among the ids that share a row with it.
//
// A time travels only one step. If Anna and Ben have both logged in on one laptop, Anna's opt-out
// applies to the laptop's cookie, but not to Ben.
type sharedTimes struct {
	// ids holds each spelling once, in input order, so that the output can be joined to the input.
	// Anna@example.com and anna@example.com get a line each, with the same time.
	ids      []string
	isListed map[string]bool
	latest   map[string]time.Time // by personKey; only ids with a time
}

// add notes that an id is in a row whose latest opt-out is at the given time, which may be zero.
func (t *sharedTimes) add(id string, at time.Time) {
	if t.isListed[id] && at.IsZero() {
		return
	}

	id = strings.Clone(id) // don't pin the input line
	if !t.isListed[id] {
		t.isListed[id] = true
		t.ids = append(t.ids, id)
	}
	if !at.IsZero() {
		key := personKey(id)
		t.latest[key] = later(t.latest[key], at)
	}
}

func later(a, b time.Time) time.Time {
	if b.After(a) {
		return b
	}
	return a
}

// printOptOutSummary prints the counts of segment --opt-out-times.
func (s *segment) printOptOutSummary(c *cli.Context) error {
	out := optOutsOutput{
		Permission:    s.out.Permission,
		Subjects:      s.out.Subjects,
		OptedOut:      s.optedOut,
		Unusable:      s.out.Unusable,
		PolicyVersion: s.out.PolicyVersion,
		Revision:      s.out.Revision,
	}
	return c.Print(out, func(w io.Writer) {
		fmt.Fprintf(w, "%s, %d unusable: %s with an opt-out%s\n",
			wording.CountOf(out.Subjects, "row"), out.Unusable,
			wording.CountOf(out.OptedOut, "id"), s.revisionText())
	})
}
