package e2e

import (
	"fmt"
	"math"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/consentd/consentd/internal/test/clitest"
)

// sweptPeople are the cases of the sweep. A row such as "anna:20" is a profile of 20 days ago, and
// a login such as "anna:c1" is a customer id and a cookie.
var sweptPeople = []struct {
	name          string
	events        []string
	logins        string
	deleted, kept string
}{
	{
		name:    "withdrew, which was recorded after newer data",
		events:  []string{"grant anna 30", "withdraw anna 10"},
		deleted: "anna:20 anna:5",
	}, {
		name:    "objected",
		events:  []string{"grant ben 30", "object ben 10"},
		deleted: "ben:20 ben:5",
	}, {
		name:    "erased or suppressed",
		events:  []string{"grant cara 30", "erase cara 10", "suppress carl 10"},
		deleted: "cara:20 cara:5 carl:5",
	}, {
		name:    "expired, which doesn't pass to the other id of a login",
		events:  []string{"grant dora 400", "grant c1 400", "grant dirk 30"},
		logins:  "dirk:c1",
		deleted: "dora:20 c1:20",
		kept:    "dirk:20",
	}, {
		name:    "refused in one of two browsers while logged out",
		events:  []string{"grant emil 30", "grant c2 30", "grant c3 30", "refuse c2 10"},
		logins:  "emil:c2 emil:c3",
		deleted: "emil:20 emil:5 c2:5 c3:20 c3:5",
	}, {
		name:    "cookies of a withdrawn account with an integer id and no profile",
		events:  []string{"grant 16 30", "grant c4 30", "withdraw 16 10", "grant c5 8"},
		logins:  "16:c4 16:c5",
		deleted: "c4:20 c4:5 c5:20",
		kept:    "c5:5",
	}, {
		name:    "withdrew and agreed again",
		events:  []string{"grant 17 30", "grant c6 30", "withdraw 17 10", "grant 17 8"},
		logins:  "17:c6",
		deleted: "17:20 17:10 17:NULL c6:20 c6:5",
		kept:    "17:5",
	}, {
		name:    "erased and agreed again",
		events:  []string{"grant finn 30", "erase finn 10", "grant finn 8"},
		deleted: "finn:20",
		kept:    "finn:5",
	}, {
		name:    "objected by a letter that was recorded late, and agreed again",
		events:  []string{"grant gina 30", "grant gina 8", "object gina 10"},
		deleted: "gina:20",
		kept:    "gina:5",
	}, {
		name:    "a cookie refused before the account consented",
		events:  []string{"grant c8 30", "refuse c7 10", "grant hugo 8"},
		logins:  "hugo:c7 hugo:c8",
		deleted: "hugo:20 c7:5 c8:5",
		kept:    "hugo:5",
	}, {
		name:   "renewed a consent, or was never asked",
		events: []string{"grant ida 30", "grant ida 8"},
		kept:   "ida:20 ida:NULL ivo:20",
	}, {
		name:    "shares a browser with somebody who withdrew",
		events:  []string{"grant jan 30", "withdraw jana 10"},
		logins:  "jan:c9 jana:c9",
		deleted: "c9:20",
		kept:    "jan:20",
	}, {
		name:   "missing ids and placeholders connect nobody",
		events: []string{"grant kai 30", "grant c10 30", "withdraw kim 10", "refuse c11 10"},
		logins: "kai:NULL kai: kai:undefined kim:NULL kim: kim:undefined NULL:c10 NULL:c11 " +
			"undefined:c10 undefined:c11",
		kept: "kai:20 c10:20 NULL:20 :20",
	}, {
		name:   "restricted account",
		events: []string{"withdraw lena 10", "restrict lena 9", "refuse c12 10"},
		logins: "lena:c12",
		kept:   "lena:20 c12:20",
	}, {
		name:   "restricted cookie",
		events: []string{"erase max 10", "restrict c13 9"},
		logins: "max:c13 max:c14",
		kept:   "max:20 c13:20 c14:20",
	}, {
		name:   "a suppression doesn't hide a restriction",
		events: []string{"restrict nina 10", "suppress nina 9"},
		kept:   "nina:20",
	}, {
		name:   "other spellings of restricted people",
		events: []string{"withdraw ola@example.com 10", "withdraw 18 10", "restrict c15 9"},
		logins: "ola@example.com:c15 18.0:c15",
		kept:   "Ola@Example.com:20 18:20",
	}, {
		name: "spellings that only the server knows",
		events: []string{
			"withdraw 83 10", "withdraw pia@bücher.example 10", "withdraw p2 10", "restrict c16 9",
		},
		logins: "83:c16 pia@bücher.example:c16 \ufeffp2:c16",
		kept:   "83.00:20 pia@xn--bcher-kva.example:20 p2:20",
	}, {
		name:    "markers for a missing id connect nobody",
		events:  []string{"refuse c17 10"},
		logins:  "NA:c17 NA:c18 unknown:c17 unknown:c18",
		deleted: "c17:20",
		kept:    "c18:20 undefined:20",
	}, {
		name:    "ids that look like a formula or have a quote",
		events:  []string{"withdraw =1+1 10", `withdraw q"1 10`},
		deleted: `=1+1:20 q"1:20`,
		kept:    "'=1+1:20",
	},
}

// createTables has columns without types, so that an id can be an integer.
const createTables = `
import sqlite3
with sqlite3.connect("profiles.db") as db:
    db.execute("CREATE TABLE profiles (customer_id, created_at, label)")
    db.execute("CREATE TABLE logins (customer_id, cookie)")
`

// fillTables takes the current time, the rows and the logins. It adds more visitors than fit in
// one request.
const fillTables = `
import sqlite3

def parse(pair):
    return [None if v == "NULL" else int(v) if v.isdigit() else v for v in pair.split(":")]

now, labels, logins = %d, %q.split(), %q.split()
with sqlite3.connect("profiles.db") as db:
    for label in [f"visitor-{n}:20" for n in range(6000)] + labels:
        owner, days = parse(label)
        created_at = days and now - days * 86400
        db.execute("INSERT INTO profiles VALUES (?, ?, ?)", (owner, created_at, label))
    db.executemany("INSERT INTO logins VALUES (?, ?)", map(parse, logins))
    db.execute("CREATE TABLE original AS SELECT * FROM profiles")
`

const printDeletedRows = `
import sqlite3
query = "SELECT label FROM original EXCEPT SELECT label FROM profiles"
print(*(row[0] for row in sqlite3.connect("profiles.db").execute(query)))
`

// crashSweep ends the process without any cleanup at the third deletion.
const crashSweep = `
db.set_trace_callback(lambda sql: "DELETE" in sql and db.total_changes == 2 and os._exit(9))
`

// replaceRow simulates the application, which writes a new profile during a run.
const replaceRow = `
db.execute("UPDATE profiles SET created_at = strftime('%s') + 0 WHERE label = 'c12:20'")
`

// TestDeletingProfilesPage runs the sweep in docs/deleting-profiles.md.
func TestDeletingProfilesPage(t *testing.T) {
	t.Parallel()
	site := newRecommenderSite(t, "Run checks, filter segments")
	api, answersLeft := startFailingProxy(t, site.api)
	recipe := strings.Join(fragments(t, "docs/deleting-profiles.md", "python"), "\n")
	recipe = strings.ReplaceAll(recipe, "http://127.0.0.1:7436", api)

	if out := site.python(t, createTables+recipe); !strings.HasPrefix(out, "deleted: 0 ") {
		t.Errorf("output for empty tables = %q, want no deletion", out)
	}

	var rows, logins, optedOut string
	for _, person := range sweptPeople {
		site.record(t, person.events...)
		rows += " " + person.deleted + " " + person.kept
		logins += " " + person.logins
		optedOut += " " + person.deleted
	}
	if out := site.python(t, fmt.Sprintf(fillTables, site.now.Unix(), rows, logins)); out != "" {
		t.Fatalf("filling the tables failed: %s", out)
	}

	sweep := func(edits ...string) string {
		return site.python(t, strings.NewReplacer(edits...).Replace(recipe))
	}
	want := func(step, output, wantOutput, wantDeleted string) {
		t.Helper()
		if !strings.Contains(output, wantOutput) {
			t.Errorf("%s: output = %q, want it to contain %q", step, output, wantOutput)
		}
		deleted := site.python(t, printDeletedRows)
		if diff := cmp.Diff(rowsByCase(wantDeleted), rowsByCase(deleted)); diff != "" {
			t.Fatalf("%s: deleted rows mismatch (-want +got):\n%s", step, diff)
		}
	}

	want("misspelled permission", sweep("recommendations/web", "recomendations"),
		"UNKNOWN_PERMISSION", "")
	want("times in milliseconds", sweep("created_at FROM", "created_at * 1000 FROM"),
		"convert it to Unix seconds", "")
	want("times as text", sweep("created_at FROM", "date(created_at, 'unixepoch') FROM"),
		"convert it to Unix seconds", "")
	want("lower limit", sweep("import os\n", "import os\nos.environ['MAX_DELETIONS'] = '3'\n"),
		"refusing to delete", "")
	want("crash", sweep(`"profiles.db")`, `"profiles.db")`+crashSweep), "exit status 9", "")

	// The outage begins later each time, until a run ends before it.
	for answers := int64(0); ; answers = 2*answers + 1 {
		answersLeft.Store(answers)
		output := sweep("token_file=", "timeout=0.2, token_file=", "timeout=30", "timeout=0.2")
		if answersLeft.Load() >= 0 {
			break
		}
		want(fmt.Sprintf("outage after %d requests", answers), output, "ConsentdError", "")
	}
	answersLeft.Store(math.MaxInt64)
	want("run after the outage", sweep(), "deleted: ", optedOut)

	site.staff(t, "policy", "apply",
		clitest.WriteFile(t, "policy.yaml", fmt.Sprintf(recommenderPolicy, 2)))
	want("notice change", sweep(), "NOTICE_OUTDATED", optedOut)

	site.record(t, "unrestrict lena 1")
	optedOut += " lena:20"
	want("end of a restriction", sweep("\nanswers =", replaceRow+"answers ="),
		"deleted: ", optedOut)
	want("next run", sweep(), "deleted: 1 ", optedOut+" c12:20")
}

// insertRows takes a query for rows of profiles, and one for rows of logins.
const insertRows = `
with sqlite3.connect("profiles.db") as db:
    db.execute("""CREATE TEMP TABLE numbers AS WITH RECURSIVE series(n) AS (
        SELECT 1 UNION ALL SELECT n + 1 FROM series WHERE n < 1001) SELECT n FROM series""")
    db.execute("INSERT INTO profiles %s")
    db.execute("INSERT INTO logins %s")
`

// TestDeletingProfilesPageLimits checks the limit of deletions, and the ids that get no answer.
func TestDeletingProfilesPageLimits(t *testing.T) {
	t.Parallel()
	site := newRecommenderSite(t, "Run checks, filter segments")
	site.record(t, "withdraw anna 10", "withdraw ben 10", "refuse c1 10")
	recipe := strings.ReplaceAll(fragments(t, "docs/deleting-profiles.md", "python")[0],
		"127.0.0.1:7436", site.api)

	tables := createTables + fmt.Sprintf(insertRows,
		"SELECT 'anna', NULL, '' FROM numbers WHERE n <= 60 UNION ALL "+
			"SELECT 'c' || n, NULL, '' FROM numbers UNION ALL VALUES ('ben', NULL, '')",
		"SELECT 'guest', 'c' || n FROM numbers UNION ALL VALUES ('ben', 1e18)")
	const reasons = "reasons: {'WITHDRAWN': 1, 'NO_ANSWER': 1002}"

	got := site.python(t, tables+recipe)
	if want := "refusing to delete 60 of 1062 rows, " + reasons; !strings.HasPrefix(got, want) {
		t.Errorf("output of the first run = %q, want %q", got, want)
	}
	got = site.python(t, "import os\nos.environ['MAX_DELETIONS'] = '60'\n"+recipe)
	want := "no answer for 1002 rows, such as the rowids [61, 62, 63]"
	if !strings.Contains(got, "deleted: 60 "+reasons) || !strings.Contains(got, want) {
		t.Errorf("output with MAX_DELETIONS = %q, want 60 deletions and %q", got, want)
	}

	got = site.python(t, strings.Replace(recipe, site.api, site.api+"/old", 1))
	if want := "UNKNOWN_PATH"; !strings.Contains(got, want) {
		t.Errorf("output for a server without the call = %q, want %q", got, want)
	}
}

// rowsByCase maps each of the rows to the name of its case in sweptPeople.
func rowsByCase(rows string) map[string]string {
	cases := map[string]string{}
	for _, row := range strings.Fields(rows) {
		cases[row] = "unknown row"
		for _, person := range sweptPeople {
			if strings.Contains(" "+person.deleted+" "+person.kept+" ", " "+row+" ") {
				cases[row] = person.name
			}
		}
	}
	return cases
}

// startFailingProxy returns the URL of a proxy for an HTTP API. Each request decrements
// answersLeft, and fails if the result is negative.
func startFailingProxy(t *testing.T, api string) (proxyURL string, answersLeft *atomic.Int64) {
	t.Helper()
	answersLeft = new(atomic.Int64)
	answersLeft.Store(math.MaxInt64)

	proxy := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: api})
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if answersLeft.Add(-1) < 0 {
			w.WriteHeader(http.StatusServiceUnavailable)
			return
		}
		proxy.ServeHTTP(w, r)
	}))
	t.Cleanup(server.Close)
	return server.URL, answersLeft
}
