package retention

import (
	"fmt"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
)

// This file reproduces the forget_after rules of 0.6.0, for log entries that were written under
// them. That release drops consents without an explicit timestamp, and doesn't allow forget_after
// to be removed from a policy.

// CheckKeyStays returns consent.ErrUpgrade if the new policy omits forget_after for a permission
// whose records retention has already started deleting.
func (t Tenant) CheckKeyStays(next *policy.Tenant) error {
	names, pol := t.withNamesOfTraces(next)
	for _, trace := range t.Traces {
		for _, p := range affectedBy(pol, trace.toRuleKey(names)) {
			if p.ForgetAfter == 0 {
				return fmt.Errorf("%w: can't remove forget_after from %s until the cluster "+
					"upgrade is complete. To stop deleting now, set it to 100y",
					consent.ErrUpgrade, p.Name)
			}
		}
	}
	return nil
}

// Rejects reports whether e must be dropped because it may replay a consent whose opt-out has since
// been deleted. The policy may be nil.
func (t Tenant) Rejects(e *event.Event, pol *policy.Policy, now consent.Time) bool {
	if !givesConsent(e) {
		return false
	}

	for _, name := range e.Scope.Permissions {
		p := pol.Permission(name)
		deletedUpTo := t.newestAbout(name)
		mayBeDeleted := deletedUpTo != 0 || (p != nil && p.ForgetAfter != 0)
		if mayBeDeleted && isUntimed(e, p) {
			return true
		}

		// Retention has deleted records of this age, so the consent should have expired too. Reject
		// it if it hasn't, which can happen if the clock was ahead during the deletion.
		isThatOld := deletedUpTo != 0 && e.OccurredAt <= deletedUpTo+event.MaxClockSkew
		if isThatOld && (p == nil || e.OccurredAt+consent.Time(p.ExpiresAfter) > now) {
			return true
		}
	}
	return false
}

// newestAbout returns the time up to which consents to the permission must stay expired, or zero.
// It considers the deleted records that referred to the permission, or opted out of its purpose.
func (t Tenant) newestAbout(permission string) (newest consent.Time) {
	purpose, _ := event.SplitPermission(permission)
	for i := range t.Traces {
		trace := &t.Traces[i]
		if trace.Name == permission || (trace.IsOptOut && trace.Name == purpose) {
			newest = max(newest, trace.Newest)
		}
	}
	return newest
}

// givesConsent reports whether an event grants a consent, confirms it, or adds its proof.
func givesConsent(e *event.Event) bool {
	isPart := e.Kind == event.Granted || e.Kind == event.Confirmed ||
		e.Kind == event.EvidenceAdded
	return isPart && !e.IsDenial()
}

// isUntimed reports whether e lacks a reliable timestamp, so that a replay would look like a new
// consent. p is nil if the policy doesn't declare the permission.
func isUntimed(e *event.Event, p *policy.Permission) bool {
	// An undated consent from a TC string is exempt: it expires based on the string's date, and
	// opt-outs for TCF permissions are never deleted.
	usesStrings := p != nil && p.TCF != 0
	endsByItself := usesStrings && isFromString(e) && e.Terms.ExpiresAt != 0

	// Treat a TC string's consent that is timestamped at midnight as undated, as the fold does.
	isUndated := e.Undated || (isFromString(e) && e.OccurredAt%day == 0)

	getsTimeOfArrival := e.OccurredAt < event.MinTime || e.Stamped
	return getsTimeOfArrival || (isUndated && !endsByItself)
}
