package main

import (
	"bytes"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/consentd/consentd/internal/test/testlong"
)

// TestShopDemo runs the demo with a few visitors. It fails if a page doesn't match the visitor's
// consent.
func TestShopDemo(t *testing.T) {
	testlong.Skip(t)
	programs := t.TempDir()
	o := options{
		consentd: filepath.Join(programs, "consentd"), shop: filepath.Join(programs, "recommender"),
		policy: "../../shop/policy.yaml", visitors: 20, withdrawals: 3,
	}
	build(t, o.consentd, "../../../cmd/consentd")
	build(t, o.shop, "..")
	scratch, err := os.MkdirTemp("", "a demo") // Unix socket paths must be short
	if err != nil {
		t.Fatal(err)
	}
	defer os.RemoveAll(scratch)
	t.Setenv("TMPDIR", scratch)
	t.Setenv("CONSENTD_CALLERS", "none") // the demo must ignore this setting

	var out bytes.Buffer
	if err := run(t.Context(), o, &out); err != nil {
		t.Fatalf("run() = %v, want nil; output:\n%s", err, out.String())
	}
	if left, err := os.ReadDir(scratch); err != nil || len(left) > 0 {
		t.Errorf("ReadDir(TMPDIR) after the demo = %v, %v, want no files", left, err)
	}
	lines := strings.Split(out.String(), "\n")
	first := len(lines)
	for i, line := range lines {
		if strings.Contains(line, "GET /") {
			first = min(first, i)
		}
		if utf8.RuneCountInString(line) > 80 {
			t.Errorf("output line %d is longer than 80 columns: %s", i+1, line)
		}
	}
	// In a terminal, the demo's output follows three lines from building consentd.
	if first >= 7 || len(lines) > 40 {
		t.Errorf("first response is on line %d of %d, want it within the first 7 of at most 40 "+
			"lines:\n%s", first+1, len(lines), out.String())
	}
}

func build(t *testing.T, to, program string) {
	t.Helper()
	out, err := exec.CommandContext(
		t.Context(), "go", "build", "-buildvcs=false", "-ldflags=-s -w", "-o", to,
		program,
	).CombinedOutput()
	if err != nil {
		t.Fatalf("failed to build %s: %v\n%s", program, err, out)
	}
}

func TestWrongPagesAreFound(t *testing.T) {
	for _, test := range []struct {
		name            string
		title, ad       string
		reasons         []string
		expected, error string
	}{
		{"personalized", "recommended for you", "personalized", []string{agreed, agreed}, agreed, ""},
		{"bestsellers", "bestsellers", "contextual", []string{"REFUSED", "REFUSED"}, "REFUSED", ""},
		{"without a check", "bestsellers", "contextual", nil, "", ""},
		{
			"the opt-out hasn't arrived yet", "recommended for you", "personalized",
			[]string{agreed, agreed}, "REFUSED", "wrong page for anna",
		},
		{
			"a personalized ad despite the opt-out", "bestsellers", "personalized",
			[]string{"REFUSED", "REFUSED"}, "REFUSED", "wrong page for anna",
		},
		{
			"one opt-out of two", "bestsellers", "contextual", []string{"REFUSED", agreed},
			"REFUSED", "wrong page for anna",
		},
	} {
		t.Run(test.name, func(t *testing.T) {
			p := page{Title: test.title, Products: []string{"mugs"}, Reasons: test.reasons}
			p.Ad.Kind = test.ad
			err := p.verify("anna", test.expected)
			if (err == nil) != (test.error == "") ||
				err != nil && !strings.Contains(err.Error(), test.error) {
				t.Errorf("verify() = %v, want error text %q", err, test.error)
			}
		})
	}
}
