package console

import (
	"html"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/consentd/consentd/client"
	"github.com/consentd/consentd/cmd/internal/backoffice/people"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/test/testwait"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"google.golang.org/protobuf/types/known/timestamppb"
)

// groundCase is a way to block a permission, with the English and German words that documents use
// for it.
type groundCase struct {
	name   string
	kind   event.Kind
	method consentv1.Method
	source string
	title  phrase // the heading of the event's proof in a report
	entry  phrase // part of the event's entry in a letter to the person
}

var groundCases = []groundCase{
	{
		name: "refusal", kind: event.Refused,
		title: phrase{"Refusal", "Ablehnung"},
		entry: phrase{"You refused", "abgelehnt"},
	},
	{
		name: "withdrawal", kind: event.Withdrawn,
		title: phrase{"Withdrawal", "Widerruf"},
		entry: phrase{"You opted out of", "Sie haben widerrufen"},
	},
	{
		name: "objection", kind: event.Objected,
		title: phrase{"Objection", "Widerspruch"},
		entry: phrase{"You objected to", "widersprochen"},
	},
	{
		name: "suppression", kind: event.Suppressed,
		title: phrase{"Entry in the suppression list", "Eintrag in der Sperrliste"},
		entry: phrase{"You were put on our list", "Sie kamen auf unsere Liste"},
	},
	{
		name: "restriction", kind: event.Restricted,
		title: phrase{"Restriction", "Einschränkung"},
		entry: phrase{"was restricted", "wurde eingeschränkt"},
	},
	{
		name: "erasure", kind: event.Erased,
		title: phrase{"Erasure", "Löschung"},
		entry: phrase{"Your data was erased", "Ihre Daten wurden gelöscht"},
	},
	{
		name: "bounce", kind: event.Undeliverable,
		title: phrase{"Undeliverable address", "Unzustellbarkeit"},
		entry: phrase{"can't be delivered", "als unzustellbar erfasst"},
	},
	{
		name: "invalidation", kind: event.Invalidated,
		title: phrase{"Cancellation of consent", "Aufhebung der Einwilligung"},
		entry: phrase{"were canceled", "wurden aufgehoben"},
	},
	{
		name: "pre-ticked box", kind: event.Granted, method: consentv1.Method_METHOD_PRE_TICKED,
		title: phrase{"Invalid consent", "Unwirksame Einwilligung"},
		entry: phrase{"isn't valid", "ist keine"},
	},
	{
		name: "old address", kind: event.Undeliverable, source: people.ChangeOfAddress,
		title: phrase{"Change of address or number", "Wechsel der Adresse oder Nummer"},
		entry: phrase{"was given up", "wurde aufgegeben"},
	},
	{
		name: "old number", kind: event.Invalidated, source: people.ChangeOfAddress,
		title: phrase{"Change of address or number", "Wechsel der Adresse oder Nummer"},
		entry: phrase{"The number was given up", "Die Nummer wurde aufgegeben"},
	},
}

// kindClaims matches the statements that an event of each kind has happened.
var kindClaims = map[event.Kind]*regexp.Regexp{
	event.Withdrawn: regexp.MustCompile(`(?i)opted out|Opt-out |withdrawn|withdrawal|` +
		`abgemeldet|Widerruf |(hat|haben|vorher) widerrufen`),
	event.Refused:    regexp.MustCompile(`(?i)refus|abgelehnt|Ablehnung`),
	event.Objected:   regexp.MustCompile(`(?i)objected|objection|widersprochen|Widerspruch `),
	event.Suppressed: regexp.MustCompile(`suppression|no advertising\.|Sperrliste|möchten keine W`),
	event.Restricted: regexp.MustCompile(`(?i)(is|was|been) restricted|restriction|eingeschränkt`),
	event.Granted:    regexp.MustCompile(`found to be invalid|erwies sich`),
}

var letterMarkup = regexp.MustCompile(`(?s)<style>.*</style>|<[^>]*>`)

// prose returns the text of a document's main part, without markup.
func (p reply) prose() string {
	_, main, _ := strings.Cut(p.text, "<main")
	text := html.UnescapeString(letterMarkup.ReplaceAllString("<"+main, " "))
	return strings.Join(strings.Fields(text), " ")
}

func (p reply) mustRead(t *testing.T, texts ...string) {
	t.Helper()
	for _, text := range texts {
		if !strings.Contains(p.prose(), text) {
			t.Errorf("document %s doesn't contain %q:\n%s", p.path, text, p.prose())
		}
	}
}

// mustClaimOnly checks that a document reports no blocking event of another kind.
func (p reply) mustClaimOnly(t *testing.T, kind event.Kind) {
	t.Helper()
	for other, claim := range kindClaims {
		if found := claim.FindString(p.prose()); found != "" && other != kind {
			t.Errorf("%s says %q, but the event is %s:\n%s", p.path, found, kind, p.prose())
		}
	}
}

// record writes Anna's consent and link, the case's blocking event for an id, and then a message.
func (tt groundCase) record(t *testing.T, c *client.Client, id string) {
	t.Helper()
	write(t, c, annaLinked("K-1001"))

	blocking := by(id, grant(20*testDay, "newsletter/email"))
	blocking.Kind = consentv1.EventKind(tt.kind)
	blocking.Evidence = &consentv1.Evidence{
		Method:    tt.method,
		Source:    tt.source,
		Reference: "tickets/7",
	}
	if tt.kind != event.Granted { // a pre-ticked box doesn't end a valid consent
		write(t, c, grant(40*testDay, "newsletter/email"))
		blocking.Scope = nil
	}
	write(t, c, blocking)

	// Decisions from before an erasure was written are unknown.
	message := useFromNow(t, "newsletter/email")
	message.Evidence = &consentv1.Evidence{Reference: "mailings/42"}
	write(t, c, message)
}

// TestEveryBlockingKindHasACase fails for a new kind until TestDocumentsNameTheGround covers it.
func TestEveryBlockingKindHasACase(t *testing.T) {
	t.Parallel()
	for number := range consentv1.EventKind_name {
		kind := event.Kind(number)
		isCase := func(tt groundCase) bool { return tt.kind == kind }
		if kind.IsDenial() && !slices.ContainsFunc(groundCases, isCase) {
			t.Errorf("groundCases lacks the kind %s", kind)
		}
	}
}

// TestDocumentsNameTheGround reads every document about a message that followed a blocking event.
// An event that linked ids share is also tried under a linked id.
func TestDocumentsNameTheGround(t *testing.T) {
	t.Parallel()
	for _, tt := range groundCases {
		ids := []string{anna}
		if tt.kind.IsShared() {
			ids = append(ids, "K-1001")
		}
		for _, id := range ids {
			t.Run(tt.name+" under "+id, func(t *testing.T) {
				t.Parallel()
				c := newClient(t)
				tt.record(t, c, id)
				tt.checkDocuments(t, open(t, c), id)
			})
		}
	}
}

func annaLinked(ids ...string) *consentv1.Event {
	return &consentv1.Event{
		Subject:    anna,
		Kind:       consentv1.EventKind_EVENT_KIND_LINKED,
		OccurredAt: timestamppb.New(time.Now().Add(-40 * testDay)),
		Linked:     ids,
	}
}

func (tt groundCase) checkDocuments(t *testing.T, b *browser, id string) {
	t.Helper()
	person := b.find(anna)
	reportPath := person.links("Was that allowed, and why?")[0]

	for i, tag := range []string{"en", "de"} {
		b.post("/settings", http.StatusOK, url.Values{"language": {tag}})
		form := url.Values{"language": {tag}}
		for _, report := range []reply{
			b.get(reportPath, http.StatusOK),
			b.post(reportPath, http.StatusOK, form),
			b.post(reportPath, http.StatusOK, url.Values{"language": {tag}, "authority": {"yes"}}),
		} {
			report.mustRead(t, tt.title[i], "tickets/7", "mailings/42")
			report.mustClaimOnly(t, tt.kind)
			if id != anna {
				report.mustRead(t, phrase{"under another", "unter einer anderen"}[i])
			}
		}

		access := b.post(person.path+"/letter", http.StatusOK, form)
		access.mustRead(t, tt.entry[i])
		access.mustClaimOnly(t, tt.kind)
	}

	erased := b.erase(anna)
	for i, tag := range []string{"en", "de"} {
		letter := b.post(erased.path, http.StatusOK, url.Values{"language": {tag}})
		others := phrase{"doesn't cover your other addresses", "umfasst Ihre anderen Adressen"}
		if tt.kind == event.Erased && id != anna {
			others = phrase{"was erased, too", "verknüpft haben, wurden gelöscht"}
		}
		letter.mustRead(t, phrase{"Your data was erased", "Ihre Daten wurden gelöscht"}[i], others[i])
		letter.mustClaimOnly(t, tt.kind)
	}
}

// TestDocumentsAfterMove records a move with the form, between two messages to the old id. Neither
// report may find fault with the consent, or report an opt-out.
func TestDocumentsAfterMove(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct{ from, to, permission string }{
		{anna, "anna@example.net", "newsletter/email"},
		{annaTel, "+491717654321", "newsletter/phone"},
	} {
		c := newClient(t)
		if tt.from == annaTel {
			putPhonePolicy(t, c)
		}
		write(t, c, by(tt.from, grant(40*testDay, tt.permission)),
			by(tt.from, use(30*testDay, tt.permission)))
		b := open(t, c)
		b.say(tt.from, "move", url.Values{"address": {tt.to}})
		write(t, c, by(tt.from, useFromNow(t, tt.permission)))

		person := b.find(tt.from)
		reports := person.links("Was that allowed, and why?")
		authority := url.Values{"language": {"en"}, "authority": {"yes"}}
		for want, document := range map[string]reply{
			"allowed? No. The":                    b.post(reports[0], http.StatusOK, authority),
			"Yes. Gave consent":                   b.post(reports[1], http.StatusOK, authority),
			"This address or number was given up": b.post(person.path+"/letter", 0, nil),
		} {
			document.mustRead(t, want, "number was given up")
			document.mustClaimOnly(t, event.Undeliverable)
		}
	}
}

// useFromNow returns a message that is later than everything written so far.
func useFromNow(t *testing.T, permission string) *consentv1.Event {
	t.Helper()
	written := time.Now()
	testwait.For(t, "the clock to advance", func() bool {
		return time.Since(written) > 2*time.Millisecond
	})
	return use(0, permission)
}

// TestMessageWithTwoPermissions checks that the history and the letter name the denied permission.
func TestMessageWithTwoPermissions(t *testing.T) {
	t.Parallel()
	c := newClient(t)
	left := grant(20*testDay, "newsletter/post")
	left.Kind = consentv1.EventKind_EVENT_KIND_WITHDRAWN
	write(t, c, grant(40*testDay, "newsletter/email", "newsletter/post"), left,
		use(6*testDay, "newsletter/email", "newsletter/post"))

	b := open(t, c)
	person := b.find(anna)
	person.mustRead(t, "Not allowed: Newsletter by post: Opted out of Newsletter by post (")
	b.post(person.path+"/letter", http.StatusOK, url.Values{"language": {"de"}}).
		mustRead(t, "„Newsletter“ per Post: Sie haben widerrufen")
}

// TestCopyOfLinkedIDs checks that the letter says whether it has all ids, and that the JSON export
// has the same ids as the letter.
func TestCopyOfLinkedIDs(t *testing.T) {
	t.Parallel()
	c := newClient(t)
	write(t, c, annaLinked("K-1001", "+491711234567"),
		by("K-1001", grant(time.Hour, "newsletter/post")))
	b := open(t, c)
	path := b.find(anna).path + "/letter"
	b.get(path, http.StatusOK).mustRead(t, "may have other ids that aren't in the letter")

	for also, isPartial := range map[string]bool{"K-1001": true, "K-1001\n+491711234567": false} {
		letter := b.post(path, http.StatusOK, url.Values{"language": {"en"}, "also": {also}})
		if got := strings.Contains(letter.text, "We may hold more"); got != isPartial {
			t.Errorf("letter for %q mentions more data = %t, want %t", also, got, isPartial)
		}

		file := b.post(path, http.StatusOK, url.Values{"json": {"yes"}, "also": {also}})
		file.mustHave(t, `{"subject":"K-1001","kind":"EVENT_KIND_GRANTED"`)
		file.mustBeNamed(t, "export.json")
	}
}
