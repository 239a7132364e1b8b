package server

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"
	"uuid"

	"github.com/consentd/consentd/cluster"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/internal/test/testwait"
)

// fullReplica is a real replica that can simulate full storage.
type fullReplica struct {
	*cluster.Node
	isFull      bool // accepts only blocking events
	isExhausted bool // rejects all writes
}

func (r *fullReplica) Write(ctx context.Context, w backend.Write) (backend.WriteResult, error) {
	if r.isExhausted || r.isFull && !event.AreBlocking(w.Events) {
		return backend.WriteResult{}, consent.ErrStorageFull
	}
	return r.Node.Write(ctx, w)
}

func newFullReplica(t *testing.T) *fullReplica {
	t.Helper()
	node, err := cluster.Open(t.Context(), cluster.Options{InMemory: true})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { node.Close() })
	testwait.For(t, "the replica to be ready", func() bool { return node.Ready() == nil })

	if _, _, err := node.PutPolicy(t.Context(), backend.PolicyPut{
		Tenant: "default", RequestID: newWriteID(),
		Document: []byte("purposes: {ads: {bases: [consent]}, stats: {bases: [consent]}}"),
	}); err != nil {
		t.Fatal(err)
	}
	return &fullReplica{Node: node}
}

func newWriteID() backend.RequestID { return backend.RequestID(uuid.NewV7()) }

// agedEvent returns an event dated age ago. If age is 0, the event has no timestamp.
func agedEvent(kind event.Kind, permission string, age time.Duration) event.Event {
	e := event.Event{
		Kind: kind, Scope: event.Scope{Permissions: []string{permission}},
		Evidence: event.Evidence{
			Method: event.MethodWebForm, Source: "shop", Reference: uuid.New().String(),
		},
	}
	if age != 0 {
		e.OccurredAt = consent.TimeOf(time.Now().Add(-age))
	}
	return e
}

func writeFor(subject string, events ...event.Event) backend.Write {
	w := backend.Write{Tenant: "default", RequestID: newWriteID()}
	for _, e := range events {
		w.Events = append(w.Events, event.SubjectEvent{Subject: subject, Event: e})
	}
	return w
}

// mustWrite writes w and waits for the clock to advance, so that the next write gets a later
// timestamp.
func (r *fullReplica) mustWrite(t *testing.T, w backend.Write) backend.WriteResult {
	t.Helper()
	result, err := writeKeepingOptOuts(t.Context(), r, w)
	if err != nil {
		t.Fatalf("Write(%v) = %v, want nil", w.Events, err)
	}
	r.waitForNextStamp(t)
	return result
}

func (r *fullReplica) waitForNextStamp(t *testing.T) {
	t.Helper()
	now := consent.TimeOf(time.Now())
	testwait.For(t, "the clock to advance", func() bool {
		return consent.TimeOf(time.Now()) > now+1
	})
}

// mustReject sends w while storage is temporarily full, and expects ErrStorageFull with the given
// message.
func (r *fullReplica) mustReject(t *testing.T, w backend.Write, message string) {
	t.Helper()
	r.isFull = true
	_, err := writeKeepingOptOuts(t.Context(), r, w)
	r.isFull = false
	if !errors.Is(err, consent.ErrStorageFull) || !strings.Contains(err.Error(), message) {
		t.Fatalf("Write(%v) = %v, want ErrStorageFull with %q", w.Events, err, message)
	}
	r.waitForNextStamp(t)
}

func (r *fullReplica) allows(t *testing.T, subject, permission string) bool {
	t.Helper()
	view, err := r.View(t.Context(), consent.Consistency{Full: true})
	if err != nil {
		t.Fatal(err)
	}
	tenant := view.Tenants["default"]
	record, err := r.Record(t.Context(), tenant, subject, new(rules.Buffer))
	if err != nil {
		t.Fatal(err)
	}
	later := consent.TimeOf(time.Now().Add(time.Hour))
	return rules.Decide(tenant.Policy.Permission(permission), record, rules.Question{}, later).
		Allowed
}

// TestRetryEqualsSingleWrite writes a consent and a withdrawal in both orders, with various
// timestamps. Retrying after ErrStorageFull must give the same decision as a single successful
// write.
func TestRetryEqualsSingleWrite(t *testing.T) {
	testlong.Skip(t)
	r := newFullReplica(t)
	ages := []time.Duration{0, time.Minute, 2 * time.Minute, time.Hour, -time.Minute}
	for _, consentAge := range ages {
		for _, withdrawalAge := range ages {
			events := []event.Event{
				agedEvent(event.Granted, "ads", consentAge),
				agedEvent(event.Withdrawn, "ads", withdrawalAge),
			}
			for range 2 {
				slices.Reverse(events)
				name := fmt.Sprintf("%v first, consent %v and withdrawal %v ago",
					events[0].Kind, consentAge, withdrawalAge)
				r.mustWrite(t, writeFor("single "+name, events...))

				retried := writeFor(name, events...)
				r.mustReject(t, retried, "were recorded")
				r.mustWrite(t, retried)

				got, want := r.allows(t, name, "ads"), r.allows(t, "single "+name, "ads")
				if got != want {
					t.Errorf("%s: allowed = %v, want %v", name, got, want)
				}
			}
		}
	}
}

// TestRetryKeepsLaterChoices checks that a retry doesn't override choices made since the first
// attempt.
func TestRetryKeepsLaterChoices(t *testing.T) {
	r := newFullReplica(t)
	banner := writeFor("anna",
		agedEvent(event.Granted, "stats", 0), agedEvent(event.Refused, "ads", 0))
	r.mustReject(t, banner, "were recorded")
	r.mustReject(t, banner, "were recorded")
	r.mustWrite(t, writeFor("anna",
		agedEvent(event.Granted, "ads", 0), agedEvent(event.Withdrawn, "stats", 0)))

	want := []event.Effect{event.Superseded, event.Applied}
	for range 2 {
		if got := r.mustWrite(t, banner).Effects; !slices.Equal(got, want) {
			t.Errorf("effects of the retry = %v, want %v", got, want)
		}
	}
	if ads, stats := r.allows(t, "anna", "ads"), r.allows(t, "anna", "stats"); !ads || stats {
		t.Errorf("after the retry: allows(ads) = %v, allows(stats) = %v, want true and false",
			ads, stats)
	}

	banner.Events[0].Event = agedEvent(event.Granted, "ads", 0)
	_, err := writeKeepingOptOuts(t.Context(), r, banner)
	if !errors.Is(err, consent.ErrRequestReused) {
		t.Errorf("Write(other events) = %v, want %v", err, consent.ErrRequestReused)
	}
}

func TestRejectionSaysWhenNothingWasRecorded(t *testing.T) {
	r := newFullReplica(t)
	banner := writeFor("anna",
		agedEvent(event.Granted, "stats", 0), agedEvent(event.Refused, "ads", 0))

	r.isExhausted = true
	r.mustReject(t, banner, "were not recorded")
	r.mustReject(t, writeFor("anna", agedEvent(event.Refused, "ads", 0)), "were not recorded")
	r.isExhausted = false

	r.mustWrite(t, banner)
	r.mustReject(t, banner, "An earlier write has this request id")
}
