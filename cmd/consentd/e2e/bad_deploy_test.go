package e2e

import (
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/encoding/protojson"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/internal/test/testwait"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

const deployPolicy = `purposes:
  recommendations: {bases: [consent], channels: {web: }}
  newsletter: {direct_marketing: true, bases: [consent, existing_customer], channels: {email: }}
  statistics: {bases: [legitimate_interest], assessment: wiki/1, notice_at_collection: true}
  ads: {bases: [legitimate_interest], assessment: wiki/1, notice_at_collection: true,
    direct_marketing: true, gpc: objection, channels: {web: }}
`

var deployPermissions = []string{"recommendations/web", "newsletter/email", "statistics", "ads/web"}

// An action is an event in JSON, without its subject and its proof.
type action struct{ kind, fields string }

const (
	onRecommendations = `"scope": {"permissions": ["recommendations/web"]}`
	onNewsletter      = `"scope": {"permissions": ["newsletter/email"]}`
	onStatistics      = `"scope": {"permissions": ["statistics"]}`
)

// linkToCookie is the real link that an application records at each login.
var linkToCookie = action{"LINKED", `"linked": ["cookie-of-SUBJECT"]`}

// legitimateActions has the real events of every kind that a bug writes, and other opt-outs.
func legitimateActions() []action {
	childsBirth := time.Now().AddDate(-10, 0, 0).Format(time.DateOnly)
	return []action{
		{"GRANTED", onRecommendations},
		{"GRANTED", onNewsletter},
		{"WITHDRAWN", onRecommendations},
		{"WITHDRAWN", onNewsletter},
		{"REFUSED", onRecommendations},
		{"OBJECTED", onStatistics},
		{"OBJECTED", `"scope": {"permissions": ["ads/web"]}`},
		{"OBJECTION_LIFTED", onStatistics},
		{"ATTRIBUTES_SET", `"attributes": {"birth_date": "` + childsBirth + `"}`},
		linkToCookie,
		{"SUPPRESSED", `"scope": {}`},
		{"ERASED", `"scope": {}`},
	}
}

// TestUndoBadDeploy runs the section "Undo a bad deploy" of docs/repair.md after each bug. A
// second tenant gets only the legitimate events, and both must then give the same answers.
func TestUndoBadDeploy(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	lookRuntime(t, "jq")
	nextYear := time.Now().AddDate(1, 0, 0).UTC().Format(time.RFC3339)

	for name, bug := range map[string]action{
		"consents": {"GRANTED", onRecommendations},
		"consents that expire": {
			"GRANTED", onRecommendations + `, "terms": {"expires_at": "` + nextYear + `"}`,
		},
		"withdrawals":       {"WITHDRAWN", onRecommendations},
		"lifted objections": {"OBJECTION_LIFTED", onStatistics},
		"links to guest":    {"LINKED", `"linked": ["guest"]`},
		"birth dates":       {"ATTRIBUTES_SET", `"attributes": {"birth_date": "1970-01-01"}`},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			d := newDeploy(t)
			d.act(4*len(d.people), "")
			began := d.nextInstant()
			d.runBug(bug)
			ended := d.nextInstant()
			d.act(len(d.people), "")
			if len(d.wrongAnswers()) == 0 {
				t.Fatal("the bug has changed no answer")
			}

			d.followPage(bug.kind, began, ended)
			if wrong := d.wrongAnswers(); len(wrong) > 0 {
				t.Errorf("%d wrong answers after the repair, want none:\n%s", len(wrong),
					strings.Join(wrong, "\n"))
			}
		})
	}
}

// deploy is a shop whose caller crm has a bug in the default tenant, but not in controlTenant.
type deploy struct {
	t      *testing.T
	addr   string
	tokens map[string]string
	random *rand.Rand

	records     consentv1.RecordServiceClient
	permissions consentv1.PermissionServiceClient

	people    []string
	forms     int       // the number of proofs so far
	lastStamp time.Time // of the newest write
}

const controlTenant = "control"

func newDeploy(t *testing.T) *deploy {
	t.Helper()
	d := &deploy{t: t, tokens: map[string]string{}, random: rand.New(rand.NewPCG(1, 1))}
	for i := range 200 {
		d.people = append(d.people, fmt.Sprintf("customer-%d", i))
	}

	dir := t.TempDir()
	callers := filepath.Join(dir, "callers.yaml")
	for name, roles := range map[string]string{
		"crm": "record,erase-person", "shop": "check-only,record,erase-person",
		"operator": "policy", "repairer": "read,record",
	} {
		added := clitest.Run(t, "caller", "add", name, "--role", roles, "--callers", callers)
		d.tokens[name] = strings.TrimSpace(added.Stdout)
	}
	d.addr = "unix://" + filepath.Join(clitest.ShortDir(t), "s.sock")
	clitest.Plain.Start(t, d.addr, "serve", "--listen", d.addr, "--ops-listen", "127.0.0.1:0",
		"--data-dir", filepath.Join(dir, "data"), "--callers", callers).WaitReady(t)

	policy := clitest.WriteFile(t, "policy.yaml", deployPolicy)
	for _, tenant := range []string{cli.DefaultTenant, controlTenant} {
		clitest.Must(t, d.addr, "policy", "apply", policy, "--tenant", tenant, "--token-file",
			clitest.WriteFile(t, "token", d.tokens["operator"]))
	}

	conn := clitest.Dial(t, d.addr)
	d.records = consentv1.NewRecordServiceClient(conn)
	d.permissions = consentv1.NewPermissionServiceClient(conn)
	return d
}

// write records an action in each of the tenants.
func (d *deploy) write(caller, id string, a action, tenants ...string) {
	d.t.Helper()
	text := fmt.Sprintf(`{"subject": "SUBJECT", "kind": "EVENT_KIND_%s", %s}`, a.kind, a.fields)
	event := &consentv1.Event{}
	err := protojson.Unmarshal([]byte(strings.ReplaceAll(text, "SUBJECT", id)), event)
	if err != nil {
		d.t.Fatal(err)
	}
	d.forms++
	event.Evidence = &consentv1.Evidence{
		Method: consentv1.Method_METHOD_WEB_FORM, Source: "settings",
		Reference: fmt.Sprintf("forms/%d", d.forms),
	}

	ctx := metadata.AppendToOutgoingContext(d.t.Context(), "authorization",
		"Bearer "+d.tokens[caller])
	for _, tenant := range tenants {
		response, err := d.records.WriteEvents(ctx,
			&consentv1.WriteEventsRequest{Tenant: tenant, Events: []*consentv1.Event{event}})
		if err != nil {
			d.t.Fatalf("WriteEvents(%v) = %v", event, err)
		}
		d.lastStamp = response.GetStamp().AsTime()
	}
}

// act records n legitimate actions. Only the shop sends those of the bug's kind, because no filter
// could tell them from the bug's.
func (d *deploy) act(n int, bugKind string) {
	d.t.Helper()
	actions := legitimateActions()
	for range n {
		// Suppressions and erasures are last in the list, and rare, because they hide other events.
		a := actions[min(d.random.IntN(len(actions)), d.random.IntN(len(actions)))]
		caller := "shop"
		if a.kind != bugKind && d.random.IntN(2) == 0 {
			caller = "crm"
		}
		d.write(caller, d.people[d.random.IntN(len(d.people))], a, cli.DefaultTenant, controlTenant)
	}
}

// runBug records the bug's event for many people, between legitimate actions.
func (d *deploy) runBug(bug action) {
	d.t.Helper()
	affected := d.people
	if bug.kind == "LINKED" {
		affected = d.people[:49] // a group has up to 100 ids, including the cookies
	}
	for _, id := range affected {
		d.write("crm", id, bug, cli.DefaultTenant)
		if bug.kind == "LINKED" {
			d.write("crm", id, linkToCookie, cli.DefaultTenant, controlTenant)
		}
		d.act(1, bug.kind)
	}
}

// nextInstant returns a time between the previous write and the next one, in the filter's format.
func (d *deploy) nextInstant() string {
	d.t.Helper()
	at := d.lastStamp.Add(time.Millisecond)
	testwait.For(d.t, "the next millisecond", func() bool { return time.Now().After(at) })
	return at.Format("2006-01-02T15:04:05.000Z")
}

// followPage runs the page's commands with the incident's kind and times, and the documented roles.
func (d *deploy) followPage(kind, began, ended string) {
	d.t.Helper()
	blocks := pageBlocks(d.t, "docs/repair.md", "wrong.ndjson")
	script := "set -e\n" + strings.TrimSpace(strings.Join(blocks, "")) + " --yes"
	selection := strconv.Quote(kind)
	if kind == "LINKED" {
		selection += " " + linkCondition(d.t)
	}
	for example, actual := range map[string]string{
		`"WITHDRAWN"`:              selection,
		"2026-11-24T09:00:00.000Z": began, "2026-11-24T10:30:00.000Z": ended,
	} {
		if !strings.Contains(script, example) {
			d.t.Fatalf("the page's commands lack %s:\n%s", example, script)
		}
		script = strings.ReplaceAll(script, example, actual)
	}

	folder := d.t.TempDir()
	writeProgram(d.t, folder, "ids.txt", strings.Join(d.ids(), "\n"))
	out, err := runScript(d.t, folder, script, append(clitest.SettingsFor(d.t, d.addr),
		"CONSENTD_TOKEN_FILE="+clitest.WriteFile(d.t, "token", d.tokens["repairer"]))...)
	d.t.Logf("%s\n%s", script, out)
	if err != nil {
		d.t.Fatalf("the page's commands failed: %v", err)
	}
}

// linkCondition returns the condition that the page adds to the filter for wrong links, if any.
func linkCondition(t *testing.T) string {
	t.Helper()
	page, err := os.ReadFile("../../../docs/repair.md")
	if err != nil {
		t.Fatal(err)
	}
	return regexp.MustCompile(`and \.subject == "\w+"`).FindString(string(page))
}

// ids returns every id that the application writes under.
func (d *deploy) ids() []string {
	ids := append(slices.Clone(d.people), "guest")
	for _, id := range d.people {
		ids = append(ids, "cookie-of-"+id)
	}
	return ids
}

// wrongAnswers lists the checks whose decision or reason differs between the tenants.
func (d *deploy) wrongAnswers() (wrong []string) {
	d.t.Helper()
	for _, id := range d.ids() {
		got, want := d.answers(cli.DefaultTenant, id), d.answers(controlTenant, id)
		for i, permission := range deployPermissions {
			if got[i] != want[i] {
				wrong = append(wrong,
					fmt.Sprintf("Check(%s, %s) = %s, want %s", id, permission, got[i], want[i]))
			}
		}
	}
	return wrong
}

// answers returns an id's decision and reason for each of deployPermissions.
func (d *deploy) answers(tenant, id string) (answers []string) {
	d.t.Helper()
	ctx := metadata.AppendToOutgoingContext(d.t.Context(), "authorization",
		"Bearer "+d.tokens["shop"])
	response, err := d.permissions.Check(ctx, &consentv1.CheckRequest{
		Tenant: tenant, Subject: id, Permissions: deployPermissions,
		Consistency: cli.FullyConsistent(),
	})
	if err != nil {
		d.t.Fatal(err)
	}

	for _, result := range response.GetResults() {
		answer := result.GetAnswer()
		answers = append(answers, fmt.Sprint(answer.GetDecision(), " ", answer.GetReason()))
	}
	return answers
}
