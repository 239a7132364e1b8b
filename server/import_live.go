package server

import (
	"context"

	"github.com/consentd/consentd/consent"
)

// writeMessage writes a message. In a live import, correctClockSkew compares its rows with the
// records alone. So the previous message has to be written, and this one is written in steps.
// Erasures are last, because they keep the proof only of consents that are recorded.
func (i *importSession) writeMessage(ctx context.Context, m *importMessage) error {
	if !i.live {
		return i.writeAll(ctx, m, m.rows)
	}
	var links, denials, others, erasures []importRow
	for _, row := range m.rows {
		switch e := &row.events[0].Event; {
		case e.Kind == consent.Linked:
			links = append(links, row)
		case e.Kind == consent.Erased:
			erasures = append(erasures, row)
		case e.IsDenial():
			denials = append(denials, row)
		default:
			others = append(others, row)
		}
	}
	for _, rows := range [][]importRow{links, denials, others, erasures} {
		if len(rows) == 0 {
			continue
		}
		if err := i.correctClockSkew(ctx, m.target, rows); err != nil {
			return err
		}
		if err := i.writeAll(ctx, m, rows); err != nil {
			return err
		}
	}
	return nil
}

// correctClockSkew lets an opt-out override a recorded consent that is dated up to five minutes
// later, and rejects a consent that is dated less than ten seconds after a recorded opt-out.
// A stream may lag, so the events may be of any age.
func (i *importSession) correctClockSkew(ctx context.Context, t *target, rows []importRow) error {
	if err := t.load(ctx, consent.Consistency{Full: true}); err != nil || t.tenant == nil {
		return err
	}
	var buf consent.Buffer
	for r, row := range rows {
		rejected := false
		for n, sent := range row.events {
			record, err := i.State.Record(ctx, t.tenant, sent.Subject, &buf)
			person := consent.WriteResult{Records: []consent.RecordChange{{Before: record}}}
			// A record has the opt-outs of linked ids, but not their consents.
			if err == nil && record.HasLinks() && sent.Event.IsDenial() {
				person, err = i.Records.Preview(ctx,
					consent.Write{Tenant: i.tenant, Import: true, Events: row.events[n : n+1]})
			}
			if err != nil {
				return err
			}
			for _, id := range person.Records {
				e := sent.Event.CorrectClockSkew(id.Before, t.tenant.Names, sent.Event.OccurredAt)
				row.events[n].Event.OccurredAt = max(row.events[n].Event.OccurredAt, e.OccurredAt)
			}
			rejected = rejected || sent.Event.MayPrecedeOptOut(record, t.tenant.Names)
		}
		if rejected {
			keepDenials(rows[r:r+1], i.itemStatus(ctx, invalid("events.occurred_at",
				"the consent is dated less than ten seconds after an opt-out, and clocks may "+
					"differ. If the person did consent again, use 'consentd record grant'")))
		}
	}
	return nil
}
