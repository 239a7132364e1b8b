package listcmd

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/lists"
)

// meaningLine is a numbered line in a prompt. It represents a column, or one value in a column.
type meaningLine struct {
	name, values, readAs string
	meaning              lists.Answer
	isSet                bool          // chosen by the user, or inferred from keywords
	hasNo                bool          // the column mixes "no" with other values
	isDenial             bool          // the name suggests that yes means an opt-out
	texts                []meaningLine // a column's values
	isLong               bool          // the values field is truncated
	isRest               bool          // represents the values that aren't shown
	namesOther           bool          // mentions another channel
}

// eachText marks a column whose values are prompted for individually on the next screen.
const eachText lists.Answer = "texts"

// text returns the label for the line's meaning, worded for the permission's channel.
func (l *meaningLine) text(permission string) string {
	_, channel, _ := strings.Cut(permission, "/")
	what := cmp.Or(map[string]string{"email": "mail", "phone": "calls", "post": "letters"}[channel],
		"contact")
	who := ""
	if l.hasNo {
		who = "yes: "
	}
	return cmp.Or(map[lists.Answer]string{
		lists.AsRead:        cmp.Or(l.readAs, "as detected"),
		lists.WantsMail:     who + "wants " + what,
		lists.ConfirmedMail: who + "wants " + what + ", confirmed",
		lists.WantsNoMail:   who + "wants no " + what,
		lists.LeftOut:       "left out",
		lists.Unanswered:    "?",
		lists.DeniesOther:   "opts out of another channel",
		eachText:            "asked next",
		"":                  "yes: says nothing, no: wants no " + what,
	}[l.meaning], "says nothing")
}

// newColumnLine returns the line for a column and its values, with the proposed meanings.
func newColumnLine(choice *lists.Choice) meaningLine {
	column := meaningLine{
		name:     cli.OneLine(choice.Column),
		readAs:   choice.ReadAs,
		meaning:  choice.Proposal,
		isDenial: choice.Proposal == lists.WantsNoMail,
	}
	// Mark opt-out columns as set, so that the "rest" shortcut doesn't overwrite them.
	column.isSet = column.isDenial || choice.ReadAs != "" || choice.Proposal == ""

	canBeYesOrNo := len(choice.Questions) > 1 && !choice.HasRemarks
	for _, single := range choice.Texts() {
		column.addText(newTextLine(choice, &single), len(choice.Questions))
		if canBeYesOrNo && single.Questions[0].IsNo() {
			column.hasNo = true
		}
	}

	switch {
	case choice.HasRemarks && len(column.texts) > 1:
		column.meaning = eachText
	case choice.HasRemarks:
		column.adoptOnlyText()
	case choice.ReadAs == "" && column.isLong:
		// Values that don't fit on this line are shown in the follow-up prompt.
		for i := range column.texts {
			if text := &column.texts[i]; !text.isSet && choice.Proposal != "" {
				text.meaning = choice.Proposal
			}
		}
		column.meaning = eachText
	}
	return column
}

// newTextLine returns the line for one value of a column, with the proposed meaning.
func newTextLine(column, single *lists.Choice) meaningLine {
	question := single.Questions[0]
	text := meaningLine{
		name:       fmt.Sprintf("%s (%d)", cli.OneLine(question.Value), question.Rows),
		meaning:    single.Proposal,
		isSet:      question.Proposal != "" || question.IsNo() || column.ReadAs != "",
		isRest:     question.Value == lists.OtherTexts,
		namesOther: question.Proposal == lists.DeniesOther,
	}
	if len(question.Examples) > 0 {
		text.values = cli.OneLine(question.Examples[0])
	}

	switch {
	case column.ReadAs != "":
		text.meaning = lists.AsRead
	case question.IsNo() && column.Proposal == lists.WantsNoMail && !column.HasRemarks:
		// "no" in an opt-out column is neither an opt-out nor a consent.
		text.meaning = lists.SaysNothing
	case question.IsNo():
		text.meaning = lists.WantsNoMail
	case text.isRest:
		text.meaning = lists.LeftOut
	}
	return text
}

// addText adds a value to a column line, and lists it in l.values if there is room. total is the
// column's number of values.
func (l *meaningLine) addText(text meaningLine, total int) {
	const widest = 60

	remaining := total - len(l.texts)
	l.texts = append(l.texts, text)

	switch {
	case l.isLong:
		// l.values already ends in "N more", so leave it unchanged.
	case l.values != "" && len(l.values)+len(text.name) > widest:
		l.values = fmt.Sprintf("%s, %d more", l.values, remaining)
		l.isLong = true
	default:
		l.values = strings.TrimPrefix(l.values+", "+text.name, ", ")
	}
}

// adoptOnlyText shows a column's only free-text value on the column's own line, which avoids a
// second prompt.
func (l *meaningLine) adoptOnlyText() {
	text := l.texts[0]
	l.meaning = text.meaning
	l.isSet = text.isSet
	l.isRest = text.isRest
	l.namesOther = text.namesOther

	if text.values != "" {
		l.values = strings.TrimSuffix(text.name, ")") + ", " + text.values + ")"
	}
}

// meaningOfWord maps the keywords that the user can type to answers.
var meaningOfWord = map[string]lists.Answer{
	"yes":       lists.WantsMail,
	"confirmed": lists.ConfirmedMail,
	"no":        lists.WantsNoMail,
	"reversed":  lists.WantsNoMail,
	"nothing":   lists.SaysNothing,
	"other":     lists.DeniesOther,
	"out":       lists.LeftOut,
	"texts":     eachText,
	"read":      lists.AsRead,
}

// set assigns the meaning that the user typed, such as "no", to this line of the prompt. If the
// line is a column with too many values to show, the next screen lists them with that meaning
// preselected.
func (l *meaningLine) set(word string) error {
	if err := l.checkWord(word); err != nil {
		return err
	}

	// Typing "no" normally makes all of a column's values opt-outs. In a yes/no column, it applies
	// only to the cells that say no.
	sparesYes := word == "no" && l.hasNo && !l.isDenial
	hasTextScreen := l.readAs == "" && (l.isLong || l.meaning == eachText)

	meaning := meaningOfWord[word]
	switch {
	case sparesYes && !l.isLong:
		meaning = ""
	case hasTextScreen && meaning != eachText:
		if sparesYes {
			word = "nothing"
		}
		l.proposeForTexts(word)
		meaning = eachText
	}

	l.meaning = meaning
	l.isSet = true
	return nil
}

// checkWord returns an error if the typed keyword is invalid for this line.
func (l *meaningLine) checkWord(word string) error {
	if !l.offers(word) {
		return fmt.Errorf("invalid meaning %q for %s", word, l.name)
	}
	if l.readAs != "" && !slices.Contains([]string{"nothing", "out", "texts", "read"}, word) {
		return fmt.Errorf("invalid choice for %s (detected as %s): must be 'nothing' (ignore "+
			"it), 'out' (exclude its rows) or 'texts' (map each value)", l.name, l.readAs)
	}
	if l.isRest && word != "no" && word != "out" {
		return errors.New("the remaining unlisted values can only be set to 'no' or 'out'")
	}
	return nil
}

// offers reports whether a keyword is valid for this line.
func (l *meaningLine) offers(word string) bool {
	switch word {
	case "read":
		return l.readAs != ""
	case "other":
		return l.namesOther
	case "reversed":
		return l.hasNo
	case "texts":
		return len(l.texts) > 0
	}
	_, isKnown := meaningOfWord[word]
	return isKnown
}

// proposeForTexts makes word the default meaning of each column value that the user hasn't set,
// where it is valid. A later keyword can still override the default.
func (l *meaningLine) proposeForTexts(word string) {
	for i := range l.texts {
		text := &l.texts[i]
		if text.isSet {
			continue
		}
		if err := text.set(word); err == nil {
			text.isSet = false
		}
	}
}
