package cluster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/test/testwait"
	"github.com/consentd/consentd/store"
)

// scriptedPeers answers each call with the next response, for all of its commands, and repeats the
// last one for further calls.
type scriptedPeers struct {
	noPeers
	responses []func(context.Context) ([]byte, error)
	calls     atomic.Int64
}

func (p *scriptedPeers) Propose(ctx context.Context, _ Peer, commands [][]byte) ([][]byte, error) {
	i := int(p.calls.Add(1)) - 1
	outcome, err := p.responses[min(i, len(p.responses)-1)](ctx)
	if err != nil {
		return nil, err
	}
	return slices.Repeat([][]byte{outcome}, len(commands)), nil
}

// followingNode opens a node that takes another one for its leader. The leader responds by the
// script.
func followingNode(
	t *testing.T, answers ...func(context.Context) ([]byte, error),
) (*Node, *scriptedPeers) {
	t.Helper()
	p := &scriptedPeers{responses: answers}
	return followingNodeWith(t, p), p
}

// followingNodeWith opens a node that takes another one for its leader.
func followingNodeWith(t *testing.T, p Peers) *Node {
	t.Helper()
	o := memoryOptions(t, vfs.NewMem())
	o.Peers = p
	n := openNode(t, o)
	n.leader.current.Store(newLeaderEpoch(nil, Peer{ID: "another"}))
	return n
}

func respond(result store.Result, err error) func(context.Context) ([]byte, error) {
	return func(context.Context) ([]byte, error) { return encodeOutcome(result, err), nil }
}

func failWith(err error) func(context.Context) ([]byte, error) {
	return func(context.Context) ([]byte, error) { return nil, err }
}

// An uncertain outcome of a command is never reported as certain.
func TestOutcomesOfForwardedCommands(t *testing.T) {
	at := consent.Revision{Epoch: 1, Index: 7}
	done, lost := respond(store.Result{Revision: at}, nil), failWith(errors.New("connection reset"))
	refused, unreached := respond(store.Result{}, consent.ErrETag), failWith(consent.ErrUnreached)
	notLeading := respond(store.Result{}, notWritten(ErrNotLeading))
	tests := []struct {
		name    string
		answers []func(context.Context) ([]byte, error)
		want    error
		asked   int64 // 0: often, until the deadline
	}{
		{"at once", []func(context.Context) ([]byte, error){done}, nil, 1},
		{"after one that got lost", []func(context.Context) ([]byte, error){lost, done}, nil, 2},
		{
			"after one that didn't get there",
			[]func(context.Context) ([]byte, error){unreached, done}, nil, 2,
		},
		{
			"after one to whom doesn't lead",
			[]func(context.Context) ([]byte, error){notLeading, notLeading, done}, nil, 3,
		},
		{"refused", []func(context.Context) ([]byte, error){refused}, consent.ErrETag, 1},
		{
			"refused after one that didn't get there",
			[]func(context.Context) ([]byte, error){unreached, refused}, consent.ErrETag, 2,
		},
		{
			"refused after one that got lost",
			[]func(context.Context) ([]byte, error){lost, refused}, consent.ErrOutcomeUnknown, 2,
		},
		{"the leader has too much to do",
			[]func(context.Context) ([]byte, error){respond(store.Result{}, consent.ErrOverloaded)},
			consent.ErrOverloaded, 1},
		{"the leader's disk is full",
			[]func(context.Context) ([]byte, error){
				respond(store.Result{}, consent.ErrStorageFull),
			},
			consent.ErrStorageFull, 1},
		{"the same after one that got lost",
			[]func(context.Context) ([]byte, error){
				lost, respond(store.Result{}, consent.ErrStorageFull),
			},
			consent.ErrOutcomeUnknown, 2},
		{
			"the leader's clock is wrong",
			[]func(context.Context) ([]byte, error){respond(store.Result{}, notWritten(ErrClock))},
			ErrClock, 1,
		},
		{
			"nobody gets there", []func(context.Context) ([]byte, error){unreached},
			consent.ErrNotWritten, 0,
		},
		{"nobody leads", []func(context.Context) ([]byte, error){notLeading}, ErrNotLeading, 0},
		{
			"all get lost", []func(context.Context) ([]byte, error){lost},
			consent.ErrOutcomeUnknown, 0,
		},
		{"one got lost, and nobody gets there any more",
			[]func(context.Context) ([]byte, error){lost, unreached},
			consent.ErrOutcomeUnknown, 0},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n, p := followingNode(t, tt.answers...)
				ctx, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
				defer cancel()
				result, err := n.Write(ctx, grant(t, "anna"))
				if !errors.Is(err, tt.want) || err == nil && result.Revision != at {
					t.Errorf("%+v, %v, want %v", result, err, tt.want)
				}
				if ctx.Err() != nil {
					t.Error("the answer comes after the caller's deadline")
				}
				if errors.Is(err, consent.ErrNotWritten) &&
					errors.Is(err, consent.ErrOutcomeUnknown) {
					t.Errorf("%v is both certain and unknown", err)
				}
				if asked := p.calls.Load(); asked != tt.asked && (tt.asked != 0 || asked < 3) {
					t.Errorf("asked %d times, want %d", asked, tt.asked)
				}
			})
		})
	}
}

// A call without a response ends when another replica leads, and has the caller's deadline.
func TestForwardedCallEndsWithTheLeader(t *testing.T) {
	silent := func(ctx context.Context) ([]byte, error) {
		if deadline, limited := ctx.Deadline(); !limited ||
			time.Until(deadline) > defaultWriteTimeout {
			t.Errorf("the leader has until %s, limited: %t", deadline, limited)
		}
		<-ctx.Done()
		return nil, ctx.Err()
	}
	n, p := followingNode(t, silent, respond(store.Result{Stamp: 5}, nil))
	go func() {
		for p.calls.Load() == 0 {
			<-time.After(time.Millisecond)
		}
		n.leader.setLeader(newLeaderEpoch(nil, Peer{ID: "a third"}))
	}()
	if r, err := n.Write(t.Context(), grant(t, "anna")); err != nil || r.Stamp != 5 {
		t.Errorf("%+v, %v", r, err)
	}
}

// A proposal from another replica is never forwarded again, and only commands that callers may
// write are proposed.
func TestProposalsOfOthers(t *testing.T) {
	n, p := followingNode(t, respond(store.Result{}, nil))
	write := store.EncodeCommand(store.Command{Write: n.pseudonymize(grant(t, "anna"))})
	propose := func(n *Node, command []byte) error {
		t.Helper()
		outcomes, err := n.Propose(t.Context(), [][]byte{command})
		if err != nil {
			t.Fatal(err)
		}
		_, err = decodeOutcome(outcomes[0], &aWrite)
		return err
	}
	if err := propose(n, write); !errors.Is(err, consent.ErrNotWritten) ||
		!errors.Is(err, ErrNotLeading) {
		t.Errorf("on a replica that doesn't lead: %v", err)
	}
	if asked := p.calls.Load(); asked != 0 {
		t.Errorf("it was passed on %d times", asked)
	}
	leading := openNode(t, memoryOptions(t, vfs.NewMem()))
	if err := propose(leading, write); err != nil {
		t.Errorf("on the leader: %v", err)
	}
	for name, command := range map[string][]byte{
		"nothing":      nil,
		"cut short":    write[:len(write)-1],
		"a term start": store.EncodeCommand(store.Command{TermStart: &store.TermStart{Term: 9}}),
		"a member": store.EncodeCommand(store.Command{
			Member: &store.MemberCommand{ID: "n1", Removed: true},
		}),
	} {
		if err := propose(leading, command); !errors.Is(err, consent.ErrNotWritten) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// Commands that arrive while calls are in flight share the next call, and each gets its own
// outcome. A caller that gives up waiting learns that its command wasn't sent.
func TestForwardedCommandsShareCalls(t *testing.T) {
	p := &heldPeers{calls: make(chan heldCall)}
	n := followingNodeWith(t, p)
	const writers = 50
	var writing sync.WaitGroup
	write := func() {
		writing.Go(func() {
			w := grant(t, "anna")
			if r, err := n.Write(t.Context(), w); err != nil ||
				r.Stamp != derivedStamp(w.RequestID) {
				t.Errorf("%+v, %v", r, err)
			}
		})
	}
	var inflight []heldCall
	for range maxInflightCalls {
		write()
		inflight = append(inflight, <-p.calls)
	}
	write() // taken from the queue, waiting for a call to end
	testwait.For(t, "it to be taken", func() bool { return len(n.writePath.forwarder.queue) == 0 })
	for range writers {
		write()
	}
	testwait.For(t, "all to wait", func() bool { return len(n.writePath.forwarder.queue) == writers })
	ctx, cancel := context.WithCancel(t.Context())
	left := make(chan error, 1)
	go func() {
		_, err := n.Write(ctx, grant(t, "berta"))
		left <- err
	}()
	testwait.For(t, "the last to wait", func() bool { return len(n.writePath.forwarder.queue) == writers+1 })
	cancel()
	if err := <-left; !errors.Is(err, consent.ErrNotWritten) {
		t.Errorf("who gave up is told %v", err)
	}
	for _, call := range inflight {
		call.answer()
	}
	call := <-p.calls
	if len(call.commands) != 1+writers {
		t.Errorf("%d commands in the call, want %d", len(call.commands), 1+writers)
	}
	call.answer()
	writing.Wait()
	calls, commands := n.writePath.forwarder.batches.Load(), n.Stats().Forwarded
	if calls != maxInflightCalls+1 || commands != maxInflightCalls+1+writers {
		t.Errorf("%d commands went in %d calls", commands, calls)
	}
}

// A call without a response blocks no caller longer than its own deadline, and ends with the last
// caller.
func TestDeadlinesOfASharedCall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := &heldPeers{calls: make(chan heldCall)}
		n := followingNodeWith(t, p)
		outcome := func(within time.Duration) <-chan error {
			ctx, cancel := context.WithTimeout(t.Context(), within)
			t.Cleanup(cancel)
			result := make(chan error, 1)
			go func() {
				_, err := n.Write(ctx, grant(t, "anna"))
				if ctx.Err() != nil {
					t.Errorf("the answer comes after the deadline of %s", within)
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
		// taken from the queue, waiting for a call to end
		waiting = append(waiting, outcome(time.Minute))
		testwait.For(t, "it to be taken", func() bool { return len(n.writePath.forwarder.queue) == 0 })
		short, long := outcome(400*time.Millisecond), outcome(time.Second)
		testwait.For(t, "both to wait", func() bool { return len(n.writePath.forwarder.queue) == 2 })
		blockers[0].answer()
		shared := <-p.calls
		if len(shared.commands) != 3 {
			t.Fatalf("%d commands in the call, want 3", len(shared.commands))
		}
		for name, result := range map[string]<-chan error{"short": short, "long": long} {
			if err := <-result; !errors.Is(err, consent.ErrOutcomeUnknown) {
				t.Errorf("%s: %v", name, err)
			}
		}
		n.leader.setLeader(newLeaderEpoch(nil, Peer{}))
		<-shared.ctx.Done()
		<-blockers[1].ctx.Done()
		n.leader.setLeader(newLeaderEpoch(nil, Peer{ID: "a third"}))
		for _, result := range waiting { // sent again, or for the first time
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

// A command that can't be decoded doesn't affect the others in its call.
func TestOneCommandOfACallCantBeRead(t *testing.T) {
	n := openNode(t, memoryOptions(t, vfs.NewMem()))
	text := func(subject string) []byte {
		return store.EncodeCommand(store.Command{Write: n.pseudonymize(grant(t, subject))})
	}
	outcomes, err := n.Propose(t.Context(), [][]byte{
		text("anna"), []byte("garbage"), text("berta"),
	})
	if err != nil || len(outcomes) != 3 {
		t.Fatalf("%d outcomes, %v", len(outcomes), err)
	}
	for i, want := range []error{nil, consent.ErrNotWritten, nil} {
		if _, err := decodeOutcome(outcomes[i], &aWrite); !errors.Is(err, want) {
			t.Errorf("command %d: %v, want %v", i, err, want)
		}
	}
}

// heldPeers blocks calls until the test releases them.
type heldPeers struct {
	noPeers
	calls chan heldCall
}

type heldCall struct {
	ctx      context.Context
	commands [][]byte
	done     chan struct{}
}

func (c heldCall) answer() { close(c.done) }

// Propose gives each command a stamp derived from its request id.
func (p *heldPeers) Propose(ctx context.Context, _ Peer, commands [][]byte) ([][]byte, error) {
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
			encodeOutcome(store.Result{Stamp: derivedStamp(c.Write.RequestID)}, nil))
	}
	return outcomes, nil
}

func derivedStamp(id consent.RequestID) consent.Time {
	return consent.Time(id[14])<<8 | consent.Time(id[15])
}

// TestPoliciesHaveAReserveOfNames has a program that misspells names. It sends them to a follower,
// so that the leader changes a command that it didn't encode.
func TestPoliciesHaveAReserveOfNames(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, 0, nil)
		leader, follower := c.node(c.leader()), c.node(c.followers()[0])
		write := func(kind consent.EventKind, subject string, purposes ...string) error {
			w := grant(t, subject)
			w.Events[0].Event = consent.Event{Kind: kind, Scope: consent.Scope{Purposes: purposes}}
			_, err := follower.Write(consent.WithCaller(t.Context(), "shop-web"), w)
			return err
		}
		for n := range 40 {
			purposes := make([]string, 1<<10)
			for i := range purposes {
				purposes[i] = fmt.Sprintf("campaign-%d-%d", n, i)
			}
			if err := write(consent.Withdrawn, fmt.Sprint("person ", n), purposes...); err != nil {
				t.Fatal(err)
			}
			if n == 5 {
				wantWarning(t, leader)
			}
		}
		wantWarning(t, follower, leader.dir.NodeID(), "tenant shop has 32768 names", "shop-web")
		if err := errors.Join(write(consent.Withdrawn, "ben", "campaign-0-0"),
			write(consent.Withdrawn, "ben", "campaign-0-0", "new")); err != nil {
			t.Fatal(err)
		}
		err := write(consent.GroundsRecorded, "ben", "new")
		if !errors.Is(err, consent.ErrTooManyNames) {
			t.Errorf("an event that isn't a denial: %v, want %v", err, consent.ErrTooManyNames)
		}
		events := historyOf(t, leader, "ben")
		if len(events) != 2 || events[0].Event.Scope.IsEmpty() == events[1].Event.Scope.IsEmpty() {
			t.Errorf("events %+v, want a denial of one purpose, and one of everything", events)
		}
		if _, _, err := follower.PutPolicy(t.Context(), consent.PolicyPut{
			Tenant: "shop", RequestID: newRequestID(t), Document: []byte(chaosPolicy),
		}); err != nil {
			t.Errorf("a policy with new names: %v", err)
		}
		c.waitEqual()
	})
}
