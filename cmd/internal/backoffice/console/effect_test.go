package console

import (
	"cmp"
	"maps"
	"net/http"
	"net/url"
	"testing"
	"time"

	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"google.golang.org/protobuf/types/known/timestamppb"
)

const (
	hasNoEffect  = "This has no effect"
	isOverridden = "A later consent overrides this opt-out"
	offersLetter = "Download the letter"
)

// onMarch15 returns ev, dated at an hour of the day that the forms of these tests name.
func onMarch15(hour int, ev *consentv1.Event) *consentv1.Event {
	ev.OccurredAt = timestamppb.New(time.Date(2026, time.March, 15, hour, 0, 0, 0, time.UTC))
	return ev
}

// mustRefuseLetter checks that a result page neither offers nor sends a letter.
func (b *browser) mustRefuseLetter(result reply) {
	b.t.Helper()
	result.mustLack(b.t, offersLetter)

	letter := b.post(result.path, http.StatusOK, url.Values{"language": {"en"}})
	if name := letter.header.Get("Content-Disposition"); name != "" {
		b.t.Errorf("POST to the result sends %s, want no letter", name)
	}
}

// TestRequestWithoutEffect submits each form once in a way that has no effect, and then as the page
// advises.
func TestRequestWithoutEffect(t *testing.T) {
	t.Parallel()
	restricted := func(hour int) *consentv1.Event {
		return onMarch15(hour, eventOf(consentv1.EventKind_EVENT_KIND_RESTRICTED))
	}
	ended := onMarch15(10, eventOf(consentv1.EventKind_EVENT_KIND_UNRESTRICTED))
	ended.Evidence = &consentv1.Evidence{Reference: "tickets/1"}
	link := onMarch15(1, eventOf(consentv1.EventKind_EVENT_KIND_LINKED))
	link.Linked = []string{newAnna}
	consents := func(permission string) *consentv1.Event {
		given := onMarch15(9, grant(0, permission))
		given.Evidence.NoticeVersion = 3
		return given
	}
	again := func(permission string) url.Values {
		return url.Values{
			"scope": {permission}, "at": {"2026-03-15"}, "proof": {"tickets/2"},
			"method": {"METHOD_PHONE"}, "source": {"hotline"}, "notice": {"3"},
		}
	}
	ends := url.Values{"restriction": {"ends"}, "at": {"2026-03-15"}}
	atNoon := url.Values{"time": {"12:00"}}
	newAtNoon := url.Values{"time": {"12:00"}, "proof": {"tickets/3"}}

	for _, tt := range []struct {
		name, action   string
		before         []*consentv1.Event
		fields, advice url.Values
		heading, why   string // the default heading is hasNoEffect
		then           string // the result after the advice has this text, or else a letter
	}{
		{
			name:   "the end of a restriction of the same day",
			action: "restrict",
			before: []*consentv1.Event{restricted(9)},
			fields: ends,
			advice: atNoon,
			why:    "the restriction is newer than this end",
		},
		{
			name:   "the end of a linked id's restriction",
			action: "restrict",
			before: []*consentv1.Event{link, by(newAnna, restricted(9))},
			then:   "ends only under this id",
			fields: ends,
			advice: atNoon,
			why:    "the restriction is newer than this end",
		},
		{
			name:   "the end of a restriction with an earlier one's ticket",
			action: "restrict",
			before: []*consentv1.Event{restricted(9), ended, restricted(11)},
			fields: url.Values{"restriction": {"ends"}, "proof": {"tickets/1"}},
			advice: url.Values{"proof": {"tickets/2"}},
			why:    "This ticket or file was already used",
		},
		{
			name:    "a restriction before the end of one",
			heading: "A later entry overrides this",
			action:  "restrict",
			before:  []*consentv1.Event{restricted(9), ended},
			fields:  url.Values{"at": {"2026-03-14"}},
			advice:  url.Values{"at": {""}},
			why:     "It applies only until that entry",
		},
		{
			name:   "a consent on the day of a withdrawal",
			action: actionAgain,
			before: []*consentv1.Event{
				onMarch15(9, eventOf(consentv1.EventKind_EVENT_KIND_WITHDRAWN, "offers/email")),
			},
			fields: again("offers/email"),
			advice: newAtNoon,
			why:    "time is too early",
		},
		{
			name:   "a consent on the day of a restriction",
			action: actionAgain,
			before: []*consentv1.Event{restricted(9)},
			fields: again("offers/email"),
			advice: newAtNoon,
			why:    "time is too early",
		},
		{
			name:   "a double opt-in on the day of an objection",
			action: actionAgain,
			before: []*consentv1.Event{
				onMarch15(9, eventOf(consentv1.EventKind_EVENT_KIND_OBJECTED)),
			},
			fields: again("newsletter/email"),
			advice: newAtNoon,
			why:    "time is too early",
		},
		{
			name:   "a confirmation on the day of its consent",
			action: actionConfirm,
			before: []*consentv1.Event{consents("newsletter/email")},
			fields: url.Values{
				"scope": {"newsletter/email"}, "at": {"2026-03-15"}, "method": {"METHOD_EMAIL"},
			},
			advice: atNoon,
			why:    "A confirmation needs an earlier consent",
		},
		{
			name:    "a withdrawal before a consent",
			heading: isOverridden,
			action:  actionWithdraw,
			before:  []*consentv1.Event{consents("offers/email")},
			fields:  url.Values{"scope": {"offers/email"}, "at": {"2026-03-14"}},
			advice:  url.Values{"at": {""}},
			why:     "A later consent still applies",
		},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			c := newClient(t)
			putPolicy(t, c, actionsPolicy)
			for _, ev := range tt.before {
				write(t, c, ev)
			}
			b := open(t, c)
			before := allowed(t, c, anna)
			entries := len(events(t, c, anna))

			preview, result := b.say(anna, tt.action, tt.fields)
			heading := cmp.Or(tt.heading, hasNoEffect)
			preview.mustHave(t, heading, tt.why)
			result.mustHave(t, "<h1>"+heading+"</h1>", tt.why)
			if len(events(t, c, anna)) > entries {
				result.mustHave(t, "Recorded on")
			} else {
				result.mustHave(t, "The history has no new entry")
			}
			result.mustLack(t, "in effect everywhere", "Record the confirmation")
			if got := allowed(t, c, anna); got != before {
				t.Errorf("allowed() = %q, want it unchanged: %q", got, before)
			}

			if tt.fields.Has("proof") {
				preview.mustHave(t, "another attempt needs another ticket")
				result.mustHave(t, "Another attempt needs another ticket")
			}

			b.mustRefuseLetter(result)

			advised := maps.Clone(tt.fields)
			maps.Copy(advised, tt.advice)
			preview, result = b.say(anna, tt.action, advised)
			preview.mustLack(t, heading)
			result.mustHave(t, cmp.Or(tt.then, offersLetter))
		})
	}
}

func TestRestrictionEndsToday(t *testing.T) {
	t.Parallel()
	b, c := openWithConsents(t, anna)
	before := allowed(t, c, anna)
	ends := url.Values{"restriction": {"ends"}}
	b.post(b.find(anna).path+"/record/restrict", http.StatusBadRequest, ends).
		mustHave(t, "data isn&#39;t restricted")

	today := time.Now().UTC().Format(time.DateOnly)
	b.say(anna, "restrict", url.Values{"at": {today}})
	_, result := b.say(anna, "restrict", url.Values{"restriction": {"ends"}, "at": {today}})
	result.mustHave(t, "The data stays restricted")

	_, result = b.say(anna, "restrict", ends)
	result.mustHave(t, offersLetter)
	if got := allowed(t, c, anna); got != before {
		t.Errorf("allowed() after the restriction = %q, want %q", got, before)
	}
}

func TestRestrictionOfLinkedID(t *testing.T) {
	t.Parallel()
	const (
		number   = "K-80"
		onlyHere = "The restriction ends only under this id"
		hint     = "A restriction that was recorded under another id"
	)
	b, c := openWithConsents(t, anna)
	before := allowed(t, c, anna)
	link := eventOf(consentv1.EventKind_EVENT_KIND_LINKED)
	link.Linked = []string{number}
	write(t, c, eventOf(consentv1.EventKind_EVENT_KIND_RESTRICTED), link)
	ends := url.Values{"restriction": {"ends"}}

	preview, result := b.say(number, "restrict", ends)
	preview.mustHave(t, onlyHere, "end it there, too")
	result.mustHave(t, "<h1>"+onlyHere+"</h1>", "end it there, too", "Recorded on")
	b.mustRefuseLetter(result)
	if got := allowed(t, c, anna); got == before {
		t.Errorf("allowed(%s) = %q, want it restricted", anna, got)
	}

	// An id's own restriction hides an older one of a linked id, so the page keeps a hint.
	_, result = b.say(anna, "restrict", ends)
	result.mustHave(t, offersLetter, hint)
	result.mustLack(t, onlyHere)
	if got := allowed(t, c, anna); got != before {
		t.Errorf("allowed(%s) = %q, want %q", anna, got, before)
	}
}

// TestOptOutBeforeLaterConsent records an opt-out that changes no decision of today, but makes an
// earlier message unlawful.
func TestOptOutBeforeLaterConsent(t *testing.T) {
	t.Parallel()
	c := newClient(t)
	write(t, c, onMarch15(1, grant(0, "newsletter/post")))
	write(t, c, onMarch15(10, eventOf(consentv1.EventKind_EVENT_KIND_USED, "newsletter/post")))
	later := onMarch15(20, grant(0, "newsletter/post"))
	later.Evidence.Reference = "forms/8813"
	write(t, c, later)

	fields := url.Values{"kind": {"all"}, "at": {"2026-03-15"}, "time": {"05:00"}}
	preview, result := open(t, c).say(anna, "object", fields)
	preview.mustHave(t, "<h2>"+isOverridden+"</h2>")
	preview.mustLack(t, hasNoEffect)
	result.mustHave(t, "<h1>"+isOverridden+"</h1>", "Recorded on", "05:00")
	result.mustLack(t, hasNoEffect)
}

// TestRepeatedOptOutHasALetter checks that an opt-out is confirmed although it changes no decision.
func TestRepeatedOptOutHasALetter(t *testing.T) {
	t.Parallel()
	b, _ := openWithConsents(t, anna)
	for _, day := range []string{"", "", time.Now().UTC().Format(time.DateOnly)} {
		_, result := b.say(anna, "object", url.Values{"kind": {"all"}, "at": {day}})
		result.mustHave(t, "The withdrawal is recorded", offersLetter)
	}
}

func TestResultOfCorrectedEntry(t *testing.T) {
	t.Parallel()
	c := newClient(t)
	b := open(t, c)
	_, result := b.say(anna, "object", url.Values{"kind": {"all"}})
	retractAll(t, c, anna)

	result = b.get(result.path, http.StatusOK)
	result.mustHave(t, "has since been marked as wrong")
	result.mustLack(t, offersLetter)
}
