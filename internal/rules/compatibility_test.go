package rules

import (
	"errors"
	"strings"
	"testing"

	"github.com/consentd/consentd/internal/rules/policy"
	"github.com/consentd/consentd/internal/rules/version"
)

func TestRulesOfPolicy(t *testing.T) {
	next := RuleSet{Newest: version.SharedUnlinkRules + 1,
		ParsePolicy: func(document []byte, by version.Rules) (*policy.Policy, error) {
			if by > version.SharedUnlinkRules {
				document = []byte(strings.TrimPrefix(string(document), "next_key: 1\n"))
			}
			return ParsePolicyBy(document, min(by, version.SharedUnlinkRules))
		}}
	tests := []struct {
		document string
		want     version.Rules
		taken    bool
	}{
		{"purposes: {a: {bases: [consent]}}\n", version.UnversionedRules, true},
		{"next_key: 1\npurposes: {a: {bases: [consent]}}\n", next.Newest, true},
		{"next_key: 1\nother_key: 1\npurposes: {a: {bases: [consent]}}\n", next.Newest, false},
	}
	for _, tt := range tests {
		got, err := next.ForPolicy([]byte(tt.document))
		if got != tt.want || (err == nil) != tt.taken {
			t.Errorf("ForPolicy(%q) = %d, %v, want %d (valid: %t)",
				tt.document, got, err, tt.want, tt.taken)
		}
		var faults *policy.Error
		if err != nil && (!errors.As(err, &faults) || len(faults.Faults) != 1) {
			t.Errorf("ForPolicy(%q) = %v, want a *policy.Error with exactly one entry",
				tt.document, err)
		}
	}
}
