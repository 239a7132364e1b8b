package policydiff

import (
	"fmt"
	"strings"

	"github.com/consentd/consentd/internal/rules/impact"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// Warnings returns the warnings that need no records. A first policy has none, because it overrides
// no earlier choice of its author. d is nil if the policies couldn't be compared.
func (d *Diff) Warnings() (warnings []string) {
	if d == nil || d.IsFirst() {
		return nil
	}

	if d.ChangesIDs() {
		warnings = append(warnings, d.keepCaseWarning())
	}
	if len(d.AllowedWithoutRecord) > 0 {
		warnings = append(warnings, "everybody without a record becomes allowed: "+
			strings.Join(d.AllowedWithoutRecord, ", "))
	}
	return warnings
}

func (d *Diff) keepCaseWarning() string {
	return fmt.Sprintf("keep_case changes to %t, so recorded ids may no longer match: checks of "+
		"an email address with uppercase letters or surrounding whitespace miss its opt-outs. The "+
		"counts don't include this. If you use such ids, set keep_case back to %t",
		d.after.KeepCase, !d.after.KeepCase)
}

// CountWarnings returns the warnings that follow from a server's counts. d may be nil.
func (d *Diff) CountWarnings(counts *consentv1.PutPolicyResponse) (warnings []string) {
	// A tenant can have opt-outs before it has a policy.
	if d != nil && d.IsFirst() && d.ChangesIDs() && counts.GetSubjects() > 0 {
		warnings = append(warnings, d.keepCaseWarning())
	}

	estimate := counts.GetEstimate()
	if opened := counts.GetOpened(); opened.GetPeople() > 0 {
		text := impact.People{Number: opened.GetPeople()}.Opening()
		if estimate != nil {
			text = "an estimated " + text
		}
		warnings = append(warnings, text)
	} else if estimate != nil {
		warnings = append(warnings, fmt.Sprintf("no changes from DENY to ALLOW found, but "+
			"sampling may have missed up to %s", impact.People{Number: estimate.GetMayMiss()}))
	}

	if n := counts.GetWithoutSaleDay(); n > 0 {
		warnings = append(warnings, fmt.Sprintf("%s with no last sale date. The policy sets "+
			"customer_for, so they don't count as existing customers until you record "+
			"last_sale=DATE", peopleText(n, estimate)))
	}
	for _, r := range counts.GetRetitled() {
		warnings = append(warnings, fmt.Sprintf("the title of %s changed, but its notice version "+
			"didn't, so existing consents from %s remain valid. If the purpose has changed, raise "+
			"notice.current and notice.min_material", r.GetPermission(),
			peopleText(r.GetPeople(), estimate)))
	}
	return warnings
}

// peopleText returns a count of people, with a label if it is an estimate.
func peopleText(count int64, estimate *consentv1.Estimate) string {
	switch {
	case estimate == nil:
		return impact.People{Number: count}.String()
	case count == 0:
		return "people outside the sample"
	default:
		return "an estimated " + impact.People{Number: count}.String()
	}
}
