package console

import (
	"net/http"
	"net/url"
	"regexp"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// use returns a USED event that occurred the given duration ago.
func use(ago time.Duration, permissions ...string) *consentv1.Event {
	return &consentv1.Event{
		Subject: anna, Kind: consentv1.EventKind_EVENT_KIND_USED,
		OccurredAt: timestamppb.New(time.Now().Add(-ago)),
		Scope:      &consentv1.Scope{Permissions: permissions},
	}
}

const testDay = 24 * time.Hour

// links returns the targets of all links whose label starts with text.
func (p reply) links(text string) (paths []string) {
	for _, part := range strings.Split(p.text, `<a href="`)[1:] {
		path, rest, _ := strings.Cut(part, `">`)
		if strings.HasPrefix(rest, text) {
			paths = append(paths, path)
		}
	}
	return paths
}

// mustBeNamed checks that a download's file name consists of the date, Anna's ID and kind.
func (p reply) mustBeNamed(t *testing.T, kind string) {
	t.Helper()
	name := regexp.MustCompile(`^attachment; filename="\d{4}-\d\d-\d\d-` + anna + "-" + kind + `"$`)
	if got := p.header.Get("Content-Disposition"); !name.MatchString(got) {
		t.Errorf("Content-Disposition = %q, want a match for %s", got, name)
	}
}

// TestWasThatAllowed follows the explanation link of a message that was sent after a withdrawal.
func TestWasThatAllowed(t *testing.T) {
	t.Parallel()
	c := newClient(t)
	withdrawn := grant(20*testDay, "newsletter/email")
	withdrawn.Kind = consentv1.EventKind_EVENT_KIND_WITHDRAWN
	withdrawn.Evidence.Reference = "tickets/4471"
	write(t, c, grant(40*testDay, "newsletter/email"), use(30*testDay, "newsletter/email"), withdrawn,
		use(6*testDay, "newsletter/email"))
	b := open(t, c)
	page := b.find(anna)
	page.mustHave(t, "Not allowed", "Opted out of Newsletter by e-mail (")
	asks := page.links("Was that allowed, and why?")
	if len(asks) != 2 {
		t.Fatalf("explanation links = %q, want 2 links", asks)
	}
	denied := b.get(asks[0], http.StatusOK)
	denied.mustHave(t, "<h1>No</h1>", "<li>Opted out of Newsletter", "forms/8812",
		"tickets/4471", "Art. 7(3) GDPR", "today&#39;s applies")
	b.get(asks[1], http.StatusOK).mustHave(t, "<h1>Yes</h1>", "<li>Gave consent",
		"Art. 6(1)(a) GDPR")
	file := b.post(asks[0], http.StatusOK, url.Values{"language": {"de"}, "authority": {"yes"}})
	file.mustHave(t, "Nein.</h1>", "<li>Hat widerrufen", "Art. 7 Abs. 3 DSGVO")
	file.mustBeNamed(t, `proof-newsletter-email-[\d-]+.html`)
	now := page.links("Details")
	b.get(now[0], http.StatusOK).mustHave(t, "<h1>No</h1>", "<li>Opted out of Newsletter")
	b.get(strings.Replace(now[0], "email", "fax", 1), http.StatusOK).mustHave(t,
		"<h1>No</h1>", "No rule allows it.")
	b.get(strings.TrimSuffix(now[0], "now")+"2099-01-01", http.StatusBadRequest)
}

// TestUsesOfOneDay checks that several uses on the same day are summarized with a single date.
func TestUsesOfOneDay(t *testing.T) {
	t.Parallel()
	c := newClient(t)
	for hour := range 6 {
		e := use(0, "newsletter/email")
		e.OccurredAt = timestamppb.New(time.Date(2025, 12, 23, 10+hour, 0, 0, 0, time.UTC))
		write(t, c, e)
	}
	b := open(t, c)
	b.find(anna).mustHave(t, "Newsletter by e-mail, 6 times on 23 December 2025<")
	b.post("/settings", http.StatusOK, url.Values{"language": {"de"}})
	b.find(anna).mustHave(t, "Newsletter per E-Mail, 6-mal am 23. Dezember 2025<")
}

// TestHistoryOfManyUses checks that the history groups and filters the events of a person who gets
// a daily email.
func TestHistoryOfManyUses(t *testing.T) {
	t.Parallel()
	c := newClient(t)
	withdrawn := grant(10*testDay, "newsletter/email")
	withdrawn.Kind = consentv1.EventKind_EVENT_KIND_WITHDRAWN
	events := []*consentv1.Event{grant(400*testDay, "newsletter/email"), withdrawn}
	for day := range 300 {
		events = append(events, use(time.Duration(20+day)*testDay, "newsletter/email"))
	}
	for day := range 3 {
		events = append(events, use(time.Duration(1+day)*testDay, "newsletter/email"))
	}
	write(t, c, events...)
	b := open(t, c)
	page := b.find(anna)
	page.mustHave(t, "Was written to: Newsletter by e-mail, 300 times, from ")
	if n := strings.Count(page.text, "Not allowed:</strong>"); n != 3 {
		t.Errorf("got %d uses marked \"Not allowed\", want 3", n)
	}
	for show, want := range map[string]int{"": 6, "answers": 2, "uses": 4, "denied": 3} {
		part := b.get(page.path+"?show="+show, http.StatusOK)
		if n := strings.Count(part.text, "<li><p>"); n != want {
			t.Errorf("history with show=%q has %d entries, want %d", show, n, want)
		}
	}
}

// TestLetter generates a letter in the person's language that also covers a second ID.
func TestLetter(t *testing.T) {
	t.Parallel()
	c := newClient(t)
	other := grant(time.Hour, "newsletter/post")
	other.Subject = "customer-1001"
	withdrawn := grant(time.Hour, "newsletter/email")
	withdrawn.Kind = consentv1.EventKind_EVENT_KIND_WITHDRAWN
	write(t, c, grant(testDay, "newsletter/email"), withdrawn, use(time.Minute, "newsletter/email"), other)
	b := open(t, c)
	path := b.find(anna).path + "/letter"
	b.get(path, http.StatusOK).mustHave(t, ": 1. <a href=", "The policy doesn&#39;t fully say")
	b.post(path, http.StatusBadRequest, url.Values{"language": {"fr"}}).
		mustHave(t, "Choose the language")
	b.post(path, http.StatusBadRequest, url.Values{"language": {"de"}, "also": {"customer 1001"}}).
		mustHave(t, "Did you mean customer-1001 or customer 1001?")
	b.post(path, http.StatusBadRequest, url.Values{"language": {"de"}, "also": {"0171 1234567"}}).
		mustHave(t, "30 12345678: 0171 1234567")
	fields := url.Values{"language": {"de"}, "also": {"Customer-1002\ncustomer-1001 \n"}}
	unknown := b.post(path, http.StatusOK, fields)
	unknown.mustHave(t, "Nothing is recorded under <strong>Customer-1002</strong>")
	fields.Set("unknown", unknown.fields().Get("unknown"))
	letter := b.post(path, http.StatusOK, fields)
	letter.mustHave(t, "Was wir über Sie gespeichert haben", anna, "customer-1001", "bitte ergänzen",
		"Das war nicht erlaubt. Sie haben widerrufen")
	letter.mustBeNamed(t, "copy.html")
}

// TestLanguageOfLetters checks that every letter form defaults to the console's language.
func TestLanguageOfLetters(t *testing.T) {
	t.Parallel()
	c := newClient(t)
	write(t, c, grant(testDay, "newsletter/email"))
	b := open(t, c)
	path := b.find(anna).path

	for _, language := range []string{"en", "de"} {
		b.post("/settings", http.StatusOK, url.Values{"language": {language}})
		for _, form := range []string{"/letter", "/allowed/newsletter:email/now"} {
			b.get(path+form, http.StatusOK).mustHave(t, `value="`+language+`" required checked>`)
			b.post(path+form, http.StatusOK, nil).mustHave(t, `<html lang="`+language+`">`)
		}
	}
}

// TestAllowedUnderAnotherID looks up a person by email address when her consent is recorded under a
// linked customer number.
func TestAllowedUnderAnotherID(t *testing.T) {
	t.Parallel()
	c := newClient(t)
	agreed := grant(10*testDay, "newsletter/post")
	agreed.Subject = "customer-1001"
	write(t, c, agreed, &consentv1.Event{
		Subject: anna, Kind: consentv1.EventKind_EVENT_KIND_LINKED, Linked: []string{agreed.Subject},
	})
	b := open(t, c)
	path := b.find(anna).path

	yesterday := time.Now().Add(-testDay).Format(time.DateOnly)
	for _, page := range []string{path, path + "/past?at=" + yesterday} {
		b.get(page, http.StatusOK).mustHave(t, "Allowed under another id",
			"Allowed: 0 of 2 permissions. Under other ids of the person: 1 more.")
	}
	b.get(path+"/allowed/newsletter:post/now", http.StatusOK).mustHave(t, "Not under this id",
		"Under another id of the person: Allowed.")
	b.get(path+"/letter", http.StatusOK).mustHave(t, "Under another id: Gave consent")
}

// TestPastBeforeErasure queries a point in time whose events have since been erased.
func TestPastBeforeErasure(t *testing.T) {
	t.Parallel()
	c := newClient(t)
	write(t, c, grant(time.Hour, "newsletter/email"))
	at := time.Now()
	time.Sleep(2 * time.Millisecond) // times are recorded in milliseconds
	erased := use(0)
	erased.Kind, erased.OccurredAt = consentv1.EventKind_EVENT_KIND_ERASED, nil
	write(t, c, erased)
	b := open(t, c)
	path := b.find(anna).path
	b.get(path+"/past?at="+url.QueryEscape(at.UTC().Format(time.RFC3339Nano)), http.StatusOK).
		mustHave(t, "What was allowed isn&#39;t known")
	b.get(path+"/allowed/newsletter:email/"+at.UTC().Format(time.RFC3339Nano), http.StatusOK).
		mustHave(t, "<h1>Not known</h1>", "The data has been erased since")
}
