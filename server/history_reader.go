package server

import (
	"context"

	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
	"github.com/consentd/consentd/server/internal/convert"
	"github.com/consentd/consentd/server/internal/readview"
)

// historyReader reads whole histories from a Records, page by page.
type historyReader struct {
	records Records
	views   *readview.Loader
}

// eachEvent calls visit for every event of a subject, starting with the given page.
func (h historyReader) eachEvent(
	ctx context.Context, t *policy.Tenant, subject string, page backend.HistoryPage,
	visit func(*backend.RecordedEvent),
) error {
	page.Limit = convert.MaxPageSize
	for {
		events, more, err := h.records.History(ctx, t, subject, page)
		if err != nil {
			return err
		}
		if err := ctx.Err(); err != nil {
			return err
		}

		for i := range events {
			visit(&events[i])
		}
		if !more || len(events) == 0 {
			return nil
		}

		last := &events[len(events)-1]
		page.AfterTime = last.Event.OccurredAt
		page.AfterIndex = last.Index
		page.AfterOrdinal = last.Ordinal
	}
}

// eventsToFold returns a subject's full history as input for a fold.
func (h historyReader) eventsToFold(
	ctx context.Context, t *policy.Tenant, subject string,
) (events []event.Event, err error) {
	err = h.eachEvent(ctx, t, subject, backend.HistoryPage{}, func(e *backend.RecordedEvent) {
		events = append(events, e.ToFold())
	})
	return events, err
}
