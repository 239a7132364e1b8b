//go:build unix

package cluster

import (
	"fmt"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/consentd/consentd/cluster/internal/raftfix"
	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
)

// BenchmarkVisibility measures the delay between acknowledging a write and applying it on the
// followers, at one write every 10ms. It also measures the CPU time of an idle replica. Both depend
// on Raft's CommitTimeout. The replicas run in one process, with TCP connections and in-memory
// disks.
func BenchmarkVisibility(b *testing.B) {
	for _, commit := range []time.Duration{
		2 * time.Millisecond, 10 * time.Millisecond, 50 * time.Millisecond, 200 * time.Millisecond,
	} {
		b.Run(fmt.Sprintf("commit=%s", commit), func(b *testing.B) {
			c := newTCPCluster(b, 3, func(o *Options) {
				o.tuning.electionTimeout, o.tuning.commitTimeout = 0, commit
			})
			before := cpuTime(b)
			<-time.After(3 * time.Second)
			idle := cpuTime(b) - before

			leader, followers := c.node(c.leader()), c.nodes(c.followers()...)
			var after []time.Duration
			for b.Loop() {
				<-time.After(10 * time.Millisecond)
				written := mustWrite(b, leader, grant(b, "anna"))
				acknowledged := time.Now()
				for _, n := range followers {
					if err := n.store.WaitApplied(b.Context(), written.Revision.Index); err != nil {
						b.Fatal(err)
					}
				}
				after = append(after, time.Since(acknowledged))
			}
			slices.Sort(after)
			b.ReportMetric(after[len(after)/2].Seconds()*1000, "p50-ms")
			b.ReportMetric(after[len(after)*99/100].Seconds()*1000, "p99-ms")
			b.ReportMetric(idle.Seconds()/3/3*100, "%core/replica")
			b.ReportMetric(0, "ns/op")
		})
	}
}

// newTCPCluster is like newCluster, but runs Raft over TCP.
func newTCPCluster(tb testing.TB, voters int, set func(*Options)) *testCluster {
	tb.Helper()
	muxes := map[string]*PeerMux{}
	var members []raft.Server
	for i := range voters {
		id := fmt.Sprintf("n%d", i+1)
		muxes[id] = openPeerMuxAs(tb, id)
		members = append(members, raft.Server{
			ID: raft.ServerID(id), Address: raft.ServerAddress(muxes[id].Address()),
		})
	}
	return newCluster(tb, voters, 0, func(o *Options) {
		set(o)
		net := o.tuning.transport
		o.tuning.members = members
		o.tuning.transport = func(id string) raftfix.Network {
			net(id) // not used by Raft, but disconnect closes it
			return muxes[id].RaftTransport(hclog.NewNullLogger())
		}
	})
}

// cpuTime returns the CPU time that this process has used on all cores.
func cpuTime(b *testing.B) time.Duration {
	b.Helper()
	var used syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &used); err != nil {
		b.Fatal(err)
	}
	return time.Duration(used.Utime.Nano() + used.Stime.Nano())
}
