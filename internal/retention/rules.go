package retention

import (
	"slices"
	"strings"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/signals"
)

const day = consent.Time(24 * 60 * 60 * 1000)

// never is the retention period of a name under which records have to stay.
const never = consent.MaxTime

// Rules tests the records of one tenant by its policy. It isn't safe for concurrent use.
type Rules struct {
	tenant *consent.Tenant
	now    consent.Time

	shortest  consent.Time // no record is deleted sooner after its last event
	periods   map[subjectOfRule]consent.Time
	footprint consent.Footprint
}

// subjectOfRule is a name in a record, and whether the record has an opt-out under it.
type subjectOfRule struct {
	name     consent.NameID
	isOptOut bool
}

// IsEnabled reports whether any permission of a policy has forget_after. The policy may be nil.
func IsEnabled(p *consent.Policy) bool { return ShortestPeriod(p) != 0 }

// ShortestPeriod returns the shortest forget_after of a policy, which may be nil, or zero for none.
func ShortestPeriod(p *consent.Policy) (shortest consent.Time) {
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

// NewRules returns the rules of a tenant with a bound policy, as of a time that has certainly
// passed.
func NewRules(tenant *consent.Tenant, now consent.Time) *Rules {
	return &Rules{
		tenant: tenant, now: now, shortest: ShortestPeriod(tenant.Policy),
		periods: map[subjectOfRule]consent.Time{},
	}
}

// Expired returns the footprint of a record that no answer of the policy depends on any more, or
// nil. The footprint is valid until the next call.
func (r *Rules) Expired(record consent.Record) *consent.Footprint {
	// Most records are too young, which their header shows.
	age := r.now - record.Newest()
	if r.shortest == 0 || age < r.shortest {
		return nil
	}

	// A replayed string may come with a new time, so the string itself has to be over.
	f := &r.footprint
	if !record.Footprint(r.tenant, f) || f.StringsEnd > r.now {
		return nil
	}

	for _, name := range f.Consents {
		if age < r.period(subjectOfRule{name: name}) {
			return nil
		}
	}
	for _, name := range f.OptOuts {
		if age < r.period(subjectOfRule{name: name, isOptOut: true}) {
			return nil
		}
	}
	return f
}

// period returns how long after its last event a record stays because of one of its names.
func (r *Rules) period(of subjectOfRule) consent.Time {
	if period, isKnown := r.periods[of]; isKnown {
		return period
	}

	// A name that the policy doesn't declare has no forget_after, and a later policy may need it.
	period := never
	if affected := affectedBy(r.tenant.Policy, of); len(affected) > 0 {
		period = 0
		for _, p := range affected {
			period = max(period, periodOf(p, of.isOptOut))
		}
	}
	r.periods[of] = period
	return period
}

// affectedBy returns the permissions whose answers may depend on the events under a name.
func affectedBy(policy *consent.Policy, of subjectOfRule) (affected []*consent.Permission) {
	isName := func(s consent.ScopeID) bool { return s.ID == of.name }
	for i := range policy.Permissions {
		p := &policy.Permissions[i]

		// An opt-out also applies to a renamed permission, and to other advertising at the address.
		reaches := p.PurposeID == of.name || slices.ContainsFunc(p.Former, isName) ||
			slices.ContainsFunc(p.SameAddress, isName)
		if p.ID == of.name || (of.isOptOut && reaches) {
			affected = append(affected, p)
		}
	}
	return affected
}

// periodOf returns how long a permission needs a record after its last event.
func periodOf(p *consent.Permission, hasOptOut bool) consent.Time {
	isStillNeeded := keyThatNeedsOldForms(p) != "" || (hasOptOut && needsOldOptOuts(p))
	if p.ForgetAfter == 0 || isStillNeeded {
		return never
	}
	return max(consent.Time(p.ForgetAfter), lifetime(p), consent.Time(p.AskAgainAfter),
		proofPeriod(p))
}

// keyThatNeedsOldForms returns a key of a permission under which later events may name an expired
// consent by its reference, or "". Without that consent, they would apply to a newer one. Anna
// subscribes and leaves. Years later somebody enters her address again, and a click in her old mail
// must not confirm the new form.
func keyThatNeedsOldForms(p *consent.Permission) string {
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

// needsOldOptOuts reports whether an opt-out still denies a permission after all earlier consents
// have expired. A TC string in a request never overrides a recorded opt-out, and a consent without
// proof doesn't override a refusal.
func needsOldOptOuts(p *consent.Permission) bool { return p.TCF != 0 || !p.ProofRequired }

// lifetime returns how long after a record's last event a consent that it has ended may allow. An
// opt-out from a slow clock also ends consents that are dated a little later. And a consent from a
// fast clock is recorded with the time of its arrival, but replayed with its own.
func lifetime(p *consent.Permission) consent.Time {
	return consent.Time(p.ExpiresAfter) + consent.MaxClockSkew
}

// proofPeriod returns how long the proof of a consent has to be kept after its last use.
func proofPeriod(p *consent.Permission) consent.Time {
	switch {
	case p.KeepProofFor != 0:
		return max(consent.Time(p.KeepProofFor), 0) // consent.ProofNotKept is negative
	case p.DirectMarketing && p.Kind == consent.KindPhone:
		return consent.RetentionYears * 366 * day // Sec. 7a UWG
	default:
		return 0
	}
}

// IsPlain reports whether a footprint covers all that an event can do. Any other event keeps its
// id, even if the record doesn't show it. A retracted objection can apply again. A proof or a
// confirmation dates its own replays, even if the record lacks its permission.
func IsPlain(e *consent.Event) bool {
	switch e.Kind {
	case consent.Granted:
		// The dates that a person set also limit the same form with a later date.
		hasDates := e.Terms.ValidFrom != 0 || e.Terms.ExpiresAt != 0
		return !e.IsDenial() && (!hasDates || isFromString(e))
	case consent.Refused, consent.Withdrawn:
		// The next list with an undated opt-out would look new, and end the consents since.
		return !e.Undated
	case consent.Requested, consent.Used:
		return true
	default:
		return false
	}
}

// IsUndatedConsent reports whether an event is a consent from a list without dates. Such an event
// keeps its id, because only the id's history shows that the next import of the list isn't new. The
// consent in a TC string doesn't count, because it ends by the string's date.
func IsUndatedConsent(e *consent.Event) bool {
	endsByItself := isFromString(e) && e.Terms.ExpiresAt != 0
	return e.Kind == consent.Granted && e.Undated && !endsByItself
}

func isFromString(e *consent.Event) bool {
	return e.Evidence.Method == consent.MethodBanner &&
		strings.HasPrefix(e.Evidence.Source, signals.SourceTCF)
}
