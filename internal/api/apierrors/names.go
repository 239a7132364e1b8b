package apierrors

import (
	"fmt"
	"slices"
	"strings"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
)

// SpellingHint is the advice for a permission that the tenant's policy doesn't declare.
const SpellingHint = "check the spelling, the channel and the tenant"

// NoPolicyAdvice is the advice for a tenant that is unknown or has no policy. A cluster that has
// restarted empty looks the same, and with only its policy back, it would allow objectors. So the
// advice warns before it suggests a policy.
const NoPolicyAdvice = "check the tenant's spelling. If this tenant worked before, the cluster " +
	"may have lost its data, including opt-outs: change nothing, and read " +
	"deploy/monitoring/README.md#lost-data. If the tenant is new, run 'consentd policy apply FILE'"

// NoPolicyText returns the message for a tenant without a policy. Such a tenant exists if it has
// received an opt-out, even under a misspelled name or after a loss of data.
func NoPolicyText(tenant string) string {
	return fmt.Sprintf("tenant %q has no policy: %s", tenant, NoPolicyAdvice)
}

// UnknownTenant returns a consent.ErrUnknownTenant. The message includes the name only if it is
// syntactically valid, because any other text may be a subject's id.
func UnknownTenant(name string) error {
	if event.ValidName(name) != nil {
		return WithText(consent.ErrUnknownTenant, "unknown tenant, and its name is invalid: "+
			"check the spelling, and use only a to z, 0 to 9, _ - and .")
	}
	return WithText(consent.ErrUnknownTenant,
		fmt.Sprintf("unknown tenant %q: %s", name, NoPolicyAdvice))
}

// SwappedText is the message for an unknown permission that AreSwapped keeps from being quoted.
const SwappedText = "the policy doesn't declare this permission, and the subject looks like one: " +
	"pass the subject first, then the permission"

// AreSwapped reports whether a caller has sent a permission as the subject, so that name, which the
// policy lacks, may be a person's id. That is so if the policy declares the subject, or if only the
// subject has a channel, as in "newsletter/email".
func AreSwapped(pol *policy.Policy, subject, name string) bool {
	subject = strings.ToLower(strings.TrimSpace(subject))
	if event.ValidPermission(subject) != nil {
		return false
	}

	purpose, _, hasChannel := strings.Cut(subject, "/")
	isOfPurpose := func(p policy.Permission) bool { return p.Purpose == purpose }
	return slices.ContainsFunc(pol.Permissions, isOfPurpose) ||
		hasChannel && !strings.Contains(name, "/")
}

// UnknownPermission returns the ErrUnknownPermission for a permission that t doesn't have. It
// doesn't quote a name that may be a person's id: one that is invalid, or that was swapped with one
// of the request's subjects.
func UnknownPermission(t *policy.Tenant, name string, subjects ...string) error {
	isSwapped := func(subject string) bool { return AreSwapped(t.Policy, subject, name) }
	switch {
	case t.Policy == nil:
		return WithText(ErrUnknownPermission, NoPolicyText(t.Name))
	case slices.ContainsFunc(subjects, isSwapped):
		return WithText(ErrUnknownPermission, SwappedText)
	case event.ValidPermission(name) != nil:
		return WithText(ErrUnknownPermission, "the policy doesn't declare this permission, and "+
			"its name is invalid: check the spelling, and use a name such as newsletter/email "+
			"or crm_storage")
	default:
		return WithText(ErrUnknownPermission, fmt.Sprintf("the policy doesn't declare %q: %s. "+
			"If the permission is new, add it to the policy", name, SpellingHint))
	}
}

// OptionalCallHeader is the gRPC metadata key that marks, with any value, a call that its sender
// can do without, such as one that adds detail to a command's output. A server that rejects such a
// call for a missing role triggers no alert.
const OptionalCallHeader = "consentd-extra"
