package server

import (
	"context"

	"github.com/consentd/consentd/consent"
)

// correctClockSkew gives each new opt-out in a message of a live import the time of a recorded
// consent that is dated shortly after it. A stream may lag, so the consent may be of any age. An
// opt-out that is recorded already keeps its time: the person may have consented again since. A
// corrected one isn't recognized when it is sent again, and overrides all consents within its five
// minutes: it can't be told from a second opt-out, which mustn't be lost.
func (i *importSession) correctClockSkew(ctx context.Context, m *importMessage) error {
	t, buf := m.target, new(consent.Buffer)
	for _, row := range m.rows {
		for n := range row.events {
			subject, e := row.events[n].Subject, &row.events[n].Event
			if !e.IsDenial() {
				continue
			}
			if !t.newest {
				if err := t.load(ctx, consent.Consistency{Full: true}); err != nil {
					return err
				}
			}
			if t.tenant == nil {
				return nil
			}
			record, err := i.State.Record(ctx, t.tenant, subject, buf)
			person := consent.WriteResult{Records: []consent.RecordChange{{Before: record}}}
			if err == nil && record.HasLinks() { // the person may have consented under another id
				person, err = i.Records.Preview(ctx,
					consent.Write{Tenant: i.tenant, Import: true, Events: row.events[n : n+1]})
			}
			at := e.OccurredAt
			for _, id := range person.Records {
				at = max(at, e.CorrectClockSkew(id.Before, t.tenant.Names, e.OccurredAt).OccurredAt)
			}
			if err == nil && at != e.OccurredAt {
				page := consent.HistoryPage{AfterTime: e.OccurredAt - 1, Kind: e.Kind}
				err = i.eachEvent(ctx, t.tenant, subject, page, func(known *consent.RecordedEvent) {
					if known.Event.ID() == e.ID() {
						at = e.OccurredAt
					}
				})
			}
			if err != nil {
				return err
			}
			e.OccurredAt = at
		}
	}
	return nil
}
