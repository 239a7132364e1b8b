package clustercmd

import (
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/internal/test/testrace"
	"github.com/consentd/consentd/internal/test/testwait"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

const (
	keptIDs = 100

	cookieTenant = "cookies"
	cookiePolicy = "purposes:\n  ads:\n    bases: [consent]\n    expires_after: 7d\n"
)

// TestKillDuringDeletions kills a follower and the leader while ids are being deleted. The next
// leader must finish the deletion, and all replicas must converge.
func TestKillDuringDeletions(t *testing.T) {
	testrace.Skip(t)
	testlong.Skip(t)
	t.Parallel()
	for name, begin := range map[string]func(t *testing.T, addr string){
		"forget_after": beginRetention, "purge": beginPurge,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			// On an overloaded machine, the deletion may finish before the replicas are killed, so
			// retry with more ids.
			for _, ids := range []int{8000, 30_000, 100_000} {
				if wasInTime := killDuringDeletion(t, ids, begin); wasInTime {
					return
				}
			}
			t.Error("no attempt killed the replicas before the deletion was half done")
		})
	}
}

// killDuringDeletion kills two replicas during a deletion, and reports whether more than half of
// the ids remained at that point.
func killDuringDeletion(t *testing.T, ids int, begin func(*testing.T, string)) (wasInTime bool) {
	t.Helper()
	c := clitest.Plain.Cluster(t, 3)
	status := c.WaitStatus(t, c.Members[0], "a cluster of three", clitest.Healthy(3, 3))
	leader, followers := c.Member(t, status.Leader), c.Except(status.Leader)

	applyCookiePolicy(t, leader.Addr, cookiePolicy)
	withdrawLongAgo(t, leader.Addr, cookieTenant, "ads", ids)
	kept := withdrawLongAgo(t, leader.Addr, "default", "newsletter/email", keptIDs)

	begin(t, leader.Addr)
	killed := []*clitest.Member{followers[0], leader}
	var deleted int
	for _, m := range killed {
		testwait.For(t, m.ID+" to delete further ids", func() bool {
			return deletedAt(t, m) > deleted
		})
		deleted = min(deletedAt(t, m), ids-1)
		m.Kill(t)
		t.Logf("killed %s after %d of %d deletions", m.ID, deleted, ids)
	}
	wasInTime = deleted < ids/2

	for _, m := range killed {
		m.Launch(t)
	}
	for _, m := range c.Members {
		m.WaitReady(t)
		m.WaitMetric(t, fmt.Sprintf("consentd_subjects %d", keptIDs))
		clitest.CheckWithdrawn(t, m.Addr, kept)
	}

	// The tenant can be recreated only after the purge has finished.
	policy := clitest.WriteFile(t, "policy.yaml", cookiePolicy+"    forget_after: 31d\n")
	testwait.For(t, "the tenant to accept a policy", func() bool {
		got := clitest.Ask(t, leader.Addr, "policy", "apply", policy, "--tenant", cookieTenant)
		return got.Code == 0
	})

	wantSameState(t, c)
	return wasInTime
}

func applyCookiePolicy(t *testing.T, addr, document string) {
	t.Helper()
	_, err := consentv1.NewPolicyServiceClient(clitest.Dial(t, addr)).PutPolicy(t.Context(),
		&consentv1.PutPolicyRequest{Tenant: cookieTenant, Document: document})
	if err != nil {
		t.Fatal(err)
	}
}

func beginRetention(t *testing.T, addr string) {
	t.Helper()
	applyCookiePolicy(t, addr, cookiePolicy+"    forget_after: 30d\n")
}

// beginPurge starts a tenant purge in a separate process without waiting for it.
func beginPurge(t *testing.T, addr string) {
	t.Helper()
	clitest.Plain.Start(t, addr,
		"tenant", "remove", cookieTenant, "--purge", "--yes", "--addr", addr)
}

// withdrawLongAgo records a year-old withdrawal for count new ids and returns the ids.
func withdrawLongAgo(t *testing.T, addr, tenant, permission string, count int) (ids []string) {
	t.Helper()
	var events []*consentv1.Event
	for n := range count {
		ids = append(ids, fmt.Sprintf("cookie-%d", n))
		events = append(events, &consentv1.Event{
			Subject: ids[n], Kind: consentv1.EventKind_EVENT_KIND_WITHDRAWN,
			OccurredAt: timestamppb.New(time.Now().AddDate(-1, 0, 0)),
			Scope:      &consentv1.Scope{Permissions: []string{permission}},
		})
	}

	records := consentv1.NewRecordServiceClient(clitest.Dial(t, addr))
	for some := range slices.Chunk(events, 1000) {
		request := &consentv1.WriteEventsRequest{Tenant: tenant, Events: some}
		if _, err := records.WriteEvents(t.Context(), request); err != nil {
			t.Fatal(err)
		}
	}
	return ids
}

var deletedTotal = regexp.MustCompile(`(?m)^consentd_subjects_deleted_total (\S+)$`)

// deletedAt returns the number of ids that a replica has deleted.
func deletedAt(t *testing.T, m *clitest.Member) int {
	t.Helper()
	_, metrics := m.Get(t, "/metrics")
	match := deletedTotal.FindStringSubmatch(metrics)
	if match == nil {
		t.Fatalf("metrics of %s don't include consentd_subjects_deleted_total:\n%s", m.ID, metrics)
	}

	deleted, err := strconv.ParseFloat(match[1], 64)
	if err != nil {
		t.Fatal(err)
	}
	return int(deleted)
}
