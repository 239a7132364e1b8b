package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/testexec"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/internal/test/testnet"
	"github.com/consentd/consentd/internal/test/testrace"
)

// Legitimate interest allows unknown ids, so an id that is mangled by a recipe shows up as allowed.
const segmentPolicy = `purposes:
  recommendations: {bases: [legitimate_interest], assessment: LIA-1, notice_at_collection: true,
    channels: {web: }}`

// segmentTable has edge cases that data tools mishandle: an empty cell in an integer column, ids
// that collide as floats, an invalid id, and a duplicate id.
const segmentTable = `name,customer_id
anna,15
nobody,
ben,16
zero,0
cara,9007199254740993
dora,9007199254740992
ben again,16
`

// checkedSegment holds the expected name, allowed and reason columns after Ben and Cara have
// objected.
const checkedSegment = `anna,true,LEGITIMATE_INTEREST
ben,false,OBJECTED
ben again,false,OBJECTED
cara,false,OBJECTED
dora,true,LEGITIMATE_INTEREST
nobody,false,
zero,false,
`

// realValues tests the Python client with real pandas and NumPy columns and null values.
// clients/python/tables_test.py uses only fakes.
const realValues = `
import numpy as np, pandas as pd
from consentd import Consentd

client = Consentd("http://127.0.0.1:7436")
ids = pd.Series([15, None, 16])
for column in [ids, ids.to_numpy(), np.ma.masked_invalid(ids.to_numpy()), *(
        ids.astype("Int64").astype(kind) for kind in ("Int64", "Float32", "string", "category"))]:
    reasons = client.reasons("recommendations/web", column)
    assert reasons == ["LEGITIMATE_INTEREST", "NO_ID", "OBJECTED"], (column, reasons)
    assert [int(one) for one in client.segment("recommendations/web", column)] == [15], column

for null in pd.NA, pd.NaT, np.nan, np.datetime64("NaT"), np.timedelta64("NaT"), np.ma.masked:
    assert client.check(null, "recommendations/web").reason == "NO_ID", null

rounded = pd.Series([2 ** 24 + 1], dtype="float32")
for column in rounded, rounded.to_numpy(), list(rounded.to_numpy()):
    assert client.reasons("recommendations/web", column) == ["NO_ID"], column

pivoted = pd.DataFrame({15: [0.5], 0: [0.7]})
assert list(client.segment("recommendations/web", pivoted)) == [15]

try:
    print(client.reasons("recommendations/web", ids.to_frame("customer_id")))
except TypeError as error:
    assert "pass one column" in str(error), error
`

// sparkWorker simulates a Spark worker, because Spark takes too long to start. It calls the
// recipe's function with a pickled copy of the client and batches of string ids.
const sparkWorker = `
import pickle

consentd = pickle.loads(pickle.dumps(consentd))
table = pd.read_csv("segment.csv", dtype=str).rename(columns={"customer_id": "id"})
ids = table[["id"]].drop_duplicates()
ids = ids.astype(object).where(ids.notna(), None)

answers = pd.concat(check(iter([ids[:2], ids[:0], ids[2:]])))
assert list(answers.columns) == ["id", "reason"], answers

table = table.merge(answers, on="id", how="left")
table["allowed"] = table["reason"].isin(ALLOWING_REASONS)
table.to_csv("spark.csv", index=False)
`

// TestAudiencesPage runs the pandas recipe in docs/audiences.md. From examples/warehouse, it runs
// the DuckDB recipe, and the worker function of the Spark recipe.
func TestAudiencesPage(t *testing.T) {
	testrace.Skip(t)
	t.Parallel()
	lookRuntime(t, "duckdb")
	python := lookRuntime(t, "/usr/bin/python3")
	if testexec.CommandContext(t.Context(), python, "-c", "import pandas").Run() != nil {
		missing(t, "%s has no pandas: .ci/run installs it", python)
	}
	job := newSegmentJob(t)

	t.Run("DuckDB", func(t *testing.T) {
		job.run(t, "duckdb", "-c", "COPY (FROM 'segment.csv') TO 'segment.parquet'")
		job.run(t, "bash", "-c", warehouseRecipe(t, "segment.sh"))
		job.wantChecked(t, "checked.parquet")
	})

	// DuckDB guesses the quoting from the first 20,480 rows. Only a rejected row has quotes.
	t.Run("DuckDB with a late unusable id", func(t *testing.T) {
		job.run(t, "duckdb", "-c", `COPY (
			SELECT CASE n WHEN 0 THEN '16' WHEN 50000 THEN 'undefined' ELSE 'c' || n END
				AS customer_id FROM range(50001) AS ids(n)
		) TO 'segment.parquet'`)
		job.run(t, "bash", "-c", warehouseRecipe(t, "segment.sh"))

		denied := job.run(t, "duckdb", "-list", "-noheader", "-c",
			"SELECT customer_id FROM 'checked.parquet' WHERE NOT allowed ORDER BY 1")
		if want := "16\nundefined\n"; denied != want {
			t.Errorf("denied ids = %q, want %q", denied, want)
		}
	})

	t.Run("pandas", func(t *testing.T) {
		out := job.run(t, python, "-c", segmentRecipe(t, "## pandas"))
		if want := "2 rows have no usable id\n"; !strings.HasSuffix(out, want) {
			t.Errorf("pandas recipe output = %q, want suffix %q", out, want)
		}
		job.wantChecked(t, "checked.csv")

		allowed := job.run(t, "cut", "-d,", "-f1", "allowed.csv")
		if want := "name\nanna\ndora\n"; allowed != want {
			t.Errorf("names in allowed.csv = %q, want %q", allowed, want)
		}
	})

	t.Run("function for Spark", func(t *testing.T) {
		worker, _, _ := strings.Cut(warehouseRecipe(t, "spark_segment.py"), "def main")
		job.run(t, python, "-c", worker+sparkWorker)
		job.wantChecked(t, "spark.csv")
	})

	t.Run("values of pandas", func(t *testing.T) {
		if out := job.run(t, python, "-c", realValues); out != "" {
			t.Errorf("client.reasons(DataFrame) = %s, want a TypeError", out)
		}
	})
}

// TestAudiencesPageServer starts a server as described in docs/audiences.md and runs the first
// filtering example against it.
func TestAudiencesPageServer(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	const page = "docs/audiences.md"
	addr := testnet.FreeAddress(t)
	script := "set -e\ntrap 'kill $(jobs -p); wait' EXIT\n" +
		segmentRecipe(t, "## Start a test server") +
		"until consentd check 16 recommendations/web 2>&1 | grep -q NO_CONSENT; do\n" +
		"kill -0 %1; sleep 0.1; done\n" +
		pageBlocks(t, page, "record grant")[0] + pageBlocks(t, page, "--out answers.csv")[0]
	script = strings.NewReplacer(
		"127.0.0.1:7433", addr, "127.0.0.1:7436", testnet.FreeAddress(t),
	).Replace(script)

	out, err := runScript(t, t.TempDir(), script,
		"CONSENTD_ADDR="+addr, "CONSENTD_OPS_LISTEN=127.0.0.1:0")
	if err != nil {
		t.Fatalf("script from docs/audiences.md failed: %v\n%s", err, out)
	}
	wantInOrder(t, out, "16,ALLOW,CONSENT", "17,DENY,NO_CONSENT")
}

// TestAudiencesPageInProduction runs the page's job with its token and TLS, while two of its three
// addresses are down. In an outage, the job must not use the file of the earlier run.
func TestAudiencesPageInProduction(t *testing.T) {
	t.Parallel()
	const page = "docs/audiences.md"
	addr := testnet.FreeAddress(t)
	site := newProductionSite(t, addr)
	writePolicy, _, _ := strings.Cut(segmentRecipe(t, "## Start a test server"), "consentd serve")
	site.run(t, writePolicy+
		"consentd caller add segments --role check-only --callers callers.yaml > segments.token")

	replica := site.start(t, "consentd serve --policy policy.yaml --callers callers.yaml "+
		"--tls-cert n1/replica.pem --tls-key n1/replica.key", "--listen", addr, "--data-dir", t.TempDir())
	replica.WaitReady(t)
	site.run(t, "export CONSENTD_CA=ca.pem CONSENTD_TOKEN_FILE=shop.token CONSENTD_ADDR="+addr+"\n"+
		pageBlocks(t, page, "record grant")[0])

	job := strings.NewReplacer("consentd-1:7433", testnet.FreeAddress(t),
		"consentd-2:7433", addr, "consentd-3:7433", testnet.FreeAddress(t),
	).Replace(pageBlocks(t, page, "--token-file")[0])
	if out := site.run(t, job); !strings.HasSuffix(out, "customer_id,city\n16,Bonn\n") {
		t.Errorf("output of the job = %q, want only the row of customer 16", out)
	}

	replica.Stop(t)
	if out, err := runScript(t, site.folder, job); err == nil || strings.Contains(out, "Bonn") {
		t.Errorf("job during an outage = %q, %v, want an error and no row", out, err)
	}
}

// createClicks takes the current Unix time, the type of the click times, and a filter. Each id has
// three clicks: an hour before, at, and an hour after the time of the opt-outs. The ids c1 to c5
// are cookies, and Ben shares c5 with customer 12.
const createClicks = `
COPY (SELECT customer_id, hours,
             (make_timestamp(1000000 * (%d + 3600 * hours))::VARCHAR || '+00')::%s AS clicked_at
      FROM unnest(['12', '0012', 'Eva@Example.com', 'eva@example.com', 'ben', 'cara', 'dora',
                   'unasked', '=1+1', 'c1', 'c2', 'c5', '', NULL]) AS ids(customer_id),
           range(-1, 2) AS times(hours)
      WHERE %[3]s) TO 'clicks.parquet';
COPY (FROM (VALUES ('12', NULL), ('12', ''), ('12', 'c1'), ('cara', 'c2'), ('cara', 'c3'),
                   ('dora', 'c4'), (NULL, 'c4'), ('ben', 'c5'), ('12', 'c5')
           ) AS logins(customer_id, cookie)
      WHERE %[3]s) TO 'logins.parquet'`

const saveKeptClicks = `duckdb -list -noheader > kept \
	-c "SELECT customer_id || ':' || hours FROM 'training.parquet' ORDER BY 1"`

// TestAudiencesPageTraining filters clicks with the recipe in examples/warehouse, and with the
// checklist's token.
func TestAudiencesPageTraining(t *testing.T) {
	t.Parallel()
	lookRuntime(t, "duckdb")
	site := newRecommenderSite(t, "Run checks, filter segments")
	site.record(t, "grant 12 30", "withdraw 0012 10", "grant 0012 8",
		"erase eva@example.com 10", "grant eva@example.com 8", "grant ben 30", "withdraw ben 10",
		"refuse c3 10", "grant cara 8", "grant dora 30", "refuse c4 10",
		"withdraw =1+1 10", "grant =1+1 8", "grant c1 30", "grant c2 30", "grant c5 30")
	job := warehouseRecipe(t, "training.sh")

	const everybody = "0012:1 12:-1 12:0 12:1 Eva@Example.com:1 " +
		"c1:-1 c1:0 c1:1 c2:1 cara:1 eva@example.com:1"
	for _, tt := range []struct{ name, zone, timeType, filter, want string }{
		{"TIMESTAMP east of UTC", "Asia/Tokyo", "TIMESTAMP", "true", everybody},
		{"TIMESTAMP west of UTC", "America/Denver", "TIMESTAMP", "true", everybody},
		{"TIMESTAMPTZ", "America/Denver", "TIMESTAMPTZ", "true", everybody},
		{"no clicks", "UTC", "TIMESTAMP", "false", ""},
		{"no opt-outs", "UTC", "TIMESTAMP", "customer_id = '12'", "12:-1 12:0 12:1"},
	} {
		create := fmt.Sprintf(createClicks, site.daysAgo(10).Unix(), tt.timeType, tt.filter)
		script := "set -e\nduckdb -c \"" + create + "\"\n(" + job + ")\n" + saveKeptClicks
		out, err := runScript(t, site.folder, script,
			"TZ="+tt.zone, "CONSENTD_ADDR="+site.addr, "CONSENTD_TOKEN_FILE=app.token")
		if err != nil {
			t.Fatalf("%s: the job failed: %v\n%s", tt.name, err, out)
		}
		if strings.Contains(out, "--only") {
			t.Errorf("%s: output = %q, want no advice to change the command", tt.name, out)
		}

		if got := strings.Join(strings.Fields(site.run(t, "cat kept")), " "); got != tt.want {
			t.Errorf("%s: kept clicks = %q, want %q", tt.name, got, tt.want)
		}
	}
	wantInOrder(t, site.run(t, "cat summary.json"), "policy_version")

	out, err := runScript(t, site.folder, job, "CONSENTD_ADDR="+testnet.FreeAddress(t))
	_, statErr := os.Stat(filepath.Join(site.folder, "training.parquet"))
	if err == nil || statErr == nil {
		t.Errorf("job during an outage = %q, %v, want an error and no training.parquet", out, err)
	}
}

// warehouseRecipe returns the contents of a file in examples/warehouse.
func warehouseRecipe(t *testing.T, name string) string {
	t.Helper()
	return readCheckout(t, "examples/warehouse/"+name)
}

// segmentRecipe returns the first code block under the given heading in docs/audiences.md.
func segmentRecipe(t *testing.T, heading string) string {
	t.Helper()
	page, err := os.ReadFile("../../../docs/audiences.md")
	if err != nil {
		t.Fatal(err)
	}

	_, section, _ := strings.Cut(string(page), heading)
	recipe := regexp.MustCompile("(?s)```[a-z]+\n(.*?)```").FindStringSubmatch(section)
	if recipe == nil {
		t.Fatalf("docs/audiences.md has no code block under %q", heading)
	}
	return recipe[1]
}

// segmentJob is a test server and a working directory that contains segment.csv and the Python
// client.
type segmentJob struct {
	folder string
	api    string // the address of the HTTP API
	env    []string
}

func newSegmentJob(t *testing.T) segmentJob {
	t.Helper()
	api := testnet.FreeAddress(t)
	server := clitest.Plain.Replica(t, filepath.Join(t.TempDir(), "data"), "--http-listen", api,
		"--policy", clitest.WriteFile(t, "policy.yaml", segmentPolicy))
	for _, id := range []string{"16", "9007199254740993"} {
		clitest.Must(t, server.Addr, "record", "object", id, "recommendations/web")
	}

	folder := t.TempDir()
	writeProgram(t, folder, "segment.csv", segmentTable)
	installClient(t, "python", folder)

	program, bin := clitest.Plain.Command(t), t.TempDir()
	if err := os.Symlink(program.Path, filepath.Join(bin, "consentd")); err != nil {
		t.Fatal(err)
	}
	env := append(program.Environ(), "CONSENTD_ADDR="+server.Addr,
		"PATH="+bin+":"+os.Getenv("PATH"), "PYTHONDONTWRITEBYTECODE=1")
	return segmentJob{folder: folder, api: api, env: env}
}

// run executes a command and returns its stdout. It replaces the documented server address with the
// test server's address.
func (j segmentJob) run(t *testing.T, name string, args ...string) string {
	t.Helper()
	cmd := testexec.CommandContext(t.Context(), name)
	for _, arg := range args {
		cmd.Args = append(cmd.Args, strings.ReplaceAll(arg, "127.0.0.1:7436", j.api))
	}
	cmd.Dir, cmd.Env = j.folder, j.env
	var messages strings.Builder
	cmd.Stderr = &messages

	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("command %s failed: %v\n%s%s", name, err, out, &messages)
	}
	return string(out)
}

// wantChecked compares a file with checkedSegment. It ignores the reason for rows without a valid
// id, because that differs between recipes.
func (j segmentJob) wantChecked(t *testing.T, file string) {
	t.Helper()
	got := j.run(t, "duckdb", "-list", "-separator", ",", "-noheader", "-c", `
		SELECT name, allowed, if(name IN ('nobody', 'zero'), '', reason)
		FROM '`+file+`' ORDER BY name`)
	if diff := cmp.Diff(checkedSegment, got); diff != "" {
		t.Errorf("%s mismatch (-want +got):\n%s", file, diff)
	}
}
