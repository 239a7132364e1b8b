package importtablecmd

import (
	"github.com/consentd/consentd/cmd/internal/backoffice/consenttable"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/policy"
	"github.com/consentd/consentd/internal/rules/retention"
)

// verdict is the result of comparing a person's latest answer with a decision.
type verdict uint8

const (
	disagrees verdict = iota
	agrees
	unverified // a no whose denial would be the same without the opt-out
	expired    // a yes that is denied for its age
)

// judge names the table's answer, and compares it with the reason of a decision.
func judge(
	p *policy.Permission, l *consenttable.Latest, r consent.Reason, now consent.Time,
) (answer string, _ verdict) {
	switch {
	case l.Answer == consenttable.None:
		// The policy decides for a person without an answer, but a consent has another source.
		return "none", agreesIf(r != consent.ReasonConsent)
	case l.Answer == consenttable.No:
		return "no", judgeNo(p, r, now-l.At)
	case l.HasEnded(now):
		// An end date also stops TC strings and other bases, so it must have arrived.
		return "expired", agreesIf(!r.Allows() && r != consent.ReasonNoConsent)
	case l.IsUndated && p.ExpiresAfter > 0 && r == consent.ReasonExpired:
		// Any change to the row makes the yes look recent, but doesn't renew it.
		return "yes", expired
	}
	return "yes", judgeYes(p, r, now-l.At)
}

func agreesIf(condition bool) verdict {
	if condition {
		return agrees
	}
	return disagrees
}

// judgeYes accepts a denial only if the age in the table explains it. EXPIRED alone doesn't,
// because it may refer to an older consent whose renewal was lost.
func judgeYes(p *policy.Permission, r consent.Reason, age consent.Time) verdict {
	mayBeDeleted := r == consent.ReasonNoConsent && age >= retention.PeriodOf(p, false)
	if mayBeDeleted || (r == consent.ReasonExpired && isTooOld(p, age)) {
		return expired
	}
	return agreesIf(r.Allows())
}

// isTooOld reports whether a consent has outlived the policy's expires_after.
func isTooOld(p *policy.Permission, age consent.Time) bool {
	return p.ExpiresAfter > 0 && age >= consent.Time(p.ExpiresAfter)
}

// judgeNo requires more than a denial. Without the opt-out, a request with a TC string or for
// similar goods may be allowed, although the comparison's plain check isn't.
func judgeNo(p *policy.Permission, r consent.Reason, age consent.Time) verdict {
	// A denial has the reason of the first basis, and a basis such as contract ignores opt-outs.
	reportsOptOuts := len(p.Bases) > 0 && honorsOptOuts(p.Bases[0])
	mayBeDeleted := age >= retention.PeriodOf(p, true)

	switch {
	case r.Allows():
		return disagrees
	case r == consent.ReasonWithdrawn, r == consent.ReasonRefused, r == consent.ReasonObjected:
		return agrees
	case hidesOptOut(p, r), !reportsOptOuts, mayBeDeleted:
		return unverified
	}
	return disagrees
}

// hidesOptOut reports whether a reason's rule precedes the rule for withdrawals. Every later rule
// is reached only if no withdrawal applies.
func hidesOptOut(p *policy.Permission, r consent.Reason) bool {
	switch r {
	case consent.ReasonErased, consent.ReasonSuppressed, consent.ReasonObjectedMarketing:
		// These opt-outs don't replace the table's, which has to apply when they end.
		return true
	case consent.ReasonRestricted, consent.ReasonUndeliverable:
		return true
	case consent.ReasonSignalRefused, consent.ReasonSignalObjected, consent.ReasonSignalInvalid:
		return true
	case consent.ReasonMinorProtected, consent.ReasonSpecialCategory:
		// Each has two rules, and only the rule for profiled ads comes first.
		return p.ProfiledAdsOnline
	}
	return false
}
