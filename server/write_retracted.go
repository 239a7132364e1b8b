package server

import (
	"context"
	"slices"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/api/protoevent"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// The fold keeps an event that equals a retracted one retracted. But Anna's real opt-out may have
// been retracted along with the wrong ones, and resending it must deny. So the store moves such an
// opt-out by a millisecond.
//
// Erasures, undated events and the rows of a file stay retracted, and their sender has to learn
// that. The effect can't say so, because an opt-out that is merely older than another is Superseded
// too. The server therefore reads the history after the write. Like the other warnings, the lookup
// is best effort, and involves neither the log nor the other replicas.

// retractedFinder finds the blocking events of one write that stay retracted.
type retractedFinder struct {
	histories   historyReader
	tenantAfter tenantAfterWrite
	stamp       consent.Time // the time of the write
	// isRetry is set if the effects are those of an earlier attempt, which a retraction may follow.
	isRetry bool

	read map[string]*retractedHistory // by subject
}

func (t *writeTenant) newRetractedFinder(
	result *backend.WriteResult, tenantAfter tenantAfterWrite,
) *retractedFinder {
	isPreview := result.Records != nil
	return &retractedFinder{
		histories:   t.shared.histories,
		tenantAfter: tenantAfter,
		stamp:       result.Stamp,
		isRetry:     !isPreview && result.Revision.Index <= t.index,
	}
}

// among returns up to maxReported of the events that stay retracted, given their effects.
func (f *retractedFinder) among(
	ctx context.Context, events []event.SubjectEvent, effects []event.Effect,
) (list []*consentv1.StillRetracted) {
	for i := 0; i < len(effects) && len(list) < maxReported; i++ {
		mayBeRetracted := effects[i] == event.Superseded || f.isRetry
		if !mayBeRetracted || !events[i].Event.IsDenial() {
			continue
		}
		history := f.historyOf(ctx, events[i].Subject)
		if history == nil {
			continue
		}

		original := history.originalOf(events[i].Event.Clamped(f.stamp), f.stamp)
		if history.isRetracted[original.ID()] && !history.hasReplacement(&original) {
			list = append(list, &consentv1.StillRetracted{
				Event:      uint32(i),
				OccurredAt: protoevent.Timestamp(original.OccurredAt),
			})
		}
	}
	return list
}

// historyOf returns a subject's history, or nil if it has no retraction or can't be read. It reads
// each subject once.
func (f *retractedFinder) historyOf(ctx context.Context, subject string) *retractedHistory {
	history, isRead := f.read[subject]
	if isRead {
		return history
	}

	if tenant := f.tenantAfter(); tenant != nil {
		history = f.histories.readIfRetracted(ctx, tenant, subject)
	}
	if f.read == nil {
		f.read = map[string]*retractedHistory{}
	}
	f.read[subject] = history
	return history
}

// retractedHistory holds the blocking events of a subject that has retractions.
type retractedHistory struct {
	blocking []event.Event // including the retracted events
	applying []event.Event // excluding them

	// isRetracted has the target of each effective retraction. A retraction outlasts its target,
	// for example if the target's import is undone.
	isRetracted map[event.ID]bool
}

// readIfRetracted returns a subject's history, or nil if it has no retraction or can't be read.
func (h historyReader) readIfRetracted(
	ctx context.Context, tenant *policy.Tenant, subject string,
) *retractedHistory {
	// Few subjects have a retraction, and searching for one kind decodes no other events.
	var retractions []event.Event
	page := backend.HistoryPage{Kind: event.Retracted}
	err := h.eachEvent(ctx, tenant, subject, page, func(e *backend.RecordedEvent) {
		retractions = append(retractions, e.Event)
	})
	if err != nil || len(retractions) == 0 {
		return nil
	}

	history := &retractedHistory{isRetracted: map[event.ID]bool{}}
	for i, retractedBy := range rules.Retractions(retractions) {
		if retractedBy < 0 {
			history.isRetracted[retractions[i].Retraction.Of] = true
		}
	}

	err = h.eachEvent(ctx, tenant, subject, backend.HistoryPage{}, func(e *backend.RecordedEvent) {
		if !e.Event.IsDenial() {
			return
		}
		history.blocking = append(history.blocking, e.Event)
		if !history.isRetracted[e.Event.ID()] {
			history.applying = append(history.applying, e.Event)
		}
	})
	if err != nil {
		return nil
	}
	return history
}

// originalOf returns the recorded event that an event replays if it arrives at the given time. If
// there is none, it returns the event itself.
func (h *retractedHistory) originalOf(sent event.Event, arrival consent.Time) event.Event {
	if i := new(rules.FoldContext).IndexOfOriginal(h.blocking, sent); i >= 0 {
		return h.blocking[i]
	}

	for form := range sent.MidnightForms() {
		if h.isRetracted[form.ID()] {
			return form
		}
	}

	// The store moves an opt-out from a slow clock to the time of a recent consent. It moves the
	// replay too, as long as that consent is recent.
	for i := range h.blocking {
		stored := &h.blocking[i]
		isRecent := arrival-stored.OccurredAt <= event.MaxClockSkew
		if !isRecent || stored.OccurredAt-stored.MovedBy != sent.OccurredAt {
			continue
		}

		moved := sent
		moved.OccurredAt = stored.OccurredAt
		if moved.ID() == stored.ID() {
			return moved
		}
	}
	return sent
}

// hasReplacement reports whether another event does all that a retracted event would do. Once
// Anna's opt-out is recorded under a new source, the nightly sync has nothing left to warn about.
func (h *retractedHistory) hasReplacement(retracted *event.Event) bool {
	for i := range h.applying {
		other := &h.applying[i]
		if other.OccurredAt >= retracted.OccurredAt && blocksTheSame(other, retracted) {
			return true
		}
	}
	return false
}

// blocksTheSame reports whether other takes away all that event does, apart from their times.
func blocksTheSame(other, ev *event.Event) bool {
	hasSameScope := slices.Equal(other.Scope.Permissions, ev.Scope.Permissions) &&
		slices.Equal(other.Scope.Purposes, ev.Scope.Purposes) &&
		slices.Equal(other.Scope.Channels, ev.Scope.Channels)

	switch {
	case !hasSameScope || other.Objection != ev.Objection:
		return false
	case ev.Kind == event.Refused:
		return other.Kind == event.Refused || other.Kind == event.Withdrawn
	case ev.Kind == event.Granted:
		// The reference selects the consents that an invalid consent cancels.
		return other.Kind == event.Granted && other.Evidence.Reference == ev.Evidence.Reference
	default:
		return other.Kind == ev.Kind
	}
}
