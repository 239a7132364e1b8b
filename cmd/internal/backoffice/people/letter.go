package people

import (
	"io"
	"slices"
	"strings"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/policy"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// Letter holds the options for a letter to a person. A letter is a self-contained HTML page, with
// the policy's controller as the sender, a date and a signature line.
type Letter struct {
	Language  string         // one of Languages
	Zone      *time.Location // nil means UTC
	Addressee string         // multi-line name and postal address; may be empty
}

// write executes a template, passing the result of body as .Body.
func (l Letter) write(
	to io.Writer, name string, p *policy.Policy, at time.Time, body func(*Renderer) any,
) error {
	w, err := newRenderer(l.Language, l.Zone, p)
	if err != nil {
		return err
	}
	w.forStaff = false
	data := struct {
		Sender, Addressee, Date, Zone string
		Body                          any
	}{"", l.Addressee, w.day(at.In(w.zone)), w.zone.String(), body(w)}
	if p != nil {
		data.Sender = p.Controller.In(w.tag)
	}
	var text strings.Builder
	if err := pages[w.language].ExecuteTemplate(&text, name, data); err != nil {
		return err
	}
	_, err = bidiReplacer.WriteString(to, text.String())
	return err
}

// Confirmation writes a letter that confirms the recorded events to the person, and shows the
// current answer for each permission. receipt is nil except for an erasure.
func (f *File) Confirmation(
	to io.Writer, l Letter, events []*consentv1.Event, receipt *Receipt,
) error {
	return l.write(to, "confirmation", f.policy.Policy, f.ReadAt, func(w *Renderer) any {
		var body struct {
			Subject   string
			Events    []EventText
			Kept      []Fact // why entries are kept, and until when
			Answers   []pageAnswer
			LinkedIDs int
		}
		body.Subject, body.Answers, body.LinkedIDs = f.Subjects[0].ID, w.answers(f), f.LinkedIDs()
		for _, e := range events {
			body.Events = append(body.Events, w.Event(&consentv1.RecordedEvent{Event: e}))
		}
		for i := 0; receipt != nil && i < len(receipt.Kept); i++ {
			kept := Fact{Name: w.Kept(receipt.Kept[i])}
			if until := receipt.Kept[i].Until; until != nil {
				kept.Value = w.day(until.In(w.zone))
			}
			body.Kept = append(body.Kept, kept)
		}
		return body
	})
}

// pageTexts holds the policy's text for one disclosure that Art. 15(1) GDPR requires, such as the
// recipients.
type pageTexts struct {
	Name  string
	Lines []textLine
}

// textLine is the policy's text for a group of purposes. An empty Text is rendered as a blank to
// fill in by hand.
type textLine struct {
	For  string // the purposes; empty for all
	Text string
}

// dataQuestions lists the Art. 15(1) GDPR disclosures, each with its heading and its policy field.
var dataQuestions = []struct {
	name words
	of   func(*policy.Permission) policy.Texts
}{
	{
		words{"Who gets your data", "Wer Ihre Daten bekommt"},
		func(p *policy.Permission) policy.Texts { return p.Recipients },
	},
	{
		words{"How long we keep it", "Wie lange wir sie speichern"},
		func(p *policy.Permission) policy.Texts { return p.StoragePeriods },
	},
	{
		words{"Where it comes from", "Woher sie stammen"},
		func(p *policy.Permission) policy.Texts { return p.Origins },
	},
}

// dataTexts returns the policy's text for each disclosure in dataQuestions.
func (w *Renderer) dataTexts() (list []pageTexts) {
	for _, question := range dataQuestions {
		lines := w.linesByPurpose(func(p *policy.Permission) string {
			return question.of(p).In(w.tag)
		})
		if len(lines) == 0 {
			// There is no policy to supply the text, so leave a blank to fill in.
			lines = []textLine{{}}
		}
		list = append(list, pageTexts{w.say(question.name), lines})
	}
	return list
}

// linesByPurpose returns the text for each purpose, taken from its first permission. Purposes with
// the same text share a line.
func (w *Renderer) linesByPurpose(textOf func(*policy.Permission) string) (lines []textLine) {
	if w.policy == nil {
		return nil
	}

	purposes := map[string][]string{} // keyed by text
	isDone := map[string]bool{}
	for i := range w.policy.Permissions {
		permission := &w.policy.Permissions[i]
		if isDone[permission.Purpose] {
			continue
		}
		isDone[permission.Purpose] = true

		text := textOf(permission)
		if purposes[text] == nil {
			lines = append(lines, textLine{Text: text})
		}
		purposes[text] = append(purposes[text], w.Permission(permission.Purpose))
	}

	// Label the lines with their purposes only if there is more than one line.
	if len(lines) > 1 {
		for i := range lines {
			lines[i].For = w.list(purposes[lines[i].Text])
		}
	}
	return lines
}

// LacksTexts reports whether the letter has blanks to fill in, because the policy lacks some texts.
func (f *File) LacksTexts() bool {
	if len(f.Unknown()) == len(f.Subjects) {
		return false // the letter says only that nothing is recorded
	}
	for _, question := range dataQuestions {
		isMissing := func(p policy.Permission) bool { return question.of(&p).In("") == "" }
		if f.policy.Policy == nil || slices.ContainsFunc(f.policy.Permissions, isMissing) {
			return true
		}
	}
	return false
}

// UsesAfterDenials returns the number of uses after an opt-out that the letter discloses.
func (f *File) UsesAfterDenials() (n int) {
	for i := range f.Subjects {
		for _, v := range f.Subjects[i].Denied {
			if _, said := denialWords[v.Reason]; said {
				n++
			}
		}
	}
	return n
}

// afterDenial returns the sentence that tells a person that their data was used after an opt-out,
// against a guardian's refusal, or while they were too young. It returns "" for other reasons.
func (w *Renderer) afterDenial(v *PastDecision) string {
	isByGuardian := v.guardianRefused && v.Reason == consent.ReasonMinorNoGuardian
	if v.Unclear || isByGuardian {
		return w.say(w.sentences(v.Reason, v.Permission, v.Unclear, v.guardianRefused).Person)
	}
	if isAgeReason(v.Reason) {
		return w.say(words{"You were too young for this.", "Dafür waren Sie zu jung."})
	}
	sentence, said := denialWords[v.Reason]
	if !said {
		return ""
	}
	when := ""
	if !v.Since.IsZero() {
		when = w.say(words{"on ", "am "}) + w.Time(v.Since)
	}
	return w.dated(sentence, when)
}

// denialWords maps a denial reason to the sentence that explains why a past use wasn't allowed.
var denialWords = map[consent.Reason]words{
	consent.ReasonWithdrawn:         optedOut,
	consent.ReasonRefused:           optedOut,
	consent.ReasonObjected:          optedOut,
	consent.ReasonObjectedMarketing: optedOut,
	consent.ReasonSuppressed:        optedOut,
	consent.ReasonUnclassified:      optedOut,
	consent.ReasonRestricted: {
		"The use of your data had been restricted %s.",
		"Die Nutzung Ihrer Daten war %s eingeschränkt worden.",
	},
	consent.ReasonErased: {
		"Your data had been erased %s.", "Ihre Daten waren %s gelöscht worden.",
	},
}

var optedOut = words{"You had opted out %s.", "Sie hatten sich %s davon abgemeldet."}
