package server

import (
	"context"
	"slices"
	"sync"

	"github.com/consentd/consentd/consent"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// A denial is never refused, so a mistake in it looks like success: an old time, after which the
// subject consented again, or a misspelt id. The reply to a write names both. They are looked up
// beside the write, which neither waits for them nor fails with them.

// maxReported is the largest number of later consents, and of unknown subjects, in a reply.
const maxReported = 100

// soonTenant returns the tenant in the state that includes a write, if the local state reaches it
// soon, or else as the write found it. It is nil if it is unknown.
type soonTenant func() *consent.Tenant

func (t *target) tenantSoon(ctx context.Context, written consent.Revision) soonTenant {
	return sync.OnceValue(func() *consent.Tenant {
		if view, err := t.core.viewSoon(ctx, written); err == nil {
			return view.Tenants[t.name]
		}
		return t.tenant
	})
}

// laterConsents returns the consents that override opt-outs of the write. Only an opt-out with a
// time of its own can have any.
func (c *core) laterConsents(
	ctx context.Context, events []consent.SubjectEvent, stamp consent.Time, soon soonTenant,
) (list []*consentv1.LaterConsent) {
	buf := new(consent.Buffer)
	for i := range events {
		denial := events[i].Event
		if !denial.IsDenial() || denial.OccurredAt == 0 || denial.OccurredAt >= stamp {
			continue
		}
		t := soon()
		if t == nil {
			return nil
		}
		record, err := c.State.Record(ctx, t, events[i].Subject, buf)
		if err != nil {
			return list
		}
		denial = denial.CorrectClockSkew(record, t.Names, stamp)
		for _, later := range record.LaterConsents(denial, t.Names) {
			if len(list) == maxReported {
				return list
			}
			list = append(list, &consentv1.LaterConsent{
				Event: uint32(i), Permission: later.Permission, GivenAt: timestamp(later.At),
			})
		}
	}
	return list
}

// firstDenial is the first event of a subject in a write, if that is a denial.
type firstDenial struct {
	event   int // its index
	subject string
	// changed is the Raft index at which the subject's record last changed before the write. It is
	// 0 if the local state had no record.
	changed uint64
}

// firstDenials returns the first event of each subject that is a denial. Before later ones, the
// write itself has recorded the subject. The function has to be called before the write.
func (t *target) firstDenials(
	ctx context.Context, events []consent.SubjectEvent,
) (list []firstDenial) {
	isDenial := func(e consent.SubjectEvent) bool { return e.Event.IsDenial() }
	if !slices.ContainsFunc(events, isDenial) {
		return nil
	}
	buf := new(consent.Buffer)
	recorded := make(map[string]bool, len(events))
	for i := range events {
		e := &events[i]
		if !recorded[e.Subject] && isDenial(*e) {
			first := firstDenial{event: i, subject: e.Subject}
			if t.tenant != nil {
				if record, err := t.core.State.Record(ctx, t.tenant, e.Subject, buf); err == nil {
					first.changed = record.Index()
				}
			}
			list = append(list, first)
		}
		recorded[e.Subject] = true
		for _, id := range e.Linked {
			recorded[id] = true
		}
	}
	return list
}

// unknownSubjects returns the indexes of the denials whose subjects had no events before the write.
//
// A record that is older than the write proves that there were some. Without one, the local state
// may have lagged behind. And if the write is a repeat, the record may come from the first attempt.
// Then the history has the answer. Events before the Raft index begin are older than the write.
func (c *core) unknownSubjects(
	ctx context.Context, denials []firstDenial, begin uint64, soon soonTenant,
) (list []uint32) {
	for _, d := range denials {
		if d.changed != 0 && d.changed < begin {
			continue
		}
		if len(list) == maxReported {
			break
		}
		isKnown := false
		if t := soon(); t != nil {
			err := c.eachEvent(ctx, t, d.subject, consent.HistoryPage{},
				func(e *consent.RecordedEvent) { isKnown = isKnown || e.Index < begin })
			isKnown = isKnown || err != nil
		}
		if !isKnown {
			list = append(list, uint32(d.event))
		}
	}
	return list
}
