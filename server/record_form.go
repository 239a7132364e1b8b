package server

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/consent/subjectid"
	"github.com/consentd/consentd/internal/api/apierrors"
	"github.com/consentd/consentd/internal/api/protoevent"
	"github.com/consentd/consentd/internal/rules"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/server/internal/convert"
	"github.com/consentd/consentd/server/internal/optoutcount"
	"github.com/consentd/consentd/server/internal/rpcerror"
)

// finalReasons are the errors of a form that no retry can fix. After FUTURE_TIME, a retry would
// succeed later, and could then undo an opt-out.
var finalReasons = []string{
	"NO_EFFECT", "INVALID_ARGUMENT", "UNKNOWN_PERMISSION", "HISTORY_TOO_LONG", "TOO_MANY_NAMES",
	"FUTURE_TIME",
}

// maxIneffective limits the listed choices, because an error's details must fit in the headers.
const maxIneffective = 10

// RecordForm records a form, or at least its noes. It succeeds only if all choices are in effect.
func (s *recordService) RecordForm(
	ctx context.Context, r *consentv1.RecordFormRequest,
) (*consentv1.RecordFormResponse, error) {
	outcome := &consentv1.RecordFormResponse{OptOutsRecorded: len(r.GetRefused()) == 0}
	err := s.recordForm(ctx, r, outcome)
	outcome.IsFinal = err == nil || outcome.GetIsFinal() ||
		outcome.GetOptOutsRecorded() && slices.Contains(finalReasons, errorReason(err))
	if err == nil {
		return outcome, nil
	}

	outcome.AwaitingConfirmation = nil // unbounded
	err = rpcerror.NameTenant(err, cmp.Or(r.GetTenant(), convert.DefaultTenant))
	failure := s.statuses.toStatus(ctx, consentv1.RecordService_RecordForm_FullMethodName, err)
	return nil, rpcerror.Amend(failure.Err(), "", nil, outcome)
}

// recordForm notes in outcome what it has achieved.
func (s *recordService) recordForm(
	ctx context.Context, r *consentv1.RecordFormRequest, outcome *consentv1.RecordFormResponse,
) error {
	target, err := s.writeTenantOf(ctx, r.GetTenant())
	if err != nil {
		return err
	}
	events, at := formEvents(r), protoevent.Time(r.GetSubmittedAt())

	var written *consentv1.WriteEventsResponse
	mayCheck, failure := s.gate.AuthorizeEvents(ctx, events)
	if failure = cmp.Or(failure, checkForm(r, target.now)); failure == nil {
		written, failure = s.writeByContent(ctx, target, events, at, "")
	}

	isComplete := true
	if failure != nil {
		reason := errorReason(failure)
		if !slices.Contains(rejections, reason) && reason != "STORAGE_FULL" {
			return failure
		}

		// The noes come first. A yes by an invalid method would count as a blocking event.
		events, isComplete = target.validOptOuts(events[:len(r.GetRefused())])
		if !isComplete {
			failure = incompleteForm(failure)
		}
		if len(events) == 0 {
			return failure
		}
		if written, err = s.writeByContent(ctx, target, events, at, ""); err != nil {
			return err
		}
	}

	outcome.Revision, outcome.Stamp = written.GetRevision(), written.GetStamp()
	if !isComplete {
		return failure
	}
	if miss := optoutcount.Miss(events, written.GetUncovered()); miss != "" {
		// No retry can find the person behind a placeholder.
		outcome.IsFinal = subjectid.IsUnset(r.GetSubject())
		return rpcerror.WithText(apierrors.ErrUncovered, "recorded, but "+miss)
	}
	outcome.OptOutsRecorded = true

	effectErr := s.checkEffects(ctx, target, events, written, mayCheck, outcome)
	return cmp.Or(failure, effectErr)
}

// incompleteForm returns the error for a form with a no that can't be written. It must not be
// UNKNOWN_PERMISSION, which an outbox takes as an acknowledgement of the noes.
func incompleteForm(failure error) error {
	if reason := errorReason(failure); reason == "INVALID_ARGUMENT" || reason == "TOO_MANY_NAMES" {
		return failure
	}
	return rpcerror.Invalid("refused", "has a name that can't be recorded: check its spelling")
}

// formEvents returns one event per choice, starting with the noes.
func formEvents(r *consentv1.RecordFormRequest) (events []*consentv1.Event) {
	for i, permission := range slices.Concat(r.GetRefused(), r.GetGranted()) {
		kind := consentv1.EventKind_EVENT_KIND_GRANTED
		if i < len(r.GetRefused()) {
			kind = consentv1.EventKind_EVENT_KIND_REFUSED
		}
		events = append(events, &consentv1.Event{
			Subject:    r.GetSubject(),
			Kind:       kind,
			OccurredAt: r.GetSubmittedAt(),
			Scope:      &consentv1.Scope{Permissions: []string{permission}},
			Evidence:   r.GetEvidence(),
		})
	}
	return events
}

// checkForm validates what a form needs beyond valid events.
func checkForm(r *consentv1.RecordFormRequest, now consent.Time) error {
	proof, at := r.GetEvidence(), protoevent.Time(r.GetSubmittedAt())
	method := proof.GetMethod()
	switch {
	case len(r.GetGranted())+len(r.GetRefused()) == 0:
		return rpcerror.Invalid("refused", "the form has no choices: set granted or refused")
	case at == 0:
		return rpcerror.Invalid("submitted_at", "missing: send the time of the submission")
	case proof.GetReference() == "":
		return rpcerror.Invalid("evidence.reference", "missing: send the id of the submission")
	case proof.GetSource() == "":
		return rpcerror.Invalid("evidence.source", "missing: name the form, such as settings")
	case method < consentv1.Method_METHOD_WEB_FORM || method > consentv1.Method_METHOD_BANNER:
		return rpcerror.Invalid("evidence.method",
			"must be one of web_form, app, banner, email, sms, phone, paper, in_person")
	case len(r.GetGranted()) == 0:
		return nil
	case at > now+convert.ClockSkew:
		return rpcerror.WithText(apierrors.ErrFutureTime,
			"submitted_at is in the future: check the time zone and the clock")
	case subjectid.IsUnset(r.GetSubject()):
		return rpcerror.Invalid("subject", "is a placeholder, probably from an unset variable")
	}
	return nil
}

// checkEffects lists the choices that aren't in effect after the write, and fails if there are any.
// Only a caller that may check learns the reason of a denial.
func (s *recordService) checkEffects(
	ctx context.Context, target *writeTenant, events []*consentv1.Event,
	written *consentv1.WriteEventsResponse, mayCheck bool, outcome *consentv1.RecordFormResponse,
) error {
	revision, err := consent.ParseRevision(written.GetRevision())
	if err == nil {
		err = target.load(ctx, consent.Consistency{AtLeast: revision})
	}
	if err = cmp.Or(err, convert.RequirePolicy(target.tenant)); err != nil {
		return err
	}
	subject, err := convert.Subject(events[0].GetSubject(), target.tenant)
	if err != nil {
		return err
	}
	record, err := s.State.Record(ctx, target.tenant, subject, new(rules.Buffer))
	if err != nil {
		return err
	}
	now := max(target.now, protoevent.Time(written.GetStamp()))

	causes := map[int]consentv1.ChoiceProblem{}
	for _, later := range written.GetLaterConsents() {
		causes[int(later.GetEvent())] = consentv1.ChoiceProblem_CHOICE_PROBLEM_LATER_CONSENT
	}
	for _, retracted := range written.GetStillRetracted() {
		causes[int(retracted.GetEvent())] = consentv1.ChoiceProblem_CHOICE_PROBLEM_RETRACTED
	}

	var texts []string
	for i, event := range slices.Backward(events) { // the yeses first, as the list is limited
		name := strings.ToLower(event.GetScope().GetPermissions()[0])
		var answer consent.Decision
		p := target.tenant.Policy.Permission(name) // nil if a no names a purpose
		if p != nil {
			answer = rules.Decide(p, record, rules.Question{}, now)
		}

		isYes := event.GetKind() == consentv1.EventKind_EVENT_KIND_GRANTED
		problem, text := causes[i], name+" is still allowed"
		switch {
		case problem == consentv1.ChoiceProblem_CHOICE_PROBLEM_RETRACTED:
			text = "the no to " + name + " equals a retracted event"
		case problem != 0:
			text = name + " has a later consent"
		case isYes == answer.Allowed:
			continue
		case !isYes && answer.Basis == consent.BasisConsent:
			problem = consentv1.ChoiceProblem_CHOICE_PROBLEM_LATER_CONSENT
		case !isYes:
			problem = consentv1.ChoiceProblem_CHOICE_PROBLEM_OTHER_BASIS
		case p != nil && p.DoubleOptIn &&
			written.GetEffects()[i] != consentv1.Effect_EFFECT_SUPERSEDED:
			outcome.AwaitingConfirmation = append(outcome.AwaitingConfirmation, name)
			continue
		default:
			problem = consentv1.ChoiceProblem_CHOICE_PROBLEM_STILL_DENIED
			text = name + " is still denied"
		}

		if isYes && (mayCheck || answer.Reason == consent.ReasonNoticeOutdated) {
			text += fmt.Sprintf(" (%s)", answer.Reason)
		}
		if len(texts) < maxIneffective {
			texts = append(texts, text)
			outcome.Ineffective = append(outcome.Ineffective,
				&consentv1.IneffectiveChoice{Permission: name, Problem: problem})
		}
	}

	if len(texts) == 0 {
		return nil
	}
	choice := "opt-out"
	if outcome.GetIneffective()[0].GetProblem() == consentv1.ChoiceProblem_CHOICE_PROBLEM_STILL_DENIED {
		choice = "consent"
	}
	return rpcerror.WithText(apierrors.ErrNoEffect,
		"the "+choice+" has no effect: "+strings.Join(texts, ", "))
}
