package people

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/daystart"
	"github.com/consentd/consentd/internal/protoevent"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// Receipt says what an erasure removed of one id, and what stays.
type Receipt struct {
	Subject string `json:"subject"`
	// Erased has the number of removed events by kind, such as GRANTED.
	Erased map[string]int `json:"erased"`
	Kept   []Kept         `json:"kept"`
	// LinkedIDs is the number of other ids that are linked with this one, and weren't erased with
	// it. Their data stays, unless another command erased it.
	LinkedIDs int `json:"linked_ids"`
	// AgeErased is true if the erasure removed a birth date under 18. The person is taken for an adult
	// if they consent again.
	AgeErased bool `json:"age_erased,omitzero"`
}

// Kept are events that an erasure leaves for one reason.
type Kept struct {
	Events map[string]int `json:"events"`
	Reason string         `json:"reason"`
	Law    string         `json:"law"`
	// Until is the time by which the last of them is removed. Nil means that they stay.
	Until *time.Time `json:"until"`
}

// The reasons for which an erasure keeps events.
var (
	keptDenials = Kept{
		Reason: `every opt-out, so that nobody contacts the person again`,
		Law:    "Art. 17(3)(b), 21(3) GDPR",
	}
	keptLinks = Kept{
		Reason: `links and retractions, so that each opt-out still applies to the right ids`,
		Law:    "Art. 17(3)(b), 21(3) GDPR",
	}
	keptCalls = Kept{
		Reason: "proofs of consent to marketing calls", Law: "Art. 17(3)(b) GDPR, Sec. 7a UWG",
	}
	keptProofs = Kept{
		Reason: "proofs of consent, against claims about earlier messages",
		Law:    "Art. 17(3)(e) GDPR",
	}
)

// Erase writes erasures, and returns a receipt for each. It only says what would happen if the
// request is for validation. A caller that may erase, and not read, gets no receipts.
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
	receipts, _ := t.receipts(reading, r, reply, before) // the data is erased, whatever can be read
	return reply, receipts, nil
}

// holding is what a tenant holds under an id, before or after an erasure.
type holding struct {
	events []*consentv1.RecordedEvent // with the proofs that an erasure kept
	facts  *consentv1.Attributes      // of the record
}

// receipts returns a receipt for each erasure of a write, given what was held before it.
func (t *Tenant) receipts(
	ctx context.Context, r *consentv1.WriteEventsRequest, reply *consentv1.WriteEventsResponse,
	before []holding,
) ([]Receipt, error) {
	p, err := t.policyOf(ctx, 0)
	if err != nil && !isWithoutPolicy(err) {
		return nil, err
	}

	// The server removes a long history in steps, some of which follow its reply.
	isErasedInSteps := func(h holding) bool { return len(h.events) >= 10_000 }
	var after []holding
	if r.GetValidateOnly() || slices.ContainsFunc(before, isErasedInSteps) {
		for i, erasure := range r.GetEvents() {
			after = append(after, before[i].expectedAfter(erasure, reply.GetStamp(), p.Policy))
		}
	} else if after, err = t.holdings(ctx, r, AtLeast(reply.GetRevision())); err != nil {
		return nil, err
	}

	histories := make([][]*consentv1.RecordedEvent, len(after))
	for i := range after {
		histories[i] = after[i].events
	}

	now := reply.GetStamp().AsTime()
	receipts := make([]Receipt, len(before))
	for i, erasure := range r.GetEvents() {
		receipts[i] = Receipt{
			Subject: erasure.GetSubject(), Erased: map[string]int{}, Kept: []Kept{},
			LinkedIDs: otherIDs(histories, linksOf(histories[i])),
			AgeErased: isChild(before[i].facts, now) && !isChild(after[i].facts, now),
		}
		receipts[i].countEvents(before[i].events, after[i].events, p.Policy)
	}
	return receipts, nil
}

// countEvents adds the events that an erasure has removed from a history, and those that stay.
func (r *Receipt) countEvents(before, after []*consentv1.RecordedEvent, p *consent.Policy) {
	for _, e := range before {
		r.Erased[kindName(e)]++
	}
	for _, e := range after {
		r.Erased[kindName(e)]--
		r.keep(e, p)
	}

	// The erasure itself is new, so its number is negative.
	maps.DeleteFunc(r.Erased, func(_ string, n int) bool { return n <= 0 })
}

// isChild reports whether the facts of a record have the birth date of somebody under 18. The last
// date of the history may be another one: a CRM that repeats its date corrects nothing.
func isChild(facts *consentv1.Attributes, now time.Time) bool {
	born, err := time.Parse(time.DateOnly, facts.GetBirthDate())
	if err != nil {
		return false // the record has no birth date
	}

	// As in checks, a birthday begins at midnight in the person's country.
	const adultAge = 18
	var country [2]byte
	copy(country[:], facts.GetCountry())
	return now.Before(daystart.In(country, born.AddDate(adultAge, 0, 0)))
}

// holdings returns what is held under each subject of a request.
func (t *Tenant) holdings(
	ctx context.Context, r *consentv1.WriteEventsRequest, required *consentv1.Consistency,
) (all []holding, err error) {
	hasBirthDate := func(e *consentv1.RecordedEvent) bool {
		return e.GetEvent().GetAttributes().GetBirthDate() != ""
	}

	for _, erasure := range r.GetEvents() {
		events, revision, err := t.Events(ctx, erasure.GetSubject(), required, true)
		if err != nil {
			return nil, err
		}

		// A receipt needs the record only for the age, so most people are spared that call.
		var record *consentv1.SubjectRecord
		if slices.ContainsFunc(events, hasBirthDate) {
			if record, err = t.Record(ctx, erasure.GetSubject(), AtLeast(revision)); err != nil {
				return nil, err
			}
		}
		all = append(all, holding{events: events, facts: record.GetAttributes()})
	}
	return all, nil
}

// expectedAfter returns what an erasure would leave of a holding, if it is written at a time.
func (h holding) expectedAfter(
	erasure *consentv1.Event, stamp *timestamppb.Timestamp, p *consent.Policy,
) (left holding) {
	erasure = proto.CloneOf(erasure)
	erasure.OccurredAt = cmp.Or(erasure.GetOccurredAt(), stamp)

	// The proofs that an earlier erasure kept are no part of the history, and stay as they are.
	var history []consent.Event
	var recorded []*consentv1.RecordedEvent
	for _, e := range h.events {
		if e.GetRetainedUntil() != nil {
			left.events = append(left.events, e)
			continue
		}
		history = append(history, EventOf(e.GetEvent()))
		recorded = append(recorded, e)
	}

	for i, effect := range consent.ErasureEffects(history, EventOf(erasure), p) {
		isProof := effect.RetainedUntil > timeOf(stamp) // a proof whose time is over goes at once
		if effect.Folded || effect.Answer != nil || isProof {
			kept := proto.CloneOf(recorded[i])
			kept.RetainedUntil = protoevent.Timestamp(effect.RetainedUntil)
			left.events = append(left.events, kept)
		}

		// The record keeps its birth date if an event with that date goes on applying.
		born := recorded[i].GetEvent().GetAttributes().GetBirthDate()
		if effect.Folded && recorded[i].GetRetractedAt() == nil && born == h.facts.GetBirthDate() {
			left.facts = h.facts
		}
	}

	left.events = append(left.events, &consentv1.RecordedEvent{Event: erasure})
	return left
}

// keep counts an event that stays, with its reason.
func (r *Receipt) keep(e *consentv1.RecordedEvent, p *consent.Policy) {
	why := keptDenials
	switch until := e.GetRetainedUntil(); {
	case until != nil && isKeptByLaw(e.GetEvent(), p):
		why = keptCalls
	case until != nil:
		why = keptProofs
	case consent.EventKind(e.GetEvent().GetKind()).ChangesLinks():
		why = keptLinks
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

// isKeptByLaw reports whether an event proves a consent to marketing calls, and the policy has no
// term of its own for that. The channel's name decides for a permission that it no longer declares.
func isKeptByLaw(e *consentv1.Event, p *consent.Policy) bool {
	return slices.ContainsFunc(e.GetScope().GetPermissions(), func(name string) bool {
		if permission := p.Permission(name); permission != nil {
			return permission.Kind == consent.KindPhone && permission.KeepProofFor == 0
		}
		_, channel := consent.SplitPermission(name)
		return channel == consent.KindPhone.String()
	})
}

// kindName returns the name of an event's kind, such as GRANTED.
func kindName(e *consentv1.RecordedEvent) string {
	return strings.ToUpper(consent.EventKind(e.GetEvent().GetKind()).String())
}
