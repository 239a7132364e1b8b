package raftfix

import (
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/consentd/consentd/internal/test/raftnet"
	"github.com/consentd/consentd/internal/test/testcrash"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/hashicorp/raft"
)

// TestRandomFollower sends valid leader requests to a new member, reordered and duplicated, while
// the member takes snapshots. The member must keep its log contiguous, apply only committed
// entries, report no data loss, and eventually catch up.
func TestRandomFollower(t *testing.T) {
	histories := uint64(1000)
	if !testlong.Full() {
		histories = 400
	}
	seed := testcrash.Seed(t)
	for i := uint64(0); i < histories && !t.Failed(); i++ {
		synctest.Test(t, func(t *testing.T) {
			h := newRandomHistory(t, rand.New(rand.NewPCG(seed, i)))
			defer h.follower.close()
			if err := h.play(); err != nil {
				t.Errorf("history %d: play() = %v, want nil; steps:\n%s",
					i, err, strings.Join(h.steps, "\n"))
			}
		})
	}
}

// modelLeader models the leader of one term. It keeps sending requests after a new leader is
// elected.
type modelLeader struct {
	term, commit uint64
	log          []byte // the term of each entry
}

// entriesAfter returns a request with up to count entries following index previous.
func (l *modelLeader) entriesAfter(previous, count uint64) *raft.AppendEntriesRequest {
	request := &raft.AppendEntriesRequest{
		RPCHeader: rpcHeader("b"), Term: l.term, PrevLogEntry: previous, LeaderCommitIndex: l.commit,
	}
	if previous > 0 {
		request.PrevLogTerm = uint64(l.log[previous-1])
	}
	for i := previous; i < min(previous+count, l.last()); i++ {
		request.Entries = append(request.Entries, &raft.Log{Index: i + 1, Term: uint64(l.log[i])})
	}
	return request
}

func (l *modelLeader) last() uint64 { return uint64(len(l.log)) }

// randomHistory combines a real follower with a model of the rest of the cluster.
type randomHistory struct {
	random *rand.Rand
	steps  []string // trace of the follower's inputs

	follower *scriptedRaft
	log      *sparseLog
	machine  *termsFSM
	stopped  error // fatal error reported by the follower

	leaders   []*modelLeader // ordered by term
	committed []byte         // the term of each committed entry
	sent      []func()       // functions that deliver the sent requests, oldest first
}

func newRandomHistory(t *testing.T, random *rand.Rand) *randomHistory {
	t.Helper()
	h := &randomHistory{
		random: random, follower: newScripted(t, newMemLog(0)), machine: new(termsFSM),
		leaders: []*modelLeader{{term: 1, log: []byte{1}}},
	}
	h.log = &sparseLog{memLog: h.follower.logs, entries: map[uint64]raft.Log{}}

	stop := func(err error) { h.stopped = err }
	transport := New(h.follower.transport, h.log, raftnet.NewSnapshots(), Ledger{
		Applied: h.machine.applied, Lost: stop, Failed: stop,
	})
	config := testConfig("a")
	config.HeartbeatTimeout, config.ElectionTimeout = time.Hour, time.Hour
	config.TrailingLogs = h.upTo(2)

	var err error
	if h.follower.Raft, err = transport.NewRaft(config, h.machine); err != nil {
		t.Fatal(err)
	}
	return h
}

// upTo returns a random number in [0, most].
func (h *randomHistory) upTo(most uint64) uint64 { return h.random.Uint64N(most + 1) }

func (h *randomHistory) newest() *modelLeader { return h.leaders[len(h.leaders)-1] }

// play runs random steps and returns the first invariant violation.
func (h *randomHistory) play() error {
	for range 80 {
		sender := h.newest()
		if len(h.leaders) > 1 && h.random.IntN(3) == 0 {
			sender = h.leaders[len(h.leaders)-2]
		}

		switch percent := h.random.IntN(100); {
		case percent < 5:
			h.elect()
		case percent < 25:
			sender.log = append(sender.log, byte(sender.term))
		case percent < 35:
			h.commit()
		case percent < 55:
			h.sendEntries(sender)
		case percent < 62:
			h.sendSnapshot(sender)
		case percent < 67:
			h.takeSnapshot()
		default:
			h.deliverAny()
		}

		if err := h.fault(); err != nil {
			return err
		}
	}
	return h.catchUp()
}

// elect adds a leader that has all committed entries, although its commit index may lag.
func (h *randomHistory) elect() {
	log := h.leaders[h.random.IntN(len(h.leaders))].log
	if !strings.HasPrefix(string(log), string(h.committed)) {
		return
	}
	committed, term := uint64(len(h.committed)), h.newest().term+1
	kept := log[:committed+h.upTo(uint64(len(log))-committed)]
	h.leaders = append(h.leaders, &modelLeader{
		term: term, commit: h.upTo(committed), log: append(slices.Clone(kept), byte(term)),
	})
}

// commit makes the latest leader commit an entry from its own term, using the other voters as the
// quorum.
func (h *randomHistory) commit() {
	l := h.newest()
	index := 1 + h.upTo(l.last()-1)
	if uint64(l.log[index-1]) == l.term && index > l.commit {
		l.commit, h.committed = index, slices.Clone(l.log[:index])
	}
}

func (h *randomHistory) sendEntries(l *modelLeader) {
	request := l.entriesAfter(h.upTo(l.last()), h.upTo(6))
	h.sent = append(h.sent, func() { h.deliverEntries(request) })
}

// sendSnapshot sends a snapshot. As in production, the stream may include entries beyond the
// snapshot index.
func (h *randomHistory) sendSnapshot(l *modelLeader) {
	if l.commit == 0 {
		return
	}
	index := 1 + h.upTo(l.commit-1)
	stream := string(l.log[:index+h.upTo(l.commit-index)])
	request := installRequest(index, uint64(l.log[index-1]), l.term, len(stream))
	h.sent = append(h.sent, func() {
		h.deliver(request, stream, fmt.Sprintf("term %d: snapshot at %d that covers %d",
			request.Term, index, len(stream)))
	})
}

func (h *randomHistory) takeSnapshot() {
	if err := h.follower.Snapshot().Error(); !errors.Is(err, raft.ErrNothingNewToSnapshot) {
		h.steps = append(h.steps, "its own snapshot")
	}
}

// deliverAny delivers a random request, which may be a duplicate. It favors recent requests.
func (h *randomHistory) deliverAny() {
	if newest := len(h.sent) - 1; newest >= 0 {
		age := h.upTo(h.upTo(uint64(newest)))
		h.sent[newest-int(age)]()
	}
}

// deliverEntries returns the follower's response, or nil after an error.
func (h *randomHistory) deliverEntries(r *raft.AppendEntriesRequest) *raft.AppendEntriesResponse {
	response, _ := h.deliver(r, "", fmt.Sprintf("term %d: %d entries after %d, commit %d",
		r.Term, len(r.Entries), r.PrevLogEntry, r.LeaderCommitIndex)).(*raft.AppendEntriesResponse)
	return response
}

func (h *randomHistory) deliver(request any, stream, step string) (response any) {
	h.steps = append(h.steps, step)
	response, _ = h.follower.transport.Handle(request, strings.NewReader(stream), time.Minute)
	synctest.Wait()
	return response
}

func (h *randomHistory) fault() error {
	first, last, count := h.log.bounds()
	switch {
	case h.stopped != nil:
		return fmt.Errorf("follower stopped: %w", h.stopped)
	case count > 0 && last-first+1 != count:
		return fmt.Errorf("log has a gap: %d entries between indexes %d and %d", count, first, last)
	case !h.machine.isPrefixOf(h.committed):
		return errors.New("the follower applies other entries than are committed")
	}
	return nil
}

// catchUp makes the latest leader probe for the end of the follower's log, as Raft does.
func (h *randomHistory) catchUp() error {
	l := h.newest()
	for next := l.last(); next > 0; {
		response := h.deliverEntries(l.entriesAfter(next-1, 64))
		if response == nil {
			break
		}
		if response.Success {
			return h.fault()
		}
		next = min(next-1, response.LastLog+1)
	}
	return errors.New("the follower doesn't catch up")
}

// sparseLog is an in-memory log that behaves like raftlog.Store and lets tests detect gaps.
type sparseLog struct {
	*memLog // stores the term and vote

	mu      sync.Mutex
	entries map[uint64]raft.Log
	phantom uint64
}

func (l *sparseLog) IsMonotonic() bool { return true }

func (l *sparseLog) SetPhantomEntry(index uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.phantom = index
}

func (l *sparseLog) bounds() (first, last, count uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for index := range l.entries {
		if first == 0 || index < first {
			first = index
		}
		last = max(last, index)
	}
	return first, last, uint64(len(l.entries))
}

func (l *sparseLog) FirstIndex() (uint64, error) {
	first, _, _ := l.bounds()
	return first, nil
}

func (l *sparseLog) LastIndex() (uint64, error) {
	_, last, _ := l.bounds()
	return last, nil
}

func (l *sparseLog) GetLog(index uint64, to *raft.Log) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	entry, found := l.entries[index]
	isPhantom := index != 0 && index == l.phantom
	if !found && !isPhantom {
		return raft.ErrLogNotFound
	}
	*to = entry
	to.Index = index
	return nil
}

func (l *sparseLog) StoreLog(entry *raft.Log) error { return l.StoreLogs([]*raft.Log{entry}) }

func (l *sparseLog) StoreLogs(entries []*raft.Log) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, entry := range entries {
		l.entries[entry.Index] = *entry
	}
	return nil
}

func (l *sparseLog) DeleteRange(lowest, highest uint64) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	for index := lowest; index <= highest; index++ {
		delete(l.entries, index)
	}
	return nil
}

// termsFSM is a state machine that records the term of each applied entry. It also implements
// raft.FSMSnapshot.
type termsFSM struct {
	mu      sync.Mutex
	terms   []byte
	skipped bool // set if an entry was applied before its predecessor
}

func (f *termsFSM) applied() uint64 {
	f.mu.Lock()
	defer f.mu.Unlock()
	return uint64(len(f.terms))
}

func (f *termsFSM) isPrefixOf(committed []byte) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return !f.skipped && strings.HasPrefix(string(committed), string(f.terms))
}

func (f *termsFSM) Apply(entry *raft.Log) any {
	f.mu.Lock()
	defer f.mu.Unlock()
	switch next := uint64(len(f.terms)) + 1; {
	case entry.Index == next:
		f.terms = append(f.terms, byte(entry.Term))
	case entry.Index > next:
		f.skipped = true
	}
	return nil
}

func (f *termsFSM) ApplyBatch(entries []*raft.Log) []any {
	for _, entry := range entries {
		f.Apply(entry)
	}
	return make([]any, len(entries))
}

func (f *termsFSM) Snapshot() (raft.FSMSnapshot, error)  { return f, nil }
func (f *termsFSM) Persist(sink raft.SnapshotSink) error { return sink.Close() }
func (f *termsFSM) Release()                             {}

func (f *termsFSM) Restore(stream io.ReadCloser) error {
	terms, err := io.ReadAll(stream)
	f.mu.Lock()
	defer f.mu.Unlock()
	if len(terms) > len(f.terms) {
		f.terms = terms
	}
	return err
}
