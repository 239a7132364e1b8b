package server

import (
	"encoding/binary"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"
	"uuid"

	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/internal/test/testtcf"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"
)

const syncPolicy = `
tcf: {publisher: true}
channels: {mail: email}
purposes:
  ads: {profiling_for_marketing: true, bases: [consent], tcf: [1, 3, 4]}
  newsletter: {direct_marketing: true, bases: [consent], channels: {mail: , post: %s}}
  statistics: {direct_marketing: false, bases: [consent]}
  orders: {direct_marketing: false, bases: [contract], necessary_for_contract: true}
`

const (
	syncDay = 24 * time.Hour

	endedReference = consentv1.IgnoredCause_IGNORED_CAUSE_ENDED_REFERENCE
	missingTime    = consentv1.IgnoredCause_IGNORED_CAUSE_MISSING_TIME
)

// syncTarget is a cluster into which other systems sync. Writes rotate among its replicas, so they
// may reach one that lacks the previous write.
type syncTarget struct {
	replicas []*replica
	calls    int
}

func (s *syncTarget) next() *replica {
	s.calls++
	return s.replicas[s.calls%len(s.replicas)]
}

func (s *syncTarget) send(
	t *testing.T, request *consentv1.WriteEventsRequest,
) *consentv1.WriteEventsResponse {
	t.Helper()
	return must[*consentv1.WriteEventsResponse](t)(
		s.next().records.WriteEvents(background(t), request))
}

// writeEach writes each event in its own request, and returns the last response.
func (s *syncTarget) writeEach(
	t *testing.T, list ...*consentv1.Event,
) (reply *consentv1.WriteEventsResponse) {
	t.Helper()
	for _, e := range list {
		reply = s.send(t, events(e))
	}
	return reply
}

func (s *syncTarget) want(t *testing.T, subject, permission string, isAllowed bool) {
	t.Helper()
	reply := must[*consentv1.CheckResponse](t)(s.replicas[0].permissions.Check(background(t),
		&consentv1.CheckRequest{
			Subject: subject, Permissions: []string{permission}, Consistency: fullyConsistent,
		}))
	if answer := reply.GetResults()[0].GetAnswer(); answer.GetAllowed() != isAllowed {
		t.Errorf("Check(%s, %s) = %v, want allowed: %t", subject, permission, answer, isAllowed)
	}
}

// history returns a subject's events, including those of the last write.
func (s *syncTarget) history(t *testing.T, subject string) []*consentv1.RecordedEvent {
	t.Helper()
	return must[*consentv1.ListEventsResponse](t)(s.replicas[0].records.ListEvents(background(t),
		&consentv1.ListEventsRequest{Subject: subject, Consistency: fullyConsistent})).GetEvents()
}

func (s *syncTarget) retractLast(t *testing.T, subject string) {
	t.Helper()
	history := s.history(t, subject)
	s.writeEach(t, retraction(subject, history[len(history)-1]))
}

// importRow imports events as one row, and returns its result.
func (s *syncTarget) importRow(
	t *testing.T, isLive bool, list ...*consentv1.Event,
) *consentv1.ImportRowResult {
	t.Helper()
	rows := importRows(1, 1, func(int) *consentv1.Event { return nil })
	rows.GetRows().GetRows()[0].Events = list
	replies, err := importAll(t, &s.next().rig, importStart(&consentv1.Import{Live: isLive}), rows)
	if err != nil {
		t.Fatal(err)
	}
	return replies[0].GetResults()[0]
}

// yesOn returns a consent to ads that is the given number of days old. With 0, it has no time.
func yesOn(subject, reference string, days int) *consentv1.Event {
	e := noOn(subject, consentv1.EventKind_EVENT_KIND_GRANTED, days, "ads")
	e.Evidence = &consentv1.Evidence{
		NoticeVersion: 1, Method: consentv1.Method_METHOD_WEB_FORM, Source: "settings",
		Reference: reference,
	}
	return e
}

func noOn(
	subject string, kind consentv1.EventKind, days int, permissions ...string,
) *consentv1.Event {
	e := eventOf(subject, kind, permissions...)
	if days > 0 {
		at := testtcf.Day(time.Now()).AddDate(0, 0, -days).Add(10 * time.Hour)
		e.OccurredAt = timestamppb.New(at)
	}
	return e
}

func withdrawalOn(subject string, days int) *consentv1.Event {
	return noOn(subject, consentv1.EventKind_EVENT_KIND_WITHDRAWN, days, "ads")
}

// withRequestID returns a request whose id has the given age.
func withRequestID(age time.Duration, list ...*consentv1.Event) *consentv1.WriteEventsRequest {
	id := uuid.NewV7()
	at := uint64(time.Now().Add(-age).UnixMilli())
	binary.BigEndian.PutUint64(id[:], at<<16|uint64(binary.BigEndian.Uint16(id[6:])))
	return &consentv1.WriteEventsRequest{RequestId: id.String(), Events: list}
}

func wantIgnored(t *testing.T, got []*consentv1.IgnoredConsent, want ...consentv1.IgnoredCause) {
	t.Helper()
	hasCause := func(ignored *consentv1.IgnoredConsent, cause consentv1.IgnoredCause) bool {
		return ignored.GetCause() == cause && ignored.GetMessage() != ""
	}
	if !slices.EqualFunc(got, want, hasCause) {
		t.Errorf("IgnoredConsents = %v, want the causes %v", got, want)
	}
}

func TestSyncsUndoNoOptOut(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	leader, followers := startCluster(t)
	leader.put(t, fmt.Sprintf(syncPolicy, ", email: "))
	leader.put(t, fmt.Sprintf(syncPolicy, ""))
	s := &syncTarget{replicas: append(followers, leader)}

	t.Run("ended reference", s.endedReferences)
	t.Run("ended reference in other histories", s.endedReferencesElsewhere)
	t.Run("new reference", s.newReferences)
	t.Run("consent without a time", s.consentsWithoutTime)
	t.Run("revocation", s.bareRevocations)
	t.Run("retracted opt-out", s.retractedOptOuts)
	t.Run("date", s.dates)
	t.Run("old sale", s.oldSales)
	t.Run("renamed channel", s.renamedChannels)
	t.Run("signal", s.signals)
	t.Run("address", s.addresses)
	t.Run("retry", s.retries)
}

func (s *syncTarget) endedReferences(t *testing.T) {
	profiling := noOn("", consentv1.EventKind_EVENT_KIND_OBJECTED, 60)
	profiling.Objection = consentv1.ObjectionKind_OBJECTION_KIND_PROFILING

	for name, optOut := range map[string]*consentv1.Event{
		"withdrawal":   withdrawalOn("", 60),
		"objection":    noOn("", consentv1.EventKind_EVENT_KIND_OBJECTED, 60),
		"profiling":    profiling,
		"suppression":  noOn("", consentv1.EventKind_EVENT_KIND_SUPPRESSED, 60),
		"erasure":      noOn("", consentv1.EventKind_EVENT_KIND_ERASED, 60),
		"invalidation": noOn("", consentv1.EventKind_EVENT_KIND_INVALIDATED, 60),
	} {
		t.Run(name, func(t *testing.T) {
			optOut.Subject = name
			s.writeEach(t, yesOn(name, "forms/1", 90), optOut)

			preview := events(yesOn(name, "forms/1", 30))
			preview.ValidateOnly = true
			for _, request := range []*consentv1.WriteEventsRequest{
				preview, events(yesOn(name, "forms/1", 30)), events(yesOn(name, "forms/1", 0)),
				withRequestID(0, yesOn(name, "forms/1", 0)),
			} {
				wantIgnored(t, s.send(t, request).GetIgnoredConsents(), endedReference)
			}
			streamed := s.importRow(t, true, yesOn(name, "forms/1", 20))
			wantIgnored(t, streamed.GetIgnoredConsents(), endedReference)
			s.want(t, name, "ads", false)

			// A file's importer may read only the row's status.
			row := s.importRow(t, false, yesOn(name, "forms/1", 15))
			wantIgnored(t, row.GetIgnoredConsents(), endedReference)
			wantError(t, status.ErrorProto(row.GetStatus()), codes.FailedPrecondition, "NO_EFFECT")

			// The original is merely overridden, and only a file may share a reference.
			wantIgnored(t, s.writeEach(t, yesOn(name, "forms/1", 90)).GetIgnoredConsents())
			shared := yesOn(name, "forms/1", 12)
			shared.Evidence.SharedReference = new(true)
			wantIgnored(t, s.writeEach(t, shared).GetIgnoredConsents(), endedReference)
			wantIgnored(t, s.importRow(t, true, shared).GetIgnoredConsents(), endedReference)
			s.want(t, name, "ads", false)

			shared.OccurredAt = ago(10 * syncDay)
			wantIgnored(t, s.importRow(t, false, shared).GetIgnoredConsents())
			s.want(t, name, "ads", true)
		})
	}
}

func (s *syncTarget) endedReferencesElsewhere(t *testing.T) {
	s.writeEach(t, linkOf("ben", "ben-2"), yesOn("ben", "forms/1", 90), withdrawalOn("ben", 60))
	s.want(t, "ben", "ads", false)
	reply := s.replicas[0].write(t, yesOn("ben-2", "forms/1", 30))
	wantIgnored(t, reply.GetIgnoredConsents(), endedReference)
	s.want(t, "ben-2", "ads", false)

	reply = s.send(t, events(
		yesOn("batch", "forms/1", 30), withdrawalOn("batch", 60), yesOn("batch", "forms/1", 90)))
	wantIgnored(t, reply.GetIgnoredConsents(), endedReference)
	s.want(t, "batch", "ads", false)

	// The record keeps the hashes of only the latest references.
	var regular []*consentv1.Event
	for days := 400; days > 100; days -= 2 {
		regular = append(regular,
			yesOn("regular", fmt.Sprint("forms/", days), days), withdrawalOn("regular", days-1))
	}
	s.send(t, events(regular...))
	reply = s.writeEach(t, yesOn("regular", "forms/400", 30))
	wantIgnored(t, reply.GetIgnoredConsents(), endedReference)
	s.want(t, "regular", "ads", false)

	wantIgnored(t, s.writeEach(t, yesOn("regular", "forms/new", 20)).GetIgnoredConsents())
	s.want(t, "regular", "ads", true)
}

// newReferences consents again with a reference that has the hash of the ended one.
func (s *syncTarget) newReferences(t *testing.T) {
	hashOf := func(reference string) uint16 {
		return rules.SubmissionHash(&event.Event{
			Kind: event.Granted, Evidence: event.Evidence{Reference: reference},
		})
	}
	n := 2
	for hashOf(fmt.Sprint("forms/", n)) != hashOf("forms/1") {
		n++
	}

	reply := s.writeEach(t, yesOn("carla", "forms/1", 90), withdrawalOn("carla", 60),
		yesOn("carla", fmt.Sprint("forms/", n), 30))
	wantIgnored(t, reply.GetIgnoredConsents())
	s.want(t, "carla", "ads", true)
}

func (s *syncTarget) consentsWithoutTime(t *testing.T) {
	s.writeEach(t, withdrawalOn("dora", 0))
	delayed := withRequestID(time.Minute, yesOn("dora", "forms/1", 0))
	s.send(t, delayed)
	wantIgnored(t, s.writeEach(t, yesOn("dora", "forms/2", 0)).GetIgnoredConsents(), missingTime)
	s.want(t, "dora", "ads", false)

	// The remedy works.
	dated := yesOn("dora", "forms/2", 0)
	dated.OccurredAt = ago(-time.Second)
	wantIgnored(t, s.writeEach(t, dated).GetIgnoredConsents())
	s.want(t, "dora", "ads", true)

	// Neither an invalidation nor an objection to other uses is an opt-out from this one.
	marketing := noOn("emil", consentv1.EventKind_EVENT_KIND_OBJECTED, 5)
	marketing.Objection = consentv1.ObjectionKind_OBJECTION_KIND_MARKETING
	statistics := yesOn("emil", "forms/1", 0)
	statistics.Scope.Permissions = []string{"statistics"}
	reply := s.writeEach(t, marketing, noOn("emil", consentv1.EventKind_EVENT_KIND_INVALIDATED, 4),
		statistics)
	wantIgnored(t, reply.GetIgnoredConsents())
	s.want(t, "emil", "statistics", true)
	if got := s.history(t, "emil")[2].GetEvent(); got.GetUndated() {
		t.Errorf("recorded consent = %v, want it dated", got)
	}
}

func (s *syncTarget) bareRevocations(t *testing.T) {
	for _, kind := range []consentv1.EventKind{
		consentv1.EventKind_EVENT_KIND_OBJECTION_LIFTED,
		consentv1.EventKind_EVENT_KIND_UNSUPPRESSED,
		consentv1.EventKind_EVENT_KIND_UNRESTRICTED,
		consentv1.EventKind_EVENT_KIND_GROUNDS_RECORDED,
	} {
		bare := &consentv1.Event{Subject: "frieda", Kind: kind}
		stamped, dated, proven := proto.CloneOf(bare), proto.CloneOf(bare), proto.CloneOf(bare)
		stamped.OccurredAt, stamped.Stamped = ago(0), true
		dated.OccurredAt = ago(0)
		proven.Evidence = &consentv1.Evidence{Reference: "tickets/1"}

		for _, e := range []*consentv1.Event{bare, stamped} {
			_, err := s.next().records.WriteEvents(background(t), withRequestID(0, e))
			wantViolation(t, err, "events[0].evidence.reference")
		}
		s.writeEach(t, dated, proven)

		// A file may be an exported history.
		stamped.OccurredAt = ago(time.Hour)
		for _, isLive := range []bool{false, true} {
			if got := s.importRow(t, isLive, stamped).GetStatus(); (got != nil) != isLive {
				t.Errorf("status of a stamped %v with live: %t = %v, want an error only if live",
					kind, isLive, got)
			}
		}
	}
}

func (s *syncTarget) retractedOptOuts(t *testing.T) {
	s.writeEach(t, yesOn("gert", "forms/1", 9), withdrawalOn("gert", 6))
	s.retractLast(t, "gert")
	if got := s.importRow(t, false, withdrawalOn("gert", 6)); len(got.GetStillRetracted()) != 1 {
		t.Errorf("result of a file's row = %v, want it still retracted", got)
	}
	s.want(t, "gert", "ads", true)

	// The opt-out applies again however often it is retracted, and is stored once each time.
	for range 3 {
		length := len(s.history(t, "gert"))
		for range 2 {
			if got := s.writeEach(t, withdrawalOn("gert", 6)); len(got.GetStillRetracted()) > 0 {
				t.Errorf("WriteEvents() = %v, want nothing still retracted", got)
			}
		}
		s.want(t, "gert", "ads", false)

		history := s.history(t, "gert")
		if len(history) != length+1 {
			t.Fatalf("history = %v, want %d events", history, length+1)
		}
		isInEffect := func(e *consentv1.RecordedEvent) bool {
			return e.GetEvent().GetKind() == consentv1.EventKind_EVENT_KIND_WITHDRAWN &&
				e.GetRetractedAt() == nil
		}
		s.writeEach(t, retraction("gert", history[slices.IndexFunc(history, isInEffect)]))
	}

	s.importRow(t, true, withdrawalOn("gert", 6))
	s.want(t, "gert", "ads", false)
	s.writeEach(t, yesOn("gert", "forms/2", 3), withdrawalOn("gert", 6))
	s.want(t, "gert", "ads", true)
}

func (s *syncTarget) dates(t *testing.T) {
	atMidnight := func(subject string) *consentv1.Event {
		e := withdrawalOn(subject, 3)
		return occurred(e, testtcf.Day(e.GetOccurredAt().AsTime()))
	}
	s.writeEach(t, yesOn("same-day", "forms/1", 3), atMidnight("same-day"),
		yesOn("next-day", "forms/1", 2), atMidnight("next-day"), yesOn("streamed", "forms/1", 3))
	s.importRow(t, true, atMidnight("streamed"))
	s.want(t, "same-day", "ads", false)
	s.want(t, "next-day", "ads", true)
	s.want(t, "streamed", "ads", false)

	// A consent of 13 months isn't from a TC string, so it overrides Global Privacy Control.
	long := yesOn("hanna", "forms/1", 2)
	long.Terms = &consentv1.GrantTerms{
		ExpiresAt: timestamppb.New(long.GetOccurredAt().AsTime().AddDate(0, 13, 0)),
	}
	banner{s.next(), t}.signal("hanna", gpc, time.Now().Add(-5*syncDay))
	s.writeEach(t, long)
	s.want(t, "hanna", "ads", true)
}

func (s *syncTarget) oldSales(t *testing.T) {
	order := func(reference string, age time.Duration) *consentv1.Event {
		return &consentv1.Event{
			Subject: "ida", Kind: consentv1.EventKind_EVENT_KIND_ATTRIBUTES_SET,
			Evidence: &consentv1.Evidence{Source: "crm", Reference: reference},
			Attributes: &consentv1.Attributes{
				ContractActive: new(true),
				LastSale:       new(time.Now().UTC().Add(-age).Format(time.DateOnly)),
			},
		}
	}
	s.writeEach(t, noOn("ida", consentv1.EventKind_EVENT_KIND_ERASED, 0),
		order("orders/1", 700*syncDay))
	s.want(t, "ida", "orders", false)
	s.writeEach(t, order("orders/2", 0))
	s.want(t, "ida", "orders", true)
}

func (s *syncTarget) renamedChannels(t *testing.T) {
	both := yesOn("jan", "forms/1", 3)
	both.Scope.Permissions = []string{"newsletter/mail", "newsletter/post"}
	s.writeEach(t, both,
		noOn("jan", consentv1.EventKind_EVENT_KIND_WITHDRAWN, 0, "newsletter/email"))
	s.want(t, "jan", "newsletter/mail", false)
	s.want(t, "jan", "newsletter/post", true)
}

func (s *syncTarget) signals(t *testing.T) {
	b := banner{s.next(), t}
	day := testtcf.Day(time.Now()).AddDate(0, 0, -4)
	accept := func(at time.Time) *consentv1.Signals {
		choice := testtcf.AcceptAll(at)
		choice.PublisherPurposes = []int{1, 3, 4}
		return &consentv1.Signals{TcString: choice.String()}
	}

	b.signal("kai", accept(day), day.Add(9*time.Hour))
	s.writeEach(t, noOn("kai", consentv1.EventKind_EVENT_KIND_ERASED, 4))
	reply := b.signal("kai", accept(day), day.Add(11*time.Hour))
	wantIgnored(t, reply.GetIgnoredConsents(), endedReference)
	s.want(t, "kai", "ads", false)
	b.signal("kai", accept(day.Add(syncDay)), day.Add(syncDay+9*time.Hour))
	s.want(t, "kai", "ads", true)

	// Zeros are a refusal only after a consent.
	zeros := testtcf.AcceptAll(day.Add(2 * syncDay))
	zeros.HasEmptyPublisher = true
	request := &consentv1.RecordSignalRequest{
		Subject: "lea", Signals: &consentv1.Signals{TcString: zeros.String()},
	}
	_, err := b.records.RecordSignal(background(t), request)
	wantError(t, err, codes.InvalidArgument, "INVALID_ARGUMENT")
	if got := b.signal("kai", request.GetSignals(), time.Time{}); len(got.GetIgnoredSignals()) > 0 {
		t.Errorf("RecordSignal() = %v, want no ignored signal", got)
	}
	s.want(t, "kai", "ads", false)

	// A consent from between two signals arrives late.
	clickedAt := b.signal("mia", gpc, time.Time{}).GetStamp().AsTime().Add(time.Millisecond)
	b.signal("mia", gpc, time.Time{})
	s.writeEach(t, occurred(yesOn("mia", "clicks/1", 0), clickedAt))
	s.want(t, "mia", "ads", false)
}

// addresses sends a consent and an opt-out with the person's address through each entrance.
func (s *syncTarget) addresses(t *testing.T) {
	for name, send := range map[string]func(yes, no *consentv1.Event) (isRejected bool){
		"write": func(yes, no *consentv1.Event) bool {
			_, err := s.next().records.WriteEvents(background(t), events(yes, no))
			return err != nil
		},
		"file": func(yes, no *consentv1.Event) bool {
			return s.importRow(t, false, yes, no).GetStatus() != nil
		},
		"stream": func(yes, no *consentv1.Event) bool {
			return s.importRow(t, true, yes, no).GetStatus() != nil
		},
	} {
		subject := name + "@example.com"
		yes, no := yesOn(subject, "forms/"+subject, 5), withdrawalOn(subject, 3)
		no.Evidence = yes.GetEvidence()
		if !send(yes, no) {
			t.Errorf("%s: a consent with the address was accepted, want it rejected", name)
		}

		history := s.history(t, subject)
		if len(history) != 1 || strings.Contains(history[0].String(), subject) {
			t.Errorf("%s: history = %v, want only the opt-out, without the address", name, history)
		}
	}
}

func (s *syncTarget) retries(t *testing.T) {
	wantRetry := func(request *consentv1.WriteEventsRequest, first string) {
		t.Helper()
		for range s.replicas {
			if got := s.send(t, request).GetRevision(); got != first {
				t.Errorf("revision of the retry = %s, want %s", got, first)
			}
		}
	}

	// One person has opted out before the first attempt, and another between the attempts.
	s.writeEach(t, yesOn("nina", "forms/1", 9), withdrawalOn("nina", 6))
	s.writeEach(t, yesOn("olga", "forms/1", 9))
	request := withRequestID(0, yesOn("nina", "forms/1", 3), yesOn("olga", "forms/1", 3))
	first := s.send(t, request).GetRevision()
	s.writeEach(t, withdrawalOn("olga", 0))
	wantRetry(request, first)
	s.writeEach(t, noOn("nina", consentv1.EventKind_EVENT_KIND_ERASED, 0))
	wantRetry(request, first)

	request.Events[1].Evidence.Source = "crm"
	_, err := s.next().records.WriteEvents(background(t), request)
	if errorReason(err) != "REQUEST_ID_REUSED" {
		t.Errorf("WriteEvents() with other events = %v, want REQUEST_ID_REUSED", err)
	}

	// A retry doesn't undo a retraction.
	request = withRequestID(0, withdrawalOn("paul", 3))
	first = s.send(t, request).GetRevision()
	s.retractLast(t, "paul")
	wantRetry(request, first)
}
