package cluster

import (
	"slices"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/store"
)

// This file adapts writes to the last release, for as long as its replicas may be in the cluster.
// The next release deletes it: see "Correct a rule" in CONTRIBUTING.md.

// forLastRelease returns a write that all members can apply. The last release can't assume the day
// of a sale, so that day stays unknown. Nor can it note that an opt-out is from a live import. The
// write may be nil, and is never modified.
func (p *writePath) forLastRelease(write *store.WriteCommand) *store.WriteCommand {
	hasNewField := func(k store.KeyedEvent) bool { return k.Event.SaleDayAssumed || k.Event.Live }
	if write == nil || !slices.ContainsFunc(write.Events, hasNewField) {
		return write
	}
	if p.rules.allow(consent.SeventhRules) == nil {
		// No member runs the last release.
		return write
	}

	plain := *write
	plain.Events = slices.Clone(write.Events)
	for i := range plain.Events {
		event := &plain.Events[i].Event
		event.SaleDayAssumed = false
		event.Live, event.MovedBy = false, 0
	}
	return &plain
}
