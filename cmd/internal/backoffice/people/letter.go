package people

import (
	"io"
	"slices"
	"strings"
	"time"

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
// current answer for each permission. For an erasure, it says what is kept.
func (f *File) Confirmation(to io.Writer, l Letter, events []*consentv1.Event) error {
	return l.write(to, "confirmation", f.policy.Policy, f.ReadAt, func(w *Renderer) any {
		var body struct {
			Subject         string
			Events          []EventText
			Receipt         *Receipt // nil except for an erasure
			Kept            []Fact   // why entries are kept, and until when
			Answers         []pageAnswer
			MayHaveOtherIDs bool
		}
		body.Subject = f.Subjects[0].ID
		body.Answers = w.answers(f)
		body.MayHaveOtherIDs = f.MayHaveOtherIDs()

		for _, e := range events {
			shown := w.Event(&consentv1.RecordedEvent{Event: e})
			shown.After = w.despite(e, f.Subjects[0].Answers)
			body.Events = append(body.Events, shown)
			if e.GetKind() == consentv1.EventKind_EVENT_KIND_ERASED {
				body.Receipt = f.Receipt(e)
			}
		}
		for i := 0; body.Receipt != nil && i < len(body.Receipt.Kept); i++ {
			kept := Fact{Name: w.Kept(body.Receipt.Kept[i])}
			if until := body.Receipt.Kept[i].Until; until != nil {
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

// MarkedUses returns the number of uses that the letter marks as not allowed or unclear.
func (f *File) MarkedUses() (n int) {
	for i := range f.Subjects {
		subject := &f.Subjects[i]
		for _, recorded := range subject.ownersEvents() {
			if subject.Denied[recorded].disclosed() != nil {
				n++
			}
		}
	}
	return n
}

// disclosed returns the part of a use that a letter marks, or nil. A letter tells a person that
// their data was used after an opt-out, a restriction or an erasure, against a guardian's refusal,
// or while they were too young. A bounce or an invalidation alone isn't the person's choice.
func (u *DeniedUse) disclosed() *DeniedUse {
	if u == nil {
		return nil
	}

	part := &DeniedUse{hasSeveral: u.hasSeveral}
	isShared := func(block *entry) bool { return block.Kind.IsShared() }
	for _, v := range u.decisions {
		if isAgeReason(v.Reason) || v.blocks.first(isShared) != nil {
			part.decisions = append(part.decisions, v)
		}
	}
	if len(part.decisions) == 0 {
		return nil
	}
	return part
}

// markOf returns the sentences that a letter adds to a use that it discloses.
func (w *Renderer) markOf(use *DeniedUse) string {
	verdict := words{"This wasn't allowed. ", "Das war nicht erlaubt. "}
	if use.IsUnclear() {
		verdict = words{"It is unclear whether this was allowed. ", "Ob das erlaubt war, ist unklar. "}
	}
	return w.say(verdict) + w.DeniedUse(use)
}
