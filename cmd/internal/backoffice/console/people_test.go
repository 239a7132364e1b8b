package console

import (
	"html"
	"maps"
	"net/http"
	"net/url"
	"regexp"
	"strings"
	"testing"
	"time"
	"uuid"

	"github.com/consentd/consentd/client"
	"github.com/consentd/consentd/cmd/internal/backoffice/people"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"google.golang.org/protobuf/types/known/timestamppb"
)

const anna = "anna@example.com"

// grant returns a consent event with proof that occurred the given duration ago.
func grant(ago time.Duration, permissions ...string) *consentv1.Event {
	return &consentv1.Event{
		Subject: anna, Kind: consentv1.EventKind_EVENT_KIND_GRANTED,
		OccurredAt: timestamppb.New(time.Now().Add(-ago)),
		Scope:      &consentv1.Scope{Permissions: permissions},
		Evidence: &consentv1.Evidence{
			Method: consentv1.Method_METHOD_WEB_FORM, Source: "checkout", Reference: "forms/8812",
		},
	}
}

// find opens a person's page.
func (b *browser) find(id string) reply {
	b.t.Helper()
	found := b.post("/people", http.StatusOK, url.Values{"subject": {id}})
	if strings.Contains(found.path, "anna") {
		b.t.Errorf("URL path %s leaks the person's ID", found.path)
	}
	return found
}

// isAllowed checks a permission for anna directly on the server, bypassing the console.
func isAllowed(t *testing.T, c *client.Client, permission string) bool {
	t.Helper()
	answer, err := c.Check(t.Context(), client.Question{
		Subject: anna, Permission: permission, Consistency: consent.Consistency{Full: true},
	})
	if err != nil {
		t.Fatal(err)
	}
	return answer.Allowed
}

func countEvents(t *testing.T, c *client.Client) int {
	t.Helper()
	held, err := consentv1.NewRecordServiceClient(c.Conn()).ListEvents(t.Context(),
		&consentv1.ListEventsRequest{Subject: anna, Consistency: current()})
	if err != nil {
		t.Fatal(err)
	}
	return len(held.GetEvents())
}

func TestPersonPage(t *testing.T) {
	t.Parallel()
	c := newClient(t)
	b := open(t, c)
	for id, kind := range map[string]string{anna: "address", "+493012345678": "number", "K-1": "id"} {
		page := b.find(id)
		page.mustHave(t, "Nothing is recorded under this "+kind+".", "Record an opt-out all the same")
		if strings.Contains(page.text, "<table") {
			t.Errorf("page of an unknown person has a decision table, want none:\n%s", page.text)
		}
	}
	write(t, c, grant(time.Hour, "newsletter/email"))
	b.find(anna).mustHave(t, "Allowed: 1 of 2 permissions.", "Gave consent, with all that it needs.",
		"No consent is recorded.", "forms/8812")
	b.post("/settings", http.StatusOK, url.Values{"language": {"de"}})
	b.find(anna).mustHave(t, "Erlaubt: 1 von 2 Nutzungsarten.", "Keine Einwilligung ist erfasst.")
	b.get("/people/AAAA", http.StatusNotFound)
}

func TestPastAnswers(t *testing.T) {
	t.Parallel()
	c := newClient(t)
	write(t, c, grant(time.Hour, "newsletter/email"))
	b := open(t, c)
	path := b.find(anna).path + "/past?at="
	b.get(path+url.QueryEscape(time.Now().Add(time.Hour).UTC().Format("2006-01-02T15:04")),
		http.StatusBadRequest).mustHave(t, "in the future")
	b.get(path+"yesterday", http.StatusBadRequest).mustHave(t, "Nothing was recorded")
	now := time.Now().UTC().Format(time.RFC3339Nano)
	b.get(path+url.QueryEscape(now), http.StatusOK).mustHave(t, "Allowed: 1 of 2 permissions.")
	late := grant(time.Minute, "newsletter/email")
	late.Kind, late.Evidence = consentv1.EventKind_EVENT_KIND_WITHDRAWN, nil
	write(t, c, late)
	b.get(path+url.QueryEscape(now), http.StatusOK).mustHave(t, "Allowed: 0 of 2 permissions.",
		"By what was recorded then, consentd answered: Allowed.")
}

func TestIncompleteFormsRecordNothing(t *testing.T) {
	t.Parallel()
	c := newClient(t)
	write(t, c, grant(time.Hour, "newsletter/email"))
	b := open(t, c)
	path := b.find(anna).path + "/record/"
	for action, fields := range map[string]url.Values{
		"withdraw": {"confirmed": {"yes"}},
		"object":   {"confirmed": {"yes"}, "kind": {"marketing"}}, // without a request id
		"correct":  {"confirmed": {"yes"}, "event": {"none"}},
	} {
		b.post(path+action, http.StatusBadRequest, fields).mustHave(t, "Nothing was recorded")
	}
	b.post(path+"withdraw", http.StatusBadRequest, url.Values{
		"method": {"METHOD_PHONE"}, "proof": {"tickets/4471"},
	}).mustHave(t, `value="METHOD_PHONE" selected`, `value="tickets/4471"`) // the input is preserved
	b.post(path+"object", http.StatusBadRequest, url.Values{"kind": {"all"}, "at": {"last week"}}).
		mustHave(t, `value="all" checked`)
	b.post(path+"withdraw", http.StatusBadRequest, url.Values{"scope": {"*"}, "at": {"last week"}}).
		mustHave(t, `value="*" checked`)
	b.post(path+"grant", http.StatusNotFound, nil)
	if n := countEvents(t, c); n != 1 {
		t.Errorf("got %d events after submitting invalid forms, want 1", n)
	}
}

// TestOptOutDateWithoutTime checks that an opt-out accepts a date without a time, because a postal
// letter has only a date.
func TestOptOutDateWithoutTime(t *testing.T) {
	t.Parallel()
	b := open(t, newClient(t))
	path := b.find(anna).path
	for clock, want := range map[string]string{
		"": "15 March 2026", "10:30": "15 March 2026, 10:30",
	} {
		at := url.Values{"scope": {"*"}, "at": {"2026-03-15"}, "time": {clock}}
		b.post(path+"/record/withdraw", http.StatusOK, at).mustHave(t, want)
	}
	b.get(path+"/past?at=2026-03-15&time=10:30", http.StatusOK).mustHave(t, "15 March 2026, 10:30")
}

func TestCorrection(t *testing.T) {
	t.Parallel()
	c := newClient(t)
	write(t, c, grant(time.Hour, "newsletter/email"))
	b := open(t, c)
	path := b.find(anna).path + "/record/correct"
	form := b.get(path, http.StatusOK).text
	_, event, _ := strings.Cut(form, `name="event" value="`)
	event, _, _ = strings.Cut(event, `"`)
	preview := b.post(path, http.StatusOK, url.Values{
		"event": {event}, "reason": {"it was another Anna"}, "author": {"service desk"},
	})
	preview.mustHave(t, "Afterwards", "This entry will no longer apply", "<li>Gave consent to")
	b.post(path, http.StatusOK, preview.fields()).mustHave(t, "The correction is recorded",
		"Did somebody else say it?")
	b.find(anna).mustHave(t, "Reason: it was another Anna", "Corrected by: service desk")
	if isAllowed(t, c, "newsletter/email") {
		t.Error("isAllowed(newsletter/email) after invalidating the consent = true, want false")
	}
}

func TestErasure(t *testing.T) {
	t.Parallel()
	c := newClient(t)
	write(t, c, grant(time.Hour, "newsletter/email"))
	b := open(t, c)
	path := b.find(anna).path + "/record/erase"
	fields := b.get(path, http.StatusOK).fields()
	fields.Set("again", "hanna@example.com")
	fields = b.post(path, http.StatusBadRequest, fields).fields()
	if !isAllowed(t, c, "newsletter/email") {
		t.Fatal("isAllowed(newsletter/email) after an erasure with a mismatched ID = false, " +
			"want true")
	}
	fields.Set("again", " Anna@example.com")
	old := url.Values{"again": {anna}, "request_id": {"01900000-0000-7000-8000-000000000000"}}
	b.post(path, http.StatusConflict, old).mustHave(t, "open for too long")
	first := b.post(path, http.StatusOK, fields)
	first.mustHave(t, "The person is erased", "consent (1)")
	if second := b.post(path, http.StatusOK, fields); second.text != first.text {
		t.Errorf("resubmitted erasure returned a different receipt, want the original:\n%s",
			second.text)
	}
	if isAllowed(t, c, "newsletter/email") {
		t.Error("isAllowed(newsletter/email) after the erasure = true, want false")
	}
}

// TestErasureOfNumber checks that an erasure can be confirmed with a phone number that contains
// spaces.
func TestErasureOfNumber(t *testing.T) {
	t.Parallel()
	c := newClient(t)
	write(t, c, by(annaTel, grant(time.Hour, "newsletter/post")))
	b := open(t, c)
	path := b.find(annaTel).path + "/record/erase"
	fields := b.get(path, http.StatusOK).fields()
	fields.Set("again", "+49 171 1234568")
	b.post(path, http.StatusBadRequest, fields).mustHave(t, "That is another id")
	fields.Set("again", "+49 171 1234567")
	b.post(path, http.StatusOK, fields).mustHave(t, "The person is erased")
}

// TestErasureOfOldProof checks that the proof of a phone consent is erased only after its retention
// period, and that the form shows this in advance.
func TestErasureOfOldProof(t *testing.T) {
	t.Parallel()
	const day = 24 * time.Hour
	for years, want := range map[int]string{
		4: "<dt>Kept</dt><dd>consent (1)", 6: "<dt>Erased</dt><dd>consent (1)",
	} {
		c := newClient(t)
		putPhonePolicy(t, c)
		write(t, c, by(annaTel, grant(time.Duration(years)*366*day, "newsletter/phone")))
		b := open(t, c)
		path := b.find(annaTel).path + "/record/erase"
		form := b.get(path, http.StatusOK)
		form.mustHave(t, want)
		fields := form.fields()
		fields.Set("again", annaTel)
		b.post(path, http.StatusOK, fields).mustHave(t, want)
	}
}

// TestErasureUnderLinkedIDs checks that the erasure form lists the decisions that change for linked
// IDs.
func TestErasureUnderLinkedIDs(t *testing.T) {
	t.Parallel()
	c := newClient(t)
	write(t, c, grant(time.Hour, "newsletter/post"), by(newAnna, grant(time.Hour, "newsletter/email")),
		&consentv1.Event{
			Subject: anna, Kind: consentv1.EventKind_EVENT_KIND_LINKED, Linked: []string{newAnna},
		})
	b := open(t, c)
	path := b.find(anna).path + "/record/erase"
	form := b.get(path, http.StatusOK)
	form.mustHave(t, "Under "+anna, "Newsletter by post", "Under another id of this person",
		"Newsletter by e-mail")
}

// TestChangesUnderLinkedIDs checks that the preview lists changed decisions per linked ID, and
// groups IDs with identical changes.
func TestChangesUnderLinkedIDs(t *testing.T) {
	t.Parallel()
	c := newClient(t)
	mails, letters := grant(time.Hour, "newsletter/email"), grant(time.Hour, "newsletter/post")
	link := func(ids ...string) {
		write(t, c, &consentv1.Event{
			Subject: anna, Kind: consentv1.EventKind_EVENT_KIND_LINKED, Linked: ids,
		})
	}
	write(t, c, by(newAnna, mails), by(annaTel, letters), by("K-4471", letters))
	link(newAnna, annaTel)
	b := open(t, c)
	path := b.find(anna).path + "/record/withdraw"
	everything := url.Values{"scope": {"*"}}
	b.post(path, http.StatusOK, everything).mustHave(t,
		"Under another id of this person</h3>", "Under one more id of this person</h3>")
	link("K-4471")
	both := b.post(path, http.StatusOK, everything)
	both.mustHave(t, "Under 2 other ids of this person</h3>")
	if n := strings.Count(both.text, "<h3"); n != 2 {
		t.Errorf("preview has %d groups of changes, want 2:\n%s", n, both.text)
	}
}

// TestErasureOfUnknownID checks that erasing an unknown ID requires an extra confirmation.
func TestErasureOfUnknownID(t *testing.T) {
	t.Parallel()
	c := newClient(t)
	b := open(t, c)
	path := b.find(anna).path + "/record/erase"
	form := b.get(path, http.StatusOK)
	form.mustHave(t, "Nothing is recorded under this address yet")
	fields := form.fields()
	fields.Set("again", anna)
	b.post(path, http.StatusBadRequest, fields).mustHave(t, "Nothing was erased")
	if n := countEvents(t, c); n != 0 {
		t.Errorf("got %d events before the confirmation, want 0", n)
	}
	fields.Set("unknown", "yes")
	b.post(path, http.StatusOK, fields).mustHave(t, "The person is erased")
}

func TestKindNames(t *testing.T) {
	t.Parallel()
	for number, name := range consentv1.EventKind_name {
		shown := people.EventName(strings.TrimPrefix(name, "EVENT_KIND_"))
		if shown == (rules.LocalizedText{}) && number != 0 {
			t.Errorf("EventName(%s) is empty, want a display name for receipts", name)
		}
	}
}

func TestPastBeforePolicy(t *testing.T) {
	t.Parallel()
	c := newClient(t)
	write(t, c, grant(48*time.Hour, "newsletter/email"), grant(time.Second, "newsletter/post"))
	b := open(t, c)
	at := time.Now().Add(-24 * time.Hour).UTC().Format(time.RFC3339)
	past := b.get(b.find(anna).path+"/past?at="+url.QueryEscape(at), http.StatusOK)
	past.mustHave(t, "Allowed: 1 of 2 permissions.", "no policy yet, so today&#39;s applies",
		"by e-mail (on a web form")
	b.get(past.links("Proof")[0], http.StatusOK).mustHave(t, "<h1>Yes</h1>")
	_, history, _ := strings.Cut(past.text, "What had happened until then")
	if strings.Contains(history, "Gave consent to Newsletter by post") {
		t.Errorf("point-in-time page shows an event from after the requested time:\n%s", past.text)
	}
}

// TestBackAfterRecording navigates back to the preview and the form after the event is recorded.
func TestBackAfterRecording(t *testing.T) {
	t.Parallel()
	c := newClient(t)
	write(t, c, grant(time.Hour, "newsletter/email"))
	b := open(t, c)
	path := b.find(anna).path + "/record/withdraw"
	preview := b.post(path, http.StatusOK, url.Values{
		"scope": {"newsletter/email"}, "proof": {"tickets/4471"},
	})
	again := path + "?preview=" + preview.fields().Get("request_id")
	for range 2 {
		b.post(path, http.StatusOK, preview.fields()).mustHave(t, "The withdrawal is recorded")
		b.get(again, http.StatusOK).mustHave(t, "The withdrawal is recorded")
	}
	if n := countEvents(t, c); n != 2 {
		t.Errorf("got %d events, want 2 (the consent and one withdrawal)", n)
	}
	b.get(strings.Replace(again, "preview", "change", 1), http.StatusOK).
		mustHave(t, `value="tickets/4471"`)
	b.get(strings.Replace(again, "withdraw", "object", 1), http.StatusNotFound)
}

// TestBackToLatePreview navigates back to an expired preview after its form was recorded through a
// fresh preview.
func TestBackToLatePreview(t *testing.T) {
	t.Parallel()
	for _, isOpenedLate := range []bool{true, false} {
		b := open(t, newClient(t))
		path := b.find(anna).path + "/record/again"
		fields := b.post(path, http.StatusOK, url.Values{
			"scope": {"newsletter/post"}, "proof": {"tickets/4471"}, "method": {"METHOD_PHONE"},
			"source": {"hotline"}, "notice": {"3"},
		}).fields()
		old := uuid.MustParse(fields.Get("request_id"))
		old[0]-- // backdate the UUIDv7 timestamp
		fields.Set("request_id", old.String())
		fields.Set("unknown", "yes")
		for _, s := range b.console.sessions.open {
			s.drafts.Store(draftKey(old.String(), actionAgain, anna), maps.Clone(fields))
		}
		var fresh reply
		if isOpenedLate {
			fresh = b.get(path+"?preview="+old.String(), http.StatusOK)
		} else {
			fresh = b.post(path, http.StatusOK, fields)
		}
		fresh.mustHave(t, "tickets/4471", "Record it")
		fields = fresh.fields()
		fields.Set("unknown", "yes")
		b.post(path, http.StatusOK, fields).mustHave(t, "The consent is recorded")
		for _, id := range []string{fields.Get("request_id"), old.String()} {
			b.get(path+"?preview="+id, http.StatusOK).mustHave(t, "The consent is recorded")
		}
	}
}

// TestFiltersKeepThePastTime follows each filter of the history at another time.
func TestFiltersKeepThePastTime(t *testing.T) {
	t.Parallel()
	c := newClient(t)
	write(t, c, onMarch15(8, grant(0, "newsletter/email")))
	for _, permission := range []string{"newsletter/email", "newsletter/post"} {
		write(t, c, onMarch15(9, eventOf(consentv1.EventKind_EVENT_KIND_USED, permission)))
	}
	b := open(t, c)

	past := b.get(b.find(anna).path+"/past?at=2026-03-15&time=10:30", http.StatusOK)
	filters := regexp.MustCompile(`href="([^"#]*show=[^"#]*)#history"`).
		FindAllStringSubmatch(past.text, -1)
	if len(filters) != 4 {
		t.Fatalf("got %d filters, want 4:\n%s", len(filters), past.text)
	}
	for _, filter := range filters {
		b.get(html.UnescapeString(filter[1]), http.StatusOK).
			mustHave(t, "15 March 2026, 10:30", filter[0]+` aria-current="true"`)
	}
}
