package server

import (
	"context"
	"fmt"
	"slices"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/api/protoevent"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/server/internal/convert"
	"github.com/consentd/consentd/server/internal/rpcerror"
)

// ignoredConsents returns up to maxReported of a write's events that were ignored. isLive is set
// for the rows of a stream.
//
// Unlike the other warnings, this one isn't best effort, because nothing else tells the caller that
// the person is still denied. So it waits for the write's revision, and fails without it.
func (t *writeTenant) ignoredConsents(
	ctx context.Context, events []event.SubjectEvent, result *backend.WriteResult, isLive bool,
) (list []*consentv1.IgnoredConsent, _ error) {
	mayBeIgnored := func(e event.SubjectEvent) bool { return rules.MayBeIgnored(&e.Event) }
	if !slices.ContainsFunc(events, mayBeIgnored) {
		return nil, nil
	}

	view, err := t.shared.views.View(ctx, consent.Consistency{AtLeast: result.Revision})
	if err != nil {
		return nil, errUnreported(err)
	}
	tenant := view.Tenants[t.name]
	if tenant == nil || tenant.Policy == nil {
		return nil, nil
	}

	previewed := map[string]rules.Record{}
	for _, change := range result.Records {
		previewed[change.Subject] = change.After
	}

	buf := new(rules.Buffer)
	for i := range events {
		e := &events[i]
		if !mayBeIgnored(*e) {
			continue
		}
		record, isPreviewed := previewed[e.Subject]
		if !isPreviewed {
			if record, err = t.shared.State.Record(ctx, tenant, e.Subject, buf); err != nil {
				return nil, errUnreported(err)
			}
		}

		for _, part := range e.Event.SplitByPermission() {
			cause := record.WhyIgnored(part, tenant, result.Stamp, isLive)
			if cause != rules.NotIgnored && len(list) < maxReported {
				list = append(list, &consentv1.IgnoredConsent{
					Event:      uint32(i),
					Permission: part.FirstPermission(),
					Cause:      consentv1.IgnoredCause(cause),
					Message:    ignoredText(part.Kind, cause),
				})
			}
		}
	}
	return list, nil
}

// errUnreported returns the error for a committed write whose effects this replica can't read.
func errUnreported(cause error) error {
	return fmt.Errorf("%w (its effects can't be read: %s)",
		consent.ErrOutcomeUnknown, cause.Error())
}

// ignoredText returns the cause and the remedy of an ignored event.
func ignoredText(kind event.Kind, cause rules.IgnoredCause) string {
	switch {
	case cause == rules.SkewedClock:
		return "the consent is ignored, because it is dated less than ten seconds after an " +
			"opt-out, which may be clock skew: if the person did consent again, use " +
			"'consentd record grant' with --at"
	case cause == rules.EndedSignUp:
		return "the confirmation is ignored, because an opt-out has ended the sign-up, or " +
			"confirm_within has passed: if the person confirmed earlier, send that time, and " +
			"otherwise ask them to sign up again"
	case kind == event.Confirmed && cause == rules.MissingTime:
		return "the confirmation is ignored, because it may belong to an earlier sign-up: send " +
			"its time, or the reference of the sign-up"
	case kind == event.Confirmed:
		return "the confirmation is ignored, because its reference belongs to an earlier sign-up " +
			"or confirmation: if the person has confirmed the latest sign-up, send its reference"
	case kind.Lifts():
		return "the lifting event is ignored, because its reference was already used before an " +
			"opt-out or another blocking event: if it is new, send a new reference"
	case cause == rules.MissingTime:
		return "the consent is ignored, because it has no time, and so may be older than the " +
			"person's opt-out or last consent: send the time of the consent"
	case cause == rules.ReusedReference:
		return "the consent isn't renewed, because its reference was already used, and the first " +
			"consent keeps its date and notice: if the person has consented again, send a new " +
			"reference, as for each submission"
	default:
		return "the consent is ignored, because its reference was already used before an opt-out " +
			"or another blocking event: if the person has consented again, send a new reference, " +
			"as for each submission"
	}
}

// unclearConfirmations returns the indexes of up to maxReported double opt-in confirmations with
// neither their own time nor a reference. Such an event may be a replay of an older confirmation.
func unclearConfirmations(events []event.SubjectEvent) (indexes []uint32) {
	for i := range events {
		e := &events[i].Event
		lacksTime := e.OccurredAt == 0 || e.LacksTime()
		isUnclear := e.Kind == event.Confirmed && e.Evidence.Reference == "" && lacksTime
		if isUnclear && len(indexes) < maxReported {
			indexes = append(indexes, uint32(i))
		}
	}
	return indexes
}

// checkConfirmations fails a completed write if it has an unclear confirmation that was ignored,
// and the policy sets confirm_by_reference.
func (s *recordService) checkConfirmations(
	ctx context.Context, r *consentv1.WriteEventsRequest, written *consentv1.WriteEventsResponse,
) error {
	var bad rpcerror.InvalidError
	for _, ignored := range written.GetIgnoredConsents() {
		if !slices.Contains(written.GetUnclearConfirmations(), ignored.GetEvent()) {
			continue
		}
		target, err := s.writeTenantOf(ctx, r.GetTenant())
		if err != nil || convert.RequirePolicy(target.tenant) != nil {
			return err
		}

		name := ignored.GetPermission()
		if p := target.tenant.Policy.Permission(name); p != nil && p.ConfirmByReference {
			bad.Add(fmt.Sprintf("events[%d]", ignored.GetEvent()),
				rpcerror.Invalid("evidence.reference", "can't tell which consent to %s this "+
					"double opt-in confirms: set evidence.reference to the sign-up form's id, or "+
					"set occurred_at", name))
		}
	}

	switch {
	case !bad.HasViolations():
		return nil
	case r.GetValidateOnly() || !slices.ContainsFunc(r.GetEvents(), protoevent.LosesOptOut):
		return &bad
	default:
		return optOutsKept(&bad, nil, r.GetEvents(), written)
	}
}
