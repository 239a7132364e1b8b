package retention

import (
	"fmt"
	"slices"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
	"go.yaml.in/yaml/v3"
)

// CheckPolicy returns a *policy.Error if a new policy could allow a check that a deleted
// record would have denied. next is the tenant with the new policy bound, and document is that
// policy's source. current is the existing policy, and may be nil.
func (t Tenant) CheckPolicy(next *policy.Tenant, document []byte, current *policy.Policy) error {
	if len(t.Traces) == 0 {
		return nil
	}

	names, pol := t.withNamesOfTraces(next)
	affected := func(trace Trace) []*policy.Permission {
		return affectedBy(pol, trace.toRuleKey(names))
	}

	// Find the newest time in each permission's deleted records. All errors for the permission use
	// it, because it determines when the policy change becomes safe.
	newest := map[*policy.Permission]consent.Time{}
	for _, trace := range t.Traces {
		for _, p := range affected(trace) {
			newest[p] = max(newest[p], trace.Newest)
		}
	}

	var faults []policy.Fault
	var purposes []string // purposes[i] is the purpose of faults[i]
	for _, trace := range t.Traces {
		for _, p := range affected(trace) {
			trace.Newest = newest[p]
			fault := policy.Fault{
				Path:    "purposes." + p.Purpose,
				Message: t.conflict(trace, p, current),
			}
			if fault.Message != "" && !slices.Contains(faults, fault) {
				faults = append(faults, fault)
				purposes = append(purposes, p.Purpose)
			}
		}
	}
	if len(faults) == 0 {
		return nil
	}

	const maxFaults = 100 // the policy parser reports at most this many errors too
	faults = faults[:min(len(faults), maxFaults)]
	lines := purposeLines(document)
	for i := range faults {
		faults[i].Line, faults[i].Column = max(lines[purposes[i]], 1), 1
	}
	slices.SortStableFunc(faults, func(a, b policy.Fault) int { return a.Line - b.Line })
	return &policy.Error{Faults: faults}
}

// withNamesOfTraces returns the tenant's name table and policy, extended with the names that
// deleted records referred to (t.Traces). A restore may have removed such a name from the table,
// although its opt-outs would still apply to a current permission.
func (t Tenant) withNamesOfTraces(tenant *policy.Tenant) (*event.Names, *policy.Policy) {
	names := tenant.Names
	for _, trace := range t.Traces {
		// Ignore a failure: a name that can't be added matches no permission.
		names, _ = names.Add(trace.Kind, trace.Name)
	}
	return names, tenant.Policy.WithNames(tenant.Names, names)
}

// conflict returns an error message if p's settings are unsafe because retention has deleted
// records, or "" if they are safe. The trace argument summarizes the deleted records.
func (t Tenant) conflict(trace Trace, p *policy.Permission, current *policy.Policy) string {
	because := fmt.Sprintf("forget_after has deleted the records of %s", trace.Name)
	ofOptOuts := fmt.Sprintf("forget_after has deleted opt-outs of %s", trace.Name)

	// Only a longer expires_after can revive an expired consent. So the last case below compares
	// the expiry with the current time only if that setting may have grown since the deletions.
	before := current.Permission(p.Name)
	isLonger := before == nil || before.ForgetAfter == 0 || p.ExpiresAfter > before.ExpiresAfter
	expiredFrom := trace.Newest + lifetime(p)

	switch {
	case !slices.Equal(p.Bases, []consent.Basis{consent.BasisConsent}):
		return fmt.Sprintf("%s can't use a basis other than consent, because %s, and people who "+
			"had opted out would be allowed: remove the other bases", p.Name, because)
	case p.ExpiresAfter == 0:
		return fmt.Sprintf("%s needs expires_after, because %s, and a replay or a restore would "+
			"revive their consents: add it, or use a new purpose", p.Name, because)
	case keyRetainingConsents(p) != "":
		return fmt.Sprintf("%s can't have %s, because %s, and a confirmation or use of a deleted "+
			"consent would apply to a new one: set it in a new purpose",
			p.Name, keyRetainingConsents(p), because)
	case trace.IsOptOut && p.TCF != 0:
		return fmt.Sprintf("%s can't have tcf, because %s, and a TC string would override "+
			"them: use tcf in a new purpose", p.Name, ofOptOuts)
	case trace.IsOptOut && !p.ProofRequired:
		return fmt.Sprintf("%s has to require proof, because %s, and a consent without proof "+
			"would override them: remove proof_required", p.Name, ofOptOuts)
	case isLonger && expiredFrom > t.Clock.Trusted:
		return fmt.Sprintf("can't raise expires_after yet: it would revive consents to %s up to "+
			"%s, and %s. Raise or remove forget_after now, then raise expires_after on or after %s",
			p.Name, dateOf(trace.Newest), because, dateOf(expiredFrom+2*day))
	default:
		return ""
	}
}

func dateOf(at consent.Time) string { return at.Std().UTC().Format(time.DateOnly) }

// purposeLines returns the line of each purpose in a valid policy.
func purposeLines(document []byte) map[string]int {
	var root struct{ Purposes yaml.Node }
	_ = yaml.Unmarshal(document, &root) // on failure, errors only lack line numbers

	lines := map[string]int{}
	for i := 0; i < len(root.Purposes.Content); i += 2 {
		key := root.Purposes.Content[i]
		lines[key.Value] = key.Line
	}
	return lines
}
