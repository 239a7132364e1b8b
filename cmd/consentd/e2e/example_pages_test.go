package e2e

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/testexec"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/internal/test/testnet"
	"github.com/consentd/consentd/internal/test/testrace"
)

// TestShopReadme runs the import commands in examples/shop/README.md. The README's tables are
// tested in package lists.
func TestShopReadme(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	replica := clitest.Plain.Replica(t, filepath.Join(t.TempDir(), "data"))
	folder := t.TempDir()
	if err := os.CopyFS(folder, os.DirFS("../../../examples/shop")); err != nil {
		t.Fatal(err)
	}

	// Tolerate exit code 1. The example lists have invalid rows that may contain opt-outs, which
	// makes import exit with 1.
	script := "trap '[ $? = 1 ] || exit' ERR\n" +
		strings.Join(pageBlocks(t, "examples/shop/README.md", "consentd "), "") +
		"consentd check helga.stein@example.org newsletter/phone\n" +
		"consentd check gerd.pfeiffer@example.org newsletter/email --similar-goods\n"
	out, err := runScript(t, folder, script, "CONSENTD_ADDR="+replica.Addr)
	if err != nil {
		t.Fatalf("commands from examples/shop/README.md failed: %v\n%s", err, out)
	}
	wantInOrder(t, out, "kunden.csv", "fair-2017.csv", "calls.ndjson", "ALLOW", "EXISTING_CUSTOMER")
}

// TestRecommenderReadme runs the manual walkthrough in examples/recommender/README.md.
func TestRecommenderReadme(t *testing.T) {
	testrace.Skip(t)
	t.Parallel()
	lookRuntime(t, "curl")
	const page = "examples/recommender/README.md"
	folder, replica, shop := t.TempDir(), testnet.FreeAddress(t), testnet.FreeAddress(t)

	// Build the shop first, because killing "go run" wouldn't kill its child process.
	script := "trap 'kill $(jobs -p); wait' EXIT\nset -e\n" +
		"go build -C '" + checkout(t) + "' -o \"$PWD/shop\" ./examples/recommender\n" +
		strings.ReplaceAll(pageBlocks(t, page, "go run")[0], "\n", " &\n") +
		"until curl -s -b visitor=ben " + shop + " | grep -q NO_CONSENT; do\n" +
		"kill -0 %1; kill -0 %2; sleep 0.1; done\n" +
		pageBlocks(t, page, "curl")[0]
	script = strings.NewReplacer(
		"bin/consentd", "consentd", "go run ./examples/recommender", "./shop --timeout 30s",
		"examples/shop/", checkout(t)+"/examples/shop/",
		"127.0.0.1:7433", replica, "127.0.0.1:8080", shop,
	).Replace(script)

	out, err := runScript(t, folder, script)
	if err != nil {
		t.Fatalf("commands from %s failed: %v\n%s", page, err, out)
	}
	wantInOrder(t, out, "bestsellers", `"NO_CONSENT"`, "recommended for you", `"CONSENT"`)
}

// TestClientsReadme runs the setup command in examples/clients/README.md, which records the consent
// that the example programs need. TestJavaClient and TestNodeClient run the programs.
func TestClientsReadme(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	replica := clitest.Plain.Replica(t, filepath.Join(t.TempDir(), "data"))
	grant := pageBlocks(t, "examples/clients/README.md", "record grant")[0]

	out, err := runScript(t, t.TempDir(), "set -e\n"+strings.TrimPrefix(grant, "bin/")+
		"consentd check anna@example.com recommendations/web", "CONSENTD_ADDR="+replica.Addr)
	if err != nil {
		t.Errorf("commands from examples/clients/README.md failed: %v\n%s", err, out)
	}
}

// TestDemoScripts runs the scripts behind "make demo-lists" and "make demo-cluster". The scripts
// fail on any unexpected result.
func TestDemoScripts(t *testing.T) {
	testrace.Skip(t)
	testlong.SkipUnlessFull(t)
	t.Parallel()
	for _, demo := range []string{"shop", "cluster"} {
		t.Run(demo, func(t *testing.T) {
			t.Parallel()
			path := filepath.Join(checkout(t), "examples", demo, "demo.sh")
			text, err := os.ReadFile(path)
			if err != nil {
				t.Fatal(err)
			}

			// Tests can't reserve a range of ports, so the script gets a list of free addresses.
			script := "free=("
			for range 15 {
				script += testnet.FreeAddress(t) + " "
			}
			script += ")\n" + regexp.MustCompile(`127\.0\.0\.1:\$\(\(port \+ (.*)\)\)`).
				ReplaceAllString(string(text), "$${free[$1]}")

			program := clitest.Plain.Command(t)
			shell := testexec.CommandContext(t.Context(), "bash", "-c", script, path)
			shell.Env = append(slices.Clip(program.Env), "CONSENTD="+program.Path)
			if out, err := shell.CombinedOutput(); err != nil {
				t.Errorf("%s failed: %v\n%s", path, err, out)
			}
		})
	}
}

// wantInOrder fails the test unless output contains the given strings in order.
func wantInOrder(t *testing.T, output string, wants ...string) {
	t.Helper()
	rest := output
	for _, want := range wants {
		var found bool
		if _, rest, found = strings.Cut(rest, want); !found {
			t.Fatalf("output does not contain %q in the expected order:\n%s", want, output)
		}
	}
}
