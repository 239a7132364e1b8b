package policytestcmd_test

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"golang.org/x/text/encoding/unicode"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/cmd/internal/cli/root"
	"github.com/consentd/consentd/internal/lib/yamlfile"
	"github.com/consentd/consentd/internal/test/clitest"
)

func TestMain(m *testing.M) { clitest.Main(m, root.Main, root.Run) }

const policy = `notice: {current: 3, min_material: 3}
purposes:
  ads: {bases: [consent], profiling_for_marketing: true, gpc: objection, expires_after: 1y}
  offers:
    {bases: [consent], direct_marketing: true, double_opt_in: true, channels: {sms: },
     notice: {current: 7, min_material: 7}}
`

const (
	grant    = "{kind: GRANTED, scope: {permissions: [ads]}}"
	withdraw = "{kind: WITHDRAWN, scope: {permissions: [ads]}}"
)

// writeTests writes a policy and a test file, whose first test is on line 3.
func writeTests(t *testing.T, policy string, tests ...string) (path string) {
	t.Helper()
	text := "policy: policy.yaml\ntests:\n"
	for _, test := range tests {
		text += "- {name: a test, " + test + "}\n"
	}
	return writeBeside(t, policy, text)
}

func writeBeside(t *testing.T, policy, text string) (path string) {
	t.Helper()
	path = filepath.Join(filepath.Dir(clitest.WriteFile(t, "policy.yaml", policy)), "t.yaml")
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func wantOutput(t *testing.T, path string, code int, texts ...string) {
	t.Helper()
	got := clitest.Run(t, "policy", "test", path, "--addr", "127.0.0.1:1")
	for _, text := range texts {
		if got.Code != code || !strings.Contains(got.Stdout+got.Stderr, text) {
			t.Errorf("policy test = %+v, want exit code %d and %q", got, code, text)
		}
	}
}

func TestDefaults(t *testing.T) {
	const sms = "scope: {permissions: [offers/sms]}}"
	tests := []string{
		"events: [" + grant + "], expect: {ads: ALLOW CONSENT}",
		"expect: {ads: DENY NO_CONSENT}",
		"events: [" + grant + "," + withdraw + "], expect: {ads: DENY WITHDRAWN}",
		"events: [" + grant + "," + withdraw + "," + grant + "], expect: {ads: ALLOW}",
		"events: [{kind: erased}," + grant + "], expect: {ads: allow}",
		"events: [{kind: GRANTED, " + sms + ", {kind: CONFIRMED, " + sms + "], " +
			"expect: {offers/sms: ALLOW}",
		"events: [{kind: GRANTED, evidence: {notice_version: 3}, scope: {permissions: [ads]}}], " +
			"expect: {ads: DENY UNPROVEN}",
		"events: [" + grant + ", {kind: WITHDRAWN, subject: 007}], expect: {ads: DENY WITHDRAWN}",
		"events: [" + grant + ", {kind: WITHDRAWN, subject: 007}], check: {subject: 7}, " +
			"expect: {ads: ALLOW}",
		"events: [{kind: GRANTED, subject: b, scope: {permissions: [ads]}}], " +
			"check: {also_known_as: [b]}, expect: {ads: DENY NO_CONSENT}",
	}

	// Repeat the tests, so that they need two replicas, and events fall into the same millisecond.
	var repeated []string
	for range 11 {
		repeated = append(repeated, tests...)
	}
	wantOutput(t, writeTests(t, policy, repeated...), cli.ExitDone, "110 tests passed, 0 failed")
}

func TestAgoDatesAnAssumedSale(t *testing.T) {
	const customers = "purposes: {offers: {direct_marketing: true, bases: [existing_customer], " +
		"customer_for: 2y, channels: {email: }}}"
	const sale = "events: [{kind: ATTRIBUTES_SET, %s sale_day_assumed: true, attributes: " +
		"{relationship: CUSTOMER, address_from_sale: true, opt_out_notice_given: true}}], " +
		"check: {similar_goods: true}, expect: {offers/email: %s}"
	path := writeTests(t, customers, fmt.Sprintf(sale, "", "ALLOW"),
		fmt.Sprintf(sale, "ago: 1y,", "ALLOW"), fmt.Sprintf(sale, "ago: 3y,", "DENY"))
	wantOutput(t, path, cli.ExitDone, "3 tests passed")
}

func TestLoosenedPolicyFails(t *testing.T) {
	tests := []string{
		"events: [{kind: GRANTED, ago: 2y, scope: {permissions: [ads]}}], expect: {ads: DENY}",
		"events: [" + grant + "], check: {signals: {gpc: true}}, expect: {ads: DENY}",
		"events: [{kind: GRANTED, scope: {permissions: [offers/sms]}}], expect: {offers/sms: DENY}",
	}
	for i, change := range [][2]string{
		{", expires_after: 1y", ""},
		{"gpc: objection", "gpc: ignore"},
		{"double_opt_in: true,", ""},
	} {
		loosened := strings.Replace(policy, change[0], change[1], 1)
		wantOutput(t, writeTests(t, loosened, tests...), cli.ExitDenied,
			fmt.Sprintf("t.yaml:%d: FAIL: a test", 3+i), "got ALLOW CONSENT, want DENY",
			"Reason: CONSENT", "2 tests passed, 1 failed")
	}
}

func TestMistakesInATest(t *testing.T) {
	const denied = ", expect: {ads: DENY}"
	for _, tt := range [][2]string{
		{"event: []" + denied, "did you mean events"},
		{"expect: {}", "expects nothing"},
		{"events: []", "expects nothing"},
		{"expect: {ad: DENY}", `permission "ad"`},
		{"expect: {offers: DENY}", `permission "offers"`},
		{"expect: {ads: DENY EXPIRD}", "unknown reason"},
		{"expect: {ads: false}", "expected ALLOW or DENY"},
		{"expect: {ads: ALLOW, ads: DENY}", "remove the duplicate"},
		{"check: {signals: {gcp: true}}" + denied, "unknown key"},
		{"check: {signals: }" + denied, "expected a mapping"},
		{"check: {tenant: other}" + denied, "unknown key"},
		{"check: {subject: undefined}" + denied, "subject"},
		{"events: [{kind: GRANT}]" + denied, "must be one of GRANTED"},
		{"events: [{kind: GRANTED}]" + denied, "scope"},
		{"events: [{kind: GRANTED, scope: {permissions: [ad]}}]" + denied, `declare "ad"`},
		{"events: [{kind: WITHDRAWN, scope: {channels: [smss]}}]" + denied, `channel "smss"`},
		{"events: [{kind: ERASED, ago: 3 days}]" + denied, "expected a duration"},
		{"events: [{kind: ERASED, ago: 1d, occurred_at: 2026-01-01T00:00:00Z}]" + denied, "combined"},
		{"events: [{kind: ERASED, subject: a}, {kind: ERASED, subject: b}]" + denied, "several"},
		{"events: [{kind: ERASED, subject: anna}], check: {subject: ana}" + denied, `about "ana"`},
		{"events: [{kind: ERASED, occurred_at: 2262-01-01T00:00:00Z}]" + denied, "future"},
		{"events: [{kind: ERASED, ago: 99y}]" + denied, "before 1980"},
	} {
		path := writeTests(t, policy, "expect: {ads: ALLOW}", tt[0])
		wantOutput(t, path, cli.ExitUsage, "t.yaml:4: tests[1]", tt[1])
	}
}

func TestMistakesInAFile(t *testing.T) {
	const tests = "tests: [{name: a, expect: {ads: DENY}}]\n"
	for _, tt := range [][2]string{
		{"", "t.yaml:1: this file has no tests"},
		{"policy: policy.yaml\ntests: []", "no tests"},
		{tests, "missing key policy"},
		{tests + "policy: other.yaml", "t.yaml:2: policy:"},
		{tests + "policy: t.yaml", "t.yaml is invalid"},
		{strings.Repeat("#", yamlfile.MaxBytes+1), "1 MiB"},
	} {
		wantOutput(t, writeBeside(t, policy, tt[0]), cli.ExitUsage, tt[1])
	}
	wantOutput(t, "missing.yaml", cli.ExitUsage, "missing.yaml")
}

func TestJSONAndUntestedPermissions(t *testing.T) {
	path := writeTests(t, policy, "expect: {ads: DENY EXPIRED}")
	wantOutput(t, path, cli.ExitDenied, "policy.yaml: offers/sms\n")

	policyPath := filepath.Join(filepath.Dir(path), "policy.yaml")
	second := clitest.WriteFile(t, "second.yaml",
		fmt.Sprintf("policy: %q\ntests: [{name: b, expect: {offers/sms: DENY}}]", policyPath))
	var got struct {
		Passed, Failed int
		Tests          []struct {
			Failures []struct{ Line, Got, Want any }
		}
		Untested map[string][]string
	}
	output := clitest.Run(t, "policy", "test", path, second, "-o", "json").Stdout
	err := json.Unmarshal([]byte(output), &got)
	want := "{1 1 [{[{3 DENY NO_CONSENT DENY EXPIRED}]} {[]}] map[" + policyPath + ":[]]}"
	if err != nil || fmt.Sprint(got) != want {
		t.Errorf("policy test -o json = %v, %v, want %s", got, err, want)
	}
}

// TestManual runs the test file of policy.md against the page's first policy.
func TestManual(t *testing.T) {
	page, err := os.ReadFile("../../../../docs/policy.md")
	if err != nil {
		t.Fatal(err)
	}
	block := func(start string) string {
		return string(regexp.MustCompile("(?s)```yaml[ a-z]*\n(" + start + ".*?)```").FindSubmatch(page)[1])
	}
	wantOutput(t, writeBeside(t, block("purposes:"), block("policy:")), cli.ExitDone, "2 tests")
}

// TestFilesFromPowerShell reads UTF-16 with capitalized booleans, in each local policy command.
func TestFilesFromPowerShell(t *testing.T) {
	save := func(text string) string {
		encoder := unicode.UTF16(unicode.LittleEndian, unicode.UseBOM).NewEncoder()
		text = strings.NewReplacer("true", "True", "\n", "\r\n").Replace(text)
		encoded, err := encoder.String(text)
		if err != nil {
			t.Fatal(err)
		}
		return encoded
	}
	path := writeBeside(t, save(policy), save("policy: policy.yaml\ntests:\n"+
		"- {name: a test, check: {similar_goods: true}, expect: {ads: DENY}}\n"))
	wantOutput(t, path, cli.ExitDone, "")

	got := clitest.Run(t, "policy", "validate", filepath.Join(filepath.Dir(path), "policy.yaml"))
	if got.Code != cli.ExitDone {
		t.Errorf("policy validate = %+v, want success", got)
	}
}
