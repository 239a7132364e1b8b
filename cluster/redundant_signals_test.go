package cluster

import (
	"context"
	"testing"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/store"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/internal/test/testwait"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// signalCluster returns three replicas whose tenant honours Global Privacy Control.
func signalCluster(t *testing.T) *testCluster {
	t.Helper()
	c := newCluster(t, 3, 0, nil)
	_, _, err := c.node(c.leader()).PutPolicy(t.Context(), backend.PolicyPut{
		Tenant: "shop", RequestID: newRequestID(t),
		Document: []byte(
			"purposes: {newsletter: {bases: [consent], gpc: objection, channels: {email: }}}"),
	})
	if err != nil {
		t.Fatal(err)
	}
	return c
}

// TestLaggingReplicaSkipsNoSignal resends a privacy signal to a stale replica that has the original
// opt-out but is missing a later consent.
func TestLaggingReplicaSkipsNoSignal(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	for name, choose := range map[string]func(*testCluster) string{
		"stale follower": func(c *testCluster) string { return c.followers()[0] },
		"deposed leader": (*testCluster).leader,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := signalCluster(t)
			lagging := choose(c)
			api, err := newChaosAPI(c.node(lagging))
			if err != nil {
				t.Fatal(err)
			}
			defer api.stop()

			signal := func(timeout time.Duration) error {
				ctx, cancel := context.WithTimeout(t.Context(), timeout)
				defer cancel()
				_, err := consentv1.NewRecordServiceClient(api.conn).RecordSignal(ctx,
					&consentv1.RecordSignalRequest{
						Tenant: "shop", Subject: "cookie", Signals: &consentv1.Signals{Gpc: true},
					})
				return err
			}
			isAccepted := func() bool { return signal(time.Minute) == nil }
			testwait.For(t, "the first signal", isAccepted)
			c.waitEqual()

			c.isolate(lagging)
			leader := c.node(c.otherLeader(lagging))
			consentedAt := mustWrite(t, leader, grant(t, "customer")).Stamp
			if signal(200*time.Millisecond) == nil {
				t.Error("RecordSignal() on a partitioned replica succeeded, want an error")
			}

			c.heal()
			testwait.For(t, "the repeated signal", isAccepted)
			c.waitEqual()
			history := historyOf(t, leader, "cookie")
			if last := history[len(history)-1].Event.OccurredAt; last < consentedAt {
				t.Errorf("last opt-out time = %v, want no earlier than the consent at %v",
					last, consentedAt)
			}
		})
	}
}

// A replica doesn't report a write as redundant while its state may differ from the other replicas.
func TestUnsettledReplicaFindsNothingRedundant(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	c := signalCluster(t)
	follower := c.followers()[0]
	n := c.node(follower)

	write := grant(t, "anna")
	write.Events[0].Event.OccurredAt = consent.TimeOf(time.Now().Add(-time.Hour))
	mustWrite(t, n, write)
	c.waitEqual()
	c.isolate(follower)

	write.RequestID = newRequestID(t)
	for _, agreement := range []store.Agreement{store.Settled, store.Migrated} {
		if err := n.store.SetAgreement(agreement); err != nil {
			t.Fatal(err)
		}
		preview, err := n.Preview(t.Context(), write)
		if want := agreement == store.Settled; err != nil || preview.Redundant != want {
			t.Errorf("Preview() with agreement %v = %+v, %v, want {Redundant:%t}, nil",
				agreement, preview, err, want)
		}
	}
}
