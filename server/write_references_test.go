package server

import (
	"fmt"
	"testing"
	"time"

	"github.com/consentd/consentd/internal/test/testlong"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"google.golang.org/protobuf/proto"
)

const replayPolicy = `
channels: {mail: email}
purposes:
  ads: {profiling_for_marketing: true, gpc: objection, bases: [consent]}
  digest: {direct_marketing: true, double_opt_in: true, bases: [consent], channels: {email: }}
  newsletter: {direct_marketing: true, bases: [consent], channels: {%s: }}
  offers:
    direct_marketing: true
    bases: [legitimate_interest]
    assessment: wiki/1
    notice_at_collection: true
  research:
    direct_marketing: false
    bases: [legitimate_interest]
    assessment: wiki/2
    overriding_grounds: safety studies
    notice_at_collection: true
`

func TestResentReferences(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	leader, followers := startCluster(t)
	leader.put(t, fmt.Sprintf(replayPolicy, "email"))
	s := &syncTarget{replicas: append(followers, leader)}

	t.Run("revocation", s.resentRevocations)
	t.Run("confirmation", s.resentConfirmations)
	t.Run("link in the same write", s.linksInWrite)
	t.Run("erasure in the same message", s.erasureInMessage)
	t.Run("request id instead of a time", s.requestIDInsteadOfTime)
	t.Run("retry of a repeated signal", s.repeatedSignalRetry)
	t.Run("renamed channel", func(t *testing.T) {
		s.formerNames(t, func() { leader.put(t, fmt.Sprintf(replayPolicy, "mail")) })
	})
}

// provenOn returns an event with a reference that is the given number of days old.
func provenOn(
	subject string, kind consentv1.EventKind, reference string, days int, permissions ...string,
) *consentv1.Event {
	e := noOn(subject, kind, days, permissions...)
	if len(permissions) == 0 {
		e.Scope = nil
	}
	e.Evidence = yesOn(subject, reference, days).GetEvidence()
	return e
}

func (s *syncTarget) resentRevocations(t *testing.T) {
	const objected = consentv1.EventKind_EVENT_KIND_OBJECTED
	for _, tt := range []struct {
		blocks, lifts consentv1.EventKind
		permission    string
	}{
		{objected, consentv1.EventKind_EVENT_KIND_OBJECTION_LIFTED, "offers"},
		{objected, consentv1.EventKind_EVENT_KIND_GROUNDS_RECORDED, "research"},
		{
			consentv1.EventKind_EVENT_KIND_SUPPRESSED,
			consentv1.EventKind_EVENT_KIND_UNSUPPRESSED, "offers",
		},
		{
			consentv1.EventKind_EVENT_KIND_RESTRICTED,
			consentv1.EventKind_EVENT_KIND_UNRESTRICTED, "offers",
		},
	} {
		lift := func(subject, reference string, days int) *consentv1.Event {
			if tt.blocks == objected {
				return provenOn(subject, tt.lifts, reference, days, tt.permission)
			}
			return provenOn(subject, tt.lifts, reference, days)
		}
		history := func(subject string) []*consentv1.Event {
			return []*consentv1.Event{
				noOn(subject, tt.blocks, 40), lift(subject, "tickets/1", 30),
				noOn(subject, tt.blocks, 20), lift(subject, "tickets/1", 10),
			}
		}

		id := tt.lifts.String()
		wantIgnored(t, s.writeEach(t, history(id)...).GetIgnoredConsents(), endedReference)
		s.want(t, id, tt.permission, false)
		s.send(t, events(history(id+"-batch")...))
		s.want(t, id+"-batch", tt.permission, false)
		s.importRow(t, true, lift(id, "tickets/1", 9))
		s.want(t, id, tt.permission, false)

		// The original is no mistake, and a new reference is a new revocation.
		wantIgnored(t, s.writeEach(t, history(id)[1]).GetIgnoredConsents())
		reply := s.writeEach(t, lift(id, "tickets/2", 8))
		wantIgnored(t, reply.GetIgnoredConsents())
		s.want(t, id, tt.permission, true)
	}

	const lifted = consentv1.EventKind_EVENT_KIND_OBJECTION_LIFTED
	s.writeEach(t, provenOn("ute", lifted, "tickets/1", 30), noOn("ute", objected, 20))
	s.send(t, events(linkOf("ute-2", "ute"), provenOn("ute-2", lifted, "tickets/1", 10)))
	s.want(t, "ute-2", "offers", false)
}

func (s *syncTarget) resentConfirmations(t *testing.T) {
	const granted = consentv1.EventKind_EVENT_KIND_GRANTED
	const confirmed = consentv1.EventKind_EVENT_KIND_CONFIRMED
	const digest = "digest/email"
	for subject, references := range map[string][2]string{
		"own-reference":     {"clicks/1", "clicks/2"},
		"sign-up-reference": {"forms/1", "forms/2"},
	} {
		signUp := func(reference string, days int) *consentv1.Event {
			return provenOn(subject, granted, reference, days, digest)
		}
		confirm := func(reference string, days int) *consentv1.Event {
			return provenOn(subject, confirmed, reference, days, digest)
		}

		reply := s.writeEach(t, signUp("forms/1", 40), confirm(references[0], 39),
			noOn(subject, consentv1.EventKind_EVENT_KIND_WITHDRAWN, 30, digest),
			signUp("forms/2", 20), confirm(references[0], 10))
		wantIgnored(t, reply.GetIgnoredConsents(), endedReference)
		s.want(t, subject, digest, false)

		wantIgnored(t, s.writeEach(t, confirm(references[1], 9)).GetIgnoredConsents())
		s.want(t, subject, digest, true)
	}
}

func (s *syncTarget) linksInWrite(t *testing.T) {
	for _, id := range []string{"vera", "willi", "xenia"} {
		s.writeEach(t, yesOn(id, "forms/1", 30), withdrawalOn(id, 20))
	}

	// The opt-out is two links away.
	reply := s.send(t, events(
		yesOn("vera-3", "forms/1", 10), linkOf("vera-3", "vera-2"), linkOf("vera", "vera-2")))
	wantIgnored(t, reply.GetIgnoredConsents(), endedReference)
	s.want(t, "vera-3", "ads", false)

	reply = s.send(t, events(linkOf("willi-2", "willi"), yesOn("willi-2", "forms/2", 0)))
	wantIgnored(t, reply.GetIgnoredConsents(), missingTime)
	s.want(t, "willi-2", "ads", false)

	reply = s.send(t, events(linkOf("xenia-2", "xenia"), yesOn("xenia-2", "forms/2", 10)))
	wantIgnored(t, reply.GetIgnoredConsents())
	s.want(t, "xenia-2", "ads", true)

	s.send(t, events(yesOn("yan", "forms/1", 30), withdrawalOn("yan", 20),
		linkOf("yan-2", "yan"), yesOn("yan-2", "forms/1", 10)))
	s.want(t, "yan-2", "ads", false)
}

// erasureInMessage relies on a stream writing the erasures of a message last.
func (s *syncTarget) erasureInMessage(t *testing.T) {
	s.writeEach(t, yesOn("finn", "forms/1", 30))
	list := []*consentv1.Event{
		noOn("finn", consentv1.EventKind_EVENT_KIND_ERASED, 20), yesOn("finn", "forms/1", 10),
	}
	rows := importRows(1, len(list), func(int) *consentv1.Event { return nil })
	for i, row := range rows.GetRows().GetRows() {
		row.Events = list[i : i+1]
	}

	start := importStart(&consentv1.Import{Live: true})
	if _, err := importAll(t, &s.next().rig, start, rows); err != nil {
		t.Fatal(err)
	}
	s.want(t, "finn", "ads", false)
}

func (s *syncTarget) requestIDInsteadOfTime(t *testing.T) {
	s.writeEach(t, withdrawalOn("zoe", 2))
	banner{s.next(), t}.send(yesOn("zoe", "forms/1", 0))
	reply := s.send(t, withRequestID(0, yesOn("zoe", "forms/1", 0)))
	wantIgnored(t, reply.GetIgnoredConsents(), missingTime)
	s.want(t, "zoe", "ads", false)

	// A new sign-up that awaits its confirmation isn't ignored, however often it is sent.
	const digest = "digest/email"
	s.writeEach(t, noOn("zoe", consentv1.EventKind_EVENT_KIND_WITHDRAWN, 2, digest))
	signUp := provenOn("zoe", consentv1.EventKind_EVENT_KIND_GRANTED, "forms/2", 0, digest)
	for _, age := range []time.Duration{time.Second, 0} {
		wantIgnored(t, s.send(t, withRequestID(age, signUp)).GetIgnoredConsents())
	}
}

func (s *syncTarget) repeatedSignalRetry(t *testing.T) {
	b := banner{s.next(), t}
	send := func(request *consentv1.RecordSignalRequest) error {
		reply, err := b.records.RecordSignal(background(t), request)
		if err == nil {
			b.waitPast(reply.GetStamp())
		}
		return err
	}

	b.signal("abe", gpc, time.Time{})
	repeat := &consentv1.RecordSignalRequest{
		Subject: "abe", Signals: gpc, RequestId: withRequestID(0).GetRequestId(),
	}
	if err := send(repeat); err != nil {
		t.Fatal(err)
	}
	b.send(occurred(yesOn("abe", "forms/1", 0), time.Now()))
	if err := send(repeat); err != nil {
		t.Errorf("RecordSignal() of the retry = %v, want no error", err)
	}
	s.want(t, "abe", "ads", true)

	other := proto.CloneOf(repeat)
	other.Subject = "bea"
	if err := send(other); errorReason(err) != "REQUEST_ID_REUSED" {
		t.Errorf("RecordSignal() for another person = %v, want REQUEST_ID_REUSED", err)
	}
}

func (s *syncTarget) formerNames(t *testing.T, rename func()) {
	t.Helper()
	const granted = consentv1.EventKind_EVENT_KIND_GRANTED
	const former, current = "newsletter/email", "newsletter/mail"
	optOuts := []*consentv1.Event{
		noOn("cem", consentv1.EventKind_EVENT_KIND_WITHDRAWN, 20, former),
		noOn("dana", consentv1.EventKind_EVENT_KIND_SUPPRESSED, 20),
		noOn("eli", consentv1.EventKind_EVENT_KIND_ERASED, 20),
	}
	for _, optOut := range optOuts {
		s.writeEach(t, provenOn(optOut.GetSubject(), granted, "forms/1", 30, former), optOut)
	}
	rename()

	for _, optOut := range optOuts {
		id := optOut.GetSubject()
		for _, days := range []int{10, 0} {
			reply := s.writeEach(t, provenOn(id, granted, "forms/1", days, current))
			wantIgnored(t, reply.GetIgnoredConsents(), endedReference)
			s.want(t, id, current, false)
		}

		reply := s.writeEach(t, provenOn(id, granted, "forms/2", 0, current))
		if len(reply.GetIgnoredConsents()) != 1 {
			t.Errorf("IgnoredConsents of %s = %v, want one", id, reply.GetIgnoredConsents())
		}
		s.want(t, id, current, false)

		reply = s.writeEach(t, provenOn(id, granted, "forms/3", 5, current))
		wantIgnored(t, reply.GetIgnoredConsents())
		s.want(t, id, current, true)
	}
}
