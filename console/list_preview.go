package console

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"path"
	"slices"
	"time"

	"github.com/consentd/consentd/client"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/lists/importer"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// listChanges are the people whose answers an import changes, by permission.
type listChanges struct {
	people    map[flip]peopleSet
	isUnclear bool      // some answers couldn't be read
	bought    peopleSet // the ids with opt-outs that somebody else was told; "" for linked ids
	blocked   []string  // the ids that lose a permission; in the end only those in bought
}

// flip is a change of the answer for a permission.
type flip struct {
	permission string
	wasAllowed bool
}

// recordData is the data of the page that says what an import will change.
type recordData struct {
	listData
	Part      string
	Sequence  int // of the import, so that a form that is sent twice writes once
	Changes   []answerChange
	Blocked   []string // as in listChanges
	Ways      []deniedWay
	IsUnclear bool
}

// deniedWay is a way of contact that people opt out of, beside that of the list.
type deniedWay struct {
	Way       string // such as "by phone"
	People    int
	IsUnknown bool // the policy has no permission for it
}

// previewList shows what an import of a checked list changes. It first compares the answers of all
// people on the list, which is a task like a check.
func previewList(r *request, now listCheck, c *listCheck) error {
	part := path.Base(r.URL.Path)
	if now.stop != nil {
		return r.redirect(now.path + "/running")
	}
	if now.result == nil {
		return r.redirect(now.path)
	}
	if now.holds(part) { // after Back
		return r.render(http.StatusOK, "list-record-done", r.describeCheck(&now))
	}
	changes := now.changes[part]
	if changes == nil && now.files != nil {
		ctx, err := r.console.checks.reserve(r.session.ended, c)
		if err != nil {
			return err
		}
		r.console.checks.update(func() { c.task, c.rows, c.done = "", 0, 0 })
		done := make(chan struct{})
		go func() {
			defer close(done)
			changes := &listChanges{people: map[flip]peopleSet{}, bought: peopleSet{}}
			err := r.console.compareList(ctx, now.upload, c, part, changes)
			changes.isUnclear = changes.isUnclear || err != nil
			slices.Sort(changes.blocked)
			changes.blocked = slices.DeleteFunc(slices.Compact(changes.blocked), changes.bought.add)
			r.console.checks.update(func() {
				if c.next = c.path; ctx.Err() == nil {
					c.next += "/" + part
					known := map[string]*listChanges{part: changes}
					maps.Copy(known, c.changes) // pages may still read the other one
					c.changes = known
				}
			})
			r.console.checks.release(c, nil, nil)
		}()
		select { // small lists need no page in between
		case <-done:
		case <-time.After(time.Second):
		}
		return r.redirect(now.path + "/running")
	}
	words, e := r.words(0), now.result
	data := recordData{listData: r.describeCheck(&now), Part: part, Sequence: len(now.recorded)}
	if part == recordRefusals {
		data.Consents = 0
	}
	policy := words.Policy()
	for _, channel := range slices.Sorted(maps.Keys(e.others)) {
		data.Ways = append(data.Ways, deniedWay{
			words.Channel(channel), len(e.others[channel]),
			policy != nil && !slices.ContainsFunc(policy.Permissions,
				func(p consent.Permission) bool { return p.Channel == channel }),
		})
	}
	if changes != nil {
		data.IsUnclear, data.Blocked = changes.isUnclear, changes.blocked
		for _, name := range words.Permissions() {
			allowed, denied := len(changes.people[flip{name, false}]), len(changes.people[flip{name, true}])
			if allowed+denied > 0 {
				data.Changes = append(data.Changes, answerChange{words.Permission(name), allowed, denied, 0})
			}
		}
	}
	return r.render(http.StatusOK, "list-record", data)
}

// compareList adds what an import of a part of a list will change. It reads the list as the import
// does, and joins the rows of each person.
func (c *Console) compareList(
	ctx context.Context, u upload, l *listCheck, part string, changes *listChanges,
) error {
	const most = 500 // events in a call
	list, err := u.open(ctx, part)
	if err != nil {
		return err
	}
	defer list.Close() //nolint:errcheck // it is in memory
	groups, err := list.GroupBySubject()
	if err != nil {
		return err
	}
	seen, people, events := peopleSet{}, map[string]string{}, []*consentv1.Event(nil)
	for rows := 1; ; rows++ {
		row, err := list.Next()
		isEnd := errors.Is(err, io.EOF)
		if err != nil && !isEnd {
			return err
		}
		if len(events) > 0 && (isEnd || len(events)+len(row.Events) > most) {
			if err := changes.add(ctx, l.owner.client, c.o.Tenant, events, people); err != nil {
				return err
			}
			events = nil
			clear(people)
		}
		if isEnd {
			return nil
		}
		joined, err := groups.Events(row)
		if err != nil || !seen.add(row.Subject) {
			joined = nil // only those of this row, or none that are counted already
		}
		for _, e := range row.Events {
			if u.optionsOf(row.List).IsBought() {
				changes.bought.add(e.GetSubject())
				changes.bought.add("")
			}
			if err != nil || e.GetSubject() != row.Subject {
				joined = append(joined, e)
			}
		}
		for _, e := range joined {
			_, fault := consent.CheckableSubject(e.GetSubject(), false)
			if fault == "" && (part == recordAll || importer.IsRefusal(e)) {
				events = append(events, e)
				people[e.GetSubject()] = row.Subject
			}
		}
		if rows%1000 == 0 {
			done, total := list.Progress()
			c.checks.update(func() { l.rows, l.done = rows, float64(done)/float64(max(1, total)) })
		}
	}
}

// add compares the answers before and after some events. people has the person of each id.
func (s *listChanges) add(
	ctx context.Context, server *client.Client, tenant string, events []*consentv1.Event,
	people map[string]string,
) error {
	reply, err := server.Write(ctx, &consentv1.WriteEventsRequest{
		Tenant: tenant, Events: events, ValidateOnly: true, Compare: true,
	})
	if err != nil && !errors.Is(err, client.ErrInvalid) {
		return err
	}
	s.isUnclear = s.isUnclear || reply.GetComparison() == nil
	for i, subject := range reply.GetComparison().GetSubjects() {
		// consentd doesn't know the names of linked ids
		person := cmp.Or(people[subject.GetSubject()], fmt.Sprint("linked ", i))
		for _, a := range subject.GetAnswers() {
			before, after := a.GetBefore().GetAllowed(), a.GetAfter().GetAllowed()
			if before == after { // a customer may still gain or lose mails about similar goods
				before, after = a.GetWidestBefore().GetAllowed(), a.GetWidestAfter().GetAllowed()
			}
			if before == after {
				continue
			}
			changed := flip{a.GetPermission(), before}
			if s.people[changed] == nil {
				s.people[changed] = peopleSet{}
			}
			if s.people[changed].add(person); before {
				s.blocked = append(s.blocked, subject.GetSubject())
			}
		}
	}
	return nil
}
