package policycmd

import (
	"fmt"
	"strings"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/lib/yamldoc"
	"github.com/consentd/consentd/internal/rules/policy"
)

// deadBasisWarnings warns about each permission whose legitimate interest is undocumented, because
// such a basis never allows a use. The parser rejects other unusable bases, but accepts this one
// because stored policies may have it.
func deadBasisWarnings(pol *policy.Policy, document []byte) (warnings []policy.Fault) {
	root, invalid := yamldoc.Read(document)
	if invalid != nil {
		return nil
	}

	for i := range pol.Permissions {
		permission := &pol.Permissions[i]
		if !permission.HasBasis(consent.BasisLegitimateInterest) {
			continue
		}

		var missing []string
		if permission.Assessment == "" {
			missing = append(missing, "assessment")
		}
		if !permission.NoticeAtCollect {
			missing = append(missing, "notice_at_collection: true")
		}
		if len(missing) == 0 {
			continue
		}

		warning := locatePermission(yamldoc.Node{Node: root}, permission.Name)
		warning.Message = fmt.Sprintf("legitimate_interest never allows %s "+
			"(INTEREST_UNDOCUMENTED): missing %s", permission.Name, strings.Join(missing, " and "))
		warnings = append(warnings, warning)
	}
	return warnings
}

// locatePermission returns the position of the key that declares a permission.
func locatePermission(root yamldoc.Node, name string) policy.Fault {
	purpose, channel, hasChannel := strings.Cut(name, "/")
	keys := []string{"purposes", purpose}
	if hasChannel {
		keys = append(keys, "channels", channel)
	}

	at := policy.Fault{Path: strings.Join(keys, ".")}
	node := root.Node
	for _, key := range keys {
		pairs, _ := yamldoc.Pairs(node)
		for _, pair := range pairs {
			if pair.Key.Value == key {
				at.Line, at.Column = pair.Key.Line, pair.Key.Column
				node = pair.Value
			}
		}
	}
	return at
}
