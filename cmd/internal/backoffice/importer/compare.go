package importer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"hash/maphash"
	"io"
	"maps"
	"slices"

	"github.com/consentd/consentd/client"
	"github.com/consentd/consentd/cmd/internal/backoffice/people"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/consent/subjectid"
	"github.com/consentd/consentd/internal/api/answerdiff"
	"github.com/consentd/consentd/lists"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// maxComparedEvents is the batch size of Compare.
const maxComparedEvents = 500

// Changes summarizes the decisions that an import would change.
type Changes struct {
	Permissions []Change `json:"permissions"` // sorted by name
	// Incomplete is set if some decisions are unknown, so there may be more changes.
	Incomplete bool `json:"incomplete"`
	// Blocked lists the ids that would lose a permission, sorted. "" represents linked ids that
	// aren't in the list.
	Blocked []string `json:"-"`
}

// Change counts the people whose decision for a permission would change.
type Change struct {
	Permission string `json:"permission"`
	Allowed    int    `json:"allowed"`
	OptedOut   int    `json:"opted_out"` // the newly allowed people who had opted out
	Denied     int    `json:"denied"`
}

// Compare returns the decisions that importing a list would change, and records nothing. The list
// must be rewindable. visit is called for each row. On error, Compare also returns the changes
// found so far.
//
// It requires the check or read role, in addition to the roles for the import.
func Compare(
	ctx context.Context, server *client.Client, list *lists.Reader, o Options,
	visit func(*lists.Row),
) (*Changes, error) {
	c := &comparison{
		server:   server,
		options:  o,
		seen:     idSet{},
		personOf: map[string]string{},
		changed:  map[string]*changedPeople{},
	}
	err := c.run(ctx, list, visit)
	c.incomplete = c.incomplete || err != nil
	return c.result(), err
}

// comparison is the state of one Compare call.
type comparison struct {
	server  *client.Client
	options Options
	seen    idSet // the people seen so far

	// events holds the events for the next dry run. personOf maps each id in them to the primary id
	// of the row that it came from.
	events   []*consentv1.Event
	personOf map[string]string
	batches  int // the number of dry runs so far

	changed    map[string]*changedPeople // by permission
	blocked    []string
	incomplete bool
}

// changedPeople tracks the people whose decision for one permission changes.
type changedPeople struct {
	allowed, optedOut, denied idSet
}

func (c *comparison) run(ctx context.Context, list *lists.Reader, visit func(*lists.Row)) error {
	groups, err := list.GroupBySubject()
	if err != nil {
		return err
	}

	// Reject consents from other tenants in the same way as Import does.
	tenant := people.Tenant{Client: c.server, Name: c.options.Tenant}
	list.KeepDenials(tenant.HeldDenials(ctx))

	for {
		row, err := list.Next()
		if errors.Is(err, io.EOF) {
			return c.ask(ctx)
		}
		if err != nil {
			return err
		}

		if len(c.events)+len(row.Events) > maxComparedEvents {
			if err := c.ask(ctx); err != nil {
				return err
			}
		}
		c.add(row.Subject, c.joinedEvents(groups, row))
		visit(&row)
	}
}

// joinedEvents returns the events to compare for a row. A person's first row carries the events of
// all their rows, so that a consent and a later opt-out are evaluated in the same dry run.
func (c *comparison) joinedEvents(groups *lists.SubjectGroups, row lists.Row) []*consentv1.Event {
	ofPerson, err := groups.Events(row)
	if errors.Is(err, lists.ErrTooManyEvents) {
		c.incomplete = true // no write can carry all of the person's events
		return nil
	}
	if err != nil {
		return row.Events
	}

	var events []*consentv1.Event
	if isFirstRow := c.seen.add(row.Subject); isFirstRow {
		events = slices.Clone(ofPerson)
	}

	// A row may also have events for aliases, such as a phone number.
	for _, event := range row.Events {
		if event.GetSubject() != row.Subject {
			events = append(events, event)
		}
	}
	return events
}

// add appends a person's events to the batch. It skips ids that are invalid in a check, because one
// such id would make the server omit the whole comparison.
func (c *comparison) add(person string, events []*consentv1.Event) {
	for _, event := range events {
		_, fault := consent.CheckableSubject(event.GetSubject(), false)
		isImported := !c.options.RefusalsOnly || IsRefusal(event)
		if fault == "" && isImported {
			c.events = append(c.events, event)
			c.personOf[event.GetSubject()] = person
		}
	}
}

// dropRetracted removes the blocking events that an import leaves retracted from the batch. The dry
// run of a write would apply them.
func (c *comparison) dropRetracted(ctx context.Context) error {
	if !slices.ContainsFunc(c.events, isDenial) {
		return nil
	}

	sent := slices.Clone(c.events)
	rows := func(yield func(*consentv1.ImportRow, error) bool) {
		for i, event := range sent {
			row := &consentv1.ImportRow{Row: uint64(i + 1), Events: sent[i : i+1]}
			if isDenial(event) && !yield(row, nil) {
				return
			}
		}
	}

	for reply, err := range c.server.Import(ctx, rows, client.ImportOptions{ValidateOnly: true}) {
		if err != nil {
			return err
		}
		for _, result := range reply.GetResults() {
			if len(result.GetStillRetracted()) > 0 {
				c.events[result.GetRow()-1] = nil
			}
		}
	}
	c.events = slices.DeleteFunc(c.events, func(e *consentv1.Event) bool { return e == nil })
	return nil
}

// ask sends the pending batch as a dry run, and counts the changed decisions.
func (c *comparison) ask(ctx context.Context) error {
	if err := c.dropRetracted(ctx); err != nil {
		return err
	}
	if len(c.events) == 0 {
		return nil
	}

	reply, err := c.server.Write(ctx, &consentv1.WriteEventsRequest{
		Tenant:       c.options.Tenant,
		Events:       c.events,
		ValidateOnly: true,
		Compare:      true,
	})
	if err != nil && !errors.Is(err, client.ErrInvalid) {
		return err
	}
	if err := answerdiff.RequireAllChecks(reply.GetComparison()); err != nil {
		return err
	}
	c.incomplete = c.incomplete || reply.GetComparison() == nil

	c.batches++
	for i, subject := range reply.GetComparison().GetSubjects() {
		// The server can't return linked ids in plain text, so count them under a placeholder. An
		// id that changes in several batches counts in each of them.
		person := cmp.Or(c.personOf[subject.GetSubject()], fmt.Sprint("linked ", c.batches, i))
		for _, answer := range subject.GetAnswers() {
			c.count(person, subject.GetSubject(), answer)
		}
	}

	c.events = nil
	clear(c.personOf)
	return nil
}

// count adds a person to the totals if the decision for one of their ids changes.
func (c *comparison) count(person, id string, answer *consentv1.ComparedAnswer) {
	gains, loses := answerdiff.Gains(answer), answerdiff.Loses(answer)
	if !gains && !loses {
		return
	}

	changed := c.changed[answer.GetPermission()]
	if changed == nil {
		changed = &changedPeople{allowed: idSet{}, optedOut: idSet{}, denied: idSet{}}
		c.changed[answer.GetPermission()] = changed
	}

	if loses {
		changed.denied.add(person)
		c.blocked = append(c.blocked, id)
	}
	if !gains {
		return
	}

	changed.allowed.add(person)
	if answer.GetHadOptedOut() {
		changed.optedOut.add(person)
	}
}

func (c *comparison) result() *Changes {
	slices.Sort(c.blocked)
	changes := &Changes{
		Permissions: []Change{},
		Incomplete:  c.incomplete,
		Blocked:     slices.Compact(c.blocked),
	}

	for _, name := range slices.Sorted(maps.Keys(c.changed)) {
		changed := c.changed[name]
		changes.Permissions = append(changes.Permissions, Change{
			Permission: name,
			Allowed:    len(changed.allowed),
			OptedOut:   len(changed.optedOut),
			Denied:     len(changed.denied),
		})
	}
	return changes
}

// idSet is a set of hashes of normalized ids.
type idSet map[uint64]struct{}

var idSeed = maphash.MakeSeed()

// add adds an id, and reports whether it is new.
func (s idSet) add(id string) bool {
	key := hashID(id)
	_, isKnown := s[key]
	s[key] = struct{}{}
	return !isKnown
}

// hashID returns the same hash for all spellings of an id.
func hashID(id string) uint64 {
	id = subjectid.Restored(id)
	if normalized, isUsable := subjectid.Normalize(id, false); isUsable {
		id = normalized
	}
	return maphash.String(idSeed, id)
}
