package retention

import (
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
)

// Counter counts the records that a policy would delete. It may overcount, because it doesn't scan
// event histories for events that prevent deletion.
type Counter struct {
	Deleted int64 // the records that have expired
	Kept    int64 // records older than the longest forget_after that must be kept

	rules   *Rules
	longest consent.Time // the longest forget_after
}

// NewCounter returns a counter for a tenant with a bound policy.
func NewCounter(tenant *policy.Tenant, now consent.Time) *Counter {
	c := &Counter{rules: NewRules(tenant, now)}
	for i := range tenant.Policy.Permissions {
		c.longest = max(c.longest, consent.Time(tenant.Policy.Permissions[i].ForgetAfter))
	}
	return c
}

// Add counts a record.
func (c *Counter) Add(record rules.Record) {
	switch {
	case c.rules.Expired(record) != nil && !c.showsUndatedConsent(record):
		c.Deleted++
	case c.rules.now-record.Newest() > c.longest+event.MaxClockSkew:
		c.Kept++
	}
}

// showsUndatedConsent reports whether the record alone proves that the id has an undated consent.
// Consents without a reference are ignored, because they may merely have been timestamped on
// arrival, which doesn't prevent deletion.
func (c *Counter) showsUndatedConsent(record rules.Record) bool {
	for untimed := range record.UntimedConsents(c.rules.tenant.Policy) {
		if untimed.YieldsToOptOuts && untimed.Submission != 0 {
			return true
		}
	}
	return false
}
