package e2e

import (
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/consentd/consentd/client"
	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/internal/test/testtcf"
	"github.com/consentd/consentd/internal/test/testwait"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

const deployPolicy = `purposes:
  recommendations: {bases: [consent], channels: {web: }}
  newsletter: {direct_marketing: true, bases: [consent, existing_customer], channels: {email: }}
  statistics: {bases: [legitimate_interest], assessment: wiki/1, notice_at_collection: true}
  ads: {bases: [legitimate_interest], assessment: wiki/1, notice_at_collection: true,
    direct_marketing: true, gpc: objection, channels: {web: }}
  ad_personalization: {bases: [consent], tcf: [1, 3, 4], channels: {eu: }}
tcf: {vendor: 755, consent: [1, 3, 4]}
channels: {eu: web}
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

// TestUndoBadDeploy follows docs/bad-deploy.md after each bug. A second tenant gets only the
// legitimate events, and both must then give the same answers.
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
			d := newDeploy(t, 200)
			d.act(4*len(d.people), "")
			began := d.nextInstant()
			d.runBug(bug)
			ended := d.nextInstant()
			d.act(len(d.people), "")
			d.wantWrongAnswers()

			kinds := `IN("` + bug.kind + `"))`
			if bug.kind == "LINKED" {
				kinds += " " + fromDeployPage(t, `and \.subject == "\w+"`)
			}
			d.runPage("repairer", "wrong.ndjson", map[string]string{
				`"shop"`: `"crm"`, exampleKinds: kinds, exampleBegin: began, exampleEnd: ended,
			})
			d.wantRightAnswers()
		})
	}
}

// These values of the page's filter depend on the incident.
const (
	exampleKinds = `IN("REFUSED"))`
	exampleBegin = "2026-11-24T09:00:00.000Z"
	exampleEnd   = "2026-11-24T10:30:00.000Z"
)

// A visit is a login, and the form that the person then submits.
type visit struct {
	client.Form
	cookie string
}

// TestUndoBadDeployWithResending follows the page after bugs that also lose real events, so that a
// retraction alone can't repair them.
func TestUndoBadDeployWithResending(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	lookRuntime(t, "jq")

	for name, bug := range map[string]struct {
		kinds     string
		distort   func(v *visit, otherPerson string)
		isExample bool
	}{
		"every box recorded as no": {
			kinds: exampleKinds, isExample: true,
			distort: func(v *visit, _ string) { v.Choices = boxes(false, false) },
		},
		"yes and no swapped": {
			kinds: fromDeployPage(t, `IN\("GRANTED", "REFUSED"\)`) + ")",
			distort: func(v *visit, _ string) {
				v.Choices = boxes(!v.Choices["recommendations/web"], !v.Choices["newsletter/email"])
			},
		},
		"links between different people": {
			kinds:   `IN("LINKED"))`,
			distort: func(v *visit, otherPerson string) { v.cookie = "cookie-of-" + otherPerson },
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			d := newDeploy(t, 40)

			// Events are backdated instead of waiting as the page says.
			fromDeployPage(t, `last event is ten minutes old`)
			const wait = 10 * time.Minute
			d.backdatedBy = wait
			d.visitAll(d.people[:20])
			d.act(2*len(d.people), "")

			// Some people visit twice, and the bug spares every third visit.
			began := d.nextInstant()
			var lost []visit
			for i, id := range slices.Concat(d.people, d.people[10:30]) {
				actual := d.newVisit(id)
				recorded := actual
				if i%3 != 0 {
					bug.distort(&recorded, d.people[(i+1)%len(d.people)])
				}
				d.send(recorded, cli.DefaultTenant)
				d.send(actual, controlTenant)
				lost = append(lost, actual)
				d.act(1, "")
			}
			var formValues, signalValues map[string]string
			if bug.isExample {
				formValues, signalValues = d.runExample()
			}
			ended := d.nextInstant()

			// Consents of this age are the likeliest to be canceled by a resent refusal.
			d.backdatedBy = wait / 2
			d.visitAll(d.people[15:25])
			d.wantWrongAnswers()

			repairBegan := d.nextInstant()
			for _, v := range lost {
				v.Source = "repair-1"
				if strings.Contains(bug.kinds, "LINKED") {
					d.sendLink(v, cli.DefaultTenant)
				} else {
					d.sendForm(v, cli.DefaultTenant)
				}
			}
			if bug.isExample {
				d.runPage("mara", "--source repair-1", formValues)
			}
			d.runPage("mara", "wrong.ndjson",
				map[string]string{exampleKinds: bug.kinds, exampleBegin: began, exampleEnd: ended})
			d.wantRightAnswers()
			if bug.isExample {
				d.runPage("mara", "record signal", signalValues)
				d.wantSignalRestored()
			}

			// Even a period that includes the repair must not select the correct events.
			folder := d.runPage("mara", "jq", map[string]string{
				exampleKinds: bug.kinds, exampleBegin: repairBegan, exampleEnd: "9999",
			})
			selected, err := os.ReadFile(filepath.Join(folder, "wrong.ndjson"))
			if err != nil || len(selected) > 0 {
				t.Errorf("the filter selects %s, %v, want no event of the repair", selected, err)
			}
		})
	}
}

func boxes(recommendations, newsletter bool) map[string]bool {
	return map[string]bool{"recommendations/web": recommendations, "newsletter/email": newsletter}
}

// newVisit returns a person's next visit, with random choices.
func (d *deploy) newVisit(id string) visit {
	d.forms++
	return visit{cookie: "cookie-of-" + id, Form: client.Form{
		Subject: id, Choices: boxes(d.random.IntN(2) == 0, d.random.IntN(2) == 0),
		Reference: fmt.Sprintf("forms/%d", d.forms), Source: "settings", Method: "web_form",
		NoticeVersion: 3, SubmittedAt: d.nextEventTime(),
	}}
}

// visitAll records a visit of each person correctly.
func (d *deploy) visitAll(people []string) {
	d.t.Helper()
	for _, id := range people {
		v := d.newVisit(id)
		d.send(v, cli.DefaultTenant)
		d.send(v, controlTenant)
	}
}

// send records a visit as the caller shop.
func (d *deploy) send(v visit, tenant string) {
	d.t.Helper()
	d.sendForm(v, tenant)
	d.sendLink(v, tenant)
}

func (d *deploy) sendForm(v visit, tenant string) {
	d.t.Helper()
	err := d.shops[tenant].RecordForm(d.t.Context(), v.Form)
	if err != nil && !errors.Is(err, client.ErrNoEffect) {
		d.t.Fatalf("RecordForm(%+v) = %v", v.Form, err)
	}
}

func (d *deploy) sendLink(v visit, tenant string) {
	d.t.Helper()
	d.writeEvent("shop", tenant, &consentv1.Event{
		Subject: v.Subject, Kind: consentv1.EventKind_EVENT_KIND_LINKED, Linked: []string{v.cookie},
		OccurredAt: timestamppb.New(v.SubmittedAt), Evidence: &consentv1.Evidence{Source: v.Source},
	})
}

// runExample records the events of the page's two customers, who had consented before the bug. It
// returns the actual values for those in the page's commands.
func (d *deploy) runExample() (formValues, signalValues map[string]string) {
	d.t.Helper()
	const formCustomer, signalCustomer = "customer-1001", "customer-1002"
	earlier := action{"GRANTED", onNewsletter}
	d.write("support", formCustomer, earlier, cli.DefaultTenant, controlTenant)
	d.write("support", signalCustomer,
		action{"GRANTED", `"scope": {"permissions": ["ad_personalization/eu"]}`}, cli.DefaultTenant)
	d.people = append(d.people, formCustomer)
	d.otherIDs = append(d.otherIDs, signalCustomer)

	refusedAt := d.nextEventTime()
	refusal := testtcf.RejectAll(refusedAt).String()
	clitest.Must(d.t, d.addr, "record", "signal", signalCustomer, "--tc-string", refusal,
		"--at", refusedAt.Format(time.RFC3339Nano), "--token-file", d.tokenFile("shop"))

	v := d.newVisit(formCustomer)
	v.Reference, v.Choices = "forms/8812", boxes(true, false)
	d.send(v, controlTenant)
	v.Choices = boxes(false, false)
	d.send(v, cli.DefaultTenant)

	formValues = map[string]string{"2026-11-24T09:12:05Z": v.SubmittedAt.Format(time.RFC3339Nano)}
	return formValues, map[string]string{
		"$TC_STRING": refusal, "2026-11-24T09:40:00Z": refusedAt.Format(time.RFC3339Nano),
	}
}

// wantSignalRestored checks that the example's TC string applies again after its retraction.
func (d *deploy) wantSignalRestored() {
	d.t.Helper()
	got := clitest.Ask(d.t, d.addr, "check", "customer-1002", "ad_personalization/eu",
		"--fully-consistent", "--token-file", d.tokenFile("shop"))
	if !strings.Contains(got.Stdout, "REFUSED") {
		d.t.Errorf("check customer-1002 = %+v, want REFUSED", got)
	}
}

// deploy is a business with a bug in the default tenant, but not in controlTenant.
type deploy struct {
	t      *testing.T
	addr   string
	tokens map[string]string
	random *rand.Rand

	records     consentv1.RecordServiceClient
	permissions consentv1.PermissionServiceClient
	shops       map[string]*client.Client // by tenant

	people    []string
	otherIDs  []string
	forms     int       // the number of proofs so far
	lastStamp time.Time // of the newest write

	backdatedBy   time.Duration // the age of a new event; 0 dates it on arrival
	lastEventTime time.Time
}

const controlTenant = "control"

func newDeploy(t *testing.T, people int) *deploy {
	t.Helper()
	d := &deploy{
		t: t, tokens: map[string]string{}, random: rand.New(rand.NewPCG(1, 1)),
		shops: map[string]*client.Client{}, otherIDs: []string{"guest"},
	}
	for i := range people {
		d.people = append(d.people, fmt.Sprintf("customer-%d", i))
	}

	shopRoles := checklistRoles(t, "Delete accounts")
	staffRoles := checklistRoles(t, "Record birth dates") + ",erase-person"
	dir := t.TempDir()
	callers := filepath.Join(dir, "callers.yaml")
	for name, roles := range map[string]string{
		"shop": shopRoles, "crm": staffRoles, "support": staffRoles,
		"operator": checklistRoles(t, "Operate the cluster"),
		"mara":     checklistRoles(t, "Use the [console]"),
		"repairer": "read,record", // the least that the page asks for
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
			d.tokenFile("operator"))

		shop, err := client.Dial(t.Context(), d.addr, client.WithTenant(tenant),
			client.WithToken(d.tokens["shop"]), client.WithWriteTimeout(time.Minute),
			client.WithLogger(slog.New(slog.DiscardHandler)))
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(shop.Close)
		d.shops[tenant] = shop
	}

	conn := clitest.Dial(t, d.addr)
	d.records = consentv1.NewRecordServiceClient(conn)
	d.permissions = consentv1.NewPermissionServiceClient(conn)
	return d
}

// checklistRoles returns the roles that the production checklist gives to a job.
func checklistRoles(t *testing.T, job string) string {
	t.Helper()
	row := regexp.MustCompile(`(?m)^\| ` + regexp.QuoteMeta(job) + "[^|]*\\| `(.+?)`")
	found := row.FindStringSubmatch(readCheckout(t, "docs/production.md"))
	if found == nil {
		t.Fatalf("docs/production.md has no roles for %q", job)
	}
	return found[1]
}

func (d *deploy) tokenFile(caller string) string {
	d.t.Helper()
	return clitest.WriteFile(d.t, "token", d.tokens[caller])
}

// nextEventTime returns a backdated time that follows all earlier ones.
func (d *deploy) nextEventTime() time.Time {
	at := time.Now().Add(-d.backdatedBy).Truncate(time.Millisecond)
	if !at.After(d.lastEventTime) {
		at = d.lastEventTime.Add(time.Millisecond)
	}
	d.lastEventTime = at
	return at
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
	switch {
	case d.backdatedBy > 0:
		event.OccurredAt = timestamppb.New(d.nextEventTime())
	case a.kind == "GRANTED":
		// A consent needs a time. The server replaces a future one with that of the write.
		event.OccurredAt = timestamppb.New(time.Now().Add(time.Minute))
	}

	for _, tenant := range tenants {
		d.writeEvent(caller, tenant, event)
	}
}

func (d *deploy) writeEvent(caller, tenant string, event *consentv1.Event) {
	d.t.Helper()
	ctx := metadata.AppendToOutgoingContext(d.t.Context(), "authorization",
		"Bearer "+d.tokens[caller])
	response, err := d.records.WriteEvents(ctx,
		&consentv1.WriteEventsRequest{Tenant: tenant, Events: []*consentv1.Event{event}})
	if err != nil {
		d.t.Fatalf("WriteEvents(%v) = %v", event, err)
	}
	d.lastStamp = response.GetStamp().AsTime()
}

// act records n legitimate actions. The CRM sends none of its bug's kind, because no filter could
// tell them from the bug's.
func (d *deploy) act(n int, bugKind string) {
	d.t.Helper()
	actions := legitimateActions()
	for range n {
		// Suppressions and erasures are last in the list, and rare, because they hide other events.
		a := actions[min(d.random.IntN(len(actions)), d.random.IntN(len(actions)))]
		caller := "support"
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

// runPage runs the page's command blocks that contain a word, with the incident's values in place
// of the example's. It returns the working directory.
func (d *deploy) runPage(caller, word string, actual map[string]string) (folder string) {
	d.t.Helper()
	script := "set -e\n" + strings.Join(pageBlocks(d.t, "docs/bad-deploy.md", word), "")
	var replacements []string
	for example, value := range actual {
		if !strings.Contains(script, example) {
			d.t.Fatalf("the page's commands lack %s:\n%s", example, script)
		}
		replacements = append(replacements, example, value)
	}

	// Without a terminal, a flag answers the question.
	replacements = append(replacements, `"bad deploy"`+"\n", `"bad deploy" --yes`+"\n")
	script = strings.NewReplacer(replacements...).Replace(script)

	folder = d.t.TempDir()
	writeProgram(d.t, folder, "ids.txt", strings.Join(d.ids(), "\n"))
	out, err := runScript(d.t, folder, script, append(clitest.SettingsFor(d.t, d.addr),
		"CONSENTD_TOKEN_FILE="+d.tokenFile(caller))...)
	d.t.Logf("%s\n%s", script, out)
	if err != nil {
		d.t.Fatalf("the page's commands failed: %v", err)
	}
	return folder
}

// fromDeployPage returns the text of the page that matches a pattern.
func fromDeployPage(t *testing.T, pattern string) string {
	t.Helper()
	found := regexp.MustCompile(pattern).FindString(readCheckout(t, "docs/bad-deploy.md"))
	if found == "" {
		t.Fatalf("docs/bad-deploy.md lacks %s", pattern)
	}
	return found
}

// ids returns every id that the application writes under.
func (d *deploy) ids() []string {
	ids := slices.Concat(d.people, d.otherIDs)
	for _, id := range d.people {
		ids = append(ids, "cookie-of-"+id)
	}
	return ids
}

func (d *deploy) wantWrongAnswers() {
	d.t.Helper()
	if len(d.wrongAnswers()) == 0 {
		d.t.Fatal("the bug has changed no answer")
	}
}

func (d *deploy) wantRightAnswers() {
	d.t.Helper()
	if wrong := d.wrongAnswers(); len(wrong) > 0 {
		d.t.Errorf("%d wrong answers after the repair, want none:\n%s", len(wrong),
			strings.Join(wrong, "\n"))
	}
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
