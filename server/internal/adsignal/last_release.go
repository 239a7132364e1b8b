package adsignal

import (
	"slices"

	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/server/internal/convert"
)

// MayBeRetried reports whether a write only repeats recorded events. The rules of 0.13.0 recognize
// a retry by its events. But a retry derives them from a history that includes its first attempt,
// so they differ, and the store takes the request id for a reused one.
func (h *History) MayBeRetried(w *backend.Write) bool {
	sentAt := w.RequestID.Time() - convert.ClockSkew
	return !slices.ContainsFunc(w.Events, func(sent event.SubjectEvent) bool {
		e := &sent.Event

		// After a consent, the retry of a renewal yields a plain opt-out.
		isRenewed := func(known event.Event) bool {
			isSame := known.Kind == e.Kind && known.Objection == e.Objection &&
				known.Evidence.Reference == e.Evidence.Reference &&
				slices.Equal(known.Scope.Permissions, e.Scope.Permissions)
			return isSame && known.Replaces != 0 && known.Recorded.At >= sentAt
		}
		return e.Replaces == 0 && !slices.ContainsFunc(h.all, isRenewed) && !h.Contains(e)
	})
}
