package people

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/consentd/consentd/internal/api/protoevent"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/midnight"
	"github.com/consentd/consentd/internal/rules/policy"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"
)

// Receipt describes what an erasure removed and retained for one id.
type Receipt struct {
	Subject string `json:"subject"`
	// Erased counts the removed events by kind, such as GRANTED.
	Erased map[string]int `json:"erased"`
	Kept   []Kept         `json:"kept"`
	// MayHaveOtherIDs is true if a link names an id that wasn't part of this erasure. That id's
	// data remains unless it was erased separately.
	MayHaveOtherIDs bool `json:"linked_ids"`
	// AreOthersErased is true if the id has linked ids, and all are erased. File.Receipt sets it.
	AreOthersErased bool `json:"-"`
	// AgeErased is true if the erasure removed a minor's birth date. The person is treated as an
	// adult if they consent again.
	AgeErased bool `json:"age_erased,omitzero"`
}

// HasCounts reports whether the receipt knows which events were removed.
func (r *Receipt) HasCounts() bool { return r.Erased != nil }

// Kept counts the events that an erasure retains for one reason.
type Kept struct {
	Events map[string]int `json:"events"`
	Reason string         `json:"reason"`
	Law    string         `json:"law"`
	// Until is when the last of these events is removed. Nil means never.
	Until *time.Time `json:"until"`
}

// Reasons for retaining events after an erasure.
var (
	keptDenials = Kept{
		Reason: `every blocking event, so that nobody contacts the person again`,
		Law:    "Art. 17(3)(b), 21(3) GDPR",
	}
	keptLinks = Kept{
		Reason: `links and retractions, so that each opt-out still applies to the right ids`,
		Law:    "Art. 17(3)(b), 21(3) GDPR",
	}
	keptNewer = Kept{
		Reason: "entries that are newer than the erasure",
		Law:    "Art. 6(1) GDPR",
	}
	keptCalls = Kept{
		Reason: "proofs of consent to marketing calls",
		Law:    "Art. 17(3)(b) GDPR, Sec. 7a UWG",
	}
	keptProofs = Kept{
		Reason: "proofs of consent, against claims about earlier messages",
		Law:    "Art. 17(3)(e) GDPR",
	}
)

// Erase writes erasure events, and returns a receipt for each. With ValidateOnly, the receipts are
// predictions. No receipts are returned if the caller lacks read access.
func (t *Tenant) Erase(
	ctx context.Context, r *consentv1.WriteEventsRequest,
) (*consentv1.WriteEventsResponse, []Receipt, error) {
	reading := ctx
	if t.Optional != nil {
		reading = t.Optional(ctx)
	}
	before, readErr := t.holdings(reading, r, &consentv1.Consistency{
		Requirement: &consentv1.Consistency_FullyConsistent{FullyConsistent: true},
	})
	reply, err := t.Client.Write(ctx, r)
	if err != nil || readErr != nil {
		return reply, nil, err
	}
	receipts, _ := t.receipts(reading, r, reply, before) // the erasure succeeded regardless
	return reply, receipts, nil
}

// Receipt returns the receipt for an erasure that the file's first id already has. Its Erased field
// is nil, because the removed events are no longer known.
func (f *File) Receipt(erasure *consentv1.Event) *Receipt {
	subject := &f.Subjects[0]
	receipt := &Receipt{
		Subject:         subject.ID,
		MayHaveOtherIDs: f.MayHaveOtherIDs() && !subject.areOthersErased,
		AreOthersErased: subject.areOthersErased,
	}

	// The server may still be removing a long history, so count only what will remain. The
	// prediction adds the erasure a second time.
	held := storedData{events: subject.Events}
	left := held.expectedAfter(erasure, timestamppb.New(f.ReadAt), f.policy.Policy).events
	for _, e := range left[:len(left)-1] {
		receipt.keep(e, f.policy.Policy)
	}
	return receipt
}

// storedData is the data stored under an id, before or after an erasure.
type storedData struct {
	events []*consentv1.RecordedEvent // includes retained proofs
	facts  *consentv1.Attributes      // the record's attributes
}

// receipts returns a receipt for each erasure in a write, given the data stored before the write.
func (t *Tenant) receipts(
	ctx context.Context, r *consentv1.WriteEventsRequest, reply *consentv1.WriteEventsResponse,
	before []storedData,
) ([]Receipt, error) {
	p, err := t.policyOf(ctx, 0)
	if err != nil && !isWithoutPolicy(err) {
		return nil, err
	}

	// The server erases a long history in batches, and may respond before it has finished. In that
	// case, predict what remains instead of reading it back.
	isErasedInSteps := func(h storedData) bool { return len(h.events) >= 10_000 }
	var after []storedData
	if r.GetValidateOnly() || slices.ContainsFunc(before, isErasedInSteps) {
		for i, erasure := range r.GetEvents() {
			after = append(after, before[i].expectedAfter(erasure, reply.GetStamp(), p.Policy))
		}
	} else if after, err = t.holdings(ctx, r, AtLeast(reply.GetRevision())); err != nil {
		return nil, err
	}

	subjects := make([]Subject, len(after))
	for i, erasure := range r.GetEvents() {
		subjects[i] = Subject{ID: erasure.GetSubject(), Events: after[i].events}
	}
	links := newLinkIndex(subjects)

	now := reply.GetStamp().AsTime()
	receipts := make([]Receipt, len(before))
	for i, erasure := range r.GetEvents() {
		receipts[i] = Receipt{
			Subject:         erasure.GetSubject(),
			Erased:          map[string]int{},
			Kept:            []Kept{},
			MayHaveOtherIDs: links.leadsOutside(erasure.GetSubject()),
			AgeErased:       isChild(before[i].facts, now) && !isChild(after[i].facts, now),
		}
		receipts[i].countEvents(before[i].events, after[i].events, p.Policy)
	}
	return receipts, nil
}

// countEvents counts the erased and retained events by comparing the history before and after the
// erasure.
func (r *Receipt) countEvents(before, after []*consentv1.RecordedEvent, p *policy.Policy) {
	for _, e := range before {
		r.Erased[kindName(e)]++
	}
	for _, e := range after {
		r.Erased[kindName(e)]--
		r.keep(e, p)
	}

	// Drop the kinds with no erased events. This includes the new erasure event, whose count is
	// negative.
	maps.DeleteFunc(r.Erased, func(_ string, n int) bool { return n <= 0 })
}

// isChild reports whether a record's birth date is that of a person under 18. It uses the record,
// because the last date in the history may be a replay that had no effect.
func isChild(facts *consentv1.Attributes, now time.Time) bool {
	born, err := time.Parse(time.DateOnly, facts.GetBirthDate())
	if err != nil {
		return false // the record has no birth date
	}

	// As in checks, a birthday begins at midnight in the person's country.
	const adultAge = 18
	var country [2]byte
	copy(country[:], facts.GetCountry())
	return now.Before(midnight.In(country, born.AddDate(adultAge, 0, 0)))
}

// holdings returns the data stored for each subject in a request.
func (t *Tenant) holdings(
	ctx context.Context, r *consentv1.WriteEventsRequest, required *consentv1.Consistency,
) (all []storedData, err error) {
	hasBirthDate := func(e *consentv1.RecordedEvent) bool {
		return e.GetEvent().GetAttributes().GetBirthDate() != ""
	}

	for _, erasure := range r.GetEvents() {
		events, revision, err := t.Events(ctx, erasure.GetSubject(), required, true)
		if err != nil {
			return nil, err
		}

		// The record is needed only for the age, so skip the call if there is no birth date.
		var record *consentv1.SubjectRecord
		if slices.ContainsFunc(events, hasBirthDate) {
			if record, err = t.Record(ctx, erasure.GetSubject(), AtLeast(revision)); err != nil {
				return nil, err
			}
		}
		all = append(all, storedData{events: events, facts: record.GetAttributes()})
	}
	return all, nil
}

// expectedAfter predicts the data that remains after an erasure. stamp is the time at which the
// erasure is written.
func (h storedData) expectedAfter(
	erasure *consentv1.Event, stamp *timestamppb.Timestamp, p *policy.Policy,
) (left storedData) {
	erasure = proto.CloneOf(erasure)
	erasure.OccurredAt = cmp.Or(erasure.GetOccurredAt(), stamp)

	// Proofs retained by an earlier erasure aren't part of the history, and are unaffected.
	var history []event.Event
	var recorded []*consentv1.RecordedEvent
	for _, e := range h.events {
		if e.GetRetainedUntil() != nil {
			left.events = append(left.events, e)
			continue
		}
		history = append(history, EventOf(e.GetEvent()))
		recorded = append(recorded, e)
	}

	for i, effect := range rules.ErasureEffects(history, EventOf(erasure), p) {
		isProof := effect.RetainedUntil > timeOf(stamp) // expired proofs are removed immediately
		if effect.Folded || effect.Answer != nil || isProof {
			kept := proto.CloneOf(recorded[i])
			kept.RetainedUntil = protoevent.Timestamp(effect.RetainedUntil)
			left.events = append(left.events, kept)
		}

		// The record keeps its birth date if an event with that date still applies.
		born := recorded[i].GetEvent().GetAttributes().GetBirthDate()
		if effect.Folded && recorded[i].GetRetractedAt() == nil && born == h.facts.GetBirthDate() {
			left.facts = h.facts
		}
	}

	left.events = append(left.events, &consentv1.RecordedEvent{Event: erasure})
	return left
}

// keep counts a retained event under its retention reason.
func (r *Receipt) keep(e *consentv1.RecordedEvent, p *policy.Policy) {
	ev := EventOf(e.GetEvent())
	why := keptDenials
	switch until := e.GetRetainedUntil(); {
	case until != nil && isKeptByLaw(e.GetEvent(), p):
		why = keptCalls
	case until != nil:
		why = keptProofs
	case ev.Kind.ChangesLinks():
		why = keptLinks
	case !ev.OutlivesErasure() && !ev.IsGuardianRefusal():
		why = keptNewer
	}
	i := slices.IndexFunc(r.Kept, func(k Kept) bool { return k.Reason == why.Reason })
	if i < 0 {
		why.Events = map[string]int{}
		i, r.Kept = len(r.Kept), append(r.Kept, why)
	}
	r.Kept[i].Events[kindName(e)]++
	if until := e.GetRetainedUntil(); until != nil {
		if at := until.AsTime(); r.Kept[i].Until == nil || at.After(*r.Kept[i].Until) {
			r.Kept[i].Until = &at
		}
	}
}

// isKeptByLaw reports whether an event proves a consent to marketing calls for which the policy
// sets no retention period. A permission that is no longer in the policy counts if its channel is
// named "phone".
func isKeptByLaw(e *consentv1.Event, p *policy.Policy) bool {
	return slices.ContainsFunc(e.GetScope().GetPermissions(), func(name string) bool {
		if permission := p.Permission(name); permission != nil {
			return permission.Kind == event.KindPhone && permission.KeepProofFor == 0
		}
		_, channel := event.SplitPermission(name)
		return channel == event.KindPhone.String()
	})
}

// kindName returns the name of an event's kind, such as GRANTED.
func kindName(e *consentv1.RecordedEvent) string {
	return strings.ToUpper(event.Kind(e.GetEvent().GetKind()).String())
}
