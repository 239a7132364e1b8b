package proposal

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
	"uuid"

	"github.com/consentd/consentd/cluster/internal/clock"
	"github.com/consentd/consentd/cluster/internal/election"
	"github.com/consentd/consentd/cluster/internal/raftconf"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/api/freshness"
	"github.com/consentd/consentd/internal/lib/ctxsleep"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/version"
	"github.com/consentd/consentd/internal/store"
	"github.com/consentd/consentd/internal/test/testwait"
	"github.com/hashicorp/raft"
)

// scriptedPeers returns the next scripted response for every command in a call. It repeats the last
// response once the script is exhausted.
type scriptedPeers struct {
	responses []func(context.Context) ([]byte, error)
	calls     atomic.Int64
}

func (p *scriptedPeers) Propose(
	ctx context.Context, _ raftconf.Peer, commands [][]byte,
) ([][]byte, error) {
	i := int(p.calls.Add(1)) - 1
	outcome, err := p.responses[min(i, len(p.responses)-1)](ctx)
	if err != nil {
		return nil, err
	}
	return slices.Repeat([][]byte{outcome}, len(commands)), nil
}

// testFollower is the pipeline of a replica that never becomes leader.
type testFollower struct {
	*Pipeline
	followed atomic.Pointer[raftconf.Peer]
}

// newFollower returns a follower whose leader returns the scripted responses.
func newFollower(
	t *testing.T, answers ...func(context.Context) ([]byte, error),
) (*testFollower, *scriptedPeers) {
	t.Helper()
	p := &scriptedPeers{responses: answers}
	return newFollowerWith(t, p), p
}

// newFollowerWith returns a follower that forwards commands to its leader through p.
func newFollowerWith(t *testing.T, p Peers) *testFollower {
	t.Helper()
	log := slog.New(slog.DiscardHandler)
	f := new(testFollower)
	f.followed.Store(&raftconf.Peer{ID: "another"})
	tracker := election.NewTracker(f, nil, freshness.NewRounds(), log)
	f.Pipeline = New(Options{
		Replica: f, Leader: tracker, Peers: p, Logger: log, EntryClock: newTestEntryClock(),
		Version: "v2", Rules: rules.KnownRules(), MaxWaiting: 100,
	})

	var workers sync.WaitGroup
	workers.Go(func() { tracker.Run(t.Context()) })
	f.Start(&workers)
	t.Cleanup(func() {
		f.Close()
		workers.Wait()
	})
	if _, err := tracker.WaitLeader(t.Context()); err != nil {
		t.Fatal(err)
	}
	return f
}

// follow switches to the given leader, which ends the current epoch. An empty id means no leader.
func (f *testFollower) follow(id string) {
	previous := f.leader.Current()
	f.followed.Store(&raftconf.Peer{ID: id})
	f.leader.Recheck()
	<-previous.Ended().Done()
}

func (f *testFollower) OtherLeader() raftconf.Peer { return *f.followed.Load() }

func (*testFollower) StartTerm(context.Context) (uint64, error) {
	return 0, raft.ErrNotLeader
}
func (*testFollower) Resign() error { return nil }
func (*testFollower) NewestKnownRules() version.Rules {
	return version.OldestRules
}
func (*testFollower) AllowAfterReport(context.Context, version.Rules) error { return nil }
func (*testFollower) CheckSpace(*store.WriteCommand) error                  { return nil }
func (*testFollower) AdmitMemory(*store.WriteCommand) (func(), error)       { return nil, nil }

func (*testFollower) WaitRetry(ctx context.Context, _ *election.Epoch, backoff time.Duration) bool {
	return ctxsleep.For(ctx, backoff) == nil
}

// newWrite returns a write command with a unique request id.
func newWrite(t *testing.T) store.Command {
	t.Helper()
	id := backend.RequestID(uuid.NewV7()).WithTime(consent.TimeOf(time.Now()))
	return store.Command{Write: &store.WriteCommand{
		Tenant: "shop", RequestID: id,
		Events: []store.KeyedEvent{{Event: event.Event{Kind: event.Withdrawn}}},
	}}
}

func respond(result store.Result, err error) func(context.Context) ([]byte, error) {
	return func(context.Context) ([]byte, error) { return EncodeOutcome(result, err), nil }
}

func failWith(err error) func(context.Context) ([]byte, error) {
	return func(context.Context) ([]byte, error) { return nil, err }
}

// A command with an unknown outcome is never reported as a definite success or failure.
func TestOutcomesOfForwardedCommands(t *testing.T) {
	at := consent.Revision{Epoch: 1, Index: 7}
	done, lost := respond(store.Result{Revision: at}, nil), failWith(errors.New("connection reset"))
	refused, unreached := respond(store.Result{}, consent.ErrETag), failWith(consent.ErrUnreached)
	notLeading := respond(store.Result{}, NotWritten(election.ErrNotLeading))
	tests := []struct {
		name    string
		answers []func(context.Context) ([]byte, error)
		want    error
		asked   int64 // 0 means retries until the deadline
	}{
		{"at once", []func(context.Context) ([]byte, error){done}, nil, 1},
		{"after a lost attempt", []func(context.Context) ([]byte, error){lost, done}, nil, 2},
		{
			"after an undelivered attempt",
			[]func(context.Context) ([]byte, error){unreached, done}, nil, 2,
		},
		{
			"after reaching a non-leader",
			[]func(context.Context) ([]byte, error){notLeading, notLeading, done}, nil, 3,
		},
		{"refused", []func(context.Context) ([]byte, error){refused}, consent.ErrETag, 1},
		{
			"rejected after an undelivered attempt",
			[]func(context.Context) ([]byte, error){unreached, refused}, consent.ErrETag, 2,
		},
		{
			"rejected after a lost attempt",
			[]func(context.Context) ([]byte, error){lost, refused}, consent.ErrOutcomeUnknown, 2,
		},
		{"the leader is overloaded",
			[]func(context.Context) ([]byte, error){respond(store.Result{}, consent.ErrOverloaded)},
			consent.ErrOverloaded, 1},
		{"the leader's disk is full",
			[]func(context.Context) ([]byte, error){
				respond(store.Result{}, consent.ErrStorageFull),
			},
			consent.ErrStorageFull, 1},
		{"disk full after a lost attempt",
			[]func(context.Context) ([]byte, error){
				lost, respond(store.Result{}, consent.ErrStorageFull),
			},
			consent.ErrOutcomeUnknown, 2},
		{
			"the leader's clock is wrong",
			[]func(context.Context) ([]byte, error){respond(store.Result{},
				NotWritten(clock.ErrWrong))},
			clock.ErrWrong, 1,
		},
		{
			"leader unreachable", []func(context.Context) ([]byte, error){unreached},
			consent.ErrNotWritten, 0,
		},
		{"no leader", []func(context.Context) ([]byte, error){notLeading},
			election.ErrNotLeading, 0},
		{
			"all attempts lost", []func(context.Context) ([]byte, error){lost},
			consent.ErrOutcomeUnknown, 0,
		},
		{"lost attempt, then leader unreachable",
			[]func(context.Context) ([]byte, error){lost, unreached},
			consent.ErrOutcomeUnknown, 0},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n, p := newFollower(t, tt.answers...)
				ctx, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
				defer cancel()
				result, err := n.Commit(ctx, newWrite(t))
				if !errors.Is(err, tt.want) || err == nil && result.Revision != at {
					t.Errorf("Commit() = %+v, %v, want error %v (revision %v on success)",
						result, err, tt.want, at)
				}
				if ctx.Err() != nil {
					t.Error("Commit() returned after the caller's deadline")
				}
				if errors.Is(err, consent.ErrNotWritten) &&
					errors.Is(err, consent.ErrOutcomeUnknown) {
					t.Errorf("Commit() = %v, want at most one of ErrNotWritten and "+
						"ErrOutcomeUnknown", err)
				}
				if asked := p.calls.Load(); asked != tt.asked && (tt.asked != 0 || asked < 3) {
					t.Errorf("got %d Propose() calls, want %d (0 means at least 3)",
						asked, tt.asked)
				}
			})
		})
	}
}

// A forwarded call inherits the caller's deadline, and is canceled when the leader changes.
func TestForwardedCallEndsWithTheLeader(t *testing.T) {
	silent := func(ctx context.Context) ([]byte, error) {
		if deadline, limited := ctx.Deadline(); !limited ||
			time.Until(deadline) > DefaultTimeout {
			t.Errorf("ctx.Deadline() = %s, %t, want a deadline within DefaultTimeout",
				deadline, limited)
		}
		<-ctx.Done()
		return nil, ctx.Err()
	}
	n, p := newFollower(t, silent, respond(store.Result{Stamp: 5}, nil))
	go func() {
		for p.calls.Load() == 0 {
			<-time.After(time.Millisecond)
		}
		n.follow("a third")
	}()
	if r, err := n.Commit(t.Context(), newWrite(t)); err != nil || r.Stamp != 5 {
		t.Errorf("Commit() across a leader change = %+v, %v, want stamp 5", r, err)
	}
}

// Commands that arrive while calls are in flight are batched into the next call, and each gets its
// own outcome. A caller that cancels while its command is queued gets ErrNotWritten.
func TestForwardedCommandsShareCalls(t *testing.T) {
	p := &heldPeers{calls: make(chan heldCall)}
	n := newFollowerWith(t, p)
	const writers = 50
	var writing sync.WaitGroup
	write := func() {
		writing.Go(func() {
			w := newWrite(t)
			if r, err := n.Commit(t.Context(), w); err != nil ||
				r.Stamp != derivedStamp(w.Write.RequestID) {
				t.Errorf("Commit() = %+v, %v, want the stamp derived from the request id", r, err)
			}
		})
	}
	var inflight []heldCall
	for range maxInflightCalls {
		write()
		inflight = append(inflight, <-p.calls)
	}
	write() // dequeued, but blocked until an in-flight call returns
	testwait.For(t, "the write to be dequeued", func() bool { return len(n.forwarder.queue) == 0 })
	for range writers {
		write()
	}
	testwait.For(t, "all writes to be queued", func() bool {
		return len(n.forwarder.queue) == writers
	})
	ctx, cancel := context.WithCancel(t.Context())
	left := make(chan error, 1)
	go func() {
		_, err := n.Commit(ctx, newWrite(t))
		left <- err
	}()
	testwait.For(t, "the last write to be queued", func() bool {
		return len(n.forwarder.queue) == writers+1
	})
	cancel()
	if err := <-left; !errors.Is(err, consent.ErrNotWritten) {
		t.Errorf("Commit() canceled while queued = %v, want ErrNotWritten", err)
	}
	for _, call := range inflight {
		call.answer()
	}
	call := <-p.calls
	if len(call.commands) != 1+writers {
		t.Errorf("got %d commands in the batch, want %d", len(call.commands), 1+writers)
	}
	call.answer()
	writing.Wait()
	calls, commands := n.forwarder.batches.Load(), n.Stats().Forwarded
	if calls != maxInflightCalls+1 || commands != maxInflightCalls+1+writers {
		t.Errorf("forwarded %d commands in %d calls, want %d in %d",
			commands, calls, maxInflightCalls+1+writers, maxInflightCalls+1)
	}
}

// A hung batch call doesn't block any caller past that caller's deadline. The call is canceled when
// its last caller stops waiting.
func TestDeadlinesOfASharedCall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := &heldPeers{calls: make(chan heldCall)}
		n := newFollowerWith(t, p)
		outcome := func(within time.Duration) <-chan error {
			ctx, cancel := context.WithTimeout(t.Context(), within)
			t.Cleanup(cancel)
			result := make(chan error, 1)
			go func() {
				_, err := n.Commit(ctx, newWrite(t))
				if ctx.Err() != nil {
					t.Errorf("Commit() returned after its %s deadline", within)
				}
				result <- err
			}()
			return result
		}
		var waiting []<-chan error
		var blockers []heldCall
		for range maxInflightCalls {
			waiting = append(waiting, outcome(time.Minute))
			blockers = append(blockers, <-p.calls)
		}
		// This command is dequeued, but blocks until an in-flight call returns.
		waiting = append(waiting, outcome(time.Minute))
		testwait.For(t, "the write to be dequeued", func() bool {
			return len(n.forwarder.queue) == 0
		})
		short, long := outcome(400*time.Millisecond), outcome(time.Second)
		testwait.For(t, "both writes to be queued", func() bool {
			return len(n.forwarder.queue) == 2
		})
		blockers[0].answer()
		shared := <-p.calls
		if len(shared.commands) != 3 {
			t.Fatalf("got %d commands in the batch, want 3", len(shared.commands))
		}
		for name, result := range map[string]<-chan error{"short": short, "long": long} {
			if err := <-result; !errors.Is(err, consent.ErrOutcomeUnknown) {
				t.Errorf("Commit() with the %s timeout = %v, want ErrOutcomeUnknown", name, err)
			}
		}
		n.follow("")
		<-shared.ctx.Done()
		<-blockers[1].ctx.Done()
		n.follow("a third")
		for _, result := range waiting { // Pending commands go to the new leader.
			for answered := false; !answered; {
				select {
				case call := <-p.calls:
					call.answer()
				case err := <-result:
					if answered = true; err != nil {
						t.Error(err)
					}
				}
			}
		}
	})
}

// heldPeers blocks calls until the test releases them.
type heldPeers struct {
	calls chan heldCall
}

type heldCall struct {
	ctx      context.Context
	commands [][]byte
	done     chan struct{}
}

func (c heldCall) answer() { close(c.done) }

// Propose gives each command a stamp derived from its request id.
func (p *heldPeers) Propose(
	ctx context.Context, _ raftconf.Peer, commands [][]byte,
) ([][]byte, error) {
	call := heldCall{ctx, commands, make(chan struct{})}
	p.calls <- call
	select {
	case <-call.done:
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	var outcomes [][]byte
	for _, text := range commands {
		c, err := store.DecodeCommand(text)
		if err != nil {
			return nil, err
		}
		outcomes = append(outcomes,
			EncodeOutcome(store.Result{Stamp: derivedStamp(c.Write.RequestID)}, nil))
	}
	return outcomes, nil
}

func derivedStamp(id backend.RequestID) consent.Time {
	return consent.Time(id[14])<<8 | consent.Time(id[15])
}

// TestEncodeCallerWithUnknownMemberVersion encodes a write before a member has reported its
// version. Adding the caller name must not modify the command, which is reused on retry.
func TestEncodeCallerWithUnknownMemberVersion(t *testing.T) {
	n, _ := newFollower(t)
	ctx := backend.WithCaller(t.Context(), "crm")
	command := newWrite(t)
	command.Writer = "v1"

	encoded := n.encodeForMembers(ctx, command, nil)
	got, err := store.DecodeCommand(encoded)
	if err != nil || got.Rules != version.OldestRules || got.Write.Caller != "crm" {
		t.Errorf("DecodeCommand() = %+v, %v, want OldestRules and caller crm", got, err)
	}
	if command.Write.Caller != "" {
		t.Error("encodeForMembers() modified its input command")
	}

	forwarded := n.encodeForMembers(ctx, command, store.EncodeCommand(command))
	if !bytes.Equal(encoded, forwarded) {
		t.Errorf("encodeForMembers(forwarded command) = %x, want %x", forwarded, encoded)
	}
}
