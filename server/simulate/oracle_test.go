package simulate

import "time"

// oracle is the reference model for one person. It tracks their actual statements and times, and
// ignores delivery, records and links. A consent applies only to its own id, and an opt-out to all
// of the person's ids.
type oracle struct {
	consentedAt map[question]time.Time
	optedOutAt  map[string]time.Time // keyed by permission
	hasOrdered  map[string]bool      // keyed by address
	bounces     map[string]bool      // keyed by address
}

// question identifies a check of one permission for one id.
type question struct{ id, permission string }

func newOracle() *oracle {
	return &oracle{
		consentedAt: map[question]time.Time{},
		optedOutAt:  map[string]time.Time{},
		hasOrdered:  map[string]bool{},
		bounces:     map[string]bool{},
	}
}

// observe applies a statement to the model.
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

// allows reports whether a check at the given time must return ALLOW.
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
