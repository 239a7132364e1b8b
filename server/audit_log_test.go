package server

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/consentd/consentd/consent"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"google.golang.org/grpc/codes"
)

// TestReadsAreLogged reads a person in every way, and checks and writes, which the log leaves out.
func TestReadsAreLogged(t *testing.T) {
	r := newRig(t, withCallers(t))
	calls := everyGuardedCall(r, "")
	for name, caller := range map[string]string{
		"GetRecord": "read", "ListEvents": "read", "Explain": "dpo", "Check": "check",
		"BatchCheck": "check", "WriteEvents": "record",
	} {
		if err := calls[name](as(background(t), caller)); err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
	reply := must[*consentv1.GetRecordResponse](t)(r.records.GetRecord(
		as(background(t), "read"), &consentv1.GetRecordRequest{Subject: anna}))
	log := r.log.String()
	for caller, want := range map[string]int{"read": 1, "dpo": 1, "check": 0, "record": 0} {
		line := `msg="read a person's record" caller=` + caller + " tenant=default pseudonym=" +
			reply.GetPseudonym()
		if got := strings.Count(log, line); got != want {
			t.Errorf("the log has %d times %s, want %d:\n%s", got, line, want, log)
		}
	}
	if strings.Contains(log, "anna") {
		t.Errorf("the log has an id:\n%s", log)
	}
}

// fullLog is the handler of a log that takes no lines while full is set.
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

// TestUnloggedReadsAreRefused has a log without room: records can't be read, and all other calls go
// on.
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
			t.Errorf("%s without a log: %v", name, err)
		}
	}
	full.Store(false)
	for name, caller := range reads {
		if err := calls[name](as(background(t), caller)); err != nil {
			t.Errorf("%s with a log again: %v", name, err)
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
			t.Errorf("the caller is %v, want %s with %v", reply, name, want)
		}
	}
	reply := must[*consentv1.GetCallerResponse](t)(
		newRig(t).callers.GetCaller(background(t), &consentv1.GetCallerRequest{}))
	if reply.GetName() != "" || len(reply.GetRoles()) != 11 {
		t.Errorf("without a callers file, the caller is %v", reply)
	}
}

// TestRefuseOnlyDenies: the role refuse covers a kind of event exactly if it can only deny, which
// consent.TestDenialNeverAllows tests, and erases nothing.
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
		may := consent.EventKind(kind).IsDenial() && kind != consentv1.EventKind_EVENT_KIND_ERASED
		got := !isRefusal(write(as(background(t), "refuse"), &consentv1.Event{Kind: kind}))
		if got != may {
			t.Errorf("%s: covered = %t, want %t", kind, got, may)
		}
	}
	// a number that would be a denial if it were cut to a byte
	beyond := consentv1.EventKind(consent.Withdrawn) + 256
	if err := write(as(background(t), "refuse"), &consentv1.Event{Kind: beyond}); !isRefusal(err) {
		t.Errorf("an unknown kind: %v", err)
	}
}
