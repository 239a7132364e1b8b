package retention

import (
	"slices"
	"strings"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
	"github.com/consentd/consentd/internal/rules/privacysignal"
)

const day = consent.Time(24 * 60 * 60 * 1000)

// never is the retention period of records that must not be deleted.
const never = event.MaxTime

// Rules decides which of a tenant's records have expired. It isn't safe for concurrent use.
type Rules struct {
	tenant *policy.Tenant
	now    consent.Time

	shortest  consent.Time // minimum time between a record's last event and its deletion
	periods   map[ruleKey]consent.Time
	footprint rules.Footprint
}

// ruleKey identifies a retention rule by permission or purpose name, and by whether the record
// holds an opt-out for that name.
type ruleKey struct {
	name     event.NameID
	isOptOut bool
}

// IsEnabled reports whether any permission of a policy has forget_after. The policy may be nil.
func IsEnabled(p *policy.Policy) bool { return ShortestPeriod(p) != 0 }

// ShortestPeriod returns the shortest forget_after of a policy, which may be nil, or zero for none.
func ShortestPeriod(p *policy.Policy) (shortest consent.Time) {
	if p == nil {
		return 0
	}

	for i := range p.Permissions {
		period := consent.Time(p.Permissions[i].ForgetAfter)
		if period != 0 && (shortest == 0 || period < shortest) {
			shortest = period
		}
	}
	return shortest
}

// NewRules returns the tenant's retention rules. Its policy must be bound, and now must not be
// ahead of the true time.
func NewRules(tenant *policy.Tenant, now consent.Time) *Rules {
	return &Rules{
		tenant:   tenant,
		now:      now,
		shortest: ShortestPeriod(tenant.Policy),
		periods:  map[ruleKey]consent.Time{},
	}
}

// Expired returns the record's footprint if no decision depends on the record anymore, and
// otherwise nil. The footprint is valid until the next call.
func (r *Rules) Expired(record rules.Record) *rules.Footprint {
	// Fast path: most records can be ruled out by the timestamp in their header.
	age := r.now - record.Newest()
	if r.shortest == 0 || age < r.shortest {
		return nil
	}

	// Keep the record until its TC strings have expired, because a string may be replayed with a
	// new timestamp.
	f := &r.footprint
	if !record.Footprint(r.tenant, f) || f.StringsEnd > r.now {
		return nil
	}

	for _, name := range f.Consents {
		if age < r.period(ruleKey{name: name}) {
			return nil
		}
	}
	for _, name := range f.OptOuts {
		if age < r.period(ruleKey{name: name, isOptOut: true}) {
			return nil
		}
	}
	return f
}

// period returns how long a record that mentions the given permission or purpose must be kept after
// its last event.
func (r *Rules) period(of ruleKey) consent.Time {
	if period, isKnown := r.periods[of]; isKnown {
		return period
	}

	// Keep the record indefinitely if the policy doesn't declare the name: no forget_after applies,
	// and a later policy may need the record.
	period := never
	if affected := affectedBy(r.tenant.Policy, of); len(affected) > 0 {
		period = 0
		for _, p := range affected {
			period = max(period, PeriodOf(p, of.isOptOut))
		}
	}
	r.periods[of] = period
	return period
}

// affectedBy returns the permissions whose decisions may depend on events for the key's name.
func affectedBy(pol *policy.Policy, of ruleKey) (affected []*policy.Permission) {
	isName := func(s policy.ScopeID) bool { return s.ID == of.name }
	for i := range pol.Permissions {
		p := &pol.Permissions[i]

		// An opt-out also matches the permission's former names, and other advertising permissions
		// that use the same address.
		reaches := p.PurposeID == of.name || slices.ContainsFunc(p.Former, isName) ||
			slices.ContainsFunc(p.SameAddress, isName)
		if p.ID == of.name || (of.isOptOut && reaches) {
			affected = append(affected, p)
		}
	}
	return affected
}

// PeriodOf returns p's retention period, measured from a record's last event.
func PeriodOf(p *policy.Permission, hasOptOut bool) consent.Time {
	isStillNeeded := keyRetainingConsents(p) != "" || (hasOptOut && needsOldOptOuts(p))
	if p.ForgetAfter == 0 || isStillNeeded {
		return never
	}
	return max(consent.Time(p.ForgetAfter), lifetime(p), consent.Time(p.AskAgainAfter),
		proofPeriod(p))
}

// keyRetainingConsents returns the policy setting that prevents deleting a permission's expired
// consents, or "". With these settings, later events refer to a specific consent, and would be
// applied to a newer one if it were deleted. For example, a click in an old double opt-in email
// must not confirm a new signup.
func keyRetainingConsents(p *policy.Permission) string {
	switch {
	case p.DoubleOptIn:
		return "double_opt_in"
	case p.Once:
		return "once"
	case p.DormantAfter != 0:
		return "dormant_after"
	default:
		return ""
	}
}

// needsOldOptOuts reports whether an opt-out of p still matters after all earlier consents have
// expired. It does if p accepts TC strings, because one sent with a request never overrides a
// recorded opt-out. It also does if p accepts consents without proof, because they don't override a
// refusal.
func needsOldOptOuts(p *policy.Permission) bool { return p.TCF != 0 || !p.ProofRequired }

// lifetime returns how long after a record's last event a replayed consent could still be valid. It
// includes the clock skew for two reasons. An opt-out from a slow clock also ends consents with
// slightly later timestamps. A consent from a fast clock is recorded with its arrival time, but
// replayed with its original time.
func lifetime(p *policy.Permission) consent.Time {
	return consent.Time(p.ExpiresAfter) + event.MaxClockSkew
}

// proofPeriod returns how long the proof of a consent has to be kept after its last use.
func proofPeriod(p *policy.Permission) consent.Time {
	switch {
	case p.KeepProofFor != 0:
		return max(consent.Time(p.KeepProofFor), 0) // policy.ProofNotKept is negative
	case p.DirectMarketing && p.Kind == event.KindPhone:
		return rules.RetentionYears * 366 * day // Sec. 7a UWG
	default:
		return 0
	}
}

// IsPlain reports whether an event's effects are fully captured by the record's Footprint, from
// which retention decides what to delete. An id with any other event is never deleted, even if its
// record doesn't reflect the event. For example, a retracted objection can apply again, and a
// stored proof or confirmation determines the time that its replays get.
func IsPlain(e *event.Event) bool {
	switch e.Kind {
	case event.Granted:
		// Keep consents with validity dates that the person chose, because those dates also limit
		// later replays of the same form.
		hasDates := e.Terms.ValidFrom != 0 || e.Terms.ExpiresAt != 0
		return !e.IsDenial() && (!hasDates || isFromString(e))
	case event.Refused, event.Withdrawn:
		// Keep undated opt-outs. If one were deleted and then reimported, it would look new, and
		// cancel later consents.
		return !e.Undated
	case event.Requested, event.Used:
		return true
	default:
		return false
	}
}

// IsUndatedConsent reports whether an event is a consent from a list without dates. It prevents the
// id's deletion, because only the history can identify the next import as a replay. A TC string's
// consent is exempt, because it expires based on the string's date.
func IsUndatedConsent(e *event.Event) bool {
	endsByItself := isFromString(e) && e.Terms.ExpiresAt != 0
	return e.Kind == event.Granted && e.Undated && !endsByItself
}

func isFromString(e *event.Event) bool {
	return e.Evidence.Method == event.MethodBanner &&
		strings.HasPrefix(e.Evidence.Source, privacysignal.SourceTCF)
}
