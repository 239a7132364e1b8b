package checkcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/consentd/consentd/client"
	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/consent/subjectid"
	"github.com/consentd/consentd/internal/api/checkcore"
	"github.com/consentd/consentd/internal/lib/wording"
	"github.com/consentd/consentd/internal/table"
)

const (
	// endOfTime stands for all data, so that one comparison in SQL covers both kinds of deletion.
	endOfTime = "9999-12-31T00:00:00.000Z"
	// unreadable is invalid UTF-8. The ids that it is connected to get no answer.
	unreadable = "\xff"
)

// deletionsOutput is the output of segment --deletions.
type deletionsOutput struct {
	Permission  string         `json:"permission"`
	IDs         int            `json:"ids"` // distinct ids and aliases
	DeleteAll   int            `json:"delete_all"`
	DeleteOlder int            `json:"delete_older"`
	Unanswered  int            `json:"unanswered"`
	ByReason    map[string]int `json:"by_reason"`
}

// deletionLookup writes which data to delete for the ids of a segment's list.
type deletionLookup struct {
	*segment
	summary         deletionsOutput
	firstUnanswered string
}

// write writes a line for each id that has data to delete.
func (l *deletionLookup) write(ctx context.Context, server *client.Client, expired bool) error {
	l.summary = deletionsOutput{Permission: l.question.Permission, ByReason: map[string]int{}}
	question := client.DeletionQuestion{Permission: l.question.Permission, DeleteExpired: expired}

	for deletion, err := range server.CheckDeletion(ctx, question, l.customers) {
		// An unread row may have a restricted alias, so no answer is reliable without it.
		if !errors.Is(l.readErr, io.EOF) {
			return l.readErr
		}
		if err != nil {
			return err
		}
		if err := l.add(deletion); err != nil {
			return err
		}
	}
	if !errors.Is(l.readErr, io.EOF) {
		return l.readErr
	}

	if l.summary.IDs == 0 {
		// Without ids, no request has verified the permission.
		probe := client.Question{Subject: probeSubject, Permission: l.question.Permission}
		_, err := server.Check(ctx, probe)
		return err
	}
	return nil
}

// customers yields the id and the aliases of each row. It takes the cells literally, because
// another reading may be a stranger's id.
func (l *deletionLookup) customers(yield func(string, []string) bool) {
	for {
		row, err := l.list.Next()
		if err != nil {
			l.readErr = err
			return
		}
		if row.Fields == nil && row.Err != nil {
			l.readErr = fmt.Errorf("%s:%d may hide a restriction, so nothing was written: %w",
				cli.OneLine(row.File), row.Line, row.Err)
			return
		}

		subject, aliases, problem := l.list.LiteralIDs(&row)
		l.countIDs(&row, subject, aliases, problem)
		if problem != nil {
			// Neither the row's person nor any of the possible aliases gets an answer.
			if !yield(subject, []string{unreadable}) {
				return
			}
			subject = unreadable
		}
		if !yield(subject, aliases) || !yieldRestored(yield, subject) ||
			!yieldRestored(yield, aliases...) {
			return
		}
	}
}

// yieldRestored yields the unpadded spelling of each padded id, so that it gets its own line.
func yieldRestored(yield func(string, []string) bool, ids ...string) bool {
	for _, id := range ids {
		if restored, isChanged := subjectid.Restore(id); isChanged && !yield(restored, nil) {
			return false
		}
	}
	return true
}

// countIDs samples a row's id, and reports the row if it has a problem or an invalid id.
func (l *deletionLookup) countIDs(row *table.Row, subject string, aliases []string, problem error) {
	invalid := func(id string) error {
		if err := refusedID(id); err != nil && !checkcore.IsNobody(id) {
			return err
		}
		return nil
	}

	problem = cmp.Or(problem, invalid(subject))
	for _, id := range aliases {
		problem = cmp.Or(problem, invalid(id))
	}

	if problem != nil {
		l.unusable.add(row.File, row.Line, problem)
	} else if !row.InvalidSubject {
		l.guard.IDs.Add(subject)
	}
}

// add counts an answer, and writes it if there is data to delete.
func (l *deletionLookup) add(d client.Deletion) error {
	if d.Subject == unreadable {
		return nil // the id that stands for all unreadable aliases
	}

	l.summary.IDs++
	if d.Reason == 0 {
		if l.summary.Unanswered++; l.summary.Unanswered == 1 {
			l.firstUnanswered = d.Subject
		}
		return nil
	}
	reason := l.outcomeOf(d.Reason).reason
	l.summary.ByReason[reason]++

	switch {
	case d.All:
		l.summary.DeleteAll++
		return l.writeID(d.Subject, ","+endOfTime+","+reason+"\n")
	case !d.UpTo.IsZero():
		l.summary.DeleteOlder++
		return l.writeID(d.Subject, ","+d.UpTo.Format(optOutTimeLayout)+","+reason+"\n")
	default:
		return nil
	}
}

// finish prints the summary, and returns an error if an id got no answer.
func (l *deletionLookup) finish(c *cli.Context) error {
	out := l.summary
	err := c.Print(out, func(w io.Writer) {
		fmt.Fprintf(w, "%s: delete all data of %d, and older data of %d; %d without an answer\n",
			wording.CountOf(out.IDs, "id"), out.DeleteAll, out.DeleteOlder, out.Unanswered)
		cli.PrintCounts(w, out.ByReason)
	})
	if err != nil || out.Unanswered == 0 {
		return err
	}

	return fmt.Errorf("%s got no answer%s, because the person has an unreadable id or over %d "+
		"aliases. The other answers were written. Correct the ids, and remove shared ones such "+
		"as \"guest\"", wording.CountOf(out.Unanswered, "id"), l.positionOf(l.firstUnanswered),
		checkcore.MaxDeletionAliases)
}

// positionOf describes the first row with an id, or returns "". It rereads the list, because
// keeping the position of every id would take more memory than the rare failure is worth.
func (l *deletionLookup) positionOf(id string) string {
	for err := l.list.Reset(); err == nil; {
		var row table.Row
		if row, err = l.list.Next(); err != nil {
			break
		}

		subject, aliases, _ := l.list.LiteralIDs(&row) // the problem was reported
		if subject == id || slices.Contains(aliases, id) {
			return fmt.Sprintf(" (see %s:%d)", cli.OneLine(row.File), row.Line)
		}
	}
	return ""
}
