package cluster

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/internal/test/testwait"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

const (
	adsPolicy     = "purposes:\n  ads:\n    bases: [consent]\n    expires_after: 2d\n"
	forgettingAds = adsPolicy + "    forget_after: 3d\n"
)

func putAdsPolicy(t *testing.T, n *Node, document string) error {
	t.Helper()
	_, _, err := n.PutPolicy(t.Context(), backend.PolicyPut{
		Tenant: "shop", RequestID: newRequestID(t), Document: []byte(document),
	})
	return err
}

// writeOldRefusals writes a refusal older than forget_after for the given number of cookie ids.
// Deleting a thousand such ids takes several log entries.
func writeOldRefusals(t *testing.T, n *Node, cookies int) {
	t.Helper()
	w := backend.Write{Tenant: "shop", RequestID: newRequestID(t)}
	for i := range cookies {
		w.Events = append(w.Events, event.SubjectEvent{
			Subject: fmt.Sprint("cookie-", i),
			Event: event.Event{
				Kind: event.Refused, Scope: event.Scope{Permissions: []string{"ads"}},
				OccurredAt: consent.TimeOf(time.Now().AddDate(0, 0, -10)),
			},
		})
	}
	mustWrite(t, n, w)
}

// killLeaderDuringDeletions slows down replication, calls begin to start a bulk deletion, and kills
// the leader partway through.
func killLeaderDuringDeletions(t *testing.T, begin func(leader *Node)) *testCluster {
	t.Helper()
	const cookies = 1000
	c := newCluster(t, 3, 0, nil)
	leader := c.leader()
	n := c.node(leader)
	writeOldRefusals(t, n, cookies)
	for _, follower := range c.followers() {
		c.delay(leader, follower, 10*time.Millisecond)
	}

	begin(n)
	for deadline := time.Now().Add(time.Minute); n.Stats().DeletedSubjects == 0; {
		ctx, cancel := context.WithDeadline(t.Context(), deadline)
		err := n.store.WaitApplied(ctx, n.store.Applied()+1)
		cancel()
		if err != nil {
			t.Fatal(err)
		}
	}
	if left := n.Stats().Subjects; left == 0 {
		t.Fatal("test setup: all ids were deleted before the leader could be killed")
	}
	c.kill(leader)
	c.heal()

	next := c.node(c.otherLeader(leader))
	testwait.For(t, "the next leader to delete the rest", func() bool {
		return next.Stats().Subjects == 0
	})
	if deleted := next.Stats().DeletedSubjects; deleted != cookies {
		t.Errorf("DeletedSubjects = %d, want %d", deleted, cookies)
	}

	c.start(leader)
	c.waitReady(leader)
	return c
}

func TestRetentionSurvivesLeaderFailover(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := killLeaderDuringDeletions(t, func(leader *Node) {
			if err := putAdsPolicy(t, leader, forgettingAds); err != nil {
				t.Fatal(err)
			}
		})
		testwait.For(t, "the end of the pass", func() bool {
			return !c.node(c.leader()).Stats().LastRetentionPass.IsZero()
		})
		c.waitEqual()

		follower := c.node(c.followers()[0])
		if at := follower.Stats().LastRetentionPass; !at.IsZero() {
			t.Errorf("LastRetentionPass on a follower = %v, want the zero time", at)
		}

		// The leader's policy.Error is preserved when it is returned through a follower.
		err := putAdsPolicy(t, follower, adsPolicy+"    proof_required: false\n")
		if _, ok := errors.AsType[*policy.Error](err); !ok {
			t.Errorf("PutPolicy(policy that depends on deleted refusals) = %v, want a policy.Error",
				err)
		}

		tenant := follower.store.Head().Tenants["shop"]
		yesterday := consent.TimeOf(time.Now().AddDate(0, 0, -1))
		_, err = follower.PastRecord(t.Context(), tenant, "cookie-1", yesterday)
		wantError(t, err, consent.ErrPastUnknown, "forget_after")
	})
}

func TestPurgeSurvivesLeaderFailover(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		request := &consentv1.PurgeTenantRequest{Tenant: "shop"}
		c := killLeaderDuringDeletions(t, func(leader *Node) {
			// The call times out before the leader has deleted anything.
			ctx, cancel := context.WithTimeout(t.Context(), 70*time.Millisecond)
			defer cancel()
			reply, err := leader.PurgeTenant(ctx, request)
			if err != nil || reply.GetDone() {
				t.Fatalf("PurgeTenant() with a short timeout = %v, %v, want Done = false",
					reply, err)
			}
			request.Token = reply.GetToken()
		})

		reply, err := c.node(c.followers()[0]).PurgeTenant(t.Context(), request)
		if err != nil || !reply.GetDone() {
			t.Errorf("retried PurgeTenant() = %v, %v, want Done = true", reply, err)
		}
		c.waitEqual()
	})
}

func TestPurgeThroughFollower(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, 0, nil)
		writeOldRefusals(t, c.node(c.leader()), 3)
		follower := c.node(c.followers()[0])
		purge := func(token string, validateOnly bool) (*consentv1.PurgeTenantResponse, error) {
			return follower.PurgeTenant(t.Context(), &consentv1.PurgeTenantRequest{
				Tenant: "shop", Token: token, ValidateOnly: validateOnly,
			})
		}

		counted, err := purge("", true)
		if err != nil || counted.GetSubjects() != 3 || counted.GetDone() {
			t.Fatalf("PurgeTenant(ValidateOnly) = %v, %v, want 3 subjects and Done = false",
				counted, err)
		}
		for _, token := range []string{"nonsense", "1-1", counted.GetToken() + "0"} {
			_, err := purge(token, false)
			if _, ok := errors.AsType[*event.EventError](err); !ok {
				t.Errorf("PurgeTenant(token %q) = %v, want an EventError", token, err)
			}
		}
		if left := follower.Stats().Subjects; left != 3 {
			t.Fatalf("got %d subjects before the purge, want 3", left)
		}

		if reply, err := purge(counted.GetToken(), false); err != nil || !reply.GetDone() {
			t.Fatalf("PurgeTenant() = %v, %v, want Done = true", reply, err)
		}
		_, err = purge("", false)
		wantError(t, err, consent.ErrUnknownTenant, "tenant")
		_, err = follower.Fill(t.Context(), "shop", "cookie-1", follower.store.Head().Revision)
		wantError(t, err, consent.ErrUnknownTenant, "tenant")

		// A retry must not purge a new tenant with the same name.
		writeOldRefusals(t, follower, 2)
		if reply, err := purge(counted.GetToken(), false); err != nil || !reply.GetDone() {
			t.Errorf("retried PurgeTenant() = %v, %v, want Done = true", reply, err)
		}
		c.waitEqual()
		if stats := follower.Stats(); stats.Subjects != 2 || stats.Tenants != 1 {
			t.Errorf("got %d subjects and %d tenants, want 2 and 1", stats.Subjects, stats.Tenants)
		}
	})
}
