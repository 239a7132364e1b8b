package server

import (
	"context"
	"slices"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/server/internal/rpcerror"
)

// writeMessage writes a message. In a live import, correctClockSkew compares its rows with the
// records alone. So the previous message has to be written, and this one is written in steps.
// Erasures are last, because they keep the proof only of consents that are recorded.
func (i *importSession) writeMessage(ctx context.Context, m *importMessage) error {
	if !i.live {
		return i.writeAll(ctx, m, m.rows)
	}
	var links, rest, erasures []importRow
	for _, row := range m.rows {
		switch row.events[0].Event.Kind {
		case consent.Linked:
			links = append(links, row)
		case consent.Erased:
			erasures = append(erasures, row)
		default:
			rest = append(rest, row)
		}
	}
	if err := i.writeSteps(ctx, m, links); err != nil {
		return err
	}
	steps, err := i.stepsOf(ctx, m.target, rest)
	if err != nil {
		return err
	}
	return i.writeSteps(ctx, m, append(steps, erasures)...)
}

// stepsOf puts denials before the other rows, so that a consent is compared with them. A denial
// that may override an earlier row of the person begins new steps, so that it finds that recorded.
func (i *importSession) stepsOf(
	ctx context.Context, t *target, rows []importRow,
) (steps [][]importRow, err error) {
	if err := t.load(ctx, consent.Consistency{Full: true}); err != nil || t.tenant == nil {
		return [][]importRow{rows}, err
	}
	var denials, others []importRow
	var buf consent.Buffer
	for _, row := range rows {
		sent := &row.events[0]
		if !sent.Event.IsDenial() {
			others = append(others, row)
			continue
		}
		var later []string // the subjects of earlier rows with later dates
		for _, other := range others {
			if other.events[0].Event.OccurredAt > sent.Event.OccurredAt {
				later = append(later, other.events[0].Subject)
			}
		}
		_, person, err := i.personOf(ctx, t, sent, later, &buf)
		if err != nil {
			return nil, err
		}
		if slices.ContainsFunc(person, func(id consent.RecordChange) bool {
			return slices.Contains(later, id.Subject)
		}) {
			steps, denials, others = append(steps, denials, others), nil, nil
		}
		denials = append(denials, row)
	}
	return append(steps, denials, others), nil
}

// writeSteps corrects and writes one group of rows after the other.
func (i *importSession) writeSteps(
	ctx context.Context, m *importMessage, steps ...[]importRow,
) error {
	for _, rows := range steps {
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
			record, person, err := i.personOf(ctx, t, &sent, nil, &buf)
			if err != nil {
				return err
			}
			for _, id := range person {
				e := sent.Event.CorrectClockSkew(id.Before, t.tenant.Names, sent.Event.OccurredAt)
				row.events[n].Event.OccurredAt = max(row.events[n].Event.OccurredAt, e.OccurredAt)
			}
			rejected = rejected || sent.Event.MayPrecedeOptOut(record, t.tenant.Names)
		}
		if rejected {
			keepDenials(rows[r:r+1], i.itemStatus(ctx, rpcerror.Invalid("events.occurred_at",
				"the consent is dated less than ten seconds after an opt-out, and clocks may "+
					"differ. If the person did consent again, use 'consentd record grant'")))
		}
	}
	return nil
}

// personOf returns the record of an event's subject, and the records of all ids that the event
// applies to. Linked ids have their Subject only if they are among the named ones.
func (i *importSession) personOf(
	ctx context.Context, t *target, sent *consent.SubjectEvent, named []string, buf *consent.Buffer,
) (consent.Record, []consent.RecordChange, error) {
	record, err := i.State.Record(ctx, t.tenant, sent.Subject, buf)
	if err != nil || !record.HasLinks() || !sent.Event.IsDenial() {
		return record, []consent.RecordChange{{Subject: sent.Subject, Before: record}}, err
	}
	// A record has the opt-outs of linked ids, but not their consents.
	person, err := i.Records.Preview(ctx, consent.Write{
		Tenant: i.tenant, Import: true, Events: []consent.SubjectEvent{*sent}, Compared: named,
	})
	return record, person.Records, err
}
