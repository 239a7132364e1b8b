package server

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/signals"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/proto/wire"
	"github.com/google/uuid"
)

const (
	// answerPeriod is the time after the one in a TC string within which the person answered. The
	// string has only the day.
	answerPeriod = consent.Time(24 * time.Hour / time.Millisecond)
	// clockTolerance is the permitted difference between the clocks of pages and replicas.
	clockTolerance = consent.Time(5 * time.Minute / time.Millisecond)
)

// RecordSignal writes the answers of a TC string: one event for each permission.
func (s *recordService) RecordSignal(
	ctx context.Context, r *consentv1.RecordSignalRequest,
) (*consentv1.RecordSignalResponse, error) {
	if err := s.checkWaitFor(ctx, r); err != nil {
		return nil, err
	}
	target, err := s.targetOf(ctx, r.GetTenant())
	if err == nil && !target.readsTCF() && !target.newest {
		err = target.load(ctx, consent.Consistency{Full: true})
	}
	switch {
	case err != nil:
		return nil, err
	case target.tenant == nil:
		return nil, consent.ErrUnknownTenant
	case !target.readsTCF():
		return nil, invalid("signals", "the tenant's policy doesn't use consent strings: add tcf "+
			"with your vendor id, and tcf with the TCF purposes to each purpose")
	}
	subject, err := normalizeSubject(r.GetSubject(), target.tenant)
	if err != nil {
		return nil, err
	}
	answers, err := newSignalAnswers(r, target)
	if err != nil {
		return nil, err
	}
	if err := s.keepRecorded(ctx, target.name, subject, answers); err != nil {
		return nil, err
	}
	events := make([]consent.SubjectEvent, len(answers))
	for i := range answers {
		events[i] = consent.SubjectEvent{Subject: subject, Event: answers[i]}
	}
	id, err := s.requestID(ctx, r.GetRequestId(), r.GetValidateOnly() || areSafeToRepeat(events))
	if err != nil {
		return nil, err
	}
	reply := &consentv1.RecordSignalResponse{RequestId: uuid.UUID(id).String()}
	if len(events) == 0 {
		return reply, nil
	}
	write := s.Records.Write
	if r.GetValidateOnly() {
		write = s.Records.Preview
	}
	result, err := write(ctx, consent.Write{Tenant: target.name, RequestID: id, Events: events})
	if takesDenials(err) {
		err = s.writeRefusals(ctx, target.name, events, err)
	}
	if err != nil {
		return nil, err
	}
	reply.Revision, reply.Stamp = s.token(result.Revision), timestamp(result.Stamp)
	for i, effect := range protoEffects(result.Effects) {
		reply.Recorded = append(reply.Recorded, &consentv1.RecordedSignal{
			Permission: answers[i].Scope.Permissions[0],
			Kind:       consentv1.EventKind(answers[i].Kind), Effect: effect,
		})
	}
	return reply, nil
}

// takesDenials reports whether a write was refused that would be accepted with denials alone.
func takesDenials(err error) bool {
	return errors.Is(err, consent.ErrStorageFull) || errors.Is(err, consent.ErrRestoring) ||
		errors.Is(err, consent.ErrImportUndone)
}

// writeRefusals writes the refusals among answers that were refused together, since a caller can't
// send them alone. It returns the error for the whole string, which can be sent again.
func (s *recordService) writeRefusals(
	ctx context.Context, tenant string, answers []consent.SubjectEvent, refused error,
) error {
	refusals := denialsIn(answers)
	if len(refusals) == 0 || len(refusals) == len(answers) {
		return refused
	}
	// The caller's request id stands for all answers.
	id, err := s.requestID(ctx, "", false)
	if err == nil {
		w := consent.Write{Tenant: tenant, RequestID: id, Events: refusals}
		_, err = s.Records.Write(ctx, w)
	}
	if err != nil {
		return err
	}
	return fmt.Errorf("%w. Only the refusals in the consent string were written", refused)
}

// readsTCF reports whether the policy has permissions that consent strings answer.
func (t *target) readsTCF() bool {
	if t.tenant == nil || t.tenant.Policy == nil {
		return false
	}
	return slices.ContainsFunc(t.tenant.Policy.Permissions, func(p consent.Permission) bool {
		return p.TCF != 0
	})
}

// newSignalAnswers returns a grant or a refusal for each permission that the consent string
// answers. An answer that proves nothing is an error, unless there are refusals to record. So is a
// time that doesn't fit the string, and refusals are then recorded as if none had been sent.
func newSignalAnswers(r *consentv1.RecordSignalRequest, t *target) ([]consent.Event, error) {
	sent := cmp.Or(wire.SignalsOf(r.GetSignals()), new(wire.Signals))
	evidence, err := signals.EvidenceOf(sent)
	if err != nil {
		return nil, signalError(sent, err)
	}
	at, wrongTime := answeredAt(r, evidence.At, t.now)
	decoded := signals.DecodeTC(sent)
	var events []consent.Event
	var fault error
	for i := range t.tenant.Policy.Permissions {
		p := &t.tenant.Policy.Permissions[i]
		if p.TCF == 0 {
			continue
		}
		event := consent.Event{
			OccurredAt: at, Scope: consent.Scope{Permissions: []string{p.Name}},
			Evidence: consent.Evidence{
				NoticeVersion: p.NoticeCurrent, Method: consent.MethodBanner,
				Source: evidence.Source, Reference: evidence.Reference,
			},
		}
		switch signal := decoded.Answered(t.tenant.Policy, p, t.now.Std()); signal.Kind {
		case consent.SignalGiven:
			if wrongTime != nil {
				continue
			}
			// The string's day is that of its last change, and the answer may be older.
			event.Kind, event.Undated = consent.Granted, r.GetOccurredAt() == nil
		case consent.SignalRefused:
			event.Kind = consent.Refused
			if r.GetOccurredAt() == nil || wrongTime != nil {
				// at any time of that day, so it applies from the latest
				event.OccurredAt = min(at+answerPeriod-1, t.now)
			}
		case consent.SignalInvalid:
			fault = signalError(sent, errors.New(signal.Why))
			continue
		default: // the string doesn't answer this
			continue
		}
		events = append(events, event)
	}
	if len(events) == 0 {
		return nil, cmp.Or(wrongTime, fault)
	}
	return events, nil
}

// signalError returns the error for a string that proves nothing.
func signalError(sent *wire.Signals, cause error) error {
	field := "signals.tc_string"
	if sent.TCString == "" && sent.GPP != "" {
		field = "signals.gpp"
	}
	if errors.Is(cause, signals.ErrNoTCString) {
		return invalid(field, "no consent string for the EU: send the tc_string of the consent "+
			"dialog. Send gpc with each check instead")
	}
	return invalid(field, "nothing was written, because %s",
		strings.TrimPrefix(cause.Error(), "tcf: "))
}

// answeredAt returns the time of the person's answer. A string may be sent again at any time later,
// which must not renew the consent. So the time has to fit the string's. With an error it returns
// the time of the string.
func answeredAt(
	r *consentv1.RecordSignalRequest, made time.Time, now consent.Time,
) (consent.Time, error) {
	first := consent.TimeOf(made)
	if first > now { // the page's clock is ahead, or the day is that of a time zone in the east
		first = min(first-answerPeriod, now)
	}
	if r.GetOccurredAt() == nil {
		return first, nil
	}
	at := timeOf(r.GetOccurredAt())
	switch {
	case at > now+clockTolerance:
		return first, invalid("occurred_at", "%s is in the future: send the time of the person's "+
			"answer", at)
	case at < first-clockTolerance || at > first+answerPeriod+clockTolerance:
		return first, invalid("occurred_at", "%s isn't on the day of the consent string, %s: "+
			"send the time of the person's answer, or omit it", at, made.Format(time.DateOnly))
	}
	return min(at, now), nil
}

// keepRecorded gives answers that were recorded before the time and the notice of their first
// record. Then they are duplicates: they renew no consent, and override no withdrawal since. A
// consent with a time of its own doesn't repeat one without.
func (s *recordService) keepRecorded(
	ctx context.Context, tenant, subject string, answers []consent.Event,
) error {
	view, err := s.view(ctx, consent.Consistency{Full: true})
	if err != nil || view.Tenants[tenant] == nil || len(answers) == 0 {
		return err
	}
	recorded, reference := map[string]consent.Event{}, answers[0].Evidence.Reference
	page := consent.HistoryPage{IncludeRetained: true}
	err = s.eachEvent(ctx, view.Tenants[tenant], subject, page, func(e *consent.RecordedEvent) {
		if e.Event.Evidence.Reference != reference ||
			e.Event.Kind != consent.Granted && e.Event.Kind != consent.Refused {
			return
		}
		for _, name := range e.Event.Scope.Permissions {
			first, found := recorded[name]
			if !found || first.Undated && !e.Event.Undated { // the history begins with the oldest
				recorded[name] = e.Event
			}
		}
	})
	for i := range answers {
		first, found := recorded[answers[i].Scope.Permissions[0]]
		if found && (answers[i].Undated || !first.Undated) {
			answers[i].OccurredAt, answers[i].Undated = first.OccurredAt, first.Undated
			answers[i].Evidence.NoticeVersion = first.Evidence.NoticeVersion
		}
	}
	return err
}
