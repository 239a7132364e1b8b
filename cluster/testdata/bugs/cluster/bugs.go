package cluster

import (
	"context"
	"errors"
	"time"

	"github.com/hashicorp/raft"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/backend"
)

func (n *Node) View(ctx context.Context, want consent.Consistency) (backend.View, error) {
	view, err := n.soundView(ctx, want)

	lacksProof := errors.Is(err, consent.ErrNotReady) && want == (consent.Consistency{})
	if deliberate("answer before the first proof") && lacksProof {
		return backend.View{
			Head:      n.store.Head(),
			FreshAsOf: n.options.Now(),
			Bound:     n.stalenessBound(),
			Clocks:    n.clockMonitor.Plausible(),
		}, nil
	}

	if deliberate("forget the staleness bound") {
		view.Bound *= 1000
	}
	return view, err
}

func (f *fsm) Apply(entry *raft.Log) any {
	// The clock makes each replica skip other entries.
	if deliberate("skip an entry") && entry.Index%64 == uint64(time.Now().UnixNano()%64) {
		skipped := *entry
		skipped.Type = raft.LogNoop
		return f.soundApply(&skipped)
	}
	return f.soundApply(entry)
}
