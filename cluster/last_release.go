package cluster

import (
	"slices"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/store"
)

// Writes for the last release, for as long as its replicas may be in the cluster. The next release
// deletes this file: see "Correct a rule" in CONTRIBUTING.md.

// forLastRelease returns a write that all members can apply. The last release can't assume the day
// of a sale, so that day stays unknown. w may be nil.
func (p *writePath) forLastRelease(w *store.WriteCommand) *store.WriteCommand {
	assumesDay := func(k store.KeyedEvent) bool { return k.Event.SaleDayAssumed }
	if w == nil || !slices.ContainsFunc(w.Events, assumesDay) ||
		p.rules.allow(consent.SeventhRules) == nil {
		return w
	}

	plain := *w
	plain.Events = slices.Clone(w.Events)
	for i := range plain.Events {
		plain.Events[i].Event.SaleDayAssumed = false
	}
	return &plain
}
