package cluster

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/testwait"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// TestRetentionDuringUpgrade uses forget_after beside replicas of the last release, rolls the
// upgraded replica back, and then upgrades all replicas.
func TestRetentionDuringUpgrade(t *testing.T) {
	t.Parallel()
	const keyless = "purposes:\n  ads:\n    bases: [consent]\n    expires_after: 2d\n"
	c := lastReleaseCluster(t, "--max-staleness", "1m", "--election-timeout", "1s")
	first := c.Members[0]

	run := func(args ...string) clitest.Result { return clitest.Ask(t, first.Addr, args...) }
	apply := func(document string) clitest.Result {
		return run("policy", "apply", clitest.WriteFile(t, "policy.yaml", document))
	}
	waitReason := func(id, reason string) {
		t.Helper()
		testwait.For(t, id+" to be "+reason, func() bool {
			return strings.Contains(run("check", id, "ads").Stdout, reason)
		})
	}
	writeForm := func() error {
		ads := &consentv1.Scope{Permissions: []string{"ads"}}
		events := []*consentv1.Event{{
			Subject: "anna", Kind: consentv1.EventKind_EVENT_KIND_GRANTED, Scope: ads,
			Evidence: &consentv1.Evidence{
				Method: consentv1.Method_METHOD_WEB_FORM, Source: "shop", Reference: "forms/1",
			},
		}, {
			Subject: "bert", Kind: consentv1.EventKind_EVENT_KIND_REFUSED, Scope: ads,
		}}
		request := &consentv1.WriteEventsRequest{Events: events}
		_, err := dialSDK(t, first.Addr).Write(t.Context(), request)
		return err
	}

	// The last release deletes an id.
	apply(keyless)
	longAgo := time.Now().AddDate(0, 0, -10).Format(time.RFC3339)
	clitest.Must(t, first.Addr, "record", "refuse", "cookie", "ads", "--at", longAgo)
	apply(keyless + "    forget_after: 3d\n")
	waitReason("cookie", "NO_CONSENT")

	runAs(t, c, first, clitest.Plain)
	if err := writeForm(); !errors.Is(err, consent.ErrUpgrade) {
		t.Errorf("the form got %v, want ErrUpgrade", err)
	}
	waitReason("anna", "NO_CONSENT")
	waitReason("bert", "REFUSED")
	if got := apply(keyless); got.Code != cli.ExitFailed {
		t.Errorf("removing the key got %+v, want a failure", got)
	}

	runAs(t, c, first, clitest.LastRelease)
	waitReason("bert", "REFUSED")
	for _, m := range c.Members {
		runAs(t, c, m, clitest.Plain)
	}

	if err := writeForm(); err != nil {
		t.Errorf("after the upgrade, the form got %v, want nil", err)
	}
	waitReason("anna", "ALLOW")
	testwait.For(t, "the key to be removed", func() bool {
		return apply(keyless).Code == cli.ExitDone
	})
	wantSameState(t, c)
}
