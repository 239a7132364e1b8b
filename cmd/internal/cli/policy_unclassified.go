package cli

import (
	"slices"
	"strings"

	"github.com/consentd/consentd/internal/rules/policy"
)

// UnclassifiedWarning returns one warning about all purposes that can be denied as UNCLASSIFIED, or
// "" if there are none.
//
// The warning isn't among Policy.Warnings, because commands print those to standard output, which
// must stay the same across releases.
func UnclassifiedWarning(pol *policy.Policy) string {
	var purposes []string
	for i := range pol.Permissions {
		if p := &pol.Permissions[i]; p.Unclassified {
			purposes = append(purposes, p.Purpose)
		}
	}
	if len(purposes) == 0 {
		return ""
	}

	return "an objection to marketing or a suppression denies these purposes as UNCLASSIFIED, " +
		"because the policy doesn't classify them: " +
		strings.Join(slices.Compact(purposes), ", ") + ". Set direct_marketing: false if a " +
		"purpose isn't advertising, such as a fraud check. Set profiling_for_marketing: true for " +
		"recommendations and ads, and direct_marketing: true for marketing messages"
}
