package cluster

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/consentd/consentd/cluster/internal/datadir"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/test/testcrash"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/internal/test/testwait"
	"github.com/google/go-cmp/cmp"
)

// TestNodeSurvivesPowerLoss repeatedly simulates power loss on a node whose log and ledger share a
// disk. Power fails during writes, during aggressive log truncation, during startup, and between
// writes to the log store, including those that persist a vote.
//
// Every acknowledged write must survive exactly once, and a retry must return the original result.
// CHAOSRUNS sets the number of disks to test.
func TestNodeSurvivesPowerLoss(t *testing.T) {
	testlong.Skip(t)
	disks, cycles := chaosRuns(t, 4), 15
	rng := rand.New(rand.NewPCG(testcrash.Seed(t), 7))
	lost, kept, unanswered := 0, 0, 0
	for range disks {
		l := &powerLossTest{t: t, rng: rng, fs: testcrash.NewDisk(), o: memoryOptions(t, nil)}
		l.o.tuning = tuning{
			electionTimeout: 5 * time.Millisecond, trailingLogs: 1,
			snapshotInterval: 5 * time.Millisecond,
			snapshotEntries:  4,
		}
		for cycle := range cycles {
			if rng.IntN(8) == 0 {
				l.cutPowerWhileOpening()
			}
			if rng.IntN(4) == 0 {
				l.cutPowerBeforeLogWrite(1 + rng.Int64N(writesPerElection))
			}
			l.writeAndCutPower(cycle)
			if t.Failed() {
				t.FailNow()
			}
		}
		n := l.openLeading()
		l.check(n, l.recorded)
		closeNode(t, n)
		lost, kept, unanswered = lost+l.lost, kept+len(l.recorded), unanswered+l.unanswered
	}
	t.Logf("%d power losses, %d acknowledged writes survived, %d writes were in flight",
		lost, kept, unanswered)
}

// powerLossTest holds a node's disk and the history of writes to the node.
type powerLossTest struct {
	t   *testing.T
	rng *rand.Rand
	fs  *testcrash.Disk
	o   Options

	recorded         []recordedWrite
	lost, unanswered int
}

// recordedWrite is a write with its result.
type recordedWrite struct {
	write  backend.Write
	result backend.WriteResult
	err    error
}

func (p *powerLossTest) open() *Node {
	p.t.Helper()
	p.o.FS = p.fs
	n, err := Open(context.Background(), p.o)
	if err != nil {
		p.t.Fatalf("Open() after %d power losses: %v", p.lost, err)
	}
	return n
}

func (p *powerLossTest) openLeading() *Node {
	p.t.Helper()
	n := p.open()
	testwait.For(p.t, "leadership", func() bool { return n.leader.Current().Local() != nil })
	return n
}

// cutPower returns a copy of the disk as it would be after a power loss.
func (p *powerLossTest) cutPower() *testcrash.Disk {
	p.lost++
	return p.fs.CrashClone(testcrash.Config(p.rng))
}

func (p *powerLossTest) cutPowerWhileOpening() {
	p.t.Helper()
	opened := make(chan *Node)
	go func() { opened <- p.open() }()
	select {
	case n := <-opened:
		go func() { opened <- n }()
	case <-time.After(time.Duration(p.rng.IntN(20_000)) * time.Microsecond):
	}
	after := p.cutPower()
	closeNode(p.t, <-opened)
	p.fs = after
}

// writesPerElection is the minimum number of log store writes before a node becomes leader: the
// current term, the vote's term and candidate, Raft's first entry, and the term-start entry.
const writesPerElection = 5

// cutPowerBeforeLogWrite opens the node and simulates a power loss before the nth write to the log
// store.
func (p *powerLossTest) cutPowerBeforeLogWrite(n int64) {
	p.t.Helper()
	var writes atomic.Int64
	cut := make(chan *testcrash.Disk, 1)
	o := p.o
	o.FS = testcrash.BeforeCommits(p.fs, p.fs.PathJoin(o.DataDir, datadir.LogDir), func() {
		if writes.Add(1) == n {
			cut <- p.cutPower()
		}
	})
	node := openNode(p.t, o)
	testwait.For(p.t, "the write to the log", func() bool { return len(cut) > 0 })
	closeNode(p.t, node)
	p.fs = <-cut
}

// writeAndCutPower opens the node, verifies the recovered state, and simulates another power loss
// while writes are in flight.
func (p *powerLossTest) writeAndCutPower(cycle int) {
	p.t.Helper()
	n := p.openLeading()
	p.check(n, p.recorded[max(0, len(p.recorded)-30):])

	const writers = 4
	acknowledged := make(chan recordedWrite)
	ctx, cancel := context.WithCancel(context.Background())
	var writing sync.WaitGroup
	for w := range writers {
		writing.Go(func() { writeLoop(ctx, p.t, n, fmt.Sprintf("%d-%d", cycle, w), acknowledged) })
	}
	for range p.rng.IntN(40) {
		p.record(<-acknowledged)
	}
	after := p.cutPower() // Later writes count as unacknowledged.
	cancel()
	go func() { writing.Wait(); close(acknowledged) }()
	for w := range acknowledged {
		p.unanswered++
		p.repeatLater(w)
	}
	closeNode(p.t, n)
	p.fs = after
}

// record records an acknowledged write.
func (p *powerLossTest) record(w recordedWrite) {
	if w.err != nil {
		p.t.Errorf("Write(): %v", w.err)
		return
	}
	p.recorded = append(p.recorded, w)
}

// repeatLater records an unacknowledged write, which the test retries after the restart as a client
// would.
func (p *powerLossTest) repeatLater(w recordedWrite) {
	w.result = backend.WriteResult{}
	p.recorded = append(p.recorded, w)
}

// writeLoop issues writes until ctx is canceled.
func writeLoop(
	ctx context.Context, t *testing.T, n *Node, subject string, acknowledged chan<- recordedWrite,
) {
	t.Helper()
	for i := 0; ctx.Err() == nil; i++ {
		w := grant(t, subject)
		w.Events[0].Event.Evidence.Reference = fmt.Sprint(i)
		result, err := n.Write(ctx, w)
		acknowledged <- recordedWrite{w, result, err}
	}
}

// check retries the writes. It verifies that each returns its original result and that each event
// is stored exactly once.
func (p *powerLossTest) check(n *Node, promised []recordedWrite) {
	p.t.Helper()
	repeated := make([]recordedWrite, len(promised))
	var repeating sync.WaitGroup
	for i, w := range promised {
		repeating.Go(func() {
			result, err := n.Write(context.Background(), w.write)
			repeated[i] = recordedWrite{w.write, result, err}
		})
	}
	repeating.Wait()
	subjects := map[string]map[string]int{} // subject → reference → count
	for i, r := range repeated {
		w := &promised[i]
		if r.err != nil {
			p.t.Fatalf("retry of Write() after %d power losses: %v", p.lost, r.err)
		}
		if w.result.Stamp == 0 {
			w.result = r.result // the first response was lost
		}
		if diff := cmp.Diff(w.result, r.result); diff != "" {
			p.t.Fatalf("Write() result mismatch after %d power losses (-original +retry):\n%s",
				p.lost, diff)
		}
		subjects[w.write.Events[0].Subject] = map[string]int{}
	}
	for subject, seen := range subjects {
		for _, e := range historyOf(p.t, n, subject) {
			seen[e.Event.Evidence.Reference]++
		}
	}
	for _, w := range promised {
		event := w.write.Events[0]
		if times := subjects[event.Subject][event.Event.Evidence.Reference]; times != 1 {
			p.t.Fatalf("after %d power losses, ledger has %d copies of an acknowledged "+
				"event, want 1", p.lost, times)
		}
	}
}

// TestPowerLossIsDetected verifies that the harness can detect a lost write. Otherwise
// TestNodeSurvivesPowerLoss could pass vacuously.
func TestPowerLossIsDetected(t *testing.T) {
	fs := testcrash.NewDisk()
	o := memoryOptions(t, fs)
	n := openNode(t, o)
	mustWrite(t, n, grant(t, "anna"))
	before := fs.CrashClone(vfs.CrashCloneCfg{})
	w := grant(t, "bert")
	mustWrite(t, n, w)
	closeNode(t, n)
	o.FS = before
	n = openNode(t, o)
	if events := historyOf(t, n, "bert"); len(events) != 0 {
		t.Errorf("events written after the power loss = %v, want none", events)
	}
	if events := historyOf(t, n, "anna"); len(events) != 1 {
		t.Errorf("events written before the power loss = %v, want 1 event", events)
	}
	if _, err := n.Write(t.Context(), w); err != nil && !errors.Is(err, consent.ErrNotWritten) {
		t.Error(err)
	}
}
