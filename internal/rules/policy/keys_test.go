package policy

import (
	"os"
	"regexp"
	"testing"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/version"
)

// TestKeysHaveRules checks that a policy key is accepted only from the rules version that added it.
func TestKeysHaveRules(t *testing.T) {
	for by, known := range map[version.Rules]bool{
		version.UnversionedRules: false, version.RetractionRules: true,
		version.RetractionRules + 1: true,
	} {
		p := parser{rules: by}
		root, _ := p.Root([]byte("old: 1\nadded: 1\n"))
		read := 0
		take := func(_, _ node) bool { read++; return true }
		readers := keys{"old": take}
		p.addKeysSince(version.RetractionRules, readers, keys{"added": take})
		p.Object(root, readers)
		if (read == 2) != known || (len(p.Faults) == 0) != known {
			t.Errorf("rules version %d: new key parsed = %t, errors = %v, want %t, error: %t",
				by, read == 2, p.Faults, known, !known)
		}
	}
}

// TestPolicyDocumentIsComplete checks that docs/policy-keys.md documents every policy key, legal
// basis, channel kind and exemption ground.
func TestPolicyDocumentIsComplete(t *testing.T) {
	reference, err := os.ReadFile("../../../docs/policy-keys.md")
	if err != nil {
		t.Fatal(err)
	}

	words := []string{
		"format", "keep_case", "age_of_consent", "default", "by_country", "channels", "notice",
		"controller", "texts", "purposes", "current", "min_material", "erasure", "restriction",
		marketingKey, "consumers", "businesses", "source",
		"vendor", "publisher", "interest", "flexible", gpcObjection, gpcIgnore, "title",
		"public_description", "recipients", "storage_period", "origin", "min", "h", "d", "w", "mo", "y",
	}
	p := parser{rules: version.NewestRules}
	for key := range p.settings(&draft{}) {
		words = append(words, key)
	}
	words = append(words, BasisNames[consent.BasisConsent:]...)
	words = append(words, event.KindNames[event.KindEmail:]...)
	words = append(words, erasureExemptions...)
	words = append(words, restrictionExemptions...)
	words = append(words, event.RelationshipNames[event.RelationshipNone:]...)
	for _, word := range words {
		if !regexp.MustCompile("`[0-9]*" + word + "[`:]").Match(reference) {
			t.Errorf("docs/policy-keys.md doesn't document %q", word)
		}
	}
}
