package server

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"
	"uuid"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/rules/event"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/server/callers"
	"github.com/consentd/consentd/server/internal/rpcerror"
	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"
)

const formPolicy = `
purposes:
  ads: {bases: [consent], direct_marketing: true}
  stats: {bases: [consent], direct_marketing: false}
  fraud: {bases: [legitimate_interest], direct_marketing: false}
  tax: {bases: [legal_obligation], statute: AO 147}
  news: {direct_marketing: true, channels: {email: {bases: [consent], double_opt_in: true}}}
`

// pickyReplica is a real replica that can admit only blocking events, as during a restore.
type pickyReplica struct {
	*fullReplica
	refusal error // returned for any other write, if set
}

func (r *pickyReplica) Write(ctx context.Context, w backend.Write) (backend.WriteResult, error) {
	if r.refusal != nil && !event.AreBlocking(w.Events) {
		return backend.WriteResult{}, r.refusal
	}
	return r.fullReplica.Write(ctx, w)
}

// formRig is a server with a real store, formPolicy, testCallers, and the caller app, which may
// check and send forms.
type formRig struct {
	rig
	store *pickyReplica
}

func newFormRig(t *testing.T) *formRig {
	t.Helper()
	store := &pickyReplica{fullReplica: newFullReplica(t)}
	r := &formRig{store: store}
	o := Options{
		State: store, Records: store, Policies: store, Cluster: store, Watching: store,
		Logger: slog.New(slog.DiscardHandler),
	}
	app := "  app: {token_sha256: " + callers.HashToken("app") + ", roles: [check-only, forms]}\n"
	o.Callers = callers.Fixed(parseCallers(t, testCallers()+app))
	if usesSidecar(t) {
		behindSidecar(t, &o)
	}
	r.server, r.conn = serve(t, o)
	r.connect(r.conn)

	must[*consentv1.PutPolicyResponse](t)(r.policies.PutPolicy(as(background(t), "policy"),
		&consentv1.PutPolicyRequest{Document: formPolicy}))
	return r
}

// send sends a form as a caller, and returns its outcome, even after an error.
func (r *formRig) send(
	t *testing.T, caller string, form *consentv1.RecordFormRequest,
) (*consentv1.RecordFormResponse, error) {
	t.Helper()
	outcome, err := r.records.RecordForm(as(background(t), caller), form)
	if err != nil {
		outcome = rpcerror.FormOutcome(err)
	}
	return outcome, err
}

// mustSend sends a form that has to succeed, and waits for the clock to advance.
func (r *formRig) mustSend(t *testing.T, form *consentv1.RecordFormRequest) {
	t.Helper()
	must[*consentv1.RecordFormResponse](t)(r.send(t, "forms", form))
	r.store.waitForNextStamp(t)
}

func (r *formRig) wantAllowed(t *testing.T, subject, permission string, want bool) {
	t.Helper()
	if got := r.store.allows(t, subject, permission); got != want {
		t.Errorf("%s is allowed = %t, want %t", permission, got, want)
	}
}

// formOf returns a valid form of the given age. A choice such as "-ads" is an opt-out.
func formOf(subject string, age time.Duration, choices ...string) *consentv1.RecordFormRequest {
	form := &consentv1.RecordFormRequest{
		Subject:     subject,
		SubmittedAt: ago(age),
		Evidence: &consentv1.Evidence{
			Method:    consentv1.Method_METHOD_WEB_FORM,
			Source:    "settings",
			Reference: "forms/" + uuid.New().String(),
		},
	}
	for _, choice := range choices {
		if name, isOptOut := strings.CutPrefix(choice, "-"); isOptOut {
			form.Refused = append(form.Refused, name)
		} else {
			form.Granted = append(form.Granted, name)
		}
	}
	return form
}

func errorReason(err error) string { return rpcerror.ReasonOf(err) }

// TestRecordFormOutcomes sends a form that refuses ads and grants stats, with one mistake each.
func TestRecordFormOutcomes(t *testing.T) {
	type form = consentv1.RecordFormRequest
	const invalid = "INVALID_ARGUMENT"
	grants := func(name string) func(*form) {
		return func(f *form) { f.Granted = append(f.Granted, name) }
	}
	refuses := func(name string) func(*form) {
		return func(f *form) { f.Refused = append(f.Refused, name) }
	}

	tests := []struct {
		name    string
		change  func(*form)
		caller  string
		refusal error

		reason, field         string
		isRecorded, isFinal   bool
		recordsAlsoTheConsent bool
	}{
		{name: "valid", isRecorded: true, isFinal: true, recordsAlsoTheConsent: true},
		{
			name: "repeated and uppercase names", change: refuses("ADS"),
			isRecorded: true, isFinal: true, recordsAlsoTheConsent: true,
		},
		{
			name: "both choices", change: grants("ads"),
			reason: "NO_EFFECT", isRecorded: true, isFinal: true, recordsAlsoTheConsent: true,
		},
		{
			name: "unknown consent", change: grants("raffle"),
			reason: "UNKNOWN_PERMISSION", isRecorded: true, isFinal: true,
		},
		{
			name: "malformed consent", change: grants("a b"),
			reason: invalid, field: "granted", isRecorded: true, isFinal: true,
		},
		{
			name: "no time", change: func(f *form) { f.SubmittedAt = nil },
			reason: invalid, field: "submitted_at", isRecorded: true, isFinal: true,
		},
		{
			name:   "seconds for milliseconds",
			change: func(f *form) { f.SubmittedAt = timestamppb.New(time.UnixMilli(1_800_000_000)) },
			reason: invalid, field: "submitted_at", isRecorded: true, isFinal: true,
		},
		{
			name:   "unset time",
			change: func(f *form) { f.SubmittedAt = timestamppb.New(time.Time{}) },
			reason: invalid, field: "submitted_at", isRecorded: true, isFinal: true,
		},
		{
			name:   "malformed opt-out and no source",
			change: func(f *form) { refuses("a b")(f); f.Evidence.Source = "" },
			reason: invalid, field: "refused",
		},
		{
			name: "no evidence", change: func(f *form) { f.Evidence = nil },
			reason: invalid, field: "evidence.reference", isRecorded: true, isFinal: true,
		},
		{
			name: "no source", change: func(f *form) { f.Evidence.Source = "" },
			reason: invalid, field: "evidence.source", isRecorded: true, isFinal: true,
		},
		{
			name: "unknown method", change: func(f *form) { f.Evidence.Method = 999 },
			reason: invalid, field: "evidence.method", isRecorded: true, isFinal: true,
		},
		{
			name:   "long reference",
			change: func(f *form) { f.Evidence.Reference = strings.Repeat("x", 5000) },
			reason: invalid, field: "evidence.reference", isRecorded: true, isFinal: true,
		},
		{
			name: "future", change: func(f *form) { f.SubmittedAt = ago(-time.Hour) },
			reason: "FUTURE_TIME", isRecorded: true, isFinal: true,
		},
		{name: "full disk", refusal: consent.ErrStorageFull, reason: "STORAGE_FULL",
			isRecorded: true},
		{name: "restore", refusal: consent.ErrRestoring, reason: "RESTORING", isRecorded: true},
		{name: "role refuse", caller: "refuse", reason: "PERMISSION_DENIED", isRecorded: true},
		{
			name: "role refuse and a typo", caller: "refuse", change: refuses("adds"),
			reason: "UNCOVERED",
		},
		{
			name: "unknown opt-out", change: refuses("adds"),
			reason: "UNCOVERED", recordsAlsoTheConsent: true,
		},
		{name: "malformed opt-out", change: refuses("a b"), reason: invalid, field: "refused"},
		{
			name:   "malformed opt-out and unknown consent",
			change: func(f *form) { refuses("a b")(f); grants("raffle")(f) },
			reason: invalid, field: "refused",
		},
	}

	r := newFormRig(t)
	for i, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			subject := fmt.Sprint("anna-", i)
			r.mustSend(t, formOf(subject, time.Hour, "ads"))
			sent := formOf(subject, 0, "-ads", "stats")
			if tt.change != nil {
				tt.change(sent)
			}
			caller := "forms"
			if tt.caller != "" {
				caller = tt.caller
			}

			r.store.refusal = tt.refusal
			outcome, err := r.send(t, caller, sent)
			r.store.refusal = nil

			if errorReason(err) != tt.reason || outcome.GetOptOutsRecorded() != tt.isRecorded ||
				outcome.GetIsFinal() != tt.isFinal || outcome.GetRevision() == "" {
				t.Errorf("RecordForm() = %v, %v, want reason %q, recorded = %t, final = %t and a revision",
					outcome, err, tt.reason, tt.isRecorded, tt.isFinal)
			}
			if tt.field != "" {
				wantViolation(t, err, tt.field)
			}
			r.wantAllowed(t, subject, "ads", false)
			r.wantAllowed(t, subject, "stats", tt.recordsAlsoTheConsent)
		})
	}
}

func TestRecordFormWithoutAPerson(t *testing.T) {
	r := newFormRig(t)
	otherTenant := formOf(anna, 0, "-ads", "stats")
	otherTenant.Tenant = "shpo"

	for _, tt := range []struct {
		name    string
		form    *consentv1.RecordFormRequest
		reason  string
		isFinal bool
	}{
		{"placeholder's opt-out", formOf("undefined", 0, "-ads"), "UNCOVERED", true},
		{"placeholder's choices", formOf("customer-null", 0, "-ads", "stats"), "UNCOVERED", true},
		{"placeholder's typo", formOf("undefined", 0, "-a b"), "INVALID_ARGUMENT", true},
		{"placeholder's consent", formOf("undefined", 0, "stats"), "INVALID_ARGUMENT", true},
		{"nil UUID's opt-out", formOf(uuid.Nil().String(), 0, "-ads"), "INVALID_ARGUMENT", true},
		{"nil UUID's consent", formOf(uuid.Nil().String(), 0, "stats"), "INVALID_ARGUMENT", true},
		{"no id", formOf("", 0, "-ads"), "INVALID_ARGUMENT", false},
		{"no choices", formOf(anna, 0), "INVALID_ARGUMENT", true},
		{"unknown tenant", otherTenant, "UNCOVERED", false},
	} {
		outcome, err := r.send(t, "forms", tt.form)
		if errorReason(err) != tt.reason || outcome.GetIsFinal() != tt.isFinal {
			t.Errorf("RecordForm(%s) = %v, %v, want reason %q and final = %t",
				tt.name, outcome, err, tt.reason, tt.isFinal)
		}
	}
}

func TestRecordFormDuringAnOutage(t *testing.T) {
	r := newFormRig(t)
	r.store.refusal = consent.ErrOutcomeUnknown

	outcome, err := r.send(t, "forms", formOf(anna, 0, "-ads", "stats"))
	if errorReason(err) != "OUTCOME_UNKNOWN" ||
		!proto.Equal(outcome, new(consentv1.RecordFormResponse)) {
		t.Errorf("RecordForm() = %v, %v, want an empty outcome and OUTCOME_UNKNOWN", outcome, err)
	}
}

func TestRecordFormListsIneffectiveChoices(t *testing.T) {
	r := newFormRig(t)
	r.mustSend(t, formOf(anna, time.Hour, "ads", "-stats", "-news/email"))
	late := formOf(anna, 2*time.Hour, "-ads", "-fraud", "-tax", "stats", "news/email")

	for caller, wantReason := range map[string]bool{"forms": false, "app": true} {
		outcome, err := r.send(t, caller, late)

		var got []string
		for _, choice := range outcome.GetIneffective() {
			problem := strings.TrimPrefix(choice.GetProblem().String(), "CHOICE_PROBLEM_")
			got = append(got, choice.GetPermission()+" "+problem)
		}
		want := []string{
			"stats STILL_DENIED", "news/email STILL_DENIED", "tax OTHER_BASIS", "ads LATER_CONSENT",
		}
		if diff := cmp.Diff(want, got); diff != "" || errorReason(err) != "NO_EFFECT" {
			t.Fatalf("RecordForm() = %v, want NO_EFFECT; choices (-want +got):\n%s", err, diff)
		}
		if strings.Contains(err.Error(), "denied (") != wantReason {
			t.Errorf("RecordForm() as %s = %v, want the denial's reason = %t", caller, err,
				wantReason)
		}
	}
}

func TestRecordFormAwaitsConfirmation(t *testing.T) {
	r := newFormRig(t)
	signUp := formOf(anna, time.Minute, "news/email", "stats")

	outcome, err := r.send(t, "forms", signUp)
	if err != nil || !slices.Equal(outcome.GetAwaitingConfirmation(), []string{"news/email"}) {
		t.Errorf("RecordForm() = %v, %v, want news/email to await its confirmation", outcome, err)
	}

	// A sender that missed the response must not ask a person who has left to confirm.
	r.mustSend(t, formOf(anna, 0, "-news/email"))
	if outcome, err = r.send(t, "forms", signUp); errorReason(err) != "NO_EFFECT" {
		t.Errorf("RecordForm(resent after an opt-out) = %v, %v, want NO_EFFECT", outcome, err)
	}
}

// TestResentFormKeepsALaterConsent resends an opt-out after the person has consented again.
func TestResentFormKeepsALaterConsent(t *testing.T) {
	r := newFormRig(t)
	for i, age := range []time.Duration{time.Second, 4 * time.Minute, 9 * time.Minute, time.Hour} {
		subject := fmt.Sprint("anna-", i)
		optOut := formOf(subject, age, "-ads", "-stats")
		r.mustSend(t, optOut)
		r.mustSend(t, formOf(subject, age/2, "ads"))

		slices.Reverse(optOut.Refused)
		if outcome, err := r.send(t, "forms", optOut); !outcome.GetIsFinal() {
			t.Errorf("RecordForm(resent after %s) = %v, %v, want it to be final", age, outcome, err)
		}
		r.wantAllowed(t, subject, "ads", true)
	}
}

func TestFormFromASlowClockCancelsAConsent(t *testing.T) {
	r := newFormRig(t)
	r.mustSend(t, formOf(anna, 0, "ads"))
	r.mustSend(t, formOf(anna, 2*time.Minute, "-ads"))
	r.wantAllowed(t, anna, "ads", false)
}

// TestLastFormFromAFastClockWins sends two forms in the order in which an outbox does if the first
// has to wait: the opt-out, the earlier consent, and the opt-out again.
func TestLastFormFromAFastClockWins(t *testing.T) {
	r := newFormRig(t)
	for i, ahead := range []time.Duration{30 * time.Second, 4 * time.Minute} {
		subject := fmt.Sprint("anna-", i)
		optOut := formOf(subject, -ahead, "-ads")
		r.mustSend(t, optOut)
		r.mustSend(t, formOf(subject, -ahead+time.Second, "ads"))

		r.mustSend(t, optOut)
		r.wantAllowed(t, subject, "ads", false)
	}
}

// TestResentFormAfterARetraction retracts a real opt-out, which its sender then sends again.
func TestResentFormAfterARetraction(t *testing.T) {
	r := newFormRig(t)
	for i, age := range []time.Duration{0, time.Hour} {
		subject := fmt.Sprint("anna-", i)
		r.mustSend(t, formOf(subject, 2*time.Hour, "ads"))
		optOut := formOf(subject, age, "-ads")
		r.mustSend(t, optOut)

		r.retractNewest(t, subject)
		r.wantAllowed(t, subject, "ads", true)

		r.mustSend(t, optOut)
		r.wantAllowed(t, subject, "ads", false)
	}
}

func (r *formRig) retractNewest(t *testing.T, subject string) {
	t.Helper()
	view := must[backend.View](t)(r.store.View(t.Context(), consent.Consistency{Full: true}))
	history, _, err := r.store.History(t.Context(), view.Tenants[defaultTenant], subject,
		backend.HistoryPage{Limit: 100})
	if err != nil {
		t.Fatal(err)
	}

	r.store.mustWrite(t, writeFor(subject, event.Event{
		Kind:       event.Retracted,
		Retraction: event.Retraction{Of: history[len(history)-1].Event.ID(), Reason: "bad deploy"},
	}))
}

func TestRecordFormCompletesAfterAFullDisk(t *testing.T) {
	r := newFormRig(t)
	form := formOf(anna, time.Second, "-ads", "stats")
	r.store.refusal = consent.ErrStorageFull
	if _, err := r.send(t, "forms", form); errorReason(err) != "STORAGE_FULL" {
		t.Fatalf("RecordForm() = %v, want STORAGE_FULL", err)
	}
	r.store.refusal = nil

	r.mustSend(t, form)
	r.wantAllowed(t, anna, "stats", true)
}

// TestErrorOfALargeFormFitsTheHeaders sends as many choices as a form may have.
func TestErrorOfALargeFormFitsTheHeaders(t *testing.T) {
	r := newFormRig(t)
	form := formOf(anna, 0, "-ads")
	for i := range 1000 {
		form.Granted = append(form.Granted, fmt.Sprint("not a name ", i))
	}

	outcome, err := r.send(t, "forms", form)
	wantViolation(t, err, "granted")
	if !outcome.GetIsFinal() || !outcome.GetOptOutsRecorded() {
		t.Errorf("RecordForm() = %v, want it final, with the opt-outs recorded", outcome)
	}
}

// TestFormWithUndecodableProof makes mistakes that only JSON allows.
func TestFormWithUndecodableProof(t *testing.T) {
	const form = `{"subject": "anna", "refused": ["recommendations/web"],
		"submitted_at": "2100-01-31T12:00:00Z",
		"evidence": {"method": "web_form", "source": "settings", "reference": "forms/2"}}`

	for _, tt := range []struct {
		edits      []string
		field      string
		isRecorded bool
	}{
		{[]string{"00Z", "00"}, "submitted_at", true},
		{[]string{"submitted_at", "submittedAt", "00Z", "00"}, "submitted", true},
		{[]string{"web_form", "webform"}, "evidence.method", true},
		{[]string{`"forms/2"`, "2", "00Z", "00"}, "submitted_at", true},
		{[]string{"source", "origin"}, "evidence", true},
		{[]string{`"subject"`, `"tennant": "shop", "subject"`}, "unknown field", false},
		{[]string{"00Z", "00", "}}", `}, "tennant": "shop"}`}, "submitted_at", false},
	} {
		r := newHTTPRig(t)
		r.write(t, grant("anna", "recommendations/web"))
		sent := strings.NewReplacer(tt.edits...).Replace(form)

		reply, body := r.do(t, r.request(t, http.MethodPost, "/v1/forms", sent))

		isFinal := strings.Contains(strings.ReplaceAll(body, " ", ""), `"is_final":true`)
		namesMistake := strings.Contains(body, tt.field) && !strings.Contains(body, "missing")
		if reply.StatusCode != http.StatusBadRequest || !namesMistake || isFinal != tt.isRecorded {
			t.Errorf("POST %s = %s, want an error about %s with final = %t",
				sent, body, tt.field, tt.isRecorded)
		}
		reason := reasonOf(t, r.check(t, "anna", "recommendations/web"))
		if isRefused := reason == consentv1.Reason_REASON_REFUSED; isRefused != tt.isRecorded {
			t.Errorf("after POST %s, the reason is %s, want refused = %t", sent, reason,
				tt.isRecorded)
		}
	}
}

// TestOptingInAfterAnObjection sends a yes for a permission with and without the basis consent.
func TestOptingInAfterAnObjection(t *testing.T) {
	t.Parallel()
	r := newGuardRig(t)
	const ads = "assessment: LIA-1, notice_at_collection: true, direct_marketing: true, bases: "
	r.mustPut(t, defaultTenant, purposes(
		"both", ads+"[consent, legitimate_interest]", "interest", ads+"[legitimate_interest]"))
	objected := objection(anna, "both", "interest")
	objected.OccurredAt = ago(time.Hour)
	r.write(t, objected)

	const remedy = "add consent to "
	namesRemedy := func() bool {
		request := &consentv1.ExplainRequest{Subject: anna, Permissions: []string{"interest"}}
		reply := must[*consentv1.ExplainResponse](t)(r.permissions.Explain(background(t), request))
		return strings.Contains(reply.String(), remedy)
	}
	if namesRemedy() {
		t.Errorf("the explanation says %q before any consent", remedy)
	}

	if _, err := r.records.RecordForm(background(t), formOf(anna, 0, "both")); err != nil {
		t.Errorf("RecordForm(both) = %v, want nil", err)
	}
	_, err := r.records.RecordForm(background(t), formOf(anna, 0, "interest"))
	if errorReason(err) != "NO_EFFECT" || !strings.Contains(err.Error(), remedy) || !namesRemedy() {
		t.Errorf("RecordForm(interest) = %v, want NO_EFFECT, and %q in it and in the explanation",
			err, remedy)
	}
}

func TestFormWithTooManyRefusals(t *testing.T) {
	r := newFormRig(t)
	r.mustSend(t, formOf(anna, 0, "ads"))
	form := formOf(anna, 0, "-ads")
	for i := range maxEvents {
		form.Refused = append(form.Refused, fmt.Sprint("vendor", i))
	}

	if _, err := r.send(t, "forms", form); errorReason(err) != "INVALID_ARGUMENT" {
		t.Errorf("RecordForm() = %v, want INVALID_ARGUMENT", err)
	}
	r.wantAllowed(t, anna, "ads", false)
}
