package server

import (
	"context"
	"math"
	"slices"
	"sync"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/api/protoevent"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// A blocking event is never rejected, so a mistake in it looks like success: a timestamp that
// predates a later consent, or a misspelled id. The write response reports both, along with the
// events whose timestamps were adjusted. These lookups are best effort: they neither delay the
// commit nor make it fail.

// maxReported limits each list of warnings in a response.
const maxReported = 100

// laterConsents returns the recorded consents that override opt-outs in this write. For example, if
// Anna unsubscribed in May and consented again in June, importing the May event in July changes
// nothing.
func (s *recordService) laterConsents(
	ctx context.Context, events []event.SubjectEvent, stamp consent.Time,
	tenantAfter tenantAfterWrite,
) (list []*consentv1.LaterConsent) {
	buf := new(rules.Buffer)
	for i := range events {
		// Only a backdated blocking event can be older than a recorded consent.
		ev := events[i].Event
		hasEarlierTime := ev.OccurredAt != 0 && ev.OccurredAt < stamp
		if !ev.IsDenial() || !hasEarlierTime {
			continue
		}

		tenant := tenantAfter()
		if tenant == nil {
			return nil
		}
		record, err := s.State.Record(ctx, tenant, events[i].Subject, buf)
		if err != nil {
			return list
		}

		ev = rules.CorrectClockSkew(ev, record, tenant.Names, stamp)
		for _, later := range record.LaterConsents(ev, tenant.Names) {
			if len(list) == maxReported {
				return list
			}
			list = append(list, &consentv1.LaterConsent{
				Event:      uint32(i),
				Permission: later.Permission,
				GivenAt:    protoevent.Timestamp(later.At),
			})
		}
	}
	return list
}

// redatedEvents returns the indexes of the blocking events whose timestamps the store moved
// forward, either to their arrival time or to the time of a recent consent.
func (s *recordService) redatedEvents(
	ctx context.Context, events []event.SubjectEvent, result backend.WriteResult,
	tenantAfter tenantAfterWrite,
) (list []uint32) {
	// The stored timestamps can be read only after this replica has applied the write.
	isApplied := sync.OnceValue(func() bool { return s.hasApplied(ctx, result.Revision) })

	buf := new(rules.Buffer)
	for i := 0; i < len(events) && len(list) < maxReported; i++ {
		ev := &events[i].Event
		hasEarlierTime := ev.OccurredAt != 0 && ev.OccurredAt < result.Stamp
		if !ev.IsDenial() || !hasEarlierTime {
			continue
		}

		tenant := tenantAfter()
		if tenant == nil || !isApplied() {
			return nil
		}

		// The store only moves timestamps to within MaxClockSkew of the write, so skip records
		// without such a recent event.
		record, err := s.State.Record(ctx, tenant, events[i].Subject, buf)
		if err != nil || record.Newest() < result.Stamp-event.MaxClockSkew {
			continue
		}
		if s.lacksEventAtItsTime(ctx, tenant, &events[i]) {
			list = append(list, uint32(i))
		}
	}
	return list
}

// hasApplied reports whether a write has been applied locally.
func (s *recordService) hasApplied(ctx context.Context, written consent.Revision) bool {
	view, err := s.views.View(ctx, consent.Consistency{})
	return err == nil && view.Revision.Epoch == written.Epoch &&
		view.Revision.Index >= written.Index
}

// lacksEventAtItsTime reports whether the subject's history definitely has no event with the given
// event's kind and timestamp. It returns false for an undated event, because a replay keeps the
// timestamp of the first import.
func (s *recordService) lacksEventAtItsTime(
	ctx context.Context, tenant *policy.Tenant, sent *event.SubjectEvent,
) bool {
	if sent.Event.Undated {
		return false
	}

	page := backend.HistoryPage{
		AfterTime:    sent.Event.OccurredAt - 1,
		AfterIndex:   math.MaxUint64,
		AfterOrdinal: math.MaxUint32,
		Kind:         sent.Event.Kind,
		Limit:        1,
	}
	next, _, err := s.Records.History(ctx, tenant, sent.Subject, page)
	return err == nil && (len(next) == 0 || next[0].Event.OccurredAt != sent.Event.OccurredAt)
}

// firstBlocking identifies a blocking event that is its subject's first event in a write.
type firstBlocking struct {
	event   int // the event's index in the write
	subject string
	// changed is the Raft index at which the subject's record last changed before the write. It is
	// 0 if the local state had no record.
	changed uint64
}

// firstBlockingEvents returns the candidates for an "unknown subject" warning: blocking events that
// are the write's first mention of their subject. It must be called before the write.
func (t *writeTenant) firstBlockingEvents(
	ctx context.Context, events []event.SubjectEvent,
) (list []firstBlocking) {
	isBlocking := func(e event.SubjectEvent) bool { return e.Event.IsDenial() }
	if !slices.ContainsFunc(events, isBlocking) {
		return nil
	}

	buf := new(rules.Buffer)
	named := make(map[string]bool, len(events))
	for i := range events {
		ev := &events[i]
		if !named[ev.Subject] && isBlocking(*ev) {
			list = append(list, firstBlocking{
				event:   i,
				subject: ev.Subject,
				changed: t.lastChange(ctx, ev.Subject, buf),
			})
		}

		named[ev.Subject] = true
		for _, id := range ev.Linked {
			named[id] = true
		}
	}
	return list
}

// lastChange returns the Raft index at which a subject's record last changed in the local state. It
// returns 0 if there is no record, or if the record can't be read.
func (t *writeTenant) lastChange(ctx context.Context, subject string, buf *rules.Buffer) uint64 {
	if t.tenant == nil {
		return 0
	}
	record, err := t.shared.State.Record(ctx, t.tenant, subject, buf)
	if err != nil {
		return 0
	}
	return record.Index()
}

// unknownSubjects returns the indexes of the blocking events whose subjects had no events before
// the write, which has the Raft index writeIndex.
func (s *recordService) unknownSubjects(
	ctx context.Context, blocking []firstBlocking, writeIndex uint64, tenantAfter tenantAfterWrite,
) (list []uint32) {
	for _, first := range blocking {
		hadOlderRecord := first.changed != 0 && first.changed < writeIndex
		if hadOlderRecord {
			continue
		}
		if len(list) == maxReported {
			break
		}

		// The record is inconclusive: it may be missing because this replica lagged, or exist only
		// because of an earlier attempt of this write. Check the history instead.
		tenant := tenantAfter()
		if tenant == nil || s.lacksEventsBefore(ctx, tenant, first.subject, writeIndex) {
			list = append(list, uint32(first.event))
		}
	}
	return list
}

// lacksEventsBefore reports whether a subject's history certainly has no event before a Raft index.
// It returns false if the history can't be read.
func (s *recordService) lacksEventsBefore(
	ctx context.Context, tenant *policy.Tenant, subject string, index uint64,
) bool {
	found := false
	all := backend.HistoryPage{}
	err := s.histories.eachEvent(ctx, tenant, subject, all, func(e *backend.RecordedEvent) {
		found = found || e.Index < index
	})
	return err == nil && !found
}
