package rules

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"hash"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/consentd/consentd/internal/rules/policy"
	"github.com/consentd/consentd/internal/rules/version"
)

type parser func(document []byte) (*policy.Policy, error)

// hashVerdicts parses many documents, most of them nearly valid, and hashes the results: whether
// each document is accepted, and the settings of each permission.
func hashVerdicts(tb testing.TB, parse parser) (taken, refused int, sum string) {
	tb.Helper()
	shop, err := os.ReadFile("testdata/first_rules.yaml")
	if err != nil {
		tb.Fatal(err)
	}
	lines := strings.Split(strings.TrimSpace(string(shop)), "\n")
	values := []string{"", "true", "none", "7d", "2", "[consent]", "{a: b}", "email", `"text"`}
	of := sha256.New()
	add := func(lines []string) {
		if hashVerdict(of, parse, strings.Join(lines, "\n")) {
			taken++
		} else {
			refused++
		}
	}
	add(lines)
	for i, line := range lines {
		add(slices.Delete(slices.Clone(lines), i, i+1))
		add(slices.Insert(slices.Clone(lines), i, line))
		key, _, _ := strings.Cut(line, ":")
		for _, value := range values {
			add(append(append(slices.Clone(lines[:i]), key+": "+value), lines[i+1:]...))
		}
	}
	return taken, refused, fmt.Sprintf("%x", of.Sum(nil))
}

func hashVerdict(of hash.Hash, parse parser, document string) (taken bool) {
	pol, err := parse([]byte(document))
	if err != nil {
		fmt.Fprintln(of, "refused")
		return false
	}
	for i := range pol.Permissions {
		p := &pol.Permissions[i]
		fmt.Fprintln(of, p.Name, p.Kind, fmt.Sprintf("%v", p.Bases), p.DoubleOptIn, p.ConfirmWithin,
			p.ExpiresAfter, p.DormantAfter, p.NoticeMin, p.AgeOfConsent, p.ProofRequired,
			p.DirectMarketing, p.Relationships)
	}
	return true
}

// TestFirstRulesAreUnchanged checks that parsing under FirstRules gives the same results as
// release 0.1.0. Any difference would make replicas diverge.
func TestFirstRulesAreUnchanged(t *testing.T) {
	taken, refused, sum := hashVerdicts(t, func(document []byte) (*policy.Policy, error) {
		return ParsePolicyBy(document, version.FirstRules)
	})
	const want = "71d21e11b40be63193489829c38c2885ccf8a7eb606feae04050c7281f26023f"
	if sum != want || taken < 50 || refused < 50 {
		t.Errorf("hashVerdicts() = %d accepted, %d rejected, hash %s, want at least 50 of each "+
			"and hash %s; parser changes require a new rules version", taken, refused, sum, want)
	}
}

// TestKeysHaveRules checks that a policy key is accepted only from the rules version that added it.
func TestKeysHaveRules(t *testing.T) {
	for by, known := range map[version.Rules]bool{version.FirstRules: false, version.SecondRules: true,
		version.SecondRules + 1: true} {
		p := policy.PolicyParser{Rules: by}
		root, _ := p.Root([]byte("old: 1\nadded: 1\n"))
		read := 0
		take := func(_, _ policy.Node) bool { read++; return true }
		readers := policy.Keys{"old": take}
		p.AddKeysSince(version.SecondRules, readers, policy.Keys{"added": take})
		p.Object(root, readers)
		if (read == 2) != known || (len(p.Faults) == 0) != known {
			t.Errorf("rules version %d: new key parsed = %t, errors = %v, want %t, error: %t",
				by, read == 2, p.Faults, known, !known)
		}
	}
}

func TestRulesOfPolicy(t *testing.T) {
	next := RuleSet{Newest: version.SixthRules + 1,
		ParsePolicy: func(document []byte, by version.Rules) (*policy.Policy, error) {
			if by > version.SixthRules {
				document = []byte(strings.TrimPrefix(string(document), "next_key: 1\n"))
			}
			return ParsePolicyBy(document, min(by, version.SixthRules))
		}}
	tests := []struct {
		document string
		want     version.Rules
		taken    bool
	}{
		{"purposes: {a: {bases: [consent]}}\n", version.FirstRules, true},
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
			t.Errorf("ForPolicy(%q) = %v, want a PolicyError with exactly one entry",
				tt.document, err)
		}
	}
}
