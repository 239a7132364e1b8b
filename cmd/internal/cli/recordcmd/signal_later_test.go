package recordcmd

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/testtcf"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// growingShop is a replica whose policy changes after signals are recorded.
type growingShop struct {
	t    *testing.T
	addr string
}

// growingPolicy writes a policy with purposes such as "ads: gpc: ignore", and returns its path.
func growingPolicy(t *testing.T, purposes ...string) string {
	t.Helper()
	document := "tcf: {vendor: 755, consent: [1, 3, 4]}\npurposes:\n"
	for _, purpose := range purposes {
		name, keys, _ := strings.Cut(purpose, ": ")
		document += fmt.Sprintf("  %s: {bases: [consent, legitimate_interest], assessment: a, "+
			"notice_at_collection: true, profiling_for_marketing: true, %s}\n", name, keys)
	}
	return clitest.WriteFile(t, "policy.yaml", document)
}

func newGrowingShop(t *testing.T, purposes ...string) growingShop {
	t.Helper()
	return growingShop{t, clitest.StartServer(t, "--policy", growingPolicy(t, purposes...))}
}

func (s growingShop) run(command string) string {
	s.t.Helper()
	return clitest.Must(s.t, s.addr, strings.Fields(command)...)
}

func (s growingShop) apply(purposes ...string) clitest.Result {
	s.t.Helper()
	return clitest.Ask(s.t, s.addr, "policy", "apply", growingPolicy(s.t, purposes...))
}

// want checks a decision. The question has the arguments of the command check.
func (s growingShop) want(decision, question string) {
	s.t.Helper()
	got := clitest.Ask(s.t, s.addr, strings.Fields("check --fully-consistent "+question)...)
	if !strings.Contains(got.Stdout, decision) {
		s.t.Errorf("check %s = %+v, want %s", question, got, decision)
	}
}

// consent records a form with a consent to the purpose partner.
func (s growingShop) consent(subject, reference string, at time.Time) error {
	records := consentv1.NewRecordServiceClient(clitest.Dial(s.t, s.addr))
	_, err := records.RecordForm(s.t.Context(), &consentv1.RecordFormRequest{
		Subject:     subject,
		Granted:     []string{"partner"},
		SubmittedAt: timestamppb.New(at),
		Evidence: &consentv1.Evidence{
			Method:    consentv1.Method_METHOD_WEB_FORM,
			Source:    "settings",
			Reference: reference,
		},
	})
	return err
}

func hoursAgo(hours int) time.Time { return time.Now().Add(-time.Duration(hours) * time.Hour) }

func atHoursAgo(hours int) string {
	return " --at " + hoursAgo(hours).Format(time.RFC3339)
}

func TestSignalCoversLaterPermissions(t *testing.T) {
	t.Parallel()
	s := newGrowingShop(t, "ads: channels: {web: }", "tips: gpc: ignore", "ranking: gpc: ignore")
	s.run("record signal anna --gpc" + atHoursAgo(5))
	s.run("record signal berta --gpp-sid 8 --gpp " + testtcf.DoNotSell + atHoursAgo(5))
	s.run("record link anna anna-linked anna-unlinked" + atHoursAgo(4))
	s.run("record unlink anna-unlinked")

	applied := s.apply("ads: channels: {web: , app: }", "tips: gpc: objection",
		"ranking: gpc: ignore", "partner: gpc: objection")
	if applied.Code != cli.ExitDone || strings.Contains(applied.Stdout, "partner  ") {
		t.Fatalf("policy apply = %+v, want success, and no id that gains partner", applied)
	}

	people := []string{"anna", "berta", "anna-linked", "anna-unlinked", "cara --also anna"}
	for _, ids := range people {
		for _, permission := range []string{"ads/app", "tips", "partner"} {
			s.want("DENY", ids+" "+permission)
		}
		s.want("ALLOW", ids+" ranking")
	}
	ids := clitest.WriteFile(t, "ids.txt", "anna\nberta\nanna-linked\ncara\n")
	if got := s.run("segment partner --fully-consistent --in " + ids); got != "cara\n" {
		t.Errorf("segment partner = %q, want only cara", got)
	}

	// The remedy of the explanation works, also under a linked id, and only for its permission.
	for _, id := range []string{"anna-linked", "anna"} {
		got := clitest.Ask(t, s.addr, "check", id, "partner", "--explain").Stdout
		hasRemedy := strings.Contains(got, "lift the objection to partner")
		if !strings.Contains(got, "(gpc)") || !hasRemedy {
			t.Errorf("check %s --explain = %q, want the signal's event and a remedy", id, got)
		}
		s.run("record lift-objection " + id + " partner --proof tickets/" + id)
		s.want("ALLOW", id+" partner")
		s.want("DENY", id+" tips")
	}

	s.run("record lift-objection berta ads/web --proof tickets/3")
	s.want("ALLOW", "berta ads/web")
	s.want("DENY", "berta partner")
}

func TestConsentToPermissionThatSignalLacks(t *testing.T) {
	t.Parallel()
	s := newGrowingShop(t, "ads: gpc: objection", "partner: gpc: ignore")
	if err := s.consent("anna", "forms/1", hoursAgo(6)); err != nil {
		t.Fatal(err)
	}
	signal := "record signal anna --gpc"
	s.run(signal + atHoursAgo(5))
	applied := s.apply("ads: gpc: objection", "partner: gpc: objection",
		"banner: channels: {web: {bases: [consent], tcf: [1, 3, 4]}, app: }")
	if applied.Code != cli.ExitDone {
		t.Fatalf("policy apply = %+v, want success", applied)
	}
	s.want("DENY", "anna partner")

	err := s.consent("anna", "forms/1", hoursAgo(4))
	if err == nil || !strings.Contains(err.Error(), "reference") {
		t.Errorf("RecordForm(replay) = %v, want an error about its reference", err)
	}
	s.want("DENY", "anna partner")

	click := time.Now()
	clitest.Ask(t, s.addr, "record", "signal", "anna", "--at", click.Format(time.RFC3339Nano),
		"--tc-string", testtcf.AcceptAll(click).String())
	s.want("DENY", "anna banner/web")

	if err := s.consent("anna", "forms/2", hoursAgo(3)); err != nil {
		t.Errorf("RecordForm(new consent) = %v, want nil", err)
	}
	s.want("ALLOW", "anna partner")
	s.want("DENY", "anna ads")

	// A plain objection to the original permission isn't a new signal.
	s.run("record object anna ads")
	s.want("ALLOW", "anna partner")
	s.run(signal)
	s.want("DENY", "anna partner")
}

// TestRenameKeepsSignal retires the only permission that a signal names.
func TestRenameKeepsSignal(t *testing.T) {
	t.Parallel()
	s := newGrowingShop(t, "ads: gpc: objection")
	s.run("record signal anna --gpc")

	if got := s.apply("offers: gpc: ignore"); !strings.Contains(got.Stderr, "ALLOWS_OPTED_OUT") {
		t.Errorf("policy apply of a rename that drops gpc = %+v, want ALLOWS_OPTED_OUT", got)
	}
	if got := s.apply("offers: gpc: objection"); got.Code != cli.ExitDone {
		t.Errorf("policy apply of a rename = %+v, want success", got)
	}
	s.want("DENY", "anna offers")
}
