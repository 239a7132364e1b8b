package checkcmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/consentd/consentd/client"
	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/internal/api/checkcore"
	"github.com/consentd/consentd/internal/lib/wording"
	"github.com/consentd/consentd/lists"
)

const (
	// endOfTime stands for all data, so that one comparison in SQL covers both kinds of deletion.
	endOfTime = "9999-12-31T00:00:00.000Z"
	// unreadable is invalid UTF-8. An id that begins with it gets no answer, and neither do the ids
	// that it is connected to.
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

// customers yields the id and the aliases of each row.
func (l *deletionLookup) customers(yield func(string, []string) bool) {
	for {
		row, err := l.list.Next()
		if err != nil {
			l.readErr = err
			return
		}

		subject, aliases, err := l.idsOf(&row)
		if err != nil {
			l.readErr = fmt.Errorf("%s:%d may hide a restriction, so nothing was written: %w",
				cli.OneLine(row.File), row.Line, err)
			return
		}
		for _, spelling := range spellingsOf(subject) {
			if !yield(spelling, aliases) {
				return
			}
		}
	}
}

// idsOf returns a row's ids, and reports the unreadable ones. The subject is empty if it is
// missing. It returns an error if the row's problem may concern the person of any other row.
func (l *deletionLookup) idsOf(row *lists.Row) (subject string, aliases []string, _ error) {
	if row.Fields == nil && row.Err != nil {
		return "", nil, row.Err
	}

	aliases, problem := l.list.ExactAliases(row)
	if errors.Is(problem, lists.ErrAliasList) {
		return "", nil, problem
	}
	if problem != nil {
		aliases = append(aliases, unreadable)
	}

	switch {
	case lists.NamesNobody(row.Subject):
	case row.InvalidSubject:
		subject, problem = unreadable+row.Subject, row.Err
	default:
		subject = row.Subject
		l.guard.IDs.Add(subject)
	}

	if problem != nil {
		l.unusable.add(row.File, row.Line, problem)
	}
	return subject, aliases, nil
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
		var row lists.Row
		row, err = l.list.Next()
		if err == nil && (row.Subject == id || slices.Contains(row.AlsoKnownAs, id)) {
			return fmt.Sprintf(" (see %s:%d)", cli.OneLine(row.File), row.Line)
		}
	}
	return ""
}
