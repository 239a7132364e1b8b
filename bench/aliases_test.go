package bench_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"path/filepath"
	"testing"
	"time"

	"github.com/consentd/consentd/client"
	"github.com/consentd/consentd/cluster"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// BenchmarkFurtherIDs compares checks with and without aliases, through the Go SDK's near cache and
// through unary calls over a Unix socket. The aliases have no records, like most cookies. The
// timings include building the request.
func BenchmarkFurtherIDs(b *testing.B) {
	node := startNode(b)
	cookies := make([]string, subjects+maxFurtherIDs)
	for i := range cookies {
		cookies[i] = fmt.Sprint("cookie-", i)
	}
	b.Run("near", func(b *testing.B) {
		near := dialNear(b, node)
		ask := func(further int) func(n int) client.Question {
			return func(n int) client.Question {
				q := client.Question{Subject: near.ids[n], Permission: permission}
				if further > 0 {
					q.AlsoKnownAs = client.NewIDs(cookies[n : n+further]...)
				}
				return q
			}
		}
		for _, further := range []int{0, 1, 3, maxFurtherIDs} {
			b.Run(fmt.Sprintf("ids=%d", further), func(b *testing.B) {
				pairs(b, near.times(b, "with-ns", ask(further)), near.times(b, "without-ns", ask(0)))
			})
		}
	})
	replica := serve(b, "unix", replicaOptions(node))
	for _, callers := range []int{1, 64} {
		b.Run(fmt.Sprintf("unary/ids=3/callers=%d", callers), func(b *testing.B) {
			pairs(b, side{"with/s", func() float64 {
				return rate(b, callers, func(_, number int) error {
					n := number % subjects
					return replica.checkPerson(replica.ids[n], cookies[n:n+3])
				})
			}}, replica.checks(b, "without/s", callers))
		})
	}
}

const maxFurtherIDs = 7

func (s service) checkPerson(id string, further []string) error {
	reply, err := s.client.Check(context.Background(), &consentv1.CheckRequest{
		Subject: id, Permissions: []string{permission}, AlsoKnownAs: further,
	})
	if err == nil && int(reply.GetConsidered().GetAlsoKnownAs()) != len(further) {
		err = errors.New("the answer ignores further ids")
	}
	return err
}

// signalPolicy has a permission that depends on consent strings.
const signalPolicy = `
tcf: {vendor: 755, consent: [1, 3, 4], interest: [2, 7, 9, 10], flexible: [2, 7, 9, 10]}
purposes:
  ads: {bases: [consent], tcf: [1, 3, 4], gpc: objection}
`

// tcString consents to everything for vendor 755. It has all segments that TCF 2.3 demands.
const tcString = "CQlH_MAQlH_MAEsACBENAHEsAP_gAEPgAAYgF5wBAABAAgABoAvMC84AgAAgAQAA0AXmAAAA" +
	".IF5wBAABAAgABoAvMAAA.YAAAAAAAAAAA"

// BenchmarkSignals compares checks with and without a consent string, through the Go SDK's near
// cache. The subjects have no records.
func BenchmarkSignals(b *testing.B) {
	near, ask := dialAds(b)
	for name, signals := range map[string]*client.Signals{
		"tc":  {TCString: tcString},
		"gpp": {GPP: "DBACMMA~" + tcString + "~CVQVAAAAAACA.YA", GPPSID: []int32{2}},
		"gpc": {GPC: true},
	} {
		b.Run("near/"+name, func(b *testing.B) {
			pairs(b, near.times(b, "with-ns", ask(signals)), near.times(b, "without-ns", ask(nil)))
		})
	}
}

// dialAds returns a near-cache client for a tenant with signalPolicy, and a function that builds
// check requests with signals.
func dialAds(b *testing.B) (near sdk, ask func(*client.Signals) func(n int) client.Question) {
	b.Helper()
	node := openNode(b)
	putPolicy(b, node, "ads", signalPolicy)
	near = dialNear(b, node, client.WithTenant("ads"))
	return near, func(s *client.Signals) func(n int) client.Question {
		return func(n int) client.Question {
			return client.Question{Subject: near.ids[n], Permission: "ads", Signals: s}
		}
	}
}

// dialNear returns a near-cache client connected to node over a Unix socket.
func dialNear(b *testing.B, node *cluster.Node, options ...client.Option) sdk {
	b.Helper()
	return dialSDK(b, serveNode(b, node), append(options, client.WithNearCache(64<<20))...)
}

// serveNode serves a replica on a unix socket, and returns its target.
func serveNode(b *testing.B, node *cluster.Node) (target string) {
	b.Helper()
	path := filepath.Join(shortDir(b), "s")
	listener, err := (&net.ListenConfig{}).Listen(b.Context(), "unix", path)
	if err != nil {
		b.Fatal(err)
	}
	startServer(b, listener, replicaOptions(node))
	return "unix://" + path
}

// times returns a benchmark side that measures the mean check latency in nanoseconds. question
// builds the request for subject n.
func (s sdk) times(b *testing.B, unit string, question func(n int) client.Question) side {
	b.Helper()
	ctx := context.Background()
	check := func(n int) {
		if answer, err := s.Check(ctx, question(n)); err != nil || answer.Reason == 0 {
			b.Fatalf("Check() = %+v, %v, want a decision with a reason", answer, err)
		}
	}
	for range 2 { // warm the cache
		for n := range subjects {
			check(n)
		}
	}
	return side{unit, func() float64 {
		began := time.Now()
		for n := range lookups {
			check(n % subjects)
		}
		return float64(time.Since(began)) / lookups
	}}
}
