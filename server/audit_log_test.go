package server

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/consentd/consentd/internal/rules/event"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"google.golang.org/grpc/codes"
)

// TestReadsAreLogged checks that the audit log records reads of a person's data, but not checks or
// writes.
func TestReadsAreLogged(t *testing.T) {
	r := newRig(t, withCallers(t))
	calls := everyGuardedCall(r, "")
	for name, caller := range map[string]string{
		"GetRecord": "read", "ListEvents": "read", "Explain": "dpo", "Check": "check",
		"BatchCheck": "check", "WriteEvents": "record",
	} {
		if err := calls[name](as(background(t), caller)); err != nil {
			t.Errorf("%s() = %v, want nil", name, err)
		}
	}
	reply := must[*consentv1.GetRecordResponse](t)(r.records.GetRecord(
		as(background(t), "read"), &consentv1.GetRecordRequest{Subject: anna}))
	log := r.log.String()
	for caller, want := range map[string]int{"read": 1, "dpo": 1, "check": 0, "record": 0} {
		line := `msg="read a person's record" caller=` + caller + " tenant=default pseudonym=" +
			reply.GetPseudonym()
		if got := strings.Count(log, line); got != want {
			t.Errorf("got %d log lines containing %q, want %d:\n%s", got, line, want, log)
		}
	}
	if strings.Contains(log, "anna") {
		t.Errorf("log contains a raw id, want only pseudonyms:\n%s", log)
	}
}

// fullLog is a slog.Handler that returns an error while full is set.
type fullLog struct {
	slog.Handler
	full *atomic.Bool
}

func (f fullLog) Handle(ctx context.Context, line slog.Record) error {
	if f.full.Load() {
		return errors.New("no room")
	}
	return f.Handler.Handle(ctx, line)
}

// TestUnloggedReadsAreRefused checks that record reads are rejected while the audit log is full,
// and that other calls still succeed.
func TestUnloggedReadsAreRefused(t *testing.T) {
	var full atomic.Bool
	r := newRig(t, withCallers(t), func(o *Options) {
		o.Logger = slog.New(fullLog{o.Logger.Handler(), &full})
	})
	calls, reads := everyGuardedCall(r, ""), map[string]string{
		"GetRecord": "read", "ListEvents": "read", "Explain": "dpo",
	}
	full.Store(true)
	for name, caller := range reads {
		err := calls[name](as(background(t), caller))
		wantError(t, err, codes.Unavailable, "NOT_READY")
	}
	for name, caller := range map[string]string{
		"Check": "check", "BatchCheck": "check", "WriteEvents": "record",
	} {
		if err := calls[name](as(background(t), caller)); err != nil {
			t.Errorf("%s() with a full audit log = %v, want nil", name, err)
		}
	}
	full.Store(false)
	for name, caller := range reads {
		if err := calls[name](as(background(t), caller)); err != nil {
			t.Errorf("%s() after the audit log recovered = %v, want nil", name, err)
		}
	}
}

func TestGetCaller(t *testing.T) {
	for name, want := range map[string][]string{
		"read": {"read"}, "sidecar": {"check", "follow"},
	} {
		r := newRig(t, withCallers(t))
		reply := must[*consentv1.GetCallerResponse](t)(
			r.callers.GetCaller(as(background(t), name), &consentv1.GetCallerRequest{}))
		if reply.GetName() != name ||
			strings.Join(reply.GetRoles(), " ") != strings.Join(want, " ") {
			t.Errorf("GetCaller() = %v, want name %s and roles %v", reply, name, want)
		}
	}
	reply := must[*consentv1.GetCallerResponse](t)(
		newRig(t).callers.GetCaller(background(t), &consentv1.GetCallerRequest{}))
	if reply.GetName() != "" || len(reply.GetRoles()) != 13 {
		t.Errorf("GetCaller() without authentication = %v, want no name and all 13 roles", reply)
	}
}

// TestRefuseOnlyDenies checks that the "refuse" role can write only blocking events, excluding
// erasures. rules.TestDenialNeverAllows checks that those events can only deny.
func TestRefuseOnlyDenies(t *testing.T) {
	r := newRig(t, withCallers(t))
	write := func(ctx context.Context, e *consentv1.Event) error {
		e.Subject = anna
		_, err := r.records.WriteEvents(ctx, &consentv1.WriteEventsRequest{
			Events: []*consentv1.Event{e}, ValidateOnly: true,
		})
		return err
	}
	for number := range consentv1.EventKind_name {
		kind := consentv1.EventKind(number)
		may := event.Kind(kind).IsDenial() && kind != consentv1.EventKind_EVENT_KIND_ERASED
		if kind == consentv1.EventKind_EVENT_KIND_UNSPECIFIED {
			continue // invalid for every role
		}
		got := !isRefusal(write(as(background(t), "refuse"), &consentv1.Event{Kind: kind}))
		if got != may {
			t.Errorf("WriteEvents(%s) with the refuse role: authorized = %t, want %t",
				kind, got, may)
		}
	}
	// This kind would be a withdrawal if it were truncated to a byte.
	beyond := consentv1.EventKind(event.Withdrawn) + 256
	if err := write(as(background(t), "refuse"), &consentv1.Event{Kind: beyond}); !isRefusal(err) {
		t.Errorf("WriteEvents(unknown kind) with the refuse role = %v, want an authorization error",
			err)
	}
}
