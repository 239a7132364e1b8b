package console

import (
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
	offersLetter = "Download the letter"
)

// onMarch15 returns ev, dated at an hour of the day that the forms of these tests name.
func onMarch15(hour int, ev *consentv1.Event) *consentv1.Event {
	ev.OccurredAt = timestamppb.New(time.Date(2026, time.March, 15, hour, 0, 0, 0, time.UTC))
	return ev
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
		why            string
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
			name:   "a restriction before the end of one",
			action: "restrict",
			before: []*consentv1.Event{restricted(9), ended},
			fields: url.Values{"at": {"2026-03-14"}},
			advice: url.Values{"at": {""}},
			why:    "A later entry in the history applies",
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
			name:   "a withdrawal before a consent",
			action: actionWithdraw,
			before: []*consentv1.Event{consents("offers/email")},
			fields: url.Values{"scope": {"offers/email"}, "at": {"2026-03-14"}},
			advice: url.Values{"at": {""}},
			why:    "A later consent still applies",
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

			preview, result := b.say(anna, tt.action, tt.fields)
			preview.mustHave(t, hasNoEffect, tt.why)
			result.mustHave(t, "<h1>"+hasNoEffect+"</h1>", tt.why)
			result.mustLack(t, offersLetter, "in effect everywhere", "Record the confirmation")
			if got := allowed(t, c, anna); got != before {
				t.Errorf("allowed() = %q, want it unchanged: %q", got, before)
			}

			if tt.fields.Has("proof") {
				preview.mustHave(t, "another attempt needs another ticket")
				result.mustHave(t, "Another attempt needs another ticket")
			}

			letter := b.post(result.path, http.StatusOK, url.Values{"language": {"en"}})
			if name := letter.header.Get("Content-Disposition"); name != "" {
				t.Errorf("POST to the result sends %s, want no letter", name)
			}

			advised := maps.Clone(tt.fields)
			maps.Copy(advised, tt.advice)
			preview, result = b.say(anna, tt.action, advised)
			preview.mustLack(t, hasNoEffect)
			result.mustHave(t, offersLetter)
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
