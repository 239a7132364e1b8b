package checkcmd_test

import (
	"context"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/cmd/internal/cli/recordcmd"
	"github.com/consentd/consentd/cmd/internal/cli/root"
	"github.com/consentd/consentd/internal/test/clitest"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

func TestMain(m *testing.M) { clitest.Main(m, root.Main, root.Run) }

// TestCheckShape checks the JSON keys that scripts rely on.
func TestCheckShape(t *testing.T) {
	t.Parallel()
	addr := clitest.ShareServer(t)
	got := clitest.Ask(t, addr, "check", "anna@example.com", "newsletter/email", "-o", "json")
	if got.Code != cli.ExitDenied || got.Stderr != "" {
		t.Fatalf("check exit code = %d, want ExitDenied and empty stderr:\n%s",
			got.Code, got.Stderr)
	}
	out := clitest.Decode[map[string]any](t, got.Stdout)
	if diff := cmp.Diff(
		[]string{"decisions", "policy_version", "revision", "subject"}, keys(out),
	); diff != "" {
		t.Errorf("check JSON keys mismatch (-want +got):\n%s", diff)
	}
	decision := out["decisions"].([]any)[0].(map[string]any)
	want := []string{
		"allowed", "basis", "cache_for", "decision", "next_change", "obligations", "permission",
		"reason",
	}
	if diff := cmp.Diff(want, keys(decision)); diff != "" {
		t.Errorf("decision JSON keys mismatch (-want +got):\n%s", diff)
	}
	if decision["allowed"] != false || decision["decision"] != "DENY" ||
		decision["reason"] != "NO_CONSENT" || decision["next_change"] != nil {
		t.Errorf("decision = %v, want DENY NO_CONSENT with a null next_change", decision)
	}
}

func keys(object map[string]any) []string {
	var names []string
	for name := range object {
		names = append(names, name)
	}
	slices.Sort(names)
	return names
}

func TestNotUTF8(t *testing.T) {
	t.Parallel()
	addr := clitest.ShareServer(t)
	for _, args := range [][]string{
		{"check", "m\xfcller", "crm_storage"}, {"record", "withdraw", "anna", "p\xfc"},
		{"subject", "show", "m\xfcller"},
		{"record", "grant", "anna", "newsletter/email", "--source", "m\xfcller"},
	} {
		got := clitest.Ask(t, addr, args...)
		if got.Code != cli.ExitUsage || !strings.Contains(got.Stderr, "UTF-8") ||
			strings.Contains(got.Stderr, "outcome of the write is unknown") {
			t.Errorf("consentd %q: exit code = %d, want a usage error about UTF-8; stderr:\n%s",
				args, got.Code, got.Stderr)
		}
	}
}

// TestReadYourWrite checks read-your-writes consistency using the revision returned by a write.
func TestReadYourWrite(t *testing.T) {
	t.Parallel()
	addr := clitest.ShareServer(t)
	out := clitest.Decode[recordcmd.Output](
		t,
		clitest.Must(t, addr, "record", "set", "anna@example.com", "relationship=customer", "-o",
			"json"),
	)
	clitest.Must(t, addr, "check", "anna@example.com", "newsletter/post", "--at-least",
		out.Revision)
	clitest.Must(t, addr, "check", "anna@example.com", "newsletter/post", "--fully-consistent")
	clitest.Must(t, addr, "subject", "show", "anna@example.com", "--at-least", out.Revision)
}

// fakeExplain returns a fixed explanation.
type fakeExplain struct {
	consentv1.UnimplementedPermissionServiceServer
}

func (fakeExplain) Explain(
	context.Context, *consentv1.ExplainRequest,
) (*consentv1.ExplainResponse, error) {
	return &consentv1.ExplainResponse{Revision: clitest.FakeRevision, PolicyVersion: 3,
		Age: durationpb.New(time.Second), Explanations: []*consentv1.Explanation{{
			Permission: "newsletter/email",
			Answer: &consentv1.Answer{
				Decision:   consentv1.Decision_DECISION_DENY,
				Reason:     consentv1.Reason_REASON_UNCONFIRMED,
				Basis:      consentv1.Basis_BASIS_CONSENT,
				NextChange: timestamppb.New(time.Date(2030, 1, 2, 3, 4, 5, 0, time.UTC)),
			},
			Steps: []*consentv1.Step{
				{
					Row: "3", Condition: "erased", Decision: consentv1.Decision_DECISION_DENY,
					WouldDecideReason: consentv1.Reason_REASON_ERASED,
					Facts:             []string{"erased_at = none"}, Source: "Art. 17 GDPR",
				},
				{
					Row: "21", Basis: consentv1.Basis_BASIS_CONSENT, Condition: "not confirmed",
					Matched: true, Decision: consentv1.Decision_DECISION_DENY,
					Reason: consentv1.Reason_REASON_UNCONFIRMED,
					Facts:  []string{"double_opt_in = true", "confirmed_at = never"},
					Source: "BGH I ZR 164/09",
				},
			},
			Failed: []*consentv1.FailedCondition{{
				Row: "21", Basis: consentv1.Basis_BASIS_CONSENT,
				Reason:  consentv1.Reason_REASON_UNCONFIRMED,
				Summary: "nothing confirms it", Detail: "nothing confirms it (confirmed_at = never)",
				Source: "BGH I ZR 164/09",
				Remedy: consentv1.Remedy_REMEDY_RECORD_CONFIRMATION,
				Advice: "record the confirmation, if it came",
			}},
		}}}, nil
}

func TestExplain(t *testing.T) {
	t.Parallel()
	addr := clitest.StartFake(t, func(s *grpc.Server) {
		consentv1.RegisterPermissionServiceServer(s, fakeExplain{})
	})
	const first = `DENY newsletter/email: nothing confirms it.
  Reason: UNCONFIRMED [BGH I ZR 164/09]
  Basis: CONSENT
  What to do: record the confirmation, if it came
  May change at: 2030-01-02T03:04:05Z
`
	for flag, want := range map[string]string{
		"--explain": first + "\n",
		"--steps": first + `  Conditions, in the order of evaluation:
    -    ERASED: erased [Art. 17 GDPR]
           erased_at = none
    YES  UNCONFIRMED (basis consent): not confirmed => DENY [BGH I ZR 164/09]
           double_opt_in = true; confirmed_at = never
  Failed conditions:
    UNCONFIRMED (basis consent): nothing confirms it (confirmed_at = never)
      RECORD_CONFIRMATION: record the confirmation, if it came

`,
	} {
		got := clitest.Run(t, "check", "anna", "newsletter/email", flag, "--addr", addr)
		if diff := cmp.Diff(want, got.Stdout); diff != "" || got.Code != cli.ExitDenied {
			t.Errorf("check %s: exit code = %d, want ExitDenied; stdout mismatch (-want +got):\n%s",
				flag, got.Code, diff)
		}
	}
	json := clitest.Run(
		t, "check", "anna", "newsletter/email", "--explain", "--addr", addr, "-o", "json",
	)
	for _, want := range []string{
		`"remedy": "RECORD_CONFIRMATION"`, `"row": "21"`, `"confirmed_at = never"`,
		`"reason": "UNCONFIRMED"`,
	} {
		if !strings.Contains(json.Stdout, want) {
			t.Errorf("check --explain -o json = %s, want it to contain %s", json.Stdout, want)
		}
	}
}

// TestExplainWithEvidence checks that an explanation lists the underlying events with their proofs.
func TestExplainWithEvidence(t *testing.T) {
	t.Parallel()
	addr := clitest.StartShop(t)
	record := func(line string) {
		t.Helper()
		clitest.Must(t, addr, append([]string{"record"}, strings.Fields(line)...)...)
	}
	const paper = " --method paper --source fair --proof scans/1"
	record("set anna@example.com address_from_sale=true opt_out_notice_given=true")
	record("object anna@example.com newsletter/post --proof letters/17")
	record("grant anna@example.com newsletter/email --at 2026-07-10" + paper)

	// Consent to recommendations expires, so use dates relative to now.
	daysAgo := func(n int) string { return time.Now().AddDate(0, 0, -n).Format(time.DateOnly) }
	granted, proven := daysAgo(10), daysAgo(9)
	record("grant anna@example.com recommendations/web --notice-version 3 --at " + granted)
	record("evidence anna@example.com recommendations/web --at " + proven + paper)

	for _, tt := range []struct {
		name, permission string
		want             []string // one pattern per event
	}{
		{"a consent", "newsletter/phone",
			[]string{"GRANTED newsletter/phone at .* reference=forms/8812"}},
		{"an objection", "newsletter/post",
			[]string{"OBJECTED newsletter/post at .* reference=letters/17"}},
		{"a consent that was proven later", "recommendations/web", []string{
			"GRANTED recommendations/web at " + granted + "T00:00:00Z notice_version=3",
			"EVIDENCE_ADDED recommendations/web at .* reference=scans/1",
		}},
		{"a sale, beside an unconfirmed consent", "newsletter/email", []string{
			"ATTRIBUTES_SET at .* relationship=CUSTOMER",
			"ATTRIBUTES_SET at .* address_from_sale=true",
		}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			args := []string{
				"check", "anna@example.com", tt.permission, "--steps", "--similar-goods",
			}
			got := clitest.Ask(t, addr, args...)
			events := regexp.MustCompile("  Event: .*").FindAllString(got.Stdout, -1)
			for i, want := range tt.want {
				if i < len(events) && !regexp.MustCompile(want).MatchString(events[i]) {
					t.Errorf("event line = %q, want a match for %q", events[i], want)
				}
			}
			out := clitest.Decode[struct{ Decisions []struct{ Events []any } }](
				t, clitest.Ask(t, addr, append(args, "-o", "json")...).Stdout,
			)
			if len(events) != len(tt.want) || len(out.Decisions[0].Events) != len(tt.want) {
				t.Errorf("got %d events in text and %d in JSON, want %d:\n%s",
					len(events), len(out.Decisions[0].Events), len(tt.want), got.Stdout)
			}
		})
	}
}

// fixedAnswer returns the same answer for every check.
type fixedAnswer struct {
	consentv1.UnimplementedPermissionServiceServer
	answer *consentv1.CheckResult
}

func (v fixedAnswer) Check(
	context.Context, *consentv1.CheckRequest,
) (*consentv1.CheckResponse, error) {
	return &consentv1.CheckResponse{Results: []*consentv1.CheckResult{v.answer}}, nil
}

// TestOnlyAllowSucceeds checks that the command succeeds only for ALLOW, not for DENY or a missing
// or unknown decision.
func TestOnlyAllowSucceeds(t *testing.T) {
	t.Parallel()
	answer := func(decision consentv1.Decision) *consentv1.CheckResult {
		return &consentv1.CheckResult{
			Permission: "a/b",
			Result: &consentv1.CheckResult_Answer{
				Answer: &consentv1.Answer{Decision: decision},
			},
		}
	}
	tests := []struct {
		name   string
		answer *consentv1.CheckResult
		code   int
	}{
		{"nothing", &consentv1.CheckResult{Permission: "a/b"}, cli.ExitFailed},
		{"unspecified", answer(consentv1.Decision_DECISION_UNSPECIFIED), cli.ExitDenied},
		{"of a later version", answer(77), cli.ExitDenied},
		{"deny", answer(consentv1.Decision_DECISION_DENY), cli.ExitDenied},
		{"allow", answer(consentv1.Decision_DECISION_ALLOW), cli.ExitDone},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			addr := clitest.StartFake(t, func(s *grpc.Server) {
				consentv1.RegisterPermissionServiceServer(s, fixedAnswer{answer: tt.answer})
			})
			got := clitest.Run(t, "check", "anna", "a/b", "--addr", addr, "-o", "json")
			if got.Code != tt.code ||
				strings.Contains(got.Stdout, `"ALLOW"`) != (tt.code == cli.ExitDone) {
				t.Errorf("check exit code = %d, want %d, with ALLOW only on success:\n%s",
					got.Code, tt.code, got.Stdout)
			}
		})
	}
}

// TestSwappedArguments checks that errors, which end up in logs, don't quote the id.
func TestSwappedArguments(t *testing.T) {
	t.Parallel()
	addr := clitest.StartShop(t)
	for _, command := range [][]string{
		{"check"},
		{"check", "--explain"},
		{"record", "withdraw"},
		{"record", "grant", "--method", "web_form", "--source", "shop", "--proof", "forms/1"},
	} {
		for _, id := range []string{"user-4711", "Anna4711@example.com"} {
			args := append(slices.Clone(command), "newsletter/email", id)
			got := clitest.Ask(t, addr, args...)
			if got.Code == 0 || got.Stderr == "" || strings.Contains(got.Stderr, "4711") {
				t.Errorf("%q exited with %d, want an error without the id:\n%s",
					args, got.Code, got.Stderr)
			}
		}
	}
}
