package client

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"
	"uuid"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/apierrors"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/test/logtest"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/server"
	"google.golang.org/grpc"
)

const formPolicy = `
purposes:
  ads: {bases: [consent], profiling_for_marketing: true}
  stats: {bases: [consent]}
  orders: {bases: [contract], necessary_for_contract: true}
  research: {bases: [consent], notice: {current: 3, min_material: 2}}
  news: {bases: [consent], direct_marketing: true, double_opt_in: true, channels: {email: }}
`

// formRecords counts writes, and injects faults.
type formRecords struct {
	server.Records
	writes       atomic.Int32
	consentError error // returned for writes that contain a consent
}

func (r *formRecords) Write(ctx context.Context, w backend.Write) (backend.WriteResult, error) {
	r.writes.Add(1)
	isConsent := func(e event.SubjectEvent) bool { return e.Event.Kind == event.Granted }
	if r.consentError != nil && slices.ContainsFunc(w.Events, isConsent) {
		return backend.WriteResult{}, r.consentError
	}
	return r.Records.Write(ctx, w)
}

// formFixture returns a fixture with formPolicy in the tenant "forms", and without servers.
func formFixture(t *testing.T) *fixture {
	t.Helper()
	r := newFixture(t, 0)
	_, _, err := r.node.PutPolicy(t.Context(), backend.PolicyPut{
		Tenant: "forms", RequestID: backend.RequestID(uuid.NewV7()),
		Document: []byte(formPolicy),
	})
	if err != nil {
		t.Fatal(err)
	}
	return r
}

func (r *fixture) dialForms(t *testing.T, records *formRecords, options ...Option) *Client {
	t.Helper()
	records.Records = r.node
	s := r.serve(t, "127.0.0.1:0", func(o *server.Options) { o.Records = records })
	return dial(t, s.address, append(options, WithTenant("forms"))...)
}

// formAt returns a form submitted at the given offset from anHourAgo.
func formAt(subject string, after time.Duration, choices map[string]bool) Form {
	return Form{
		Subject: subject, Choices: choices, Reference: "forms/" + after.String(),
		Source: "settings", Method: "web_form", SubmittedAt: anHourAgo.Add(after),
	}
}

var anHourAgo = time.Now().Add(-time.Hour)

func wantReasons(t *testing.T, c *Client, subject string, want map[string]string) {
	t.Helper()
	for permission, reason := range want {
		answer, err := c.Check(t.Context(), Question{Subject: subject, Permission: permission})
		if err != nil || answer.Reason.String() != reason {
			t.Errorf("Check(%s) = %v, %v, want %s", permission, answer.Reason, err, reason)
		}
	}
}

func TestRecordForm(t *testing.T) {
	t.Parallel()
	type choices = map[string]bool
	type reasons = map[string]string
	mixed := choices{"ads": false, "stats": true}
	onlyOptOut := reasons{"ads": "REFUSED", "stats": "NO_CONSENT"}
	unchanged := reasons{"ads": "NO_CONSENT", "stats": "NO_CONSENT"}

	r := formFixture(t)
	for _, tt := range []struct {
		name         string
		choices      choices
		change       func(*Form)
		earlier      choices // recorded first, dated a minute earlier
		later        choices // recorded first, dated a minute later
		consentError error

		wantErr          error
		wantText         string
		optOutsRecorded  bool
		mustRetry        bool
		wantWrites       int32
		wantAnswersAfter reasons
	}{
		{
			name: "yes and no are one write", choices: mixed, wantWrites: 1,
			wantAnswersAfter: reasons{"ads": "REFUSED", "stats": "CONSENT"},
		},
		{name: "no choices", wantAnswersAfter: unchanged},
		{
			name: "yes after no", earlier: choices{"stats": false}, choices: mixed, wantWrites: 1,
			wantAnswersAfter: reasons{"stats": "CONSENT"},
		},
		{
			name: "retried yes after a later no", later: choices{"stats": false}, choices: mixed,
			wantErr: ErrNoEffect, optOutsRecorded: true, wantWrites: 1,
			wantText:         "stats is still denied (REFUSED); the form's opt-outs are recorded",
			wantAnswersAfter: reasons{"ads": "REFUSED", "stats": "REFUSED"},
		},
		{
			name: "retried yes after a later yes", later: choices{"stats": true}, choices: mixed,
			wantWrites: 1, wantAnswersAfter: reasons{"stats": "CONSENT"},
		},
		{
			name: "no notice version", choices: choices{"research": true, "stats": true},
			wantErr: ErrNoEffect, wantText: "effect: research is still denied (NOTICE_OUTDATED)",
			optOutsRecorded: true, wantWrites: 1, wantAnswersAfter: reasons{"stats": "CONSENT"},
		},
		{
			name: "notice version", choices: choices{"research": true}, wantWrites: 1,
			change:           func(f *Form) { f.NoticeVersion = 3 },
			wantAnswersAfter: reasons{"research": "CONSENT"},
		},
		{
			name: "double opt-in after an opt-out", earlier: choices{"news/email": false},
			choices: choices{"news/email": true}, wantWrites: 1,
			wantAnswersAfter: reasons{"news/email": "REFUSED"},
		},
		{
			name: "double opt-in before an opt-out", later: choices{"news/email": false},
			choices: choices{"news/email": true}, wantErr: ErrNoEffect, optOutsRecorded: true,
			wantWrites: 1,
		},
		{
			name: "misspelled yes", choices: choices{"ads": false, "stat": true},
			wantErr: ErrUnknownPermission, optOutsRecorded: true, wantWrites: 1,
			wantAnswersAfter: onlyOptOut,
		},
		{
			name: "misspelled no", choices: choices{"adds": false}, wantErr: ErrUnknownPermission,
			wantText: "opt-outs may not be in effect", mustRetry: true, wantWrites: 1,
		},
		{
			name: "both misspelled", choices: choices{"adds": false, "stat": true},
			wantErr: ErrUnknownPermission, wantText: `"adds"`, mustRetry: true, wantWrites: 1,
		},
		{
			name: "invalid name in an opt-out", choices: choices{"Ads!": false, "ads": false},
			wantErr: ErrInvalid, mustRetry: true, wantWrites: 1, wantAnswersAfter: onlyOptOut,
		},
		{
			name: "full disk", choices: mixed, consentError: consent.ErrStorageFull,
			wantErr: consent.ErrStorageFull, optOutsRecorded: true, mustRetry: true,
			wantWrites:       3,
			wantAnswersAfter: onlyOptOut,
		},
		{
			name: "restore", choices: mixed, consentError: consent.ErrRestoring,
			wantErr: consent.ErrRestoring, optOutsRecorded: true, mustRetry: true, wantWrites: 2,
			wantAnswersAfter: onlyOptOut,
		},
		{
			name: "no source", choices: mixed, change: func(f *Form) { f.Source = "" },
			wantErr: ErrInvalid, wantText: "source", optOutsRecorded: true, wantWrites: 1,
			wantAnswersAfter: onlyOptOut,
		},
		{
			name: "no reference", choices: mixed, change: func(f *Form) { f.Reference = "" },
			wantErr: ErrInvalid, wantText: "reference", optOutsRecorded: true, wantWrites: 1,
		},
		{
			name: "invalid method", choices: mixed, change: func(f *Form) { f.Method = "implied" },
			wantErr: ErrInvalid, wantText: "web_form", optOutsRecorded: true, wantWrites: 1,
		},
		{
			name: "long reference", choices: mixed,
			change:  func(f *Form) { f.Reference = strings.Repeat("f", 600) },
			wantErr: ErrInvalid, optOutsRecorded: true, wantWrites: 1, wantAnswersAfter: onlyOptOut,
		},
		{
			name: "reference above the limit of a request", choices: mixed,
			change:  func(f *Form) { f.Reference = strings.Repeat("f", 5<<20) },
			wantErr: ErrInvalid, wantText: "too long", optOutsRecorded: true, wantWrites: 1,
			wantAnswersAfter: onlyOptOut,
		},
		{
			name: "source that isn't UTF-8", choices: mixed,
			change:  func(f *Form) { f.Source = "men\xfc" },
			wantErr: ErrInvalid, wantText: "source isn't valid UTF-8", optOutsRecorded: true,
			wantWrites: 1, wantAnswersAfter: onlyOptOut,
		},
		{
			name: "yes that isn't UTF-8", choices: choices{"ads": false, "st\xe4ts": true},
			wantErr: ErrInvalid, wantText: "UTF-8", optOutsRecorded: true, wantWrites: 1,
			wantAnswersAfter: onlyOptOut,
		},
		{
			name: "no that isn't UTF-8", choices: choices{"ads": false, "st\xe4ts": false},
			wantErr: ErrInvalid, wantText: "UTF-8", mustRetry: true, wantWrites: 1,
			wantAnswersAfter: onlyOptOut,
		},
		{
			name:    "no above the limit of a request",
			choices: choices{"ads": false, strings.Repeat("f", 5<<20): false},
			wantErr: ErrInvalid, wantText: "too long", mustRetry: true, wantWrites: 1,
			wantAnswersAfter: onlyOptOut,
		},
		{
			name: "no to a contract", choices: choices{"orders": false}, wantWrites: 1,
		},
		{
			name: "placeholder id", choices: mixed,
			change:  func(f *Form) { f.Subject = "undefined" },
			wantErr: ErrUnknownPermission, wantText: "placeholder", wantWrites: 1,
		},
		{
			name: "local time taken for UTC", choices: mixed,
			change:  func(f *Form) { f.SubmittedAt = time.Now().Add(time.Hour) },
			wantErr: apierrors.ErrFutureTime, optOutsRecorded: true, wantWrites: 1,
			wantAnswersAfter: onlyOptOut,
		},
		{
			name: "no time", choices: mixed, change: func(f *Form) { f.SubmittedAt = time.Time{} },
			wantErr: ErrInvalid, wantText: "SubmittedAt", mustRetry: true,
			wantAnswersAfter: unchanged,
		},
		{
			name: "no subject", choices: mixed, change: func(f *Form) { f.Subject = "" },
			wantErr: ErrInvalid, wantText: "Subject", mustRetry: true,
		},
	} {
		t.Run(tt.name, func(t *testing.T) {
			records := &formRecords{consentError: tt.consentError}
			log := new(logtest.Recorder)
			c := r.dialForms(t, records, WithLogger(log.Logger()))
			subject := uuid.New().String()
			for _, other := range []Form{
				formAt(subject, -time.Minute, tt.earlier), formAt(subject, time.Minute, tt.later),
			} {
				if err := c.RecordForm(t.Context(), other); err != nil {
					t.Fatal(err)
				}
			}
			records.writes.Store(0)

			form := formAt(subject, 0, tt.choices)
			if tt.change != nil {
				tt.change(&form)
			}
			err := c.RecordForm(t.Context(), form)

			if !errors.Is(err, tt.wantErr) {
				t.Fatalf("RecordForm() = %v, want %v", err, tt.wantErr)
			}
			if err != nil {
				wantFormError(t, err, tt.wantText, tt.optOutsRecorded, tt.mustRetry)
			}
			if got := records.writes.Load(); got != tt.wantWrites {
				t.Errorf("RecordForm() made %d writes, want %d", got, tt.wantWrites)
			}
			if warnings := log.Warnings(); len(warnings) > 0 {
				t.Errorf("RecordForm() logged %v, want nothing", warnings)
			}
			wantReasons(t, c, subject, tt.wantAnswersAfter)
		})
	}
}

func wantFormError(t *testing.T, err error, text string, optOutsRecorded, mustRetry bool) {
	t.Helper()
	failed, isFormError := errors.AsType[*FormError](err)
	_, hasCause := errors.AsType[*Error](err)
	if !isFormError || !hasCause || !strings.Contains(err.Error(), text) {
		t.Fatalf("RecordForm() = %#v (%v), want a *FormError and an *Error with %q", err, err, text)
	}
	if failed.OptOutsRecorded != optOutsRecorded || failed.MustRetry != mustRetry {
		t.Errorf("OptOutsRecorded, MustRetry = %t, %t, want %t, %t (%v)",
			failed.OptOutsRecorded, failed.MustRetry, optOutsRecorded, mustRetry, err)
	}
}

func TestRecordFormDuringOutage(t *testing.T) {
	t.Parallel()
	records := &formRecords{consentError: consent.ErrNoLeader}
	c := formFixture(t).dialForms(t, records, WithWriteTimeout(100*time.Millisecond))

	err := c.RecordForm(t.Context(), formAt("42", 0, map[string]bool{"ads": false, "stats": true}))
	wantFormError(t, err, "opt-outs may not be in effect", false, true)
	wantReasons(t, c, "42", map[string]string{"ads": "NO_CONSENT"})

	err = c.RecordForm(t.Context(), formAt("42", 0, map[string]bool{"stats": true}))
	wantFormError(t, err, "", true, true)
}

func TestRecordFormOutlivesItsCaller(t *testing.T) {
	t.Parallel()
	c := formFixture(t).dialForms(t, &formRecords{consentError: consent.ErrStorageFull})
	ctx, cancel := context.WithCancel(t.Context())
	cancel()

	err := c.RecordForm(ctx, formAt("42", 0, map[string]bool{"ads": false, "stats": true}))
	wantFormError(t, err, "", true, true)
	wantReasons(t, c, "42", map[string]string{"ads": "REFUSED"})
}

// A consent can be recorded and still have no effect, because a later suppression overrides it.
func TestRecordFormAfterLaterSuppression(t *testing.T) {
	t.Parallel()
	c := formFixture(t).dialForms(t, new(formRecords))
	_, err := c.Write(t.Context(), &consentv1.WriteEventsRequest{Events: []*consentv1.Event{
		{Subject: "42", Kind: consentv1.EventKind_EVENT_KIND_SUPPRESSED},
	}})
	if err != nil {
		t.Fatal(err)
	}

	err = c.RecordForm(t.Context(), formAt("42", 0, map[string]bool{"ads": true}))
	wantFormError(t, err, "ads is still denied (SUPPRESSED)", true, false)
}

// The second form comes from a machine whose clock is half an hour behind. Its caller must learn
// that the person stays allowed, although no retry can change that.
func TestRecordFormFailsForOverriddenOptOut(t *testing.T) {
	t.Parallel()
	c := formFixture(t).dialForms(t, new(formRecords), quietly)
	yes := formAt("42", 30*time.Minute, map[string]bool{"stats": true})
	if err := c.RecordForm(t.Context(), yes); err != nil {
		t.Fatal(err)
	}

	err := c.RecordForm(t.Context(), formAt("42", 0, map[string]bool{"stats": false}))
	wantFormError(t, err, "stats has a later consent", true, false)
	if !errors.Is(err, ErrNoEffect) {
		t.Errorf("RecordForm() = %v, want ErrNoEffect", err)
	}
}

// An outbox resends a form whose acknowledgement was lost. The person may have consented since.
func TestResentFormKeepsNewerConsent(t *testing.T) {
	t.Parallel()
	c := formFixture(t).dialForms(t, new(formRecords), quietly)
	no := formAt("42", 0, map[string]bool{"ads": false, "stats": false})
	no.SubmittedAt = time.Now().Add(-time.Second)
	if err := c.RecordForm(t.Context(), no); err != nil {
		t.Fatal(err)
	}

	proof := &consentv1.Evidence{
		Method: consentv1.Method_METHOD_WEB_FORM, Source: "banner", Reference: "banners/1",
	}
	if err := c.Grant(t.Context(), "42", proof, "stats"); err != nil {
		t.Fatal(err)
	}

	wantFormError(t, c.RecordForm(t.Context(), no), "stats has a later consent", true, false)
	wantReasons(t, c, "42", map[string]string{"ads": "REFUSED", "stats": "CONSENT"})
}

// A failed write may have recorded opt-outs. The session token must include them, or a cache that
// lags would still allow.
func TestFailedWritesAreRead(t *testing.T) {
	t.Parallel()
	form := func(choices map[string]bool) func(*Client, string) error {
		return func(c *Client, subject string) error {
			return c.RecordForm(t.Context(), formAt(subject, time.Minute, choices))
		}
	}
	write := func(invalid *consentv1.Event) func(*Client, string) error {
		return func(c *Client, subject string) error {
			optOut := &consentv1.Event{
				Subject: subject, Kind: consentv1.EventKind_EVENT_KIND_WITHDRAWN,
				Scope: &consentv1.Scope{Permissions: []string{"ads"}},
			}
			_, err := c.Write(t.Context(),
				&consentv1.WriteEventsRequest{Events: []*consentv1.Event{optOut, invalid}})
			if err != nil && !strings.Contains(err.Error(), "opt-outs") {
				t.Errorf("Write() = %v, want an error that mentions the opt-outs", err)
			}
			return err
		}
	}
	sale := &consentv1.Attributes{
		Relationship: consentv1.Relationship_RELATIONSHIP_CUSTOMER, Business: new(false),
	}

	r := formFixture(t)
	for name, fail := range map[string]func(*Client, string) error{
		"misspelled yes":        form(map[string]bool{"ads": false, "stat": true}),
		"misspelled no":         form(map[string]bool{"ads": false, "stat": false}),
		"yes without an effect": form(map[string]bool{"ads": false, "research": true}),
		"invalid event": write(&consentv1.Event{
			Kind: consentv1.EventKind_EVENT_KIND_GRANTED,
		}),
		"invalid event that is split": write(&consentv1.Event{
			Kind: consentv1.EventKind_EVENT_KIND_ATTRIBUTES_SET, Attributes: sale,
		}),
	} {
		t.Run(name, func(t *testing.T) {
			c := r.dialForms(t, new(formRecords), WithNearCache(nearBytes), quietly)
			subject := uuid.New().String()
			err := c.RecordForm(t.Context(), formAt(subject, 0, map[string]bool{"ads": true}))
			if err != nil || !c.Allowed(t.Context(), subject, "ads") {
				t.Fatalf("RecordForm() = %v, want nil and an ALLOW", err)
			}
			before := c.session.revision()

			if fail(c, subject) == nil {
				t.Fatal("write succeeded, want an error")
			}
			if after := c.session.revision(); after.Index <= before.Index {
				t.Errorf("session token = %v, want one after %v", after, before)
			}
			if c.Allowed(t.Context(), subject, "ads") {
				t.Error("Allowed() after the opt-out = true, want false")
			}
		})
	}
}

// A server without the RPC has recorded nothing, so the caller and the outbox must keep the form.
func TestRecordFormUnimplemented(t *testing.T) {
	t.Parallel()
	c := dial(t, fakeServer(t, func(s *grpc.Server) {
		consentv1.RegisterRecordServiceServer(s, consentv1.UnimplementedRecordServiceServer{})
	}), quietly)

	err := c.RecordForm(t.Context(), formAt("42", 0, map[string]bool{"ads": false}))
	wantFormError(t, err, "not implemented", false, true)

	row := StoredForm{ID: 1, Subject: "42", Text: `{"choices": {"ads": false}}`, Millis: 1}
	if done := c.DeliverForms(t.Context(), []StoredForm{row}); len(done) > 0 {
		t.Errorf("DeliverForms() = %v, want no row", done)
	}
}

// No retry finds the person behind a placeholder, so such a row must not stay queued.
func TestDeliverFormsDropsPlaceholder(t *testing.T) {
	t.Parallel()
	log := new(logtest.Recorder)
	c := formFixture(t).dialForms(t, new(formRecords), WithLogger(log.Logger()))
	var rows []StoredForm
	for i, choices := range []string{
		`{"ads": false}`, `{"ads": false, "stats": true}`, `{"ads": true}`,
	} {
		rows = append(rows, StoredForm{
			ID: int64(i + 1), Subject: "undefined", Text: choices, Millis: anHourAgo.UnixMilli(),
		})
	}

	if done := c.DeliverForms(t.Context(), rows); !slices.Equal(done, []int64{1, 2, 3}) {
		t.Errorf("DeliverForms() = %v, want [1 2 3]", done)
	}
	if got := strings.Count(log.String(), "form failed"); got != len(rows) {
		t.Errorf("DeliverForms() logged %d failures, want %d:\n%s", got, len(rows), log)
	}
}

func TestErase(t *testing.T) {
	t.Parallel()
	r := formFixture(t)
	c := r.dialForms(t, new(formRecords))
	yes := map[string]bool{"stats": true}
	for _, id := range []string{"42", "eva@example.com", "43"} {
		if err := c.RecordForm(t.Context(), formAt(id, 0, yes)); err != nil {
			t.Fatal(err)
		}
	}

	if err := c.Erase(t.Context(), "43", ""); !errors.Is(err, ErrInvalid) {
		t.Errorf("Erase() with an empty id = %v, want ErrInvalid", err)
	}
	if err := c.Erase(t.Context(), "42", "eva@example.com"); err != nil {
		t.Fatal(err)
	}
	wantReasons(t, c, "42", map[string]string{"stats": "ERASED"})
	wantReasons(t, c, "eva@example.com", map[string]string{"stats": "ERASED"})
	wantReasons(t, c, "43", map[string]string{"stats": "CONSENT"})

	queued := formAt("42", time.Minute, yes)
	wantFormError(t, c.RecordForm(t.Context(), queued), "(ERASED)", true, false)

	misspelled := dial(t, r.serve(t, "127.0.0.1:0").address, WithTenant("from"))
	if err := misspelled.Erase(t.Context(), "43"); !errors.Is(err, ErrUnknownPermission) {
		t.Errorf("Erase() in an unknown tenant = %v, want ErrUnknownPermission", err)
	}
}
