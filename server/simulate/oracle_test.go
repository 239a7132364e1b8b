package simulate

import "time"

// oracle knows what one person really said, and when. It knows nothing of delivery, records or
// links. A consent applies to its own id, and an opt-out to all ids of the person.
type oracle struct {
	consentedAt map[question]time.Time
	optedOutAt  map[string]time.Time // by permission
	hasOrdered  map[string]bool      // by address
	bounces     map[string]bool      // by address
}

// question asks for one permission under one id.
type question struct{ id, permission string }

func newOracle() *oracle {
	return &oracle{
		consentedAt: map[question]time.Time{},
		optedOutAt:  map[string]time.Time{},
		hasOrdered:  map[string]bool{},
		bounces:     map[string]bool{},
	}
}

// observe takes note of a statement.
func (o *oracle) observe(s statement) {
	switch s.kind {
	case granted:
		for _, permission := range s.permissions {
			o.consentedAt[question{s.id, permission}] = s.at
		}
	case refused, withdrawn:
		for _, permission := range s.permissions {
			o.optedOutAt[permission] = s.at
		}
	case ordered:
		o.hasOrdered[s.id] = true
	case undeliverable, deliverable:
		o.bounces[s.id] = s.kind == undeliverable
	case erased:
		clear(o.consentedAt)
		clear(o.hasOrdered)
	}
}

// consents reports whether the person's last statement about a permission is a consent.
func (o *oracle) consents(q question) bool {
	return o.consentedAt[q].After(o.optedOutAt[q.permission])
}

// allows reports whether a check has to allow at a time.
func (o *oracle) allows(q question, now time.Time) bool {
	switch q.permission {
	case orders:
		return o.hasOrdered[q.id] && !o.bounces[q.id]
	case newsletter:
		return o.consents(q) && !o.bounces[q.id]
	case ads, recommendations:
		return o.consents(q) && now.Sub(o.consentedAt[q]) < bannerLifetime
	default:
		return o.consents(q)
	}
}
