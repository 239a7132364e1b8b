// Package answerdiff interprets the answers that a server compared before and after a write. The
// result of a check depends on its options, so a permission has several pairs of answers.
package answerdiff

import (
	"slices"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/apierrors"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// RequireAllChecks returns apierrors.ErrOldServer if a comparison omits checks, because a preview
// could then miss an overridden opt-out. It accepts nil, which means that nothing was compared.
func RequireAllChecks(c *consentv1.Comparison) error {
	if c != nil && !c.GetAllChecksCompared() {
		return apierrors.ErrOldServer
	}
	return nil
}

// Gains reports whether the write turns any check of the permission from DENY to ALLOW.
func Gains(a *consentv1.ComparedAnswer) bool {
	return usual(a).gains() || slices.ContainsFunc(withOptions(a), pair.gains)
}

// Loses reports whether the write turns any check of the permission from ALLOW to DENY.
func Loses(a *consentv1.ComparedAnswer) bool {
	return usual(a).loses() || slices.ContainsFunc(withOptions(a), pair.loses)
}

// OverridesOptOut reports whether the write allows the permission despite an opt-out, or replaces
// an opt-out with another reason, such as UNCONFIRMED. It misses an opt-out behind another denial.
func OverridesOptOut(a *consentv1.ComparedAnswer) bool {
	isReplaced := IsOptOut(a.GetBefore()) && !IsOptOut(a.GetAfter())
	return isReplaced || (a.GetHadOptedOut() && Gains(a))
}

// IsOptOut reports whether the reason of an answer is an opt-out.
func IsOptOut(a *consentv1.Answer) bool {
	switch consent.Reason(a.GetReason()) {
	case consent.ReasonWithdrawn, consent.ReasonRefused, consent.ReasonObjected,
		consent.ReasonObjectedMarketing, consent.ReasonSuppressed, consent.ReasonErased,
		consent.ReasonUnclassified:
		return true
	default:
		return false
	}
}

// Widest returns the answers to show beside those of the default check. It prefers a check that
// becomes allowed, then a check that becomes denied, and then a check that stays allowed.
func Widest(a *consentv1.ComparedAnswer) (before, after *consentv1.Answer) {
	pairs := withOptions(a)
	for _, matches := range [...]func(pair) bool{pair.gains, pair.loses, pair.allows} {
		if i := slices.IndexFunc(pairs, matches); i >= 0 {
			return pairs[i].before, pairs[i].after
		}
	}
	return a.GetWidestBefore(), a.GetWidestAfter()
}

// pair holds the answers to one check.
type pair struct{ before, after *consentv1.Answer }

func (p pair) gains() bool  { return !p.before.GetAllowed() && p.after.GetAllowed() }
func (p pair) loses() bool  { return p.before.GetAllowed() && !p.after.GetAllowed() }
func (p pair) allows() bool { return p.after.GetAllowed() }

func usual(a *consentv1.ComparedAnswer) pair { return pair{a.GetBefore(), a.GetAfter()} }

// withOptions returns the answers to the checks that set options.
func withOptions(a *consentv1.ComparedAnswer) []pair {
	pairs := []pair{{a.GetWidestBefore(), a.GetWidestAfter()}}
	for _, other := range a.GetOtherChecks() {
		pairs = append(pairs, pair{other.GetBefore(), other.GetAfter()})
	}
	return pairs
}
