package main

import (
	"bytes"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/consentd/consentd/internal/test/testlong"
)

// TestDemo runs the demo with a small population. It fails if a bidder receives data that a person
// hasn't allowed.
func TestDemo(t *testing.T) {
	testlong.Skip(t)
	dir := t.TempDir()
	o := options{
		consentd: filepath.Join(dir, "consentd"), adserver: filepath.Join(dir, "adserver"),
		policy: "../policy.yaml", requests: 600, people: 200, seed: 1,
	}
	build(t, "../../..", o.consentd, "./cmd/consentd")
	build(t, "..", o.adserver, ".")
	var out bytes.Buffer
	if err := run(t.Context(), o, &out); err != nil {
		t.Fatalf("run() = %v, want nil; output:\n%s", err, out.String())
	}
	for i := range answers {
		if !strings.Contains(out.String(), answers[i].words) {
			t.Errorf("the report has no row for %q:\n%s", answers[i].words, out.String())
		}
	}
	// The "measurement only" row must show a separate reason for each permission. On a busy
	// machine, it may also show NO_ANSWER.
	reasons := regexp.MustCompile(`measurement only .*\bSIGNAL_REFUSED\b.*\bCONSENT\b`)
	if !reasons.Match(out.Bytes()) {
		t.Errorf("report doesn't show SIGNAL_REFUSED and CONSENT in the \"measurement only\" "+
			"row:\n%s", out.String())
	}

	// Bidders get no personal data unless the consent string also allows the ad server itself.
	for _, row := range []string{
		`accepted the bidders, not the ad server +[1-9]\d*( +0){4} .*\bSIGNAL_REFUSED\b`,
		`accepted, but the ad server wasn't listed +[1-9]\d*( +0){4} .*\bSIGNAL_INVALID\b`,
	} {
		if !regexp.MustCompile(row).Match(out.Bytes()) {
			t.Errorf("the report has no row that matches %s:\n%s", row, out.String())
		}
	}
}

func build(t *testing.T, module, to, program string) {
	t.Helper()
	out, err := exec.CommandContext(
		t.Context(), "go", "-C", module, "build", "-buildvcs=false",
		"-ldflags=-s -w", "-o", to, program,
	).CombinedOutput()
	if err != nil {
		t.Fatalf("failed to build %s: %v\n%s", program, err, out)
	}
}
