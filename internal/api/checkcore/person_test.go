package checkcore

import (
	"slices"
	"testing"

	"github.com/consentd/consentd/consent/subjectid"
)

func TestRepeatedAliasIsMergedOnce(t *testing.T) {
	aliases := []string{
		"Bo@example.com", subjectid.HiddenDevice, "cookie", "bo@example.com", "cookie", "anna",
	}

	var p Person
	if field, fault := p.SetIDs(false, "anna", aliases); fault != "" {
		t.Fatalf("SetIDs(%q) = %s, %s, want no fault", aliases, field, fault)
	}
	want := []string{"anna", "bo@example.com", "cookie", "anna"}
	if got := p.IDs[:p.N]; !slices.Equal(got, want) {
		t.Errorf("SetIDs(%q) set the ids %q, want %q", aliases, got, want)
	}

	want = []string{"Bo@example.com", "cookie", "anna"}
	if got := p.AliasesAsSent(false, aliases); !slices.Equal(got, want) {
		t.Errorf("AliasesAsSent(%q) = %q, want %q", aliases, got, want)
	}
}
