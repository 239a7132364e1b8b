package server

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/apierrors"
	"github.com/consentd/consentd/internal/api/protoevent"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/policy"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/server/internal/convert"
	"github.com/consentd/consentd/server/internal/rpcerror"
)

// maxIneffective limits the listed choices, because an error's details must fit in the headers.
const maxIneffective = 10

// writtenForm compares the choices of a form with the person's record after the write.
type writtenForm struct {
	policy  *policy.Policy
	record  rules.Record
	now     consent.Time
	written *consentv1.WriteEventsResponse
	// mayCheck is false for a caller that must not learn why a person is denied.
	mayCheck bool
}

// ineffectiveChoice is a choice that isn't in effect, with a phrase for the error's message.
type ineffectiveChoice struct {
	problem consentv1.ChoiceProblem
	text    string
}

// verifyChoices fails unless every event of a written form is in effect, or awaits a confirmation.
// It lists those that aren't in outcome.
func (s *recordService) verifyChoices(
	ctx context.Context, target *writeTenant, events []*consentv1.Event,
	written *consentv1.WriteEventsResponse, outcome *consentv1.RecordFormResponse,
) error {
	form, err := s.readWrittenForm(ctx, target, events[0].GetSubject(), written)
	if err != nil {
		return err
	}

	var texts []string
	for i, ev := range slices.Backward(events) { // the consents first, because the list is limited
		name := strings.ToLower(ev.GetScope().GetPermissions()[0])
		_, isRetired := form.policy.Retirement(name)

		var found *ineffectiveChoice
		switch {
		case ev.GetKind() == consentv1.EventKind_EVENT_KIND_REFUSED:
			found = form.verifyOptOut(uint32(i), name)
		case isRetired:
			// The consent precedes the permission's removal, and no check can ask for it anymore.
		case form.awaitsConfirmation(uint32(i), name):
			outcome.AwaitingConfirmation = slices.Insert(outcome.AwaitingConfirmation, 0, name)
		default:
			found = form.verifyConsent(uint32(i), name)
		}

		if found != nil && len(texts) < maxIneffective {
			texts = append(texts, found.text)
			outcome.Ineffective = append(outcome.Ineffective,
				&consentv1.IneffectiveChoice{Permission: name, Problem: found.problem})
		}
	}
	if len(texts) == 0 {
		return nil
	}

	choice, first := "opt-out", outcome.GetIneffective()[0].GetProblem()
	if first == consentv1.ChoiceProblem_CHOICE_PROBLEM_STILL_DENIED ||
		first == consentv1.ChoiceProblem_CHOICE_PROBLEM_NOT_RENEWED {
		choice = "consent"
	}
	return rpcerror.WithText(apierrors.ErrNoEffect,
		"the "+choice+" has no effect: "+strings.Join(texts, ", "))
}

// readWrittenForm waits until the local state includes a write, and reads the person's record.
func (s *recordService) readWrittenForm(
	ctx context.Context, target *writeTenant, id string, written *consentv1.WriteEventsResponse,
) (*writtenForm, error) {
	revision, err := consent.ParseRevision(written.GetRevision())
	if err != nil {
		return nil, err
	}
	if err := target.load(ctx, consent.Consistency{AtLeast: revision}); err != nil {
		return nil, err
	}
	if err := convert.RequirePolicy(target.tenant); err != nil {
		return nil, err
	}

	subject, err := convert.Subject(id, target.tenant)
	if err != nil {
		return nil, err
	}
	record, err := s.State.Record(ctx, target.tenant, subject, new(rules.Buffer))
	if err != nil {
		return nil, err
	}

	return &writtenForm{
		policy:   target.tenant.Policy,
		record:   record,
		now:      max(target.now, protoevent.Time(written.GetStamp())),
		written:  written,
		mayCheck: s.gate.MaySeeDecisions(ctx, consentv1.RecordService_RecordForm_FullMethodName),
	}, nil
}

// decide returns the answer to a plain check. p is nil if the tenant has just been replaced.
func (f *writtenForm) decide(p *policy.Permission) consent.Decision {
	if p == nil {
		return consent.Decision{}
	}
	return rules.Decide(p, f.record, rules.Question{}, f.now)
}

// awaitsConfirmation reports whether the consent at index is the first step of a double opt-in. The
// effect isn't enough to tell, because a resent form gets the effects of its first attempt.
func (f *writtenForm) awaitsConfirmation(index uint32, name string) bool {
	p := f.policy.Permission(name)
	if p == nil || !p.DoubleOptIn || f.decide(p).Allowed {
		return false
	}

	isSuperseded := f.written.GetEffects()[index] == consentv1.Effect_EFFECT_SUPERSEDED
	return !isSuperseded && f.ignored(index) == nil && f.record.Consent(p).State == rules.StateGiven
}

// ignored returns the write's report that the consent at index is ignored, or nil.
func (f *writtenForm) ignored(index uint32) *consentv1.IgnoredConsent {
	for _, ignored := range f.written.GetIgnoredConsents() {
		if ignored.GetEvent() == index {
			return ignored
		}
	}
	return nil
}

// verifyConsent returns nil if the consent at index applies, and its permission is allowed.
func (f *writtenForm) verifyConsent(index uint32, name string) *ineffectiveChoice {
	p := f.policy.Permission(name)
	answer := f.decide(p)
	ignored := f.ignored(index)
	if answer.Allowed && ignored != nil {
		return &ineffectiveChoice{
			consentv1.ChoiceProblem_CHOICE_PROBLEM_NOT_RENEWED, name + ": " + ignored.GetMessage(),
		}
	}
	if answer.Allowed {
		return nil
	}

	// An outdated notice says something about the form, and nothing about the person.
	text := name + " is still denied"
	if f.mayCheck || answer.Reason == consent.ReasonNoticeOutdated {
		text += fmt.Sprintf(" (%s)", answer.Reason)
	}
	if ignored != nil {
		text += ": " + ignored.GetMessage()
	} else if !f.mayCheck && f.written.GetEffects()[index] == consentv1.Effect_EFFECT_SUPERSEDED {
		text += ", because an event that isn't older than submitted_at overrides the consent"
	}

	// For a caller that may not check, the advice must not depend on the reason.
	isObjection := answer.Reason == consent.ReasonObjectedMarketing ||
		answer.Reason == consent.ReasonObjected || answer.Reason == consent.ReasonSuppressed
	if p != nil && !p.HasBasis(consent.BasisConsent) && (isObjection || !f.mayCheck) {
		text += "; to let a yes override an objection, add consent to its bases in the policy"
	}
	return &ineffectiveChoice{consentv1.ChoiceProblem_CHOICE_PROBLEM_STILL_DENIED, text}
}

// verifyOptOut returns nil if the opt-out at index is in effect. name may be a whole purpose.
func (f *writtenForm) verifyOptOut(index uint32, name string) *ineffectiveChoice {
	laterConsent := &ineffectiveChoice{
		consentv1.ChoiceProblem_CHOICE_PROBLEM_LATER_CONSENT,
		name + " has a later consent: check submitted_at and the sender's clock",
	}
	for _, later := range f.written.GetLaterConsents() {
		if later.GetEvent() == index {
			return laterConsent
		}
	}
	for _, retracted := range f.written.GetStillRetracted() {
		if retracted.GetEvent() == index {
			return &ineffectiveChoice{
				consentv1.ChoiceProblem_CHOICE_PROBLEM_RETRACTED,
				name + " equals a retracted event: send it with a new source",
			}
		}
	}

	for i := range f.policy.Permissions {
		p := &f.policy.Permissions[i]
		if p.Name != name && p.Purpose != name {
			continue
		}

		switch answer := f.decide(p); {
		case !answer.Allowed:
		case answer.Basis == consent.BasisConsent:
			return laterConsent
		default:
			return &ineffectiveChoice{
				consentv1.ChoiceProblem_CHOICE_PROBLEM_OTHER_BASIS,
				p.Name + " is allowed on a basis that an opt-out doesn't end",
			}
		}
	}
	return nil
}
