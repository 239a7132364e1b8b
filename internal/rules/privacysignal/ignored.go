package privacysignal

import (
	"strings"

	"github.com/consentd/consentd/internal/rules/policy"
	"github.com/consentd/consentd/proto/wire"
)

// Ignored returns the request's signals that the policy doesn't enable for a permission. A consent
// string that denies the permission anyway doesn't count. Ignored doesn't allocate.
func (a *Answers) Ignored(p *policy.Policy, permission *policy.Permission) (set wire.SignalSet) {
	if a.gpc && !permission.HonoursGPC {
		set |= wire.SignalGPC
	}
	if a.ignoresTCString(p, permission) {
		set |= a.tcField
	}
	if a.ignoresOptOuts(permission) {
		set |= wire.SignalGPP
	}
	return set
}

// ExplainIgnored describes which signals are ignored and why, or returns "".
func (a *Answers) ExplainIgnored(p *policy.Policy, permission *policy.Permission) string {
	var names []string
	if a.gpc && !permission.HonoursGPC {
		names = append(names, "Global Privacy Control, because the purpose has no gpc: objection")
	}
	if a.ignoresTCString(p, permission) {
		names = append(names, "the consent string, because the purpose has no tcf")
	}
	if a.ignoresOptOuts(permission) {
		names = append(names,
			"the GPP string, because the purpose has neither tcf nor gpc: objection")
	}
	return strings.Join(names, "; ")
}

func (a *Answers) ignoresTCString(p *policy.Policy, permission *policy.Permission) bool {
	if !a.tc.given || permission.TCF != 0 {
		return false
	}

	device := a.findInTCStrings(&p.TCF, permission, anyTime)
	sibling := a.findRefusedSibling(p, permission)
	return !device.denies() && !sibling.denies()
}

// ignoresOptOuts reports whether the request may carry opt-outs that the permission ignores: a
// Canadian or US section, or a malformed GPP string.
func (a *Answers) ignoresOptOuts(permission *policy.Permission) bool {
	switch {
	case readsOptOuts(permission):
		return false
	// A malformed GPP string may hide a refusal of device access, so permissions that need such
	// access don't ignore it.
	case a.gppErr != nil:
		return !permission.NeedsDeviceConsent()
	default:
		return a.hasUS || a.hasCanada || a.optOut != 0
	}
}
