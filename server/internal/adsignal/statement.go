// Package adsignal turns the privacy signals of online advertising into events: TC strings, GPP
// strings, and Global Privacy Control. It applies the rules of RecordSignal, and does no I/O.
//
// [Read] returns the [Statement] in a request. The caller loads the person's events, and makes a
// [History] of them. [Statement.Events] then returns the events to write.
//
// Pages send the same signals with every view, tabs stay open for days, and a TC string has a date
// without a time. So the choice of events follows four rules:
//
//   - The last opt-out decides. A replayed opt-out gets a new timestamp if any id has a later
//     event that may override it, because a check may pass that id as an alias.
//   - A consent is recorded once for each string. A replay is never newer than the original.
//   - A string from a later day may override a TC string refusal or an erasure. Its event gets
//     the earliest time at which that is possible. So every later opt-out overrides the event, even
//     an opt-out that is reported late.
//   - No string overrides Global Privacy Control or "do not sell".
//
// An event that equals a recorded event changes nothing, and isn't added to the history.
//
// The history doesn't include opt-outs that arrive later, or those of aliases. The events are
// therefore marked as coming from a string, so that consent.Decide can take that into account.
package adsignal

import (
	"cmp"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/privacysignal"
	"github.com/consentd/consentd/internal/protoevent"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/proto/wire"
	"github.com/consentd/consentd/server/internal/convert"
	"github.com/consentd/consentd/server/internal/rpcerror"
)

// dayLength is one day, which is also the precision of a TC string's date.
const dayLength = consent.Time(24 * time.Hour / time.Millisecond)

// Statement is a person's choices in one RecordSignal call.
type Statement struct {
	answers []permissionAnswer // in policy order
	ignored wire.SignalSet
	now     consent.Time
	// occurredAt is the caller's timestamp, clamped to now, or 0 if there is none.
	occurredAt consent.Time

	tcString privacysignal.Evidence // zero without a valid TC string
	// stringTime is the earliest time at which the TC string may have been created.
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

// Read returns what the signals of a request say about the permissions of a policy, which
// may be nil.
//
// An invalid signal never keeps an opt-out in another signal from being recorded. So it is an error
// only if there is nothing else to record.
func Read(
	r *consentv1.RecordSignalRequest, policy *consent.Policy, now consent.Time,
) (*Statement, error) {
	sent := cmp.Or(wire.SignalsOf(r.GetSignals()), new(wire.Signals))
	policy = cmp.Or(policy, new(consent.Policy))

	s := &Statement{now: now, answers: make([]permissionAnswer, len(policy.Permissions))}
	for i := range s.answers {
		s.answers[i].permission = &policy.Permissions[i]
	}
	if r.GetOccurredAt() != nil {
		s.occurredAt = min(protoevent.Time(r.GetOccurredAt()), now)
	}

	hasString, stringProblem := s.readTCString(r, sent, policy)
	hasOptOuts, optOutProblem := s.readOptOuts(sent, policy)

	s.answers = slices.DeleteFunc(s.answers, func(a permissionAnswer) bool {
		return a.inString == answersNothing && !a.objects
	})

	// Accepting a legitimate interest writes an event only if there is a refusal to revoke.
	makesEvent := func(a permissionAnswer) bool {
		return a.inString != acceptsInterest || a.objects
	}
	switch {
	case slices.ContainsFunc(s.answers, makesEvent):
		return s, nil
	case s.hasWithheld:
		return nil, optOutProblem
	case hasString && stringProblem == nil:
		return s, nil // a valid TC string with neither a consent nor a refusal
	case !hasString && hasOptOuts && optOutProblem == nil:
		return s, nil // the other signals are fine, and have no opt-out
	default:
		return nil, cmp.Or(stringProblem, optOutProblem, errNoSignal(sent))
	}
}

// Ignored returns the signals of the request that the statement has ignored.
func (s *Statement) Ignored() wire.SignalSet { return s.ignored }

// readTCString reads the answers of the request's TC string. It reports whether there is a string,
// and why some or all of its answers can't be recorded.
func (s *Statement) readTCString(
	r *consentv1.RecordSignalRequest, sent *wire.Signals, policy *consent.Policy,
) (isSent bool, problem error) {
	field := wire.SignalTCString
	if sent.TCString == "" {
		field = wire.SignalGPP
	}

	evidence, err := privacysignal.EvidenceOf(sent)
	if errors.Is(err, privacysignal.ErrNoTCString) {
		return false, nil
	}
	if err != nil {
		s.ignored |= field
		return true, errProvesNothing(field, err.Error())
	}

	s.tcString = evidence
	s.stringTime = consent.TimeOf(evidence.At)
	// A string can be dated in the future if the browser's clock is fast, or its time zone is ahead
	// of UTC.
	if s.stringTime > s.now {
		s.stringTime = min(s.stringTime-dayLength, s.now)
	}
	wrongTime := s.checkTime(r)

	decoded := privacysignal.DecodeTC(sent)
	isAnswered := false
	for i := range s.answers {
		answer, why := stringAnswerTo(&decoded, policy, s.answers[i].permission, s.now.Std())
		if why != "" {
			problem = errProvesNothing(field, why)
		}

		// Record a refusal even if the caller's timestamp doesn't match the TC string's date.
		if answer == refuses || wrongTime == nil {
			s.answers[i].inString = answer
			isAnswered = isAnswered || answer == refuses || answer == consents
		}
	}

	usesTCF := func(p consent.Permission) bool { return p.TCF != 0 }
	if !slices.ContainsFunc(policy.Permissions, usesTCF) {
		problem = rpcerror.Invalid("signals", "the tenant's policy doesn't use consent strings: "+
			"add a tcf section with your vendor id, and set tcf on each purpose")
	} else {
		problem = cmp.Or(wrongTime, problem)
	}
	if problem != nil && !isAnswered {
		s.ignored |= field
	}
	return true, problem
}

// stringAnswerTo returns a TC string's answer for a permission. If the TC string is invalid for the
// permission, problem says why.
func stringAnswerTo(
	decoded *privacysignal.Answers, policy *consent.Policy, p *consent.Permission, now time.Time,
) (answer stringAnswer, problem string) {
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

// checkTime returns an error if occurred_at is in the future, or doesn't match the TC string's
// date. Otherwise resending an old TC string with a new timestamp would renew its consent.
func (s *Statement) checkTime(r *consentv1.RecordSignalRequest) error {
	if r.GetOccurredAt() == nil {
		return nil
	}

	switch at := protoevent.Time(r.GetOccurredAt()); {
	case at > s.now+convert.ClockSkew:
		return rpcerror.Invalid("occurred_at",
			"%s is in the future: send the time of the person's answer", at)
	case at < s.stringTime-convert.ClockSkew || at > s.stringTime+dayLength+convert.ClockSkew:
		return rpcerror.Invalid("occurred_at", "%s isn't on the day of the consent string, %s "+
			"(UTC): send the time of the person's answer, or omit it",
			at, s.tcString.At.Format(time.DateOnly))
	default:
		return nil
	}
}

// readOptOuts reads Global Privacy Control and the US sections of the GPP string. It reports
// whether the request has either, and any problem that prevents recording them.
func (s *Statement) readOptOuts(
	sent *wire.Signals, policy *consent.Policy,
) (isSent bool, problem error) {
	decoded := privacysignal.Decode(sent)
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
		return true, rpcerror.Invalid("signals", "no permission in the tenant's policy treats "+
			"Global Privacy Control or \"do not sell\" as an objection: add gpc: objection to "+
			"the advertising and profiling purposes")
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

// withholdConsents drops the TC string's answers that "do not sell" would override. It is called
// for a malformed GPP section, which may contain that opt-out. A check with the same signals would
// also be denied.
func (s *Statement) withholdConsents() {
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
	return rpcerror.Invalid("signals.tc_string", "no consent string or opt-out signal to record: "+
		"set tc_string, gpp or gpc")
}
