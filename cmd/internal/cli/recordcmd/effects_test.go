package recordcmd

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/internal/test/clitest"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// TestChangesOfWithdrawal checks the decision changes reported for --all and --consents-only, in
// dry runs and real writes.
func TestChangesOfWithdrawal(t *testing.T) {
	t.Parallel()
	addr := clitest.StartShop(t)
	const letters = "newsletter/post (LEGITIMATE_INTEREST)"
	withdraw := []string{"record", "withdraw", "anna@example.com", "-o", "json"}

	all := clitest.Ask(t, addr, append(withdraw, "--all", "--dry-run")...)
	if !strings.Contains(all.Stderr,
		"would also deny permissions not based on consent: "+letters+". Use --consents-only") {
		t.Errorf("withdraw --all --dry-run stderr = %q, want a --consents-only hint", all.Stderr)
	}
	calls := changeOutput{"", "newsletter/phone", "ALLOW", "CONSENT", "DENY", "WITHDRAWN"}
	post := changeOutput{"", "newsletter/post", "ALLOW", "LEGITIMATE_INTEREST", "DENY", "WITHDRAWN"}
	if changes := clitest.Decode[Output](t, all.Stdout).Changes; !slices.Contains(changes, calls) ||
		!slices.Contains(changes, post) {
		t.Errorf("withdraw --all --dry-run changes = %v, want them to include %v and %v",
			changes, calls, post)
	}

	for _, dryRun := range []string{"--dry-run", "--dry-run=false"} {
		got := clitest.Ask(t, addr, append(withdraw, "--consents-only", dryRun)...)
		changes := clitest.Decode[Output](t, got.Stdout).Changes
		if got.Code != cli.ExitDone || !slices.Contains(changes, calls) || slices.Contains(changes,
			post) || strings.Contains(got.Stderr, letters) {
			t.Errorf("withdraw --consents-only %s = %+v, want newsletter/phone denied and "+
				"newsletter/post unchanged", dryRun, got)
		}
	}
	if got := clitest.Ask(t, addr, "check", "anna@example.com", "newsletter/post",
		"--fully-consistent"); got.Code != cli.ExitDone {
		t.Errorf("check newsletter/post after --consents-only = %+v, want ALLOW by legitimate "+
			"interest", got)
	}

	got := clitest.Ask(t, addr, "record", "withdraw", "anna@example.com", "--all")
	if !strings.Contains(got.Stdout,
		"newsletter/post  ALLOW LEGITIMATE_INTEREST  DENY WITHDRAWN\n") ||
		!strings.Contains(got.Stderr, "also denied permissions not based on consent: "+letters) {
		t.Errorf("withdraw --all = %+v, want newsletter/post denied with a warning", got)
	}
	if again := clitest.Ask(t, addr, "record", "withdraw", "anna@example.com",
		"--all"); strings.Contains(again.Stdout, "PERMISSION") {
		t.Errorf("second withdraw --all = %+v, want no changes", again)
	}
}

// TestAnswersOfEveryVerb checks that every record subcommand reports the resulting decision and
// whether a permission was revoked. The reported decision must match the check command.
func TestAnswersOfEveryVerb(t *testing.T) {
	t.Parallel()
	addr := clitest.ShareServer(t)
	arguments := map[scopeRule][]string{permissionsOnly: {"newsletter/phone"},
		anyScope: {"newsletter/phone"}, otherIDs: {"customer-1001"}}
	for _, v := range verbs() {
		subject := v.name + "@example.com"
		clitest.Must(t, addr, append([]string{"record", "grant", subject, "newsletter/phone"},
			clitest.ProofArgs...)...)
		args := append([]string{"record", v.name, subject, "-o", "json"}, arguments[v.scope]...)
		switch v.name {
		case "set":
			args = append(args, "business=true")
		case "evidence":
			args = append(args, clitest.ProofArgs...)
		case "lift-objection", "unsuppress", "unrestrict", "grounds":
			args = append(args, "--proof", "tickets/1")
		}
		out := clitest.Decode[Output](t, clitest.Must(t, addr, args...))
		changes := out.Changes
		ended := slices.ContainsFunc(changes,
			func(c changeOutput) bool {
				return c.Permission == "newsletter/phone" &&
					c.From == "ALLOW"
			})
		denied := clitest.Ask(t, addr, "check", subject, "newsletter/phone",
			"--fully-consistent").Code == cli.ExitDenied
		if ended != denied {
			t.Errorf("record %s: newsletter/phone revoked = %t, want %t; changes: %v",
				v.name, ended, denied, changes)
		}
		isAbout := v.scope == permissionsOnly || v.scope == anyScope
		for _, held := range out.Answers {
			if held.Permission != "newsletter/phone" || held.Subject != "" && held.Subject != subject {
				continue
			}
			if isAbout = false; held.Allowed == denied || held.Reason == "" {
				t.Errorf("record %s: Allowed = %t, want %t with a reason: %+v",
					v.name, held.Allowed, !denied, held)
			}
		}
		if isAbout {
			t.Errorf("record %s: answers = %+v, want one for newsletter/phone", v.name, out.Answers)
		}
	}
}

// pausedChecks is a fake server whose checks fail with Unavailable.
type pausedChecks struct {
	consentv1.UnimplementedPermissionServiceServer
	reason string
}

func (p pausedChecks) Explain(
	context.Context, *consentv1.ExplainRequest,
) (*consentv1.ExplainResponse, error) {
	refusal, err := status.New(codes.Unavailable, "the replicas were upgraded").
		WithDetails(&errdetails.ErrorInfo{Reason: p.reason})
	if err != nil {
		return nil, err
	}
	return nil, refusal.Err()
}

// TestWriteWhileChecksPause checks that record reports the server's error when the write succeeds
// but the resulting decisions are unavailable.
func TestWriteWhileChecksPause(t *testing.T) {
	t.Parallel()
	for _, reason := range []string{"STALE", "NOT_READY"} {
		addr := clitest.StartFake(t, func(s *grpc.Server) {
			consentv1.RegisterRecordServiceServer(s, &fakeRecords{})
			consentv1.RegisterPermissionServiceServer(s, pausedChecks{reason: reason})
		})

		got := clitest.Ask(t, addr, "record", "withdraw", "anna", "p")
		want := "event recorded, but the answers can't be shown, " +
			"because checks are failing: " +
			"the replicas were upgraded (" + reason + ")"
		if got.Code != cli.ExitDone || !strings.Contains(got.Stderr, want) {
			t.Errorf("%s: record withdraw = %+v, want success with warning %q", reason, got, want)
		}
	}
}

// TestWriteWithoutAnswers writes events to a server that can't return policies, decisions or
// records. The warning must not suggest that the write failed.
func TestWriteWithoutAnswers(t *testing.T) {
	t.Parallel()
	addr, records := startFakeRecords(t)
	for _, args := range []string{"withdraw anna --all", "withdraw anna --consents-only",
		"withdraw anna p --at 2026-01-10T09:00:00Z", "erase anna", "grant anna p"} {
		written := len(records.requests)
		got := clitest.Ask(t, addr, append([]string{"record"}, strings.Fields(args)...)...)
		if got.Code != cli.ExitDone || len(records.requests) != written+1 ||
			!strings.Contains(got.Stderr, "event recorded, but the answers can't be shown") {
			t.Errorf("record %s = %+v, want 1 successful write and an \"answers can't be shown\" "+
				"warning", args, got)
		}
		if strings.Contains(got.Stdout, "BEFORE") || strings.Contains(got.Stdout, "changed") {
			t.Errorf("record %s stdout = %q, want no decision changes", args, got.Stdout)
		}
	}
	if got := clitest.Ask(t, addr, "record", "erase", "anna",
		"--dry-run"); !strings.Contains(got.Stderr,
		"the answers can't be shown: ") {
		t.Errorf("record erase --dry-run = %+v, want an \"answers can't be shown\" warning", got)
	}
	got := clitest.Ask(t, addr, "record", "withdraw", "anna", "--consents-only")
	if scope := records.last(t).GetScope(); scope != nil ||
		!strings.Contains(got.Stderr, "everything is withdrawn, as with --all") {
		t.Errorf("withdraw --consents-only without a policy: scope = %v, want nil (everything) "+
			"and a warning:\n%s", scope, got.Stderr)
	}
}

// TestConsentsOfAnotherPolicy checks that --consents-only also withdraws a consent whose permission
// isn't in the current policy.
func TestConsentsOfAnotherPolicy(t *testing.T) {
	t.Parallel()
	addr := clitest.StartShop(t)
	clitest.Must(t, addr, "policy", "apply", "../../../consentd/e2e/testdata/policy_stricter.yaml")
	clitest.Must(t, addr, "record", "withdraw", "anna@example.com", "--consents-only")
	clitest.Must(t, addr, "policy", "apply", clitest.ShopPolicy)
	if got := clitest.Ask(t, addr, "check", "anna@example.com", "newsletter/phone",
		"--fully-consistent"); got.Code != cli.ExitDenied {
		t.Errorf("check after the withdrawn permission was re-added = %+v, want ExitDenied", got)
	}
}

// TestManyConsents withdraws more permissions than fit into one event.
func TestManyConsents(t *testing.T) {
	t.Parallel()
	addr := clitest.ShareServer(t)
	var policy strings.Builder
	policy.WriteString("purposes:\n  crm: {bases: [contract], necessary_for_contract: true}\n")
	for i := range 2*maxScopeNames + 1 {
		fmt.Fprintf(&policy, "  purpose_%d: {bases: [consent]}\n", i)
	}
	clitest.Must(t, addr, "policy", "apply", clitest.WriteFile(t, "policy.yaml", policy.String()))
	got := clitest.Ask(t, addr, "record", "withdraw", "anna@example.com", "--consents-only")
	if got.Code != cli.ExitDone || !strings.Contains(got.Stdout, fmt.Sprintf("and %d more",
		2*maxScopeNames+1-maxShown)) {
		t.Errorf("withdraw --consents-only = %+v, want success with the list truncated to %d "+
			"entries", got, maxShown)
	}
	out := clitest.Decode[Output](t, clitest.Must(t, addr, "record", "withdraw", "anna@example.com",
		"--consents-only", "-o", "json"))
	if len(out.Effects) != 3 {
		t.Errorf("withdraw --consents-only wrote %d events, want 3", len(out.Effects))
	}
}

// TestNoConsents checks that --consents-only fails if there is no consent to withdraw.
func TestNoConsents(t *testing.T) {
	t.Parallel()
	addr := clitest.ShareServer(t)
	policy := clitest.WriteFile(t, "policy.yaml",
		"purposes:\n  crm: {bases: [contract], necessary_for_contract: true}\n")
	clitest.Must(t, addr, "policy", "apply", policy)
	got := clitest.Ask(t, addr, "record", "withdraw", "anna@example.com", "--consents-only")
	if got.Code != cli.ExitFailed || !strings.Contains(got.Stderr,
		"no consent to withdraw, nothing was written") {
		t.Errorf("withdraw --consents-only = %+v, want a \"no consent to withdraw\" error", got)
	}
}

// TestLaterConsentsAreNamed checks that record lists the later consents that supersede an opt-out,
// if the server reports them.
func TestLaterConsentsAreNamed(t *testing.T) {
	t.Parallel()
	addr, records := startFakeRecords(t)
	records.effect = consentv1.Effect_EFFECT_SUPERSEDED
	withdraw := []string{"record", "withdraw", "anna", "news", "--at", "2026-07-10T09:00:00Z"}
	const generic = "a later event still applies"
	if got := clitest.Ask(t, addr, withdraw...); !strings.Contains(got.Stderr, generic) {
		t.Errorf("record withdraw without listed consents = %+v, want %q", got, generic)
	}
	records.later = []*consentv1.LaterConsent{
		{Permission: "news/email", GivenAt: timestampAt(t, "2026-07-12T09:00:00Z")},
		{Permission: "news/post", GivenAt: timestampAt(t, "2026-07-13T09:00:00Z")},
	}
	if got := clitest.Ask(t, addr, withdraw...); strings.Contains(got.Stderr, generic) ||
		!strings.Contains(got.Stderr, "a later consent still applies: news/email since "+
			"2026-07-12T09:00:00Z, news/post since 2026-07-13T09:00:00Z. If the opt-out is") {
		t.Errorf("record withdraw = %+v, want both later consents listed", got)
	}
}

// TestWithdrawalBeforeConsent checks that a withdrawal dated one day before the consent is
// superseded.
func TestWithdrawalBeforeConsent(t *testing.T) {
	t.Parallel()
	addr := clitest.ShareServer(t)
	grant := []string{"record", "grant", "anna@example.com", "newsletter/phone"}
	clitest.Must(t, addr, append(append(grant, clitest.ProofArgs...), "--at",
		"2026-07-10T09:00:00Z")...)
	got := clitest.Ask(t, addr, "record", "withdraw", "anna@example.com", "--all", "--at",
		"2026-07-09", "--timezone", "UTC")
	if !strings.HasPrefix(got.Stdout, "SUPERSEDED") ||
		!strings.Contains(got.Stderr, "still applies") ||
		!strings.Contains(got.Stderr, "If the opt-out is more recent, record it again") {
		t.Errorf("backdated record withdraw = %+v, want SUPERSEDED and a hint to record it again",
			got)
	}
	clitest.Must(t, addr, "check", "anna@example.com", "newsletter/phone")
}

// TestRepeatedConsent replays a consent without a date, as a nightly job would. It is treated as a
// new consent after an opt-out only if it has a different proof.
func TestRepeatedConsent(t *testing.T) {
	t.Parallel()
	addr := clitest.ShareServer(t)
	grant := slices.Concat(
		[]string{"record", "grant", "anna@example.com", "newsletter/phone"}, clitest.ProofArgs,
	)
	clitest.Must(t, addr, append(grant, "--at", "2026-07-10T09:00:00Z")...)
	const (
		ended  = "send a new reference"
		remedy = ". To record a new one, add its own --proof\n"
	)
	for _, tt := range []struct{ name, event, effect, says string }{
		{"at once", "", "UNCHANGED",
			"the event of 2026-07-10T09:00:00Z is already recorded" + remedy},
		{"after a withdrawal", "withdraw", "SUPERSEDED", ended},
		{"after an erasure", "erase", "SUPERSEDED", ended},
	} {
		t.Run(tt.name, func(t *testing.T) {
			if tt.event != "" {
				clitest.Must(t, addr, "record", tt.event, "anna@example.com", "--all")
			}
			got := clitest.Ask(t, addr, grant...)
			if !strings.HasPrefix(got.Stdout, tt.effect) || !strings.Contains(got.Stderr, tt.says) {
				t.Errorf("replayed record grant = %+v, want %s and %q", got, tt.effect, tt.says)
			}
			if (got.Code == cli.ExitFailed) != (tt.says == ended) {
				t.Errorf("replayed record grant = %+v, want exit code 1 only if it is ignored", got)
			}
		})
	}
	got := clitest.Ask(t, addr, append(grant, "--proof", "forms/8813")...)
	if got.Stderr != "" || !strings.HasPrefix(got.Stdout, "APPLIED") {
		t.Errorf("record grant with a new proof = %+v, want APPLIED without warnings", got)
	}
	clitest.Must(t, addr, "record", "withdraw", "ben@example.com", "--all")
	got = clitest.MustBeIgnored(t, addr, "record", "grant", "ben@example.com", "newsletter/phone",
		"--notice-version", "3", "--method", "web_form", "--source", "banner")
	if !strings.HasPrefix(got.Stdout, "SUPERSEDED") || !strings.Contains(got.Stderr, "--at") {
		t.Errorf("record grant without --proof after a withdrawal = %+v, want SUPERSEDED and the "+
			"remedy", got)
	}
}

// TestTimeWithoutZone gives --at as the clock time of an hour ago in UTC-5.
func TestTimeWithoutZone(t *testing.T) {
	t.Parallel()
	addr := clitest.ShareServer(t)
	local := time.Now().UTC().Add(-6 * time.Hour).Format("2006-01-02 15:04")
	grant := slices.Concat([]string{"record", "grant", "anna", "newsletter/phone"},
		clitest.ProofArgs, []string{"--at"})

	got := clitest.Ask(t, addr, append(grant, local)...)
	if got.Code != cli.ExitUsage || !strings.Contains(got.Stderr, "--timezone") {
		t.Errorf("record grant --at %q = %+v, want a usage error with --timezone", local, got)
	}

	clitest.Must(t, addr, append(grant, time.Now().Add(-2*time.Hour).Format(time.RFC3339))...)
	clitest.Must(t, addr, "record", "withdraw", "anna", "newsletter/phone", "--at", local)
	got = clitest.Ask(t, addr, "check", "anna", "newsletter/phone", "--fully-consistent")
	if got.Code != cli.ExitDenied {
		t.Errorf("check after record withdraw --at %q = %+v, want DENY", local, got)
	}
}

// TestReplayedUndatedEvents replays undated events after another source has recorded a conflicting
// event.
func TestReplayedUndatedEvents(t *testing.T) {
	t.Parallel()
	addr := clitest.ShareServer(t)
	const crm, ticket, page = " --source crm", " --proof tickets/1", " newsletter/phone"
	for _, tt := range []struct{ name, first, since, effect, says string }{
		{"a lifted objection", "lift-objection anna" + page + ticket, "object anna" + page,
			"SUPERSEDED", "the lifting event is ignored"},
		{"a lifted objection, alone", "lift-objection ben" + page + ticket, "set ben business=true",
			"UNCHANGED", " is already recorded. To record a new one, add its own --proof"},
		{"one of two facts", "set carla country=DE business=true" + crm, "set carla country=PL",
			"SUPERSEDED", "some attributes weren't applied"},
		{"a refusal with a reference", "refuse dora --proof notes/17" + page + crm, "grant dora" + page +
			" --proof f/1", "APPLIED", "notes/17 of 20"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			for _, command := range []string{tt.first, tt.since} {
				clitest.Must(t, addr, append([]string{"record"}, strings.Fields(command)...)...)
			}
			got := clitest.Ask(t, addr, append([]string{"record"}, strings.Fields(tt.first)...)...)
			hasOutput := strings.HasPrefix(got.Stdout, tt.effect) &&
				strings.Contains(got.Stderr, tt.says)
			if got.Code != cli.ExitDone || !hasOutput {
				t.Errorf("replayed record %s = %+v, want exit code 0, %s and %q",
					tt.first, got, tt.effect, tt.says)
			}
		})
	}
}

// TestFactsAfterErasure sets attributes that require an explicit timestamp after an erasure. It
// records each one without --at, and then with --at as the warning suggests.
func TestFactsAfterErasure(t *testing.T) {
	t.Parallel()
	addr := clitest.ShareServer(t)
	for _, fact := range []string{"contract_active=true", "guardian_authorised=true"} {
		subject, _, _ := strings.Cut(fact, "=")
		clitest.Must(t, addr, "record", "set", subject, "guardian_authorised=false",
			"--at", "2026-07-09T09:00:00Z")
		clitest.Must(t, addr, "record", "erase", subject, "--at", "2026-07-10T09:00:00Z")
		set := []string{"record", "set", subject, fact}
		got := clitest.Ask(t, addr, set...)
		if !strings.HasPrefix(got.Stdout, "SUPERSEDED") ||
			!strings.Contains(got.Stderr, "add the time, such as --at") {
			t.Errorf("record set %s after an erasure = %+v, want SUPERSEDED and an --at hint",
				fact, got)
		}
		got = clitest.Ask(t, addr, append(set, "--at", "2026-07-24T14:30:00Z")...)
		if !strings.HasPrefix(got.Stdout, "APPLIED") || got.Stderr != "" {
			t.Errorf("record set %s --at = %+v, want APPLIED without warnings", fact, got)
		}
	}
}

// TestErrorsNameMisspelledTenant also covers a tenant that a misspelled opt-out has created. The
// server then reports an unknown permission instead.
func TestErrorsNameMisspelledTenant(t *testing.T) {
	t.Parallel()
	addr := clitest.StartShop(t)
	optOut := clitest.Ask(t, addr, "record", "withdraw", "anna", "--all", "--tenant", "created")
	if !strings.HasPrefix(optOut.Stderr, `consentd: tenant "created"`) {
		t.Errorf("record withdraw = %+v, want the first warning to name the tenant", optOut)
	}

	advice := regexp.MustCompile(`spelling\..* may have lost its data.* If the tenant is new`)
	optOuts := clitest.WriteFile(t, "out.csv", "email,status\nanna@example.com,unsubscribed\n")
	ids := clitest.WriteFile(t, "ids.txt", "anna\n")
	list := clitest.WriteFile(t, "list.csv", "email,status\nanna@example.com,subscribed\n")
	for _, tenant := range []string{"absent", "created"} {
		want := `tenant "` + tenant + `"`
		for _, args := range [][]string{
			{"check", "anna"},
			{"check", "anna", "newsletter/email"},
			{"segment", "--in", ids, "newsletter/email"},
			{"policy", "show"},
			{"audit", list, "--permission", "newsletter/email"},
			{"audit", optOuts, "--permission", "newsletter/email"},
			{"import", list, "--permission", "newsletter/email"},
		} {
			got := clitest.Ask(t, addr, append(args, "--tenant", tenant)...)
			if got.Code != cli.ExitFailed || !strings.Contains(got.Stderr, want) {
				t.Errorf("consentd %v = %+v, want ExitFailed and %s", args, got, want)
			}
			if !advice.MatchString(got.Stderr) {
				t.Errorf("consentd %v = %+v, want a match for %q", args, got, advice)
			}
		}
	}
}

// TestRepeatedOptOutRevealsMisspelling follows the advice for an opt-out that precedes the policy.
func TestRepeatedOptOutRevealsMisspelling(t *testing.T) {
	t.Parallel()
	addr := clitest.StartShop(t)
	policy := clitest.WriteFile(t, "policy.yaml",
		clitest.Run(t, "policy", "template", "--for", "newsletter").Stdout)
	optOuts := clitest.WriteFile(t, "out.csv", "email,status\nanna@example.com,unsubscribed\n")

	advice := regexp.MustCompile(`spelling.* lost its data.* policy apply.* repeat the command`)
	for tenant, args := range map[string][]string{
		"recorded": {"record", "withdraw", "anna", "newsleter/email"},
		"imported": {"import", optOuts, "--permission", "newsleter/email"},
	} {
		args = append(args, "--tenant", tenant)
		got := clitest.Ask(t, addr, args...)
		if !advice.MatchString(got.Stderr) {
			t.Errorf("consentd %v = %+v, want a match for %q", args, got, advice)
		}

		clitest.Must(t, addr, "policy", "apply", policy, "--tenant", tenant)
		got = clitest.Ask(t, addr, args...)
		if got.Code == 0 || !strings.Contains(got.Stderr, "did you mean newsletter/email?") {
			t.Errorf("repeated consentd %v = %+v, want a failure and the right name", args, got)
		}
	}
}

// TestUnknownSubject checks the warning for an opt-out with a misspelled id. The warning comes from
// the write response, so it also reaches callers that can't read records.
func TestUnknownSubject(t *testing.T) {
	t.Parallel()
	addr := clitest.StartShop(t)
	isUnknown := func(got clitest.Result, subject string) bool {
		return strings.Contains(got.Stderr, "no previous record for "+subject+":")
	}
	for subject, known := range map[string]bool{"ana@example.com": false,
		"Anna@Example.com": true} {
		got := clitest.Ask(t, addr, "record", "object", subject, "--all")
		if isUnknown(got, subject) == known {
			t.Errorf("record object %s: has unknown id warning = %t, want %t: %+v",
				subject, known, !known, got)
		}
	}
	first := clitest.Ask(t, addr, "record", "set", "new@example.com", "guardian_authorised=false")
	if isUnknown(first, "new@example.com") {
		t.Errorf("record set for a new id = %+v, want no unknown id warning", first)
	}
	addr, records := startFakeRecords(t)
	records.unknown = []uint32{0}
	if got := clitest.Ask(t, addr, "record", "object", "ana", "--all"); !isUnknown(got, "ana") {
		t.Errorf("record object without read access = %+v, want an unknown id warning", got)
	}
}

// TestStrict revokes blocking events using a misspelled permission or channel. The command exits
// with ExitUncovered only if --strict is set.
func TestStrict(t *testing.T) {
	t.Parallel()
	addr := clitest.ShareServer(t)
	events := clitest.WriteFile(t, "events.ndjson",
		`{"subject": "anna@example.com", "kind": "EVENT_KIND_OBJECTION_LIFTED", `+
			`"occurred_at": "2026-07-10T09:00:00Z", "scope": {"channels": ["mail"]}}`)
	for args, want := range map[string]string{
		"record lift-objection anna newsletter/fone --proof t/1": `"newsletter/fone", so this may`,

		"record deliverable anna channels=mail":  `"mail", so this may change no`,
		"record deliverable anna channels=email": "",
		"import " + events + " --format ndjson":  `the channel "mail", so this may`,
	} {
		code := cli.ExitUncovered
		if want == "" {
			code = cli.ExitDone
		}
		args := strings.Fields(args)
		usual, strict := clitest.Ask(t, addr, args...),
			clitest.Ask(t, addr, append(args, "--strict")...)
		if usual.Code != cli.ExitDone || strict.Code != code ||
			!strings.Contains(strict.Stderr, want) {
			t.Errorf("consentd %v: exit code = %d (%d with --strict), want 0 (%d and %q):\n%s",
				args, usual.Code, strict.Code, code, want, strict.Stderr)
		}
	}
}

// TestPlaceholdersAreRecorded checks that an opt-out for a placeholder id such as
// "customer-undefined" is recorded, with a warning that checks reject the id.
func TestPlaceholdersAreRecorded(t *testing.T) {
	t.Parallel()
	addr := clitest.ShareServer(t)
	got := clitest.Ask(t, addr, "record", "withdraw", "customer-undefined", "newsletter/email")
	if got.Code != cli.ExitUncovered ||
		!strings.Contains(got.Stderr, `the id "customer-undefined" is invalid for checks`) {
		t.Errorf("record withdraw customer-undefined = %+v, want code 4 with an invalid id "+
			"warning", got)
	}
	for _, args := range [][]string{
		{"record", "withdraw", "Bo Li <bo@example.com>", "newsletter/email"},
		{"record", "link", "bo@example.com", "Bo Li <bo@example.com>"},
		{"record", "unlink", "bo@example.com", "Bo Li <bo@example.com>"},
	} {
		got := clitest.Ask(t, addr, args...)
		if got.Code != cli.ExitDone || !strings.Contains(got.Stderr,
			"is invalid for checks") {
			t.Errorf("consentd %q = %+v, want success with an invalid id warning", args, got)
		}
	}
	link := clitest.Ask(t, addr, "record", "link", "customer-1001", "0")
	if link.Code != cli.ExitUsage || !strings.Contains(link.Stderr, "would link unrelated") {
		t.Errorf("record link with placeholder id 0 = %+v, want a usage error", link)
	}
	shown := clitest.Ask(t, addr, "subject", "show", "customer-undefined")
	if shown.Code != cli.ExitDone || !strings.Contains(shown.Stdout, "WITHDRAWN") {
		t.Errorf("subject show customer-undefined = %+v, want WITHDRAWN", shown)
	}
	refused := clitest.Ask(t, addr, "check", "customer-undefined", "newsletter/email")
	if refused.Code != cli.ExitUsage || !strings.Contains(refused.Stderr, "unset variable") {
		t.Errorf("check customer-undefined = %+v, want a usage error about an unset variable",
			refused)
	}
}

// TestAnswersNameOptOut checks the output when a customer unsubscribes from a newsletter. The
// withdrawal also denies similar-goods emails under another permission.
func TestAnswersNameOptOut(t *testing.T) {
	t.Parallel()
	addr := clitest.ShareServer(t)
	clitest.Must(t, addr, "policy", "apply", clitest.WriteFile(t, "policy.yaml", `
purposes:
  newsletter: {direct_marketing: true, bases: [consent], channels: {email: }}
  offers: {direct_marketing: true, bases: [consent, existing_customer], channels: {email: }}
`))
	clitest.Must(t, addr, "record", "set", "berta@example.com", "relationship=customer",
		"address_from_sale=true", "opt_out_notice_given=true")

	got := clitest.Must(t, addr, "record", "withdraw", "berta@example.com", "newsletter/email")
	for _, want := range []string{
		"  DENY WITHDRAWN\n", "  DENY NO_CONSENT (DENY WITHDRAWN with --similar-goods)\n",
	} {
		if !strings.Contains(got, want) {
			t.Errorf("record withdraw = %q, want it to contain %q", got, want)
		}
	}
}

// TestDryRunIsMarked checks that standard output alone tells a dry run from a write.
func TestDryRunIsMarked(t *testing.T) {
	t.Parallel()
	addr := clitest.StartServer(t, "--policy", clitest.WriteFile(t, "policy.yaml", `purposes:
  ads: {bases: [consent], gpc: objection}
`))
	for _, command := range []string{"erase anna", "withdraw ben ads", "signal cara --gpc"} {
		args := strings.Fields("record " + command + " --dry-run")
		table := clitest.Must(t, addr, args...)
		marked := regexp.MustCompile(`APPLIED.*dry run`).FindAllString(table, -1)
		if marked == nil || len(marked) != strings.Count(table, "APPLIED") {
			t.Errorf("consentd %v = %q, want each APPLIED marked as a dry run", args, table)
		}

		text := clitest.Must(t, addr, append(args, "-o", "json")...)
		if out := clitest.Decode[map[string]any](t, text); out["dry_run"] != true {
			t.Errorf("consentd %v -o json = %v, want dry_run", args, out)
		}
	}
}
