package cluster

import (
	"errors"
	"fmt"
	"path/filepath"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/consentd/consentd/cluster/internal/proposal"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/store"
)

// A proposal from another replica is never forwarded again, and only commands that callers may
// write are proposed.
func TestProposalsOfOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, 0, nil)
		n := c.node(c.followers()[0])
		write := store.EncodeCommand(store.Command{Write: n.spellings.Command(grant(t, "anna"))})
		propose := func(n *Node, command []byte) error {
			t.Helper()
			outcomes, err := n.Propose(t.Context(), [][]byte{command})
			if err != nil {
				t.Fatal(err)
			}
			_, err = proposal.DecodeOutcome(outcomes[0], new(store.Command))
			return err
		}
		if err := propose(n, write); !errors.Is(err, consent.ErrNotWritten) ||
			!errors.Is(err, ErrNotLeading) {
			t.Errorf("on a replica that doesn't lead: %v", err)
		}
		if asked := n.Stats().Forwarded; asked != 0 {
			t.Errorf("it was passed on %d times", asked)
		}
		leading := c.node(c.leader())
		if err := propose(leading, write); err != nil {
			t.Errorf("on the leader: %v", err)
		}
		for name, command := range map[string][]byte{
			"nothing":   nil,
			"cut short": write[:len(write)-1],
			"a term " +
				"start": store.EncodeCommand(store.Command{TermStart: &store.TermStart{Term: 9}}),
			"a member": store.EncodeCommand(store.Command{
				Member: &store.MemberCommand{ID: "n1", Removed: true},
			}),
		} {
			if err := propose(leading, command); !errors.Is(err, consent.ErrNotWritten) {
				t.Errorf("%s: %v", name, err)
			}
		}
	})
}

// A command that can't be decoded doesn't affect the others in its call.
func TestOneCommandOfACallCantBeRead(t *testing.T) {
	n := openNode(t, memoryOptions(t, vfs.NewMem()))
	text := func(subject string) []byte {
		return store.EncodeCommand(store.Command{Write: n.spellings.Command(grant(t, subject))})
	}
	outcomes, err := n.Propose(t.Context(), [][]byte{
		text("anna"), []byte("garbage"), text("berta"),
	})
	if err != nil || len(outcomes) != 3 {
		t.Fatalf("%d outcomes, %v", len(outcomes), err)
	}
	for i, want := range []error{nil, consent.ErrNotWritten, nil} {
		_, err := proposal.DecodeOutcome(outcomes[i], new(store.Command))
		if !errors.Is(err, want) {
			t.Errorf("command %d: %v, want %v", i, err, want)
		}
	}
}

// TestPoliciesHaveAReserveOfNames has a program that misspells names. It sends them to a follower,
// so that the leader changes a command that it didn't encode.
func TestPoliciesHaveAReserveOfNames(t *testing.T) {
	testlong.Skip(t)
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
		wantWarning(t, follower, leader.dir.NodeID(), "tenant shop has 32768 permission",
			"shop-web")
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

// Concurrent writers share entries.
func TestWritersShareEntries(t *testing.T) {
	n := openNode(t, Options{DataDir: filepath.Join(t.TempDir(), "data"), tuning: nodeTuning})
	const writers, each = 100, 10
	var writing sync.WaitGroup
	for w := range writers {
		writing.Go(func() {
			for range each {
				if _, err := n.Write(t.Context(), grant(t, fmt.Sprint(w))); err != nil {
					t.Error(err)
				}
			}
		})
	}
	writing.Wait()
	s := n.Stats()
	if s.Commands != writers*each {
		t.Errorf("%d commands, want %d", s.Commands, writers*each)
	}
	if s.Entries > s.Commands/5 {
		t.Errorf("%d commands took %d entries", s.Commands, s.Entries)
	}
	t.Logf("%d commands in %d entries", s.Commands, s.Entries)
}
