package policy_test

import (
	"flag"

	"github.com/consentd/consentd/internal/rules"

	"errors"
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/consentd/consentd/internal/lib/yamldoc"
	"github.com/consentd/consentd/internal/rules/policy"
	"github.com/google/go-cmp/cmp"
)

var update = flag.Bool("update", false, "rewrite testdata/policy_faults.txt")

// longList matches the list of all valid keys in an error message.
var longList = regexp.MustCompile(`use one of ([a-z0-9_]+, ){12,}[a-z0-9_]+`)

// TestPolicyFaults reads invalid policies and their expected errors from a golden file. Each policy
// follows a "=== name" line, and its errors follow "==>". The -update flag rewrites the expected
// errors.
func TestPolicyFaults(t *testing.T) {
	const path = "testdata/policy_faults.txt"
	file, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	header, body, _ := strings.Cut(string(file), "\n=== ")
	cases := strings.Split(body, "\n=== ")
	for i, c := range cases {
		name, rest, _ := strings.Cut(c, "\n")
		document, want, found := strings.Cut("\n"+rest, "\n==>\n")
		if !found {
			t.Fatalf("test case %q is missing its ==> section with the expected errors", name)
		}
		t.Run(name, func(t *testing.T) {
			got := strings.Join(faultsOf(t, strings.TrimPrefix(document+"\n", "\n")), "\n")
			got = longList.ReplaceAllString(got, "use one of them all")
			if *update {
				cases[i] = strings.TrimSuffix(c, want) + got + "\n"
			} else if diff := cmp.Diff(strings.TrimSpace(want), got); diff != "" {
				t.Errorf("ParsePolicy() errors mismatch (-want +got):\n%s", diff)
			}
		})
	}

	if *update {
		updated := header + "\n=== " + strings.Join(cases, "\n=== ")
		if err := os.WriteFile(path, []byte(updated), 0o600); err != nil {
			t.Fatal(err)
		}
	}
}

// faultsOf parses an invalid policy document and returns its error messages.
func faultsOf(t *testing.T, document string) []string {
	t.Helper()
	p, err := rules.ParsePolicy([]byte(document))
	var bad *policy.Error
	if p != nil || !errors.As(err, &bad) {
		t.Fatalf("ParsePolicy() error = %v, want a *policy.Error and a nil policy", err)
	}
	lines := make([]string, len(bad.Faults))
	for i, f := range bad.Faults {
		lines[i] = f.String()
	}
	if want := "invalid policy\n" + strings.Join(lines, "\n"); err.Error() != want {
		t.Errorf("Error() = %q, want %q", err, want)
	}
	return lines
}

// TestPolicyLimits covers invalid documents that are too large for the golden file.
func TestPolicyLimits(t *testing.T) {
	const one = "purposes: {a: {bases: [consent]}}\n"
	var many, wrong strings.Builder
	many.WriteString("purposes:\n")
	wrong.WriteString("purposes:\n")
	for i := range 4097 {
		fmt.Fprintf(&many, "  p%d: {bases: [consent]}\n", i)
		fmt.Fprintf(&wrong, "  p%d: {bases: [consnt]}\n", i)
	}
	tests := []struct {
		name, document, last string
		faults               int
	}{
		{"too large", one + "#" + strings.Repeat("x", 1<<20),
			"line 1: the document has 1048611 bytes, but the limit is 1048576: split it across " +
				"several tenants, or shorten its texts", 1},
		{"too many permissions", many.String(), "line 2: purposes: there are 4097 permissions, " +
			"but the limit is 4096: split them across several tenants", 1},
		{"too many faults", wrong.String(), "line 100: 3998 more errors not shown: fix these first",
			yamldoc.MaxFaults + 1},
		{"a long text", "purposes:\n  a: {bases: [legal_obligation], statute: " +
			strings.Repeat("x", 1025) + "}", "line 2: purposes.a.statute: the value has 1025 " +
			"bytes, but the limit is 1024: shorten it", 1},
		{"a long name", "purposes:\n  " + strings.Repeat("x", 65) + ": {bases: [consent]}",
			`line 2: purposes."xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx...": ` +
				`the name "xxxxxxxxxxxxxxxxxxxx"... is too long: 65 bytes, but the limit is 64`, 1},
		{"no UTF-8", "purposes:\n  # \xff", "line 2: the document isn't UTF-8: save it as UTF-8",
			1},
		{"UTF-16", "\xff\xfep\x00", "line 1: the document isn't UTF-8: save it as UTF-8", 1},
		{"deeper than the library reads", strings.Repeat("[", 10_001),
			"line 1: invalid YAML near this line: exceeded max depth of 10000", 1},
		{"a bomb of aliases", "a: &a [x, x]\nb: &b [*a, *a]\nc: &c [*b, *b]\n",
			"line 3: unsupported YAML alias *b: replace it with the value", 7},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			got := faultsOf(t, test.document)
			if len(got) != test.faults || got[len(got)-1] != test.last {
				t.Errorf("ParsePolicy() returned %d errors ending with\n%s\nwant %d ending "+
					"with\n%s", len(got), got[len(got)-1], test.faults, test.last)
			}
		})
	}
}

var fence = regexp.MustCompile("(?ms)^```(yaml|yaml refused|text)\n(.*?)\n```$")

// TestPolicyDocument parses every example policy in the manual. Each invalid example must be
// followed by its error messages.
func TestPolicyDocument(t *testing.T) {
	examples := fence.FindAllStringSubmatch(
		policyPage(t, "policy.md")+policyPage(t, "policy-keys.md"), -1)
	read := 0
	for i, example := range examples {
		switch kind, text := example[1], example[2]; kind {
		case "yaml":
			read++
			if _, err := rules.ParsePolicy([]byte(text)); err != nil {
				t.Errorf("ParsePolicy(example from the manual) = %v, want nil; example:\n%s",
					err, text)
			}
		case "yaml refused":
			read++
			if i+1 == len(examples) || examples[i+1][1] != "text" {
				t.Fatalf("invalid example in the manual isn't followed by a text block with its "+
					"errors:\n%s", text)
			}
			if diff := cmp.Diff(strings.TrimSpace(examples[i+1][2]),
				strings.Join(faultsOf(t, text), "\n")); diff != "" {
				t.Errorf("ParsePolicy() errors mismatch (-want +got):\n%s", diff)
			}
		}
	}
	if read < 4 {
		t.Errorf("found %d example policies in the manual, want at least 4", read)
	}
}

func policyPage(t *testing.T, name string) string {
	t.Helper()
	text, err := os.ReadFile("../../../docs/" + name)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}
