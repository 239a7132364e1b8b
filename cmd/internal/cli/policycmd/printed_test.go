package policycmd

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"strings"
	"testing"

	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/policy"
	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/testlong"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/google/go-cmp/cmp"
)

const checkout = "../../../.."

// The forms in which the checkout prints a policy. The first group is the document.
var (
	echoedPolicy = regexp.MustCompile(`echo '(purposes:[^']*)'`)
	fencedPolicy = regexp.MustCompile("(?s)```yaml\n([^`]*purposes:[^`]*)```")
	filePolicy   = regexp.MustCompile(`(?s)\A((?:.*\n)?purposes:.*)`)
	rawPolicy    = regexp.MustCompile("`((?:[^`]*\n)?purposes:[^`]*)`")
	quotedPolicy = regexp.MustCompile(`"(purposes: [^"]*)"`)

	// anyPolicy matches the start of a policy's purposes in any form.
	anyPolicy = regexp.MustCompile(`purposes:[\s"\\{]+\w+: *[{\n]`)
	// goParameter matches a duration that a benchmark inserts into its policy.
	goParameter = regexp.MustCompile("` \\+ \\w+ \\+ `|%\\[\\d\\]dd")
)

// policyForms returns the forms in which a file may hold a policy that users see.
func policyForms(path string) []*regexp.Regexp {
	isProgram := strings.HasSuffix(path, ".go") && !strings.HasSuffix(path, "_test.go")
	isExample := strings.HasPrefix(path, "examples/") || strings.HasPrefix(path, "deploy/")
	switch extension := filepath.Ext(path); {
	case path == "CHANGELOG.md": // it quotes the policies of earlier releases
		return nil
	case path == "internal/rules/policy/example_test.go": // its policy is invalid on purpose
		return nil
	case extension == ".md", isExample && extension == ".sh":
		return []*regexp.Regexp{echoedPolicy, fencedPolicy}
	case isExample && extension == ".yaml":
		return []*regexp.Regexp{filePolicy}
	case strings.HasSuffix(path, "example_test.go"), isProgram && (isExample || isBenchmark(path)):
		return []*regexp.Regexp{rawPolicy, quotedPolicy}
	}
	return nil
}

func isBenchmark(path string) bool { return strings.HasPrefix(path, "bench/") }

// printedPolicies returns the policies of all pages, examples and benchmarks, by path.
func printedPolicies(t *testing.T) map[string][]string {
	t.Helper()
	found := map[string][]string{}
	files := os.DirFS(checkout)
	err := fs.WalkDir(files, ".", func(path string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		switch entry.Name() {
		case "testdata", "node_modules", "vendor", "dist":
			return fs.SkipDir
		}
		forms := policyForms(path)
		if forms == nil {
			return nil
		}

		content, err := fs.ReadFile(files, path)
		text := goParameter.ReplaceAllString(string(content), "13mo")
		for _, form := range forms {
			for _, match := range form.FindAllStringSubmatch(text, -1) {
				found[path] = append(found[path], match[1])
			}
			text = form.ReplaceAllString(text, "")
		}
		if missed := anyPolicy.FindString(text); missed != "" {
			t.Errorf("%s has a policy in an unknown form at %q: see policyForms", path, missed)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return found
}

// TestPrintedPoliciesAreSafeToCopy checks that no policy of a page, template, example or benchmark
// causes a warning, and that opt-outs stop its recommendations, ads and newsletters.
func TestPrintedPoliciesAreSafeToCopy(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	addr := startDevServer(t)

	policies := printedPolicies(t)
	for _, path := range []string{
		"docs/ads.md", "examples/shop/policy.yaml", "internal/rules/example_test.go",
		"bench/steady/publisher.go",
	} {
		if policies[path] == nil {
			t.Errorf("printedPolicies() found no policy in %s", path)
		}
	}
	for _, shipped := range shippedPolicies {
		document := shipped.document(t, addr)
		policies[shipped.name] = []string{document, uncomment(document)}
	}

	tenants := 0
	for source, documents := range policies {
		for _, document := range documents {
			tenants++
			t.Run(source, func(t *testing.T) {
				file := clitest.WriteFile(t, "policy.yaml", document)
				got := clitest.Run(t, "policy", "validate", file)
				if got.Code != 0 || got.Stderr != "" {
					t.Errorf("policy validate = %+v, want success without a warning", got)
				}
				if !isBenchmark(source) {
					tn := newTenant(t, addr, fmt.Sprint("t", tenants), document)
					testOptOutsDeny(t, tn, document)
				}
			})
		}
	}
}

var (
	profilingPurpose = regexp.MustCompile(`recommend|personaliz|^ads?$`)
	reasonedIgnore   = regexp.MustCompile(`gpc: ignore.*# \S`)
)

// testOptOutsDeny identifies marketing by the name of its purpose, because the policy's keys are
// under test.
func testOptOutsDeny(t *testing.T, tn *tenant, document string) {
	t.Helper()
	for _, p := range mustParse(t, document).Permissions {
		isProfiling := profilingPurpose.MatchString(p.Purpose)
		if !isProfiling && !strings.Contains(p.Purpose, "newsletter") {
			continue
		}

		optOuts := []string{"withdraw %s " + p.Name, "object %s --marketing --all", "suppress %s"}
		if isProfiling {
			optOuts = append(optOuts, "object %s objection=profiling --all")
		}
		for _, optOut := range optOuts {
			subject := tn.newAllowedPerson(t, p.Name, profiling)
			command := "record " + fmt.Sprintf(optOut, subject)
			tn.must(t, command)
			if answer := tn.check(t, subject, p.Name, nil); isAllowed(answer) {
				t.Errorf("Check(%s) after %q = %v, want DENY", p.Name, command, answer)
			}
		}

		ignoresGPC := !p.HonoursGPC && reasonedIgnore.MatchString(document)
		if isProfiling && !ignoresGPC {
			subject := tn.newAllowedPerson(t, p.Name, profiling)
			answer := tn.check(t, subject, p.Name, &consentv1.Signals{Gpc: true})
			if isAllowed(answer) {
				t.Errorf("Check(%s) with GPC = %v, want DENY", p.Name, answer)
			}
		}
	}
}

// TestStarterPolicy checks that the quickstart shows the template that the guides use, and that an
// application which was tested against serve --dev gets the same decisions from it.
func TestStarterPolicy(t *testing.T) {
	t.Parallel()
	starter := clitest.Run(t, "policy", "template", "--for", "quickstart").Stdout
	if diff := cmp.Diff([]string{starter}, printedPolicies(t)["docs/quickstart.md"]); diff != "" {
		t.Errorf("the quickstart's policies mismatch (-template +page):\n%s", diff)
	}

	dev := mustParse(t, clitest.Must(t, startDevServer(t), "policy", "show"))
	for _, got := range mustParse(t, starter).Permissions {
		if want := dev.Permission(got.Name); !reflect.DeepEqual(&got, want) {
			t.Errorf("starter permission = %+v, want that of serve --dev: %+v", got, want)
		}
	}
}

func mustParse(t *testing.T, document string) *policy.Policy {
	t.Helper()
	pol, err := rules.ParsePolicy([]byte(document))
	if err != nil {
		t.Fatalf("ParsePolicy(): %v\n%s", err, document)
	}
	return pol
}
