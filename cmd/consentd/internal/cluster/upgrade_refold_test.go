package cluster

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/consentd/consentd/internal/foldrules"
	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/testwait"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// The leader logs these messages after the first and last commands of a refold.
const (
	refoldBegan = "upgrading records of an older version"
	refoldEnded = "upgraded records of an older version"
)

// TestLeaderKilledDuringRefold upgrades a cluster from the last release under load, and kills the
// leader in the middle of the refold. The next leader must finish the refold. No acknowledged
// withdrawal may be lost, the epoch must not change, and all replicas must converge.
func TestLeaderKilledDuringRefold(t *testing.T) {
	if foldrules.Newest == foldrules.Oldest {
		t.Skip("the fold rules are unchanged since the last release, so an upgrade triggers " +
			"no refold")
	}
	t.Parallel()

	c := lastReleaseCluster(t, "--max-staleness", "1m", "--election-timeout", "1s")
	withdrawn := withdrawMany(t, c, 30_000) // enough for dozens of refold commands
	epoch := epochOf(t, c.Members[0].Addr)

	load := startRollingLoad(t, c.Addrs())
	for _, m := range c.Members[:2] {
		runAs(t, c, m, clitest.Plain)
		load.reconnect(t)
		load.waitWrites(t)
	}

	// The refold may begin before the last replica is ready.
	last := c.Members[2]
	last.Stop(t)
	last.Program = clitest.Plain
	last.Launch(t)

	leader := waitLogged(t, c.Members, refoldBegan)
	leader.Kill(t)
	if strings.Contains(leader.Log.Text.String(), refoldEnded) {
		t.Fatal("the refold finished before the leader was killed")
	}

	waitLogged(t, c.Except(leader.ID), refoldEnded)
	load.waitWrites(t)
	leader.Start(t)
	c.WaitStatus(t, leader, "a cluster of three again", clitest.Healthy(3, 3))

	withdrawn = append(withdrawn, load.stop()...)
	for _, m := range c.Members {
		clitest.CheckWithdrawn(t, m.Addr, withdrawn)
		wantEpoch(t, m.Addr, epoch)
	}
	wantSameState(t, c)
}

// lastReleaseCluster starts three replicas on the last release and waits until they use its newest
// rules for writes. The leader uses older rules until all members have reported their versions, and
// an upgrade might migrate records written during that time.
func lastReleaseCluster(t *testing.T, flags ...string) *clitest.Cluster {
	t.Helper()
	c := clitest.LastRelease.Cluster(t, 3, flags...)
	for _, m := range c.Members {
		c.WaitStatus(t, m, "a cluster of three", clitest.Healthy(3, 3))
	}
	return c
}

// withdrawMany records a consent and a withdrawal for count new ids and returns the ids.
func withdrawMany(t *testing.T, c *clitest.Cluster, count int) (ids []string) {
	t.Helper()
	for i := range count {
		ids = append(ids, fmt.Sprint("before-the-upgrade-", i))
	}

	sdk := dialSDK(t, strings.Join(c.Addrs(), ","))
	scope := &consentv1.Scope{Permissions: []string{"newsletter/email"}}
	kinds := []consentv1.EventKind{
		consentv1.EventKind_EVENT_KIND_GRANTED, consentv1.EventKind_EVENT_KIND_WITHDRAWN,
	}

	for batch := range slices.Chunk(ids, 500) {
		request := &consentv1.WriteEventsRequest{}
		for _, id := range batch {
			for _, kind := range kinds {
				event := &consentv1.Event{Subject: id, Kind: kind, Scope: scope}
				request.Events = append(request.Events, event)
			}
		}
		if _, err := sdk.Write(t.Context(), request); err != nil {
			t.Fatal(err)
		}
	}
	return ids
}

// waitLogged waits until any of the members logs message, and returns that member.
func waitLogged(t *testing.T, members []*clitest.Member, message string) *clitest.Member {
	t.Helper()
	found := -1
	testwait.For(t, fmt.Sprintf("a replica to log %q", message), func() bool {
		found = slices.IndexFunc(members, func(m *clitest.Member) bool {
			return strings.Contains(m.Log.Text.String(), message)
		})
		return found >= 0
	})
	return members[found]
}
