package cluster

import (
	"slices"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/store"
)

// This file adapts writes to the last release, for as long as its replicas may be in the cluster.
// The next release deletes it: see "Correct a rule" in CONTRIBUTING.md.

// forLastRelease returns a write that all members can apply. The last release can't assume the day
// of a sale, so that day stays unknown. The write may be nil, and is never modified.
func (p *writePath) forLastRelease(write *store.WriteCommand) *store.WriteCommand {
	assumesDay := func(keyed store.KeyedEvent) bool { return keyed.Event.SaleDayAssumed }
	if write == nil || !slices.ContainsFunc(write.Events, assumesDay) {
		return write
	}
	if p.rules.allow(consent.SeventhRules) == nil {
		// No member runs the last release.
		return write
	}

	plain := *write
	plain.Events = slices.Clone(write.Events)
	for i := range plain.Events {
		plain.Events[i].Event.SaleDayAssumed = false
	}
	return &plain
}
