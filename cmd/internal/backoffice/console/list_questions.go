package console

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/consentd/consentd/internal/lib/textfile"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/lists"
)

// listForm is the form that prompts for missing information about a list's rows.
type listForm struct {
	Path  string
	Held  bool // the list is still in memory
	Lists []listQuestions

	IsRejected bool // an answer is invalid
	IsExtended bool // see upload.isExtended; set only if IsRejected is
}

// listQuestions holds the questions about one file or sheet. Its answers apply to other lists only
// if the user requests that.
type listQuestions struct {
	Name        string // empty if the upload has only one list
	Field       string // suffix of this list's form field names
	Asks        map[string]bool
	Options     lists.Options
	At          string
	Columns     []string
	Choices     []listChoice
	Texts       []columnTexts
	Titles      []titleChoice
	Rejected    rejectedFields
	IsEmail     bool
	IsLike      bool   // the list can reuse the first list's answers
	IsBought    bool   // all lists in the upload come from a third party
	WrongColumn string // the chosen id column, if it contains no ids
	WrongLine   int    // the first line that isn't in the list's encoding, or 0
	AreOld      bool   // see upload.oldOptOuts
	AreNew      bool   // see upload.newIDs
	IsOpen      bool   // at least one answer is missing
}

// The keys in listQuestions.Asks that no row error names.
const (
	asksEncoding   = "Encoding"
	asksNewIDs     = "NewIDs"
	asksOldOptOuts = "OldOptOuts"
)

// titleChoice asks whether a name or title applies to a list's rows: see lists.Schema.Title.
type titleChoice struct {
	Text, Field string
	IsIgnored   bool
}

// listChoice asks for the meaning of a cell value or a column.
type listChoice struct {
	lists.Choice
	Field, Given string
	// IsOther is set if the value defaults to the bulk answer for columnTexts.Others.
	IsOther bool
	// IsBrief is set if the form asks only whether the value is an opt-out.
	IsBrief bool
}

// IsDate reports whether the choice asks what the dates in a column mean.
func (c listChoice) IsDate() bool {
	return len(c.Questions) == 1 && c.Questions[0].Value == lists.AnyDate
}

// mayDeny reports whether a cell value may be an opt-out, in which case the user must classify it
// individually.
func mayDeny(c lists.Choice) bool {
	isUnseen := c.Questions[0].Value == lists.OtherTexts
	return proposesOptOut(c) || c.Questions[0].IsNo() || isUnseen
}

// proposesOptOut reports whether the proposed meaning of a value is an opt-out.
func proposesOptOut(c lists.Choice) bool {
	return c.Proposal == lists.WantsNoMail || c.Proposal == lists.DeniesOther
}

// columnTexts is the form section that asks what a column's values mean. MayDeny holds the values
// that may be opt-outs. Others holds the rest, which can be answered in bulk.
type columnTexts struct {
	lists.Choice
	Field, Given    string // name and value of the field that answers all Others
	MayDeny, Others []listChoice
}

// add adds a choice to the form, prefilled with the user's earlier answer or a suggested opt-out.
func (q *listQuestions) add(choice lists.Choice, answers map[string]string) {
	field := answerField(choice)
	given := answers[field]
	if given == "" && choice.HasRemarks && proposesOptOut(choice) {
		given = string(choice.Proposal)
	}
	if choice.Column == lists.NotesColumn && given != string(lists.SaysNothing) {
		// Text in a skipped sheet or file isn't tied to an id, so the only valid answer is to
		// ignore it.
		given = ""
	}
	if choice.ReadAs == "" && given == "" {
		q.IsOpen = true
	}

	asked := listChoice{Choice: choice, Field: field, Given: given}
	if !choice.HasRemarks {
		q.Choices = append(q.Choices, asked)
		return
	}

	at := slices.IndexFunc(q.Texts, func(t columnTexts) bool { return t.Column == choice.Column })
	if at < 0 {
		at = len(q.Texts)
		q.Texts = append(q.Texts, columnTexts{Choice: choice, Field: fieldOfOthers(choice)})
	}
	if t := &q.Texts[at]; mayDeny(choice) {
		t.MayDeny = append(t.MayDeny, asked)
	} else {
		t.Others = append(t.Others, asked)
	}
}

// AreJoined reports whether a single form control classifies all values in Others.
func (t *columnTexts) AreJoined() bool { return len(t.Others) > 3 }

// First returns t.Others, truncated to maxShownTexts entries.
func (t *columnTexts) First() []listChoice { return t.Others[:min(len(t.Others), maxShownTexts)] }

// join prefills the form control that answers all of t.Others at once, from the user's earlier
// answers. It does nothing if the form has no such control.
func (t *columnTexts) join() {
	if !t.AreJoined() {
		return
	}

	says := func(given string) func(listChoice) bool {
		return func(c listChoice) bool { return c.Given == given }
	}
	nothing := string(lists.SaysNothing)
	areAllAnswered := !slices.ContainsFunc(t.Others, says(""))
	if areAllAnswered && slices.ContainsFunc(t.Others, says(nothing)) {
		t.Given = nothing
	}

	// Preselect an answer for an individual value only if it differs from the answer for all
	// values.
	for i := range t.Others {
		other := &t.Others[i]
		other.IsOther = true
		if other.Given == t.Given {
			other.Given = ""
		}

		// A browser can't handle a menu for each of 100,000 values.
		const maxMenus = 1000
		checkboxAnswers := []string{"", nothing, string(lists.WantsNoMail)}
		other.IsBrief = i >= maxMenus && slices.Contains(checkboxAnswers, other.Given)
	}
}

// Open reports whether the form has an unanswered prompt that could make more rows usable.
func (f listForm) Open() bool {
	return slices.ContainsFunc(f.Lists, func(q listQuestions) bool { return q.IsOpen })
}

// fieldsOf returns the suffix of a list's form field names. It is empty for the first list.
func (u *upload) fieldsOf(list string) string {
	if i := slices.Index(u.lists, list); i > 0 {
		return fmt.Sprint("-", i+1)
	}
	return ""
}

// optionsOf returns a list's own options if it has any, and otherwise the upload's.
func (u *upload) optionsOf(list string) lists.Options {
	if own, found := u.options.Lists[list]; found {
		return own
	}
	own := u.options
	own.Lists = nil
	return own
}

// form returns the form with the open questions. After a successful check, it includes the earlier
// answers.
func (c *listCheck) form(language int) listForm {
	form := listForm{Path: c.path, Held: c.files != nil}
	form.IsRejected = len(c.rejected) > 0
	form.IsExtended = form.IsRejected && c.isExtended
	if c.asked.err != nil {
		form.Lists = c.questionsAfterError(language)
		return form
	}

	for _, checked := range c.asked.lists {
		questions := c.questionsAfterResult(checked, language)
		hasChoices := len(questions.Choices) > 0 || len(questions.Texts) > 0
		if hasChoices || len(questions.Asks) > 0 || len(questions.Titles) > 0 {
			form.Lists = append(form.Lists, questions)
		}
	}

	if c.asked.overridesRecords || c.oldOptOuts {
		form.Lists = append(form.Lists,
			listQuestions{Asks: map[string]bool{asksOldOptOuts: true}, AreOld: c.oldOptOuts})
	}
	return form
}

// newQuestions returns an empty form section for a list.
func (c *listCheck) newQuestions(list string, language int) listQuestions {
	_, channel, _ := strings.Cut(c.options.Permission, "/")
	q := listQuestions{
		Field:    c.fieldsOf(list),
		Options:  c.optionsOf(list),
		Asks:     map[string]bool{},
		Columns:  c.columns[list],
		Rejected: c.rejected[list],
		IsEmail:  channel == "email",
		IsLike:   c.isLikeFirst(list),
		IsBought: c.options.IsBought(),
	}

	// A failed check may have stopped before it opened the other files, so c.lists may be
	// incomplete.
	mayHaveOthers := c.asked.err != nil && len(c.files) > 1
	if len(c.lists) > 1 || mayHaveOthers {
		q.Name = listTitle(list, language)
	}

	if !q.Options.At.IsZero() {
		q.At = q.Options.At.In(cmp.Or(q.Options.Zone, time.UTC)).Format(time.DateOnly)
	}
	q.Options.NoticeVersion = cmp.Or(q.Options.NoticeVersion, c.notice)
	return q
}

// questionsAfterError returns the questions about the list that made the check fail, or nil if no
// answer can fix the error.
func (c *listCheck) questionsAfterError(language int) []listQuestions {
	wrong, isWrongColumn := errors.AsType[*wrongColumnError](c.asked.err)
	if isWrongColumn && len(c.columns[wrong.list]) > 0 {
		q := c.newQuestions(wrong.list, language)
		q.WrongColumn = wrong.column
		q.Asks[string(lists.OptionColumn)] = true
		q.IsOpen = true
		return []listQuestions{q}
	}

	if errors.Is(c.asked.err, errUnknownIDs) {
		asks := map[string]bool{asksNewIDs: true}
		return []listQuestions{{Asks: asks, AreNew: c.newIDs, IsOpen: true}}
	}

	unreadable, hasList := errors.AsType[*lists.FileError](c.asked.err)
	undecoded, isUndecoded := errors.AsType[*textfile.EncodingError](c.asked.err)
	if hasList && isUndecoded && !undecoded.HasBOM {
		q := c.newQuestions(unreadable.List, language)
		q.WrongLine = undecoded.Line
		q.Asks[asksEncoding] = true
		q.IsOpen = true
		return []listQuestions{q}
	}

	why, hasReason := errors.AsType[*lists.RowError](c.asked.err)
	if !hasReason || !hasList || why.Missing() == "" {
		return nil
	}

	// For phone channels, also ask for the country now, to save the user another round trip.
	q := c.newQuestions(unreadable.List, language)
	q.Asks[string(lists.OptionCountry)] = q.Options.Country == "" &&
		c.isFor(event.KindPhone, event.KindAutocall, event.KindSMS, event.KindMessenger)
	q.Asks[string(why.Missing())] = true
	q.IsOpen = true
	return []listQuestions{q}
}

// questionsAfterResult asks for the information that a checked list lacks. It also repeats the
// answered questions, so that a wrong answer can be corrected.
func (c *listCheck) questionsAfterResult(checked *checkedList, language int) listQuestions {
	q := c.newQuestions(checked.List, language)
	own := c.optionsOf(checked.List)
	for option, isGiven := range map[lists.Option]bool{
		lists.OptionColumn:        own.Column != "",
		lists.OptionAllRows:       checked.IsPlain || own.AllRows != 0,
		lists.OptionCountry:       own.Country != c.options.Country,
		lists.OptionAt:            !own.At.IsZero(),
		lists.OptionDateOrder:     own.DateOrder != 0,
		lists.OptionNoticeVersion: own.NoticeVersion != c.options.NoticeVersion,
		lists.OptionMethod:        own.Method != c.options.Method,
		lists.OptionConfirmed:     own.Confirmed,
		asksEncoding:              own.Encoding != "",
	} {
		if isGiven || checked.missing[option] {
			q.Asks[string(option)] = true
		}
	}

	lacksMeaning := checked.IsPlain && own.AllRows == 0 && !own.DenialsOnly
	q.IsOpen = len(checked.missing) > 0 || lacksMeaning

	// Once the user supplies a default time or event kind, the rows may become consents. Ask for
	// the consent evidence in the same form.
	if !q.IsBought && (q.Asks["At"] || q.Asks["AllRows"]) {
		q.Asks["At"], q.Asks["Method"], q.Asks["NoticeVersion"] = true, true, true
		q.Asks["Confirmed"] = q.Asks["Confirmed"] || q.IsEmail
	}

	q.Titles = c.titlesOf(checked.List)
	for _, choice := range c.choices {
		if choice.File == checked.List {
			q.add(choice, c.given)
		}
	}
	for i := range q.Texts {
		q.Texts[i].join()
	}
	return q
}

// titlesOf returns the names and titles that the user has dismissed for a list, followed by the one
// that applies to its rows.
func (c *listCheck) titlesOf(list string) (titles []titleChoice) {
	ignored := c.optionsOf(list).IgnoredTitles
	for _, text := range ignored {
		titles = append(titles, titleChoice{text, titleField(list, text), true})
	}

	for _, checked := range c.asked.lists {
		text := checked.Title
		if checked.List == list && text != "" && !slices.Contains(ignored, text) {
			titles = append(titles, titleChoice{text, titleField(list, text), false})
		}
	}
	return titles
}

// isLikeFirst reports whether a list other than the first has the same columns as the first, and
// takes no meaning from its name.
func (c *listCheck) isLikeFirst(list string) bool {
	return slices.ContainsFunc(c.asked.lists, func(other *checkedList) bool {
		first := c.asked.lists[0]
		if other.List != list || other == first || other.Title != "" {
			return false
		}
		return other.IsPlain == first.IsPlain &&
			slices.Equal(other.Columns, first.Columns) && slices.Equal(other.Unused, first.Unused)
	})
}

// answerField returns the name of the field for a choice.
func answerField(c lists.Choice) string {
	return fieldName("answer-", c.File, c.Column, c.Questions[0].Value)
}

// titleField returns the name of the field for a titleChoice.
func titleField(list, title string) string { return fieldName("title-", list, title) }

// fieldName returns a field name that identifies the given texts.
func fieldName(prefix string, texts ...string) string {
	sum := sha256.Sum256([]byte(strings.Join(texts, "\x00")))
	return prefix + hex.EncodeToString(sum[:12])
}

// fieldOfOthers returns the name of the form field that answers all of columnTexts.Others at once.
func fieldOfOthers(c lists.Choice) string {
	c.Questions = make([]lists.Question, 1)
	return answerField(c)
}
