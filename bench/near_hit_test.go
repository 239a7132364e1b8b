package bench_test

import (
	"context"
	"slices"
	"sync/atomic"
	"testing"
	"unicode/utf8"

	"github.com/consentd/consentd/client"
	"github.com/consentd/consentd/internal/test/testads"
)

// visitors is the number of distinct ids or requests in an SDK benchmark. It is large enough to
// defeat the CPU's branch predictor.
const visitors = 1024

// BenchmarkNearHit measures a hit in the SDK's in-process cache, for each id format and for plain
// ids of the same length. The common baseline is a keyed hash of a UUID, a Go map lookup and a
// clock read.
func BenchmarkNearHit(b *testing.B) {
	near := dialAdServer(b, testads.Policy)
	uuids := testads.IDFormats[0].IDs(visitors)
	bare := newPlainMap(uuids)
	b.Run("map", func(b *testing.B) {
		for i := 0; b.Loop(); i++ {
			bare.lookUp(b, uuids[i%visitors])
		}
	})

	for _, format := range testads.IDFormats {
		ids := format.IDs(visitors)
		near.runHits(b, format.Name+"/id", ids)
		near.runHits(b, format.Name+"/plain", testads.PlainIDs(ids))
	}
}

// BenchmarkAdRequest measures a typical ad server check against the SDK's in-process cache: a UUID
// with an alias, a TC string with publisher restrictions, 50 vendors and two permissions. The
// baseline checks only a UUID.
//
// The floor measures the work that remains with any decoder: the same check without signals, UTF-8
// validation of the string, and one vendor list per result. The "registered" variants use a policy
// with 1,500 registered vendors. The "stream" variants go to a replica instead of the cache.
func BenchmarkAdRequest(b *testing.B) {
	near := dialAdServer(b, testads.Policy)
	near.runHits(b, "uuid", testads.IDFormats[0].IDs(visitors))

	ctx := context.Background()
	requests := testads.Shapes[len(testads.Shapes)-1].Requests(visitors)
	runCached(b, "floor", func(visitor int) {
		r := &requests[visitor]
		q := client.Question{Subject: r.Subject, AlsoKnownAs: client.NewIDs(r.Alias)}
		results, err := near.CheckAll(ctx, q, testads.Permissions...)
		for i := range results {
			results[i].AllowedVendors = new(client.Vendors(slices.Clone(r.Vendors)))
		}
		if err != nil || !utf8.ValidString(r.TCString) {
			b.Fatal(err)
		}
	})

	registered := dialAdServer(b, testads.PolicyWithVendors(0))
	for _, shape := range testads.Shapes {
		var questions []client.Question
		for _, r := range shape.Requests(visitors) {
			questions = append(questions, client.Question{
				Subject: r.Subject, AlsoKnownAs: client.NewIDs(r.Alias),
				Signals: &client.Signals{TCString: r.TCString, Vendors: r.Vendors},
			})
		}

		near.runAdRequests(b, shape.Name, questions)
		registered.runAdRequests(b, shape.Name+"-registered", questions)
	}

	runStreamedAdRequests(b, requests)
}

// runStreamedAdRequests measures the CPU time of client and replica, with several times as many
// bytes in flight as a caller may send by itself. The baseline has no alias and no signals.
func runStreamedAdRequests(b *testing.B, requests []testads.Request) {
	b.Helper()
	const callers, checksPerOp = 256, 16
	node := openNode(b)
	putPolicy(b, node, "ads", testads.Policy)
	remote := dialSDK(b, serveNode(b, node), client.WithTenant("ads"))

	var plain, bids []client.Question
	for _, r := range requests {
		q := client.Question{Subject: r.Subject, Permission: testads.Permissions[0]}
		plain = append(plain, q)

		q.AlsoKnownAs = client.NewIDs(r.Alias)
		q.Signals = &client.Signals{TCString: r.TCString, Vendors: r.Vendors}
		bids = append(bids, q)
	}

	run := func(name string, questions []client.Question) {
		var next atomic.Int64
		runConcurrently(b, name, callers, 1, func() error {
			for range checksPerOp {
				q := questions[next.Add(1)%visitors]
				if _, err := remote.Check(context.Background(), q); err != nil {
					return err
				}
			}
			return nil
		})
	}
	run("stream-plain", plain)
	run("stream-bid", bids)
}

// runAdRequests benchmarks one check with a vendor list per visitor.
func (s sdk) runAdRequests(b *testing.B, name string, questions []client.Question) {
	b.Helper()
	ctx := context.Background()
	runCached(b, name, func(visitor int) {
		results, err := s.CheckAll(ctx, questions[visitor], testads.Permissions...)
		if err != nil || results[0].AllowedVendors == nil || results[1].AllowedVendors == nil {
			b.Fatalf("CheckAll() = %+v, %v, want AllowedVendors in both results", results, err)
		}
	})
}

// dialAdServer creates a tenant with the given policy, and returns a client with an in-process
// cache.
func dialAdServer(b *testing.B, policy string) sdk {
	b.Helper()
	node := openNode(b)
	putPolicy(b, node, "ads", policy)
	return dialNear(b, node, client.WithTenant("ads"))
}

// runHits benchmarks single-id checks that hit the cache.
func (s sdk) runHits(b *testing.B, name string, ids []string) {
	b.Helper()
	ctx := context.Background()
	runCached(b, name, func(visitor int) {
		q := client.Question{Subject: ids[visitor], Permission: testads.Permissions[0]}
		if answer, err := s.Check(ctx, q); err != nil || answer.Reason == 0 {
			b.Fatalf("Check() = %+v, %v, want a decision with a reason", answer, err)
		}
	})
}

// runCached warms the cache, and then benchmarks check, cycling through the visitors.
func runCached(b *testing.B, name string, check func(visitor int)) {
	b.Helper()
	b.Run(name, func(b *testing.B) {
		for i := range 2 * visitors { // the cache may admit an id only on its second miss
			check(i % visitors)
		}

		b.ReportAllocs()
		for i := 0; b.Loop(); i++ {
			check(i % visitors)
		}
	})
}
