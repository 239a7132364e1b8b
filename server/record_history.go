package server

import (
	"context"
	"crypto/sha256"
	"encoding/base64"
	"encoding/binary"
	"slices"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/api/protoevent"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/server/internal/convert"
	"github.com/consentd/consentd/server/internal/readview"
)

// ListEvents returns a page of a subject's history.
func (s *recordService) ListEvents(
	ctx context.Context, r *consentv1.ListEventsRequest,
) (*consentv1.ListEventsResponse, error) {
	limit, err := convert.PageSize(r.GetPageSize())
	if err != nil {
		return nil, err
	}
	var after convert.HistoryPosition
	if err := convert.HistoryPages.Parse(r.GetPageToken(), &after); err != nil {
		return nil, err
	}

	view, tenant, err := s.views.Tenant(ctx, r.GetTenant(), r.GetConsistency(), readview.Blocking)
	if err != nil {
		return nil, err
	}
	if _, fresh := s.views.DespiteLoss(view).Age(s.Now()); !fresh {
		return nil, consent.ErrStale
	}
	subject, err := convert.Subject(r.GetSubject(), tenant)
	if err != nil {
		return nil, err
	}

	page := backend.HistoryPage{
		AfterTime:       after.OccurredAt,
		AfterIndex:      after.Index,
		AfterOrdinal:    after.Ordinal,
		Limit:           limit,
		IncludeRetained: r.GetIncludeRetained(),
	}
	events, more, err := s.Records.History(ctx, tenant, subject, page)
	if err != nil {
		return nil, err
	}
	if err := s.logReads(ctx, tenant, subject); err != nil {
		return nil, err
	}

	// Most histories fit on one page, which then shows that they have no retraction.
	var retractions pageRetractions
	isWhole := page.AfterTime == 0 && !more
	isRetraction := func(e backend.RecordedEvent) bool { return e.Event.Kind == event.Retracted }
	if !isWhole || slices.ContainsFunc(events, isRetraction) {
		if retractions, err = s.retractionsOf(ctx, tenant, subject, page, events); err != nil {
			return nil, err
		}
	}

	response := &consentv1.ListEventsResponse{Revision: s.views.Token(view.Revision)}
	isUsed := map[string]bool{}
	for i := range events {
		message := retractions.protoRecordedEvent(&events[i], view.Revision.Epoch)
		response.Events = append(response.Events, message)

		// An import of this history must not take the event for a replay.
		ev := &events[i].Event
		use := ev.Kind.String() + " " + ev.Evidence.Reference
		mayRepeat := isUsed[use] || page.AfterTime != 0
		if mayRepeat && ev.MayBeUnique() && !ev.Unique {
			message.Event.Evidence.SharedReference = new(true)
		}
		isUsed[use] = true
	}
	if more && len(events) > 0 {
		last := &events[len(events)-1]
		response.NextPageToken = convert.HistoryPages.Token(convert.HistoryPosition{
			OccurredAt: last.Event.OccurredAt,
			Index:      last.Index,
			Ordinal:    last.Ordinal,
		})
	}
	return response, nil
}

// pageRetractions matches the events on a page with their retractions, which may be on other pages.
// Both maps are nil if the subject has no retractions.
type pageRetractions struct {
	// retractionOf contains the effective retraction of each retracted event.
	retractionOf map[event.ID]*event.Event
	// named holds the events that this page's retractions refer to, or nil for an event that no
	// longer exists.
	named map[event.ID]*backend.RecordedEvent
}

// retractionsOf matches the events of a page with their retractions, and the page's retractions
// with their targets. It reads the whole history only if the page contains a retraction, which is
// rare.
func (s *recordService) retractionsOf(
	ctx context.Context, t *policy.Tenant, subject string, page backend.HistoryPage,
	events []backend.RecordedEvent,
) (pageRetractions, error) {
	var history []event.Event
	onlyRetractions := backend.HistoryPage{Kind: event.Retracted}
	err := s.histories.eachEvent(ctx, t, subject, onlyRetractions, func(e *backend.RecordedEvent) {
		history = append(history, e.Event)
	})
	if err != nil || len(history) == 0 {
		return pageRetractions{}, err
	}

	found := pageRetractions{
		retractionOf: map[event.ID]*event.Event{},
		named:        map[event.ID]*backend.RecordedEvent{},
	}

	// To find which of the page's events were retracted, combine them with the subject's
	// retractions. The rest of the history isn't needed.
	for i := range events {
		if ev := &events[i].Event; ev.Kind == event.Retracted {
			found.named[ev.Retraction.Of] = nil
		} else {
			history = append(history, *ev)
		}
	}
	for i, retraction := range rules.Retractions(history) {
		if retraction >= 0 {
			found.retractionOf[history[i].ID()] = &history[retraction]
		}
	}
	if len(found.named) == 0 {
		return found, nil
	}

	everything := backend.HistoryPage{IncludeRetained: page.IncludeRetained}
	err = s.histories.eachEvent(ctx, t, subject, everything, func(e *backend.RecordedEvent) {
		if _, isNamed := found.named[e.Event.ID()]; isNamed {
			found.named[e.Event.ID()] = e
		}
	})
	return found, err
}

// addTo adds retraction details to message. For a retracted event, these are the retraction's time
// and author. For a retraction, they are its target's revision and position.
func (r *pageRetractions) addTo(message *consentv1.RecordedEvent, e *event.Event, epoch uint64) {
	if len(r.retractionOf) == 0 && len(r.named) == 0 {
		return // avoids the hashing in e.ID
	}

	if retraction := r.retractionOf[e.ID()]; retraction != nil {
		message.RetractedAt = protoevent.Timestamp(retraction.OccurredAt)
		message.RetractedBy = retraction.Retraction.Author
	}
	if named := r.named[e.Retraction.Of]; named != nil && e.Kind == event.Retracted {
		revision := consent.Revision{Epoch: epoch, Index: named.Index}
		message.Event.Retraction.Revision = revision.String()
		message.Event.Retraction.Position = &named.Ordinal
	}
}

// protoRecordedEvent converts an event on the page to protobuf.
func (r *pageRetractions) protoRecordedEvent(
	e *backend.RecordedEvent, epoch uint64,
) *consentv1.RecordedEvent {
	message := &consentv1.RecordedEvent{
		Event:         protoevent.Message(&e.Event),
		Stamp:         protoevent.Timestamp(e.Stamp),
		Revision:      consent.Revision{Epoch: epoch, Index: e.Index}.String(),
		Position:      &e.Ordinal,
		RetainedUntil: protoevent.Timestamp(e.RetainedUntil),
		Caller:        e.Caller,
		ImportNumber:  e.Import,
	}

	if n := len(e.Event.Linked); n > 1 { // the list includes the subject's own id
		message.LinkedIds = uint32(n - 1)
		message.Link = linkName(e.Event.Linked)
	}
	if e.Event.Kind == event.Retracted {
		message.Event.Retraction = &consentv1.Retraction{
			Reason: e.Event.Retraction.Reason,
			Author: e.Event.Retraction.Author,
		}
	}

	r.addTo(message, &e.Event, epoch)
	return message
}

// linkName returns an identifier for a link. It survives a restore, reveals nothing about the ids,
// and is unique within a tenant.
func linkName(ids []event.Pseudonym) string {
	hash := sha256.New()
	for _, id := range ids {
		_ = binary.Write(hash, binary.BigEndian, id) // a hash returns no error
	}
	return base64.RawURLEncoding.EncodeToString(hash.Sum(nil)[:12])
}
