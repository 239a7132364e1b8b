package cli

import (
	"slices"
	"strings"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/lib/yamldoc"
	"github.com/consentd/consentd/internal/rules/policy"
)

// UnclassifiedWarning returns the warning about the purposes that ignore objections to marketing
// only because the document doesn't say whether they are marketing, or "" if there are none. The
// policy must have been parsed from the document.
//
// The warning isn't among Policy.Warnings, because commands print those to standard output, which
// must stay the same across releases.
func UnclassifiedWarning(pol *policy.Policy, document []byte) string {
	// A parsed policy doesn't distinguish false from an omitted key.
	var declared struct{ Purposes map[string]classification }
	root, invalid := yamldoc.Read(document)
	if invalid != nil || root.Decode(&declared) != nil {
		return ""
	}

	var purposes []string
	for i := range pol.Permissions {
		p := &pol.Permissions[i]
		purpose := declared.Purposes[p.Purpose]
		isClassified := purpose.isSet() || purpose.Channels[p.Channel].isSet()
		mayAdvertise := p.HasBasis(consent.BasisConsent) ||
			p.HasBasis(consent.BasisLegitimateInterest)

		// Objections already apply to an unclassified purpose that sends messages.
		if mayAdvertise && !isClassified && !p.MayBeMarketing {
			purposes = append(purposes, p.Purpose)
		}
	}
	if len(purposes) == 0 {
		return ""
	}

	return "objections to marketing don't affect these purposes, because the policy doesn't " +
		"classify them: " + strings.Join(slices.Compact(purposes), ", ") + ". Recommendations " +
		"and ads need profiling_for_marketing: true, because they use a profile for advertising, " +
		"and gpc: objection, which honors Global Privacy Control. Set direct_marketing: true " +
		"for marketing messages, and direct_marketing: false if a purpose isn't marketing"
}

// classification holds the keys that say whether a purpose or a channel is marketing.
type classification struct {
	DirectMarketing       *bool `yaml:"direct_marketing"`
	ProfilingForMarketing *bool `yaml:"profiling_for_marketing"`
	Channels              map[string]classification
}

func (c classification) isSet() bool {
	return c.DirectMarketing != nil || c.ProfilingForMarketing != nil
}
