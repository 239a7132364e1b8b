package client

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/apierrors"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/test/logtest"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/server"
	"github.com/google/uuid"
)

const formPolicy = `
purposes:
  ads: {bases: [consent], profiling_for_marketing: true}
  stats: {bases: [consent]}
  research: {bases: [consent], notice: {current: 3, min_material: 2}}
  news: {bases: [consent], direct_marketing: true, double_opt_in: true, channels: {email: }}
`

// formRecords counts writes, and injects faults.
type formRecords struct {
	server.Records
	writes       atomic.Int32
	consentError error // returned for writes that contain a consent
	noPreview    bool  // makes Preview fail
}

func (r *formRecords) Write(ctx context.Context, w backend.Write) (backend.WriteResult, error) {
	r.writes.Add(1)
	isConsent := func(e event.SubjectEvent) bool { return e.Event.Kind == event.Granted }
	if r.consentError != nil && slices.ContainsFunc(w.Events, isConsent) {
		return backend.WriteResult{}, r.consentError
	}
	return r.Records.Write(ctx, w)
}

func (r *formRecords) Preview(ctx context.Context, w backend.Write) (backend.WriteResult, error) {
	if r.noPreview {
		return backend.WriteResult{}, consent.ErrOverloaded
	}
	return r.Records.Preview(ctx, w)
}

// formFixture returns a fixture with formPolicy in the tenant "forms", and without servers.
func formFixture(t *testing.T) *fixture {
	t.Helper()
	r := newFixture(t, 0)
	_, _, err := r.node.PutPolicy(t.Context(), backend.PolicyPut{
		Tenant: "forms", RequestID: backend.RequestID(uuid.Must(uuid.NewV7())),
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
		noPreview    bool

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
			name: "the same without answers", later: choices{"stats": false}, choices: mixed,
			noPreview: true, wantErr: ErrNoEffect, wantText: "stats is superseded",
			optOutsRecorded: true, wantWrites: 1,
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
			wantWrites:       3, // the server writes the opt-outs too
			wantAnswersAfter: onlyOptOut,
		},
		{
			name: "restore", choices: mixed, consentError: consent.ErrRestoring,
			wantErr: consent.ErrRestoring, optOutsRecorded: true, mustRetry: true, wantWrites: 2,
			wantAnswersAfter: onlyOptOut,
		},
		{
			name: "no source", choices: mixed, change: func(f *Form) { f.Source = "" },
			wantErr: ErrInvalid, wantText: "Source", optOutsRecorded: true, wantWrites: 1,
			wantAnswersAfter: onlyOptOut,
		},
		{
			name: "no reference", choices: mixed, change: func(f *Form) { f.Reference = "" },
			wantErr: ErrInvalid, wantText: "Reference", optOutsRecorded: true, wantWrites: 1,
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
			records := &formRecords{consentError: tt.consentError, noPreview: tt.noPreview}
			log := new(logtest.Recorder)
			c := r.dialForms(t, records, WithLogger(log.Logger()))
			subject := uuid.NewString()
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
