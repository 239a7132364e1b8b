package rules

import (
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
	"github.com/consentd/consentd/internal/rules/version"
)

// formatOf returns the record format that a rules version writes.
func formatOf(rules version.Rules) uint64 {
	return firstFormat + uint64(min(rules, version.NewestFold))
}

// RuleSet describes the rules versions that a build supports. Tests use it to simulate future
// releases.
type RuleSet struct {
	Newest version.Rules
	// ParsePolicy parses a document with the given rules, which must not exceed Newest.
	ParsePolicy func(document []byte, rules version.Rules) (*policy.Policy, error)
}

// KnownRules returns the RuleSet of this build.
func KnownRules() RuleSet {
	return RuleSet{Newest: version.NewestRules, ParsePolicy: ParsePolicyBy}
}

// ForPolicy returns the oldest rules version that accepts a policy document. If none does, it
// returns the error from the newest version.
func (s RuleSet) ForPolicy(document []byte) (version.Rules, error) {
	for rules := version.UnversionedRules; rules < s.Newest; rules++ {
		if _, err := s.ParsePolicy(document, rules); err == nil {
			return rules, nil
		}
	}

	_, err := s.ParsePolicy(document, s.Newest)
	return s.Newest, err
}

// FoldedBy returns the rules version that last folded the record.
func (r Record) FoldedBy() version.Rules {
	return version.Rules(max(r.headerFormat(), firstFormat) - firstFormat)
}

// NeedsRefold reports whether the record is non-empty, and was folded by an older fold version than
// the given rules use.
func (r Record) NeedsRefold(rules version.Rules) bool {
	return len(r) > headerWords && r.FoldedBy() < min(rules, version.NewestFold)
}

// rules returns the rules version to fold with. Values below version.OldestFold, including zero,
// default to NewestRules.
func (c *FoldContext) rules() version.Rules {
	if c.Rules < version.OldestFold {
		return version.NewestRules
	}
	return c.Rules
}

// ownContext returns a context for modifying the record without changing its rules version. An
// empty record gets NewestRules. Outdated versions are raised to version.OldestFold, because
// FoldContext would default them to NewestRules.
func (r Record) ownContext() FoldContext {
	if len(r) == 0 {
		return FoldContext{}
	}
	return FoldContext{Rules: max(r.FoldedBy(), version.OldestFold)}
}

// canHoldSubmissions reports whether the record's format supports submission times. A record
// without facts keeps its old format until its next event.
func (r Record) canHoldSubmissions() bool {
	return len(r) > 0 && r.FoldedBy() >= version.StrictAttributeRules
}

// factRules returns the rules version that introduced a fact. Each release appended its fact kinds
// and factSubject ids, so range checks are sufficient (see record_layout.go).
func factRules(kind factKind, id event.NameID) version.Rules {
	switch {
	case kind == factSubject && id >= lastSubmissionFacts && id < revocationFacts:
		return version.LinkedReplayRules
	case kind == factSubject && id >= firstBorrowed && id <= firstReplacedOptOut:
		// These ids include revocationFacts, the times at which opt-outs were revoked.
		return version.VerbatimRules
	case kind == factSubject && (id == lastUnlinked || id == lastReassigned):
		return version.SharedUnlinkRules
	case kind == factSubject && id >= birthCleared:
		// These ids include the ranges submissionFacts and residenceFacts.
		return version.StrictAttributeRules
	case kind > factSubject, kind == factSubject && id >= contractEnded:
		return version.ReplayTimeRules
	case kind > factEvicted:
		return version.RetractionRules
	default:
		return version.UnversionedRules
	}
}
