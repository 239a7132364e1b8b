package e2e

import (
	"encoding/json"
	"errors"
	"fmt"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/consentd/consentd/cluster/chaos/released"
	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/testrace"
)

// everydayCommands is a script whose piped output and exit codes must stay backward compatible.
// SHOP is the release's example shop directory, and TEMP is a temporary directory. The script
// covers only uncontroversial decisions, because fixing a wrong decision isn't a breaking change.
const everydayCommands = `
policy validate SHOP/policy.yaml
policy apply TEMP/policy.yaml
policy list
policy list -o json
policy show
check anna@example.com newsletter/email
record grant anna@example.com newsletter/email --at 2020-01-10T09:00:00Z PROOF
check anna@example.com newsletter/email
record confirm anna@example.com newsletter/email --at 2020-01-10T09:05:00Z -o json
check Anna@Example.COM newsletter/email
check anna@example.com
check anna@example.com -o json
check anna@example.com newsletter/email -o yaml
check anna@example.com newsletter/email --explain -o json
check anna@example.com newsletter/pigeon
check anna@example.com newsletter/pigeon -o json
check anna@example.com newsletter/email --tenant other
check anna@example.com --explian
record set ben@example.com relationship=customer --at 2020-01-10
record link customer-1 anna@example.com --at 2020-01-10T10:00:00Z
subject show anna@example.com -o json
subject history anna@example.com
subject history anna@example.com -o json
audit SHOP/newsletter.csv --format auto --permission newsletter/email --notice-version 3 -o json
import SHOP/newsletter.csv --permission newsletter/email --notice-version 3 -o json
segment newsletter/email TEMP/audience.csv
record withdraw anna@example.com newsletter/email --at 2020-01-11 --dry-run
record withdraw anna@example.com newsletter/email --at 2020-01-11
check anna@example.com newsletter/email
check customer-2 newsletter/email --also anna@example.com
segment newsletter/email TEMP/audience.csv
record object ben@example.com --marketing --all --at 2020-01-12
record suppress cara@example.com -o json
record erase dora@example.com -o json
check ben@example.com newsletter/email
check cara@example.com newsletter/email
check dora@example.com newsletter/email
`

// backupCommands decode stored records and events. CLI versions before 0.5.0 can't read the current
// event format.
const backupCommands = `
cluster backup TEMP/online.backup -o json
cluster inspect TEMP/online.backup -o json
`

// offlineCommands run after the replica has stopped. The replica's pseudonym key is stored outside
// its data directory.
const offlineCommands = `
cluster backup TEMP/offline.backup --data-dir TEMP/data -o json
cluster force-new --data-dir TEMP/data --yes -o json
`

const everydayPolicy = `
purposes:
  newsletter: {direct_marketing: true, bases: [consent], double_opt_in: true, channels: {email: }}
  statistics: {bases: [legitimate_interest], assessment: LIA-1, notice_at_collection: true}
`

// TestReleasedCommands runs the scripts with each release, and expects the same results from the
// current server with both the released CLI and the current CLI.
func TestReleasedCommands(t *testing.T) {
	testrace.Skip(t)
	t.Parallel()
	for _, compared := range comparedReleases {
		t.Run(compared.Version, func(t *testing.T) {
			shop := filepath.Join(releasedSources(t, compared.Commit), "examples", "shop")
			path, err := released.Build(t.Context(), compared.Commit, t.TempDir())
			if err != nil {
				t.Fatal(err)
			}
			release := clitest.Program(func() (string, error) { return path, nil })
			want := runEverydayCommands(t, programs{release, release, release}, shop)

			today := clitest.Plain
			older := programs{commandLine: release, backup: release, server: today}
			if compared.Version == "0.4.0" {
				older.backup = today // see backupCommands
			}

			for name, with := range map[string]programs{
				"today's command line": {today, today, today}, "the release's command line": older,
			} {
				t.Run(name, func(t *testing.T) {
					for i, got := range runEverydayCommands(t, with, shop) {
						if err := want[i].checkKeptBy(got); err != nil {
							t.Errorf("consentd %s differs from the release: %v\nwant: "+
								"%+v\ngot:  %+v", got.command, err, want[i].Result, got.Result)
						}
					}
				})
			}
		})
	}
}

// programs selects the consentd version that runs each script.
type programs struct {
	commandLine clitest.Program // runs everydayCommands
	backup      clitest.Program // runs backupCommands
	server      clitest.Program // runs the server and offlineCommands
}

// commandResult is the result of one command in a script.
type commandResult struct {
	clitest.Result
	command   string
	isOffline bool
}

// runEverydayCommands runs the scripts against a new replica.
func runEverydayCommands(t *testing.T, with programs, shop string) (results []commandResult) {
	t.Helper()
	temp := clitest.ShortDir(t)
	writeText(t, filepath.Join(temp, "policy.yaml"), everydayPolicy)
	writeText(t, filepath.Join(temp, "audience.csv"),
		"email,name\nanna@example.com,Anna\nben@example.com,Ben\nute.falk@example.com,Ute\n")

	addr := "unix://" + filepath.Join(temp, "s.sock")
	replica := with.server.Start(t, addr, "serve", "--listen", addr, "--ops-listen", "127.0.0.1:0",
		"--data-dir", filepath.Join(temp, "data"), "--node-id", "n1",
		"--pseudonym-key-file", clitest.NewKey(t, temp))
	replica.WaitReady(t)

	expand := strings.NewReplacer(
		"SHOP", shop, "TEMP", temp, "PROOF", strings.Join(clitest.ProofArgs, " "))
	shorten := strings.NewReplacer(shop, "SHOP", temp, "TEMP")
	env := []string{"CONSENTD_ADDR=" + addr, "CONSENTD_TIMEOUT=1m"}
	run := func(program clitest.Program, script string, isOffline bool) {
		for command := range strings.SplitSeq(strings.TrimSpace(script), "\n") {
			got := program.Run(t, env, strings.Fields(expand.Replace(command))...)
			got.Stdout = shorten.Replace(got.Stdout)
			results = append(results, commandResult{got, command, isOffline})
		}
	}

	run(with.commandLine, everydayCommands, false)
	run(with.backup, backupCommands, false)
	replica.Stop(t)
	run(with.server, offlineCommands, true)
	return results
}

// checkKeptBy returns an error if got isn't backward compatible with the released result. The
// current output may add fields and trailing columns.
func (want commandResult) checkKeptBy(got commandResult) error {
	switch {
	case want.isOffline && want.Code != 0:
		// 0.5.0 requires the pseudonym key for offline commands, whereas 0.4.0 didn't.
		return nil
	case got.Code != want.Code:
		return fmt.Errorf("exit code = %d, want %d", got.Code, want.Code)
	case strings.HasSuffix(want.command, "-o json"):
		return checkJSONKept(want.Stdout, got.Stdout)
	default:
		return checkLinesKept(want.Stdout, got.Stdout)
	}
}

// withoutVolatile normalizes column padding and any text that differs between runs.
func withoutVolatile(text string) string {
	for _, p := range volatileText {
		text = p.pattern.ReplaceAllString(text, p.shown)
	}
	return text
}

var columnGap = regexp.MustCompile(` {2,}`)

func checkLinesKept(want, got string) error {
	wantLines := strings.Split(withoutVolatile(want), "\n")
	gotLines := strings.Split(withoutVolatile(got), "\n")
	if len(gotLines) != len(wantLines) {
		return fmt.Errorf("got %d lines, want %d", len(gotLines), len(wantLines))
	}

	for i, line := range wantLines {
		wantCells, gotCells := columnGap.Split(line, -1), columnGap.Split(gotLines[i], -1)
		if !slices.Equal(wantCells, gotCells[:min(len(wantCells), len(gotCells))]) {
			return fmt.Errorf("line %d = %q, want %q", i+1, gotLines[i], line)
		}
	}
	return nil
}

func checkJSONKept(want, got string) error {
	var wantValue, gotValue any
	err := errors.Join(
		json.Unmarshal([]byte(want), &wantValue), json.Unmarshal([]byte(got), &gotValue))
	if err != nil {
		return err
	}
	return checkValueKept("", wantValue, gotValue)
}

// unstableFields lists the fields that are compared by type only. Their values depend on the run or
// the storage format, or are free text.
var unstableFields = []string{
	"bytes", "cluster_id", "epoch", "etag", "failed", "index", "link", "message", "number",
	"old_cluster_id", "revision", "steps",
}

// checkValueKept compares two decoded JSON values. The path argument is their dotted field path.
func checkValueKept(path string, want, got any) (err error) {
	if fmt.Sprintf("%T", got) != fmt.Sprintf("%T", want) {
		return fmt.Errorf("field %s = %#v, want %#v", path, got, want)
	}
	if slices.Contains(unstableFields, strings.TrimPrefix(filepath.Ext(path), ".")) {
		return nil
	}

	switch want := want.(type) {
	case map[string]any:
		for name, value := range want {
			field, isThere := got.(map[string]any)[name]
			if !isThere {
				return fmt.Errorf("field %s.%s is missing", path, name)
			}
			err = errors.Join(err, checkValueKept(path+"."+name, value, field))
		}
	case []any:
		items := got.([]any)
		if len(items) != len(want) {
			return fmt.Errorf("field %s has %d items, want %d", path, len(items), len(want))
		}
		for i := range want {
			err = errors.Join(err, checkValueKept(path, want[i], items[i]))
		}
	default:
		if withoutVolatile(fmt.Sprint(got)) != withoutVolatile(fmt.Sprint(want)) {
			return fmt.Errorf("field %s = %#v, want %#v", path, got, want)
		}
	}
	return err
}
