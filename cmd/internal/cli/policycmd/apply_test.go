package policycmd_test

import (
	"strings"
	"testing"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/internal/test/clitest"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"google.golang.org/grpc"
)

func wantTexts(t *testing.T, stream, got string, want ...string) {
	t.Helper()
	for _, text := range want {
		if !strings.Contains(got, text) {
			t.Errorf("%s of policy apply = %q, want it to contain %q", stream, got, text)
		}
	}
}

// TestApplyListsChanges makes changes that no stored record shows.
func TestApplyListsChanges(t *testing.T) {
	t.Parallel()
	addr := clitest.ShareServer(t)
	apply := func(document string, flags ...string) clitest.Result {
		path := clitest.WriteFile(t, "policy.yaml", document)
		return clitest.Ask(t, addr, append([]string{"policy", "apply", path, "--tenant", "lax"},
			flags...)...)
	}
	wantQuiet := func(document string) {
		t.Helper()
		if got := apply(document); got.Stderr != "" || strings.Count(got.Stdout, "\n") != 1 {
			t.Errorf("policy apply of %q = %+v, want one line and no warning", document, got)
		}
	}

	wantQuiet("purposes: {ads: {bases: [consent], direct_marketing: false, gpc: objection}, " +
		"aid: {bases: [vital_interest]}}")
	const review = "examined)\nthe changes listed above may still have other effects: review them\n"
	const withoutGPC = "purposes: {ads: {bases: [consent]}, aid: {bases: [vital_interest]}}"
	if got := apply(withoutGPC, "--dry-run").Stdout; !strings.HasSuffix(got, review) {
		t.Errorf("policy apply --dry-run without gpc = %q, want it to end with %q", got, review)
	}

	const looser = "keep_case: true\n" +
		"purposes: {ads: {bases: [vital_interest]}, b: {bases: [consent], direct_marketing: false}}"
	wantTexts(t, "JSON", apply(looser, "--dry-run", "-o", "json").Stdout,
		`"key": "gpc"`, `"before": "objection"`, `"flips": []`, `"people": 0`)

	dry := apply(looser, "--dry-run")
	wantTexts(t, "stdout", dry.Stdout, "today (0 ids examined)", "not examined: ", "keep_case\n")
	for _, got := range []clitest.Result{dry, apply(looser)} {
		wantTexts(t, "stdout", got.Stdout, "new permissions: b\n",
			"changed gpc of ads: objection -> ignore\n", "changed keep_case: false -> true\n")
		wantTexts(t, "stderr", got.Stderr, "warning: keep_case changes to true",
			"warning: everybody without a record becomes allowed: ads\n")
		if strings.Contains(got.Stderr, "too old") {
			t.Errorf("stderr of policy apply = %q, want no note about an old server", got.Stderr)
		}
	}
	wantQuiet(looser)
	if got := apply(looser+" # comment", "--dry-run").Stdout; strings.Contains(got, "review") {
		t.Errorf("policy apply --dry-run with a new comment = %q, want nothing to review", got)
	}
}

// TestApplyAdmitsGaps uses a server that compares only some checks, and fails to return the
// previous policy.
func TestApplyAdmitsGaps(t *testing.T) {
	t.Parallel()
	addr := clitest.StartFake(t, func(s *grpc.Server) {
		consentv1.RegisterPolicyServiceServer(s, samplingServer{reply: &consentv1.PutPolicyResponse{
			Policy: &consentv1.Policy{Version: 2}, Changed: true, Opened: &consentv1.PeopleCount{},
			Flips: []*consentv1.Flip{{Permission: "ads", Subjects: 1}},
		}})
	})

	got := clitest.Ask(t, addr, "policy", "apply", clitest.ShopPolicy)
	if got.Code != cli.ExitDone {
		t.Errorf("policy apply = %+v, want success, because the policy is in effect", got)
	}
	wantTexts(t, "stderr", got.Stderr, "warning: failed to list the changed settings",
		"warning: more decisions may have changed: the server is too old")

	got = clitest.Ask(t, addr, "policy", "apply", clitest.ShopPolicy, "--dry-run")
	if got.Code != cli.ExitFailed || !strings.Contains(got.Stderr, "the server is too old") {
		t.Errorf("policy apply --dry-run = %+v, want an error about an old server", got)
	}
}

func TestApplyRefusesToAllowOptedOut(t *testing.T) {
	t.Parallel()
	addr := clitest.ShareServer(t)
	file := func(purpose string) string {
		return clitest.WriteFile(t, "policy.yaml",
			"purposes: {"+purpose+": {bases: [public_task], direct_marketing: false}}")
	}
	clitest.Must(t, addr, "policy", "apply", file("old"), "--allow-opted-out")
	clitest.Must(t, addr, "record", "object", "anna", "old")
	renamed := file("new")

	const refusal = "would allow 1 person who has opted out"
	got := clitest.Ask(t, addr, "policy", "apply", renamed, "--dry-run")
	if got.Code != 0 || !strings.Contains(got.Stdout, "would be refused") ||
		!strings.Contains(got.Stderr, refusal) {
		t.Errorf("policy apply --dry-run = %+v, want success, and the refusal", got)
	}

	// Only the command line can confirm a change.
	got = clitest.Call{
		Args: []string{"policy", "apply", renamed},
		Env:  append(clitest.SettingsFor(t, addr), "CONSENTD_ALLOW_OPTED_OUT=true"),
	}.Run(t)
	if got.Code == 0 {
		t.Errorf("policy apply with CONSENTD_ALLOW_OPTED_OUT = %+v, want an error", got)
	}

	got = clitest.Ask(t, addr, "policy", "apply", renamed)
	if got.Code != 1 || !strings.Contains(got.Stderr, refusal) {
		t.Errorf("policy apply = %+v, want exit code 1, and the refusal", got)
	}
	got = clitest.Ask(t, addr, "policy", "apply", renamed, "--allow-opted-out")
	wantTexts(t, "stderr", got.Stderr, "may override the opt-outs of 1 id: old\n")
	clitest.Must(t, addr, "check", "anna", "new")

	// Anna gains a permission, but this change overrides none of her opt-outs.
	const task = "{bases: [public_task], direct_marketing: false}"
	const duty = "{bases: [legal_obligation], statute: AO, direct_marketing: false}"
	more := clitest.WriteFile(t, "policy.yaml", "purposes: {new: "+task+", more: "+duty+"}")
	got = clitest.Ask(t, addr, "policy", "apply", more, "--dry-run")
	wantTexts(t, "stderr", got.Stderr, "note: more doesn't count as a replacement of ")
	got = clitest.Ask(t, addr, "policy", "apply", more)
	wantTexts(t, "stderr", got.Stderr, "warning: 1 person becomes allowed\n")
	if got.Code != cli.ExitDone || strings.Contains(got.Stderr, "opt-out") {
		t.Errorf("policy apply of a new purpose = %+v, want success, and no word of opt-outs", got)
	}
}

func TestApplyWarnsOfUndocumentedInterest(t *testing.T) {
	t.Parallel()
	addr := clitest.ShareServer(t)
	path := clitest.WriteFile(t, "policy.yaml",
		"purposes: {stats: {bases: [legitimate_interest], direct_marketing: false}}")
	for _, flag := range []string{"--dry-run", "--dry-run=false"} {
		got := clitest.Ask(t, addr, "policy", "apply", path, flag)
		wantTexts(t, "stderr with "+flag, got.Stderr, "legitimate_interest never allows stats")
	}
}
