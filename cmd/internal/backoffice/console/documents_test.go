package console

import (
	"net/http"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"google.golang.org/protobuf/types/known/timestamppb"
)

// dated returns an event about the newsletter at a time in 2026, such as "09-01 08:30". A day alone
// is stored as the forms store it.
func dated(t *testing.T, kind consentv1.EventKind, when string) *consentv1.Event {
	t.Helper()
	e := grant(0, "newsletter/email")
	e.Kind, e.Evidence.Reference = kind, "tickets/"+when
	if kind == consentv1.EventKind_EVENT_KIND_CONFIRMED {
		e.Evidence = nil
	}

	day, clock, hasTime := strings.Cut(when, " ")
	if !hasTime {
		clock = "00:00"
	}
	at, err := time.Parse("2006-01-02 15:04", "2026-"+day+" "+clock)
	if err != nil {
		t.Fatal(err)
	}
	if !hasTime && isBlocking(e) {
		at = at.Add(testDay - time.Millisecond)
	}
	e.OccurredAt = timestamppb.New(at)
	return e
}

// unscoped returns e as an event about everything.
func unscoped(e *consentv1.Event) *consentv1.Event {
	e.Scope = nil
	return e
}

// TestDocumentsFollowHistory reads the page, the letter and the file about the newest message, and
// the letter with all data.
func TestDocumentsFollowHistory(t *testing.T) {
	t.Parallel()
	const (
		granted   = consentv1.EventKind_EVENT_KIND_GRANTED
		confirmed = consentv1.EventKind_EVENT_KIND_CONFIRMED
		withdrawn = consentv1.EventKind_EVENT_KIND_WITHDRAWN
		used      = consentv1.EventKind_EVENT_KIND_USED
		september = "by e-mail (1 September 2026, 08:30"
	)
	type events = []*consentv1.Event
	subscriberWho := func(later ...*consentv1.Event) events {
		return append(later, dated(t, granted, "01-05 08:30"), dated(t, confirmed, "01-05 08:40"),
			dated(t, used, "12-02 08:30"))
	}
	left := dated(t, withdrawn, "09-01 08:30")
	moved := dated(t, consentv1.EventKind_EVENT_KIND_UNDELIVERABLE, "10-01 08:30")
	moved.Evidence = &consentv1.Evidence{Source: "change of address"}

	for _, tt := range []struct {
		name   string
		events events
		answer string
		says   []string // in this order
		flags  bool     // the letter with all data marks the message
	}{
		{
			"two opt-outs", subscriberWho(left, unscoped(dated(t, withdrawn, "12-01 08:30"))),
			"No", []string{september, "everything (1 December 2026, 08:30)"}, true,
		},
		{
			"two opt-outs under a linked id", subscriberWho(annaLinked("K-1"), by("K-1", left),
				by("K-1", dated(t, withdrawn, "12-01 08:30"))),
			"No", []string{september, "(1 December 2026, 08:30, under another"}, true,
		},
		{
			"another opt-out after the message", subscriberWho(annaLinked("K-1"), by("K-1", left),
				by("K-1", dated(t, withdrawn, "12-09 08:30"))),
			"No", []string{september}, true,
		},
		{
			"a bounce", subscriberWho(left,
				dated(t, consentv1.EventKind_EVENT_KIND_UNDELIVERABLE, "08-01 08:30")),
			"No", []string{september, "(1 August 2026, 08:30)"}, true,
		},
		{"a move", subscriberWho(left, moved), "No", []string{september, "was given up"}, true},
		{
			"a restriction", subscriberWho(left,
				unscoped(dated(t, consentv1.EventKind_EVENT_KIND_RESTRICTED, "10-01"))),
			"No", []string{september, "restricted (1 October 2026)"}, true,
		},
		{
			"an unconfirmed sign-up", subscriberWho(left, dated(t, granted, "10-01 08:30")),
			"No", []string{september, "(1 October 2026, 08:30)", "valid confirmation"}, true,
		},
		{
			"a message with only a day", events{
				dated(t, granted, "05-03 09:00"), dated(t, confirmed, "05-03 09:05"),
				dated(t, used, "05-03"),
			}, "Unclear", []string{"(3 May 2026, 09:00)", "depends on what came first"}, false,
		},
		{
			"a consent with only a day", events{
				dated(t, granted, "05-03"), dated(t, confirmed, "05-03"),
				dated(t, used, "05-03 09:00"),
			}, "Unclear", []string{"(3 May 2026)", "depends on what came first"}, false,
		},
		{
			"a restriction that ends on that day", subscriberWho(
				unscoped(dated(t, consentv1.EventKind_EVENT_KIND_RESTRICTED, "10-01")),
				unscoped(dated(t, consentv1.EventKind_EVENT_KIND_UNRESTRICTED, "12-02"))),
			"Unclear", []string{"(1 October 2026)", "(2 December 2026)", "depends on"}, true,
		},
		{
			"an opt-out and a consent under a linked id", subscriberWho(left, annaLinked("K-1"),
				by("K-1", dated(t, granted, "10-01 08:30")),
				by("K-1", dated(t, confirmed, "10-01 08:40"))),
			"No", []string{september}, true,
		},
		{
			"a later consent", events{dated(t, used, "02-10 08:30"), dated(t, granted, "03-10 08:30")},
			"No", []string{"At that time", "hadn't agreed.", "(10 March 2026, 08:30)"}, false,
		},
		{
			"a later confirmation", events{
				dated(t, granted, "02-09 08:30"), dated(t, used, "02-10 08:30"),
				dated(t, confirmed, "02-11 08:30"),
			}, "No", []string{"At that time", "hadn't confirmed", "(11 February 2026, 08:30)"}, false,
		},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			c := newClient(t)
			putPolicy(t, c, strings.Replace(testPolicy, "email: {}", "email: {double_opt_in: true}", 1))
			for _, e := range tt.events {
				write(t, c, by(e.GetSubject(), e))
			}

			b := open(t, c)
			person := b.find(anna)
			path := person.links("Was that allowed, and why?")[0]
			forAuthority := url.Values{"authority": {"yes"}}
			for verdict, document := range map[string]reply{
				"<h1>" + tt.answer + "<":      b.get(path, http.StatusOK),
				"<strong>" + tt.answer + ".":  b.post(path, http.StatusOK, nil),
				"allowed? " + tt.answer + ".": b.post(path, http.StatusOK, forAuthority),
			} {
				document.text = strings.Replace(document.text, `<span class="amber">`, "", 1)
				document.mustHave(t, verdict)
				document.mustReadInOrder(t, tt.says...)
				document.mustLack(t, "no record of", "day before", "days before")
			}

			person.mustReadInOrder(t, tt.says...)
			access := b.post(person.path+"/letter", http.StatusOK, nil)
			if tt.flags {
				access.mustReadInOrder(t, append([]string{"allowed."}, tt.says...)...)
			} else {
				access.mustLack(t, `class="after"`)
			}
		})
	}
}

func (p reply) mustReadInOrder(t *testing.T, texts ...string) {
	t.Helper()
	rest := p.prose()
	for _, text := range texts {
		var found bool
		if _, rest, found = strings.Cut(rest, text); !found {
			t.Errorf("document lacks %q, want %q in this order:\n%s", text, texts, p.prose())
			return
		}
	}
}

// TestPastPageFollowsHistory checks the table of all answers at an earlier time.
func TestPastPageFollowsHistory(t *testing.T) {
	t.Parallel()
	c := newClient(t)
	write(t, c, dated(t, consentv1.EventKind_EVENT_KIND_GRANTED, "05-03"))

	b := open(t, c)
	path := b.find(anna).path + "/past?time=12:30&at="
	b.get(path+"2026-05-02", http.StatusOK).mustRead(t, "At that time the person hadn't agreed.")
	b.get(path+"2026-05-03", http.StatusOK).mustRead(t, "Allowed: 0 of 2", "by e-mail Unclear")
	b.get(path+"2026-05-04", http.StatusOK).mustRead(t, "Allowed: 1 of 2")
}

func TestTwoMessagesInOneMinute(t *testing.T) {
	t.Parallel()
	c := newClient(t)
	write(t, c, dated(t, consentv1.EventKind_EVENT_KIND_GRANTED, "01-05 08:30"))
	for second, name := range []string{"first", "opt-out", "second"} {
		e := dated(t, consentv1.EventKind_EVENT_KIND_USED, "05-03 08:30")
		if name == "opt-out" {
			e.Kind = consentv1.EventKind_EVENT_KIND_WITHDRAWN
		}
		e.OccurredAt.Seconds += int64(second)
		e.Evidence.Reference = "mailings/" + name
		write(t, c, e)
	}

	b := open(t, c)
	reports := b.find(anna).links("Was that allowed, and why?")
	for i, names := range [][2]string{{"second", "first"}, {"first", "second"}} {
		report := b.get(reports[i], http.StatusOK)
		report.mustHave(t, "mailings/"+names[0])
		report.mustLack(t, "mailings/"+names[1])
	}
}

// TestReportAfterReassignment checks that a message keeps its explanation when its number is given
// up, although the number then no longer shares the former owner's opt-outs.
func TestReportAfterReassignment(t *testing.T) {
	t.Parallel()
	b, c := openWithConsents(t, annaTel)
	left := eventOf(consentv1.EventKind_EVENT_KIND_WITHDRAWN, "newsletter/phone")
	write(t, c, annaLinked(annaTel), left, by(annaTel, use(time.Second, "newsletter/phone")))
	b.say(annaTel, actionMove, url.Values{"address": {"+491717654321"}})

	b.get(b.find(annaTel).links("Was that allowed, and why?")[0], http.StatusOK).
		mustReadInOrder(t, "No", "Opted out of Newsletter by phone (", "under another id")
}

// TestNoLetterWithoutPastAnswers checks that a failed lookup isn't replaced by a local decision,
// which lacks the consents and uses of linked ids.
func TestNoLetterWithoutPastAnswers(t *testing.T) {
	t.Parallel()
	var isDown atomic.Bool
	c := failing(t, newServer(t, nil), func(request any) bool {
		question, _ := request.(*consentv1.ExplainRequest)
		return isDown.Load() && question.GetAt() != nil
	})
	write(t, c, annaLinked("K-1"), use(time.Hour, "newsletter/email"))

	b := open(t, c)
	path := b.find(anna).path + "/letter"
	isDown.Store(true)
	if letter := b.post(path, 0, nil); letter.header.Get("Content-Disposition") != "" {
		t.Error("POST of the letter form sends a letter, want an error page")
	}
}
