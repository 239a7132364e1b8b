package clustercmd

import (
	"os"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/consentd/consentd/cmd/internal/backoffice/people"
	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/testwait"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// TestMixedVersionPolicies applies policies during and after a rolling upgrade. A sidecar of the
// last release must enforce the newest policy.
func TestMixedVersionPolicies(t *testing.T) {
	t.Parallel()
	c := clitest.LastRelease.Cluster(t, 3)
	upgraded, old := c.Members[0], c.Members[1]
	c.WaitStatus(t, upgraded, "a cluster of three", clitest.Healthy(3, 3))
	text, err := os.ReadFile(clitest.ShopPolicy)
	if err != nil {
		t.Fatal(err)
	}
	apply := func(m *clitest.Member, document string) clitest.Result {
		return clitest.Ask(t, m.Addr, "policy", "apply", clitest.WriteFile(t, "policy.yaml", document),
			"--reason", "ticket 7")
	}
	shop, anna := string(text), "anna@example.com"
	clitest.Must(t, old.Addr, "policy", "apply", clitest.ShopPolicy)
	clitest.Must(t, old.Addr, "record", "grant", anna, "newsletter/email", "--at", "2026-01-02",
		"--notice-version", "3", "--method", "web_form", "--source", "shop", "--proof", "forms/7")
	clitest.Must(t, old.Addr, "record", "link", anna, "customer-1")
	runAs(t, c, upgraded, clitest.Plain)

	withTexts := strings.Replace(shop, "min_material: 2}", "min_material: 2, texts: {3: folder}}", 1)
	for _, m := range []*clitest.Member{upgraded, old} {
		got := apply(m, withTexts+"# "+m.ID)
		if got.Code != cli.ExitDone || strings.Contains(got.Stderr, "--reason") {
			t.Errorf("policy apply --reason on %s = %+v, want success without a --reason warning",
				m.ID, got)
		}
		wantAnswersBeforePolicy(t, m, anna)
	}

	for _, m := range c.Members[1:] {
		runAs(t, c, m, clitest.Plain)
	}
	sidecar := clitest.LastRelease.Sidecar(t, strings.Join(c.Addrs(), ","))
	looser := strings.Replace(withTexts, "double_opt_in: true", "double_opt_in: false", 1)
	leader := c.WaitStatus(t, old, "a cluster of three", clitest.Healthy(3, 3)).Leader
	follower := c.Except(leader)[0]
	if got := apply(follower, looser+"controller: Shop GmbH\n"); got.Code != cli.ExitDone ||
		strings.Contains(got.Stderr, "--reason") {
		t.Fatalf("policy apply after the upgrade = %+v, want success without a --reason warning",
			got)
	}
	testwait.For(t, "the old sidecar to use the new policy", func() bool {
		return clitest.Ask(t, sidecar.Addr, "check", anna, "newsletter/email").Code == cli.ExitDone
	})
	versions, err := (&people.Tenant{Client: dialSDK(t, follower.Addr)}).Versions(t.Context())
	if err != nil || len(versions) != 4 || versions[0].GetReason() != "ticket 7" ||
		versions[0].GetOpened().GetPeople() != 1 || versions[1].GetReason() != "ticket 7" {
		t.Errorf("Versions() = %v, %v, want 4 versions, the newest with a reason and 1 newly "+
			"allowed person", versions, err)
	}
	sidecar.Stop(t)
	wantSameState(t, c)
}

// wantAnswersBeforePolicy checks that a linked id can be queried at a time before the first policy.
func wantAnswersBeforePolicy(t *testing.T, m *clitest.Member, id string) {
	t.Helper()
	tenant, at := &people.Tenant{Client: dialSDK(t, m.Addr)}, time.Date(2026, 2, 1, 0, 0, 0, 0, time.UTC)
	_, err := tenant.Client.Explain(t.Context(), &consentv1.ExplainRequest{
		Subject: id, At: timestamppb.New(at), OrNewestPolicy: true,
	})
	if err != nil {
		t.Errorf("Explain(OrNewestPolicy) on %s: %v", m.ID, err)
	}
	file, err := tenant.Read(t.Context(), id)
	if err != nil {
		t.Fatal(err)
	}
	if answers, _, err := tenant.AnswersInHindsight(t.Context(), file, at); err != nil ||
		len(answers) == 0 {
		t.Errorf("AnswersInHindsight() on %s = %v, %v, want at least 1 answer", m.ID, answers, err)
	}
}
