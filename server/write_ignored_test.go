package server

import (
	"strings"
	"testing"
	"time"

	"github.com/consentd/consentd/internal/test/testlong"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/server/internal/rpcerror"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

const renewalPolicy = `
purposes:
  ads: {profiling_for_marketing: true, bases: [consent]}
  offers: {direct_marketing: true, bases: [consent], expires_after: 60d}
  digest:
    direct_marketing: true
    double_opt_in: true
    confirm_within: 3d
    bases: [consent]
    channels: {email: }
`

const (
	reusedReference = consentv1.IgnoredCause_IGNORED_CAUSE_REUSED_REFERENCE
	endedSignUp     = consentv1.IgnoredCause_IGNORED_CAUSE_ENDED_SIGN_UP

	grantedKind   = consentv1.EventKind_EVENT_KIND_GRANTED
	confirmedKind = consentv1.EventKind_EVENT_KIND_CONFIRMED
	withdrawnKind = consentv1.EventKind_EVENT_KIND_WITHDRAWN
)

func TestCallersLearnWhatWasIgnored(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	leader, followers := startCluster(t)
	leader.put(t, renewalPolicy)
	s := &syncTarget{replicas: append(followers, leader)}

	t.Run("renewal", s.ignoredRenewals)
	t.Run("renewal in a form", s.ignoredRenewalInForm)
	t.Run("confirmation", s.ignoredConfirmations)
	t.Run("clock skew in a stream", s.skewedStream)
	t.Run("ordinary syncs", s.quietSyncs)
	t.Run("every order of arrival", s.everyOrderOfArrival)
	t.Run("corrected consent", s.correctedConsents)
	t.Run("lapsed sign-up", s.lapsedSignUp)
	t.Run("retried confirmation", s.retriedConfirmation)
	t.Run("reference of a proof", s.referenceOfProof)
	t.Run("ignored resends", s.ignoredResends)
}

func (s *syncTarget) ignoredRenewals(t *testing.T) {
	offers := func(reference string, days int) *consentv1.Event {
		return provenOn("anna", grantedKind, reference, days, "offers")
	}

	reply := s.writeEach(t, offers("signup", 90), offers("signup", 10))
	wantIgnored(t, reply.GetIgnoredConsents(), reusedReference)
	s.want(t, "anna", "offers", false)

	wantIgnored(t, s.writeEach(t, offers("signup/2", 10)).GetIgnoredConsents())
	s.want(t, "anna", "offers", true)

	// The consent still applies, but it will expire earlier than the caller expects.
	wantIgnored(t, s.writeEach(t, offers("signup/2", 1)).GetIgnoredConsents(), reusedReference)

	newerNotice := yesOn("anna", "forms/1", 5)
	newerNotice.Evidence.NoticeVersion = 2
	reply = s.writeEach(t, yesOn("anna", "forms/1", 9), newerNotice)
	wantIgnored(t, reply.GetIgnoredConsents(), reusedReference)
}

func (s *syncTarget) ignoredRenewalInForm(t *testing.T) {
	first := provenOn("ben", grantedKind, "signup", 30, "offers")
	s.writeEach(t, first)

	_, err := s.next().records.RecordForm(background(t), &consentv1.RecordFormRequest{
		Subject:     "ben",
		SubmittedAt: ago(0),
		Evidence:    first.GetEvidence(),
		Granted:     []string{"offers"},
	})

	wantError(t, err, codes.FailedPrecondition, "NO_EFFECT")
	problems := rpcerror.FormOutcome(err).GetIneffective()
	isNotRenewed := len(problems) == 1 &&
		problems[0].GetProblem() == consentv1.ChoiceProblem_CHOICE_PROBLEM_NOT_RENEWED
	if !isNotRenewed || !strings.Contains(err.Error(), "send a new reference") {
		t.Errorf("RecordForm() = %v with %v, want NOT_RENEWED and the remedy", err, problems)
	}
}

func (s *syncTarget) ignoredConfirmations(t *testing.T) {
	const digest = "digest/email"
	send := func(kind consentv1.EventKind, reference string, days int) []*consentv1.IgnoredConsent {
		return s.writeEach(t, provenOn("carla", kind, reference, days, digest)).GetIgnoredConsents()
	}

	wantIgnored(t, send(grantedKind, "forms/1", 50))
	wantIgnored(t, send(confirmedKind, "forms/1", 49))
	wantIgnored(t, send(withdrawnKind, "", 40))
	wantIgnored(t, send(grantedKind, "forms/2", 30))
	wantIgnored(t, send(confirmedKind, "forms/1", 29), endedReference)
	s.want(t, "carla", digest, false)

	wantIgnored(t, send(withdrawnKind, "", 20))
	wantIgnored(t, send(confirmedKind, "forms/2", 19), endedSignUp)
	s.want(t, "carla", digest, false)

	wantIgnored(t, send(grantedKind, "forms/3", 10))
	wantIgnored(t, send(confirmedKind, "forms/3", 9))
	s.want(t, "carla", digest, true)
}

func (s *syncTarget) skewedStream(t *testing.T) {
	optOut := withdrawalOn("frieda", 3)
	soonAfter := optOut.GetOccurredAt().AsTime().Add(5 * time.Second)
	consent := occurred(yesOn("frieda", "forms/1", 0), soonAfter)
	s.writeEach(t, optOut)

	for range 2 {
		row := s.importRow(t, true, consent)
		wantIgnored(t, row.GetIgnoredConsents(), consentv1.IgnoredCause_IGNORED_CAUSE_CLOCK_SKEW)
		wantError(t, status.ErrorProto(row.GetStatus()), codes.FailedPrecondition, "NO_EFFECT")
		s.want(t, "frieda", "ads", false)
	}

	// The remedy is a write, after which the stream may repeat the consent.
	wantIgnored(t, s.writeEach(t, consent).GetIgnoredConsents())
	wantIgnored(t, s.importRow(t, true, consent).GetIgnoredConsents())
	s.want(t, "frieda", "ads", true)
}

// quietSyncs resends a person's whole history, as a nightly job does.
func (s *syncTarget) quietSyncs(t *testing.T) {
	all := []string{"ads", "offers", "digest/email"}
	history := []*consentv1.Event{
		provenOn("dora", grantedKind, "forms/1", 200, all...),
		provenOn("dora", confirmedKind, "forms/1", 199, "digest/email"),
		provenOn("dora", withdrawnKind, "", 100, all...),
		provenOn("dora", grantedKind, "forms/2", 50, all...),
		provenOn("dora", confirmedKind, "forms/2", 49, "digest/email"),
	}

	for range 2 {
		for _, e := range history {
			wantIgnored(t, s.writeEach(t, e).GetIgnoredConsents())
		}
	}
	wantIgnored(t, s.send(t, events(history...)).GetIgnoredConsents())
	wantIgnored(t, s.importRow(t, true, history...).GetIgnoredConsents())
	wantIgnored(t, s.importRow(t, false, history...).GetIgnoredConsents())

	// A sync that dates a standing consent anew costs the person nothing.
	wantIgnored(t, s.writeEach(t, yesOn("dora", "forms/2", 1)).GetIgnoredConsents())
	for _, permission := range all {
		s.want(t, "dora", permission, true)
	}
}

func (s *syncTarget) everyOrderOfArrival(t *testing.T) {
	for _, order := range []string{"abc", "acb", "bac", "bca", "cab", "cba"} {
		sent := map[rune]*consentv1.Event{
			'a': yesOn(order, "forms/1", 90),
			'b': withdrawalOn(order, 60),
			'c': yesOn(order, "forms/1", 30),
		}
		for _, name := range order {
			s.writeEach(t, sent[name])
		}
		s.want(t, order, "ads", false)
	}
}

// correctedConsents retracts a consent with a wrong date, and records it again.
func (s *syncTarget) correctedConsents(t *testing.T) {
	corrected := provenOn("emil", grantedKind, "forms/1", 20, "offers")
	s.writeEach(t, provenOn("emil", grantedKind, "forms/1", 400, "offers"))
	s.retractLast(t, "emil")
	wantIgnored(t, s.writeEach(t, corrected).GetIgnoredConsents())
	s.want(t, "emil", "offers", true)

	// The correction is now the original.
	reply := s.writeEach(t, provenOn("emil", withdrawnKind, "", 10, "offers"),
		provenOn("emil", grantedKind, "forms/1", 5, "offers"))
	wantIgnored(t, reply.GetIgnoredConsents(), endedReference)
	s.want(t, "emil", "offers", false)
}

func (s *syncTarget) lapsedSignUp(t *testing.T) {
	first := provenOn("gert", grantedKind, "signup", 20, "digest/email")
	s.writeEach(t, first)

	_, err := s.next().records.RecordForm(background(t), &consentv1.RecordFormRequest{
		Subject:     "gert",
		SubmittedAt: ago(0),
		Evidence:    first.GetEvidence(),
		Granted:     []string{"digest/email"},
	})
	wantError(t, err, codes.FailedPrecondition, "NO_EFFECT")

	row := s.importRow(t, false, provenOn("gert", confirmedKind, "signup", 1, "digest/email"))
	wantIgnored(t, row.GetIgnoredConsents(), endedSignUp)
	wantError(t, status.ErrorProto(row.GetStatus()), codes.FailedPrecondition, "NO_EFFECT")
}

func (s *syncTarget) retriedConfirmation(t *testing.T) {
	s.writeEach(t, provenOn("hanna", grantedKind, "forms/1", 1, "digest/email"))
	request := withRequestID(0, provenOn("hanna", confirmedKind, "forms/1", 0, "digest/email"))
	banner{s.next(), t}.waitPast(s.send(t, request).GetStamp())

	s.writeEach(t, noOn("hanna", withdrawnKind, 0, "digest/email"))
	wantIgnored(t, s.send(t, request).GetIgnoredConsents())
}

// referenceOfProof resends a consent whose reference was added to it later.
func (s *syncTarget) referenceOfProof(t *testing.T) {
	proof := provenOn("ida", consentv1.EventKind_EVENT_KIND_EVIDENCE_ADDED, "forms/1", 9, "ads")
	for _, order := range [][]*consentv1.Event{
		{yesOn("ida", "", 10), proof, withdrawalOn("ida", 8), yesOn("ida", "forms/1", 1)},
		{yesOn("jan", "", 10), yesOn("jan", "forms/1", 1), withdrawalOn("jan", 8), proof},
	} {
		proof.Subject = order[0].GetSubject()
		s.writeEach(t, order...)
		s.want(t, proof.GetSubject(), "ads", false)
	}
}

// ignoredResends syncs a withdrawn consent with a new time each night. No copy may be stored, or it
// would become the original if that is retracted.
func (s *syncTarget) ignoredResends(t *testing.T) {
	s.writeEach(t, yesOn("kai", "forms/1", 90), withdrawalOn("kai", 40))
	for days := 9; days > 0; days -= 3 {
		s.writeEach(t, yesOn("kai", "forms/1", days))
		s.importRow(t, false, yesOn("kai", "forms/1", days-1))
	}

	history := s.history(t, "kai")
	if len(history) != 2 {
		t.Errorf("history = %v, want only the consent and the withdrawal", history)
	}
	s.writeEach(t, retraction("kai", history[0]))
	s.want(t, "kai", "ads", false)

	const restricted = consentv1.EventKind_EVENT_KIND_RESTRICTED
	lift := func(days int) *consentv1.Event {
		return provenOn("lea", consentv1.EventKind_EVENT_KIND_UNRESTRICTED, "tickets/1", days)
	}
	s.writeEach(t, yesOn("lea", "forms/1", 90), provenOn("lea", restricted, "", 10), lift(9),
		provenOn("lea", restricted, "", 8), lift(1))
	s.writeEach(t, retraction("lea", s.history(t, "lea")[2]))
	s.want(t, "lea", "ads", false)
}
