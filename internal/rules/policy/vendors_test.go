package policy

import (
	"errors"
	"fmt"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/version"
	"github.com/consentd/consentd/internal/test/testads"
	"github.com/consentd/consentd/internal/test/testrapid"
	"github.com/consentd/consentd/tcf"
	"pgregory.net/rapid"
)

const ownRegistration = "tcf:\n  vendor: 755\n  consent: [1, 3, 4]\n"

const purposesOfAds = `
purposes:
  ads: {bases: [consent], tcf: [1, 3, 4]}
  crm: {bases: [consent]}
`

// emptyTable is a decision table that accepts every basis. No vendor test depends on the real one.
type emptyTable struct{}

func (emptyTable) Faults(*Permission, consent.Basis) []string { return nil }

func (emptyTable) Candidates(*Permission) Candidates { return Candidates{} }

func parseNewest(document []byte) (*Policy, error) {
	return Parse(document, version.NewestRules, emptyTable{})
}

func policyWithVendors(vendors string) []byte {
	return []byte(ownRegistration + "  vendors:" + vendors + purposesOfAds)
}

func TestPolicyVendors(t *testing.T) {
	p, err := parseNewest(policyWithVendors(`
    1: {consent: [1, 3], interest: [2, 7], flexible: [7]} # Example
    2: {consent: [1], deleted: 2026-05-28}
    3: {}
    "4": {consent: [], interest: [2], deleted: "2026-05-29"}
    65535:
      consent: [4, 1]`))
	if err != nil {
		t.Fatal(err)
	}

	may := func(day int) time.Time { return time.Date(2026, time.May, day, 0, 0, 0, 0, time.UTC) }
	of := tcf.PurposesOf
	for _, want := range []tcf.Registration{
		{Vendor: tcf.Vendor{ID: 1, Consent: of(1, 3), Interest: of(2, 7), Flexible: of(7)}},
		{Vendor: tcf.Vendor{ID: 2, Consent: of(1)}, Deleted: may(28)},
		{Vendor: tcf.Vendor{ID: 3}},
		{Vendor: tcf.Vendor{ID: 4, Interest: of(2)}, Deleted: may(29)},
		{Vendor: tcf.Vendor{ID: 65535, Consent: of(1, 4)}},
	} {
		if got, found := p.Vendors.Lookup(want.ID); !found || got != want {
			t.Errorf("Vendors.Lookup() = %+v, %t, want %+v, true", got, found, want)
		}
	}
	if _, found := p.Vendors.Lookup(5); found {
		t.Error("Vendors.Lookup(5) found a vendor, want none")
	}

	// An empty list denies all vendors, so it must be distinguishable from a missing list.
	for _, empty := range []string{"", " {}"} {
		if p, err := parseNewest(policyWithVendors(empty)); err != nil || p.Vendors == nil {
			t.Errorf("Parse(vendors:%s) error = %v, want nil and non-nil Vendors", empty, err)
		}
	}
}

func TestPolicyVendorFaults(t *testing.T) {
	const first = "\n    1: {consent: [1]}\n    2: {consent: [1]}\n    "
	for entry, want := range map[string]string{
		"1: {consent: [3]}":                "is already on line 5",
		"0: {consent: [1]}":                "from 1 to 65535",
		"65536: {consent: [1]}":            "from 1 to 65535",
		"03: {consent: [1]}":               "from 1 to 65535",
		"xandr: {consent: [1]}":            "invalid vendor id",
		"3: [1, 3]":                        "expected a mapping",
		"3: {purposes: [1]}":               "use one of consent, deleted, flexible,",
		"3: {consent: [12]}":               "from 1 to 11",
		"3: {consent: [1, 1]}":             "duplicate purpose",
		"3: {interest: [3]}":               "move it to consent",
		"3: {consent: [2], interest: [2]}": "both consent and interest list purpose 2",
		"3: {consent: [1], flexible: [2]}": "neither consent nor interest lists purpose 2",
		"3: {consent: [1], deleted: true}": "use the format 2026-05-28",
		"3: {deleted: 2026-02-30}":         "use the format 2026-05-28",
		"3: {consent: [1]} # \x01 control": "control characters",
	} {
		_, err := parseNewest(policyWithVendors(first + entry))
		invalid, ok := errors.AsType[*Error](err)
		if !ok || len(invalid.Faults) != 1 || !strings.Contains(invalid.Faults[0].Message, want) {
			t.Errorf("Parse(vendor entry %q) = %v, want one error containing %q",
				entry, err, want)
		} else if line := invalid.Faults[0].Line; line != 7 && want != "control characters" {
			t.Errorf("Parse(vendor entry %q) reported an error on line %d, want line 7",
				entry, line)
		}
	}
}

func TestOwnVendorInList(t *testing.T) {
	for entry, want := range map[string]string{
		"{consent: [1, 3, 4, 5]}":                   "",
		"{consent: [1, 3]}":                         "top-level tcf key for purpose 4",
		"{consent: [1, 3, 4], deleted: 2026-05-28}": "is deleted",
	} {
		p, err := parseNewest(policyWithVendors("\n    755: " + entry))
		if err != nil {
			t.Fatal(err)
		}
		got := fmt.Sprint(p.Warnings)
		if (want == "") != (len(p.Warnings) == 0) || !strings.Contains(got, want) {
			t.Errorf("Parse(vendor entry %s).Warnings = %s, want %q", entry, got, want)
		}
	}
}

// checkAbridged fails the test if the fast path for vendor entries gives a different result than
// the full parser. It reports whether the fast path was used.
func checkAbridged(t interface{ Fatalf(string, ...any) }, document []byte) bool {
	fast, ok := parseAbridged(document, version.NewestRules, emptyTable{})
	if !ok {
		return false
	}

	whole := newParser(version.NewestRules, emptyTable{})
	whole.parse(document)
	if len(whole.Faults) > 0 || !reflect.DeepEqual(fast.policy, whole.policy) ||
		!reflect.DeepEqual(fast.warnings, whole.warnings) {
		t.Fatalf("parseAbridged() differs from the full parser (errors: %v), want the same "+
			"result; document:\n%s", whole.Faults, document)
	}
	return true
}

func TestAbridgedVendorsEqualYAML(t *testing.T) {
	values := []string{
		"{consent: [1, 3]}", "{consent: [1], interest: [2, 7], flexible: [7]} # A, \"Inc.\" }",
		"{interest: [2], deleted: 2026-05-28}\r", "{}", "{consent: [3, 1]} #", "{ consent: [1] }",
		"{consent: [1, 2], flexible: [2], since: {1: 5, 2: 6}, flexible_since: {2: 7}}",
		"{since: {1: 5, 1: 6}}", "{since: {}}", "{since: {12: 1}}", "{since: {1: 65536}}",
	}
	// These lines move vendor entries into YAML strings or flow mappings, or make the document
	// invalid.
	others := []string{
		"", "# comment", "    # \u2028", "  vendors: {", "  }", "notes: |", "controller: |", "\tx",
		"controller: \"", "\"", "    7: {consent: [1]},", "      8: {consent: [1]}", "    9:",
		"    10: {interest: [1]}", "    11: {consent: [1]}#x", "    12: {consent: [1]} # \r",
	}

	taken := 0
	testrapid.Check(t, func(t *rapid.T) {
		for range 10 {
			var lines strings.Builder
			for range rapid.IntRange(0, 8).Draw(t, "lines") {
				if rapid.IntRange(0, 5).Draw(t, "kind") == 5 {
					lines.WriteString("\n" + rapid.SampledFrom(others).Draw(t, "other"))
					continue
				}
				fmt.Fprintf(&lines, "\n    %d: %s", rapid.IntRange(1, 800).Draw(t, "id"),
					rapid.SampledFrom(values).Draw(t, "value"))
			}
			if checkAbridged(t, policyWithVendors(lines.String())) {
				taken++
			}
		}
	})
	if taken == 0 {
		t.Error("parseAbridged() accepted no generated document, want at least one")
	}

	inText := policyWithVendors("\ncontroller: |\n    1: {consent: [1]}\n    2: {consent: [1]}")
	if _, err := parseNewest(inText); err != nil || checkAbridged(t, inText) {
		t.Errorf("Parse(vendor entries inside a string) = %v, want nil without using the "+
			"fast path", err)
	}
	if !checkAbridged(t, []byte(testads.PolicyWithVendors(0))) {
		t.Error("parseAbridged(generated vendor list) = false, want true")
	}
}

func FuzzAbridgedVendors(f *testing.F) {
	f.Add("\n    1: {consent: [1, 3], interest: [2], flexible: [2]} # A" +
		"\n    2: {deleted: 2026-05-28}")
	f.Add(" {\n    1: {consent: [1]}\n    2: {consent: [1]}\n  }")
	f.Fuzz(func(t *testing.T, vendors string) { checkAbridged(t, policyWithVendors(vendors)) })
}

// BenchmarkParseVendors measures parsing a policy with 1,500 vendors. The baseline is the YAML
// parser alone.
func BenchmarkParseVendors(b *testing.B) {
	document := []byte(testads.PolicyWithVendors(0))
	b.Run("yaml", func(b *testing.B) {
		for b.Loop() {
			newParser(version.NewestRules, emptyTable{}).parse(document)
		}
	})
	b.Run("policy", func(b *testing.B) {
		for b.Loop() {
			if _, err := parseNewest(document); err != nil {
				b.Fatal(err)
			}
		}
	})
}
