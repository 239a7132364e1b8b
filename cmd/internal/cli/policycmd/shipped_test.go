package policycmd

import (
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/internal/test/testtcf"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/types/known/timestamppb"
)

// The expectations in this file are handwritten rather than derived from the policies, so removing
// a key from a policy fails the tests.

// useKind is a bit set that classifies how a permission uses data.
type useKind uint8

const (
	profiling   useKind = 1 << iota // consent-based personalized ads and recommendations
	profilingUS                     // opt-out personalized ads, no device access
	measurement                     // ad measurement: device access and data sharing
	statistics                      // device access only
	newsletter
	contract
	bookkeeping // legally required storage

	readsDevice = profiling | measurement | statistics
	advertises  = profiling | profilingUS | newsletter
	sharesData  = profiling | profilingUS | measurement
	optional    = readsDevice | advertises
)

// shippedPolicy is a policy that users copy or start with.
type shippedPolicy struct {
	name     string
	template string // flags for "consentd policy template"
	example  string // directory in examples; if both are empty, the serve --dev policy

	// printed lists the permission names as of commit 216d0fa3. Applications depend on them, so
	// they must not change.
	printed     map[string]useKind
	uncommented map[string]useKind // nil if the same as printed
}

var shippedPolicies = []shippedPolicy{
	{
		name: "ads", template: "--for ads",
		printed: map[string]useKind{"ad_personalization": profiling},
		uncommented: map[string]useKind{
			"ad_personalization/eu": profiling, "ad_personalization/us": profilingUS,
		},
	},
	{
		name: "recommendations", template: "--for recommendations",
		printed: map[string]useKind{"recommendations": profiling},
	},
	{
		name: "newsletter", template: "--for newsletter",
		printed: map[string]useKind{"newsletter/email": newsletter},
	},
	{
		name: "shop", template: "--for shop",
		printed: map[string]useKind{
			"newsletter/email": newsletter, "order_mails/email": contract,
			"recommendations": profiling, "ad_personalization": profiling,
		},
	},
	{
		name: "quickstart", template: "--for quickstart",
		printed: map[string]useKind{"recommendations/web": profiling, "statistics": statistics},
	},
	{
		name: "germany", template: "--country DE",
		printed: map[string]useKind{
			"newsletter/email": newsletter, "newsletter/sms": newsletter,
			"newsletter/phone": newsletter, "newsletter/post": newsletter,
			"order_messages/email": contract, "order_messages/sms": contract,
			"statistics/web": statistics,
		},
	},
	{
		name: "example_adserver", example: "adserver",
		printed: map[string]useKind{"ad_personalization": profiling, "ad_measurement": measurement},
	},
	{
		name: "example_shop", example: "shop",
		printed: map[string]useKind{
			"newsletter/email": newsletter, "newsletter/post": newsletter,
			"newsletter/phone":    newsletter,
			"recommendations/web": profiling, "recommendations/app": profiling,
			"ad_personalization/web": profiling, "ad_personalization/app": profiling,
			"crm_storage": bookkeeping,
		},
	},
	{
		name: "example_shop_pages", example: "shop-pages",
		printed: map[string]useKind{
			"newsletter/email": newsletter, "invitations/email": newsletter,
			"recommendations/web": profiling,
		},
	},
	{
		name: "dev",
		printed: map[string]useKind{
			"newsletter/email": newsletter, "newsletter/post": newsletter,
			"newsletter/phone":    newsletter,
			"recommendations/web": profiling, "recommendations/app": profiling,
			"statistics": statistics,
		},
	},
}

// recordedOptOuts lists "consentd record" arguments and the uses that each must deny. All other
// uses stay allowed.
var recordedOptOuts = []struct {
	name, args string
	denies     useKind
}{
	{"withdraw", "withdraw SUBJECT PERMISSION", optional},
	{"refuse", "refuse SUBJECT PERMISSION", optional},
	{"object", "object SUBJECT --all", optional},
	{"object to marketing", "object SUBJECT --marketing --all", advertises},
	{"object to profiling", "object SUBJECT objection=profiling --all", profiling | profilingUS},
	{"suppress", "suppress SUBJECT", advertises},
	{"restrict", "restrict SUBJECT", optional | contract},
	{"erase", "erase SUBJECT", optional | contract},

	// A recorded TCF refusal from Europe also denies the US channel.
	{"reject all", "signal SUBJECT --tc-string REJECT_ALL", readsDevice | profilingUS},
	{"GPC", "signal SUBJECT --gpc", sharesData},
	{"do not sell", "signal SUBJECT --gpp " + testtcf.DoNotSell + " --gpp-sid 8", sharesData},
}

// refusingSignal is an opt-out signal sent with a check, and the uses that it must deny. All other
// uses stay allowed.
type refusingSignal struct {
	name    string
	signals *consentv1.Signals
	denies  useKind
}

func refusingSignals(now time.Time) []refusingSignal {
	rejectAll := testtcf.RejectAll(now)
	const refused = readsDevice | profilingUS

	return []refusingSignal{
		{"reject all", &consentv1.Signals{TcString: rejectAll.String()}, refused},
		{"reject all in GPP", &consentv1.Signals{Gpp: rejectAll.InGPP(), GppSid: []int32{2}}, refused},
		{"GPC", &consentv1.Signals{Gpc: true}, sharesData},
		{"do not sell", &consentv1.Signals{Gpp: testtcf.DoNotSell, GppSid: []int32{8}}, sharesData},
	}
}

// TestShippedPolicies tests every recorded opt-out and opt-out signal against every permission of
// every shipped policy, both as printed and with all optional lines uncommented.
func TestShippedPolicies(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	addr := startDevServer(t)

	for _, shipped := range shippedPolicies {
		printed := shipped.document(t, addr)

		t.Run(shipped.name+" as printed", func(t *testing.T) {
			t.Parallel()
			testPolicy(t, newTenant(t, addr, shipped.name, printed), shipped.printed)
		})

		if uncomment(printed) == printed && shipped.uncommented == nil {
			continue
		}
		t.Run(shipped.name+" uncommented", func(t *testing.T) {
			t.Parallel()
			kinds := shipped.uncommented
			if kinds == nil {
				kinds = shipped.printed
			}
			testPolicy(t, newTenant(t, addr, shipped.name+"_full", uncomment(printed)), kinds)
		})
	}
}

func testPolicy(t *testing.T, tn *tenant, kinds map[string]useKind) {
	t.Helper()
	permissions := slices.Sorted(maps.Keys(kinds))
	if diff := cmp.Diff(permissions, tn.permissions); diff != "" {
		t.Fatalf("policy permissions mismatch (-want +got):\n%s", diff)
	}

	var inPolicy useKind
	for _, kind := range kinds {
		inPolicy |= kind
	}

	for _, permission := range permissions {
		t.Run(permission, func(t *testing.T) {
			testRecordedOptOuts(t, tn, permission, kinds[permission], inPolicy)
			testRefusingSignals(t, tn, permission, kinds[permission])
			testEndOfConsent(t, tn, permission, kinds[permission])
		})
	}
}

func testRecordedOptOuts(t *testing.T, tn *tenant, permission string, kind, inPolicy useKind) {
	t.Helper()
	for _, tt := range recordedOptOuts {
		subject := tn.newAllowedPerson(t, permission, kind)
		args := strings.NewReplacer("SUBJECT", subject, "PERMISSION", permission,
			"REJECT_ALL", testtcf.RejectAll(time.Now()).String()).Replace(tt.args)

		// Recording a signal that no permission uses is an error, so that callers don't assume that
		// it took effect.
		isUnusable := strings.HasPrefix(args, "signal") && tt.denies&inPolicy == 0
		if got := tn.run(t, "record "+args); (got.Code != cli.ExitDone) != isUnusable {
			t.Errorf("record %s = %+v, want error: %t", args, got, isUnusable)
		}

		answer := tn.check(t, subject, permission, nil)
		if want := tt.denies&kind == 0; isAllowed(answer) != want {
			t.Errorf("Check() after %q: allowed = %t, want %t: %v", tt.name, !want, want, answer)
		}
	}
}

func testRefusingSignals(t *testing.T, tn *tenant, permission string, kind useKind) {
	t.Helper()
	subject := tn.newAllowedPerson(t, permission, kind)

	for _, tt := range refusingSignals(time.Now()) {
		answer := tn.check(t, subject, permission, tt.signals)
		if want := tt.denies&kind == 0; isAllowed(answer) != want {
			t.Errorf("Check() with signal %q: allowed = %t, want %t: %v",
				tt.name, !want, want, answer)
		}
		if isAllowed(answer) && len(answer.GetIgnoredSignals()) == 0 {
			t.Errorf("Check() with signal %q = %v, want the signal in ignored_signals",
				tt.name, answer)
		}
	}
}

// testEndOfConsent checks that consent expires within 13 months if the permission accesses the
// device. Newsletter consent doesn't expire.
func testEndOfConsent(t *testing.T, tn *tenant, permission string, kind useKind) {
	t.Helper()
	subject := tn.newPerson(t, permission, kind, time.Now().AddDate(0, -13, -7))
	answer := tn.check(t, subject, permission, nil)

	hasEnded := answer.GetReason() == consentv1.Reason_REASON_EXPIRED
	if want := kind&readsDevice != 0; hasEnded != want || isAllowed(answer) == want {
		t.Errorf("Check() after 13 months: expired = %t, allowed = %t, want %t, %t: %v",
			hasEnded, isAllowed(answer), want, !want, answer)
	}
}

// TestAdsPresetForEuropeAndUS checks EU and US decisions for several visitors under the ads preset,
// with all optional lines uncommented.
func TestAdsPresetForEuropeAndUS(t *testing.T) {
	t.Parallel()
	const eu, us = "ad_personalization/eu", "ad_personalization/us"
	const texan = " --gpp " + testtcf.TexasNoOptOut + " --gpp-sid 16"
	accepts := " --tc-string " + testtcf.AcceptAll(time.Now()).String()

	// Dora opts out before the permission is split into EU and US channels.
	printed := clitest.Run(t, "policy", "template", "--for", "ads").Stdout
	tn := newTenant(t, startDevServer(t), "ads", printed)
	tn.must(t, "record withdraw dora ad_personalization")
	tn.must(t, "policy apply "+clitest.WriteFile(t, "policy.yaml", uncomment(printed)))

	tn.must(t, "record refuse berta "+eu)
	tn.must(t, "record signal clara --tc-string "+testtcf.RejectAll(time.Now()).String())

	for subject, want := range map[string]int{
		"anna": cli.ExitDone, "berta": cli.ExitDenied, "clara": cli.ExitDenied,
		"dora": cli.ExitDenied,
	} {
		for _, question := range []string{eu + accepts, us + texan} {
			got := tn.run(t, "check --fully-consistent "+subject+" "+question)
			if got.Code != want {
				t.Errorf("check %s %s = %+v, want exit code %d", subject, question, got, want)
			}
		}
	}
}

// TestPartlyUncommentedPolicies checks that each documented group of optional lines can be
// uncommented independently.
func TestPartlyUncommentedPolicies(t *testing.T) {
	t.Parallel()
	addr := startDevServer(t)
	const tcf, platform = `(?m)^ *#tcf:`, `(?m)^ *#profiled_ads_online:`
	const us = `(?m)^ *#(channels|eu):|^ *#us:(?s:.*)`

	for _, tt := range []struct{ name, lines, policies string }{
		{"tcf", tcf, "ads recommendations shop example_shop example_shop_pages"},
		{"platform", platform, "ads recommendations shop example_shop example_adserver"},
		{"US", us, "ads"},
		{"US and tcf", us + "|" + tcf, "ads"},
	} {
		for name := range strings.FieldsSeq(tt.policies) {
			t.Run(name+" with "+tt.name, func(t *testing.T) {
				hasName := func(s shippedPolicy) bool { return s.name == name }
				shipped := shippedPolicies[slices.IndexFunc(shippedPolicies, hasName)]
				printed := shipped.document(t, addr)

				document := regexp.MustCompile(tt.lines).ReplaceAllStringFunc(printed, uncomment)
				if document == printed {
					t.Fatalf("the policy has no commented-out lines matching %q", tt.lines)
				}

				want := shipped.printed
				if strings.HasPrefix(tt.lines, us) {
					want = shipped.uncommented
				}
				diff := cmp.Diff(slices.Sorted(maps.Keys(want)), validPermissions(t, document))
				if diff != "" {
					t.Errorf("permissions mismatch (-want +got):\n%s", diff)
				}
			})
		}
	}
}

// TestEveryPolicyIsInTheTable checks that shippedPolicies lists every preset and example.
func TestEveryPolicyIsInTheTable(t *testing.T) {
	var listed []string
	for _, shipped := range shippedPolicies {
		listed = append(listed, shipped.template, examplePath(shipped.example))
	}

	all, err := filepath.Glob(examplePath("*"))
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range presetNames {
		all = append(all, "--for "+name)
	}

	if missing := cli.Without(all, listed); len(missing) > 0 {
		t.Errorf("shippedPolicies is missing entries for %q", missing)
	}
}

func examplePath(name string) string {
	return filepath.Join(checkout, "examples", name, "policy.yaml")
}

// document returns the policy text as shipped to users. addr is the address of a serve --dev
// server.
func (s *shippedPolicy) document(t *testing.T, addr string) string {
	t.Helper()
	switch {
	case s.template != "":
		return clitest.Must(t, addr, strings.Fields("policy template "+s.template)...)
	case s.example == "":
		return clitest.Must(t, addr, "policy", "show")
	}

	document, err := os.ReadFile(examplePath(s.example))
	if err != nil {
		t.Fatal(err)
	}
	return string(document)
}

func uncomment(lines string) string { return unfilled.ReplaceAllString(lines, "$1$2") }

// validPermissions returns the sorted names of a policy's permissions. A warning fails the test.
func validPermissions(t *testing.T, document string) (names []string) {
	t.Helper()
	policy, err := rules.ParsePolicy([]byte(document))
	if err != nil {
		t.Fatalf("ParsePolicy(): %v\n%s", err, document)
	}
	if warnings := slices.Concat(policy.Warnings, policy.Undecided); len(warnings) > 0 {
		t.Errorf("ParsePolicy() warnings = %v, want none", warnings)
	}

	for i := range policy.Permissions {
		names = append(names, policy.Permissions[i].Name)
	}
	slices.Sort(names)
	return names
}

// startDevServer runs serve --dev in this process. Its data is in memory, so writes are fast.
func startDevServer(t *testing.T) (addr string) {
	t.Helper()
	addr = "unix://" + filepath.Join(clitest.ShortDir(t), "dev.sock")
	server := clitest.LaunchServer(addr, "--dev", "--log-level", "info")
	server.StopAfter(t).Log.WaitReady(t)
	return addr
}

// newestNotice is the highest notice version in any shipped policy.
const newestNotice = 3

// tenant is a test tenant with one policy. Consents and checks use gRPC, which is faster than the
// CLI.
type tenant struct {
	addr, name  string
	permissions []string // sorted
	records     consentv1.RecordServiceClient
	checks      consentv1.PermissionServiceClient
	people      int // number of ids created by newPerson
}

func newTenant(t *testing.T, addr, name, document string) *tenant {
	t.Helper()
	conn := clitest.Dial(t, addr)
	tn := &tenant{
		addr: addr, name: name, permissions: validPermissions(t, document),
		records: consentv1.NewRecordServiceClient(conn),
		checks:  consentv1.NewPermissionServiceClient(conn),
	}

	tn.must(t, "policy apply "+clitest.WriteFile(t, "policy.yaml", document))
	return tn
}

func (tn *tenant) run(t *testing.T, command string) clitest.Result {
	t.Helper()
	return clitest.Ask(t, tn.addr, append(strings.Fields(command), "--tenant", tn.name)...)
}

func (tn *tenant) must(t *testing.T, command string) {
	t.Helper()
	clitest.Must(t, tn.addr, append(strings.Fields(command), "--tenant", tn.name)...)
}

// newPerson creates a customer with a contract and returns the id. If kind requires consent, it
// also records a confirmed consent at the given time.
func (tn *tenant) newPerson(t *testing.T, permission string, kind useKind, at time.Time) string {
	t.Helper()
	tn.people++
	subject := "person-" + strconv.Itoa(tn.people)

	events := []*consentv1.Event{{
		Subject: subject, Kind: consentv1.EventKind_EVENT_KIND_ATTRIBUTES_SET,
		OccurredAt: timestamppb.New(at),
		Attributes: &consentv1.Attributes{
			Relationship: consentv1.Relationship_RELATIONSHIP_CUSTOMER, ContractActive: new(true),
			BirthDate: new("1980-01-01"),
		},
	}}
	if kind&(readsDevice|newsletter) != 0 {
		for i, step := range []consentv1.EventKind{
			consentv1.EventKind_EVENT_KIND_GRANTED, consentv1.EventKind_EVENT_KIND_CONFIRMED,
		} {
			events = append(events, &consentv1.Event{
				Subject: subject, Kind: step,
				OccurredAt: timestamppb.New(at.Add(time.Duration(i) * time.Minute)),
				Scope:      &consentv1.Scope{Permissions: []string{permission}},
				Evidence: &consentv1.Evidence{
					NoticeVersion: newestNotice, Method: consentv1.Method_METHOD_PAPER,
					Source: "sign-up", Reference: "forms/1",
				},
			})
		}
	}

	request := &consentv1.WriteEventsRequest{Tenant: tn.name, Events: events}
	if _, err := tn.records.WriteEvents(t.Context(), request); err != nil {
		t.Fatal(err)
	}
	return subject
}

// newAllowedPerson returns the id of a new person for whom the permission is allowed.
func (tn *tenant) newAllowedPerson(t *testing.T, permission string, kind useKind) string {
	t.Helper()
	subject := tn.newPerson(t, permission, kind, time.Now().AddDate(0, 0, -2))

	if answer := tn.check(t, subject, permission, nil); !isAllowed(answer) {
		t.Fatalf("Check() before any opt-out = %v, want ALLOW", answer)
	}
	return subject
}

func (tn *tenant) check(
	t *testing.T, subject, permission string, signals *consentv1.Signals,
) *consentv1.Answer {
	t.Helper()
	reply, err := tn.checks.Check(t.Context(), &consentv1.CheckRequest{
		Tenant: tn.name, Subject: subject, Permissions: []string{permission}, Signals: signals,
		Consistency: &consentv1.Consistency{
			Requirement: &consentv1.Consistency_FullyConsistent{FullyConsistent: true},
		},
	})
	if err != nil {
		t.Fatal(err)
	}

	answer := reply.GetResults()[0].GetAnswer()
	if answer == nil {
		t.Fatalf("Check() = %v, want an answer", reply)
	}
	return answer
}

func isAllowed(answer *consentv1.Answer) bool {
	return answer.GetDecision() == consentv1.Decision_DECISION_ALLOW
}
