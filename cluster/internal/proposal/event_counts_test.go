package proposal

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"

	"github.com/consentd/consentd/cluster/internal/eventcount"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/store"
	"github.com/consentd/consentd/internal/test/logtest"
)

func erasureCommand(request byte) *store.Command {
	return &store.Command{Write: &store.WriteCommand{
		Tenant: "shop", RequestID: backend.RequestID{request},
		Events: []store.KeyedEvent{{Event: event.Event{Kind: event.Erased}}},
	}}
}

// appliedAt returns the result of a write of one event that was first applied at the given index.
func appliedAt(index uint64) store.Result {
	return store.Result{
		Revision: consent.Revision{Index: index}, Effects: []event.Effect{event.Applied},
	}
}

func TestWriteIsCountedAfterItsCallerHasGone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log := new(logtest.Recorder)
		p, futures := startProposer(t, 10)
		p.counter = eventcount.New(log.Logger())

		ctx, leave := context.WithCancel(backend.WithCaller(t.Context(), "job"))
		defer leave()
		pending, err := p.enqueue(ctx, policyCommand(1), erasureCommand(1), func() {})
		if err != nil {
			t.Fatal(err)
		}
		entry := <-futures
		leave()
		if _, err := pending.Wait(nil); !errors.Is(err, consent.ErrOutcomeUnknown) {
			t.Errorf("Wait() = %v, want ErrOutcomeUnknown", err)
		}

		entry.answer([]store.Result{appliedAt(entry.Index())}, nil)
		synctest.Wait()
		if got := log.Lines("caller=job"); len(got) != 1 {
			t.Errorf("logged erasures = %q, want one", got)
		}
	})
}

func TestRetriesAndRejectionsAreNotCounted(t *testing.T) {
	entry := newEntryFuture(nil)
	var batch []*Pending
	var results []store.Result
	add := func(caller string, command *store.Command, result store.Result) {
		ctx := backend.WithCaller(t.Context(), caller)
		batch = append(batch, &Pending{ctx: ctx, command: command})
		results = append(results, result)
	}
	add("rejected", erasureCommand(1), store.Result{Err: consent.ErrLongHistory})
	add("first", erasureCommand(1), appliedAt(entry.Index()))
	add("retry-in-the-same-entry", erasureCommand(1), appliedAt(entry.Index()))
	add("retry-of-an-earlier-entry", erasureCommand(2), appliedAt(entry.Index()-1))
	add("no-write", &store.Command{Policy: new(store.PolicyCommand)}, store.Result{})

	log := new(logtest.Recorder)
	p := proposer{counter: eventcount.New(log.Logger())}
	p.countWritten(batch, results, entry)
	if len(log.Lines("cause=erasure")) != 1 || len(log.Lines("caller=first")) != 1 {
		t.Errorf("log = %q, want only the erasure by the caller \"first\"", log)
	}
}
