package cluster

import (
	"fmt"
	"testing"
	"time"

	"github.com/consentd/consentd/internal/test/testnet"
)

// BenchmarkDistantLearner writes single consents as fast as one voter accepts them, and reports how
// many a learner applies meanwhile. The longest round trip lets a small machine reach the limit of
// replication. Run it with -benchtime=1x.
func BenchmarkDistantLearner(b *testing.B) {
	const ms = time.Millisecond
	for _, roundTrip := range []time.Duration{0, 50 * ms, 150 * ms, 600 * ms} {
		// One writer makes a log entry for each write, whereas many writers share entries.
		for _, writers := range []int{1, 64} {
			b.Run(fmt.Sprintf("rtt=%v/writers=%d", roundTrip, writers), func(b *testing.B) {
				benchmarkLearner(b, roundTrip, writers)
			})
		}
	}
}

func benchmarkLearner(b *testing.B, roundTrip time.Duration, writers int) {
	const warmUp, span = 3 * time.Second, 10 * time.Second
	leader, learner := startDistantLearner(b, roundTrip)
	write := func(int, int) error {
		_, err := leader.Write(b.Context(), newSubjectGrants(b, 1))
		return err
	}
	perSecond(b, writers, warmUp, write) // the send window has to grow first

	before := learner.Stats().Subjects
	began := time.Now()
	b.ReportMetric(perSecond(b, writers, span, write), "written/s")
	ended := time.Now()
	applied := learner.Stats().Subjects - before
	b.ReportMetric(float64(applied)/ended.Sub(began).Seconds(), "applied/s")

	last := leader.store.Applied()
	waitLong(b, "the learner to catch up", func() bool { return learner.store.Applied() >= last })
	b.ReportMetric(float64(time.Since(ended).Milliseconds()), "lag-ms")
	b.ReportMetric(0, "ns/op")
}

// startDistantLearner starts one voter and a learner, and delays the replication between them.
func startDistantLearner(b *testing.B, roundTrip time.Duration) (leader, learner *realReplica) {
	c := emptyRealCluster(b)
	leader, learner = c.build(), c.build()
	for _, r := range c.replicas {
		r.o.ElectionTimeout = max(time.Second, 4*roundTrip)
		r.o.MaxStaleness = 30 * time.Second
	}

	leader.o.BootstrapExpect = 1
	leader.wantReady(leader.start())
	c.putPolicy()

	link := testnet.NewProxy(b, learner.peerAddress, 0)
	learner.advertised = link.Address
	learner.o.Learner, learner.o.Join = true, []string{leader.listen}
	learner.wantReady(learner.start())
	link.SetRoundTrip(roundTrip)
	return leader, learner
}
