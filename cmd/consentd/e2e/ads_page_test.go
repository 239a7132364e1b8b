package e2e

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/testexec"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/internal/test/testnet"
	"github.com/consentd/consentd/internal/test/testtcf"
	"github.com/consentd/consentd/tcf"
)

// TestAdsPage runs each command in docs/ads.md and compares the answers with its text blocks.
// TestReplicaPoolOfAdsPage covers the last section, which needs a cluster.
func TestAdsPage(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	text := adsPageOfToday(t)

	program, folder := clitest.Plain.Command(t), t.TempDir()
	if err := os.Symlink(program.Path, filepath.Join(folder, "consentd")); err != nil {
		t.Fatal(err)
	}

	// Start a separate server, because the documented command uses fixed ports.
	policy := regexp.MustCompile("(?s)```yaml\n(.*?)```").FindStringSubmatch(text)[1]
	writeAdsFiles(t, folder, policy)
	httpAddr := testnet.FreeAddress(t)
	addr := clitest.StartServer(t, "--policy", clitest.WriteFile(t, "policy.yaml", policy),
		"--http-listen", httpAddr)
	text = strings.ReplaceAll(text, "127.0.0.1:7436", httpAddr)
	env := append(slices.Clip(program.Env), "CONSENTD_ADDR="+addr)

	_, examples, _ := strings.Cut(text, "\n## TCF consent strings")
	examples, _, _ = strings.Cut(examples, "\n## Deploy an ad server")
	commands := regexp.MustCompile(`(?m)^    \S.*(\n        .*)*`).FindAllString(examples, -1)
	var got []string
	for _, command := range commands {
		command = strings.TrimSpace(command)
		if name, _, _ := strings.Cut(command, "="); name == "YES" || name == "NO" {
			env = append(env, command)
			continue
		}
		if strings.HasSuffix(command, "/vendor-list.json") {
			continue // The test provides its own vendor list.
		}

		shell := testexec.CommandContext(t.Context(), "bash", "-c", "PATH=$PWD:$PATH; "+command)
		shell.Dir, shell.Env = folder, env
		var messages strings.Builder
		shell.Stderr = &messages
		out, err := shell.Output()

		answer := answerWords(string(out))
		isDenial := strings.HasPrefix(answer, "DENY") &&
			shell.ProcessState.ExitCode() == cli.ExitDenied
		if err != nil && !isDenial {
			t.Fatalf("command %q failed: %v\n%s%s", command, err, out, &messages)
		}
		if strings.Contains(command, "check ") || strings.Contains(command, "segment ") {
			got = append(got, answer+"\n")
		}
	}

	want := strings.Join(fragments(t, "docs/ads.md", "text"), "")
	if diff := cmp.Diff(want, strings.Join(got, "")); diff != "" {
		t.Errorf("answers mismatch (-page +got):\n%s", diff)
	}
	if len(got) < 10 {
		t.Errorf("checked the output of %d commands, want at least 10", len(got))
	}
}

// adsPageOfToday returns docs/ads.md with all dates shifted to the last few days, so that the
// example consent strings don't expire.
func adsPageOfToday(t *testing.T) string {
	t.Helper()
	firstDay := time.Date(2026, time.December, 1, 0, 0, 0, 0, time.UTC)
	shift := testtcf.Day(time.Now()).AddDate(0, 0, -3).Sub(firstDay)
	return moveDates(t, readCheckout(t, "docs/ads.md"), shift)
}

// writeAdsFiles writes the documented policy and a vendor list that updates one of the policy's
// vendors.
func writeAdsFiles(t *testing.T, folder, policy string) {
	t.Helper()
	const list = `{"vendorListVersion": 8, "vendors": {"9003": {"id": 9003, "purposes": [1, 3, 4, 7]}}}`
	for name, content := range map[string]string{"policy.yaml": policy, "vendor-list.json": list} {
		if err := os.WriteFile(filepath.Join(folder, name), []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
	}
}

// answerWords extracts the decision, reason and allowed vendors from the table printed by check,
// or the "allowed" field from JSON. Any other output is returned in full.
func answerWords(out string) string {
	if allowed := regexp.MustCompile(`"allowed":\w+`).FindString(out); allowed != "" {
		return allowed
	}

	header, row, _ := strings.Cut(out, "\n")
	if !strings.HasPrefix(header, "PERMISSION") {
		return strings.TrimSpace(out)
	}

	words := strings.Fields(row)[1:3]
	if column := strings.Index(header, "ALLOWED VENDORS"); column >= 0 {
		words = append(words, strings.TrimSpace(row[column:]))
	}
	return strings.Join(words, " ")
}

// moveDates shifts all dates in a page by the given duration, including the dates encoded in TC
// strings.
func moveDates(t *testing.T, page string, by time.Duration) string {
	t.Helper()
	page = regexp.MustCompile(`\d{4}-\d\d-\d\d`).ReplaceAllStringFunc(page, func(text string) string {
		date, err := time.Parse(time.DateOnly, text)
		if err != nil {
			t.Fatal(err)
		}
		return date.Add(by).Format(time.DateOnly)
	})

	const dateEnd = 13 // A TC string starts with a version and two dates.
	return regexp.MustCompile(`C[\w.-]{60,}`).ReplaceAllStringFunc(page, func(text string) string {
		answers, err := tcf.Parse(text)
		if err != nil {
			t.Fatal(err)
		}
		moved := testtcf.RejectAll(answers.Updated().Add(by)).String()
		return moved[:dateEnd] + text[dateEnd:]
	})
}
