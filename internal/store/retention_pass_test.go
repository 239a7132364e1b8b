package store

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/lib/pacer"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/retention"
	"github.com/consentd/consentd/internal/store/internal/recordmem"
)

// passFixture is a store whose tenant has forget_after.
type passFixture struct {
	*feeder
	deletions [][]Key // the subjects of each command that was committed
}

func newPassFixture(t *testing.T, o Options) *passFixture {
	t.Helper()
	o.Changes = fewChanges
	f := &passFixture{feeder: newFeeder(t, openStore(t, o))}
	f.setForgetAfter("30d")
	return f
}

func (f *passFixture) setForgetAfter(period string) {
	f.tb.Helper()
	const policy = "purposes:\n  ads: {bases: [consent], expires_after: 7d, forget_after: %s}\n"
	f.mustPutPolicy(fmt.Appendf(nil, policy, period), "")
}

// refuse writes the given number of refusals, dated daysAgo, for each id in [from, to).
func (f *passFixture) refuse(from, to uint64, events int, daysAgo consent.Time) {
	f.tb.Helper()
	var all []KeyedEvent
	for n := from; n < to; n++ {
		for i := range consent.Time(events) {
			refusal := eventAt(event.Refused, firstStamp-daysAgo*24*hour+i*minute, "ads")
			all = append(all, KeyedEvent{nthKey(n), refusal})
		}
	}

	for some := range slices.Chunk(all, 1000) {
		write := &WriteCommand{Tenant: testTenant, RequestID: f.id(), Events: some}
		if err := f.apply(Command{Write: write})[0].Err; err != nil {
			f.tb.Fatal(err)
		}
	}
}

func (f *passFixture) addExpired(from, to uint64) { f.refuse(from, to, 1, 100) }
func (f *passFixture) addRecent(from, to uint64)  { f.refuse(from, to, 1, 1) }

func (f *passFixture) commit(command Command) error {
	if subjects := command.Retention.Subjects; len(subjects) > 0 {
		f.deletions = append(f.deletions, subjects)
	}
	return f.apply(command)[0].Err
}

func (f *passFixture) mustDeleteExpired(want int) {
	f.tb.Helper()
	before := f.store.Stats().Subjects
	deleted, err := f.store.DeleteExpired(f.tb.Context(), f.commit)
	if gone := before - f.store.Stats().Subjects; err != nil || deleted != want || gone != want {
		f.tb.Fatalf("DeleteExpired = %d, %v with %d ids gone; want %d", deleted, err, gone, want)
	}
}

func (f *passFixture) mustBeginPurge() {
	f.tb.Helper()
	tenant, err := f.store.FindTenant(testTenant)
	if err == nil {
		err = f.store.BeginPurge(tenant, f.commit)
	}
	if err != nil {
		f.tb.Fatal(err)
	}
}

func TestPassLimitsKeysOfCommand(t *testing.T) {
	t.Parallel()
	for _, events := range []int{1, 15} {
		const full = 3
		perCommand := maxKeysPerDeletion / (events + 1) // plus one key for the record
		ids := full*perCommand + 1

		f := newPassFixture(t, Options{})
		f.refuse(0, uint64(ids), events, 100)
		f.mustDeleteExpired(ids)

		var sizes []int
		for _, subjects := range f.deletions {
			sizes = append(sizes, len(subjects))
		}
		if want := append(slices.Repeat([]int{perCommand}, full), 1); !slices.Equal(sizes, want) {
			t.Errorf("ids per command with %d events per id = %d, want %d", events, sizes, want)
		}
	}
}

func TestPassLimitsRebuiltSlotsOfCommand(t *testing.T) {
	t.Parallel()
	const shards, shardsPerCommand = 10, 4
	f := newPassFixture(t, Options{})
	f.addExpired(0, shards)

	// Put the other tenant's records directly into memory, which is much faster than writing them.
	other := f.command(nthKey(shards), eventAt(event.Refused, firstStamp, "ads"))
	other.Write.Tenant = "other"
	if err := f.apply(other)[0].Err; err != nil {
		t.Fatal(err)
	}
	record, memory := f.record(nthKey(shards)), f.store.state.Load().memory
	for n := range uint64(shards) {
		for i := range uint64(maxSlotsPerDeletion / shardsPerCommand) {
			inShard := nthKey(n)[0] ^ mix(i)/recordmem.Shards
			memory.Put(Key{inShard, i}, record)
		}
	}

	f.mustDeleteExpired(shards)
	var sizes []int
	for _, subjects := range f.deletions {
		sizes = append(sizes, len(subjects))
	}
	if want := []int{4, 4, 2}; !slices.Equal(sizes, want) {
		t.Errorf("shards rebuilt per command = %d, want %d", sizes, want)
	}
}

func TestInterruptedPassIsContinued(t *testing.T) {
	t.Parallel()
	const ids, perCommand = 1000, maxKeysPerDeletion / 2
	errNotLeader := errors.New("not the leader")

	for _, cause := range []error{errNotLeader, context.Canceled} {
		f := newPassFixture(t, Options{})
		f.addExpired(0, ids)
		ctx, cancel := context.WithCancel(t.Context())

		deleted, err := f.store.DeleteExpired(ctx, func(command Command) error {
			if len(f.deletions) > 0 {
				return errNotLeader
			}
			if len(command.Retention.Subjects) > 0 && errors.Is(cause, context.Canceled) {
				cancel()
			}
			return f.commit(command)
		})
		cancel()
		if deleted != perCommand || !errors.Is(err, cause) {
			t.Errorf("DeleteExpired = %d, %v; want %d, %v", deleted, err, perCommand, cause)
		}
		f.mustDeleteExpired(ids - perCommand)
	}
}

// Replicas ignore deletion commands for a stale policy version. Continuing the pass would only
// delay the next pass and overcount the deleted ids.
func TestPassSkipsTenantWhosePolicyHasChanged(t *testing.T) {
	t.Parallel()
	const ids, perCommand = 1000, maxKeysPerDeletion / 2
	f := newPassFixture(t, Options{})
	f.addExpired(0, ids)

	deleted, err := f.store.DeleteExpired(t.Context(), func(command Command) error {
		err := f.commit(command)
		if len(f.deletions) == 1 {
			f.setForgetAfter("31d")
		}
		return err
	})
	if deleted != perCommand || err != nil || len(f.deletions) != 1 {
		t.Errorf("DeleteExpired = %d, %v with %d commands; want %d with one command",
			deleted, err, len(f.deletions), perCommand)
	}
	f.mustDeleteExpired(ids - perCommand)
}

func TestPassPausesBetweenCommands(t *testing.T) {
	t.Parallel()
	const quick = 4 * time.Millisecond
	for _, test := range []struct {
		name               string
		isPurge, hasChecks bool
		commit, wantRest   time.Duration
	}{
		{name: "only followers may have checks", commit: quick, wantRest: 30 * quick},
		{name: "a distant quorum", commit: time.Second, wantRest: 250 * time.Millisecond},
		{name: "a purge", isPurge: true, commit: quick},
		{name: "a busy purge", isPurge: true, hasChecks: true, commit: quick, wantRest: 30 * quick},
	} {
		t.Run(test.name, func(t *testing.T) {
			f := newPassFixture(t, Options{})
			f.addExpired(0, maxKeysPerDeletion)
			if test.isPurge {
				f.mustBeginPurge()
			}

			synctest.Test(t, func(t *testing.T) {
				f.store.options.Pacer = pacer.New()
				var began []time.Time
				commit := func(command Command) error {
					if test.hasChecks {
						f.store.options.Pacer.NoteCheck()
					}
					if command.Retention.Step != retention.Tick {
						began = append(began, time.Now())
					}
					time.Sleep(test.commit)
					return nil
				}

				var err error
				if test.isPurge {
					err = f.store.FinishPurges(t.Context(), commit)
				} else {
					_, err = f.store.DeleteExpired(t.Context(), commit)
				}
				if err != nil {
					t.Fatal(err)
				}
				if rest := began[1].Sub(began[0]) - test.commit; rest != test.wantRest {
					t.Errorf("pause between commands = %s, want %s", rest, test.wantRest)
				}
			})
		})
	}
}
