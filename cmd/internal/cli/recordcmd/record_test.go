package recordcmd

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"
	"uuid"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/testlong"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// fakeRecords stores write requests and returns fixed responses. It doesn't implement policies or
// checks.
type fakeRecords struct {
	consentv1.UnimplementedRecordServiceServer
	effect   consentv1.Effect
	later    []*consentv1.LaterConsent
	unknown  []uint32
	record   *consentv1.SubjectRecord
	requests []*consentv1.WriteEventsRequest
}

func (f *fakeRecords) WriteEvents(_ context.Context,
	r *consentv1.WriteEventsRequest) (*consentv1.WriteEventsResponse, error) {
	f.requests = append(f.requests, r)
	effect := f.effect
	if effect == 0 {
		effect = consentv1.Effect_EFFECT_APPLIED
	}
	reply := &consentv1.WriteEventsResponse{
		Revision: clitest.FakeRevision, Stamp: timestamppb.Now(), LaterConsents: f.later,
		UnknownSubjects: f.unknown,
	}
	for range r.GetEvents() {
		reply.Effects = append(reply.Effects, effect)
	}
	return reply, nil
}

func (f *fakeRecords) GetRecord(context.Context,
	*consentv1.GetRecordRequest) (*consentv1.GetRecordResponse, error) {
	if f.record == nil {
		return nil, status.Error(codes.Internal, "the record can't be read")
	}
	return &consentv1.GetRecordResponse{Record: f.record}, nil
}

// last returns the only event of the last write.
func (f *fakeRecords) last(t *testing.T) *consentv1.Event {
	t.Helper()
	if len(f.requests) == 0 {
		t.Fatal("got 0 write requests, want at least 1")
	}
	events := f.requests[len(f.requests)-1].GetEvents()
	if len(events) != 1 {
		t.Fatalf("last write request has %d events, want 1", len(events))
	}
	return events[0]
}

func startFakeRecords(t *testing.T) (addr string, records *fakeRecords) {
	t.Helper()
	records = &fakeRecords{}
	return clitest.StartFake(t, func(s *grpc.Server) {
		consentv1.RegisterRecordServiceServer(s,
			records)
	}), records
}

// TestDetailsAreDocumented checks that each command's help documents all of its key=value
// arguments.
func TestDetailsAreDocumented(t *testing.T) {
	for _, v := range verbs() {
		for _, d := range details(v) {
			if d.value == "" || d.help == "" || !strings.Contains(detailHelp(v), d.key+"="+d.value) {
				t.Errorf("argument %s= of record %s has no help text", d.key, v.name)
			}
		}
	}
}

// TestVerbs checks that record can write every kind of event.
func TestVerbs(t *testing.T) {
	kinds := []consentv1.EventKind{consentv1.EventKind_EVENT_KIND_RETRACTED} // see newRetractCommand
	for _, v := range verbs() {
		kinds = append(kinds, v.kind)
	}
	var want []consentv1.EventKind
	for number := range consentv1.EventKind_name {
		if number != 0 {
			want = append(want, consentv1.EventKind(number))
		}
	}
	slices.Sort(kinds)
	slices.Sort(want)
	if diff := cmp.Diff(want, kinds); diff != "" {
		t.Errorf("verbs() event kinds mismatch (-want +got):\n%s", diff)
	}
}

// TestEveryVerb writes every kind of event.
func TestEveryVerb(t *testing.T) {
	t.Parallel()
	addr := clitest.ShareServer(t)
	arguments := map[string][]string{
		"grant": {"newsletter/email", "--explicit", "--method", "web_form", "valid_from=2026-01-01",
			"expires_at=2036-01-01T00:00:00Z"},
		"withdraw":       {"purposes=newsletter", "channels=email,post"},
		"object":         {"newsletter/email", "objection=processing"},
		"lift-objection": {"--all", "--marketing"},
		"invalidate":     {"--all"},
		"evidence": {
			"newsletter/email", "--method", "paper", "--source", "fair", "grant_at=2026-01-02",
			"notice_hash=" + strings.Repeat("ab", 32),
		},
		"undeliverable": {"channels=email"},
		"deliverable":   {"channels=email"},
		"set": {
			"birth_date=2011-07-24", "country=DE", "guardian_authorised=true", "business=false",
			"contract_active=true",
		},
		"grounds": {"newsletter/email"},
		"link":    {"customer-1001", "+491713920001"},
	}
	for i, v := range verbs() {
		args, given := arguments[v.name]
		if !given && v.scope == permissionsOnly {
			args = []string{"newsletter/email"}
		}
		line := append(
			[]string{
				"record", v.name, "anna@example.com", "--at",
				fmt.Sprintf("2026-01-02T10:%02d:00Z", i), "-o", "json",
			}, args...,
		)
		out := clitest.Decode[Output](t, clitest.Must(t, addr, line...))
		if len(out.Effects) != 1 || out.Revision == "" {
			t.Errorf("consentd %v = %+v, want 1 effect and a revision", line, out)
		}
	}
	history := clitest.Decode[map[string]any](
		t,
		clitest.Must(t, addr, "subject", "history", "anna@example.com", "--include-retained", "-o",
			"json"),
	)
	if got := len(history["events"].([]any)); got == 0 {
		t.Errorf("subject history returned %d events, want at least 1", got)
	}
}

// TestConfirmationWithoutGrant confirms a consent that doesn't exist. It also checks how the
// history displays an objection recorded with --all.
func TestConfirmationWithoutGrant(t *testing.T) {
	t.Parallel()
	addr := clitest.ShareServer(t)
	const why = "no earlier consent to confirm"
	if got := clitest.Ask(
		t, addr, "record", "confirm", "anna@example.com", "newsletter/email",
	); !strings.Contains(got.Stderr, why) {
		t.Errorf("record confirm without a consent = %+v, want %q", got, why)
	}
	clitest.Must(t, addr, "record", "grant", "anna@example.com", "newsletter/email")
	confirm := []string{"record", "confirm", "anna@example.com", "newsletter/email"}
	if got := clitest.Ask(t, addr, append(confirm, "--dry-run")...); !strings.Contains(got.Stderr,
		"Use --proof to identify the sign-up form") {
		t.Errorf("record confirm without --proof = %+v, want a --proof hint", got)
	}
	if got := clitest.Ask(t, addr, append(confirm, "--proof", "forms/1")...); got.Stderr != "" {
		t.Errorf("record confirm --proof = %+v, want no warnings", got)
	}
	clitest.Must(t, addr, "record", "object", "anna@example.com", "--all")
	if got := clitest.Must(
		t, addr, "subject", "history", "anna@example.com",
	); !strings.Contains(got, "objection=both") {
		t.Errorf("subject history = %q, want it to contain objection=both", got)
	}
}

// TestUncoveredNames records opt-outs with names that are or aren't in the policy. Any unknown name
// makes the command exit with ExitUncovered.
func TestUncoveredNames(t *testing.T) {
	t.Parallel()
	addr := clitest.ShareServer(t)
	clitest.Must(t, addr, "record", "request", "anna@example.com", "newsletter/email")
	for args, missed := range map[string]string{
		"newsletter/email":           "",
		"newsletter":                 "",
		"purposes=newsletter":        "",
		"channels=email":             "",
		"newsletter/fone":            `"newsletter/fone": did you mean newsletter/phone?`,
		"newslettr":                  `the permission "newslettr": did you mean newsletter?`,
		"purposes=newslettr":         `the purpose "newslettr": did you mean newsletter?`,
		"channels=email,mail":        `the channel "mail": did you mean email?`,
		"all":                        `the permission "all": did you mean --all?`,
		"crm_storage channels=email": "",
		"--all --tenant x":           `tenant "x" has no policy: with --tenant`,
	} {
		got := clitest.Ask(
			t, addr,
			append([]string{"record", "withdraw", "anna@example.com"}, strings.Fields(args)...)...,
		)
		name, remedy, isMissed := strings.Cut(missed, ": ")
		if isMissed != (got.Code == cli.ExitUncovered) || isMissed == (got.Stderr == "") ||
			!strings.Contains(got.Stderr, name) || !strings.Contains(got.Stderr, remedy) {
			t.Errorf("record withdraw %s: uncovered = %t, want %t with %q: %+v",
				args, got.Code == cli.ExitUncovered, isMissed, missed, got)
		}
		effect := "APPLIED"
		if isMissed && args != "channels=email,mail" { // that case is partly covered
			effect = "UNCOVERED"
		}
		if !strings.HasPrefix(got.Stdout, effect) {
			t.Errorf("record withdraw %s = %q, want effect %s", args, got.Stdout, effect)
		}
	}
	for args, confirmed := range map[string]bool{
		"newsletter/email newsletter/phone --method email": false, "newsletter/phone": false,
		"newsletter/phone --method sms": true,
	} {
		got := clitest.Ask(t, addr,
			append([]string{"record", "confirm", "ben@example.com"}, strings.Fields(args)...)...)
		if got.Code != 0 || confirmed == strings.Contains(got.Stderr,
			"newsletter/phone isn't confirmed: set --method") {
			t.Errorf("record confirm %s = exit code %d, stderr %q, want 0 with --method hint = %t",
				args, got.Code, got.Stderr, !confirmed)
		}
	}
}

// TestAnswersAfterUncoveredName records events with misspelled names. The output must list the
// closest matching permissions and all permissions that are still allowed.
func TestAnswersAfterUncoveredName(t *testing.T) {
	t.Parallel()
	addr := clitest.StartShop(t) // allows newsletter/phone and newsletter/post
	clitest.Must(t, addr, append([]string{"record", "grant", "anna@example.com",
		"recommendations/web"},
		clitest.ProofArgs...)...)
	allowed := []string{"newsletter/post", "newsletter/phone", "recommendations/web", "crm_storage"}
	for args, likely := range map[string][]string{
		"withdraw recomendations/web":           nil,
		"withdraw recomendations/web --dry-run": nil,
		"withdraw recomendations/app":           {"recommendations/app"},
		"withdraw recomendations":               {"recommendations/app"},
		"object purposes=recomendations":        {"recommendations/app"},
		"undeliverable channels=ap":             {"recommendations/app", "ad_personalization/app"},
		"withdraw something_else":               nil,

		"lift-objection recomendations/app --proof tickets/1": {"recommendations/app"},
	} {
		verb, names, _ := strings.Cut(args, " ")
		line := append([]string{"record", verb, "anna@example.com"}, strings.Fields(names)...)
		shown, want := []string{}, slices.Concat(allowed, likely)
		for _, held := range clitest.Decode[Output](t,
			clitest.Ask(t, addr, append(line, "-o", "json")...).Stdout).Answers {
			shown = append(shown, held.Permission)
			if held.Allowed != slices.Contains(allowed, held.Permission) {
				t.Errorf("record %s: Allowed = %t, want %t: %+v",
					args, held.Allowed, !held.Allowed, held)
			}
		}
		slices.Sort(shown)
		slices.Sort(want)
		if diff := cmp.Diff(want, shown); diff != "" {
			t.Errorf("record %s: listed permissions mismatch (-want +got):\n%s", args, diff)
		}
	}
	clitest.Must(t, addr, "record", "set", "berta@example.com", "relationship=customer",
		"address_from_sale=true", "opt_out_notice_given=true")
	got := clitest.Ask(t, addr, "record", "withdraw", "berta@example.com", "something_else")
	if !strings.Contains(got.Stdout, "(ALLOW EXISTING_CUSTOMER with --similar-goods)") {
		t.Errorf("record withdraw of an unknown permission = %+v, want ALLOW with "+
			"--similar-goods listed", got)
	}
	got = clitest.Ask(t, addr, "record", "confirm", "anna@example.com", "newsletter/email",
		"newsletter/phone", "--method", "email")
	if strings.Contains(got.Stdout, "newsletter/post") {
		t.Errorf("record confirm of known permissions = %+v, want newsletter/post not listed", got)
	}
}

// TestLikelyPermissionComesFirst checks that the closest match for a misspelled name is shown even
// if the table is truncated.
func TestLikelyPermissionComesFirst(t *testing.T) {
	t.Parallel()
	addr := clitest.ShareServer(t)
	var policy strings.Builder
	policy.WriteString("purposes:\n")
	for i := range maxShown + 1 {
		fmt.Fprintf(&policy, "  duty_%d: {bases: [legal_obligation], statute: Sec. 147 AO}\n", i)
	}
	policy.WriteString("  newsletter: {bases: [consent]}\n")
	clitest.Must(t, addr, "policy", "apply", clitest.WriteFile(t, "policy.yaml", policy.String()))
	got := clitest.Ask(t, addr, "record", "withdraw", "anna@example.com", "newslettr")
	if !strings.Contains(got.Stdout, "\nnewsletter  DENY") ||
		!strings.Contains(got.Stdout, "and 2 more") {
		t.Errorf("record withdraw newslettr = %+v, want newsletter listed and 2 rows omitted", got)
	}
}

// TestUncoveredEffect checks the output and exit code when the server returns EFFECT_UNCOVERED.
func TestUncoveredEffect(t *testing.T) {
	t.Parallel()
	addr, records := startFakeRecords(t)
	records.effect = consentv1.Effect_EFFECT_UNCOVERED
	got := clitest.Ask(t, addr, "record", "withdraw", "anna", "newslettr")
	if got.Code != cli.ExitUncovered || !strings.HasPrefix(got.Stdout, "UNCOVERED at revision") {
		t.Errorf("record withdraw newslettr = %+v, want UNCOVERED and ExitUncovered", got)
	}
}

// TestRequestID checks that retrying a write with the same request id is idempotent.
func TestRequestID(t *testing.T) {
	t.Parallel()
	addr := clitest.ShareServer(t)
	id := uuid.NewV7().String()
	args := []string{
		"record", "withdraw", "anna@example.com", "newsletter/email", "--request-id", id, "-o",
		"json",
	}
	first, second := clitest.Decode[Output](t, clitest.Must(t, addr, args...)),
		clitest.Decode[Output](t,
			clitest.Must(t, addr, args...))
	if first.Revision != second.Revision || !slices.Equal(first.Effects, second.Effects) ||
		len(second.Changes) != 0 {
		t.Errorf("retried write = %+v, want no changes and the revision and effects of %+v",
			second, first)
	}
	args[2], args[3] = "berta@example.com", "newsletter/post"
	got := clitest.Ask(t, addr, args...)
	if got.Code != cli.ExitFailed || !strings.Contains(got.Stderr, "REQUEST_ID_REUSED") {
		t.Errorf("different write with the same request id: exit code = %d, want "+
			"REQUEST_ID_REUSED:\n%s", got.Code, got.Stderr)
	}
}

// waitingServer reports each write. If it is asked to wait, it fails as under a long staleness
// bound.
type waitingServer struct {
	consentv1.UnimplementedRecordServiceServer
	written chan *consentv1.WriteEventsRequest
}

func (s waitingServer) WriteEvents(
	_ context.Context, r *consentv1.WriteEventsRequest,
) (*consentv1.WriteEventsResponse, error) {
	if r.GetWaitFor() == consentv1.WaitFor_WAIT_FOR_EVERYWHERE && !r.GetValidateOnly() {
		return nil, status.Error(codes.InvalidArgument, "the deadline is too short")
	}
	s.written <- r
	return &consentv1.WriteEventsResponse{
		Revision: clitest.FakeRevision, Effects: []consentv1.Effect{consentv1.Effect_EFFECT_APPLIED},
		EverywhereWithin: durationpb.New(time.Millisecond),
	}, nil
}

// TestEverywhere uses --everywhere with every kind of event. The command must wait by itself.
func TestEverywhere(t *testing.T) {
	t.Parallel()
	server := waitingServer{written: make(chan *consentv1.WriteEventsRequest, 1)}
	addr := clitest.StartFake(t, func(s *grpc.Server) {
		consentv1.RegisterRecordServiceServer(s,
			server)
	})
	arguments := map[scopeRule][]string{
		permissionsOnly: {"newsletter/email"}, anyScope: {"--all"}, otherIDs: {"customer-1001"},
	}
	for _, v := range verbs() {
		args := append(
			[]string{"record", v.name, "anna", "--addr", addr, "--timeout", "30s"},
			arguments[v.scope]...,
		)
		if v.name == "set" {
			args = append(args, "country=DE")
		}
		for _, tt := range []struct {
			flags []string
			wait  consentv1.WaitFor
		}{
			{nil, consentv1.WaitFor_WAIT_FOR_UNSPECIFIED},
			{[]string{"--everywhere"}, consentv1.WaitFor_WAIT_FOR_COMMITTED},
			{[]string{"--everywhere", "--dry-run"}, consentv1.WaitFor_WAIT_FOR_EVERYWHERE},
		} {
			if got := clitest.Run(t, append(args, tt.flags...)...); got.Code != cli.ExitDone {
				t.Fatalf("record %s %v: exit code = %d, want 0:\n%s",
					v.name, tt.flags, got.Code, got.Stderr)
			}
			if got := (<-server.written).GetWaitFor(); got != tt.wait {
				t.Errorf("record %s %v: wait_for = %v, want %v", v.name, tt.flags, got, tt.wait)
			}
		}
	}
}

// TestEverywhereOfAServer checks against a real server that --everywhere waits for the staleness
// bound to elapse.
func TestEverywhereOfAServer(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	addr := clitest.StartServer(t, "--max-staleness", "1s")
	for name, args := range map[string][]string{
		"withdraw": {"newsletter/email"}, "object": {"--all"}, "suppress": nil,
		"grant": {"newsletter/email"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			begun := time.Now()
			clitest.Must(
				t, addr,
				append(
					[]string{
						"record", name, name + "@example.com", "--everywhere", "--timeout",
						clitest.Timeout.String(),
					}, args...,
				)...,
			)
			if took := time.Since(begun); took < 1010*time.Millisecond {
				t.Errorf("record --everywhere returned after %s, want at least 1.01s", took)
			}
		})
	}
}

func TestHistoryShowsCallers(t *testing.T) {
	event := &consentv1.Event{Kind: consentv1.EventKind_EVENT_KIND_WITHDRAWN}
	for caller, want := range map[string]string{"crm": "caller=crm", "": "  -  "} {
		var out strings.Builder
		printHistory(&out, []*consentv1.RecordedEvent{{Event: event, Caller: caller}})
		if row := strings.ReplaceAll(out.String(), "\t", "  "); !strings.Contains(row, want) {
			t.Errorf("printHistory(caller %q) = %q, want it to contain %q", caller, row, want)
		}
	}
}

// A refusal is a normal first event. Other opt-outs of an unknown id suggest a typo.
func TestFirstRefusalPrintsNoWarning(t *testing.T) {
	t.Parallel()
	addr := clitest.StartServer(t)
	warns := map[string]bool{"refuse": false, "withdraw": true, "object": true}
	for verb, wantWarning := range warns {
		got := clitest.Ask(t, addr, "record", verb, verb+"@example.com", "newsletter/email")
		if got.Code != cli.ExitDone || (got.Stderr != "") != wantWarning {
			t.Errorf("record %s: has warning = %t, want %t and exit code 0: %+v",
				verb, got.Stderr != "", wantWarning, got)
		}
	}
}

// TestObjectionThatLeavesAPermissionAllowed checks the warning for each kind and scope, and that
// its advice denies the permission.
func TestObjectionThatLeavesAPermissionAllowed(t *testing.T) {
	t.Parallel()
	const policy = `purposes:
  picks: {direct_marketing: false, bases: [consent], channels: {web: }}
  offers: {direct_marketing: true, bases: [consent, existing_customer], channels: {email: }}
  orders: {direct_marketing: false, bases: [contract], necessary_for_contract: true}
`
	addr := clitest.StartServer(t, "--policy", clitest.WriteFile(t, "policy.yaml", policy))
	const profiling, marketing = ". An objection to profiling", ". An objection to marketing"

	for i, tt := range []struct{ args, want string }{
		{"object picks/web objection=profiling", "picks/web" + profiling},
		{"object picks/web --marketing", "picks/web" + marketing},
		{"object picks/web --marketing --dry-run -o json", "picks/web" + marketing},
		{"object picks --marketing", "picks/web" + marketing},
		{"object purposes=picks --marketing", "picks/web" + marketing},
		{"object picks/web offers/email --marketing", "picks/web" + marketing},
		{"object offers/email objection=profiling", "offers/email" + profiling},
		{"object orders", "orders. A person can't object to the basis CONTRACT"},
		{"object picks/web", ""},
		{"object picks/web --at 2024-02-01", ""}, // the later consent has its own message
		{"object offers/email --marketing", ""},
		{"object channels=web --marketing", ""},
		{"object --all --marketing", ""},
		{"suppress", ""},
	} {
		subject := fmt.Sprint("user-", i)
		clitest.RecordCustomer(t, addr, subject)
		clitest.Must(t, addr, "record", "set", subject, "contract_active=true")
		clitest.Must(t, addr, append([]string{"record", "grant", subject, "picks/web"},
			clitest.ProofArgs...)...)

		args := slices.Insert(strings.Fields("record "+tt.args), 2, subject)
		got := clitest.Ask(t, addr, args...)
		_, warning, _ := strings.Cut(got.Stderr, "still allowed after this objection: ")
		isExpected := strings.HasPrefix(warning, tt.want) && (warning == "") == (tt.want == "")
		if got.Code != cli.ExitDone || !isExpected {
			t.Errorf("consentd %v = %+v, want success with the warning %q", args, got, tt.want)
		}
	}

	// Support records the objection under the address, and the consent is under a linked id.
	clitest.Must(t, addr, "record", "link", "user-0", "anna@example.com")
	got := clitest.Ask(t, addr, "record", "object", "anna@example.com", "picks/web", "orders",
		"offers/email", "--marketing")
	if !strings.Contains(got.Stderr, "this objection: picks/web"+marketing) ||
		!strings.Contains(got.Stderr, "this objection: orders. A person can't") {
		t.Errorf("record object under a linked id = %+v, want a warning for two permissions", got)
	}

	// The key also applies the objections that were recorded without it.
	classified := strings.Replace(policy, "picks: {", "picks: {profiling_for_marketing: true, ", 1)
	clitest.Must(t, addr, "policy", "apply", clitest.WriteFile(t, "policy.yaml", classified))
	for _, subject := range []string{"user-0", "user-1"} {
		got := clitest.Ask(t, addr, "check", subject, "picks/web", "--fully-consistent")
		if got.Code != cli.ExitDenied {
			t.Errorf("check %s with profiling_for_marketing = %+v, want DENY", subject, got)
		}
	}
}
