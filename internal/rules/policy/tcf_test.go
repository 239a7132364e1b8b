package policy_test

import (
	"github.com/consentd/consentd/internal/rules"

	"testing"

	"github.com/consentd/consentd/internal/rules/policy"
	"github.com/google/go-cmp/cmp"
)

const tcfPolicy = `
tcf: {vendor: 755, consent: [1, 3, 4], interest: [2, 7, 9, 10], flexible: [2, 7]}
purposes:
  ads:
    bases: [consent]
    tcf: [1, 3, 4]
    gpc: objection
    channels:
      web:
      app: {tcf: [1, 3, 7], gpc: ignore}
  reports: {bases: [legitimate_interest], tcf: [7]}
  crm: {bases: [consent]}
`

func TestPolicyTCF(t *testing.T) {
	pol := parsed(t, tcfPolicy)
	want := policy.TCF{
		Vendor: 755, Consent: 1<<1 | 1<<3 | 1<<4, Interest: 1<<2 | 1<<7 | 1<<9 | 1<<10,
		Flexible: 1<<2 | 1<<7,
	}
	if diff := cmp.Diff(want, pol.TCF); diff != "" {
		t.Errorf("Policy.TCF mismatch (-want +got):\n%s", diff)
	}
	for _, tt := range []struct {
		permission string
		tcf        uint32
		gpc        bool
	}{
		{"ads/web", 1<<1 | 1<<3 | 1<<4, true}, {"ads/app", 1<<1 | 1<<3 | 1<<7, false},
		{"reports", 1 << 7, false}, {"crm", 0, false},
	} {
		if p := pol.Permission(tt.permission); p.TCF != tt.tcf || p.HonoursGPC != tt.gpc {
			t.Errorf("%s: TCF = %b, HonoursGPC = %t, want %b, %t",
				tt.permission, p.TCF, p.HonoursGPC, tt.tcf, tt.gpc)
		}
	}
	publisher := parsed(t, "tcf: {publisher: true}\n"+
		"purposes: {a: {bases: [consent, legitimate_interest], tcf: [8, 11]}}")
	if got := (policy.TCF{Publisher: true}); publisher.TCF != got || len(publisher.Warnings) != 0 {
		t.Errorf("Policy.TCF = %+v with warnings %v, want only Publisher set and no warnings",
			publisher.TCF, publisher.Warnings)
	}
}

func TestUnusedRegistration(t *testing.T) {
	p, err := rules.ParsePolicy([]byte("tcf: {publisher: true}\npurposes: {a: {bases: [consent]}}"))
	if err != nil {
		t.Fatal(err)
	}
	if len(p.Warnings) != 1 || p.Warnings[0].Path != "tcf" {
		t.Errorf("ParsePolicy().Warnings = %v, want one warning for the tcf key", p.Warnings)
	}
}

// TestProfilesWithoutGPC checks that a purpose with profiling for marketing is reported as
// undecided unless it specifies how to handle Global Privacy Control.
func TestProfilesWithoutGPC(t *testing.T) {
	for keys, want := range map[string]int{
		"profiling_for_marketing: true":                                          1,
		"profiling_for_marketing: true, gpc: ignore":                             0,
		"profiling_for_marketing: true, gpc: objection":                          0,
		"profiling_for_marketing: false":                                         0,
		"profiling_for_marketing: true, channels: {web: {}, app: {gpc: ignore}}": 1,
	} {
		p, err := rules.ParsePolicy([]byte("purposes: {ads: {bases: [consent], " + keys + "}}"))
		if err != nil {
			t.Fatal(err)
		}
		if len(p.Undecided) != want || len(p.Warnings) != 0 {
			t.Errorf("%s: Undecided = %v, Warnings = %v, want %d undecided and no warnings",
				keys, p.Undecided, p.Warnings, want)
		}
	}
}

func TestGPCDefault(t *testing.T) {
	const profiles = "profiling_for_marketing: true, "
	for keys, want := range map[string]bool{
		profiles + "bases: [consent]":                                         true,
		profiles + "bases: [consent], gpc: ignore":                            false,
		profiles + "bases: [consent], channels: {web: {gpc: ignore}}":         false,
		profiles + "bases: [consent, contract], necessary_for_contract: true": true,
		"direct_marketing: true, bases: [consent]":                            false,
		"bases: [consent]": false,
	} {
		p, err := rules.ParsePolicy([]byte("purposes: {ads: {" + keys + "}}"))
		if err != nil {
			t.Fatal(err)
		}
		if got := p.Permissions[0].HonoursGPC; got != want {
			t.Errorf("%s: HonoursGPC = %t, want %t", keys, got, want)
		}
	}
}
