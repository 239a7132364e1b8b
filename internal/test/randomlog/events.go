package randomlog

import (
	"fmt"
	"slices"
	"strings"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/store"
)

// policyFormat is a policy template that is valid under every rules version.
const policyFormat = `notice: {current: 3, min_material: %d}
purposes:
  news:
    direct_marketing: true
    channels:
      email: {bases: [consent, existing_customer], double_opt_in: %t}
      phone: {bases: [consent]%s}
      post: {bases: [consent, legitimate_interest], assessment: LIA-1, notice_at_collection: true}
  ads: {bases: [consent], profiling_for_marketing: true, direct_marketing: true, channels: {web: }}
  crm: {bases: [contract], necessary_for_contract: true}
`

func oneOf[T any](l *generator, values ...T) T { return values[l.random.IntN(len(values))] }

func (l *generator) oneIn(n int) bool { return l.random.IntN(n) == 0 }

func (l *generator) key() store.Key { return keyOf(l.random.IntN(l.IDs)) }

func (l *generator) policy() store.Command {
	limit := oneOf(l, "", ", expires_after: 1y", ", dormant_after: 2d")
	if l.oneIn(4) {
		limit = ", once: true"
	}

	document := fmt.Appendf(nil, policyFormat, oneOf(l, 1, 2), l.oneIn(2), limit)
	_, err := rules.ParsePolicyBy(document, l.Rules)
	l.fail(err)

	return store.Command{
		Policy: &store.PolicyCommand{
			Tenant: tenantName, RequestID: l.requestID(), Document: document,
		},
	}
}

// events returns the events of one write.
func (l *generator) events() (events []store.KeyedEvent) {
	key := l.key()
	switch percent := l.random.IntN(100); {
	case percent < 7:
		return l.link()
	case percent < 11:
		return []store.KeyedEvent{{Key: key, Event: l.event(event.Unlinked)}}
	case percent < 19:
		return []store.KeyedEvent{l.retraction(key)}
	}

	for range oneOf(l, 1, 1, 2, 4) {
		events = append(events, l.newOrRepeated(key))
		if l.oneIn(3) {
			key = l.key()
		}
	}
	return events
}

// link returns events that link two or three ids from a fixed group of four, to keep groups small.
func (l *generator) link() (events []store.KeyedEvent) {
	const group = 4
	first := l.random.IntN(l.IDs/group) * group
	members := l.random.Perm(group)[:oneOf(l, 2, 2, 3)]
	slices.Sort(members)

	link := event.Event{Kind: event.Linked, OccurredAt: l.time()}
	for _, member := range members {
		link.Linked = append(link.Linked, keyOf(first+member))
	}
	for _, key := range link.Linked {
		events = append(events, store.KeyedEvent{Key: key, Event: link})
	}
	return events
}

// retraction returns the retraction of an event in an id's history. If the history is empty, the
// retraction names an unknown event.
func (l *generator) retraction(key store.Key) store.KeyedEvent {
	history, _, err := l.Store.History(key, backend.HistoryPage{Limit: 1000})
	l.fail(err)

	retraction := event.Retraction{Of: event.ID{1}, Reason: "mistake", Author: "desk"}
	if len(history) > 0 {
		mistake := oneOf(l, history...).Event
		retraction.Of = mistake.ID()
	}
	return store.KeyedEvent{
		Key:   key,
		Event: event.Event{Kind: event.Retracted, Retraction: retraction},
	}
}

// newOrRepeated returns a new event for key, or replays a recent event, as a nightly sync would.
func (l *generator) newOrRepeated(key store.Key) store.KeyedEvent {
	if len(l.sent) == 0 || !l.oneIn(4) {
		ev := store.KeyedEvent{Key: key, Event: l.event(l.kind())}
		l.sent = append(l.sent, ev)
		return ev
	}

	again := oneOf(l, l.sent[max(0, len(l.sent)-60):]...)
	if l.oneIn(2) {
		again.Event.OccurredAt = 0
	}
	if l.oneIn(5) {
		again.Key = key
	}
	return again
}

// kind returns a random single-id event kind that every rules version supports.
func (l *generator) kind() event.Kind {
	if l.oneIn(2) {
		return event.Granted + event.Kind(l.random.IntN(int(event.Erased)))
	}
	return oneOf(l, event.Granted, event.Granted, event.Granted, event.Granted,
		event.AttributesSet, event.AttributesSet, event.Confirmed, event.Used,
		event.Withdrawn)
}

// time returns a random timestamp: zero, a frequently reused value, or a past or future time.
func (l *generator) time() consent.Time {
	switch percent := l.random.IntN(100); {
	case percent < 40:
		return 0
	case percent < 55:
		return l.stamp - l.stamp%(4*day)
	case percent < 92:
		return l.stamp - oneOf(l, 0, second, minute, 10*minute, day, 20*day, 400*day)
	default:
		return l.stamp + oneOf(l, 2*second, minute, day)
	}
}

// event generates a random event of the given kind that is valid under l.Rules.
func (l *generator) event(kind event.Kind) event.Event {
	for {
		e := event.Event{
			Kind:       kind,
			OccurredAt: l.time(),
			Undated:    l.oneIn(8),
			Scope:      l.scope(),
			Evidence:   l.evidence(),
		}

		switch kind {
		case event.Granted:
			e.Terms = l.terms()
		case event.Objected, event.ObjectionLifted:
			e.Objection = event.ObjectionKind(l.random.IntN(int(event.ObjectionProfiling) + 1))
		case event.EvidenceAdded:
			e.GrantAt = l.time()
		case event.AttributesSet:
			e.Attributes = l.attributes()
		default:
		}

		if event.Validate(e) == nil && e.RequiredRules() <= l.Rules {
			return e
		}
	}
}

func (l *generator) scope() event.Scope {
	switch l.random.IntN(8) {
	case 0, 1:
		return event.Scope{}
	case 2:
		return event.Scope{Purposes: []string{oneOf(l, "news", "ads")}}
	case 3:
		return event.Scope{Channels: []string{oneOf(l, "email", "phone")}}
	case 4:
		return event.Scope{Permissions: []string{"news/email", "news/phone"}}
	case 5:
		return event.Scope{Permissions: []string{oneOf(l, "news/post", "ads/web", "crm", "x")}}
	default:
		return event.Scope{Permissions: []string{oneOf(l, "news/email", "news/phone")}}
	}
}

func (l *generator) evidence() event.Evidence {
	if l.oneIn(4) {
		return event.Evidence{}
	}

	evidence := event.Evidence{
		NoticeVersion: oneOf[uint32](l, 0, 1, 3, 3, 3),
		Method:        event.MethodWebForm,
		Source:        oneOf(l, "shop", "shop", "crm"),
		Reference:     oneOf(l, "", "form-1", "form-1", "form-2", "form-3"),
	}
	if l.oneIn(8) {
		evidence.Method = oneOf(l, event.MethodUnknown, event.MethodBanner,
			event.MethodPhone, event.MethodPreTicked)
	}
	if l.oneIn(10) {
		evidence.NoticeHash = strings.Repeat("h", 32)
	}
	return evidence
}

func (l *generator) terms() event.Terms {
	terms := event.Terms{Explicit: l.oneIn(5), OverridesRestriction: l.oneIn(10)}
	if l.oneIn(8) {
		terms.ValidFrom = l.stamp + oneOf(l, -day, minute, 30*day)
	}
	if l.oneIn(6) {
		terms.ExpiresAt = l.stamp + oneOf(l, minute, 3*day, 400*day)
	}
	return terms
}

func (l *generator) attributes() event.Attributes {
	if l.oneIn(8) {
		return event.Attributes{GuardianAuthorised: new(l.oneIn(2))}
	}

	inMay := func(year uint16) event.Date { return event.Date{Year: year, Month: 5, Day: 1} }
	return event.Attributes{
		BirthDate:          sometimes(l, event.Date{}, inMay(1980), inMay(2018)),
		Country:            sometimes(l, "", "DE", "AT"),
		GuardianAuthorised: sometimes(l, true, false),
		Relationship:       oneOf[event.Relationship](l, 0, 0, 0, 1, 2, 2, 3),
		AddressFromSale:    sometimes(l, true, true, false),
		OptOutNoticeGiven:  sometimes(l, true, true, false),
		ContractActive:     sometimes(l, true, false),
		Business:           sometimes(l, true, false),
		LastSale:           sometimes(l, event.Date{}, inMay(2024), inMay(2026)),
	}
}

// sometimes returns one of the values with probability 1/4, and otherwise nil.
func sometimes[T any](l *generator, values ...T) *T {
	if !l.oneIn(4) {
		return nil
	}
	return new(oneOf(l, values...))
}
