package e2e

import (
	"fmt"
	"net/http"
	"net/url"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/consentd/consentd/client"
	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/internal/test/clitest"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// checklistJobs has the job of each row in the checklist's table of roles, by the row's first cell.
var checklistJobs = map[string]func(*checklistCaller){
	"Run checks, filter segments, or use shadow mode":                         runChecks,
	"Record forms, or deliver an outbox":                                      recordForms,
	"Delete accounts":                                                         deleteAccounts,
	"Record birth dates, sales, unlinks or lifted opt-outs, or import events": recordOtherEvents,
	"Retract a mistaken link with `record unlink A B`":                        retractLink,
	"Run checks and record uses":                                              recordUses,
	"Troubleshoot an answer with `check --explain`, or audit a list":          troubleshoot,
	"Run a sidecar or an in-process cache":                                    followChanges,
	"Migrate consents":                                                        migrateConsents,
	"Rehearse the migration, limited by `--tenants rehearsal`":                rehearseMigration,
	"Operate the cluster, apply policies, and purge the rehearsal":            operateCluster,
	"Scrape metrics": observeCluster,
	"Take backups":   takeBackups,
	"Benchmark, limited by `--tenants bench,bench-ads`": runBenchmark,
	"Use the console for data protection":               useConsole,
}

// checklistRow is a row of the checklist's table of roles.
type checklistRow struct {
	job    string
	caller string // a name for the row's token
	flags  string // for caller add
}

func checklistRows(t *testing.T) (rows []checklistRow) {
	t.Helper()
	_, section, _ := strings.Cut(readCheckout(t, "docs/production.md"), "\n## Roles\n")
	_, table, _ := strings.Cut(section, "|---|---|---|\n")
	table, _, _ = strings.Cut(table, "\n\n")

	link := regexp.MustCompile(`\[([^]]+)\]\([^)]+\)`)
	tenants := regexp.MustCompile(`--tenants [\w,-]+`)
	for line := range strings.Lines(link.ReplaceAllString(table, "$1")) {
		cells := strings.Split(line, "|")
		job, roles := strings.TrimSpace(cells[1]), strings.Trim(cells[2], " `")
		rows = append(rows, checklistRow{
			job: job, caller: fmt.Sprint("row-", len(rows)+1),
			flags: "--role " + roles + " " + tenants.FindString(job),
		})
	}
	return rows
}

// TestProductionChecklist does the job of each row in the checklist's table of roles with only that
// row's token, at the replicas and through the sidecar.
func TestProductionChecklist(t *testing.T) {
	t.Parallel()
	site := newChecklistSite(t)
	rows := checklistRows(t)
	if len(rows) != len(checklistJobs) {
		t.Errorf("the table of roles has %d rows, want %d", len(rows), len(checklistJobs))
	}
	for _, row := range rows {
		if checklistJobs[row.job] == nil {
			t.Fatalf("the row %q has no job: add one to checklistJobs", row.job)
		}
		site.run(t, fmt.Sprintf("consentd caller add %s %s --callers callers.yaml > %[1]s.token",
			row.caller, row.flags))
	}
	site.startServers(t)
	site.caller(t, "shop", site.replicaAddrs).run("record object objector recommendations", "")
	routes := [][2]string{{"replicas", site.replicaAddrs}, {"sidecar", site.sidecarAddr}}

	// These writes are idle for the whole staleness bound, so they overlap with the jobs.
	var waiting sync.WaitGroup
	for _, route := range routes {
		for name, write := range map[string]func(*checklistCaller){
			"CLI": waitEverywhereInCLI, "SDK": waitEverywhereInSDK,
		} {
			waiting.Go(func() {
				t.Run("everywhere/"+name+"/"+route[0], func(t *testing.T) {
					write(site.caller(t, "shop", route[1]))
				})
			})
		}
	}

	for _, row := range rows {
		for _, route := range routes {
			t.Run(row.caller+"/"+route[0], func(t *testing.T) {
				t.Log(row.job)
				checklistJobs[row.job](site.caller(t, row.caller, route[1]))
			})
		}
	}
	t.Run("sidecar without a token", func(t *testing.T) {
		runChecks(site.caller(t, "", site.sidecarAddr))
	})

	waiting.Wait()
	site.wantQuiet(t)
}

func waitEverywhereInCLI(c *checklistCaller) {
	c.run("record withdraw "+c.id("anna")+" statistics --everywhere", "APPLIED")
	c.wantReason(c.id("anna"), "statistics", "WITHDRAWN")
}

func waitEverywhereInSDK(c *checklistCaller) {
	_, err := c.dial().Write(c.Context(), &consentv1.WriteEventsRequest{
		WaitFor: consentv1.WaitFor_WAIT_FOR_EVERYWHERE,
		Events: []*consentv1.Event{
			{Subject: c.id("anna"), Kind: consentv1.EventKind_EVENT_KIND_WITHDRAWN},
		},
	})
	c.must(err)
	c.wantReason(c.id("anna"), "statistics", "WITHDRAWN")
}

const checklistProof = " --method web_form --source settings --proof forms/1"

func runChecks(c *checklistCaller) {
	c.run("check objector recommendations --fully-consistent", "OBJECTED", cli.ExitDenied)

	table := clitest.WriteFile(c.T, "audience.csv", "customer_id,city\nobjector,Bonn\n17,Kiel\n")
	for flags, want := range map[string]string{
		"": "17\n", "--keep-columns": "customer_id,city\n17,Kiel\n",
	} {
		command := "segment recommendations --column customer_id --in " + table
		if got := c.run(command+" "+flags, ""); got != want {
			c.Errorf("segment %s = %q, want %q", flags, got, want)
		}
	}
	misspelled := clitest.WriteFile(c.T, "ids.txt", "OBJECTOR\n")
	c.run("segment recommendations --in "+misspelled, "no existing record for 1 of 1 id")

	differences := make(chan client.Difference, 1)
	sdk := c.dial(client.WithDifferences(func(d client.Difference) { differences <- d }))
	allowed, err := sdk.Filter(c.Context(), "recommendations", []string{"objector", "17"})
	if err != nil || len(allowed) != 1 || allowed[0] != "17" {
		c.Errorf("Filter() = %q, %v, want only 17", allowed, err)
	}

	sdk.Compare(client.Question{Subject: "objector", Permission: "recommendations"}, true)
	select {
	case <-differences:
	case <-time.After(clitest.Timeout):
		c.Error("Compare() reported no difference, want one")
	}
}

func recordForms(c *checklistCaller) {
	sdk := c.dial()
	anna, ben := c.id("anna"), c.id("ben")
	c.must(sdk.RecordForm(c.Context(), client.Form{
		Subject: anna, Choices: map[string]bool{"statistics": true, "sharing": false},
		Reference: "forms/1", Source: "settings", Method: "web_form", SubmittedAt: time.Now(),
	}))
	c.wantReason(anna, "statistics", "CONSENT")
	c.wantReason(anna, "sharing", "REFUSED")

	text, err := client.EncodeForm(ben, map[string]bool{"statistics": true},
		client.FormOptions{}, nil)
	c.must(err)
	stored := client.StoredForm{ID: 1, Subject: ben, Text: text, Millis: time.Now().UnixMilli()}
	if done := sdk.DeliverForms(c.Context(), []client.StoredForm{stored}); len(done) != 1 {
		c.Errorf("DeliverForms() = %v, want the form's id", done)
	}
	c.wantReason(ben, "statistics", "CONSENT")

	for _, line := range []string{
		"request %s sharing", "grant %s sharing" + checklistProof,
		"confirm %s sharing --proof forms/1", "use %s sharing", "link %s " + c.id("device"),
		"set %s contract_active=false", "signal %s --gpc", "withdraw %s statistics",
		"object %s recommendations", "suppress %s", "restrict %s",
	} {
		c.run("record "+fmt.Sprintf(line, ben), "APPLIED|UNCHANGED")
	}
	c.wantReason(c.id("device"), "recommendations", "RESTRICTED")
}

func deleteAccounts(c *checklistCaller) {
	sdk := c.dial()
	anna := c.id("anna")
	c.must(sdk.RecordForm(c.Context(), client.Form{
		Subject: anna, Choices: map[string]bool{"statistics": false, "recommendations": false},
		Reference: "forms/1", Source: "deletion", Method: "web_form", SubmittedAt: time.Now(),
	}))
	c.must(sdk.Erase(c.Context(), anna, c.id("device")))
	c.wantReason(c.id("device"), "recommendations", "ERASED")

	c.run("record erase "+c.id("ben"), "APPLIED")
}

func recordOtherEvents(c *checklistCaller) {
	anna := c.id("anna")
	c.run("record set "+anna+" relationship=customer last_sale=2026-01-10", "APPLIED")
	c.run("record object "+anna+" recommendations --at 2026-01-11", "APPLIED")
	c.run("record lift-objection "+anna+" recommendations --proof tickets/1", "APPLIED")
	c.wantReason(anna, "recommendations", "LEGITIMATE_INTEREST")

	c.run("record set "+anna+" birth_date=2020-01-10", "APPLIED")
	c.run("record link "+anna+" "+c.id("phone"), "APPLIED")
	c.run("record invalidate "+c.id("phone")+" --all", "APPLIED")
	c.run("record unlink "+c.id("phone"), "APPLIED")

	line := `{"subject": "%s", "kind": "withdrawn", "occurred_at": "2026-01-12T09:00:00Z"}`
	c.run("import "+clitest.WriteFile(c.T, "events.ndjson", fmt.Sprintf(line, anna)), "1 written")
}

func retractLink(c *checklistCaller) {
	anna, ben := c.id("anna"), c.id("ben")
	c.run("record link "+anna+" "+ben, "APPLIED")
	c.run("record object "+anna+" recommendations", "APPLIED")
	c.wantReason(ben, "recommendations", "OBJECTED")

	c.run("record unlink "+anna+" "+ben, "APPLIED")
	c.wantReason(ben, "recommendations", "LEGITIMATE_INTEREST")
	c.wantReason(anna, "recommendations", "OBJECTED")
}

func recordUses(c *checklistCaller) {
	c.run("check "+c.id("anna")+" recommendations", "ALLOW")
	response, err := consentv1.NewRecordServiceClient(c.dial().Conn()).RecordUses(c.Context(),
		&consentv1.RecordUsesRequest{
			Permission: "recommendations", Subjects: &consentv1.SubjectList{Ids: []string{c.id("anna")}},
		})
	if err != nil || response.GetApplied()+response.GetUnchanged() != 1 {
		c.Errorf("RecordUses() = %v, %v, want one use", response, err)
	}
}

func troubleshoot(c *checklistCaller) {
	c.run("check objector", "OBJECTED", cli.ExitDenied)
	c.run("check objector recommendations --explain", "objected", cli.ExitDenied)
	c.run("check objector recommendations --steps", "OBJECTED", cli.ExitDenied)
	c.run("subject history objector", "OBJECTED")

	list := clitest.WriteFile(c.T, "list.csv", "user_id\nobjector\n")
	c.run("audit --permission recommendations "+list, "OBJECTED")
}

func followChanges(c *checklistCaller) {
	ids := clitest.WriteFile(c.T, "ids.txt", "objector\n")
	c.start("watch recommendations --ids "+ids, "OBJECTED")

	near := c.dial(client.WithNearCache(16 << 20))
	if !near.Allowed(c.Context(), c.id("anna"), "recommendations") {
		c.Error("Allowed() with an in-process cache = false, want true")
	}

	if !c.usesSidecar() {
		sidecar := clitest.Plain.Sidecar(c.T, c.addr, "--upstream-token-file", c.token,
			"--upstream-tls-ca", filepath.Join(c.site.folder, "ca.pem"))
		sidecar.WaitStatus(c.T, "/startupz?strict", http.StatusOK)
		c.site.caller(c.T, "", sidecar.Addr).run("check objector recommendations", "OBJECTED",
			cli.ExitDenied)
	}
}

// migrateTable does the steps of docs/migrate.md. The flags select the tenant.
func migrateTable(c *checklistCaller, flags string) {
	table := "import-table " + clitest.WriteFile(c.T, "users.csv", fmt.Sprintf(
		"user_id,statistics,updated_at\n%s,t,2026-01-10T09:00:00Z\n%s,f,2026-01-10T09:00:00Z\n",
		c.id("anna"), c.id("ben"))) +
		" --id user_id --answer statistics --updated-at updated_at" + checklistProof + flags

	c.run(table+" --dry-run", `statistics +1 +1`)
	mistake := clitest.Decode[struct{ Number uint64 }](c.T, c.run(table+" -o json", ""))
	c.run(fmt.Sprint("import-table --undo ", mistake.Number, flags), "")
	c.run(table+" --proof exports/2", `statistics +1 +1`)
	c.run("record erase "+c.id("ben")+flags, "GDPR") // the receipt cites the law
	c.run(table+" --compare", "ERASED")
}

func migrateConsents(c *checklistCaller) { migrateTable(c, "") }

func rehearseMigration(c *checklistCaller) {
	c.run("policy apply --tenant rehearsal "+c.site.policy, "version")
	migrateTable(c, " --tenant rehearsal")
}

func operateCluster(c *checklistCaller) {
	c.run("cluster status", "n3")
	c.run("cluster set --max-staleness 30s", "30s")
	c.run("cluster backup "+filepath.Join(c.TempDir(), "today.backup"), "today.backup")

	changed := clitest.WriteFile(c.T, "policy.yaml", checklistPolicy+"  ads: {bases: [consent]}\n")
	c.run("policy apply --dry-run "+changed, "")
	c.run("policy apply "+changed, "version 2")

	c.run("policy apply --tenant rehearsal "+c.site.policy, "version")
	c.run("tenant list", "rehearsal")
	c.run("tenant remove rehearsal --purge --yes", "rehearsal")
}

// observeCluster scrapes no metrics, because a loopback address serves them without a token.
// TestOpsRoles covers other addresses.
func observeCluster(c *checklistCaller) { c.run("cluster status", "n3") }

func takeBackups(c *checklistCaller) {
	backup := filepath.Join(c.TempDir(), "hourly.backup")
	c.run("cluster backup "+backup, "hourly.backup")
	c.run("cluster inspect "+backup, "default")
}

func runBenchmark(c *checklistCaller) {
	c.run("bench --subjects 20 --rate 100 --duration 200ms --warmup 0s --require wrong=0 --html "+
		filepath.Join(c.TempDir(), "report.html"), "p99")
	c.run("bench --scenario bid-request --subjects 20 --rate 100 --duration 200ms --warmup 0s "+
		"--require wrong=0", "p99")
}

func useConsole(c *checklistCaller) {
	console := c.openConsole()
	for action, reason := range map[string]string{
		"object": "WITHDRAWN", "restrict": "RESTRICTED", "erase": "ERASED",
	} {
		id := c.id(action)
		c.run("record grant "+id+" statistics"+checklistProof, "APPLIED")
		person, _ := console.open("/people", url.Values{"subject": {id}})
		path := person + "/record/" + action

		// An erasure asks for the id again, and the other forms have a preview.
		var page string
		if action == "erase" {
			_, page = console.open(path, nil)
		} else {
			_, page = console.open(path, url.Values{"kind": {"all"}})
		}
		form := consoleFields(page)
		form.Set("again", id)

		want := regexp.MustCompile(`everywhere within \d+ seconds`)
		if _, page = console.open(path, form); !want.MatchString(page) {
			c.Errorf("the page after the form %s lacks %q:\n%s", action, want, page)
		}
		c.wantReason(id, "recommendations", reason)
	}

	for _, path := range []string{"/lists", "/policy", "/cluster"} {
		console.open(path, nil)
	}
}
