package recordcmd

import (
	"context"
	"slices"

	"github.com/consentd/consentd/cmd/internal/backoffice/people"
	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/internal/api/answerdiff"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// reportStillAllowed warns if an objection leaves a permission allowed that it names, directly or
// by its purpose. Channels and --all are exempt, because they normally include permissions that
// should continue, such as order emails. A suppression never names a permission.
func reportStillAllowed(ctx context.Context, c *cli.Context, w *recordWrite) {
	objection := people.EventOf(w.events[0])
	objection.Scope.Channels = nil
	isObjection := w.events[0].GetKind() == consentv1.EventKind_EVENT_KIND_OBJECTED
	subjects := w.reply.GetComparison().GetSubjects()
	if !isObjection || objection.Scope.IsEmpty() || len(subjects) == 0 {
		return
	}

	bases := basesUnderLinkedIDs(ctx, c, w)
	var causes []string
	permissions := map[string][]string{} // by cause
	for _, compared := range subjects[0].GetAnswers() {
		name := compared.GetPermission()
		allowed := compared.GetAfter()
		if !isAllowed(allowed) {
			_, allowed = answerdiff.Widest(compared)
		}
		if isAllowed(allowed) {
			bases[name] = allowed.GetBasis()
		}

		basis, remains := bases[name]
		if !remains || !objection.Covers(name) || w.isOverridden(name) {
			continue
		}

		cause := whyStillAllowed(w.events[0].GetObjection(), basis)
		if permissions[cause] == nil {
			causes = append(causes, cause)
		}
		permissions[cause] = append(permissions[cause], name)
	}

	for _, cause := range causes {
		c.Messagef("consentd: warning: still allowed after this objection: %s. %s",
			joinNames(permissions[cause]), cause)
	}
}

// basesUnderLinkedIDs returns the basis of each permission that a linked id still has after the
// write. Support often records an objection under an address, while the consent is under the
// customer number. A comparison omits such unchanged answers, and reading them needs the role read.
func basesUnderLinkedIDs(
	ctx context.Context, c *cli.Context, w *recordWrite,
) map[string]consentv1.Basis {
	bases := map[string]consentv1.Basis{}
	if w.flags.dryRun || !w.reply.GetComparison().GetSubjects()[0].GetLinked() {
		return bases
	}

	// The write has succeeded regardless of an error.
	subject := w.events[0].GetSubject()
	linked, _ := allowedLinked(cli.ExtraCall(ctx), c, subject, w.reply.GetRevision())
	for _, allowed := range linked {
		// The reason of an ALLOW is named after its basis.
		bases[allowed.Permission] = consentv1.Basis(consentv1.Basis_value["BASIS_"+allowed.Reason])
	}
	return bases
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
