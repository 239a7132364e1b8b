package server

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/consentd/consentd/cluster"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/test/testwait"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"google.golang.org/protobuf/types/known/timestamppb"
)

// forgettingPolicy returns testPolicy with forget_after set for recommendations/web.
func forgettingPolicy() string {
	const expiry = "        expires_after: 30d\n"
	return strings.Replace(testPolicy, expiry, expiry+"        forget_after: 40d\n", 1)
}

// startSingleReplica starts a single-node cluster with testPolicy.
func startSingleReplica(t *testing.T) *replica {
	t.Helper()
	node := must[*cluster.Node](t)(cluster.Open(background(t), cluster.Options{
		DataDir: t.TempDir(), MinFreeBytes: -1, ElectionTimeout: 100 * time.Millisecond,
	}))
	t.Cleanup(func() {
		if err := node.Close(); err != nil {
			t.Error(err)
		}
	})

	r := &replica{id: "a", node: node}
	_, conn := serve(t, Options{
		State: node, Records: node, Policies: node, Cluster: node, Watching: node,
		Ready: node.Ready,
	})
	r.rig.connect(conn)
	testwait.For(t, "the replica to be ready", func() bool { return r.node.Ready() == nil })
	r.put(t, testPolicy)
	return r
}

func TestRetentionOnReplica(t *testing.T) {
	t.Parallel()
	r := startSingleReplica(t)
	r.put(t, forgettingPolicy())

	t.Run("consents need no time", func(t *testing.T) { consentsNeedNoTime(t, r) })
	t.Run("TC strings need none", func(t *testing.T) { stringsNeedNoTime(t, r) })
	t.Run("a cache resumes across a purge", func(t *testing.T) { watchResumesAcrossPurge(t, r) })
}

func consentsNeedNoTime(t *testing.T, r *replica) {
	t.Helper()
	for id, change := range map[string]func(*consentv1.Event){
		"untimed": func(e *consentv1.Event) { e.OccurredAt = nil },
		"stamped": func(e *consentv1.Event) { e.Stamped = true },
		"undated": func(e *consentv1.Event) { e.Undated = true },
	} {
		r.write(t, grant(id, web, change))
		if r.decides(t, id, web, fullyConsistent) != allow {
			t.Errorf("Check() after the %s consent did not return ALLOW", id)
		}
	}
}

func stringsNeedNoTime(t *testing.T, r *replica) {
	t.Helper()
	click := timestamppb.New(agreedAt.Add(9 * time.Hour))
	for subject, at := range map[string]*timestamppb.Timestamp{"cookie1": nil, "cookie2": click} {
		for _, step := range []struct {
			tcString string
			want     consentv1.Decision
		}{{agreed, allow}, {agreed, allow}, {refused, deny}, {agreed, deny}} {
			request := &consentv1.RecordSignalRequest{
				Subject: subject, Signals: &consentv1.Signals{TcString: step.tcString},
				OccurredAt: at,
			}
			_, err := r.records.RecordSignal(background(t), request)
			if got := r.decides(t, subject, web, fullyConsistent); err != nil || got != step.want {
				t.Errorf("RecordSignal(%s) = %v, then Check() = %v, want nil and %v",
					subject, err, got, step.want)
			}
		}
	}
}

// watchResumesAcrossPurge simulates a cache that was disconnected while a tenant was created and
// purged. The cache must still catch up, because it also serves other tenants.
func watchResumesAcrossPurge(t *testing.T, r *replica) {
	t.Helper()
	position := must[backend.View](t)(r.node.View(background(t), consent.Consistency{Full: true}))
	must[*consentv1.PutPolicyResponse](t)(r.policies.PutPolicy(background(t),
		&consentv1.PutPolicyRequest{Tenant: "gone", Document: testPolicy}))
	must[*consentv1.PurgeTenantResponse](t)(r.cluster.PurgeTenant(background(t),
		&consentv1.PurgeTenantRequest{Tenant: "gone"}))

	stream := must[consentv1.WatchService_WatchClient](t)(r.watch.Watch(background(t)))
	start := &consentv1.WatchStart{
		Epoch: position.Revision.Epoch, Position: position.Revision.Index,
	}
	err := stream.Send(startMessage(start))
	if err != nil {
		t.Fatal(err)
	}

	var tenants []*consentv1.WatchTenant
	for message := new(consentv1.WatchResponse); message.GetCaughtUp() == nil; {
		message = must[*consentv1.WatchResponse](t)(stream.Recv())
		tenants = append(tenants, message.GetChanges().GetTenants()...)
	}
	hasPolicy := func(tenant *consentv1.WatchTenant) bool { return tenant.GetPolicyVersion() != 0 }
	if len(tenants) == 0 || slices.ContainsFunc(tenants, hasPolicy) {
		t.Errorf("tenants in the change feed = %v, want the purged tenant without a policy",
			tenants)
	}
}

// TestPurgeNeedsTenant checks that PurgeTenant rejects an empty tenant, which other RPCs treat as
// "default".
func TestPurgeNeedsTenant(t *testing.T) {
	r := newRig(t)
	for _, name := range []string{"", "No Name"} {
		_, err := r.cluster.PurgeTenant(background(t), &consentv1.PurgeTenantRequest{Tenant: name})
		wantViolation(t, err, "tenant")
	}
}
