package server

import (
	"context"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

const (
	endedReferenceText = "the consent is ignored, because its reference was already used before " +
		"an opt-out or another blocking event: if the person has consented again, send a new " +
		"reference, as for each submission"
	endedReplayText = "the confirmation or revocation counts as a replay, because its reference " +
		"was already used before an opt-out or another blocking event: if it is new, send a new " +
		"reference"
	missingTimeText = "the consent is ignored, because it has no time, and so may be older than " +
		"the person's opt-out: send the time of the consent in occurred_at"
)

// doubtCause says why an event may be older than a blocking event.
type doubtCause uint8

const (
	hasEndedReference doubtCause = iota
	lacksTime
	// repeatsWithoutTime is a stamped consent, which may replay one that was ignored as undated.
	repeatsWithoutTime
	// isEndedReplay is a confirmation or a revocation that the history has shown to be a replay.
	isEndedReplay
)

// doubt is an event for one permission that may be older than a blocking event.
type doubt struct {
	event      int
	permission string // empty for a revocation
	cause      doubtCause
	sentAt     consent.Time // a consent's time before the amendment, or zero
}

// ignoredConsents returns up to maxReported of the doubted events that had no effect.
//
// Only the record after the write can tell. A new reference may share its hash with an ended one,
// and a replay under a linked id has the effect Applied, because it is new to that id.
func (t *writeTenant) ignoredConsents(
	ctx context.Context, a amendment, result *backend.WriteResult, tenantAfter tenantAfterWrite,
) (list []*consentv1.IgnoredConsent) {
	var buf *rules.Buffer
	for _, d := range a.doubts {
		// Of two doubts about a consent, the first is its ended reference, which no time fixes.
		n := len(list)
		isListed := n > 0 && int(list[n-1].GetEvent()) == d.event &&
			list[n-1].GetPermission() == d.permission
		if isListed || n == maxReported {
			continue
		}
		if d.cause == isEndedReplay {
			list = append(list, d.proto())
			continue
		}

		tenant := tenantAfter()
		if tenant == nil || tenant.Policy == nil || tenant.Policy.Permission(d.permission) == nil {
			continue
		}
		if buf == nil {
			buf = new(rules.Buffer)
		}
		e, p := &a.events[d.event], tenant.Policy.Permission(d.permission)
		record, err := t.shared.State.Record(ctx, tenant, e.Subject, buf)
		if err != nil {
			continue
		}
		for i := range result.Records { // set by a preview
			if result.Records[i].Subject == e.Subject {
				record = result.Records[i].After
			}
		}

		// A consent that precedes the blocking event is overridden, whatever else it lacks.
		sent := event.Event{OccurredAt: d.sentAt}
		givenAt := sent.Clamped(result.Stamp).OccurredAt
		blockedAt := record.BlockedAt(p, tenant.Names)
		isLater := blockedAt != 0 && (blockedAt < givenAt || d.sentAt == 0)
		isDenied := !rules.Decide(p, record, rules.Question{}, result.Stamp).Allowed
		hasFailed := isDenied || result.Effects[d.event] == event.Superseded

		// An undated consent stays in the record beside an objection to profiling.
		keptSince := e.Event.Clamped(result.Stamp).OccurredAt
		if d.cause == repeatsWithoutTime { // the original counts
			keptSince = 0
		}
		isKept := record.HasConsentSince(p.ID, max(keptSince, blockedAt+1)) &&
			(d.cause != lacksTime || !isDenied)
		if isLater && hasFailed && !isKept {
			list = append(list, d.proto())
		}
	}
	return list
}

func (d doubt) proto() *consentv1.IgnoredConsent {
	cause, text := consentv1.IgnoredCause_IGNORED_CAUSE_ENDED_REFERENCE, endedReferenceText
	switch d.cause {
	case hasEndedReference:
	case isEndedReplay:
		text = endedReplayText
	case lacksTime, repeatsWithoutTime:
		cause, text = consentv1.IgnoredCause_IGNORED_CAUSE_MISSING_TIME, missingTimeText
	}
	return &consentv1.IgnoredConsent{
		Event:      uint32(d.event),
		Permission: d.permission,
		Cause:      cause,
		Message:    text,
	}
}
