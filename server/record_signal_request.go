package server

import (
	"cmp"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/protoevent"
	"github.com/consentd/consentd/internal/signals"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/proto/wire"
	"github.com/consentd/consentd/server/internal/limits"
	"github.com/consentd/consentd/server/internal/rpcerror"
)

// dayLength is also the time after the date of a TC string within which the person answered.
const dayLength = consent.Time(24 * time.Hour / time.Millisecond)

// statement is what a person said in one call of RecordSignal.
type statement struct {
	answers []permissionAnswer // in the order of the policy
	ignored wire.SignalSet
	now     consent.Time
	// occurredAt is the time that the caller sent, and not after now; 0 for none.
	occurredAt consent.Time

	tcString signals.Evidence // zero without a TC string that can be read
	// stringTime is the earliest time at which the string may have been made.
	stringTime consent.Time

	objectionSource string // empty without an objection
	hasWithheld     bool   // see withholdConsents
}

// permissionAnswer is what a statement says about one permission.
type permissionAnswer struct {
	permission *consent.Permission
	inString   stringAnswer
	objects    bool
}

// stringAnswer is the answer of a TC string to a permission.
type stringAnswer uint8

const (
	answersNothing stringAnswer = iota
	refuses
	consents
	acceptsInterest // the person was told of a legitimate interest, and didn't object
)

// readStatement returns what the signals of a request say about the permissions of a policy, which
// may be nil.
//
// No fault of one signal keeps an opt-out in another from being recorded. So a fault is an error
// only if there is nothing else to record.
func readStatement(
	r *consentv1.RecordSignalRequest, policy *consent.Policy, now consent.Time,
) (*statement, error) {
	sent := cmp.Or(wire.SignalsOf(r.GetSignals()), new(wire.Signals))
	policy = cmp.Or(policy, new(consent.Policy))

	s := &statement{now: now, answers: make([]permissionAnswer, len(policy.Permissions))}
	for i := range s.answers {
		s.answers[i].permission = &policy.Permissions[i]
	}
	if r.GetOccurredAt() != nil {
		s.occurredAt = min(protoevent.Time(r.GetOccurredAt()), now)
	}

	hasString, stringFault := s.readTCString(r, sent, policy)
	hasOptOuts, optOutFault := s.readOptOuts(sent, policy)

	s.answers = slices.DeleteFunc(s.answers, func(a permissionAnswer) bool {
		return a.inString == answersNothing && !a.objects
	})

	// Accepting a legitimate interest writes an event only if there is a refusal to lift.
	makesEvent := func(a permissionAnswer) bool {
		return a.inString != acceptsInterest || a.objects
	}
	switch {
	case slices.ContainsFunc(s.answers, makesEvent):
		return s, nil
	case s.hasWithheld:
		return nil, optOutFault
	case hasString && stringFault == nil:
		return s, nil // the string is fine, and has neither a consent nor a refusal
	case !hasString && hasOptOuts && optOutFault == nil:
		return s, nil // the other signals are fine, and have no opt-out
	default:
		return nil, cmp.Or(stringFault, optOutFault, errNoSignal(sent))
	}
}

// readTCString reads the answers of the request's TC string. It reports whether there is a string,
// and why some or all of its answers can't be recorded.
func (s *statement) readTCString(
	r *consentv1.RecordSignalRequest, sent *wire.Signals, policy *consent.Policy,
) (isSent bool, fault error) {
	field := wire.SignalTCString
	if sent.TCString == "" {
		field = wire.SignalGPP
	}

	evidence, err := signals.EvidenceOf(sent)
	if errors.Is(err, signals.ErrNoTCString) {
		return false, nil
	}
	if err != nil {
		s.ignored |= field
		return true, errProvesNothing(field, err.Error())
	}

	s.tcString = evidence
	s.stringTime = consent.TimeOf(evidence.At)
	// A string is in the future if the page's clock is ahead, or if it has the day of a zone in the
	// east.
	if s.stringTime > s.now {
		s.stringTime = min(s.stringTime-dayLength, s.now)
	}
	wrongTime := s.checkTime(r)

	decoded := signals.DecodeTC(sent)
	isAnswered := false
	for i := range s.answers {
		answer, why := stringAnswerTo(&decoded, policy, s.answers[i].permission, s.now.Std())
		if why != "" {
			fault = errProvesNothing(field, why)
		}

		// A refusal is recorded even if the caller's time doesn't fit the string.
		if answer == refuses || wrongTime == nil {
			s.answers[i].inString = answer
			isAnswered = isAnswered || answer == refuses || answer == consents
		}
	}

	usesTCF := func(p consent.Permission) bool { return p.TCF != 0 }
	if !slices.ContainsFunc(policy.Permissions, usesTCF) {
		fault = rpcerror.Invalid("signals", "the tenant's policy doesn't use consent strings: "+
			"add tcf with your vendor id, and tcf with the TCF purposes to each purpose")
	} else {
		fault = cmp.Or(wrongTime, fault)
	}
	if fault != nil && !isAnswered {
		s.ignored |= field
	}
	return true, fault
}

// stringAnswerTo returns the answer of a TC string to a permission, or why the string proves none.
func stringAnswerTo(
	decoded *signals.Answers, policy *consent.Policy, p *consent.Permission, now time.Time,
) (answer stringAnswer, fault string) {
	if p.TCF == 0 && !p.NeedsDeviceConsent() {
		return answersNothing, ""
	}

	switch signal := decoded.Answered(policy, p, now); {
	case signal.Kind == consent.SignalRefused:
		return refuses, ""
	case signal.Kind == consent.SignalGiven:
		return consents, ""
	case signal.Kind == consent.SignalInvalid && p.TCF != 0:
		return answersNothing, signal.Why
	case p.HasBasis(consent.BasisLegitimateInterest) && decoded.AcceptsInterest(policy, p, now):
		return acceptsInterest, ""
	default:
		return answersNothing, ""
	}
}

// checkTime returns an error if the time of the answer doesn't fit the string's. A string may be
// sent again at any time later, which must not renew the consent.
func (s *statement) checkTime(r *consentv1.RecordSignalRequest) error {
	if r.GetOccurredAt() == nil {
		return nil
	}

	switch at := protoevent.Time(r.GetOccurredAt()); {
	case at > s.now+limits.ClockSkew:
		return rpcerror.Invalid("occurred_at",
			"%s is in the future: send the time of the person's answer", at)
	case at < s.stringTime-limits.ClockSkew || at > s.stringTime+dayLength+limits.ClockSkew:
		return rpcerror.Invalid("occurred_at", "%s isn't on the day of the consent string, %s "+
			"(UTC): send the time of the person's answer, or omit it",
			at, s.tcString.At.Format(time.DateOnly))
	default:
		return nil
	}
}

// readOptOuts reads Global Privacy Control and the sections for the US. It reports whether the
// request has any of them, and why they can't be recorded.
func (s *statement) readOptOuts(
	sent *wire.Signals, policy *consent.Policy,
) (isSent bool, fault error) {
	decoded := signals.Decode(sent)
	hasSection, unreadable := decoded.USSection()

	var fields wire.SignalSet
	if sent.GPC {
		fields |= wire.SignalGPC
	}
	if hasSection || unreadable != nil {
		fields |= wire.SignalGPP
	}
	if fields == 0 {
		return false, nil
	}

	honoursGPC := func(p consent.Permission) bool { return p.HonoursGPC }
	if !slices.ContainsFunc(policy.Permissions, honoursGPC) {
		s.ignored |= fields
		return true, rpcerror.Invalid("signals", "no permission of the tenant's policy takes "+
			"Global Privacy Control or \"do not sell\" for an objection: add gpc: objection to "+
			"the purposes that advertise or make profiles")
	}

	s.objectionSource = decoded.ObjectionSource()
	for i := range s.answers {
		s.answers[i].objects = s.objectionSource != "" && s.answers[i].permission.HonoursGPC
	}
	if unreadable != nil {
		s.ignored |= wire.SignalGPP
		s.withholdConsents()
		return true, errProvesNothing(wire.SignalGPP, unreadable.Error())
	}
	return true, nil
}

// withholdConsents drops the answers of the TC string that "do not sell" would take back. A section
// that can't be read may say just that, and a check with the same signals denies.
func (s *statement) withholdConsents() {
	for i := range s.answers {
		answer := &s.answers[i]
		allows := answer.inString == consents || answer.inString == acceptsInterest
		if allows && answer.permission.HonoursGPC {
			answer.inString = answersNothing
			s.hasWithheld = true
		}
	}
}

func errProvesNothing(field wire.SignalSet, cause string) error {
	return rpcerror.Invalid("signals."+field.String(), "nothing was written, because %s",
		strings.TrimPrefix(cause, "tcf: "))
}

func errNoSignal(sent *wire.Signals) error {
	if sent.GPP != "" {
		return rpcerror.Invalid("signals.gpp", "no section for the EU or the US applies: "+
			"correct gpp_sid, or send the string with each check instead")
	}
	return rpcerror.Invalid("signals.tc_string", "no consent string and no objection: "+
		"send the tc_string of the consent dialog, gpp or gpc")
}
