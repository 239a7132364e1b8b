package people

import (
	"cmp"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// DecisionReportText is a rendered DecisionReport.
type DecisionReportText struct {
	Title   string // the permission's title
	At      string
	Answer  string   // such as "Yes", "No", "Only for similar goods" or "Not known"
	Why     []string // the sentences that explain Answer
	Notes   []string
	Facts   []Fact // the use, the consent and the blocking events, each with its proof
	Policy  string // describes the policy version
	Version int64  // the policy version, or 0
	Source  string // the rule's legal source
	Events  []EventText
}

// DecisionReport renders a report as text.
func (w *Renderer) DecisionReport(r *DecisionReport) *DecisionReportText {
	// Use the permission titles from the policy of that time.
	then := w.WithPolicy(r.policy)
	text := &DecisionReportText{
		Title:   then.Permission(r.Permission),
		At:      w.Time(r.At),
		Version: r.Policy.GetVersion(),
		Source:  w.source(r.source),
		Notes:   then.notes(r),
		Facts:   w.proof(r),
	}
	if r.use != nil {
		text.At = w.eventTime(r.use.moment())
	}
	text.Answer, text.Why = then.answerAndWhy(r)

	facts, born := r.facts()
	text.Facts = append(text.Facts, w.facts(facts, born.GetEvent())...)

	p := r.policy.Permission(r.Permission)
	if p != nil && r.Reason == consent.ReasonLegalObligation {
		text.Source += "; " + p.Statute
	}

	if w.forStaff {
		w.addForStaff(text, r, born)
	}

	isElsewhere := map[*consentv1.RecordedEvent]bool{}
	for _, e := range r.from.events {
		isElsewhere[e.recorded] = e.isElsewhere()
	}
	for _, ev := range r.Events {
		shown := then.Event(narrowed(ev, r.Permission))
		if isElsewhere[ev] {
			shown.Details = append(shown.Details, capitalize(w.underAnotherID()))
		}
		text.Events = append(text.Events, shown)
	}
	return text
}

// addForStaff adds the staff-only details: a note if the age that caused a denial was recorded
// later, and the policy version. born is the event with the birth date, or nil.
func (w *Renderer) addForStaff(
	text *DecisionReportText, r *DecisionReport, born *consentv1.RecordedEvent,
) {
	if recordedAt := born.GetStamp().AsTime(); isAgeReason(r.Reason) && recordedAt.After(r.At) {
		text.Notes = append(text.Notes, fmt.Sprintf(w.say(words{
			"The age was only recorded on %s.", "Das Alter wurde erst am %s erfasst.",
		}), w.day(recordedAt.In(w.zone))))
	}

	if r.Policy != nil {
		text.Policy = fmt.Sprintf(w.say(words{
			"version %d, in force since %s", "Fassung %d, in Kraft seit %s",
		}), text.Version, w.time(r.Policy.GetPutAt()))
	}
}

// answerAndWhy returns the text for the answer, and the sentences that explain it.
func (w *Renderer) answerAndWhy(r *DecisionReport) (answer string, why []string) {
	if r.Unknown {
		removed := words{
			"Entries of that time have been removed since, or can't be read.",
			"Einträge aus dieser Zeit wurden seitdem entfernt oder sind nicht lesbar.",
		}
		if r.isErased {
			removed = words{
				"The data has been erased since, apart from any proof that must be kept.",
				"Die Daten wurden seitdem gelöscht, bis auf etwaige aufzubewahrende Nachweise.",
			}
		}
		return w.say(words{"Not known", "Nicht bekannt"}), []string{w.say(removed)}
	}

	switch why = w.statements(&r.PastDecision); {
	case r.IsUnclear():
		return w.say(words{"Unclear", "Unklar"}), why
	case r.Partly:
		return w.only(r.Reason), why
	case r.Allowed:
		return w.say(words{"Yes", "Ja"}), why
	case r.Elsewhere != nil && len(r.blocks) == 0:
		return w.forReader(words{
			"Not under this address or number", "Nicht unter dieser Adresse oder Nummer",
		}, words{"Not under this id", "Nicht unter dieser Kennung"}), why
	default:
		return w.say(words{"No", "Nein"}), why
	}
}

// capitalize returns text with an uppercase first letter.
func capitalize(text string) string {
	first, size := utf8.DecodeRuneInString(text)
	return string(unicode.ToUpper(first)) + text[size:]
}

// notes returns the caveats for a report.
func (w *Renderer) notes(r *DecisionReport) (notes []string) {
	if note := w.linkedNote(r); note != "" {
		notes = append(notes, note)
	}

	if r.ByLaterRules {
		note := w.forReader(words{
			"We had no rules on record for that time, so we have judged by today's (version %d).",
			"Für diese Zeit hatten wir keine Regeln erfasst, deshalb gelten die heutigen " +
				"(Fassung %d).",
		}, words{
			"consentd had no policy yet, so today's applies (version %d).",
			"In consentd gab es noch keine Regeln, deshalb gelten die heutigen (Fassung %d).",
		})
		notes = append(notes, fmt.Sprintf(note, r.Policy.GetVersion()))
	}

	if r.Then != nil && w.forStaff {
		answer := words{"denied", "verweigert"}
		if isAllowed(r.Then) {
			answer = words{"allowed", "erlaubt"}
		}
		why := rules.ReasonSentences(consent.Reason(r.Then.GetReason())).Staff
		notes = append(notes, fmt.Sprintf(w.say(words{
			"Something was recorded or corrected only later. By what was recorded then, " +
				"consentd %s it: %s",
			"Etwas wurde erst später erfasst oder berichtigt. Nach dem damals Erfassten hat " +
				"consentd es %s: %s",
		}), w.say(answer), w.say(why)))
	}
	return notes
}

// linkedNote returns a remark for the report if the decision is more permissive under another of
// the person's ids. Otherwise it returns "".
func (w *Renderer) linkedNote(r *DecisionReport) string {
	if r.Elsewhere == nil {
		return ""
	}

	linked := w.Answer(*r.Elsewhere)
	if !r.IsNow {
		linked.Why = w.say(rules.ReasonSentences(r.Elsewhere.reason()).Past)
	}
	return fmt.Sprintf(w.forReader(words{
		"Under another address or number of yours: %s. %s",
		"Unter einer anderen Adresse oder Nummer von Ihnen: %s. %s",
	}, words{
		"Under another id of the person: %s. %s",
		"Unter einer anderen Kennung der Person: %s. %s",
	}), cmp.Or(linked.Only, w.say(words{"Allowed", "Erlaubt"})), linked.Why)
}

// forReader returns the text for the renderer's audience.
func (w *Renderer) forReader(person, staff words) string {
	if w.forStaff {
		return w.say(staff)
	}
	return w.say(person)
}

// cause is everything that determines the wording of a decision's reason.
type cause struct {
	reason     consent.Reason
	permission string
	ground     *entry // nil if unknown
	// isUnclear is set if the person may have been too young, but only their date of birth can
	// settle that.
	isUnclear       bool
	guardianRefused bool
}

// sentences returns the localized explanations for a decision.
func (w *Renderer) sentences(c cause) rules.Sentences {
	if sentences, found := groundSentences(c.reason, c.ground); found {
		return sentences
	}

	p := w.policy.Permission(c.permission)
	switch {
	case c.isUnclear:
		return rules.Sentences{
			Person: words{"You may have been too young. To be sure, we need your date of birth.",
				"Sie waren vielleicht zu jung. Um sicher zu sein, brauchen wir Ihr Geburtsdatum."},
			Staff: words{"The person may have been too young: ask for the date of birth.",
				"Die Person war vielleicht zu jung: bitte nach dem Geburtsdatum fragen."},
		}
	// The default wording for this reason refers to the person's age, but an adult can have a
	// guardian too.
	case c.reason == consent.ReasonMinorNoGuardian && c.guardianRefused:
		return rules.Sentences{
			Person: words{"Your parent or guardian refused this.",
				"Ihre Sorgeberechtigten haben das abgelehnt."},
			Staff: words{"A parent or guardian refused.", "Die Sorgeberechtigten haben abgelehnt."},
		}
	// An objection to advertising includes profiling for it: Art. 21(2) GDPR.
	case c.reason == consent.ReasonObjectedMarketing && p != nil && p.ProfilingForMarketing:
		return rules.Sentences{
			Person: words{"You objected to profiling for advertising.",
				"Sie haben der Profilbildung für Werbung widersprochen."},
			Staff: words{"Objected to profiling for advertising.",
				"Hat der Profilbildung für Werbung widersprochen."},
		}
	}
	return rules.ReasonSentences(c.reason)
}

// proof returns the use that a report is about, its consent and its blocking events, each with its
// evidence.
func (w *Renderer) proof(r *DecisionReport) []Fact {
	facts := slices.Concat(w.useProof(r), w.consentProof(r))
	for _, block := range r.blocks {
		facts = append(facts, w.blockProof(block)...)
	}
	return facts
}

// useProof returns the messages or other uses at the report's time.
func (w *Renderer) useProof(r *DecisionReport) (facts []Fact) {
	title := words{"Message or other use", "Nachricht oder andere Nutzung"}
	for _, recorded := range effectiveEvents(r.Events) {
		if use := recorded.GetEvent(); use.GetKind() == consentv1.EventKind_EVENT_KIND_USED {
			at := w.eventTime(momentOf(recorded))
			parts := append([]string{at}, w.evidence(use.GetEvidence())...)
			facts = w.appendFact(facts, title, strings.Join(parts, "; "))
		}
	}
	return facts
}

// appendFact appends a fact, unless its value is empty.
func (w *Renderer) appendFact(facts []Fact, name words, value string) []Fact {
	if value == "" {
		return facts
	}
	return append(facts, Fact{Name: w.say(name), Value: value})
}

// consentProof returns the consent behind a report, with its evidence and its notice.
func (w *Renderer) consentProof(r *DecisionReport) []Fact {
	title := words{"Consent", "Einwilligung"}
	isInvalidConsent := func(e *entry) bool { return e.Kind == event.Granted }
	switch {
	case r.consent != nil:
	case r.Unknown:
		// Don't claim that no consent was recorded, because an erasure may have removed it.
		return nil
	case r.blocks.first(isInvalidConsent) != nil:
		return nil // it is listed among the blocking events
	case r.IsNow:
		return w.appendFact(nil, title, w.say(words{"none is recorded", "keine ist erfasst"}))
	default:
		return w.appendFact(nil, title, w.say(words{
			"none is recorded for that time", "für diese Zeit ist keine erfasst",
		}))
	}

	given := r.consent.recorded
	facts := w.appendFact(nil, title, w.eventTime(r.consent.moment()))
	if r.confirmation != nil {
		at := w.eventTime(r.confirmation.moment())
		facts = w.appendFact(facts, words{"Confirmed", "Bestätigt"}, at)
	}
	evidence := given.GetEvent().GetEvidence()
	facts = w.appendFact(facts, words{"Proof", "Nachweis"}, w.proofOf(evidence))

	version := evidence.GetNoticeVersion()
	notice := w.say(words{"version not recorded", "Fassung nicht erfasst"})
	if version != 0 {
		notice = fmt.Sprint(w.say(words{"version", "Fassung"}), " ", version)
	}
	facts = w.appendFact(facts, words{"Privacy notice", "Datenschutzhinweis"}, notice)

	p := cmp.Or(r.newest.Permission(r.Permission), r.policy.Permission(r.Permission))
	if p != nil {
		if where := p.NoticeTexts[version].In(w.tag); where != "" {
			name := w.say(words{"Text of the notice", "Text des Hinweises"})
			facts = append(facts, Fact{name, where, webAddress(where)})
		}
	}

	return w.appendFact(facts, words{"Recorded", "Erfasst"}, w.recordedBy(given))
}

// blockProof returns a blocking event under the name of its kind, with its evidence.
func (w *Renderer) blockProof(block *entry) []Fact {
	at := w.eventTime(block.moment())
	if block.isElsewhere() {
		at += ", " + w.underAnotherID()
	}
	facts := []Fact{{Name: capitalize(w.blockName(block)), Value: at}}
	if block.recorded.GetStamp() == nil {
		return facts // the evidence is unknown, which doesn't mean that there is none
	}

	proof := w.proofOf(block.recorded.GetEvent().GetEvidence())
	recorded := w.recordedBy(block.recorded)
	facts = w.appendFact(facts, words{"Proof of that", "Nachweis dazu"}, proof)
	return w.appendFact(facts, words{"That was recorded", "Erfasst wurde das"}, recorded)
}

func (w *Renderer) underAnotherID() string {
	return w.forReader(words{
		"under another address or number of yours",
		"unter einer anderen Adresse oder Nummer von Ihnen",
	}, words{"under another id of the person", "unter einer anderen Kennung der Person"})
}

// webAddress returns text if it is an HTTP or HTTPS URL, and "" otherwise.
func webAddress(text string) string {
	address, err := url.Parse(text)
	if err != nil {
		return ""
	}

	isWeb := address.Scheme == "http" || address.Scheme == "https"
	if !isWeb || address.Host == "" || strings.Contains(text, " ") {
		return ""
	}
	return text
}

// proofOf returns the evidence of an event in one line, without the notice.
func (w *Renderer) proofOf(e *consentv1.Evidence) string {
	parts := w.evidence(&consentv1.Evidence{
		Method:    e.GetMethod(),
		Source:    e.GetSource(),
		Reference: e.GetReference(),
	})
	return cmp.Or(strings.Join(parts, "; "), w.say(words{"none is recorded", "keiner ist erfasst"}))
}

// recordedBy returns when an event was recorded and, for staff only, by whom.
func (w *Renderer) recordedBy(e *consentv1.RecordedEvent) string {
	text := w.time(e.GetStamp())
	if e.GetCaller() != "" && w.forStaff {
		text += w.say(words{", by ", ", von "}) + e.GetCaller()
	}
	return text
}
