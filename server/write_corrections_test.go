package server

import (
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/consentd/consentd/internal/api/apierrors"
	"github.com/consentd/consentd/internal/test/testlong"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/server/internal/rpcerror"
	"google.golang.org/grpc/codes"
)

const correctionPolicy = `
channels: {weekly: email, daily: email}
purposes:
  ads: {profiling_for_marketing: true, gpc: objection, bases: [consent]}
  news: {direct_marketing: true, bases: [consent], channels: {weekly: %s}}
  suggestions:
    profiling_for_marketing: true
    bases: [legitimate_interest]
    assessment: wiki/1
    notice_at_collection: true
`

func TestWritesDenyOnlyWhomTheyShould(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	leader, followers := startCluster(t)
	leader.put(t, fmt.Sprintf(correctionPolicy, ", daily: "))
	s := &syncTarget{replicas: append(followers, leader)}

	t.Run("removed channel", func(t *testing.T) {
		s.removedChannel(t, func() { leader.put(t, fmt.Sprintf(correctionPolicy, "")) })
	})
	t.Run("fast phone", s.fastPhones)
	t.Run("other opt-out of a fast phone", s.otherOptOutOfFastPhone)
	t.Run("slow clock within a write", s.slowClockWithinWrite)
	t.Run("retracted erasure", s.retractedErasures)
	t.Run("rejected refusal", s.rejectedRefusal)
	t.Run("rejected signal", s.rejectedSignal)
	t.Run("parallel signals", s.parallelSignals)
}

func attributesOn(subject string, days int, attributes *consentv1.Attributes) *consentv1.Event {
	e := provenOn(subject, consentv1.EventKind_EVENT_KIND_ATTRIBUTES_SET, "", days)
	e.Attributes = attributes
	return e
}

func bornYearsAgo(years int) *consentv1.Attributes {
	born := time.Now().AddDate(-years, 0, 0).Format(time.DateOnly)
	return &consentv1.Attributes{BirthDate: &born}
}

func (s *syncTarget) removedChannel(t *testing.T, remove func()) {
	t.Helper()
	optOut := func(subject string, days int) *consentv1.Event {
		return noOn(subject, withdrawnKind, days, "news/daily")
	}
	for _, subject := range []string{"resent", "late", "clicked"} {
		s.writeEach(t, provenOn(subject, grantedKind, "forms/1", 30, "news/weekly", "news/daily"))
	}
	s.writeEach(t, optOut("resent", 10))
	remove()

	s.writeEach(t, optOut("resent", 10), optOut("late", 10), optOut("clicked", 0))
	s.importRow(t, true, optOut("resent", 10))
	s.importRow(t, false, optOut("resent", 10))

	s.want(t, "resent", "news/weekly", true)
	s.want(t, "late", "news/weekly", true)
	s.want(t, "clicked", "news/weekly", false)
}

// fastPhones sends two choices from a fast clock, and then resends them as a sync would.
func (s *syncTarget) fastPhones(t *testing.T) {
	const lead = 30 * time.Second

	for subject, endsWithConsent := range map[string]bool{"off-on": true, "on-off": false} {
		choices := []*consentv1.Event{yesOn(subject, "app/1", 0), withdrawalOn(subject, 0)}
		if endsWithConsent {
			choices[0], choices[1] = choices[1], choices[0]
		}

		b := banner{s.next(), t}
		for _, e := range choices {
			b.send(occurred(e, time.Now().Add(lead)))
		}
		s.want(t, subject, "ads", endsWithConsent)

		for _, e := range []*consentv1.Event{choices[0], choices[1], choices[0]} {
			b.send(e)
			s.want(t, subject, "ads", endsWithConsent)
		}

		// A sync may call the same opt-out by another name.
		for _, e := range choices {
			if e.GetKind() == withdrawnKind {
				e.Kind = consentv1.EventKind_EVENT_KIND_REFUSED
			}
		}
		s.send(t, events(choices...))
		s.want(t, subject, "ads", endsWithConsent)
	}
}

// otherOptOutOfFastPhone sends an objection with the time of an earlier withdrawal. It is no
// resend.
func (s *syncTarget) otherOptOutOfFastPhone(t *testing.T) {
	b, at := banner{s.next(), t}, time.Now().Add(30*time.Second)
	b.send(occurred(noOn("olga", withdrawnKind, 0, "news/weekly"), at))
	b.send(occurred(yesOn("olga", "app/1", 0), at.Add(time.Minute)))
	b.send(occurred(noOn("olga", consentv1.EventKind_EVENT_KIND_OBJECTED, 0, "ads"), at))
	s.want(t, "olga", "ads", false)
}

// slowClockWithinWrite sends a consent without a time, and then an opt-out from a slow clock.
func (s *syncTarget) slowClockWithinWrite(t *testing.T) {
	const erased = consentv1.EventKind_EVENT_KIND_ERASED
	for _, kind := range []consentv1.EventKind{withdrawnKind, erased} {
		subject := kind.String()
		optOut := occurred(noOn(subject, kind, 0), time.Now().Add(-2*time.Second))
		s.send(t, withRequestID(0, yesOn(subject, "forms/1", 0), optOut))
		s.want(t, subject, "ads", false)

		subject += "-linked"
		optOut.Subject = subject
		s.send(t, withRequestID(0,
			yesOn(subject, "forms/1", 0), linkOf(subject, subject+"-2"), optOut))
		s.want(t, subject, "ads", false)

		subject += "-and-unlinked"
		optOut.Subject = subject
		unlink := provenOn(subject, consentv1.EventKind_EVENT_KIND_UNLINKED, "", 0)
		s.writeEach(t, linkOf(subject, subject+"-2"))
		s.send(t, withRequestID(0, yesOn(subject+"-2", "forms/1", 0), optOut, unlink))
		s.want(t, subject+"-2", "ads", false)

		// Another person's event doesn't change the order of a write.
		subject += "-again"
		s.send(t, withRequestID(0, yesOn("stranger", subject, 0),
			occurred(noOn(subject, kind, 0), time.Now().Add(-2*time.Minute)),
			occurred(yesOn(subject, "forms/1", 0), time.Now().Add(-time.Minute))))
		s.want(t, subject, "ads", true)
	}
}

func (s *syncTarget) retractedErasures(t *testing.T) {
	s.writeEach(t, attributesOn("child", 9, bornYearsAgo(10)),
		attributesOn("adult", 9, bornYearsAgo(40)), yesOn("no-birth-date", "forms/1", 9),
		attributesOn("pupil", 9, bornYearsAgo(10)), linkOf("pupil", "tablet"))

	for _, subject := range []string{"child", "adult", "no-birth-date", "tablet"} {
		s.writeEach(t, noOn(subject, consentv1.EventKind_EVENT_KIND_ERASED, 0))
		s.retractLast(t, subject)
	}
	s.want(t, "child", "suggestions", false)
	s.want(t, "pupil", "suggestions", false)
	s.want(t, "adult", "suggestions", true)
	s.want(t, "no-birth-date", "suggestions", true)

	s.writeEach(t, attributesOn("child", 0, bornYearsAgo(30)))
	s.want(t, "child", "suggestions", true)
}

func (s *syncTarget) rejectedRefusal(t *testing.T) {
	guardian := func(days int, isAuthorised bool) *consentv1.Event {
		return attributesOn("lena", days, &consentv1.Attributes{GuardianAuthorised: &isAuthorised})
	}
	s.writeEach(t, attributesOn("lena", 9, bornYearsAgo(10)),
		provenOn("lena", grantedKind, "forms/1", 8, "news/weekly"), guardian(7, true))
	s.want(t, "lena", "news/weekly", true)

	// The birth date beside the refusal would allow more, so it is rejected with the write. Another
	// birth date could deny, so the error doesn't claim that nothing is lost.
	refusal := guardian(1, false)
	refusal.Attributes.BirthDate = bornYearsAgo(40).BirthDate
	_, err := s.next().records.WriteEvents(background(t), events(refusal, grant("ben", "adds")))

	wantError(t, err, codes.NotFound, "UNKNOWN_PERMISSION")
	if rpcerror.Metadata(err, apierrors.OptOutsRecordedKey) != "" {
		t.Errorf("error = %v, want it not to say that all opt-outs are recorded", err)
	}
	s.want(t, "lena", "news/weekly", false)
}

func wantOptOutsRecorded(t *testing.T, err error, code codes.Code, reason string) {
	t.Helper()
	wantError(t, err, code, reason)
	if rpcerror.Metadata(err, apierrors.OptOutsRecordedKey) == "" {
		t.Errorf("error = %v, want it to say that the opt-outs are recorded", err)
	}
}

func (s *syncTarget) rejectedSignal(t *testing.T) {
	s.writeEach(t, yesOn("mia", "forms/1", 9))
	request := &consentv1.RecordSignalRequest{
		Subject: "mia", Signals: gpc, RequestId: "view-17", ValidateOnly: true,
	}

	_, err := s.next().records.RecordSignal(background(t), request)
	wantViolation(t, err, "request_id")
	s.want(t, "mia", "ads", true)

	request.ValidateOnly = false
	_, err = s.next().records.RecordSignal(background(t), request)
	wantOptOutsRecorded(t, err, codes.InvalidArgument, "INVALID_ARGUMENT")
	s.want(t, "mia", "ads", false)
}

func (s *syncTarget) parallelSignals(t *testing.T) {
	request := &consentv1.RecordSignalRequest{Subject: "nora", Signals: gpc}
	for range 5 {
		banner{s.next(), t}.signal("nora", gpc, time.Time{})
	}
	before := len(s.history(t, "nora"))

	var tabs sync.WaitGroup
	for _, r := range s.replicas {
		tabs.Go(func() {
			for range 30 {
				if _, err := r.records.RecordSignal(background(t), request); err != nil {
					t.Error(err)
				}
			}
		})
	}
	tabs.Wait()

	if after := len(s.history(t, "nora")); after > 2*before {
		t.Errorf("the history grew from %d to %d events, want at most twice as many", before, after)
	}
	s.want(t, "nora", "ads", false)
}
