package cluster

import (
	"errors"
	"fmt"
	"path/filepath"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/consentd/consentd/cluster/internal/election"
	"github.com/consentd/consentd/cluster/internal/proposal"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/store"
	"github.com/consentd/consentd/internal/test/testlong"
)

// A forwarded proposal is never forwarded a second time, and may contain only commands that clients
// are allowed to write.
func TestForwardedProposals(t *testing.T) {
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
			!errors.Is(err, election.ErrNotLeading) {
			t.Errorf("Propose() on a follower = %v, want ErrNotWritten and ErrNotLeading", err)
		}
		if asked := n.Stats().Forwarded; asked != 0 {
			t.Errorf("Stats().Forwarded = %d, want 0", asked)
		}
		leading := c.node(c.leader())
		if err := propose(leading, write); err != nil {
			t.Errorf("Propose() on the leader = %v, want nil", err)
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
				t.Errorf("Propose(%s) = %v, want ErrNotWritten", name, err)
			}
		}
	})
}

// A malformed command doesn't affect the other commands in its batch.
func TestMalformedCommandInBatch(t *testing.T) {
	n := openNode(t, memoryOptions(t, vfs.NewMem()))
	text := func(subject string) []byte {
		return store.EncodeCommand(store.Command{Write: n.spellings.Command(grant(t, subject))})
	}
	outcomes, err := n.Propose(t.Context(), [][]byte{
		text("anna"), []byte("garbage"), text("berta"),
	})
	if err != nil || len(outcomes) != 3 {
		t.Fatalf("Propose() = %d outcomes, %v, want 3", len(outcomes), err)
	}
	for i, want := range []error{nil, consent.ErrNotWritten, nil} {
		_, err := proposal.DecodeOutcome(outcomes[i], new(store.Command))
		if !errors.Is(err, want) {
			t.Errorf("DecodeOutcome(command %d) = %v, want %v", i, err, want)
		}
	}
}

// TestPoliciesHaveAReserveOfNames simulates a client that exhausts the name table with misspelled
// purposes. The client writes to a follower, so that the leader has to modify a forwarded command.
func TestPoliciesHaveAReserveOfNames(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, 0, nil)
		leader, follower := c.node(c.leader()), c.node(c.followers()[0])
		write := func(kind event.Kind, subject string, purposes ...string) error {
			w := grant(t, subject)
			w.Events[0].Event = event.Event{Kind: kind, Scope: event.Scope{Purposes: purposes}}
			_, err := follower.Write(backend.WithCaller(t.Context(), "shop-web"), w)
			return err
		}
		for n := range 40 {
			purposes := make([]string, 1<<10)
			for i := range purposes {
				purposes[i] = fmt.Sprintf("campaign-%d-%d", n, i)
			}
			if err := write(event.Withdrawn, fmt.Sprint("person ", n), purposes...); err != nil {
				t.Fatal(err)
			}
			if n == 5 {
				wantWarning(t, leader)
			}
		}
		wantWarning(t, follower, leader.dir.NodeID(), "tenant shop has 32768 permission",
			"shop-web")
		if err := errors.Join(write(event.Withdrawn, "ben", "campaign-0-0"),
			write(event.Withdrawn, "ben", "campaign-0-0", "new")); err != nil {
			t.Fatal(err)
		}
		err := write(event.GroundsRecorded, "ben", "new")
		if !errors.Is(err, consent.ErrTooManyNames) {
			t.Errorf("Write(non-blocking event with a new name) = %v, want %v",
				err, consent.ErrTooManyNames)
		}
		events := historyOf(t, leader, "ben")
		if len(events) != 2 || events[0].Event.Scope.IsEmpty() == events[1].Event.Scope.IsEmpty() {
			t.Errorf("historyOf(ben) = %+v, want one scoped and one unscoped withdrawal", events)
		}
		if _, _, err := follower.PutPolicy(t.Context(), backend.PolicyPut{
			Tenant: "shop", RequestID: newRequestID(t), Document: []byte(chaosPolicy),
		}); err != nil {
			t.Errorf("PutPolicy(policy with new names) = %v, want nil", err)
		}
		c.waitEqual()
	})
}

// Concurrent writes are batched into shared log entries.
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
		t.Errorf("Stats().Commands = %d, want %d", s.Commands, writers*each)
	}
	if s.Entries > s.Commands/5 {
		t.Errorf("%d commands used %d log entries, want at least 5 commands per entry",
			s.Commands, s.Entries)
	}
	t.Logf("%d commands in %d entries", s.Commands, s.Entries)
}
