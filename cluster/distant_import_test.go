package cluster

import (
	"context"
	"runtime"
	"sync"
	"testing"
	"time"

	"github.com/consentd/consentd/internal/lib/ctxsleep"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/internal/test/testnet"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// TestImportAtADistantLearner imports one batch through a high-latency learner under check load,
// and counts the forwarded writes. The writes are sequential, so each costs a round trip.
func TestImportAtADistantLearner(t *testing.T) {
	testlong.Skip(t)
	const rows, roundTrip = 600, 50 * time.Millisecond

	// With only two CPUs, imports always compete with a heavy check load.
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(2))

	c := emptyRealCluster(t)
	leader := c.build()
	leader.o.BootstrapExpect = 1
	leader.o.ElectionTimeout = 0 // the default is enough for a single voter
	leader.advertised = testnet.NewProxy(t, leader.peerAddress, roundTrip).Address
	leader.wantReady(leader.start())
	c.putPolicy()

	learner := c.build()
	learner.o.Learner, learner.o.Join = true, []string{leader.listen}
	learner.wantReady(learner.start())

	var checks sync.WaitGroup
	defer checks.Wait()
	ctx, endChecks := context.WithCancel(t.Context())
	defer endChecks()
	checks.Go(func() {
		for ctxsleep.For(ctx, time.Millisecond) == nil {
			for range 100 {
				learner.Pacer().NoteCheck()
			}
		}
	})

	before := learner.Stats().Forwarded
	importRows(t, consentv1.NewRecordServiceClient(learner.dial()), rows)

	// Subtract the command that begins the import.
	if writes := learner.Stats().Forwarded - before - 1; writes > 2 {
		t.Errorf("importing %d rows took %d writes, want at most 2", rows, writes)
	}
}
