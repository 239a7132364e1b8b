package client

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/internal/test/testwait"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/timestamppb"
)

// tips is a permission that requires consent but no double opt-in.
const tips = "recommendations/web"

// hangingConn is a connection that hangs at the first write containing a given string. It holds
// that write for later delivery and discards all subsequent writes.
type hangingConn struct {
	net.Conn
	text []byte

	mu    sync.Mutex
	held  []byte
	hangs chan struct{} // closed once a write is held
}

func (c *hangingConn) Write(b []byte) (int, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case c.held != nil:
	case bytes.Contains(b, c.text):
		c.held = bytes.Clone(b)
		close(c.hangs)
	default:
		return c.Conn.Write(b)
	}
	return len(b), nil
}

// Close is a no-op on a hung connection, so the server doesn't see the disconnect.
func (c *hangingConn) Close() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.held != nil {
		return nil
	}
	return c.Conn.Close()
}

// contracts is a tenant whose only permission needs an active contract.
const contracts = "contracts"

// dialContracts installs the contracts tenant's policy and returns a client for that tenant.
func (r *fixture) dialContracts(t *testing.T, opts ...Option) *Client {
	t.Helper()
	r.putPolicy(t, contracts, `
purposes:
  invoices: {bases: [contract], necessary_for_contract: true}
`)
	return r.dial(t, append(opts, WithTenant(contracts))...)
}

// attributesSet returns a request with one ATTRIBUTES_SET event.
func attributesSet(subject string, a *consentv1.Attributes) *consentv1.WriteEventsRequest {
	return &consentv1.WriteEventsRequest{Events: []*consentv1.Event{{
		Subject: subject, Kind: consentv1.EventKind_EVENT_KIND_ATTRIBUTES_SET, Attributes: a,
	}}}
}

// TestLateWriteOverridesNothing sends a permission-granting write over a connection that hangs. The
// caller gives up, and a blocking event is written over another connection. The delayed write then
// arrives and must not override that event.
func TestLateWriteOverridesNothing(t *testing.T) {
	const late = "late@example.com"
	yes, no := true, false
	r := newFixture(t, 1)
	r.dialContracts(t)
	proof := &consentv1.Evidence{
		NoticeVersion: 3, Method: consentv1.Method_METHOD_WEB_FORM, Source: "test",
		Reference: "forms/3",
	}
	withdrawn := &consentv1.WriteEventsRequest{Events: []*consentv1.Event{{
		Subject: late, Kind: consentv1.EventKind_EVENT_KIND_WITHDRAWN,
		Scope: &consentv1.Scope{Permissions: []string{tips}},
	}}}
	ended := attributesSet(late, &consentv1.Attributes{ContractActive: &no})
	for _, tt := range []struct {
		name, tenant, permission string
		late, denial             *consentv1.WriteEventsRequest
		want                     consent.Reason
	}{
		{"a consent", defaultTenant, tips,
			&consentv1.WriteEventsRequest{Events: []*consentv1.Event{{
				Subject: late, Kind: consentv1.EventKind_EVENT_KIND_GRANTED, Evidence: proof,
				Scope: &consentv1.Scope{Permissions: []string{tips}},
			}}}, withdrawn, consent.ReasonWithdrawn},
		{"a contract", contracts, "invoices",
			attributesSet(late, &consentv1.Attributes{ContractActive: &yes}), ended,
			consent.ReasonNoContract},
		{"a contract of a consumer", contracts, "invoices",
			attributesSet(late, &consentv1.Attributes{ContractActive: &yes, Business: &no}), ended,
			consent.ReasonNoContract},
		{"a contract of a former customer", contracts, "invoices",
			attributesSet(late, &consentv1.Attributes{
				ContractActive: &yes,
				Relationship:   consentv1.Relationship_RELATIONSHIP_FORMER_CUSTOMER,
			}), ended, consent.ReasonNoContract},
	} {
		t.Run(tt.name, func(t *testing.T) {
			c := r.dial(t, WithTenant(tt.tenant))
			deliver := r.sendLate(t, tt.tenant, late, tt.late)
			if _, err := c.Write(t.Context(), tt.denial); err != nil {
				t.Fatal(err)
			}
			before := r.events(t, c, late)
			deliver()
			testwait.For(t, "the late write", func() bool { return r.events(t, c, late) > before })
			answer, err := c.Check(t.Context(), Question{
				Subject: late, Permission: tt.permission,
				Consistency: consent.Consistency{Full: true},
			})
			if err != nil || answer.Reason != tt.want {
				t.Errorf("Check() after the delayed write = %+v, %v, want %s", answer, err, tt.want)
			}
		})
	}
}

// events returns the number of events in a subject's history.
func (r *fixture) events(t *testing.T, c *Client, subject string) int {
	t.Helper()
	history, err := c.records.ListEvents(t.Context(), &consentv1.ListEventsRequest{
		Tenant: c.requestTenant, Subject: subject,
		Consistency: consistencyOf(consent.Consistency{Full: true}),
	})
	if err != nil {
		t.Fatal(err)
	}
	return len(history.GetEvents())
}

// sendLate sends a write over a connection that hangs, and cancels the call. It returns a function
// that delivers the delayed write to the server.
func (r *fixture) sendLate(
	t *testing.T, tenant, text string, w *consentv1.WriteEventsRequest,
) (deliver func()) {
	t.Helper()
	conns := make(chan *hangingConn, 10)
	hanging := r.dial(t, WithTenant(tenant), WithWriteTimeout(time.Millisecond),
		WithDialOptions(grpc.WithContextDialer(
			func(ctx context.Context, address string) (net.Conn, error) {
				conn, err := new(net.Dialer).DialContext(ctx, "tcp", address)
				if err != nil {
					return nil, err
				}
				t.Cleanup(func() { conn.Close() })
				wrapped := &hangingConn{
					Conn: conn, text: []byte(text), hangs: make(chan struct{}),
				}
				conns <- wrapped
				return wrapped, nil
			})))
	ctx, giveUp := context.WithTimeout(t.Context(), time.Minute)
	failed := make(chan error)
	go func() {
		_, err := hanging.Write(ctx, w)
		failed <- err
	}()
	conn := <-conns
	<-conn.hangs
	giveUp()
	if err := <-failed; err == nil {
		t.Fatal("Write() on a hung connection succeeded, want an error")
	}
	// Unblock pending reads. Otherwise gRPC waits a second for them when the client is closed.
	if err := conn.SetReadDeadline(time.Now()); err != nil {
		t.Fatal(err)
	}
	return func() {
		if _, err := conn.Conn.Write(conn.held); err != nil {
			t.Fatal(err)
		}
	}
}

// TestMixedAttributesWithSlowClock checks that ending a contract takes effect even if the same
// event also sets a permission-granting attribute and the client's clock is behind.
func TestMixedAttributesWithSlowClock(t *testing.T) {
	testlong.Skip(t)
	t.Parallel() // one write waits for the staleness bound
	yes, no := true, false
	r := newFixture(t, 1)
	right := r.dialContracts(t)
	slow := func(o *options) { o.now = func() time.Time { return time.Now().Add(-time.Minute) } }
	for _, tt := range []struct {
		events  int // over maxEvents/2 requires a second request
		waitFor consentv1.WaitFor
	}{
		{1, consentv1.WaitFor_WAIT_FOR_COMMITTED},
		{maxEvents, consentv1.WaitFor_WAIT_FOR_COMMITTED},
		{maxEvents, consentv1.WaitFor_WAIT_FOR_EVERYWHERE},
	} {
		moment(t) // start strictly after the previous contract ended
		begun := attributesSet(anna, &consentv1.Attributes{ContractActive: &yes})
		if _, err := right.Write(t.Context(), begun); err != nil {
			t.Fatal(err)
		}
		if !right.Allowed(t.Context(), anna, "invoices") {
			t.Fatal("Allowed() with an active contract = false, want true")
		}
		c := r.dial(t, WithTenant(contracts), slow)
		ended := attributesSet(anna,
			&consentv1.Attributes{ContractActive: &no, OptOutNoticeGiven: &yes})
		ended.Events, ended.WaitFor = slices.Repeat(ended.GetEvents(), tt.events), tt.waitFor
		reply, err := c.Write(t.Context(), ended)
		if err != nil || len(reply.GetEffects()) != tt.events || reply.GetEffects()[0] != applied[0] {
			t.Fatalf("Write() = %d effects starting with %v, %v, want %d starting with APPLIED",
				len(reply.GetEffects()), reply.GetEffects()[:min(1, len(reply.GetEffects()))],
				err, tt.events)
		}
		if c.Allowed(t.Context(), anna, "invoices") {
			t.Errorf("Allowed() after ending the contract in a %d-event write = true, want false",
				tt.events)
		}
	}
}

var applied = []consentv1.Effect{consentv1.Effect_EFFECT_APPLIED}

// TestManyMixedAttributeEvents writes up to 1,000 events that each mix granting and blocking
// attributes. The response must correspond to the caller's original events, and a retry must be
// idempotent.
func TestManyMixedAttributeEvents(t *testing.T) {
	c := newFixture(t, 1).dialContracts(t)
	for _, n := range []int{1, maxEvents / 2, maxEvents/2 + 1, maxEvents} {
		t.Run(strconv.Itoa(n), func(t *testing.T) { writeYesAndNo(t, c, n) })
	}
}

func writeYesAndNo(t *testing.T, c *Client, n int) {
	t.Helper()
	yes, no := true, false
	request := &consentv1.WriteEventsRequest{Compare: true}
	for i := range n {
		request.Events = append(request.Events, attributesSet(fmt.Sprintf("%d-%d", n, i),
			&consentv1.Attributes{ContractActive: &yes, Business: &no}).GetEvents()...)
	}
	first, err := c.Write(t.Context(), request)
	if err != nil || !slices.Equal(first.GetEffects(), slices.Repeat(applied, n)) {
		t.Fatalf("Write() = %d effects, %v, want %d APPLIED effects",
			len(first.GetEffects()), err, n)
	}
	subjects := first.GetComparison().GetSubjects()
	if len(subjects) != n || subjects[0].GetSubject() != fmt.Sprintf("%d-0", n) ||
		!subjects[0].GetIsNew() {
		t.Errorf("comparison has %d subjects starting with %v, want %d starting with new "+
			"subject %d-0", len(subjects), subjects[:1], n, n)
	}
	request.RequestId = first.GetRequestId()
	again, err := c.Write(t.Context(), request)
	if err != nil || again.GetRevision() != first.GetRevision() {
		t.Errorf("retried Write() = revision %s, %v, want revision %s",
			again.GetRevision(), err, first.GetRevision())
	}
}

// TestConsentAfterOwnWithdrawal checks that a consent is ordered after the same client's preceding
// withdrawal, regardless of clock skew.
func TestConsentAfterOwnWithdrawal(t *testing.T) {
	r := newFixture(t, 1)
	for name, behind := range map[string]time.Duration{
		"right": 0, "behind": 3 * time.Second, "far behind": time.Hour, "ahead": -3 * time.Second,
	} {
		t.Run(name, func(t *testing.T) {
			c := r.dial(t, func(o *options) {
				o.now = func() time.Time { return time.Now().Add(-behind) }
			})
			for i := range 20 {
				if err := c.Withdraw(t.Context(), anna, newsletter, tips); err != nil {
					t.Fatal(err)
				}
				if c.Allowed(t.Context(), anna, tips) {
					t.Fatal("Allowed() after a withdrawal = true, want false")
				}
				err := c.Grant(t.Context(), anna, &consentv1.Evidence{
					NoticeVersion: 3, Method: consentv1.Method_METHOD_WEB_FORM, Source: "test",
					Reference: fmt.Sprintf("forms/%s/%d", name, i),
				}, tips)
				if behind == time.Hour { // with this skew, request ids have already expired
					continue
				}
				if err != nil || !c.Allowed(t.Context(), anna, tips) {
					t.Fatalf("iteration %d: Grant() = %v, want nil and the permission allowed",
						i, err)
				}
			}
		})
	}
}

// TestTimestampGrants checks that the client timestamps only events that can grant a permission. If
// such an event also has blocking attributes, they are split into a separate event without a
// timestamp.
func TestTimestampGrants(t *testing.T) {
	yes, no, date := true, false, "2001-07-24"
	const former = consentv1.Relationship_RELATIONSHIP_FORMER_CUSTOMER
	own := timestamppb.New(time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC))
	const id = "0198c0de-0000-7000-8000-000000000000"
	idTime := time.UnixMilli(0x0198c0de0000)
	const granted = consentv1.EventKind_EVENT_KIND_GRANTED
	const set = consentv1.EventKind_EVENT_KIND_ATTRIBUTES_SET
	for _, tt := range []struct {
		name  string
		id    string
		event *consentv1.Event
		dated bool
		again *consentv1.Attributes
	}{
		{"a consent", id, &consentv1.Event{Kind: granted}, true, nil},
		{"a consent with an id without a time", "6ba7b810-9dad-41d1-80b4-00c04fd430c8",
			&consentv1.Event{Kind: granted}, false, nil},
		{"a dated consent", id, &consentv1.Event{Kind: granted, OccurredAt: own}, false, nil},
		{"a consent of unknown time", id, &consentv1.Event{Kind: granted, Undated: true}, false, nil},
		{"a void consent", id, &consentv1.Event{
			Kind: granted, Evidence: &consentv1.Evidence{Method: consentv1.Method_METHOD_PRE_TICKED},
		}, false, nil},
		{"a withdrawal", id,
			&consentv1.Event{Kind: consentv1.EventKind_EVENT_KIND_WITHDRAWN}, false, nil},
		{"the end of an objection", id,
			&consentv1.Event{Kind: consentv1.EventKind_EVENT_KIND_OBJECTION_LIFTED}, true, nil},
		{"guardian approval", id, &consentv1.Event{
			Kind: set, Attributes: &consentv1.Attributes{GuardianAuthorised: &yes},
		}, true, nil},
		{"guardian refusal", id, &consentv1.Event{
			Kind: set, Attributes: &consentv1.Attributes{GuardianAuthorised: &no},
		}, false, nil},
		{"a birth date", id, &consentv1.Event{
			Kind: set, Attributes: &consentv1.Attributes{BirthDate: &date},
		}, true, nil},
		{"a former customer", id, &consentv1.Event{Kind: set, Attributes: &consentv1.Attributes{
			Relationship: former,
		}}, false, nil},
		{"guardian refusal for a business", id, &consentv1.Event{
			Kind: set, Attributes: &consentv1.Attributes{GuardianAuthorised: &no, Business: &yes},
		}, true, &consentv1.Attributes{GuardianAuthorised: &no}},
		{"a former customer with a birth date", id, &consentv1.Event{
			Kind: set, Attributes: &consentv1.Attributes{Relationship: former, BirthDate: &date},
		}, true, &consentv1.Attributes{Relationship: former}},
		{"a dated contract of a consumer", id, &consentv1.Event{
			Kind: set, Attributes: &consentv1.Attributes{ContractActive: &yes, Business: &no},
			OccurredAt: own,
		}, false, nil},
	} {
		before := tt.event.GetOccurredAt()
		split := timestampGrants(&consentv1.WriteEventsRequest{
			RequestId: tt.id, Events: []*consentv1.Event{tt.event},
		})
		at := tt.event.GetOccurredAt()
		if tt.event.GetStamped() != tt.dated || tt.dated && !at.AsTime().Equal(idTime) ||
			!tt.dated && at != before {
			t.Errorf("%s: got Stamped = %t at %v, want %t (at the request id's time if true, else "+
				"unchanged)", tt.name, tt.event.GetStamped(), at.AsTime(), tt.dated)
		}
		var again *consentv1.Attributes
		if len(split.events) > 0 {
			again = split.events[0].GetAttributes()
		}
		if !proto.Equal(again, tt.again) ||
			again != nil && (split.events[0].GetOccurredAt() != nil || hasAny(tt.event, again)) {
			t.Errorf("%s: timestampGrants() kept %v and split off %v, want split-off attributes %v",
				tt.name, tt.event, split.events, tt.again)
		}
	}
}

// hasAny reports whether e sets any of the attributes that are set in a.
func hasAny(e *consentv1.Event, a *consentv1.Attributes) (found bool) {
	a.ProtoReflect().Range(func(f protoreflect.FieldDescriptor, _ protoreflect.Value) bool {
		found = found || e.GetAttributes().ProtoReflect().Has(f)
		return true
	})
	return found
}

// TestSplitEventViolations checks that a validation error for a split event lists each violation
// once, using the event's index in the caller's request.
func TestSplitEventViolations(t *testing.T) {
	yes, no, never := true, false, "2001-02-30"
	c := readOnlyFixture(t, 1).dial(t)
	for _, request := range []*consentv1.WriteEventsRequest{
		attributesSet("", &consentv1.Attributes{ContractActive: &yes, Business: &no}),
		attributesSet(anna, &consentv1.Attributes{BirthDate: &never, Business: &no}),
	} {
		_, err := c.Write(t.Context(), request)
		var fault *Error
		if !errors.Is(err, ErrInvalid) || !errors.As(err, &fault) {
			t.Fatalf("Write(invalid event) = %v, want ErrInvalid", err)
		}
		for _, detail := range fault.GRPCStatus().Details() {
			bad, found := detail.(*errdetails.BadRequest)
			if found && (len(bad.GetFieldViolations()) != 1 ||
				!strings.HasPrefix(bad.GetFieldViolations()[0].GetField(), "events[0].")) {
				t.Errorf("field violations = %v, want exactly one, for events[0]", bad)
			}
		}
	}
}

// TestRefusedSecondWrite checks the error returned when the second request of a split write is
// rejected, and that a retry sends identical requests.
func TestRefusedSecondWrite(t *testing.T) {
	yes, no := true, false
	resetCallPool(t)
	synctest.Test(t, func(t *testing.T) {
		c, replicas := dialMemory(t, eachReplica)
		var mu sync.Mutex
		var sent []*consentv1.WriteEventsRequest
		for _, r := range replicas {
			r.write = func(_ context.Context, w *consentv1.WriteEventsRequest) error {
				mu.Lock()
				defer mu.Unlock()
				sent = append(sent, proto.CloneOf(w))
				if len(sent) == 2 {
					return status.Error(codes.PermissionDenied, "refused")
				}
				return nil
			}
		}
		request := attributesSet(anna, &consentv1.Attributes{ContractActive: &yes, Business: &no})
		request.Events = slices.Repeat(request.GetEvents(), maxEvents)
		_, err := c.Write(t.Context(), request)
		var failed *WriteError
		if !errors.As(err, &failed) || !failed.Unknown || !errors.Is(err, ErrPermissionDenied) {
			t.Fatalf("Write() = %v, want ErrPermissionDenied with an unknown outcome", err)
		}
		request.RequestId = failed.RequestID
		if _, err := c.Write(t.Context(), request); err != nil {
			t.Fatal(err)
		}
		if len(sent) != 4 || !proto.Equal(sent[0], sent[2]) || !proto.Equal(sent[1], sent[3]) ||
			sent[0].GetRequestId() != failed.RequestID || sent[1].GetRequestId() == failed.RequestID {
			t.Errorf("got %d requests, want 4: two with distinct ids, then identical retries "+
				"of both", len(sent))
		}
	})
}

// TestConsentRetryIsIdempotent checks that retrying a consent with the same request id, such
// as the id from a WriteError, is idempotent.
func TestConsentRetryIsIdempotent(t *testing.T) {
	c := newFixture(t, 1).dial(t)
	request := &consentv1.WriteEventsRequest{Events: []*consentv1.Event{{
		Subject: nobody, Kind: consentv1.EventKind_EVENT_KIND_GRANTED,
		Scope: &consentv1.Scope{Permissions: []string{tips}},
	}}}
	first, err := c.Write(t.Context(), request)
	if err != nil {
		t.Fatal(err)
	}
	if err := c.Withdraw(t.Context(), nobody, tips); err != nil {
		t.Fatal(err)
	}
	request.RequestId = first.GetRequestId()
	again, err := c.Write(t.Context(), request)
	if err != nil || again.GetRevision() != first.GetRevision() {
		t.Errorf("retried Write() = %v, %v, want revision %s", again, err, first.GetRevision())
	}
}
