package policycmd

import (
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/internal/test/clitest"
)

const (
	vendorList = `{"gvlSpecificationVersion": 3, "vendorListVersion": 170, "vendors": {
		"12": {"id": 12, "name": "Twelve", "purposes": [1, 3, 4], "legIntPurposes": [2]},
		"32": {"id": 32, "name": "Gone", "purposes": [1], "deletedDate": "2026-05-28T00:00:00Z"}}}`

	policyForVendors = `tcf:
  publisher: true
  vendors:
    7: {consent: [1]}
    32: {consent: [1]}
purposes: {ads: {bases: [consent], tcf: [1, 3, 4]}}
`
	changedVendors = `- 7: {consent: [1]}
+ 12: {consent: [1, 3, 4], interest: [2]} # Twelve
- 32: {consent: [1]} # Gone
+ 32: {consent: [1], deleted: 2026-05-28} # Gone
1 added, 1 changed, 1 removed (source: version 170 of the list)
`
)

func readFile(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

func TestPolicyVendors(t *testing.T) {
	list := clitest.WriteFile(t, "vendor-list.json", vendorList)
	policy := clitest.WriteFile(t, "policy.yaml", policyForVendors)
	if err := os.Chmod(policy, 0o400); err != nil {
		t.Fatal(err)
	}

	dry := clitest.Run(t, "policy", "vendors", policy, list, "--dry-run")
	if !strings.HasPrefix(dry.Stdout, changedVendors) || readFile(t, policy) != policyForVendors {
		t.Errorf("policy vendors --dry-run = %+v, want the diff printed and the file unchanged",
			dry)
	}

	piped := clitest.Call{
		Args: []string{"policy", "vendors", "-", list}, Stdin: policyForVendors,
	}.Run(t)
	written := clitest.Run(t, "policy", "vendors", policy, list)
	if written.Code != cli.ExitDone || !strings.HasPrefix(written.Stdout, changedVendors) {
		t.Errorf("policy vendors = %+v, want success and the vendor diff", written)
	}
	if text := readFile(t, policy); text == policyForVendors || piped.Stdout != text ||
		!strings.HasPrefix(piped.Stderr, changedVendors) {
		t.Errorf("policy file = %q, piped result = %+v, want the same updated policy in both",
			text, piped)
	}
	info, err := os.Stat(policy)
	if err != nil || (info.Mode().Perm() != 0o400 && runtime.GOOS != "windows") {
		t.Errorf("Stat(policy) = %v, %v, want mode 0400 preserved", info, err)
	}

	if again := clitest.Run(t, "policy", "vendors", policy, list); !strings.HasPrefix(again.Stdout,
		"already up to date") {
		t.Errorf("second policy vendors = %+v, want \"already up to date\"", again)
	}
}

func TestPolicyVendorsByName(t *testing.T) {
	list := clitest.WriteFile(t, "vendor-list.json", vendorList)
	policy := clitest.WriteFile(t, "policy.yaml", policyForVendors)

	named := clitest.Run(t, "policy", "vendors", policy, list, "--vendor", "12", "-o", "json")
	out := clitest.Decode[vendorsOutput](t, named.Stdout)
	want := []vendorChangeOutput{{
		Vendor: 12, Name: "Twelve", Change: "added",
		After: &registrationOutput{Consent: []int{1, 3, 4}, Interest: []int{2}, Flexible: []int{}},
	}}
	if diff := cmp.Diff(want, out.Changes); diff != "" || out.Vendors != 3 {
		t.Errorf("got %d vendors, want 3; changes mismatch (-want +got):\n%s", out.Vendors, diff)
	}
	if !strings.Contains(named.Stderr, "2 vendors not selected with --vendor") {
		t.Errorf("policy vendors --vendor 12 stderr = %q, want a warning about 2 outdated vendors",
			named.Stderr)
	}

	listed := clitest.Run(t, "policy", "vendors", policy, list, "--listed")
	if !strings.Contains(listed.Stdout, "0 added, 1 changed, 1 removed") || listed.Stderr != "" {
		t.Errorf("policy vendors --listed = %+v, want 0 added, 1 changed, 1 removed and no warning",
			listed)
	}
}

func TestPolicyVendorsErrors(t *testing.T) {
	list := clitest.WriteFile(t, "vendor-list.json", vendorList)
	policy := clitest.WriteFile(t, "policy.yaml", policyForVendors)
	noTCF := clitest.WriteFile(t, "plain.yaml", "purposes: {ads: {bases: [consent]}}")
	noVendors := clitest.WriteFile(t, "own.yaml",
		"tcf: {publisher: true}\npurposes: {a: {bases: [consent]}}")

	for want, args := range map[string][]string{
		"Pass the policy first":  {list, policy},
		"download https://":      {policy, filepath.Join(t.TempDir(), "missing.json")},
		"add it with your own":   {noTCF, list},
		"vendor 13 not found":    {policy, list, "--vendor", "12,13"},
		"lists no vendors yet":   {noVendors, list, "--listed"},
		"only one of the two":    {"-", "-"},
		"policy_faulty.yaml:6: ": {"../../../consentd/e2e/testdata/policy_faulty.yaml", list},
	} {
		got := clitest.Run(t, append([]string{"policy", "vendors"}, args...)...)
		if got.Code == cli.ExitDone || !strings.Contains(got.Stderr, want) {
			t.Errorf("policy vendors %q = %+v, want an error containing %q", args, got, want)
		}
	}
	if readFile(t, policy) != policyForVendors {
		t.Error("a failed command changed the policy")
	}
}
