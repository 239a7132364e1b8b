package record

import (
	"slices"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/internal/answerdiff"
	"github.com/consentd/consentd/people"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// reportStillAllowed warns if an objection leaves a permission allowed that it names, directly or
// by its purpose. Channels and --all are exempt, because they normally include permissions that
// should continue, such as order emails. A suppression never names a permission.
func reportStillAllowed(c *cli.Context, w *recordWrite) {
	objection := people.EventOf(w.events[0])
	objection.Scope.Channels = nil
	isObjection := w.events[0].GetKind() == consentv1.EventKind_EVENT_KIND_OBJECTED
	if !isObjection || objection.Scope.IsEmpty() {
		return
	}

	// The consent may be under a linked id.
	var answers []*consentv1.ComparedAnswer
	for _, subject := range w.reply.GetComparison().GetSubjects() {
		answers = append(answers, subject.GetAnswers()...)
	}

	var causes []string
	permissions := map[string][]string{} // by cause
	for _, compared := range answers {
		name := compared.GetPermission()
		allowed := compared.GetAfter()
		if !isAllowed(allowed) {
			_, allowed = answerdiff.Widest(compared)
		}
		if !isAllowed(allowed) || !objection.Covers(name) || w.isOverridden(name) {
			continue
		}

		cause := whyStillAllowed(w.events[0].GetObjection(), allowed.GetBasis())
		if permissions[cause] == nil {
			causes = append(causes, cause)
		}
		if !slices.Contains(permissions[cause], name) {
			permissions[cause] = append(permissions[cause], name)
		}
	}

	for _, cause := range causes {
		c.Messagef("consentd: warning: still allowed after this objection: %s. %s",
			joinNames(permissions[cause]), cause)
	}
}

// isOverridden reports whether a later event overrides the write for a permission. reportEffects
// explains that case.
func (w *recordWrite) isOverridden(permission string) bool {
	for _, later := range w.reply.GetLaterConsents() {
		if later.GetPermission() == permission {
			return true
		}
	}
	return slices.Contains(w.reply.GetEffects(), consentv1.Effect_EFFECT_SUPERSEDED)
}

// whyStillAllowed explains why an objection doesn't deny a permission that a basis allows.
func whyStillAllowed(kind consentv1.ObjectionKind, basis consentv1.Basis) string {
	switch basis {
	case consentv1.Basis_BASIS_CONTRACT, consentv1.Basis_BASIS_LEGAL_OBLIGATION,
		consentv1.Basis_BASIS_VITAL_INTEREST:
		return "A person can't object to the basis " + cli.NameOf(basis)
	}

	const remedy = " in the policy: add that key, or object without "
	switch kind {
	case consentv1.ObjectionKind_OBJECTION_KIND_PROFILING:
		return "An objection to profiling only affects permissions with " +
			"profiling_for_marketing: true" + remedy + "objection=profiling"
	case consentv1.ObjectionKind_OBJECTION_KIND_MARKETING:
		return "An objection to marketing only affects permissions with direct_marketing: true " +
			"or profiling_for_marketing: true" + remedy + "--marketing"
	default:
		return "Compelling grounds or a later event override it: see 'consentd check --explain'"
	}
}
