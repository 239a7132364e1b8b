package console

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/consentd/consentd/internal/lib/textfile"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/lists"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// listForm is the form that prompts for missing information about a list's rows.
type listForm struct {
	Path  string
	Held  bool // the list is still in memory
	Lists []listQuestions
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
	IsEmail     bool
	IsLike      bool   // the list can reuse the first list's answers
	IsBought    bool   // all lists in the upload come from a third party
	WrongColumn string // the chosen id column, if it contains no ids
	WrongLine   int    // the first line that isn't in the list's encoding, or 0
	AreOld      bool   // see upload.oldOptOuts
	IsOpen      bool   // at least one answer is missing
}

// The keys in listQuestions.Asks that no row error names.
const (
	asksEncoding   = "Encoding"
	asksNewIDs     = "NewIDs"
	asksOldOptOuts = "OldOptOuts"
)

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
	if c.err != nil {
		form.Lists = c.questionsAfterError(language)
		return form
	}

	for _, checked := range c.result.lists {
		questions := c.questionsAfterResult(checked, language)
		if len(questions.Asks) > 0 || len(questions.Choices) > 0 || len(questions.Texts) > 0 {
			form.Lists = append(form.Lists, questions)
		}
	}

	if c.result.overridesRecords || c.oldOptOuts {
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
		IsEmail:  channel == "email",
		IsLike:   c.isLikeFirst(list),
		IsBought: c.options.IsBought(),
	}

	// A failed check may have stopped before it opened the other files, so c.lists may be
	// incomplete.
	mayHaveOthers := c.err != nil && len(c.files) > 1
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
	wrong, isWrongColumn := errors.AsType[*wrongColumnError](c.err)
	if isWrongColumn && len(c.columns[wrong.list]) > 0 {
		q := c.newQuestions(wrong.list, language)
		q.WrongColumn = wrong.column
		q.Asks[string(lists.OptionColumn)] = true
		q.IsOpen = true
		return []listQuestions{q}
	}

	if errors.Is(c.err, errUnknownIDs) {
		return []listQuestions{{Asks: map[string]bool{asksNewIDs: true}, IsOpen: true}}
	}

	unreadable, hasList := errors.AsType[*lists.FileError](c.err)
	undecoded, isUndecoded := errors.AsType[*textfile.EncodingError](c.err)
	if hasList && isUndecoded && !undecoded.HasBOM {
		q := c.newQuestions(unreadable.List, language)
		q.WrongLine = undecoded.Line
		q.Asks[asksEncoding] = true
		q.IsOpen = true
		return []listQuestions{q}
	}

	why, hasReason := errors.AsType[*lists.RowError](c.err)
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
		lists.OptionAllRows:       checked.IsPlain,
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

// isLikeFirst reports whether a list other than the first has the same columns as the first.
func (c *listCheck) isLikeFirst(list string) bool {
	if c.result == nil {
		return false
	}

	return slices.ContainsFunc(c.result.lists, func(other *checkedList) bool {
		first := c.result.lists[0]
		if other.List != list || other == first {
			return false
		}
		return other.IsPlain == first.IsPlain &&
			slices.Equal(other.Columns, first.Columns) && slices.Equal(other.Unused, first.Unused)
	})
}

// asksTheSame reports whether two choices are equivalent, so that the user's answer applies to
// both. Numbers in their titles may differ, as in "Fair 2024" and "Fair 2025".
func asksTheSame(answered, other *lists.Choice) bool {
	isSameKind := answered.Column == other.Column && answered.ReadAs == other.ReadAs &&
		answered.HasRemarks == other.HasRemarks
	if !isSameKind {
		return false
	}

	isNew := func(q lists.Question) bool {
		return !slices.ContainsFunc(answered.Questions, func(known lists.Question) bool {
			return sharedText(known) == sharedText(q)
		})
	}
	return !slices.ContainsFunc(other.Questions, isNew)
}

// sharedText returns the part of a question's value that asksTheSame compares.
func sharedText(q lists.Question) string {
	if q.Column == lists.TitleColumn {
		return strings.Trim(q.Value, "0123456789 ")
	}
	return q.Value
}

// choiceKey is equal for two choices if asksTheSame may accept them.
type choiceKey struct{ file, column, text string }

// keyIn returns the key that c would have in the given file.
func keyIn(file string, c *lists.Choice) choiceKey {
	if c.HasRemarks {
		return choiceKey{file, c.Column, sharedText(c.Questions[0])}
	}
	return choiceKey{file: file, column: c.Column}
}

var errAnswersCut = &mistakeError{
	"The answers didn't arrive completely: send them again",
	"Die Antworten kamen nicht vollständig an: bitte noch einmal senden",
}

// readAnswers sets r.PostForm. It avoids ParseForm, which accepts only 10,000 fields.
func (r *request) readAnswers() error {
	body, err := io.ReadAll(r.Body)
	if err != nil {
		return errAnswersCut
	}

	r.PostForm = url.Values{}
	for pair := range strings.SplitSeq(string(body), "&") {
		field, err := url.ParseQuery(pair)
		if err != nil {
			return errAnswersCut
		}
		maps.Copy(r.PostForm, field)
	}
	return nil
}

// answerList rechecks a list using the submitted form.
func answerList(r *request, _ listCheck, c *listCheck) error {
	if err := r.readAnswers(); err != nil {
		return err
	}
	ctx, err := r.console.checks.reserve(r.session.ended, c)
	if err != nil {
		return err
	}

	changed, err := r.answeredUpload(c)
	if err != nil {
		r.console.checks.release(c, nil, nil)
		return err
	}

	r.console.checks.update(func() {
		c.upload = changed
		c.next = c.path

		// The old result doesn't match the new answers, even if their check is stopped.
		c.result, c.err = nil, nil
	})
	go r.console.check(ctx, c)
	return r.redirect(c.path + "/running")
}

// answeredUpload returns c's upload with the submitted options and answers applied. The caller must
// have marked c as running, with listChecks.reserve.
func (r *request) answeredUpload(c *listCheck) (upload, error) {
	changed := c.upload
	changed.revision++
	changed.hasAnswers = c.hasAnswers || c.result != nil
	changed.newIDs = c.newIDs || r.PostForm.Has("new_ids")
	if answer := r.PostForm.Get("old_opt_outs"); answer != "" {
		changed.oldOptOuts = answer == "yes"
	}

	changed.options.Lists = map[string]lists.Options{}
	for _, name := range c.lists {
		own := c.optionsOf(name)
		fields := c.fieldsOf(r.answeringList(c, name))
		if err := r.setListOptions(&own, r.PostForm, fields); err != nil {
			return upload{}, err
		}

		// The user has accepted, changed or cleared the suggested notice version.
		if r.PostForm.Has("notice_version" + fields) {
			changed.notice = 0
		}

		// A method set for the whole upload (a purchased list) overrides the per-list answer.
		own.Method = cmp.Or(c.options.Method, own.Method)
		changed.options.Lists[name] = own
	}

	if c.files == nil {
		return upload{}, errListForgotten
	}

	alike := map[choiceKey][]*lists.Choice{}
	for i := range c.choices {
		key := keyIn(c.choices[i].File, &c.choices[i])
		alike[key] = append(alike[key], &c.choices[i])
	}

	changed.given = map[string]string{}
	for _, choice := range c.choices {
		field := answerField(choice)
		given := r.answerTo(&choice, alike[keyIn(r.answeringList(c, choice.File), &choice)])

		answer, err := lists.ParseAnswer(given)
		switch {
		case err == nil && choice.HasRemarks:
			// Choose would extend the answer about a number or code to its whole column.
			changed.options.Answers.Set(c.list, choice.Questions[0], answer)
			changed.given[field] = given
		case err == nil || given == "only-no":
			changed.options.Answers.Choose(c.list, choice, answer)
			changed.given[field] = given
		case c.given[field] != "":
			// The user has cleared an earlier answer.
			changed.options.Answers.Clear(c.list, choice)
		}
	}
	return changed, nil
}

// answeringList returns the name of the list whose form fields apply to list. This is list itself,
// unless the user chose to reuse the first list's answers for all lists with the same columns.
func (r *request) answeringList(c *listCheck, list string) string {
	if r.PostForm.Has("same") && c.isLikeFirst(list) {
		return c.result.lists[0].List
	}
	return list
}

// answerTo returns the form's answer to a choice, or "". candidates are the choices of the
// answering list that may ask the same.
func (r *request) answerTo(choice *lists.Choice, candidates []*lists.Choice) string {
	asked := *choice
	for _, other := range candidates {
		if other.File != choice.File && asksTheSame(other, choice) {
			asked = *other
			break
		}
	}

	// Fall back to the answer for the whole column, unless the value may be an opt-out.
	given := r.PostForm.Get(answerField(asked))
	if given == "" && asked.HasRemarks && !mayDeny(asked) {
		return r.PostForm.Get(fieldOfOthers(asked))
	}
	return given
}

// setListOptions sets a list's options from the form. end is the suffix of that list's field names.
// Absent fields leave their options unchanged, and unrecognized enum values are treated as
// unspecified.
func (r *request) setListOptions(o *lists.Options, form url.Values, end string) error {
	for name, set := range map[string]func(string){
		"column":     func(text string) { o.Column = text },
		"encoding":   func(text string) { o.Encoding = text },
		"source":     func(text string) { o.Source = text },
		"proof":      func(text string) { o.Proof = text },
		"confirmed":  func(text string) { o.Confirmed = text == "yes" },
		"method":     func(text string) { o.Method = consentv1.Method(consentv1.Method_value[text]) },
		"date_order": func(text string) { o.DateOrder, _ = lists.ParseDateOrder(text) },
		"country": func(text string) {
			o.Country = cmp.Or(strings.ToUpper(text), r.console.o.Country)
		},
		"notice_version": func(text string) {
			version, _ := strconv.ParseUint(text, 10, 32)
			o.NoticeVersion = uint32(version)
		},
		"all_rows": func(text string) {
			o.DenialsOnly = text == "records"
			o.AllRows = consentv1.EventKind(consentv1.EventKind_value[text])
		},
	} {
		if form.Has(name + end) {
			set(strings.TrimSpace(form.Get(name + end)))
		}
	}

	if form.Has("at" + end) {
		o.At, o.AtLatest = time.Time{}, time.Time{}
	}
	if at := form.Get("at" + end); at != "" {
		read, err := r.parseTime(at)
		if err != nil {
			return err
		}
		o.At, o.AtLatest = read.Earliest, read.Latest
	}
	return nil
}

// answerField returns the name of the field for a choice.
func answerField(c lists.Choice) string {
	sum := sha256.Sum256([]byte(c.File + "\x00" + c.Column + "\x00" + c.Questions[0].Value))
	return "answer-" + hex.EncodeToString(sum[:12])
}

// fieldOfOthers returns the name of the form field that answers all of columnTexts.Others at once.
func fieldOfOthers(c lists.Choice) string {
	c.Questions = make([]lists.Question, 1)
	return answerField(c)
}
