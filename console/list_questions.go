package console

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/lists"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// listForm asks what would make more rows usable.
type listForm struct {
	Path  string
	Held  bool // the list is still in memory
	Lists []listQuestions
}

// listQuestions are the questions about one file or sheet. An answer applies to no other, unless
// the user says so.
type listQuestions struct {
	Name        string // empty if the upload has only one list
	Field       string // ends the names of the fields
	Asks        map[string]bool
	Options     lists.Options
	At          string
	Columns     []string
	Choices     []listChoice
	Texts       []columnTexts
	IsEmail     bool
	IsLike      bool   // it may get the answers about the first list
	IsBought    bool   // so is the whole upload
	WrongColumn string // that somebody chose, and that identifies nobody
	IsOpen      bool   // an answer is missing. The others can be corrected
}

// listChoice asks for the meaning of a text or a column.
type listChoice struct {
	lists.Choice
	Field, Given string
	IsOther      bool // one answer applies to all such texts without one of their own
}

// IsDate reports whether it asks what the days in a column mean.
func (c listChoice) IsDate() bool {
	return len(c.Questions) == 1 && c.Questions[0].Value == lists.AnyDate
}

// mayDeny reports whether a text may be an opt-out, unless an answer about it alone says otherwise.
func mayDeny(c lists.Choice) bool {
	return c.Proposal == lists.WantsNoMail || c.Proposal == lists.DeniesOther || c.Questions[0].IsNo()
}

// columnTexts asks for the meaning of a column's texts: of each possible opt-out, and of the rest.
type columnTexts struct {
	lists.Choice
	Field, Given    string // of the answer for the others
	MayDeny, Others []listChoice
}

// add adds a choice to the questions, with the answer that was given, or else with a proposal.
func (q *listQuestions) add(choice lists.Choice, answers map[string]string) {
	field := answerField(choice)
	given := answers[field]
	if given == "" && choice.HasRemarks &&
		(choice.Proposal == lists.WantsNoMail || choice.Proposal == lists.DeniesOther) {
		given = string(choice.Proposal)
	}
	if choice.Column == lists.NotesColumn && given != string(lists.SaysNothing) {
		given = "" // nobody knows the id of the person
	}
	asked := listChoice{Choice: choice, Field: field, Given: given}
	q.IsOpen = q.IsOpen || choice.ReadAs == "" && given == ""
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

// AreJoined reports whether there is one answer for the other texts.
func (t *columnTexts) AreJoined() bool { return len(t.Others) > 3 }

// First returns the first of the other texts.
func (t *columnTexts) First() []listChoice { return t.Others[:min(len(t.Others), maxShownTexts)] }

// join sets the answer for the other texts, if they have one.
func (t *columnTexts) join() {
	if !t.AreJoined() {
		return
	}
	says := func(given string) func(listChoice) bool {
		return func(c listChoice) bool { return c.Given == given }
	}
	if nothing := string(lists.SaysNothing); !slices.ContainsFunc(t.Others, says("")) &&
		slices.ContainsFunc(t.Others, says(nothing)) {
		t.Given = nothing
	}
	for i := range t.Others {
		if t.Others[i].IsOther = true; t.Others[i].Given == t.Given {
			t.Others[i].Given = ""
		}
	}
}

// Open reports whether an answer is missing that could make more rows usable.
func (f listForm) Open() bool {
	return slices.ContainsFunc(f.Lists, func(q listQuestions) bool { return q.IsOpen })
}

// fieldsOf returns the end of the names of the fields about a list. It is empty for the first one.
func (u *upload) fieldsOf(list string) string {
	if i := slices.Index(u.lists, list); i > 0 {
		return fmt.Sprint("-", i+1)
	}
	return ""
}

// optionsOf returns the options of a list: those of the upload, or what was said about the list.
func (u *upload) optionsOf(list string) lists.Options {
	if own, found := u.options.Lists[list]; found {
		return own
	}
	own := u.options
	own.Lists = nil
	return own
}

// form returns the form with what is missing, and after a result with what was given before.
func (c *listCheck) form(language int) listForm {
	f := listForm{Path: c.path, Held: c.files != nil}
	_, channel, _ := strings.Cut(c.options.Permission, "/")
	ask := func(list string) listQuestions {
		q := listQuestions{
			Field: c.fieldsOf(list), Options: c.optionsOf(list), Asks: map[string]bool{},
			IsEmail: channel == "email", Columns: c.columns[list],
			IsLike: c.isLikeFirst(list), IsBought: c.options.IsBought(),
		}
		if len(c.lists) > 1 || c.err != nil && len(c.files) > 1 {
			q.Name = listTitle(list, language)
		}
		if !q.Options.At.IsZero() {
			q.At = q.Options.At.Format(time.DateOnly)
		}
		q.Options.NoticeVersion = cmp.Or(q.Options.NoticeVersion, c.notice)
		return q
	}
	if c.err != nil {
		var why *lists.RowError
		var unreadable *lists.FileError
		var wrong *wrongColumnError
		switch {
		case errors.As(c.err, &wrong) && len(c.columns[wrong.list]) > 0:
			q := ask(wrong.list)
			q.WrongColumn = wrong.column
			q.Asks[string(lists.OptionColumn)], q.IsOpen = true, true
			f.Lists = []listQuestions{q}
		case errors.As(c.err, &why) && why.Missing() != "" && errors.As(c.err, &unreadable):
			q := ask(unreadable.List)
			q.Asks[string(lists.OptionCountry)] = q.Options.Country == "" &&
				c.isFor(consent.KindPhone, consent.KindAutocall, consent.KindSMS, consent.KindMessenger)
			q.Asks[string(why.Missing())], q.IsOpen = true, true
			f.Lists = []listQuestions{q}
		}
		return f
	}
	for _, checked := range c.result.lists {
		q := ask(checked.List)
		o, all := c.optionsOf(checked.List), &c.options
		for option, isGiven := range map[lists.Option]bool{ // about this list, so it can be corrected
			lists.OptionColumn: o.Column != "", lists.OptionAllRows: checked.IsPlain,
			lists.OptionCountry: o.Country != all.Country, lists.OptionAt: !o.At.IsZero(),
			lists.OptionDateOrder:     o.DateOrder != 0,
			lists.OptionNoticeVersion: o.NoticeVersion != all.NoticeVersion,
			lists.OptionMethod:        o.Method != all.Method, lists.OptionConfirmed: o.Confirmed,
		} {
			if isGiven || checked.missing[option] {
				q.Asks[string(option)] = true
			}
		}
		q.IsOpen = len(checked.missing) > 0 || checked.IsPlain && o.AllRows == 0 && !o.DenialsOnly
		if !q.IsBought && (q.Asks["At"] || q.Asks["AllRows"]) { // in one round with the proof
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
		if len(q.Asks) > 0 || len(q.Choices) > 0 || len(q.Texts) > 0 {
			f.Lists = append(f.Lists, q)
		}
	}
	return f
}

// isLikeFirst reports whether a list is a further one with the columns of the first.
func (c *listCheck) isLikeFirst(list string) bool {
	return c.result != nil && slices.ContainsFunc(c.result.lists, func(l *checkedList) bool {
		first := c.result.lists[0]
		return l.List == list && l != first && l.IsPlain == first.IsPlain &&
			slices.Equal(l.Columns, first.Columns) && slices.Equal(l.Unused, first.Unused)
	})
}

// asksTheSame reports whether the answer to a choice is one to another, too. Titles may differ in
// their numbers, as "Fair 2024" and "Fair 2025".
func asksTheSame(answered, other *lists.Choice) bool {
	isNew := func(q lists.Question) bool {
		return !slices.ContainsFunc(answered.Questions, func(known lists.Question) bool {
			return known.Value == q.Value || other.Column == lists.TitleColumn &&
				strings.Trim(known.Value, "0123456789 ") == strings.Trim(q.Value, "0123456789 ")
		})
	}
	return answered.Column == other.Column && answered.ReadAs == other.ReadAs &&
		answered.HasRemarks == other.HasRemarks && !slices.ContainsFunc(other.Questions, isNew)
}

// answerList checks a list again, with the answers of a form.
func answerList(r *request, _ listCheck, c *listCheck) error {
	if err := r.ParseForm(); err != nil {
		return errListCut
	}
	ctx, err := r.console.checks.reserve(r.session.ended, c)
	if err != nil {
		return err
	}
	changed := c.upload
	changed.options.Lists = map[string]lists.Options{}
	answeredFor := func(list string) string { // the list whose fields have the answers
		if r.PostForm.Has("same") && c.isLikeFirst(list) {
			return c.result.lists[0].List
		}
		return list
	}
	for _, name := range c.lists {
		own := c.optionsOf(name)
		if err == nil {
			err = r.setListOptions(&own, r.PostForm, c.fieldsOf(answeredFor(name)))
		}
		own.Method = cmp.Or(c.options.Method, own.Method) // a bought upload stays one
		changed.options.Lists[name] = own
	}
	if err == nil && c.files == nil {
		err = errListForgotten
	}
	if err != nil {
		r.console.checks.release(c, nil, nil)
		return err
	}
	changed.given = map[string]string{}
	for _, choice := range c.choices {
		field, asked, list := answerField(choice), choice, answeredFor(choice.File)
		for i := 0; i < len(c.choices) && asked.File != list; i++ {
			if c.choices[i].File == list && asksTheSame(&c.choices[i], &choice) {
				asked = c.choices[i]
			}
		}
		given := r.PostForm.Get(answerField(asked))
		if given == "" && asked.HasRemarks && !mayDeny(asked) {
			given = r.PostForm.Get(fieldOfOthers(asked))
		}
		if answer, err := lists.ParseAnswer(given); err == nil || given == "only-no" {
			changed.options.Answers.Choose(c.list, choice, answer)
			changed.given[field] = given
		} else if c.given[field] != "" {
			changed.options.Answers.Clear(c.list, choice)
		}
	}
	r.console.checks.update(func() { c.upload, c.next = changed, c.path })
	go r.console.check(ctx, c)
	return r.redirect(c.path + "/running")
}

// setListOptions sets what a form says about a list, in the fields whose names have this end. What
// the form lacks stays as it is, and values that nobody can choose are unknown.
func (r *request) setListOptions(o *lists.Options, form url.Values, end string) error {
	for name, set := range map[string]func(string){
		"column":     func(text string) { o.Column = text },
		"country":    func(text string) { o.Country = strings.ToUpper(text) },
		"source":     func(text string) { o.Source = text },
		"proof":      func(text string) { o.Proof = text },
		"confirmed":  func(text string) { o.Confirmed = text == "yes" },
		"method":     func(text string) { o.Method = consentv1.Method(consentv1.Method_value[text]) },
		"date_order": func(text string) { o.DateOrder, _ = lists.ParseDateOrder(text) },
		"notice_version": func(text string) {
			version, _ := strconv.ParseUint(text, 10, 32)
			o.NoticeVersion = uint32(version) //nolint:gosec // it has 32 bits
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

// fieldOfOthers returns the name of the field for the texts of a column that aren't answered alone.
func fieldOfOthers(c lists.Choice) string {
	c.Questions = make([]lists.Question, 1)
	return answerField(c)
}
