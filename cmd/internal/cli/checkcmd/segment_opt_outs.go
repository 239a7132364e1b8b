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
	"github.com/consentd/consentd/internal/lib/wording"
	"github.com/consentd/consentd/lists"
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

// validateOptOutTimes returns a usage error for a flag that applies only to decisions.
func (f *segmentFlags) validateOptOutTimes() error {
	var flag string
	switch {
	case f.keepColumns:
		flag = "--keep-columns"
	case f.only != "":
		flag = "--only"
	case f.Business:
		flag = "--business"
	case f.SimilarGoods:
		flag = "--similar-goods"
	default:
		return nil
	}
	return cli.UsageErrorf("%s applies to decisions, and --opt-out-times writes none: omit one "+
		"of the two flags", flag)
}

// optOutLookup writes the opt-out times of a segment's list.
type optOutLookup struct {
	*segment
	pending []optOutRow  // rows that await times, oldest first
	shared  *sharedTimes // nil without alias columns
	escaped int          // number of written ids that got a spreadsheet escape character
}

// optOutRow is a row that awaits the times of its ids.
type optOutRow struct {
	segmentRow
	ids      []string  // the usable ids, or else one empty id that holds the row's place
	answered int       // number of ids with a response
	latest   time.Time // the latest opt-out of those ids
}

// writeOptOutTimes writes the ids that have an opt-out. Without aliases, it streams the rows.
func (s *segment) writeOptOutTimes(ctx context.Context, server *client.Client) error {
	l := &optOutLookup{segment: s}
	if s.list.HasFurtherColumns() {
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
	if l.escaped > 0 {
		s.progress.Messagef("consentd: warning: added an apostrophe before %s that a spreadsheet "+
			"might evaluate: remove it before you join the output to a table",
			wording.CountOf(l.escaped, "id"))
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
		l.pending = append(l.pending, optOutRow{segmentRow: segmentRowOf(&row), ids: ids})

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
func usableIDs(row *lists.Row) []string {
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

		// The reader also takes a whole array for an alias, but only its own opt-out shows that
		// it is one.
		if id := row.ids[row.answered]; at.IsZero() && id != row.subject && isArray(id) {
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

// isArray reports whether an alias cell is written like [a] or {a,b}. {a} may be a GUID.
func isArray(cell string) bool {
	return strings.HasPrefix(cell, "[") ||
		(strings.HasPrefix(cell, "{") && strings.Contains(cell, ","))
}

// finishRow counts a row that has all of its times, and writes it unless the list has aliases.
func (l *optOutLookup) finishRow(row *optOutRow) error {
	l.countRow(&row.segmentRow)
	if l.shared == nil {
		return l.write(row.subject, row.latest)
	}

	for _, id := range row.ids {
		if id != "" {
			l.shared.add(id, row.latest)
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
	if lists.EscapeID(id) != id {
		l.escaped++
	}
	return l.writeLine(idCell(id), ","+at.Format(optOutTimeLayout)+"\n")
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
