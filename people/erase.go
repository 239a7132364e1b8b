package people

import (
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/consentd/consentd/consent"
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

func (t *Tenant) receipts(
	ctx context.Context, r *consentv1.WriteEventsRequest, reply *consentv1.WriteEventsResponse,
	before [][]*consentv1.RecordedEvent,
) ([]Receipt, error) {
	p, err := t.policyOf(ctx, 0)
	if err != nil && !isWithoutPolicy(err) {
		return nil, err
	}
	var after [][]*consentv1.RecordedEvent
	isErasedInSteps := func(events []*consentv1.RecordedEvent) bool { return len(events) >= 10_000 }
	if r.GetValidateOnly() || slices.ContainsFunc(before, isErasedInSteps) {
		after = expectedHoldings(r, reply, before, p.Policy)
	} else if after, err = t.holdings(ctx, r, AtLeast(reply.GetRevision())); err != nil {
		return nil, err
	}
	now := reply.GetStamp().AsTime()
	receipts := make([]Receipt, len(before))
	for i, erased := range r.GetEvents() {
		receipt := Receipt{
			Subject: erased.GetSubject(), Erased: map[string]int{}, Kept: []Kept{},
			LinkedIDs: otherIDs(after, linksOf(after[i])),
			AgeErased: hasMinorsAge(before[i], now) && !hasMinorsAge(after[i], now),
		}
		for _, e := range before[i] {
			receipt.Erased[kindName(e)]++
		}
		for _, e := range after[i] {
			receipt.Erased[kindName(e)]--
			receipt.keep(e, p.Policy)
		}
		maps.DeleteFunc(receipt.Erased, func(_ string, n int) bool {
			return n <= 0 // the erasure itself is new
		})
		receipts[i] = receipt
	}
	return receipts, nil
}

// hasMinorsAge reports whether the last birth date in a history is that of somebody under 18.
func hasMinorsAge(history []*consentv1.RecordedEvent, now time.Time) bool {
	const adultAge = 18
	for _, e := range slices.Backward(history) {
		born := EventOf(e.GetEvent()).Attributes.BirthDate
		if born != nil && e.GetRetractedAt() == nil {
			year, month, day := int(born.Year)+adultAge, time.Month(born.Month), int(born.Day)
			return now.Before(time.Date(year, month, day, 0, 0, 0, 0, time.UTC))
		}
	}
	return false
}

// holdings returns the history of each subject of a request.
func (t *Tenant) holdings(
	ctx context.Context, r *consentv1.WriteEventsRequest, required *consentv1.Consistency,
) (all [][]*consentv1.RecordedEvent, err error) {
	for _, e := range r.GetEvents() {
		events, _, err := t.Events(ctx, e.GetSubject(), required, true)
		if err != nil {
			return nil, err
		}
		all = append(all, events)
	}
	return all, nil
}

// expectedHoldings returns what erasures would leave of each history.
func expectedHoldings(
	r *consentv1.WriteEventsRequest, reply *consentv1.WriteEventsResponse,
	before [][]*consentv1.RecordedEvent, p *consent.Policy,
) (after [][]*consentv1.RecordedEvent) {
	for i, e := range r.GetEvents() {
		erasure := proto.CloneOf(e)
		if erasure.GetOccurredAt() == nil {
			erasure.OccurredAt = reply.GetStamp()
		}
		var history []consent.Event
		var counts, left []*consentv1.RecordedEvent
		for _, e := range before[i] {
			if e.GetRetainedUntil() != nil {
				left = append(left, e)
				continue
			}
			history, counts = append(history, EventOf(e.GetEvent())), append(counts, e)
		}
		for i, effect := range consent.ErasureEffects(history, EventOf(erasure), p) {
			isProof := effect.RetainedUntil > consent.TimeOf(reply.GetStamp().AsTime()) // else it is due
			if effect.Folded || effect.Answer != nil || isProof {
				kept := proto.CloneOf(counts[i])
				kept.RetainedUntil = protoevent.Timestamp(effect.RetainedUntil)
				left = append(left, kept)
			}
		}
		after = append(after, append(left, &consentv1.RecordedEvent{Event: erasure}))
	}
	return after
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
