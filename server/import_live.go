package server

import (
	"context"
	"slices"

	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
)

// writeMessage writes the rows of a message.
//
// In a live import, correctClockSkew compares rows with stored records, not with each other. The
// previous message must therefore be written already, and this one is written in stages. Links come
// first, so that an opt-out reaches all of a person's ids. Erasures come last, because they retain
// proof only for consents that are already recorded.
func (s *importSession) writeMessage(ctx context.Context, m *importMessage) error {
	if !s.live {
		return s.writeAll(ctx, m, m.rows)
	}

	var links, rest, erasures []importRow
	for _, row := range m.rows {
		switch row.events[0].Event.Kind {
		case event.Linked:
			links = append(links, row)
		case event.Erased:
			erasures = append(erasures, row)
		default:
			rest = append(rest, row)
		}
	}

	if err := s.writeSteps(ctx, m, links); err != nil {
		return err
	}
	steps, err := s.splitWriteGroups(ctx, m.target, rest)
	if err != nil {
		return err
	}
	return s.writeSteps(ctx, m, append(steps, erasures)...)
}

// splitWriteGroups splits rows into groups to be written in sequence, alternating between blocking
// events and other rows. Blocking events go first, so that consents are checked against them for
// clock skew. A blocking event that may override an earlier row is deferred until that row is
// written.
func (s *importSession) splitWriteGroups(
	ctx context.Context, t *writeTenant, rows []importRow,
) (steps [][]importRow, err error) {
	if err := t.loadNewest(ctx); err != nil {
		return nil, err
	}
	if t.tenant == nil { // there are no records to compare with
		return [][]importRow{rows}, nil
	}

	var blockingRows, otherRows []importRow
	var buf rules.Buffer
	for _, row := range rows {
		sent := &row.events[0]
		if !sent.Event.IsDenial() {
			otherRows = append(otherRows, row)
			continue
		}

		overrides, err := s.mayOverrideRow(ctx, t, sent, otherRows, &buf)
		if err != nil {
			return nil, err
		}
		if overrides {
			steps = append(steps, blockingRows, otherRows)
			blockingRows, otherRows = nil, nil
		}
		blockingRows = append(blockingRows, row)
	}
	return append(steps, blockingRows, otherRows), nil
}

// mayOverrideRow reports whether one of earlierRows is dated after the blocking event in sent, and
// may belong to the same person. That happens if a person consents, and then unsubscribes through a
// system whose clock is slow.
func (s *importSession) mayOverrideRow(
	ctx context.Context, t *writeTenant, sent *event.SubjectEvent, earlierRows []importRow,
	buf *rules.Buffer,
) (bool, error) {
	mayFollow := func(e event.SubjectEvent) bool { return sent.Event.MayFollowInStream(&e.Event) }

	var datedLater []string
	for _, row := range earlierRows {
		// Consider consents under any id, because a later message may link that id to this person.
		if slices.ContainsFunc(row.events, mayFollow) {
			return true, nil
		}

		if first := &row.events[0]; first.Event.OccurredAt > sent.Event.OccurredAt {
			datedLater = append(datedLater, first.Subject)
		}
	}

	person, err := s.personOf(ctx, t, sent, datedLater, buf)
	if err != nil {
		return false, err
	}
	return slices.ContainsFunc(person, func(id backend.RecordChange) bool {
		return slices.Contains(datedLater, id.Subject)
	}), nil
}

// writeSteps corrects each group of rows and writes it, one group at a time.
func (s *importSession) writeSteps(
	ctx context.Context, m *importMessage, steps ...[]importRow,
) error {
	for _, rows := range steps {
		if len(rows) == 0 {
			continue
		}
		if err := s.correctClockSkew(ctx, m.target, rows); err != nil {
			return err
		}
		if err := s.writeAll(ctx, m, rows); err != nil {
			return err
		}
	}
	return nil
}

// correctClockSkew lets an opt-out override a recorded consent dated up to five minutes later. It
// applies to events of any age, because the source stream may lag. A consent that is committed
// after this read counts as arriving after the opt-out.
func (s *importSession) correctClockSkew(
	ctx context.Context, t *writeTenant, rows []importRow,
) error {
	if err := t.loadNewest(ctx); err != nil {
		return err
	}
	if t.tenant == nil { // there are no records to compare with
		return nil
	}

	var buf rules.Buffer
	for _, row := range rows {
		for n, sent := range row.events {
			if !sent.Event.IsOptOut() {
				continue
			}
			person, err := s.personOf(ctx, t, &sent, nil, &buf)
			if err != nil {
				return err
			}

			// Correct the timestamp against the record of each of the person's ids, and use the
			// latest result.
			at := sent.Event.OccurredAt
			for _, id := range person {
				corrected := rules.CorrectClockSkew(sent.Event, id.Before, t.tenant.Names,
					sent.Event.OccurredAt)
				at = max(at, corrected.OccurredAt)
			}
			row.events[n].Event = sent.Event.FromStream(at)
		}
	}
	return nil
}

// personOf returns the records of all ids that a blocking event applies to. A linked id is
// identified only by its pseudonym (RecordChange.Subject is empty), unless the caller passes it in
// the named slice.
func (s *importSession) personOf(
	ctx context.Context, t *writeTenant, sent *event.SubjectEvent,
	named []string, buf *rules.Buffer,
) ([]backend.RecordChange, error) {
	record, err := s.State.Record(ctx, t.tenant, sent.Subject, buf)
	if err != nil {
		return nil, err
	}
	if !record.HasLinks() {
		return []backend.RecordChange{{Subject: sent.Subject, Before: record}}, nil
	}

	// The subject's record lacks the consents of linked ids. Preview the write to get the full
	// records of those ids.
	preview, err := s.Records.Preview(ctx, backend.Write{
		Tenant:   s.tenant,
		Import:   true,
		Events:   []event.SubjectEvent{*sent},
		Compared: named,
	})
	return preview.Records, err
}
