package server

import (
	"context"
	"fmt"

	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/server/internal/rpcerror"
)

// isUnclearConfirmation reports whether e is a double opt-in confirmation with neither its own
// timestamp nor a reference. Such an event may be a replay of an older confirmation.
func isUnclearConfirmation(e *event.Event) bool {
	if e.Kind != event.Confirmed || e.Evidence.Reference != "" {
		return false
	}
	return e.OccurredAt == 0 || e.Undated || e.Stamped
}

// unclearConfirmations returns the indexes of up to maxReported unclear confirmations.
func unclearConfirmations(events []event.SubjectEvent) (indexes []uint32) {
	for i := range events {
		if isUnclearConfirmation(&events[i].Event) && len(indexes) < maxReported {
			indexes = append(indexes, uint32(i))
		}
	}
	return indexes
}

// checkConfirmations rejects an ambiguous double opt-in confirmation (see isUnclearConfirmation) if
// the policy requires confirmations to reference their form. Otherwise, if a person unsubscribes
// and someone signs their address up again, a replay of their old confirmation would confirm the
// new sign-up.
//
// This check may miss a case if the local state lags. The state machine then ignores the
// confirmation.
func (t *writeTenant) checkConfirmations(ctx context.Context, events []event.SubjectEvent) error {
	buf := new(rules.Buffer)
	var bad rpcerror.InvalidError
	for i := range events {
		ev := &events[i].Event
		if !isUnclearConfirmation(ev) {
			continue
		}

		for _, name := range ev.Scope.Permissions {
			if p := t.tenant.Policy.Permission(name); p == nil || !p.ConfirmByReference {
				continue
			}

			record, err := t.shared.State.Record(ctx, t.tenant, events[i].Subject, buf)
			if err != nil {
				return err
			}
			if record.MayConfirmOther(name, t.tenant.Names) {
				bad.Add(fmt.Sprintf("events[%d]", i), errUnclearConfirmation(name))
			}
		}
	}

	if bad.HasViolations() {
		return &bad
	}
	return nil
}

func errUnclearConfirmation(permission string) error {
	return rpcerror.Invalid("evidence.reference", "can't tell which consent to %s this double "+
		"opt-in confirms: set evidence.reference to the sign-up form's id, or set "+
		"occurred_at", permission)
}
