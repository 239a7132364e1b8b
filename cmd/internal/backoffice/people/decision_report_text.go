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
	Answer  string // such as "Yes", "No", "Only for similar goods" or "Not known"
	Why     string // a clause that follows Answer; in letters, a full sentence
	Notes   []string
	Facts   []Fact // the use, the consent and the blocking event, each with its proof
	Policy  string // describes the policy version
	Version int64  // the policy version, or 0
	Source  string // the rule's legal source
	Events  []EventText
	Callers []string // when and by whom each event was recorded; "" if unknown
}

// DecisionReport renders a report as text.
func (w *Renderer) DecisionReport(r *DecisionReport) *DecisionReportText {
	// Use the permission titles from the policy of that time.
	then := w.WithPolicy(r.policy)
	text := &DecisionReportText{
		Title:   then.Permission(r.Permission),
		At:      w.Time(r.At),
		Version: r.Policy.GetVersion(),
		Source:  w.source(r.Source),
		Notes:   then.notes(r),
		Facts:   w.proof(r),
	}
	if at := r.moment(); !at.isExact {
		text.At = w.eventTime(at)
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
	} else {
		text.Why = then.whyForPerson(r)
	}

	for _, ev := range r.Events {
		shown := then.Event(ev)
		if r.ground.isElsewhere && ev == r.ground.recorded {
			shown.Details = append(shown.Details, capitalize(w.underAnotherID()))
		}
		text.Events = append(text.Events, shown)
		text.Callers = append(text.Callers, w.recordedBy(ev))
	}
	return text
}

// addForStaff adds the staff-only details: the age that caused a denial, a note if that age was
// recorded later, and the policy version. born is the event with the birth date, or nil.
func (w *Renderer) addForStaff(
	text *DecisionReportText, r *DecisionReport, born *consentv1.RecordedEvent,
) {
	if age := w.age(born.GetEvent()); age != "" && isAgeReason(r.Reason) {
		text.Why += " (" + age + ")"
	}
	if recordedAt := born.GetStamp().AsTime(); !r.Allowed && recordedAt.After(r.At) {
		text.Notes = append(text.Notes, w.dated(words{
			"The age was only recorded %s.", "Das Alter wurde erst %s erfasst.",
		}, w.onDay(moment{at: recordedAt, isExact: true})))
	}

	if r.Policy != nil {
		text.Policy = fmt.Sprintf(w.say(words{
			"version %d, in force since %s", "Fassung %d, in Kraft seit %s",
		}), text.Version, w.time(r.Policy.GetPutAt()))
	}
}

// answerAndWhy returns the text for the answer and its reason.
func (w *Renderer) answerAndWhy(r *DecisionReport) (answer, why string) {
	switch g := w.unorderedGround(r); {
	case r.Unknown && r.isErased:
		return w.say(words{"Not known", "Nicht bekannt"}), w.say(words{
			"the data has been erased since, apart from any proof that must be kept",
			"die Daten wurden seitdem gelöscht, bis auf etwaige aufzubewahrende Nachweise",
		})
	case r.Unknown:
		return w.say(words{"Not known", "Nicht bekannt"}), w.say(words{
			"entries of that time have been removed since, or can't be read",
			"Einträge aus dieser Zeit wurden seitdem entfernt oder sind nicht lesbar",
		})
	case r.Unclear:
		return w.say(words{"Unclear", "Unklar"}), w.why(r)
	case g.exists():
		return w.say(words{"Unclear", "Unklar"}), w.whyUnordered(r, g)
	case r.Allowed:
		return w.say(words{"Yes", "Ja"}), w.why(r)
	case r.Partly:
		return w.only(r.Reason), w.why(r)
	case r.Elsewhere != nil && w.forStaff:
		return w.say(words{"Not under this id", "Nicht unter dieser Kennung"}), w.why(r)
	case r.Elsewhere != nil:
		return w.say(words{
			"Not under this address or number", "Nicht unter dieser Adresse oder Nummer",
		}), w.why(r)
	default:
		return w.say(words{"No", "Nein"}), w.why(r)
	}
}

// unorderedGround returns a blocking event that is stored after the report's time, but that may
// have come first, and would then have denied the report's permission.
func (w *Renderer) unorderedGround(r *DecisionReport) ground {
	at := r.moment()
	for _, g := range r.later {
		if w.mayPrecede(momentOf(g.event()), at) {
			return g
		}
	}
	return ground{}
}

// whyUnordered returns the reason why it is unknown whether g preceded the report's time.
func (w *Renderer) whyUnordered(r *DecisionReport, g ground) string {
	why := words{
		"the exact time of this use isn't known, so another entry (%s) may be earlier",
		"die genaue Zeit dieser Nutzung ist nicht bekannt, ein anderer Eintrag (%s) kann daher " +
			"früher liegen",
	}
	switch blocking := momentOf(g.event()); {
	case blocking.isUndated:
		why = words{
			"an entry (%s) has no date of its own, and may be earlier",
			"ein Eintrag (%s) hat kein eigenes Datum und kann früher liegen",
		}
	case w.mayPrecede(blocking, moment{at: r.At, isExact: true}):
		why = words{
			"an entry of the same day (%s) has no time of day, and may be earlier",
			"ein Eintrag vom selben Tag (%s) hat keine Uhrzeit und kann früher liegen",
		}
	}
	return fmt.Sprintf(w.say(why), w.groundName(g))
}

// whyForPerson returns the reason for a decision as a sentence of a letter.
func (w *Renderer) whyForPerson(r *DecisionReport) string {
	if r.Unknown || w.unorderedGround(r).exists() {
		_, why := w.answerAndWhy(r)
		return capitalize(why) + "."
	}

	// A sentence in the present tense would be false if the blocking event has since been lifted.
	// The sentences for an objection are in the past tense already, and say what it was about.
	if r.ground.exists() && r.ground.kind() != event.Objected && !r.IsNow {
		return w.hadHappened(r.ground)
	}
	return w.say(w.sentences(r.cause()).Person)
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
			"consentd %s it then, because something was recorded or corrected only later: %s",
			"consentd hat es damals %s, weil etwas erst später erfasst oder berichtigt wurde: %s",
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
	ground     ground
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
			Report: words{"ask for the date of birth, as the person may have been too young",
				"bitte nach dem Geburtsdatum fragen, denn die Person war vielleicht zu jung"},
		}
	// The default wording for this reason refers to the person's age, but an adult can have a
	// guardian too.
	case c.reason == consent.ReasonMinorNoGuardian && c.guardianRefused:
		return rules.Sentences{
			Person: words{"Your parent or guardian refused this.",
				"Ihre Sorgeberechtigten haben das abgelehnt."},
			Staff:  words{"A parent or guardian refused.", "Die Sorgeberechtigten haben abgelehnt."},
			Report: words{"a parent or guardian refused", "die Sorgeberechtigten haben abgelehnt"},
		}
	// An objection to advertising includes profiling for it: Art. 21(2) GDPR.
	case c.reason == consent.ReasonObjectedMarketing && p != nil && p.ProfilingForMarketing:
		return rules.Sentences{
			Person: words{"You objected to profiling for advertising.",
				"Sie haben der Profilbildung für Werbung widersprochen."},
			Staff: words{"Objected to profiling for advertising.",
				"Hat der Profilbildung für Werbung widersprochen."},
			Report: words{"the person objected to profiling for advertising %s",
				"die Person hat %s der Profilbildung für Werbung widersprochen"},
		}
	}
	return rules.ReasonSentences(c.reason)
}

// why returns the reason for a decision, with the time of the deciding event.
func (w *Renderer) why(r *DecisionReport) string {
	reason := w.sentences(r.cause()).Report
	switch {
	case r.byOtherOptOut:
		reason = words{"the person opted out of other advertising to this address %s",
			"die Person hat %s andere Werbung an diese Adresse abgelehnt"}
	case r.ground.kind() == event.Withdrawn && r.consentEvent() == nil:
		reason = words{"the person opted out %s", "die Person hat sich %s abgemeldet"}
	}

	since := decidingMoment(r.Since, r.ground, r.consentEvent())
	if r.IsNow || r.Since.IsZero() {
		return w.dated(reason, w.onDay(since))
	}
	return w.dated(reason, w.before(since, r.moment()))
}

// dated inserts a time phrase, which may be empty, into a sentence.
func (w *Renderer) dated(sentence words, when string) string {
	text := strings.ReplaceAll(w.say(sentence), "%s", when)
	return strings.TrimSpace(strings.NewReplacer("  ", " ", " ,", ",", " .", ".").Replace(text))
}

// proof returns the use that a report is about, its consent and its blocking event, each with its
// evidence.
func (w *Renderer) proof(r *DecisionReport) []Fact {
	return slices.Concat(w.useProof(r), w.consentProof(r), w.groundProof(r))
}

// useProof returns the messages or other uses at the report's time.
func (w *Renderer) useProof(r *DecisionReport) (facts []Fact) {
	title := words{"Message or other use", "Nachricht oder andere Nutzung"}
	for _, recorded := range effectiveEvents(r.Events) {
		if use := recorded.GetEvent(); use.GetKind() == consentv1.EventKind_EVENT_KIND_USED {
			at := w.eventTime(momentOf(use))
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
	given := r.consentEvent()
	if given == nil {
		if r.Unknown {
			// Don't claim that no consent was recorded, because an erasure may have removed it.
			return nil
		}
		if r.ground.event().GetKind() == consentv1.EventKind_EVENT_KIND_GRANTED {
			return nil // the invalid consent is listed as the ground
		}
		return w.appendFact(nil, title, w.say(words{"none is recorded", "keine ist erfasst"}))
	}

	facts := w.appendFact(nil, title, w.eventTime(momentOf(given.GetEvent())))
	if confirmed := r.confirmationOf(given); confirmed != nil {
		at := w.eventTime(momentOf(confirmed))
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

// confirmationOf returns the first confirmation between a consent and the report's time, or nil.
func (r *DecisionReport) confirmationOf(given *consentv1.RecordedEvent) *consentv1.Event {
	for _, recorded := range r.Events {
		ev := recorded.GetEvent()
		isConfirmation := ev.GetKind() == consentv1.EventKind_EVENT_KIND_CONFIRMED
		if !isConfirmation || recorded.GetRetractedAt() != nil {
			continue
		}

		at := ev.GetOccurredAt()
		if timeOf(at) >= timeOf(given.GetEvent().GetOccurredAt()) && !at.AsTime().After(r.At) {
			return ev
		}
	}
	return nil
}

// groundProof returns the blocking event behind a report under the name of its kind, with its
// evidence.
func (w *Renderer) groundProof(r *DecisionReport) []Fact {
	g := cmp.Or(r.ground, w.unorderedGround(r))
	if !g.exists() {
		return nil
	}

	at := w.eventTime(momentOf(g.event()))
	if g.isElsewhere {
		at += ", " + w.underAnotherID()
	}
	facts := []Fact{{Name: capitalize(w.groundName(g)), Value: at}}
	if g.recorded.GetStamp() == nil {
		return facts // the evidence is unknown, which doesn't mean that there is none
	}

	proof, recorded := w.proofOf(g.event().GetEvidence()), w.recordedBy(g.recorded)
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

// PastDecision returns the reason why a use wasn't allowed, with the date of the deciding event. If
// the use had several permissions, it names each one that was denied.
func (w *Renderer) PastDecision(v *PastDecision) string {
	var parts []string
	for _, denial := range v.denials() {
		sentence := w.sentences(denial.cause()).Report
		if denial.ground.kind() == event.Withdrawn {
			sentence = words{"the person had opted out %s", "die Person hatte sich %s abgemeldet"}
		}

		why := w.dated(sentence, w.onDay(decidingMoment(denial.Since, denial.ground, nil)))
		if v.isOneOfSeveral {
			why = w.Permission(denial.Permission) + " (" + why + ")"
		}
		parts = append(parts, why)
	}
	return w.list(parts)
}
