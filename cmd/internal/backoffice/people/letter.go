package people

import (
	"io"
	"slices"
	"strings"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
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
			Subject         string
			Events          []EventText
			Kept            []Fact // why entries are kept, and until when
			Answers         []pageAnswer
			MayHaveOtherIDs bool
			IsErasure       bool
		}
		body.Subject = f.Subjects[0].ID
		body.Answers = w.answers(f)
		body.MayHaveOtherIDs = f.MayHaveOtherIDs()

		for _, e := range events {
			shown := w.Event(&consentv1.RecordedEvent{Event: e})
			shown.After = w.despite(e, f.Subjects[0].Answers)
			body.Events = append(body.Events, shown)
			body.IsErasure = body.IsErasure || e.GetKind() == consentv1.EventKind_EVENT_KIND_ERASED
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

// UsesAfterDenials returns the number of uses that the letter discloses as following an opt-out, a
// restriction or an erasure.
func (f *File) UsesAfterDenials() (n int) {
	for i := range f.Subjects {
		for _, v := range f.Subjects[i].Denied {
			if slices.ContainsFunc(v.denials(), isDisclosed) {
				n++
			}
		}
	}
	return n
}

// isDisclosed reports whether a letter tells the person about a use after its blocking event. A
// bounce or an invalidation isn't the person's choice.
func isDisclosed(v *PastDecision) bool { return v.ground.kind().IsShared() }

// afterDenial returns the sentences that tell a person that their data was used after an opt-out,
// a restriction or an erasure, against a guardian's refusal, or while they were too young. If the
// use had several permissions, each sentence names its own. It returns "" for other reasons.
func (w *Renderer) afterDenial(first *PastDecision) string {
	var sentences []string
	for _, v := range first.denials() {
		var sentence string
		switch isByGuardian := v.guardianRefused && v.Reason == consent.ReasonMinorNoGuardian; {
		case v.Unclear || isByGuardian:
			sentence = w.say(w.sentences(v.cause()).Person)
		case isAgeReason(v.Reason):
			sentence = w.say(words{"You were too young for this.", "Dafür waren Sie zu jung."})
		case isDisclosed(v):
			sentence = w.hadHappened(v.ground)
		default:
			continue
		}

		if first.isOneOfSeveral {
			sentence = w.Permission(v.Permission) + ": " + sentence
		}
		sentences = append(sentences, sentence)
	}
	return strings.Join(sentences, " ")
}

// hadHappened returns the sentence that tells a person which blocking event preceded a past time.
func (w *Renderer) hadHappened(g ground) string {
	sentence := precedingWords[g.kind()]
	switch {
	case isMove(g.event()):
		sentence = words{"You had given up this address or number %s.",
			"Sie hatten diese Adresse oder Nummer %s aufgegeben."}
	case g.kind() == event.Erased && g.isElsewhere:
		sentence = words{"Your data under another address or number had been erased %s.",
			"Ihre Daten unter einer anderen Adresse oder Nummer waren %s gelöscht worden."}
	}
	return w.dated(sentence, w.onDay(momentOf(g.event())))
}
