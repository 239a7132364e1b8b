package client

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/consentd/consentd/consent"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/server"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"
)

// moment returns the current time, after waiting long enough that subsequent events get a later
// timestamp.
func moment(t *testing.T) *timestamppb.Timestamp {
	t.Helper()
	now := time.Now().Truncate(time.Millisecond)
	awaitNil(t, func() error {
		if time.Since(now) < 2*time.Millisecond {
			return fmt.Errorf("clock has not advanced past %s", now)
		}
		return nil
	})
	return timestamppb.New(now)
}

// pastAnswer returns the explanation for the newsletter permission as of the given time.
func pastAnswer(
	t *testing.T, c *Client, q *consentv1.ExplainRequest, at *timestamppb.Timestamp,
) *consentv1.Explanation {
	t.Helper()
	q = proto.CloneOf(q)
	q.Permissions, q.At = []string{newsletter}, at
	reply, err := c.Explain(t.Context(), q)
	if err != nil {
		t.Fatal(err)
	}
	explanation := reply.GetExplanations()[0]
	answer := explanation.GetAnswer()
	if !proto.Equal(reply.GetAt(), at) || reply.GetRelease() != "1.2.3" ||
		answer.GetCacheFor() != nil || answer.GetNextChange() != nil {
		t.Errorf("Explain(past time) = %v, want at and release set, and no cache_for or "+
			"next_change", reply)
	}
	return explanation
}

// TestPastAnswer checks point-in-time explanations before and after a backdated withdrawal, and
// after an erasure.
func TestPastAnswer(t *testing.T) {
	r := newFixture(t, 1, func(o *server.Options) { o.Release = "1.2.3" })
	c := r.dial(t)
	asked := &consentv1.ExplainRequest{Subject: anna}
	write := func(events ...*consentv1.Event) {
		t.Helper()
		request := &consentv1.WriteEventsRequest{Events: events}
		if _, err := c.Write(t.Context(), request); err != nil {
			t.Fatal(err)
		}
	}
	check := func(what string, e *consentv1.Explanation, reason, hindsight consentv1.Reason) {
		t.Helper()
		if e.GetAnswer().GetReason() != reason || e.GetInHindsight().GetReason() != hindsight {
			t.Errorf("%s: got Answer %v and InHindsight %v, want reasons %s and %s",
				what, e.GetAnswer(), e.GetInHindsight(), reason, hindsight)
		}
	}
	const allowed, withdrawn, same = consentv1.Reason_REASON_CONSENT,
		consentv1.Reason_REASON_WITHDRAWN, consentv1.Reason_REASON_UNSPECIFIED

	before := moment(t)
	late := withdrawal(anna).GetEvents()[0]
	late.OccurredAt = timestamppb.New(time.Now().Add(-time.Minute))
	write(late)
	after := moment(t)
	check("before the withdrawal", pastAnswer(t, c, asked, before), allowed, withdrawn)
	check("after the withdrawal", pastAnswer(t, c, asked, after), withdrawn, same)
	also := &consentv1.ExplainRequest{Subject: nobody, AlsoKnownAs: []string{anna}}
	if e := pastAnswer(t, c, also, after); e.GetAnswer().GetReason() != withdrawn ||
		len(e.GetDeniedBy()) != 1 {
		t.Errorf("Explain() with a withdrawal under an alias = %v, want WITHDRAWN and one "+
			"DeniedBy entry", e)
	}

	write(&consentv1.Event{Subject: anna, Kind: consentv1.EventKind_EVENT_KIND_ERASED})
	for _, q := range []*consentv1.ExplainRequest{asked, also} {
		unknown := status.FromProto(pastAnswer(t, c, q, after).GetStatus())
		if unknown.Code() != codes.FailedPrecondition ||
			!strings.Contains(unknown.Message(), "was erased at "+time.Now().UTC().Format("2006")) {
			t.Errorf("Explain(past time) after an erasure = %v, want FailedPrecondition with the "+
				"erasure time", unknown)
		}
	}
	check("after the erasure", pastAnswer(t, c, asked, moment(t)), consentv1.Reason_REASON_ERASED,
		same)
}

// TestAnswerBeforeFirstPolicy expects the decision in both Answer and InHindsight, because released
// clients read it from either field.
func TestAnswerBeforeFirstPolicy(t *testing.T) {
	c := newFixture(t, 1, func(o *server.Options) { o.Release = "1.2.3" }).dial(t)
	late := withdrawal(anna)
	late.Events[0].OccurredAt = timestamppb.New(time.Now().AddDate(0, 0, -20))
	if _, err := c.Write(t.Context(), late); err != nil {
		t.Fatal(err)
	}
	at := timestamppb.New(time.Now().AddDate(0, 0, -10))

	const withdrawn, same = consentv1.Reason_REASON_WITHDRAWN, consentv1.Reason_REASON_UNSPECIFIED
	for _, tt := range []struct {
		name, subject     string
		also              []string
		answer, hindsight consentv1.Reason
	}{
		{"recorded later", anna, nil, withdrawn, withdrawn},
		{"recorded later under another id", nobody, []string{anna}, withdrawn, withdrawn},
		{"never recorded", nobody, nil, consentv1.Reason_REASON_NO_CONSENT, same},
	} {
		e := pastAnswer(t, c, &consentv1.ExplainRequest{
			Subject: tt.subject, AlsoKnownAs: tt.also, OrNewestPolicy: true,
		}, at)
		if e.GetAnswer().GetReason() != tt.answer ||
			e.GetInHindsight().GetReason() != tt.hindsight ||
			len(e.GetOtherEventsInHindsight()) != len(tt.also) {
			t.Errorf("%s: Explain() = %v, want Answer %s and InHindsight %s",
				tt.name, e, tt.answer, tt.hindsight)
		}
	}
}

// TestOldServersIgnoreTheTime checks that Explain fails if an old server ignores the requested time
// and returns the current decision.
func TestOldServersIgnoreTheTime(t *testing.T) {
	for _, isNew := range []bool{false, true} {
		resetCallPool(t)
		synctest.Test(t, func(t *testing.T) {
			c, replicas := dialMemory(t, eachReplica)
			replicas[1].considers.Store(isNew)
			synctest.Wait() // wait for all replicas to connect
			reply, err := c.Explain(t.Context(), &consentv1.ExplainRequest{
				Subject: anna, At: timestamppb.New(time.Now().Add(-time.Hour)),
			})
			if isNew && err != nil {
				t.Error(err)
			}
			if !isNew && (reply != nil || !errors.Is(err, consent.ErrUpgrade)) {
				t.Errorf("Explain(past time) on old servers = %v, %v, want error %v",
					reply, err, consent.ErrUpgrade)
			}
		})
	}
}

func TestExplainRejectsInvalidAt(t *testing.T) {
	c := readOnlyFixture(t, 1).dial(t)
	now, hour := time.Now(), time.Hour
	for name, q := range map[string]*consentv1.ExplainRequest{
		"at: time is in the future":                    {At: timestamppb.New(now.Add(hour))},
		"at: time is before the tenant's first policy": {At: timestamppb.New(now.Add(-hour))},
		"suppose": {At: timestamppb.New(now), Suppose: withdrawal(anna).GetEvents()},
		"also[0]": {Also: []*consentv1.ExplainRequest{{Subject: anna, At: timestamppb.New(now)}}},
	} {
		q.Subject = anna
		if _, err := c.Explain(t.Context(), q); err == nil || !strings.Contains(err.Error(), name) {
			t.Errorf("Explain() = %v, want an error containing %q", err, name)
		}
	}
}
