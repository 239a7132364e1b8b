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

// TestDemo runs the demo with few people. It fails if bidders get what somebody doesn't allow.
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
		t.Fatalf("%v\n%s", err, out.String())
	}
	for i := range answers {
		if !strings.Contains(out.String(), answers[i].words) {
			t.Errorf("the report has no row for %q:\n%s", answers[i].words, out.String())
		}
	}
	// Somebody who agreed to measurement only gets a reason for each. On a busy machine, some
	// requests have NO_ANSWER beside it.
	reasons := regexp.MustCompile(`measurement only .*\bSIGNAL_REFUSED\b.*\bCONSENT\b`)
	if !reasons.Match(out.Bytes()) {
		t.Errorf("the report lacks a reason for each permission:\n%s", out.String())
	}

	// No bidder gets any kind of personal data unless the string allows the ad server too.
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
		t.Fatalf("%s can't be built: %v\n%s", program, err, out)
	}
}
