package cluster

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"strings"
	"sync/atomic"
	"time"

	"github.com/consentd/consentd/cache"
	"github.com/consentd/consentd/cache/nearcache"
	"github.com/consentd/consentd/client"
	"github.com/consentd/consentd/cluster/chaos"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/test/testwait"
)

// chaosCaches is the number of near caches in a run.
const chaosCaches = 4

// chaosNear is a near cache with a faulty connection to the replicas. A replacement cache gets a
// new name in the workload, because it may serve older state than its predecessor.
type chaosNear struct {
	*nearcache.Cache
	name          string
	conn          *faultyConn
	clockOffset   *atomic.Int64 // clock skew in nanoseconds
	now           func() time.Time
	stopThrashing func() // nil unless the cache is being thrashed
}

// addCaches adds near caches to the run and waits until they are ready.
func (r *chaosRun) addCaches(seed uint64) {
	r.tb.Helper()
	r.apis = &chaosAPIs{net: r.c.net, ids: r.c.ids, byID: map[string]*chaosAPI{}}
	r.tb.Cleanup(r.apis.close)
	r.streamFaults = &streamFaults{}
	testwait.For(r.tb, "the tenant", func() bool {
		return r.c.node("n1").store.Head().Tenants["shop"] != nil
	})
	r.largeRecord = newLargeRecord(r.tb, r.c.node("n1").store.Head().Tenants["shop"].Number)
	r.load.Near = map[string]chaos.Checker{}
	for i := range chaosCaches {
		n := r.newCache(fmt.Sprintf("s%d", i+1), seed<<8|uint64(i))
		r.near = append(r.near, n)
		r.load.Near[n.name] = n
	}
	r.tb.Cleanup(func() {
		for _, n := range r.near {
			n.close()
		}
	})
	for _, n := range r.near {
		testwait.For(r.tb, n.name+" to be ready", func() bool { return n.Ready() == nil })
		if n.stopThrashing != nil {
			testwait.For(r.tb, n.name+" to be full", func() bool { return n.Stats().Evictions > 0 })
		}
	}
}

func (r *chaosRun) newCache(name string, seed uint64) *chaosNear {
	r.tb.Helper()
	n := &chaosNear{
		name: name, conn: newFaultyConn(r.apis, r.streamFaults, seed), clockOffset: &atomic.Int64{},
	}
	n.now = skewedClock(n.clockOffset)
	o := nearcache.Options{Conn: n.conn, MaxBytes: cache.MinBytes, Now: n.now}
	if seed%2 == 1 {
		o.Tenants = []string{"shop", chaos.PolicyTenant}
	}
	thrashed := strings.HasPrefix(name, thrashedCache)
	if thrashed {
		o.Conn = &largeRecordConn{n.conn, r.largeRecord}
	}
	if os.Getenv("CHAOSLOG") != "" {
		o.Logger = slog.New(slog.NewTextHandler(r.tb.Output(), nil)).With("cache", name)
	}
	var err error
	if n.Cache, err = client.NewNearCache(o); err != nil {
		r.tb.Fatal(err)
	}
	if thrashed {
		n.stopThrashing = thrash(n.Cache)
	}
	return n
}

func (n *chaosNear) close() {
	if n.stopThrashing != nil {
		n.stopThrashing()
	}
	n.Close()
	n.conn.close()
}

// Check implements chaos.Checker. The response reflects exactly the revision it reports.
func (n *chaosNear) Check(ctx context.Context, q chaos.Question) (chaos.Reply, error) {
	view, err := n.View(ctx, consent.Consistency{AtLeast: q.Asked, Full: q.Level == chaos.Full})
	if err != nil {
		return chaos.Reply{}, err
	}
	name, subject := tenantAndSubject(q)
	for {
		tenant := view.Tenants[name]
		if tenant == nil || tenant.Policy == nil {
			return chaos.Reply{}, errors.New("the policy isn't here yet")
		}
		seen, record, err := n.Lookup(ctx, tenant, subject)
		if err != nil {
			return chaos.Reply{}, err
		}
		if view = seen; view.Tenants[name] == tenant {
			reply, err := chaosDecide(view, tenant, record, n.now())
			reply.Upto = reply.Revision.Index
			return reply, err
		}
	}
}

// replaceCache closes a near cache and replaces it with an empty cache.
func (r *chaosRun) replaceCache(i int, seed uint64) {
	r.tb.Helper()
	old := r.near[i]
	r.replacedCaches++
	next := r.newCache(fmt.Sprintf("%.2s, anew %d", old.name, r.replacedCaches), seed)
	r.load.Replace(old.name, next.name, next)
	r.near[i] = next
	r.wantNoLoss(old)
	old.close()
}

// wantNoLoss fails the run if a near cache considers itself ahead of the cluster, because no fault
// loses writes.
func (r *chaosRun) wantNoLoss(n *chaosNear) {
	r.tb.Helper()
	if err := n.LostWrites(); err != nil {
		r.tb.Errorf("near cache %s: LostWrites() = %v, want nil", n.name, err)
	}
}

// waitCaches waits until all near caches have caught up.
func (r *chaosRun) waitCaches() {
	r.tb.Helper()
	for _, n := range r.near {
		r.checkFull(n, r.subjects[0])
	}
}

// compareCaches verifies that every near cache returns the same decision as a replica for every
// subject. It assumes that there are no concurrent writes.
func (r *chaosRun) compareCaches() error {
	r.tb.Helper()
	for _, subject := range r.subjects {
		want := r.checkFull(r.load.Replicas[r.c.ids[0]], subject)
		for _, n := range r.near {
			if got := r.checkFull(n, subject); got.Allowed != want.Allowed {
				return fmt.Errorf("near cache %s: Check(%q).Allowed = %t, want %t as on the "+
					"replica", n.name, subject, got.Allowed, want.Allowed)
			}
		}
	}
	return nil
}

// checkFull retries a fully consistent check until it succeeds.
func (r *chaosRun) checkFull(c chaos.Checker, subject string) (reply chaos.Reply) {
	r.tb.Helper()
	testwait.For(r.tb, "a successful check of "+subject, func() bool {
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
		defer cancel()
		var err error
		reply, err = c.Check(ctx, chaos.Question{Subject: subject, Level: chaos.Full})
		return err == nil
	})
	return reply
}
