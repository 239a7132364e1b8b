package console

import (
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/consentd/consentd/cmd/internal/backoffice/people"
	"github.com/consentd/consentd/internal/lib/dates"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/table/idcell"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"
)

// action is a request that a person can make, with its form and the events that it records.
type action struct {
	// Name is the last segment of the form's URL, and its key in neededRoles.
	Name string
	// Says is the menu label, phrased as the person's request. If it is empty, the action is
	// reachable only from another action's pages.
	Says phrase
	// Hint is the help text for the menu label.
	Hint phrase
	// Title is the form's heading for an action without a menu label.
	Title phrase
	// Fields are the parts of the form: see the template "field".
	Fields []string
	// Done is the heading of the result page. Withdrawals use a different heading: see
	// outcome.Done.
	Done phrase
	// Page is the last URL segment of the action's page, if it has no form.
	Page string

	events func(*request) ([]*consentv1.Event, error)
}

// Action names that are referenced in other files.
const (
	actionWithdraw = "withdraw"
	actionProfile  = "profile"
	actionMove     = "move"
	actionCorrect  = "correct"
	actionAgain    = "again"
	actionConfirm  = "confirm"
	actionErase    = "erase"
)

// actions lists the actions in menu order.
var actions = []action{
	{
		Name:   actionWithdraw,
		Says:   phrase{"Stop this", "Das möchte ich nicht mehr"},
		Hint:   phrase{"Such as a newsletter, or calls", "Etwa einen Newsletter oder Anrufe"},
		Fields: []string{"scope", "received"},
		events: aboutScope(consentv1.EventKind_EVENT_KIND_WITHDRAWN),
	},
	{
		Name:   "object",
		Says:   phrase{"Stop everything", "Ich möchte gar nichts mehr"},
		Hint:   phrase{"Or all advertising", "Oder gar keine Werbung"},
		Fields: []string{"kind", "received"},
		Done:   phrase{"The objection is recorded", "Der Widerspruch ist erfasst"},
		events: (*request).objection,
	},
	{
		Name:   actionProfile,
		Says:   phrase{"Don't profile me", "Bilden Sie kein Profil von mir"},
		Hint:   phrase{"Other advertising goes on", "Andere Werbung geht weiter"},
		Fields: []string{"profiling", "received"},
		Done:   phrase{"The objection is recorded", "Der Widerspruch ist erfasst"},
		events: (*request).objection,
	},
	{
		Name:   actionMove,
		Says:   phrase{"I have a new address", "Ich habe eine neue Adresse"},
		Hint:   phrase{"Or a new phone number", "Oder eine neue Telefonnummer"},
		Fields: []string{"address"},
		Done:   phrase{"The new address is recorded", "Die neue Adresse ist erfasst"},
		events: (*request).move,
	},
	{
		Name:   "child",
		Says:   phrase{"My child is 13", "Mein Kind ist 13"},
		Hint:   phrase{"And what the parents say", "Und was die Eltern sagen"},
		Fields: []string{"child", "received"},
		Done:   phrase{"The age is recorded", "Das Alter ist erfasst"},
		events: (*request).child,
	},
	{
		Name:   "restrict",
		Says:   phrase{"Restrict my data", "Schränken Sie meine Daten ein"},
		Hint:   phrase{"Until a dispute is settled", "Bis ein Streit geklärt ist"},
		Fields: []string{"restriction", "received"},
		Done:   phrase{"That is recorded", "Das ist erfasst"},
		events: (*request).restriction,
	},
	{
		Name:   actionCorrect,
		Says:   phrase{"That is wrong", "Das stimmt nicht"},
		Hint:   phrase{"An entry, a fact, or a bounce", "Ein Eintrag, eine Angabe oder ein Rückläufer"},
		Fields: []string{"entry"},
		Done:   phrase{"The correction is recorded", "Die Berichtigung ist erfasst"},
		events: (*request).correction,
	},
	{
		Name:   "fact",
		Title:  phrase{"A fact is wrong", "Eine Angabe stimmt nicht"},
		Fields: []string{"facts", "proof"},
		Done:   phrase{"The correction is recorded", "Die Berichtigung ist erfasst"},
		events: (*request).facts,
	},
	{
		Name:   "bounce",
		Title:  phrase{"Messages come back", "Nachrichten kommen zurück"},
		Fields: []string{"bounce", "proof"},
		Done:   phrase{"That is recorded", "Das ist erfasst"},
		events: (*request).bounce,
	},
	{
		Name:   actionAgain,
		Says:   phrase{"I want it again", "Ich möchte es wieder"},
		Hint:   phrase{"A new consent, with its proof", "Eine neue Einwilligung mit Nachweis"},
		Fields: []string{"wanted", "consent"},
		Done:   phrase{"The consent is recorded", "Die Einwilligung ist erfasst"},
		events: (*request).resubscribe,
	},
	{
		Name:   actionConfirm,
		Title:  phrase{"The person has confirmed it", "Die Person hat es bestätigt"},
		Fields: []string{"wanted", "confirmation"},
		Done:   phrase{"The confirmation is recorded", "Die Bestätigung ist erfasst"},
		events: aboutScope(consentv1.EventKind_EVENT_KIND_CONFIRMED),
	},
	{
		Name: "prove",
		Says: phrase{"Prove it, or send me my data", "Ich möchte Auskunft"},
		Hint: phrase{"One consent, or a full copy", "Zu einer Einwilligung oder zu allem"},
		Page: "letter",
	},
	{
		Name:   actionErase,
		Says:   phrase{"Delete me", "Löschen Sie mich"},
		Hint:   phrase{"And never write to me again", "Und schreiben Sie mir nie wieder"},
		Done:   phrase{"The person is erased", "Die Person ist gelöscht"},
		events: (*request).erasure,
	},
}

// Heading returns the form's heading: the menu label in quotation marks, or else a.Title.
func (a action) Heading() phrase {
	if a.Says == (phrase{}) {
		return a.Title
	}
	return phrase{"“" + a.Says[0] + "”", "„" + a.Says[1] + "“"}
}

// action returns the action named in the URL, or nil if there is no such form.
func (r *request) action() *action {
	i := slices.IndexFunc(actions, func(a action) bool {
		return a.Name == r.PathValue("action") && a.Page == ""
	})
	if i < 0 {
		return nil
	}
	return &actions[i]
}

// Said returns the menu of things that a person may have asked for, limited to the actions that the
// console user is authorized to record.
func (f frame) Said() []action {
	return slices.DeleteFunc(slices.Clone(actions), func(a action) bool {
		return a.Says == (phrase{}) || !f.May(a.Name)
	})
}

// eventFromForm builds an event for the person from the form's time and evidence fields. It returns
// the event even if the time is invalid.
func (r *request) eventFromForm(kind consentv1.EventKind) (*consentv1.Event, error) {
	ev := &consentv1.Event{
		Subject: r.who.ID,
		Kind:    kind,
		Evidence: &consentv1.Evidence{
			Method:    consentv1.Method(consentv1.Method_value[r.PostFormValue("method")]),
			Reference: strings.TrimSpace(r.PostFormValue("proof")),
		},
	}
	isDenial := people.EventOf(ev).IsDenial()

	// The server timestamps a blocking event that has no time. Other events default to the time of
	// the preview, because they could otherwise be mistaken for replays.
	at := timeIn(r.PostForm)
	if at == "" && isDenial {
		return ev, nil
	}
	if at == "" {
		at = r.timeOfPreview()
	}

	span, err := r.parseTime(at)
	if span.Start.After(time.Now().Add(maxClockSkew)) {
		r.wrong = "at"
		err = errFuture
	}

	// Record a date-only opt-out at the end of that day, so that a consent on the same day can't
	// override it. If the day isn't over yet, let the server assign the time.
	switch {
	case !isDenial:
		ev.OccurredAt = timestamppb.New(span.Start)
	case span.OptOut.Before(time.Now()):
		ev.OccurredAt = timestamppb.New(span.OptOut)
	}
	return ev, err
}

// timeOfPreview returns the time at which the form was first processed. It saves that time in the
// form, so that the recorded event matches the preview.
func (r *request) timeOfPreview() string {
	at := r.PostFormValue("now")
	if at == "" {
		at = time.Now().Format(time.RFC3339Nano)
		r.PostForm.Set("now", at)
	}
	return at
}

var errFuture = &mistakeError{
	"This time is in the future: choose an earlier one",
	"Diese Zeit liegt in der Zukunft: bitte eine frühere wählen",
}

// mistake returns a validation error, and marks the field as invalid.
func (r *request) mistake(field, english, german string) error {
	r.wrong = field
	return &mistakeError{english, german}
}

// timeIn returns the form's date, followed by the time of day if one was entered.
func timeIn(form url.Values) string {
	return strings.TrimSpace(form.Get("at") + " " + form.Get("time"))
}

// maxClockSkew is the tolerated clock skew of a user's computer.
const maxClockSkew = 5 * time.Minute

func list(e *consentv1.Event, err error) ([]*consentv1.Event, error) {
	return []*consentv1.Event{e}, err
}

// everything is the form value that selects all permissions.
const everything = "*"

// scope returns the permissions that were chosen.
func (r *request) scope() (*consentv1.Scope, error) {
	chosen := r.PostForm["scope"]
	if slices.Contains(chosen, everything) {
		return &consentv1.Scope{Everything: true}, nil
	}
	if len(chosen) == 0 {
		return nil, r.mistake("scope", "Choose what it is about", "Bitte wählen, worum es geht")
	}
	return &consentv1.Scope{Permissions: chosen}, nil
}

// aboutScope returns a form handler that builds an event of the given kind for the permissions
// selected in the form.
func aboutScope(kind consentv1.EventKind) func(*request) ([]*consentv1.Event, error) {
	return func(r *request) ([]*consentv1.Event, error) {
		scope, err := r.scope()
		if err != nil {
			return nil, err
		}
		e, err := r.eventFromForm(kind)
		e.Scope = scope
		return list(e, err)
	}
}

// objection returns an objection to advertising or to profiling, or a withdrawal from everything.
func (r *request) objection() ([]*consentv1.Event, error) {
	e, err := r.eventFromForm(consentv1.EventKind_EVENT_KIND_OBJECTED)
	switch r.PostFormValue("kind") {
	case "marketing":
		e.Objection = consentv1.ObjectionKind_OBJECTION_KIND_MARKETING
	case "profiling":
		e.Objection = consentv1.ObjectionKind_OBJECTION_KIND_PROFILING
	case "all":
		e.Kind = consentv1.EventKind_EVENT_KIND_WITHDRAWN
		e.Scope = &consentv1.Scope{Everything: true}
	default:
		return nil, &mistakeError{"Choose what it is about", "Bitte wählen, worum es geht"}
	}
	return list(e, err)
}

// kindsOf returns the kinds of channels that reach an e-mail address or a phone number, and nil for
// any other id.
func kindsOf(id string) []event.ChannelKind {
	switch {
	case strings.Contains(id, "@"):
		return []event.ChannelKind{event.KindEmail}
	case strings.HasPrefix(id, "+"):
		return []event.ChannelKind{
			event.KindPhone, event.KindSMS, event.KindMessenger, event.KindAutocall,
			event.KindFax,
		}
	}
	return nil
}

// channels returns the policy's channels of the given kinds. If there are none, it returns the name
// of the first kind.
func (r *request) channels(kinds []event.ChannelKind) (names []string) {
	if policy := r.words(0).Policy(); policy != nil {
		for i := range policy.Permissions {
			p := &policy.Permissions[i]
			if slices.Contains(kinds, p.Kind) && !slices.Contains(names, p.Channel) {
				names = append(names, p.Channel)
			}
		}
	}
	if len(names) == 0 {
		names = []string{kinds[0].String()}
	}
	return names
}

// child returns the events for a child's age or birth date, and for the guardian's decision.
func (r *request) child() (events []*consentv1.Event, err error) {
	born, err := r.described()
	if err != nil {
		return nil, err
	}
	if born.Attributes.BirthDate != nil {
		events = append(events, born)
	}
	if answer := r.PostFormValue("guardian"); answer != "" {
		// Ignore the error, because r.described has already validated the time.
		e, _ := r.eventFromForm(consentv1.EventKind_EVENT_KIND_ATTRIBUTES_SET)
		e.Attributes = &consentv1.Attributes{GuardianAuthorised: new(answer == "yes")}
		events = append(events, e)
	}
	if len(events) == 0 {
		return nil, r.mistake("birth", "Write the child's age or date of birth",
			"Bitte Alter oder Geburtsdatum des Kindes angeben")
	}
	return events, nil
}

// writtenAge matches an age, such as "13", "13 J." and "13 years old".
var writtenAge = regexp.MustCompile(
	`(?i)^(\d+)[\s-]*(?:jährig|(?:years?|yrs?|y|jahre?|j)\.?[\s-]*(?:old|o|alt)?)?\.?$`)

// described returns an ATTRIBUTES_SET event with the form's age or birth date, if any.
func (r *request) described() (*consentv1.Event, error) {
	const oldest = 120
	e, err := r.eventFromForm(consentv1.EventKind_EVENT_KIND_ATTRIBUTES_SET)
	e.Attributes = &consentv1.Attributes{}
	text := strings.TrimSpace(r.PostFormValue("birth"))
	if text == "" || err != nil {
		return e, err
	}
	if written := writtenAge.FindStringSubmatch(text); written != nil {
		if age, err := strconv.Atoi(written[1]); err == nil && age <= oldest {
			people.SetAge(e, age, r.console.o.Zone)
			return e, nil
		}
	}
	if e.Attributes.BirthDate = r.pastDay(text); e.GetAttributes().GetBirthDate() <
		time.Now().AddDate(-oldest, 0, 0).Format(time.DateOnly) {
		return nil, r.mistake("birth",
			"This is neither an age nor a date of birth: write it as 13 or 2013-05-24",
			"Das ist weder ein Alter noch ein Geburtsdatum: bitte als 13 oder 24.05.2013 schreiben")
	}
	return e, nil
}

// pastDay parses a date that isn't in the future. It returns nil for any other input.
func (r *request) pastDay(text string) *string {
	read, err := dates.ParseRange(text, r.console.o.Zone)
	if err != nil || !read.IsDate || read.Start.After(time.Now()) {
		return nil
	}
	return new(read.Start.In(r.console.o.Zone).Format(time.DateOnly))
}

// restriction returns the start or the end of a restriction.
func (r *request) restriction() ([]*consentv1.Event, error) {
	if r.PostFormValue("restriction") != "ends" {
		return list(r.eventFromForm(consentv1.EventKind_EVENT_KIND_RESTRICTED))
	}

	// The lookup happens only before the preview, because a retry may find the restriction ended.
	if !r.PostForm.Has("restricted") {
		record, err := r.recordOf(r.Context(), r.who.ID)
		if err != nil {
			return nil, err
		}
		if restrictedAt(record).IsZero() {
			return nil, &mistakeError{
				"This person's data isn't restricted",
				"Die Daten dieser Person sind nicht eingeschränkt",
			}
		}

		r.PostForm.Set("restricted", restrictedHere)
		if slices.ContainsFunc(record.GetLinkedDenials(), isRestriction) {
			r.PostForm.Set("restricted", restrictedElsewhere)
		}
	}
	return list(r.eventFromForm(consentv1.EventKind_EVENT_KIND_UNRESTRICTED))
}

// Values of the form field "restricted", which says under which id the restriction was recorded.
const (
	restrictedHere      = "here"
	restrictedElsewhere = "elsewhere"
)

// correction returns an event that retracts the history entry selected in the form.
func (r *request) correction() ([]*consentv1.Event, error) {
	retraction := retractionOf(r.PostFormValue("event"))
	if retraction == nil {
		return nil, &mistakeError{"Choose the wrong entry", "Bitte den falschen Eintrag wählen"}
	}

	retraction.Reason = strings.TrimSpace(r.PostFormValue("reason"))
	retraction.Author = strings.TrimSpace(r.PostFormValue("author"))
	return []*consentv1.Event{{
		Subject:    r.who.ID,
		Kind:       consentv1.EventKind_EVENT_KIND_RETRACTED,
		Retraction: retraction,
	}}, nil
}

// retractionOf returns the retraction of the event with a name such as eventData.Name, or nil.
func retractionOf(name string) *consentv1.Retraction {
	revision, position, found := strings.Cut(name, "/")
	number, err := strconv.ParseUint(position, 10, 32)
	if !found || err != nil {
		return nil
	}
	return &consentv1.Retraction{Revision: revision, Position: new(uint32(number))}
}

// facts returns an event that sets the attributes entered in the form, such as the country.
func (r *request) facts() ([]*consentv1.Event, error) {
	e, err := r.described()
	if err != nil {
		return nil, err
	}
	a := e.GetAttributes()
	text := func(name string) string { return strings.TrimSpace(r.PostFormValue(name)) }
	if country := strings.ToUpper(text("country")); country != "" {
		if country != "UK" && idcell.CallingCode(country) == "" { // the server maps UK to GB
			return nil, r.mistake("country", "No country has this code: write two letters, such as DE",
				"Kein Land hat dieses Kürzel: bitte zwei Buchstaben schreiben, etwa DE")
		}
		a.Country = &country
	}
	a.LastSale = r.pastDay(text("sale"))
	if sale, _ := time.Parse(time.DateOnly, a.GetLastSale()); isTooEarly(sale) && text("sale") != "" {
		return nil, r.mistake("sale", "This isn't a day in the past: write it as 2013-05-24",
			"Das ist kein vergangener Tag: bitte als 24.05.2013 schreiben")
	}
	answers := map[string]*bool{"yes": new(true), "no": new(false)}
	a.ContractActive, a.Business = answers[text("contract")], answers[text("business")]
	a.Relationship = consentv1.Relationship(consentv1.Relationship_value[text("relationship")])
	if proto.Size(a) == 0 {
		return nil, &mistakeError{"Fill in what is wrong", "Bitte ausfüllen, was nicht stimmt"}
	}
	return list(e, nil)
}

// bounce records that an address is undeliverable, or deliverable again.
func (r *request) bounce() ([]*consentv1.Event, error) {
	channel := r.PostFormValue("channel")
	if channel == "" {
		return nil, &mistakeError{"Choose which messages", "Bitte wählen, welche Nachrichten"}
	}
	kind := consentv1.EventKind_EVENT_KIND_UNDELIVERABLE
	if r.PostFormValue("bounce") == "ends" {
		kind = consentv1.EventKind_EVENT_KIND_DELIVERABLE
	}
	e, err := r.eventFromForm(kind)
	e.Scope = &consentv1.Scope{Channels: []string{channel}}
	return list(e, err)
}

func (r *request) erasure() ([]*consentv1.Event, error) {
	again := r.PostFormValue("again")
	ids, _ := parseID(again, r.console.o.Country) // normalizes phone numbers
	if !slices.ContainsFunc(append(ids, again), func(id string) bool {
		return strings.EqualFold(strings.TrimSpace(id), strings.TrimSpace(r.who.ID))
	}) {
		return nil, r.mistake("again", "That is another id", "Das ist eine andere Kennung")
	}
	return list(r.eventFromForm(consentv1.EventKind_EVENT_KIND_ERASED))
}
