package e2e

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/testexec"
	"github.com/consentd/consentd/internal/test/testnet"
)

// sweepPolicy takes the oldest valid version of the notice.
const sweepPolicy = `
notice: {current: %[1]d, min_material: %[1]d}
purposes:
  recommendations:
    channels: {web: }
    bases: [consent]
    profiling_for_marketing: true
`

// createProfiles puts the named people behind more visitors than fit in one request.
const createProfiles = `
import sqlite3
ids = [None, "", *(f"visitor-{n}" for n in range(12_000)), "agreed", "withdrew", "refused",
       "objected", "no-ads", "erased", "restricted", "suppressed"]
with sqlite3.connect("profiles.db") as db:
    db.execute("CREATE TABLE profiles (customer_id TEXT)")
    db.executemany("INSERT INTO profiles VALUES (?)", zip(ids))
    db.execute("CREATE TABLE original AS SELECT * FROM profiles")
`

const printDeletedProfiles = `
import sqlite3
query = "SELECT * FROM original EXCEPT SELECT * FROM profiles ORDER BY 1"
print(*(row[0] for row in sqlite3.connect("profiles.db").execute(query)))
`

// crashSweep ends the process without any cleanup at the third deletion.
const crashSweep = `
import os
db.set_trace_callback(lambda sql: "DELETE" in sql and db.total_changes == 2 and os._exit(9))
`

// TestDeletingProfilesPage runs the sweep in docs/deleting-profiles.md.
func TestDeletingProfilesPage(t *testing.T) {
	t.Parallel()
	python := lookRuntime(t, "/usr/bin/python3")
	page, err := os.ReadFile("../../../docs/deleting-profiles.md")
	if err != nil {
		t.Fatal(err)
	}
	_, recipe, _ := strings.Cut(string(page), "```python\n")
	recipe, _, _ = strings.Cut(recipe, "```")

	policy := func(notice int) string {
		return clitest.WriteFile(t, "policy.yaml", fmt.Sprintf(sweepPolicy, notice))
	}
	api, folder := testnet.FreeAddress(t), t.TempDir()
	addr := clitest.StartServer(t, "--policy", policy(1), "--http-listen", api)
	recipe = strings.ReplaceAll(recipe, "127.0.0.1:7436", api)
	installClient(t, "python", folder)

	for _, id := range []string{"agreed", "withdrew", "erased", "restricted"} {
		clitest.Must(t, addr, "record", "grant", id, "recommendations/web", "--notice-version", "1",
			"--method", "web_form", "--source", "account", "--proof", "forms/"+id)
	}
	for _, event := range []string{
		"withdraw withdrew recommendations/web", "refuse refused recommendations/web",
		"object objected recommendations/web", "object no-ads --all --marketing", "erase erased",
		"restrict restricted", "withdraw restricted recommendations/web",
		"restrict suppressed", "suppress suppressed",
	} {
		clitest.Must(t, addr, strings.Fields("record "+event)...)
	}

	run := func(code string) string {
		cmd := testexec.CommandContext(t.Context(), python, "-c", code)
		cmd.Dir = folder
		out, err := cmd.CombinedOutput()
		if err != nil {
			return fmt.Sprintf("%s%v", out, err)
		}
		return string(out)
	}
	sweep := func(name, wantOutput, wantDeleted string, edits ...string) {
		t.Helper()
		out := run(strings.NewReplacer(edits...).Replace(recipe))
		deleted := run(printDeletedProfiles)
		if !strings.Contains(out, wantOutput) || deleted != wantDeleted+"\n" {
			t.Errorf("%s: deleted profiles = %q, want %q and the output %q; output:\n%s",
				name, deleted, wantDeleted, wantOutput, out)
		}
	}
	if out := run(createProfiles); out != "" {
		t.Fatalf("creating the profiles failed: %s", out)
	}

	sweep("outage", "ConsentdError", "",
		api+`"`, testnet.FreeAddress(t)+`", timeout=0.2`, "timeout=30", "timeout=0.2")
	sweep("misspelled permission", "UNKNOWN_PERMISSION", "", "recommendations/web", "recomendations")
	sweep("crash", "exit status 9", "refused withdrew", "\nids =", crashSweep+"ids =")

	const optedOut = "erased no-ads objected refused suppressed withdrew"
	sweep("run after the crash", "deleted: 4 unusable ids: 2", optedOut)

	clitest.Must(t, addr, "policy", "apply", policy(2))
	wantInOrder(t, clitest.Ask(t, addr, "check", "agreed", "recommendations/web").Stdout,
		"NOTICE_OUTDATED")
	sweep("notice change", "deleted: 0", optedOut)

	clitest.Must(t, addr, "record", "unrestrict", "restricted")
	sweep("end of the restriction", "deleted: 1",
		"erased no-ads objected refused restricted suppressed withdrew")
}
