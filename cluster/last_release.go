package cluster

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/consentd/consentd/cluster/internal/proposal"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/version"
	"github.com/consentd/consentd/internal/store"
)

// optOutCorrectionWait limits how long a write of blocking events waits for its corrections.
const optOutCorrectionWait = 500 * time.Millisecond

// commitWrite commits a write in a form that every member can apply.
func (n *Node) commitWrite(ctx context.Context, write *store.WriteCommand) (store.Result, error) {
	isReused := false
	if n.rules.Allow(version.TenthRules) == nil {
		result, err := n.commit(ctx, store.Command{Write: write})

		// The leader may know less about the members than this replica does.
		isReused = errors.Is(err, consent.ErrRequestReused)
		if !isReused && !errors.Is(err, consent.ErrUpgrade) {
			return result, err
		}
	}

	corrected, err := n.forLastRelease(ctx, write)
	if err != nil {
		return store.Result{}, err
	}

	// The rules of 0.13.0 recognize a retry by its events, and the first attempt may have gone
	// through a replica that chose another form. Once the request id is taken, no form is written
	// as new.
	forms := []*store.WriteCommand{corrected, write.Uncorrected()}
	if !isReused {
		forms = append(forms, write)
	}
	for i, form := range forms {
		result, err := n.commit(ctx, store.Command{Write: form})
		isUnsupported := i > 0 && errors.Is(err, consent.ErrUpgrade)
		if !isUnsupported && !errors.Is(err, consent.ErrRequestReused) {
			return result, err
		}
	}
	return store.Result{}, consent.ErrRequestReused
}

// forLastRelease returns a write with the corrections that the rules of 0.13.0 don't make.
func (n *Node) forLastRelease(
	ctx context.Context, write *store.WriteCommand,
) (*store.WriteCommand, error) {
	mayBeCorrected := func(e store.KeyedEvent) bool {
		return e.Event.MayAllow() || (e.Event.IsDenial() && e.Event.OccurredAt != 0)
	}
	if !slices.ContainsFunc(write.Events, mayBeCorrected) {
		return write.Uncorrected(), nil
	}
	if !write.OnlyDenies() {
		return n.previewCorrections(ctx, write)
	}

	// An opt-out must not fail because this replica lags.
	ctx, cancel := context.WithTimeout(ctx, optOutCorrectionWait)
	defer cancel()
	if corrected, err := n.previewCorrections(ctx, write); err == nil {
		return corrected, nil
	}
	return write.Uncorrected(), nil
}

// previewCorrections corrects a write from a state that includes all acknowledged writes.
func (n *Node) previewCorrections(
	ctx context.Context, write *store.WriteCommand,
) (*store.WriteCommand, error) {
	if _, err := n.View(ctx, consent.Consistency{Full: true}); err != nil {
		return nil, proposal.NotWritten(err)
	}

	// A preview reads the same histories as the write, so it needs admission too.
	until := time.Now().Add(proposal.DefaultTimeout)
	admitted, release, err := n.proposals.Admit(ctx, store.Command{Write: write}, until)
	if err != nil {
		return nil, err
	}
	defer release()

	return n.store.ForLastRelease(admitted.Write, consent.TimeOf(n.clockMonitor.Time()))
}
