package console

import (
	"cmp"
	"context"
	"errors"
	"html/template"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"
	"uuid"

	"github.com/consentd/consentd/client"
	"github.com/consentd/consentd/cmd/internal/backoffice/people"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/protobuf/proto"
)

// formData is the template data for a form about a person.
type formData struct {
	person
	*action
	Words        *people.Renderer
	Events       []eventData     // events that can be corrected
	Facts        []people.Fact   // recorded attributes
	Wishes       []wish          // denied permissions that a new consent may allow
	Notice       uint32          // current notice version
	IsSuppressed bool            // the person is on the suppression list
	Channels     []channel       // choices in the bounce form
	Receipt      *people.Receipt // erasure preview; nil without the read role
	Changes      []changes       // of an erasure
	IsUnclear    bool            // the effect couldn't be computed
	IsUnknown    bool            // the person to erase has no record
	RequestID    string
	Mistake      string     // validation error for the submitted form
	Wrong        string     // the invalid field, if known
	Sent         url.Values // submitted or prefilled values
}

// fieldData is the template data for a form section.
type fieldData struct {
	formData
	Field string // the section's name, one of action.Fields
	Frame frame
}

// Field returns the template data for a form section.
func (d formData) Field(name string, f frame) fieldData { return fieldData{d, name, f} }

// Has reports whether the form was submitted with field set to value.
func (d formData) Has(field, value string) bool { return slices.Contains(d.Sent[field], value) }

// Marks returns the HTML attributes that highlight and focus a field, if it is the invalid one.
func (d formData) Marks(field string) template.HTMLAttr {
	if field != d.Wrong {
		return ""
	}
	return ` aria-invalid="true" autofocus`
}

// IsOpen reports whether the form has any options to choose from.
func (d formData) IsOpen() bool {
	needsChoice := slices.Contains(d.Fields, "entry") || slices.Contains(d.Fields, "wanted")
	return !needsChoice || len(d.Events)+len(d.Wishes) > 0
}

// channel is an option in the bounce form.
type channel struct {
	Name, Way string
	IsChosen  bool
}

// renderForm shows a form, with an optional validation error.
func (r *request) renderForm(status int, mistake string) error {
	data := formData{
		person:    r.who,
		action:    r.action(),
		Words:     r.words(0),
		RequestID: newRequestID(),
		Mistake:   mistake,
		Wrong:     r.wrong,
	}
	if data.action == nil || r.ParseForm() != nil {
		return errNotFound
	}
	data.Sent = r.Form

	for _, field := range data.Fields {
		if err := r.loadField(&data, field); err != nil {
			return err
		}
	}

	if data.Name == actionErase {
		return r.renderErasure(status, data)
	}
	return r.render(status, "person-form", data)
}

// loadField loads the data for a form section.
func (r *request) loadField(data *formData, field string) (err error) {
	switch field {
	case "entry":
		data.Events, err = r.correctable(data.Words)
	case "wanted":
		data.Wishes, err = r.wishes(data.Words)
	case "consent":
		data.Notice = newestNotice(data.Words.Policy())
		record, err := r.recordOf(r.Context(), data.ID)
		if err != nil {
			return err
		}
		data.IsSuppressed = record.GetSuppressedAt() != nil
	case "facts":
		file, err := r.tenant().Read(r.Context(), data.ID)
		if err != nil {
			return err
		}
		data.Facts = data.Words.FactsOf(&file.Subjects[0])
	case "bounce":
		data.Channels = r.bounceChannels(data.Words)
	}
	return err
}

// newestNotice returns the highest current notice version in a policy, or 0.
func newestNotice(pol *policy.Policy) (version uint32) {
	if pol == nil {
		return 0
	}
	for i := range pol.Permissions {
		version = max(version, pol.Permissions[i].NoticeCurrent)
	}
	return version
}

// bounceChannels returns the channels on which a message can bounce. The default selection is the
// channel that matches the person's id, or postal mail for other ids.
func (r *request) bounceChannels(words *people.Renderer) (channels []channel) {
	own := kindsOf(r.who.ID)
	if own == nil {
		own = []event.ChannelKind{event.KindPost}
	}
	chosen := cmp.Or(r.Form.Get("channel"), r.channels(own)[0])

	for _, name := range r.channels([]event.ChannelKind{
		event.KindEmail, event.KindPost, event.KindPhone, event.KindSMS,
		event.KindMessenger, event.KindAutocall, event.KindFax, event.KindPush,
	}) {
		channels = append(channels, channel{name, words.Channel(name), name == chosen})
	}
	return channels
}

// renderErasure shows the erasure form, with the result of a dry run.
func (r *request) renderErasure(status int, data formData) error {
	events := []*consentv1.Event{{Subject: data.ID, Kind: consentv1.EventKind_EVENT_KIND_ERASED}}
	reply, receipt, err := r.write(r.Context(), &consentv1.WriteEventsRequest{
		Events:       events,
		ValidateOnly: true,
		Compare:      true,
	})
	if err != nil {
		return err
	}

	data.Receipt = receipt
	data.IsUnclear = reply.GetComparison() == nil
	data.Changes = describeChanges(data.Words, events, reply.GetComparison())
	data.IsUnknown = r.isUnknown(r.who.ID)
	return r.render(status, "person-erase", data)
}

// correctable returns the person's correctable events, newest first.
func (r *request) correctable(words *people.Renderer) (entries []eventData, err error) {
	events, _, err := r.tenant().Events(r.Context(), r.who.ID, current(), false)
	for _, e := range slices.Backward(events) {
		if entry := describeEvent(words, e); entry.Name != "" {
			entries = append(entries, entry)
		}
	}
	return entries, err
}

// newRequestID returns a request id, which makes a form's submission idempotent.
func newRequestID() string { return uuid.NewV7().String() }

var errLongForm = &mistakeError{"This form is too long", "Dieses Formular ist zu lang"}

// submitForm previews a form's changes, and records the events once the user confirms. An erasure
// is confirmed by retyping the id.
func submitForm(r *request) error {
	if err := r.ParseForm(); err != nil {
		return errLongForm
	}
	a := r.action()
	if a == nil {
		return errNotFound
	}

	events, err := a.events(r)
	if err != nil {
		return r.reopenForm(err)
	}

	if r.PostFormValue("confirmed") == "" && a.Name != actionErase {
		return r.goToPreview()
	}
	return r.reopenForm(r.record(events))
}

// reopenForm shows the form again, with its values, if err says that one of them is invalid.
// Otherwise it returns err.
func (r *request) reopenForm(err error) error {
	if mistake, found := errors.AsType[*mistakeError](err); found {
		return r.renderForm(http.StatusBadRequest, mistake[r.language])
	}
	failed, isFromServer := errors.AsType[*client.Error](err)
	if _, kind := failureOf(err); kind != "invalid" || !isFromServer {
		return err
	}

	for _, detail := range failed.GRPCStatus().Details() {
		bad, _ := detail.(*errdetails.BadRequest)
		for _, violation := range bad.GetFieldViolations() {
			if mistake := r.rejected(violation); mistake != nil {
				return r.reopenForm(mistake)
			}
		}
	}
	return err
}

// formFields maps the last part of an event's field in the API to the field of a form.
var formFields = map[string]string{
	"occurred_at": "at",
	"linked":      "address",
	"method":      "method",
	"source":      "source",
	"reference":   "proof",
	"reason":      "reason",
	"author":      "author",
	"birth_date":  "birth",
	"country":     "country",
	"last_sale":   "sale",
}

// rejected returns the validation error for a value that the server has rejected. It returns nil if
// no field of a form has that value.
func (r *request) rejected(violation *errdetails.BadRequest_FieldViolation) error {
	path, why := violation.GetField(), violation.GetDescription()
	name, _, _ := strings.Cut(path[strings.LastIndexByte(path, '.')+1:], "[")

	switch field := formFields[name]; {
	case field == "":
		return nil
	case strings.Contains(why, "email address") && field != "address":
		return r.mistake(field,
			"This must not contain the person's e-mail address: write a ticket such as tickets/4471",
			"Das darf die E-Mail-Adresse der Person nicht enthalten: bitte ein Ticket wie "+
				"tickets/4471 angeben")
	case field == "method" && r.action().Name == actionConfirm:
		return r.mistake(field,
			"That doesn't confirm it: an e-mail address is confirmed by a link in a mail",
			"Das bestätigt es nicht: eine E-Mail-Adresse wird durch einen Link in einer Mail bestätigt")
	default:
		return r.mistake(field, "consentd doesn't accept this value: "+why,
			"consentd nimmt diesen Wert nicht an: "+why)
	}
}

// goToPreview saves the form as a draft with a new request id, and redirects to its preview. Each
// preview has its own URL, so that the Back button works. The draft is also stored under the
// previous request id, so that the old URL shows the new preview.
func (r *request) goToPreview() error {
	id, earlier := newRequestID(), r.PostForm.Get("request_id")
	r.PostForm.Set("request_id", id)
	r.PostForm.Del("confirmed")
	for _, address := range []string{id, earlier} {
		r.session.drafts.Store(draftKey(address, r.PathValue("action"), r.who.ID), r.PostForm)
	}
	return r.redirect(r.URL.Path + "?preview=" + id)
}

// draftKey returns the key of an unconfirmed form in the session's drafts.
func draftKey(id, action, person string) string { return id + " " + action + " " + person }

// keepDraft saves the submitted form as the person's draft with the given id, and returns the path
// that reopens it. A confirmed form reopens as its preview.
func (r *request) keepDraft(in *work, id, person string) (path string) {
	fields := maps.Clone(r.PostForm)
	fields.Del("addressee") // the letter form promises not to store a name or a postal address

	view := "change"
	if fields.Has("confirmed") {
		view = "preview"
		fields.Del("confirmed")
	}

	in.drafts.Store(draftKey(id, r.PathValue("action"), person), fields)
	return r.URL.Path + "?" + view + "=" + id
}

// formLife is how long a form can be submitted before servers reject its request id as too old.
const formLife = 10 * time.Minute

// openDraft restores a form's values from a draft.
func (r *request) openDraft(id string) (found bool) {
	kept, _ := r.session.drafts.Load(draftKey(id, r.PathValue("action"), r.who.ID))
	fields, found := kept.(url.Values)
	if found {
		r.Form, r.PostForm = fields, maps.Clone(fields)
	}
	return found
}

// showForm shows an empty form, a draft, or a draft's preview.
func showForm(r *request) error {
	query := r.URL.Query()
	id := cmp.Or(query.Get("preview"), query.Get("change"))
	if id != "" && !r.openDraft(id) {
		return errNotFound
	}
	if id == "" || !query.Has("preview") {
		return r.renderForm(http.StatusOK, "")
	}

	if renewed := r.PostForm.Get("request_id"); renewed != id {
		return r.redirect(r.URL.Path + "?preview=" + renewed)
	}

	kept, isSent := r.session.outcomes.Load(id)
	parsed, err := uuid.Parse(id)
	isExpired := err == nil && time.Since(backend.RequestID(parsed).Time().Std()) > formLife
	switch {
	case r.outcome(id) != nil:
		// The user navigated back to the preview after the write succeeded.
		return r.redirect(r.who.Path + "/recorded/" + id)
	case isSent && kept.(*outcome).mayBeRecorded(): //nolint:errcheck // the only type in the map
		r.PostForm.Set("late", "doubt")
	case !isSent && isExpired:
		return r.goToPreview()
	}

	now := r.console.clock.now()
	events, err := r.action().events(r)
	if err == nil {
		err = r.preview(http.StatusOK, events, "")
	}
	if _, kind := failureOf(err); kind == kindUnavailable && !now.IsZero() &&
		r.firstSent().IsZero() {
		// The server is unavailable. Save the submission time, so that a retried opt-out keeps its
		// original timestamp.
		r.PostForm.Set("sent", now.Format(time.RFC3339Nano))
		r.session.drafts.Store(draftKey(id, r.PathValue("action"), r.who.ID), r.PostForm)
	}
	return r.reopenForm(err)
}

// previewData is the template data for a form's preview.
type previewData struct {
	person
	*action
	effect
	Sent      url.Values // the form's fields, which the confirmation sends again
	IsUnknown bool       // the person has no record, so the form asks for confirmation
	IsTaken   bool       // see mayLinkStranger
	// IsUnclear is set if the decisions are unavailable. An opt-out can still be recorded.
	IsUnclear bool
	Mistake   string
}

// preview performs a dry run of the form's events, and shows the resulting changes.
func (r *request) preview(status int, events []*consentv1.Event, mistake string) error {
	events = datedDenials(events, r.firstSent())
	reply, _, err := r.write(r.Context(), &consentv1.WriteEventsRequest{
		Events:       events,
		ValidateOnly: true,
		Compare:      true,
	})
	if err != nil {
		return err
	}

	// A failed lookup must not prevent an opt-out.
	record, err := r.quickRecordOf(r.who.ID)
	data := previewData{
		person:    r.who,
		action:    r.action(),
		effect:    r.describeEffect(stamped(events, reply), reply, record, r.findings(), true),
		Sent:      r.PostForm,
		IsUnknown: err == nil && record == nil,
		IsTaken:   r.mayLinkStranger(),
		IsUnclear: reply.GetComparison() == nil,
		Mistake:   mistake,
	}
	if data.IsUnclear && !slices.ContainsFunc(events, isBlocking) {
		return &mistakeError{
			"This may allow something, and that isn't known at the moment: try again later.",
			"Das kann etwas erlauben, und das ist im Moment nicht bekannt: bitte später noch einmal.",
		}
	}

	for _, changed := range data.Changes {
		r.explainDenials(data.Words, changed)
	}

	if data.Name == actionCorrect {
		entries, err := r.correctable(data.Words)
		if err != nil {
			return err
		}
		for _, e := range entries {
			if e.Name == r.PostFormValue("event") {
				data.Entries = []people.EventText{e.EventText}
			}
		}
	}
	return r.render(status, "preview", data)
}

// isBlocking reports whether ev is a blocking event or records a guardian's refusal.
func isBlocking(ev *consentv1.Event) bool {
	facts := ev.GetAttributes()
	isRefusal := facts != nil && facts.GuardianAuthorised != nil && !facts.GetGuardianAuthorised()
	return people.EventOf(ev).IsDenial() || isRefusal
}

// stamped returns events with the times that the server gives them. An event without a time, or
// with one in the future, gets the time of the write.
func stamped(events []*consentv1.Event, reply *consentv1.WriteEventsResponse) []*consentv1.Event {
	events = slices.Clone(events)
	for i, e := range events {
		events[i] = proto.CloneOf(e)
		if at := e.GetOccurredAt(); at == nil || at.AsTime().After(reply.GetStamp().AsTime()) {
			events[i].OccurredAt = reply.GetStamp()
		}
	}
	return events
}

// isUnknown reports whether an id has no record. It returns false if the lookup fails, so that an
// opt-out can still be recorded.
func (r *request) isUnknown(id string) bool {
	record, err := r.quickRecordOf(id)
	return err == nil && record == nil
}

// quickRecordOf is like recordOf, but uses only half of the timeout, to leave time for a write.
func (r *request) quickRecordOf(id string) (*consentv1.SubjectRecord, error) {
	ctx, cancel := context.WithTimeout(r.Context(), r.console.o.AnswerTimeout/2)
	defer cancel()
	return r.recordOf(ctx, id)
}
