package people

import (
	"cmp"
	"fmt"
	"html"
	"iter"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/consentd/consentd/internal/test/testrapid"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"google.golang.org/protobuf/types/known/timestamppb"
	"pgregory.net/rapid"
)

// The oracle in this file knows nothing of the rules package. It tries every order of the events
// that have only a day, and walks through each order with a few variables.

var winterZone = time.FixedZone("CET", 60*60)

// happening is an event of a drawn history.
type happening struct {
	what        string
	isElsewhere bool
	day, hour   int // hour is 0 if only the day is known
}

// happenings has each kind's event, and its sentence for the person and for staff.
var happenings = map[string]struct {
	kind          consentv1.EventKind
	person, staff string
}{
	"message": {kind: consentv1.EventKind_EVENT_KIND_USED},
	"consent": {consentv1.EventKind_EVENT_KIND_GRANTED,
		"You agreed to “Newsletter” by e-mail", "Gave consent to Newsletter by e-mail"},
	"confirmation": {consentv1.EventKind_EVENT_KIND_CONFIRMED,
		"You confirmed that you agree to “Newsletter” by e-mail",
		"Confirmed the consent to Newsletter by e-mail"},
	"withdrawal": {consentv1.EventKind_EVENT_KIND_WITHDRAWN,
		"You opted out of “Newsletter” by e-mail", "Opted out of Newsletter by e-mail"},
	"stop": {consentv1.EventKind_EVENT_KIND_WITHDRAWN,
		"You opted out of everything", "Opted out of everything"},
	"objection": {consentv1.EventKind_EVENT_KIND_OBJECTED,
		"You objected to advertising", "Objected to advertising"},
	"unrelated": {kind: consentv1.EventKind_EVENT_KIND_WITHDRAWN},
	"bounce": {consentv1.EventKind_EVENT_KIND_UNDELIVERABLE,
		"We recorded that this can't be delivered: everything by e-mail",
		"Was recorded as undeliverable: everything by e-mail"},
	"move": {consentv1.EventKind_EVENT_KIND_UNDELIVERABLE,
		"The address or number was given up, so this stops: everything by e-mail",
		"The address or number was given up, so this stops: everything by e-mail"},
	"delivery": {consentv1.EventKind_EVENT_KIND_DELIVERABLE,
		"We recorded that this can be delivered again: everything by e-mail",
		"Was recorded as deliverable again: everything by e-mail"},
	"restriction": {consentv1.EventKind_EVENT_KIND_RESTRICTED,
		"The use of your data was restricted", "Processing was restricted"},
	"end of restriction": {consentv1.EventKind_EVENT_KIND_UNRESTRICTED,
		"We recorded the end of a restriction on the use of your data",
		"The end of a restriction was recorded"},
}

func (h *happening) isOptOut() bool {
	return h.what == "withdrawal" || h.what == "stop" || h.what == "objection"
}

func (h *happening) isBlocking() bool {
	return h.isOptOut() ||
		slices.Contains([]string{"unrelated", "bounce", "move", "restriction"}, h.what)
}

// recordedAt returns the time with which the console records h.
func (h *happening) recordedAt() time.Time {
	start := time.Date(2026, 2, h.day, 0, 0, 0, 0, winterZone)
	switch {
	case h.hour != 0:
		return start.Add(time.Duration(h.hour)*time.Hour + 7*time.Minute)
	case h.isBlocking():
		return start.Add(24*time.Hour - time.Millisecond)
	}
	return start
}

func (h *happening) date() string {
	if h.hour == 0 {
		return fmt.Sprintf("%d February 2026", h.day)
	}
	return fmt.Sprintf("%d February 2026, %02d:07", h.day, h.hour)
}

func (h *happening) sentence(forStaff bool) string {
	text, where := happenings[h.what].person, ", under another address or number of yours"
	if forStaff {
		text, where = happenings[h.what].staff, ", under another id of the person"
	}
	if !h.isElsewhere {
		where = ""
	}
	return text + " (" + h.date() + where + ")."
}

func (h *happening) event(number int) *consentv1.Event {
	e := &consentv1.Event{
		Subject:    anna,
		Kind:       happenings[h.what].kind,
		OccurredAt: timestamppb.New(h.recordedAt()),
		Scope:      &consentv1.Scope{Permissions: []string{news}},
	}
	if h.isElsewhere {
		e.Subject = "1001"
	}

	switch h.what {
	case "consent":
		e.Evidence = proven(number, news).GetEvidence()
	case "confirmation":
		e.Evidence = &consentv1.Evidence{Method: consentv1.Method_METHOD_IN_PERSON}
	case "objection":
		e.Objection, e.Scope = consentv1.ObjectionKind_OBJECTION_KIND_MARKETING, nil
	case "stop", "restriction", "end of restriction":
		e.Scope = nil
	case "unrelated":
		e.Scope.Permissions = []string{"statistics"}
	case "move":
		e.Evidence = &consentv1.Evidence{Source: ChangeOfAddress}
		fallthrough
	case "bounce", "delivery":
		e.Scope = &consentv1.Scope{Channels: []string{"email"}}
	}
	return e
}

// drawHappenings returns a history with two messages, in the order of its recorded times.
func drawHappenings(t *rapid.T, hasDoubleOptIn bool) (all []*happening) {
	kinds := []string{
		"consent", "consent", "consent", "withdrawal", "withdrawal", "stop", "objection",
		"unrelated", "bounce", "move", "delivery", "restriction", "end of restriction",
	}
	if hasDoubleOptIn {
		kinds = append(kinds, "confirmation", "confirmation", "confirmation")
	}

	daysOnly := 0
	for i := range rapid.IntRange(3, 11).Draw(t, "events") {
		h := &happening{what: "message", day: rapid.IntRange(1, 5).Draw(t, "day")}
		if i >= 2 {
			h.what = rapid.SampledFrom(kinds).Draw(t, "what")
		}
		mayBeShared := h.isOptOut() || h.what == "restriction"
		h.isElsewhere = mayBeShared && rapid.Bool().Draw(t, "elsewhere")

		h.hour = rapid.IntRange(2, 22).Draw(t, "hour")
		if daysOnly < 3 && rapid.IntRange(0, 3).Draw(t, "precision") == 0 {
			h.hour = 0
			daysOnly++
		}

		// Equal times would make the recorded order a matter of the rules.
		isTaken := func(other *happening) bool { return other.recordedAt().Equal(h.recordedAt()) }
		if !slices.ContainsFunc(all, isTaken) {
			all = append(all, h)
		}
	}

	slices.SortFunc(all, func(a, b *happening) int { return a.recordedAt().Compare(b.recordedAt()) })
	return all
}

// orders yields every order in which the happenings may have occurred. Nobody doubts that a consent
// came before the confirmation that is recorded after it.
func orders(all []*happening) iter.Seq[[]*happening] {
	mustPrecede := func(a, b *happening) bool {
		isCertain := a.day < b.day || a.hour != 0 && b.hour != 0
		isConfirmed := a.what == "consent" && b.what == "confirmation"
		return (isCertain || isConfirmed) && a.recordedAt().Before(b.recordedAt())
	}

	var extend func(done, rest []*happening, yield func([]*happening) bool) bool
	extend = func(done, rest []*happening, yield func([]*happening) bool) bool {
		if len(rest) == 0 {
			return yield(done)
		}
		for i, next := range rest {
			isEarlier := func(h *happening) bool { return mustPrecede(h, next) }
			others := slices.Concat(rest[:i], rest[i+1:])
			if !slices.ContainsFunc(rest, isEarlier) &&
				!extend(append(slices.Clip(done), next), others, yield) {
				return false
			}
		}
		return true
	}
	return func(yield func([]*happening) bool) { extend(nil, all, yield) }
}

// walk returns what is true of a message in one order.
func walk(
	order []*happening, message *happening, hasDoubleOptIn bool,
) (isAllowed, hadAgreed bool, blocks []*happening) {
	isValid, isPending := false, false
	lift := func(kinds ...string) {
		blocks = slices.DeleteFunc(blocks, func(h *happening) bool {
			return slices.Contains(kinds, h.what)
		})
	}

	for _, h := range order[:slices.Index(order, message)] {
		switch {
		case h.what == "consent" && hasDoubleOptIn:
			hadAgreed, isPending = true, true
		case h.what == "consent", h.what == "confirmation" && isPending:
			hadAgreed, isValid = true, true
			lift("withdrawal", "stop", "objection")
		case h.isOptOut():
			isValid, isPending = false, false
			blocks = append(blocks, h)
		case h.what == "delivery":
			lift("bounce", "move")
		case h.what == "end of restriction":
			lift("restriction")
		case h.isBlocking() && h.what != "unrelated":
			blocks = append(blocks, h)
		}
	}
	return isValid && len(blocks) == 0, hadAgreed, blocks
}

// verdict is what the oracle knows about a message, over all orders.
type verdict struct {
	answer        string
	mayHaveAgreed bool
	// certain holds the blocking events that applied in every order, and possible those that
	// applied in some. Both begin with the opt-outs.
	certain, possible []*happening
}

func verdictOn(all []*happening, message *happening, hasDoubleOptIn bool) (v verdict) {
	total, allowed, applied := 0, 0, map[*happening]int{}
	for order := range orders(all) {
		isAllowed, hadAgreed, blocks := walk(order, message, hasDoubleOptIn)
		total++
		if isAllowed {
			allowed++
		}
		v.mayHaveAgreed = v.mayHaveAgreed || hadAgreed
		for _, h := range blocks {
			applied[h]++
		}
	}

	v.answer = cmp.Or(map[int]string{0: "No", total: "Yes"}[allowed], "Unclear")
	for _, isOptOut := range []bool{true, false} {
		for _, h := range all {
			if applied[h] > 0 && h.isOptOut() == isOptOut {
				v.possible = append(v.possible, h)
			}
			if applied[h] == total && h.isOptOut() == isOptOut {
				v.certain = append(v.certain, h)
			}
		}
	}
	return v
}

// datedSentence matches a statement about an event.
var datedSentence = regexp.MustCompile(`[A-Z][^.]* \(\d+ February[^)]*\)\.`)

// check returns what is wrong with the explanation of a message, or "".
func (v verdict) check(text string, all []*happening, message *happening, forStaff bool) string {
	var named []*happening
	for _, sentence := range datedSentence.FindAllString(text, -1) {
		i := slices.IndexFunc(all, func(h *happening) bool { return h.sentence(forStaff) == sentence })
		if i < 0 {
			return "no event fits " + sentence
		}
		if !all[i].isBlocking() {
			continue
		}

		named = append(named, all[i])
		mayFollow := all[i].day == message.day && (all[i].hour == 0 || message.hour == 0)
		isFlagged := strings.Contains(text, sentence+" It is unclear whether that came first.")
		if v.answer == "No" && isFlagged != mayFollow {
			return "the order of this event is misstated: " + sentence
		}
	}

	isNamed := func(h *happening) bool { return slices.Contains(named, h) }
	namedInOrder := slices.DeleteFunc(slices.Clone(v.possible), func(h *happening) bool {
		return !isNamed(h)
	})
	isLaterConsent := func(h *happening) bool { return h.what == "consent" }
	cameLater := !v.mayHaveAgreed && slices.ContainsFunc(all, isLaterConsent)
	switch {
	case slices.ContainsFunc(v.certain, func(h *happening) bool { return !isNamed(h) }):
		return "an event that applied is missing"
	case !slices.Equal(named, namedInOrder):
		return "an event didn't apply, or the first opt-out doesn't lead"
	case strings.Contains(text, "hadn't agreed") != cameLater:
		return fmt.Sprint("want 'hadn't agreed' = ", cameLater)
	case v.answer != "No" && strings.Contains(text, "No consent"):
		return "a consent may have applied"
	}
	return ""
}

const whyList = `<ul class="why">`

var markup = regexp.MustCompile(`<[^>]*>|\n`)

// between returns the text of a page between two strings.
func between(page, from, to string) string {
	_, text, _ := strings.Cut(page, from)
	text, _, _ = strings.Cut(text, to)
	text = strings.ReplaceAll(text, "</li>", " ")
	return strings.TrimSpace(html.UnescapeString(markup.ReplaceAllString(text, "")))
}

// TestDocumentsAgreeWithOracle checks each statement about a message in the report's page, the file
// for an authority, the letter about the message, the letter with all data, and the history.
func TestDocumentsAgreeWithOracle(t *testing.T) {
	f := newFixture(t)
	testrapid.Check(t, func(t *rapid.T) {
		hasDoubleOptIn := rapid.Bool().Draw(t, "double opt-in")
		tenant := f.tenant(t, fmt.Sprintf(`purposes:
  newsletter: {title: Newsletter, direct_marketing: true, bases: [consent], double_opt_in: %t,
    channels: {email: }}
  statistics: {direct_marketing: false, bases: [consent]}`, hasDoubleOptIn))
		tenant.Zone = winterZone

		all := drawHappenings(t, hasDoubleOptIn)
		events := []*consentv1.Event{linkedConsent()[1]}
		for i, h := range all {
			t.Logf("%s, %s, elsewhere: %t", h.what, h.date(), h.isElsewhere)
			events = append(events, h.event(i))
		}
		tenant.write(t, events...)

		for _, message := range all {
			if message.what == "message" {
				tenant.checkDocuments(t, all, message, verdictOn(all, message, hasDoubleOptIn))
			}
		}
	})
}

func (tenant testTenant) checkDocuments(
	t *rapid.T, all []*happening, message *happening, want verdict,
) {
	report, err := tenant.DecisionReport(t.Context(), anna, news, message.recordedAt())
	if err != nil {
		t.Fatalf("DecisionReport(): %v", err)
	}
	held := tenant.read(t, anna)
	words, _ := newRenderer("en", winterZone, held.policy.Policy)
	page := words.DecisionReport(report)

	var file, letter, full strings.Builder
	err = cmp.Or(report.HTML(&file, "en", winterZone), held.HTML(&full, "en"),
		report.Letter(&letter, Letter{Language: "en", Zone: winterZone}))
	if err != nil {
		t.Fatalf("rendering: %v", err)
	}

	type document struct {
		name, answer, why string
		forStaff          bool
	}
	documents := []document{
		{"page", page.Answer, strings.Join(page.Why, " "), true},
		{"file", between(file.String(), "allowed?", "."),
			between(file.String(), whyList, "</ul>"), true},
		{"letter", between(letter.String(), "allowed?", "."),
			between(letter.String(), whyList, "</ul>"), false},
	}

	// The history marks each message that may not have been allowed.
	inHistory := document{"history", "Yes", "", true}
	for recorded, use := range held.Subjects[0].Denied {
		if recorded.GetEvent().GetOccurredAt().AsTime().Equal(message.recordedAt()) {
			inHistory.answer = map[bool]string{false: "No", true: "Unclear"}[use.IsUnclear()]
			inHistory.why = words.DeniedUse(use)
		}
	}
	documents = append(documents, inHistory)

	// The letter with all data marks a message that followed an opt-out or a restriction.
	mark := between(full.String(), message.date()+"</th><td>We used", "</tr>")
	isChoice := func(h *happening) bool { return h.isOptOut() || h.what == "restriction" }
	switch {
	case strings.Contains(mark, "This wasn't allowed."):
		documents = append(documents, document{"full letter", "No", mark, false})
	case strings.Contains(mark, "unclear whether this was allowed."):
		documents = append(documents, document{"full letter", "Unclear", mark, false})
	case slices.ContainsFunc(want.certain, isChoice):
		t.Fatalf("the full letter doesn't mark the message of %s: %s", message.date(), mark)
	}

	for _, d := range documents {
		problem := want.check(d.why, all, message, d.forStaff)
		if d.answer != want.answer || problem != "" {
			t.Fatalf("%s on the message of %s = %q, %q, want %q; %s",
				d.name, message.date(), d.answer, d.why, want.answer, problem)
		}
	}

	// The table of facts must have the date of each event that applied, too.
	for _, h := range want.certain {
		for name, text := range map[string]string{"file": file.String(), "letter": letter.String()} {
			if !strings.Contains(between(text, `<table class="texts">`, "</table>"), h.date()) {
				t.Fatalf("the facts in the %s lack the %s of %s", name, h.what, h.date())
			}
		}
	}
}
