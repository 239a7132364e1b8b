package people

import (
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/protoevent"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"
)

// Document is the JSON export of a person: the events for another tenant to import, and the current
// decisions. The fields before Events are short, so that readers can detect the format from a
// prefix.
type Document struct {
	Subject       string    `json:"subject"`
	ExportedAt    time.Time `json:"exported_at"`
	Revision      string    `json:"revision"`
	PolicyVersion int64     `json:"policy_version"`
	// MayHaveOtherIDs is true if a link names an id that isn't in the export. Only that id's
	// blocking events are included.
	MayHaveOtherIDs bool `json:"linked_ids"`
	// Events holds the effective events as consent.v1.Event JSON, each with its subject. Blocking
	// events come first, so that a partial import never allows too much.
	Events []json.RawMessage `json:"events"`
	// Closed lists the permissions that this tenant denies, but that the exported history alone
	// would allow. Events includes an added withdrawal for each.
	Closed   []string           `json:"closed,omitempty"`
	Answers  []DocumentAnswer   `json:"answers"`
	Retained []RetainedDocument `json:"retained,omitempty"`
}

// DocumentAnswer is the decision for a permission at export time.
type DocumentAnswer struct {
	Subject    string     `json:"subject"`
	Permission string     `json:"permission"`
	Allowed    bool       `json:"allowed"`
	Reason     string     `json:"reason"`
	NextChange *time.Time `json:"next_change,omitempty"`
}

// RetainedDocument is an event that an erasure kept as a proof. It affects no decision.
type RetainedDocument struct {
	Event         json.RawMessage `json:"event"`
	RetainedUntil time.Time       `json:"retained_until"`
}

// JSON writes the person's file as a Document on one line.
func (f *File) JSON(w io.Writer) error {
	document, err := f.Document()
	if err != nil {
		return err
	}
	encoder := json.NewEncoder(w)
	encoder.SetEscapeHTML(false)
	return encoder.Encode(document)
}

// Document returns the export for another tenant. Under the same policy, importing it allows
// nothing that this tenant denies.
func (f *File) Document() (*Document, error) {
	d := &Document{
		Subject:         f.Subjects[0].ID,
		ExportedAt:      f.ReadAt.UTC().Truncate(time.Millisecond),
		Revision:        f.Revision,
		PolicyVersion:   f.PolicyVersion,
		MayHaveOtherIDs: f.MayHaveOtherIDs(),
		Events:          []json.RawMessage{},
		Answers:         []DocumentAnswer{},
	}

	var events []*consentv1.Event
	for i := range f.Subjects {
		own, closed := f.portableEvents(i)
		events = append(events, own...)
		d.Closed = append(d.Closed, closed...)

		d.addAnswers(&f.Subjects[i])
		if err := d.addRetained(&f.Subjects[i]); err != nil {
			return nil, err
		}
	}
	slices.Sort(d.Closed)
	d.Closed = slices.Compact(d.Closed)

	// Blocking events come first, because checks may be answered while an import runs.
	slices.SortStableFunc(events, func(a, b *consentv1.Event) int {
		return importRank(a) - importRank(b)
	})
	for _, ev := range events {
		text, err := eventJSON(ev)
		if err != nil {
			return nil, err
		}
		d.Events = append(d.Events, text)
	}
	return d, nil
}

// addAnswers adds the subject's current decisions.
func (d *Document) addAnswers(subject *Subject) {
	for _, a := range subject.Answers {
		answer := DocumentAnswer{
			Subject:    subject.ID,
			Permission: a.Permission,
			Allowed:    isAllowed(a.Usual),
			Reason:     consent.Reason(a.Usual.GetReason()).String(),
		}
		if next := a.Usual.GetNextChange(); next != nil {
			answer.NextChange = new(next.AsTime())
		}
		d.Answers = append(d.Answers, answer)
	}
}

// addRetained adds the proofs that were retained when the subject was erased.
func (d *Document) addRetained(subject *Subject) error {
	for _, recorded := range subject.Events {
		until := recorded.GetRetainedUntil()
		if until == nil {
			continue
		}

		text, err := eventJSON(withSubject(recorded.GetEvent(), subject.ID))
		if err != nil {
			return err
		}
		d.Retained = append(d.Retained, RetainedDocument{text, until.AsTime()})
	}
	return nil
}

// importRank is the sort key for exported events: 0 for blocking events, and 1 for the rest.
func importRank(e *consentv1.Event) int {
	if ev := EventOf(e); ev.IsDenial() || ev.CountsForLinked() {
		return 0
	}
	return 1
}

// eventJSON encodes an event in the format that WriteEvents and imports accept.
func eventJSON(e *consentv1.Event) (json.RawMessage, error) {
	text, err := protojson.MarshalOptions{UseProtoNames: true}.Marshal(e)
	if err != nil {
		return nil, fmt.Errorf("failed to encode an event: %w", err)
	}
	return text, nil
}

func withSubject(e *consentv1.Event, id string) *consentv1.Event {
	named := proto.CloneOf(e)
	named.Subject = id
	return named
}

// portableEvents returns the events that reproduce the decisions for f.Subjects[i] in another
// tenant. Blocking events of linked ids and aliases are attributed to this id. The second result
// lists the permissions that needed a synthetic withdrawal to stay denied.
func (f *File) portableEvents(i int) (events []*consentv1.Event, closed []string) {
	s := &f.Subjects[i]
	for _, e := range effectiveEvents(s.Events) {
		ev := withSubject(e.GetEvent(), s.ID)
		switch kind := event.Kind(ev.GetKind()); {
		case kind.ChangesLinks(),
			kind == event.Confirmed && len(ev.GetScope().GetPermissions()) == 0:
			continue // skip link changes, and confirmations whose method verifies no address
		case EventOf(ev).IsDenial():
			// Drop the terms of a blocking event, such as an invalid consent. Their expiry may
			// precede the timestamp that the server assigned to the event.
			ev.Terms = nil
		}
		events = append(events, ev)
	}
	for _, denial := range f.otherDenials(i) {
		denial.Subject = s.ID
		if !slices.ContainsFunc(events, func(e *consentv1.Event) bool {
			return proto.Equal(e, denial)
		}) {
			events = append(events, denial)
		}
	}
	slices.SortStableFunc(events, func(a, b *consentv1.Event) int {
		return cmp.Compare(timeOf(a.GetOccurredAt()), timeOf(b.GetOccurredAt()))
	})
	return f.withdrawDenied(s, f.correctReplays(s, withoutRepeatedFacts(s, events)))
}

// otherDenials returns the blocking events under the person's other ids that apply to
// f.Subjects[i].
func (f *File) otherDenials(i int) []*consentv1.Event {
	denials := f.Subjects[i].linkedDenials()
	for other := range f.Subjects {
		if other != i {
			denials = append(denials, f.Subjects[other].linkedDenials()...)
			denials = append(denials, f.Subjects[other].personDenials()...)
		}
	}
	return denials
}

// linkedDenials returns the blocking events of the subject's linked ids.
func (s *Subject) linkedDenials() (denials []*consentv1.Event) {
	for _, m := range s.Record.GetLinkedDenials() {
		denials = append(denials, denialsOfPerson(eventOfMark(m))...)
	}
	return denials
}

// eventOfMark reconstructs a blocking event from m, its summary in a record. The kind
// ATTRIBUTES_SET represents a guardian's refusal.
func eventOfMark(m *consentv1.Mark) *consentv1.Event {
	e := &consentv1.Event{
		Kind:       m.GetKind(),
		Objection:  m.GetObjection(),
		Scope:      m.GetScope(),
		OccurredAt: m.GetAt(),
	}
	if m.GetKind() == consentv1.EventKind_EVENT_KIND_ATTRIBUTES_SET {
		e.Attributes = &consentv1.Attributes{GuardianAuthorised: new(false)}
	}
	return e
}

// personDenials returns the subject's own blocking events that apply to all ids of the person.
func (s *Subject) personDenials() (denials []*consentv1.Event) {
	history := make([]event.Event, 0, len(s.Events))
	for _, e := range effectiveEvents(s.Events) {
		history = append(history, EventOf(e.GetEvent()))
	}
	c := foldContext(nil, history)
	tenant, none := &policy.Tenant{Number: c.Tenant, Names: c.Names}, rules.EmptyRecord(c)
	joined := none.WithDenialsOf(rules.FoldHistory(history, c), tenant)
	for _, e := range joined.LinkedDenials(none, tenant) {
		if e.Kind == event.Erased && joined.SuppressedAt() == 0 {
			e.Kind = event.Withdrawn // the suppression has since been lifted
		}
		denials = append(denials, denialsOfPerson(protoevent.Message(&e))...)
	}
	return denials
}

// denialsOfPerson converts another id's blocking event into events for this id. An erasure becomes
// a withdrawal from everything, plus a suppression.
func denialsOfPerson(e *consentv1.Event) []*consentv1.Event {
	if e.GetOccurredAt() == nil {
		e.OccurredAt = timestamppb.Now()
	}
	if e.GetKind() != consentv1.EventKind_EVENT_KIND_ERASED {
		return []*consentv1.Event{e}
	}
	return []*consentv1.Event{
		{Kind: consentv1.EventKind_EVENT_KIND_WITHDRAWN, OccurredAt: e.GetOccurredAt()},
		{Kind: consentv1.EventKind_EVENT_KIND_SUPPRESSED, OccurredAt: e.GetOccurredAt()},
	}
}

// foldContext returns a context for folding with the newest rules, and interns the names in events.
func foldContext(names *event.Names, events []event.Event) rules.FoldContext {
	for i := range events {
		// The error is safe to ignore, because a full name table fails closed: a blocking event
		// applies to all permissions, and a consent to none.
		names, _ = names.AddScope(events[i].Scope)
	}
	return rules.FoldContext{Tenant: 1, Names: names, Index: 1}
}

// difference is a permission whose decision would differ in the target tenant.
type difference struct {
	permission string
	allowsMore bool // the target would allow what this tenant denies, now or later
}

// differences returns the permissions whose decisions would differ in a tenant that imported only
// the given events.
func (f *File) differences(s *Subject, events []*consentv1.Event) (list []difference) {
	if f.policy.Policy == nil {
		return nil
	}
	history := asImported(events)
	c := foldContext(f.policy.names, history)
	record, p := rules.FoldHistory(history, c), f.policy.WithNames(f.policy.names, c.Names)
	now := consent.TimeOf(f.ReadAt)
	for _, a := range s.Answers {
		permission := p.Permission(a.Permission)
		if permission == nil {
			continue
		}
		usually := rules.Decide(permission, record, rules.Question{}, now)
		widely := rules.Decide(permission, record, widest, now)
		if !isSame(a.Usual, usually) || !isSame(a.Widest, widely) {
			list = append(list, difference{
				a.Permission, allowsMore(a.Usual, usually) || allowsMore(a.Widest, widely),
			})
		}
	}
	return list
}

func isSame(here *consentv1.Answer, there consent.Decision) bool {
	return consent.Reason(here.GetReason()) == there.Reason &&
		consent.Basis(here.GetBasis()) == there.Basis && !allowsMore(here, there)
}

// allowsMore reports whether the target's decision allows more than this tenant's, or for longer.
func allowsMore(here *consentv1.Answer, there consent.Decision) bool {
	ends := timeOf(here.GetNextChange())
	lastsLonger := ends != 0 && (there.NextChange == 0 || there.NextChange > ends)
	return there.Allowed && (!isAllowed(here) || lastsLonger)
}

// maxReplayCorrections limits the events per subject that correctReplays tries to correct.
const maxReplayCorrections = 100

// correctReplays adjusts replayed consents so that the target tenant reaches the same decisions.
// This tenant assigns a replay the original consent's time, but the export lacks the original if it
// was erased or recorded under another id.
//
// Only a hash of the first consent remains, so replays are found indirectly, by looking for
// decisions that would differ in the target tenant. Each replay is either backdated to the consent
// time in the record, or dropped.
func (f *File) correctReplays(s *Subject, events []*consentv1.Event) []*consentv1.Event {
	found := f.differences(s, events)
	for i, tries := 0, 0; i < len(events) && tries < maxReplayCorrections && len(found) > 0; {
		ev := EventOf(events[i])
		isAffected := func(d difference) bool { return ev.Covers(d.permission) }
		if !ev.MayBeReplay() || !slices.ContainsFunc(found, isAffected) {
			i++
			continue
		}
		tries++

		// Try backdating the consent. Keep the change only if fewer decisions then differ between
		// the two tenants.
		dated := slices.Clone(events)
		dated[i] = datedByRecord(events[i], s.Record)
		if fewer := f.differences(s, dated); len(fewer) < len(found) {
			events, found = dated, fewer
			i++
			continue
		}

		// Backdating didn't help, so try dropping the consent and all its replays, since they all
		// take effect at the same time. That moves the next event to index i, so i isn't
		// incremented.
		rest := slices.DeleteFunc(slices.Clone(events), func(e *consentv1.Event) bool {
			again := EventOf(e)
			return again.MayBeReplay() && rules.IsReplayOf(&again, &ev)
		})
		if fewer := f.differences(s, rest); len(fewer) < len(found) {
			events, found = rest, fewer
			continue
		}
		i++
	}
	return events
}

// datedByRecord returns a copy of ev, backdated to the record's earliest consent for any of the
// event's permissions. It never moves the time forward.
func datedByRecord(ev *consentv1.Event, record *consentv1.SubjectRecord) *consentv1.Event {
	dated := proto.CloneOf(ev)
	for _, p := range record.GetPermissions() {
		isNamed := slices.Contains(dated.GetScope().GetPermissions(), p.GetPermission())
		isGiven := p.GetState() == consentv1.PermissionState_PERMISSION_STATE_GIVEN
		if isNamed && isGiven && timeOf(p.GetSince()) < timeOf(dated.GetOccurredAt()) {
			dated.OccurredAt = p.GetSince()
		}
	}
	return dated
}

// withdrawDenied adds a withdrawal for each permission that the events would allow but this tenant
// denies.
func (f *File) withdrawDenied(
	s *Subject, events []*consentv1.Event,
) (all []*consentv1.Event, closed []string) {
	opened := func() (names []string) {
		for _, d := range f.differences(s, events) {
			if d.allowsMore {
				names = append(names, d.permission)
			}
		}
		return names
	}
	closed = opened()
	for _, name := range closed {
		events = append(events, &consentv1.Event{
			Subject:    s.ID,
			Kind:       consentv1.EventKind_EVENT_KIND_WITHDRAWN,
			OccurredAt: timestamppb.New(f.ReadAt),
			Scope:      &consentv1.Scope{Permissions: []string{name}},
		})
	}
	// A permission that is still allowed has a legal basis that withdrawals don't affect. Fail
	// closed by exporting only blocking events.
	if len(closed) > 0 && len(opened()) > 0 {
		events = slices.DeleteFunc(events, func(e *consentv1.Event) bool { return importRank(e) > 0 })
	}
	return events, closed
}

func isAllowed(a *consentv1.Answer) bool {
	return a.GetDecision() == consentv1.Decision_DECISION_ALLOW
}
