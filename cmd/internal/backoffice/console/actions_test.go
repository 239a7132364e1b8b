package console

import (
	"net/http"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/consentd/consentd/client"
	"github.com/consentd/consentd/consent"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"google.golang.org/protobuf/proto"
)

// actionsPolicy has permissions that require double opt-in, plain consent, or no consent.
const actionsPolicy = `
notice: {current: 3, min_material: 1}
purposes:
  newsletter:
    direct_marketing: true
    channels:
      email: {bases: [consent], double_opt_in: true}
      phone: {bases: [consent]}
      post: {bases: [legitimate_interest], assessment: letters, notice_at_collection: true}
  offers:
    direct_marketing: true
    channels:
      email: {bases: [consent]}
      post: {bases: [legitimate_interest], assessment: letters, notice_at_collection: true}
`

const (
	newAnna = "anna@example.net"
	annaTel = "+491711234567"
)

// by returns a copy of e with its subject set to id.
func by(id string, e *consentv1.Event) *consentv1.Event {
	e = proto.CloneOf(e)
	e.Subject = id
	return e
}

// eventOf returns an event dated one minute ago, scoped to the given permissions, if any.
func eventOf(kind consentv1.EventKind, permissions ...string) *consentv1.Event {
	e := grant(time.Minute, permissions...)
	e.Kind, e.Evidence = kind, nil
	if permissions == nil {
		e.Scope = nil
	}
	return e
}

// allowed returns the permissions that are allowed for id. It queries the server directly,
// bypassing the console.
func allowed(t *testing.T, c *client.Client, id string) string {
	t.Helper()
	var list []string
	for _, permission := range []string{
		"newsletter/email", "newsletter/phone", "newsletter/post", "offers/email", "offers/post",
	} {
		answer, err := c.Check(t.Context(), client.Question{
			Subject: id, Permission: permission, Consistency: consent.Consistency{Full: true},
		})
		if err != nil {
			t.Fatal(err)
		}
		if answer.Allowed {
			list = append(list, permission)
		}
	}
	return strings.Join(list, " ")
}

// say submits the form for an action on a person, and then confirms the preview.
func (b *browser) say(id, action string, fields url.Values) (preview, recorded reply) {
	b.t.Helper()
	path := b.find(id).path + "/record/" + action
	b.get(path, http.StatusOK)
	preview = b.post(path, http.StatusOK, fields)
	confirmed := preview.fields()
	if strings.Contains(preview.text, `name="unknown"`) {
		b.post(path, http.StatusBadRequest, confirmed).mustHave(b.t, "Nothing was recorded")
		confirmed.Set("unknown", "yes")
	}
	if strings.Contains(preview.text, `name="same"`) {
		b.post(path, http.StatusBadRequest, confirmed).mustHave(b.t, "Nothing was recorded")
		confirmed.Set("same", "yes")
	}
	return preview, b.post(path, http.StatusOK, confirmed)
}

// TestBounceFormPreselectsChannel checks that the bounce form preselects the channel that matches
// the person's ID.
func TestBounceFormPreselectsChannel(t *testing.T) {
	t.Parallel()
	c := newClient(t)
	putPolicy(t, c, actionsPolicy)
	b := open(t, c)
	for id, channel := range map[string]string{anna: "email", annaTel: "phone", "1001": "post"} {
		b.get(b.find(id).path+"/record/bounce", http.StatusOK).
			mustHave(t, `<option value="`+channel+`" selected>`)
	}
}

// TestOptOutThatLeavesAPermissionAllowed checks the note on the preview and on the result page.
func TestOptOutThatLeavesAPermissionAllowed(t *testing.T) {
	t.Parallel()
	c := newClient(t)
	putPolicy(t, c, actionsPolicy+"  invoices: {bases: [legal_obligation], statute: Sec. 147 AO}\n")
	b := open(t, c)

	for _, tt := range []struct {
		action string
		fields url.Values
		want   bool
	}{
		{"withdraw", url.Values{"scope": {"invoices", "offers/post"}}, true},
		{"withdraw", url.Values{"scope": {"newsletter/post"}}, false},
		{"withdraw", url.Values{"scope": {everything}}, false},
		{"object", url.Values{"kind": {"marketing"}}, false},
	} {
		preview, recorded := b.say(anna, tt.action, tt.fields)
		for _, page := range []reply{preview, recorded} {
			_, note, got := strings.Cut(page.text, "This stays allowed all the same")
			note, _, _ = strings.Cut(note, "</ul>")
			if got != tt.want || (got && strings.Count(note, "<li>") != 1) {
				t.Errorf("%s %v has the note %q, want a note about invoices: %t",
					tt.action, tt.fields, note, tt.want)
			}
		}
	}
}

// retractAll retracts every event of an id.
func retractAll(t *testing.T, c *client.Client, id string) {
	t.Helper()
	for _, e := range events(t, c, id) {
		write(t, c, &consentv1.Event{
			Subject: id, Kind: consentv1.EventKind_EVENT_KIND_RETRACTED,
			Retraction: &consentv1.Retraction{
				Revision: e.GetRevision(), Position: e.Position, Reason: "mistake", Author: "desk",
			},
		})
	}
}

// TestRetractedOptOutAppliesAgain records a retracted opt-out again, with the same ticket.
func TestRetractedOptOutAppliesAgain(t *testing.T) {
	t.Parallel()
	c := newClient(t)
	putPolicy(t, c, actionsPolicy)
	b := open(t, c)
	fields := url.Values{"scope": {"offers/post"}, "at": {"2026-01-10"}, "proof": {"tickets/1"}}
	b.say(anna, "withdraw", fields)
	retractAll(t, c, anna)

	_, recorded := b.say(anna, "withdraw", fields)
	got := allowed(t, c, anna)
	if strings.Contains(recorded.text, "has no effect") || strings.Contains(got, "offers/post") {
		t.Errorf("the opt-out leaves %q allowed, want no offers/post, and no warning on:\n%s",
			got, recorded.text)
	}
}

// TestAges checks that common ways of writing an age are parsed and displayed as an age.
func TestAges(t *testing.T) {
	t.Parallel()
	b := open(t, newClient(t))
	path := b.find(anna).path + "/record/child"
	birth := "Age: 13 years old on "
	for _, typed := range []string{
		"13", "13 Jahre", "13 J.", "13 Jahre alt", "13 years", "13 years old", "13yo", "13-jährig",
	} {
		b.post(path, http.StatusOK, url.Values{"birth": {typed}}).
			mustHave(t, birth, "Understood from “"+typed+"”")
	}
	for _, typed := range []string{"13 months", "130 years", "-13", "13 14", "years"} {
		b.post(path, http.StatusBadRequest, url.Values{"birth": {typed}}).
			mustHave(t, "neither an age nor a date of birth", `value="`+typed+`" aria-invalid="true" autofocus`)
	}
}

func TestRecordActions(t *testing.T) {
	t.Parallel()
	const everything = "newsletter/phone newsletter/post offers/email offers/post"
	informed := func(e *consentv1.Event) *consentv1.Event {
		e.Evidence.NoticeVersion = 3
		return e
	}
	consents := informed(grant(time.Hour, "newsletter/phone", "offers/email"))
	proof := url.Values{
		"method": {"METHOD_PHONE"}, "source": {"hotline"}, "proof": {"tickets/1"}, "notice": {"3"},
	}
	with := func(fields url.Values, name string, values ...string) url.Values {
		all := url.Values{name: values}
		for name, values := range fields {
			all[name] = values
		}
		return all
	}
	tests := []struct {
		name   string
		before []*consentv1.Event
		id     string // defaults to anna
		action string
		fields url.Values
		// preview and recorded are the strings expected on the preview page and the result page.
		preview, recorded []string
		// anna and newAnna are the permissions allowed afterwards for the old ID and the new
		// address.
		anna, newAnna string
	}{
		{
			name: "stop this", before: []*consentv1.Event{consents}, action: "withdraw",
			fields: url.Values{"scope": {"offers/email"}},
			anna:   "newsletter/phone newsletter/post offers/post", newAnna: "newsletter/post offers/post",
		},
		{
			name: "stop everything", before: []*consentv1.Event{consents}, action: "object",
			fields:   url.Values{"kind": {"all"}},
			preview:  []string{"Opted out of everything.", "Opted out."}, // postal mail never had a consent
			recorded: []string{"The withdrawal is recorded"},
			newAnna:  "newsletter/post offers/post",
		},
		{
			name: "stop this, with a linked id", before: []*consentv1.Event{
				consents, by(newAnna, consents),
				{Subject: anna, Kind: consentv1.EventKind_EVENT_KIND_LINKED, Linked: []string{newAnna}},
			},
			action: "withdraw", fields: url.Values{"scope": {"offers/email"}},
			preview: []string{"Under another id of this person"},
			anna:    "newsletter/phone newsletter/post offers/post",
			newAnna: "newsletter/phone newsletter/post offers/post",
		},
		{
			name: "a new address", before: []*consentv1.Event{
				consents, by(newAnna, informed(grant(time.Hour, "newsletter/phone"))),
				eventOf(consentv1.EventKind_EVENT_KIND_WITHDRAWN, "offers/post"),
			},
			action: "move", fields: url.Values{"address": {"Anna <" + newAnna + ">"}},
			preview:  []string{"Under " + newAnna, "Under " + anna, "Messages to the old address stop"},
			recorded: []string{"Only consents that were given for the new address", newAnna},
			anna:     "newsletter/phone", newAnna: "newsletter/phone",
		},
		{
			name: "a child", before: []*consentv1.Event{consents}, action: "child",
			fields:  url.Values{"birth": {"13"}},
			preview: []string{"Too young to agree alone, and no guardian did."},
			newAnna: "newsletter/post offers/post",
		},
		{
			name: "a child with an agreement", before: []*consentv1.Event{consents}, action: "child",
			fields: url.Values{"birth": {"13"}, "guardian": {"yes"}},
			anna:   "newsletter/phone offers/email", newAnna: "newsletter/post offers/post",
		},
		{
			name: "a restriction", before: []*consentv1.Event{consents}, action: "restrict",
			newAnna: "newsletter/post offers/post",
		},
		{
			name: "the end of a restriction", action: "restrict",
			before: []*consentv1.Event{
				consents, eventOf(consentv1.EventKind_EVENT_KIND_RESTRICTED),
			},
			fields: url.Values{"restriction": {"ends"}}, anna: everything,
			newAnna: "newsletter/post offers/post",
		},
		{
			name: "a wrong fact", before: []*consentv1.Event{consents}, action: "fact",
			fields:  url.Values{"birth": {"2016-05-24"}, "relationship": {"RELATIONSHIP_CUSTOMER"}},
			preview: []string{"Date of birth: 24 May 2016", "Customer relationship: customer"},
			newAnna: "newsletter/post offers/post",
		},
		{
			name: "letters come back", before: []*consentv1.Event{consents}, action: "bounce",
			fields: url.Values{"channel": {"post"}}, anna: "newsletter/phone offers/email",
			newAnna: "newsletter/post offers/post",
		},
		{
			name: "again, after an objection", action: "again",
			before: []*consentv1.Event{eventOf(consentv1.EventKind_EVENT_KIND_OBJECTED)},
			fields: with(proof, "scope", "offers/email", "newsletter/post"),
			// The objection to offers by post still applies.
			anna: "newsletter/post offers/email", newAnna: "newsletter/post offers/post",
		},
		{
			name: "again, after a restriction, a bounce and a suppression", action: "again",
			before: []*consentv1.Event{
				eventOf(consentv1.EventKind_EVENT_KIND_RESTRICTED),
				eventOf(consentv1.EventKind_EVENT_KIND_UNDELIVERABLE),
				eventOf(consentv1.EventKind_EVENT_KIND_SUPPRESSED),
			},
			fields:  with(proof, "scope", "offers/email", "newsletter/post"),
			preview: []string{"What is still missing", "<li>Newsletter by post: "},
			anna:    "offers/email", newAnna: "newsletter/post offers/post",
		},
		{
			name: "again, after an objection under another id", action: "again",
			before: []*consentv1.Event{
				by(newAnna, eventOf(consentv1.EventKind_EVENT_KIND_OBJECTED)),
				{Subject: anna, Kind: consentv1.EventKind_EVENT_KIND_LINKED, Linked: []string{newAnna}},
			},
			fields: with(proof, "scope", "offers/email", "newsletter/post"),
			anna:   "newsletter/post offers/email",
		},
		{
			name: "again, with a confirmation", action: "again",
			before: []*consentv1.Event{eventOf(consentv1.EventKind_EVENT_KIND_OBJECTED)},
			fields: with(proof, "scope", "newsletter/email"),
			recorded: []string{
				"What is still missing", "the confirmation",
				`/record/confirm?proof=tickets%2F1&amp;scope=newsletter%2Femail`,
			},
			newAnna: "newsletter/post offers/post",
		},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			c := newClient(t)
			putPolicy(t, c, actionsPolicy)
			if len(tt.before) > 0 {
				write(t, c, tt.before...)
			}
			id := anna
			if tt.id != "" {
				id = tt.id
			}
			preview, recorded := open(t, c).say(id, tt.action, tt.fields)
			preview.mustHave(t, tt.preview...)
			recorded.mustHave(t, tt.recorded...)
			if got := allowed(t, c, id); got != tt.anna {
				t.Errorf("allowed(%s) = %q, want %q; preview:\n%s", id, got, tt.anna, preview.text)
			}
			if got := allowed(t, c, newAnna); got != tt.newAnna {
				t.Errorf("allowed(%s) = %q, want %q", newAnna, got, tt.newAnna)
			}
		})
	}
}
