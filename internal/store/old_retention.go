package store

import (
	"slices"

	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/version"
)

// hasOldRetention reports whether the current command follows the forget_after rules of 0.6.0. A
// consent or policy that was rejected under them must stay rejected when its log entry is replayed.
func (txn *entryTxn) hasOldRetention() bool { return txn.rules < version.UntimedConsentRules }

// writeNew wraps writeEvents for client writes. Under the rules of 0.6.0, it skips consents that
// may replay an event that retention has deleted, and reports them as Superseded.
func (r *retentionChanges) writeNew(txn *entryTxn, write *WriteCommand) ([]event.Effect, error) {
	if len(r.Tenants) == 0 || !txn.hasOldRetention() {
		return writeEvents(txn, write)
	}
	tenant := txn.tenant(write.Tenant)
	state, hasState := r.Tenants[tenant.Number]
	isRejected := func(e KeyedEvent) bool { return state.Rejects(&e.Event, tenant.Policy, txn.now) }
	if !hasState || !slices.ContainsFunc(write.Events, isRejected) {
		return writeEvents(txn, write)
	}

	accepted := *write
	accepted.Events, accepted.Rows = nil, nil
	var positions []int // the position of each accepted event in the write
	for i, ev := range write.Events {
		if !isRejected(ev) {
			accepted.Events = append(accepted.Events, ev)
			accepted.Rows = append(accepted.Rows, write.row(i))
			positions = append(positions, i)
		}
	}

	written, err := writeEvents(txn, &accepted)
	if err != nil {
		return nil, err
	}
	effects := slices.Repeat([]event.Effect{event.Superseded}, len(write.Events))
	for i, effect := range written {
		effects[positions[i]] = effect
	}
	return effects, nil
}
