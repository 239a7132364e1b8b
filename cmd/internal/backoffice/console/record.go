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
	"time"

	"github.com/consentd/consentd/client"
	"github.com/consentd/consentd/cmd/internal/backoffice/people"
	"github.com/consentd/consentd/internal/api/answerdiff"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/google/uuid"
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
	Changes      []changes       // decisions that an erasure would change
	IsUnclear    bool            // Changes couldn't be computed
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
	reply, receipt, err := r.write(r.Context(), &consentv1.WriteEventsRequest{
		ValidateOnly: true,
		Compare:      true,
		Events: []*consentv1.Event{{
			Subject: data.ID,
			Kind:    consentv1.EventKind_EVENT_KIND_ERASED,
		}},
	})
	if err != nil {
		return err
	}

	data.Receipt = receipt
	data.IsUnclear = reply.GetComparison() == nil
	data.Changes = describeChanges(data.Words, reply.GetComparison())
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
func newRequestID() string { return uuid.Must(uuid.NewV7()).String() }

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
	if mistake, found := errors.AsType[*mistakeError](err); found {
		return r.renderForm(http.StatusBadRequest, mistake[r.language])
	}
	if err != nil {
		return err
	}

	if r.PostFormValue("confirmed") == "" && a.Name != actionErase {
		return r.goToPreview()
	}
	return r.record(events)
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
	isExpired := err == nil && time.Since(time.Unix(parsed.Time().UnixTime())) > formLife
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
	return err
}

// previewData is the template data for a form's preview.
type previewData struct {
	person
	*action
	Words     *people.Renderer
	Events    []people.EventText             // events to record or correct
	Reply     *consentv1.WriteEventsResponse // response to the dry run
	Sent      url.Values                     // the form's fields, which the confirmation sends again
	Changes   []changes
	Missing   []missing
	Remaining []people.AnswerText // see stillAllowed
	NewID     string              // id that the person will be linked with
	IsUnknown bool                // the person has no record, so the form asks for confirmation
	// IsUnclear is set if the decisions are unavailable. An opt-out can still be recorded.
	IsUnclear bool
	Mistake   string
}

// changes lists the decisions that a write changes for one of a person's ids.
type changes struct {
	ID      string // empty for linked ids, which are stored only as pseudonyms
	IDs     int    // number of ids with these changes; only linked ids are grouped
	Answers []change
}

type change struct{ Before, After people.AnswerText }

// preview performs a dry run of the form's events, and shows the resulting changes.
func (r *request) preview(status int, events []*consentv1.Event, mistake string) error {
	events = datedDenials(events, r.firstSent())
	reply, _, err := r.write(r.Context(), &consentv1.WriteEventsRequest{
		Events:       events,
		ValidateOnly: true,
		Compare:      true,
	})
	if errors.Is(err, client.ErrInvalid) && r.action().Name == actionConfirm {
		return r.renderForm(http.StatusBadRequest, r.say(phrase{
			"That doesn't confirm it: an e-mail address is confirmed by a link in a mail",
			"Das bestätigt es nicht: eine E-Mail-Adresse wird durch einen Link in einer Mail bestätigt",
		}))
	}
	if err != nil {
		return err
	}

	data := previewData{
		person:    r.who,
		action:    r.action(),
		Words:     r.words(0),
		Reply:     reply,
		Sent:      r.PostForm,
		IsUnknown: r.isUnknown(r.who.ID),
		IsUnclear: reply.GetComparison() == nil,
		Mistake:   mistake,
	}
	if data.IsUnclear && !slices.ContainsFunc(events, isBlocking) {
		return &mistakeError{
			"This may allow something, and that isn't known at the moment: try again later.",
			"Das kann etwas erlauben, und das ist im Moment nicht bekannt: bitte später noch einmal.",
		}
	}

	data.Events, data.NewID = describeWrite(data.Words, stamped(events, reply))
	if data.Name == actionCorrect {
		entries, err := r.correctable(data.Words)
		if err != nil {
			return err
		}
		for _, e := range entries {
			if e.Name == r.PostFormValue("event") {
				data.Events = []people.EventText{e.EventText}
			}
		}
	}

	data.Changes = describeChanges(data.Words, reply.GetComparison())
	data.Missing = findMissing(data.Words, reply, events)
	data.Remaining = stillAllowed(data.Words, reply, events[0])
	return r.render(status, "preview", data)
}

// stillAllowed returns the permissions that an opt-out names, but leaves allowed, such as those on
// a contract. It omits permissions with a later consent, which the page lists separately.
func stillAllowed(
	words *people.Renderer, reply *consentv1.WriteEventsResponse, ev *consentv1.Event,
) (list []people.AnswerText) {
	subjects := reply.GetComparison().GetSubjects()
	if !people.EventOf(ev).IsDenial() || len(subjects) == 0 {
		return nil
	}

	for _, a := range subjects[0].GetAnswers() {
		name := a.GetPermission()
		_, widest := answerdiff.Widest(a)
		isNamed := slices.Contains(ev.GetScope().GetPermissions(), name)
		isAllowed := a.GetAfter().GetAllowed() || widest.GetAllowed()
		hasLaterConsent := slices.ContainsFunc(reply.GetLaterConsents(),
			func(later *consentv1.LaterConsent) bool { return later.GetPermission() == name })

		if isNamed && isAllowed && !hasLaterConsent {
			answer := people.Answer{Permission: name, Usual: a.GetAfter(), Widest: widest}
			list = append(list, words.Answer(answer))
		}
	}
	return list
}

// isBlocking reports whether ev is a blocking event or records a guardian's refusal.
func isBlocking(ev *consentv1.Event) bool {
	facts := ev.GetAttributes()
	isRefusal := facts != nil && facts.GuardianAuthorised != nil && !facts.GetGuardianAuthorised()
	return people.EventOf(ev).IsDenial() || isRefusal
}

// stamped returns events with their server-assigned timestamps.
func stamped(events []*consentv1.Event, reply *consentv1.WriteEventsResponse) []*consentv1.Event {
	events = slices.Clone(events)
	for i, e := range events {
		events[i] = proto.CloneOf(e)
		events[i].OccurredAt = cmp.Or(e.GetOccurredAt(), reply.GetStamp())
	}
	return events
}

// describeWrite renders a write's events as text, and returns the newly linked id, if any.
func describeWrite(
	words *people.Renderer, events []*consentv1.Event,
) (texts []people.EventText, linked string) {
	for _, e := range events {
		texts = append(texts, words.Event(&consentv1.RecordedEvent{Event: e}))
		if ids := e.GetLinked(); len(ids) > 0 {
			linked = ids[0]
		}
	}
	return texts, linked
}

// describeChanges returns the changed decisions for each of a person's ids. Unnamed linked ids with
// identical changes are grouped. A new reason for the same decision doesn't count as a change.
func describeChanges(words *people.Renderer, compared *consentv1.Comparison) (list []changes) {
	for _, s := range compared.GetSubjects() {
		next := changes{ID: s.GetSubject(), IDs: 1}
		for _, a := range s.GetAnswers() {
			widestBefore, widestAfter := answerdiff.Widest(a)
			c := change{
				words.Answer(people.Answer{
					Permission: a.GetPermission(),
					Usual:      a.GetBefore(),
					Widest:     widestBefore,
				}),
				words.Answer(people.Answer{
					Permission: a.GetPermission(),
					Usual:      a.GetAfter(),
					Widest:     widestAfter,
				}),
			}
			if c.Before.Allowed != c.After.Allowed || c.Before.Partly != c.After.Partly {
				next.Answers = append(next.Answers, c)
			}
		}

		same := slices.IndexFunc(list, func(c changes) bool {
			return c.ID == "" && next.ID == "" && slices.Equal(c.Answers, next.Answers)
		})
		switch {
		case next.Answers == nil:
		case same >= 0:
			list[same].IDs++
		default:
			list = append(list, next)
		}
	}
	return list
}

// isUnknown reports whether an id has no record. It returns false if the lookup fails, so that an
// opt-out can still be recorded.
func (r *request) isUnknown(id string) bool {
	ctx, cancel := context.WithTimeout(r.Context(), r.console.o.AnswerTimeout/2)
	defer cancel()
	// Use only half of the timeout, to leave time for the write.
	record, err := r.recordOf(ctx, id)
	return err == nil && record == nil
}
