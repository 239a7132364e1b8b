package console

import (
	"cmp"
	"io"
	"maps"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/table/idcell"
	"github.com/consentd/consentd/lists"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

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

	if c.files == nil {
		r.console.checks.release(c, nil, nil)
		return errListForgotten
	}

	changed := r.answeredUpload(c)
	r.console.checks.update(func() {
		c.upload = changed
		c.next = c.path

		// The old result doesn't match the new answers, even if they aren't checked.
		c.result, c.err = nil, nil
	})

	if len(changed.rejected) > 0 {
		r.console.checks.release(c, nil, errUnchecked)
	} else {
		go r.console.check(ctx, c)
	}
	return r.redirect(c.path + "/running")
}

// answeredUpload returns c's upload with the valid options and answers of the form applied. The
// caller must have marked c as running, with listChecks.reserve.
func (r *request) answeredUpload(c *listCheck) upload {
	changed := c.upload
	changed.revision++
	changed.hasAnswers = c.hasAnswers || c.asked.lists != nil
	changed.isExtended = r.PostForm.Has("same")
	changed.newIDs = c.newIDs || r.PostForm.Has("new_ids")
	if answer := r.PostForm.Get("old_opt_outs"); answer != "" {
		changed.oldOptOuts = answer == "yes"
	}

	changed.options.Lists = map[string]lists.Options{}
	changed.rejected = map[string]rejectedFields{}
	for _, name := range c.lists {
		own := c.optionsOf(name)
		fields := c.fieldsOf(r.answeringList(c, name))
		if rejected := r.setListOptions(&own, r.PostForm, fields); len(rejected) > 0 {
			changed.rejected[name] = rejected
		}
		own.IgnoredTitles = r.ignoredTitles(c.titlesOf(name))

		// The user has accepted, changed or cleared the suggested notice version.
		if r.PostForm.Has("notice_version" + fields) {
			changed.notice = 0
		}

		// A method set for the whole upload (a purchased list) overrides the per-list answer.
		own.Method = cmp.Or(c.options.Method, own.Method)
		changed.options.Lists[name] = own
	}

	// The form of a failed check has no fields for the choices, so their answers stay.
	if c.asked.err == nil {
		changed.given = r.answerChoices(c)
	}
	return changed
}

// ignoredTitles returns the titles that the user has dismissed, in this form or an earlier one.
func (r *request) ignoredTitles(titles []titleChoice) (ignored []string) {
	for _, title := range titles {
		answer := r.PostForm.Get(title.Field)
		if answer == "ignore" || (answer == "" && title.IsIgnored) {
			ignored = append(ignored, title.Text)
		}
	}
	return ignored
}

// answerChoices stores the form's answers to c's choices in c.options.Answers, and returns them by
// form field.
func (r *request) answerChoices(c *listCheck) map[string]string {
	alike := map[choiceKey][]*lists.Choice{}
	for i := range c.choices {
		key := keyIn(c.choices[i].File, &c.choices[i])
		alike[key] = append(alike[key], &c.choices[i])
	}

	byField := map[string]string{}
	for _, choice := range c.choices {
		field := answerField(choice)
		given := r.answerTo(&choice, alike[keyIn(r.answeringList(c, choice.File), &choice)])

		answer, err := lists.ParseAnswer(given)
		switch {
		case err == nil && choice.HasRemarks:
			// Choose would extend the answer about a number or code to its whole column.
			c.options.Answers.Set(c.list, choice.Questions[0], answer)
			byField[field] = given
		case err == nil || given == "only-no":
			c.options.Answers.Choose(c.list, choice, answer)
			byField[field] = given
		case c.given[field] != "":
			// The user has cleared an earlier answer.
			c.options.Answers.Clear(c.list, choice)
		}
	}
	return byField
}

// answeringList returns the name of the list whose form fields apply to list. This is list itself,
// unless the user chose to reuse the first list's answers for all lists with the same columns.
func (r *request) answeringList(c *listCheck, list string) string {
	if r.PostForm.Has("same") && c.isLikeFirst(list) {
		return c.asked.lists[0].List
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

// rejectedFields holds the invalid texts that the user has typed for a list. Its keys are the field
// names without the list's suffix.
type rejectedFields map[string]string

// Problem returns the error message for a field.
func (rejectedFields) Problem(name string) phrase { return fieldProblems[name] }

// fieldProblems has an error message for each field that the user types into.
var fieldProblems = map[string]phrase{
	"at": {
		"Enter a day from 1980 to today, with all four digits of the year",
		"Bitte einen Tag von 1980 bis heute angeben, mit allen vier Ziffern des Jahres",
	},
	"country": {
		"This country isn't known: enter its two letters, such as DE",
		"Dieses Land ist nicht bekannt: bitte seine zwei Buchstaben angeben, etwa DE",
	},
	"notice_version": {
		"Enter the version as a whole number, such as 3",
		"Bitte die Fassung als ganze Zahl angeben, etwa 3",
	},
	"source": badEvidence,
	"proof":  badEvidence,
}

var badEvidence = phrase{
	"Enter a short text without e-mail addresses",
	"Bitte einen kurzen Text ohne E-Mail-Adressen angeben",
}

// setListOptions sets a list's options from the form. end is the suffix of that list's field names.
// Absent and rejected fields leave their options unchanged, and unrecognized enum values are
// treated as unspecified.
func (r *request) setListOptions(o *lists.Options, form url.Values, end string) rejectedFields {
	for name, set := range map[string]func(string){
		"column":     func(text string) { o.Column = text },
		"encoding":   func(text string) { o.Encoding = text },
		"confirmed":  func(text string) { o.Confirmed = text == "yes" },
		"method":     func(text string) { o.Method = consentv1.Method(consentv1.Method_value[text]) },
		"date_order": func(text string) { o.DateOrder, _ = lists.ParseDateOrder(text) },
		"all_rows": func(text string) {
			o.DenialsOnly = text == "records"
			o.AllRows = consentv1.EventKind(consentv1.EventKind_value[text])
		},
	} {
		if form.Has(name + end) {
			set(strings.TrimSpace(form.Get(name + end)))
		}
	}

	rejected := rejectedFields{}
	for name := range fieldProblems {
		if !form.Has(name + end) {
			continue
		}

		text := strings.TrimSpace(form.Get(name + end))
		if changed := *o; r.setTypedOption(&changed, name, text) {
			*o = changed
		} else {
			rejected[name] = text
		}
	}
	return rejected
}

// setTypedOption sets the option for a key of fieldProblems, and reports whether the text is valid.
// An empty text resets the option.
func (r *request) setTypedOption(o *lists.Options, name, text string) (isValid bool) {
	switch name {
	case "at":
		read, err := r.parseTime(text)
		o.At, o.AtLatest = read.Earliest, read.Latest
		isRecordable := lists.Options{Format: lists.Auto, At: o.At}.Validate() == nil
		isPast := !o.At.IsZero() && !read.Start.After(time.Now())
		isValid = err == nil && isPast && isRecordable
	case "country":
		o.Country = cmp.Or(strings.ToUpper(text), r.console.o.Country)
		isValid = idcell.CallingCode(o.Country) != ""
	case "notice_version":
		version, err := strconv.ParseUint(text, 10, 32)
		o.NoticeVersion = uint32(version)
		isValid = err == nil && version > 0
	case "source":
		o.Source = text
		isValid = isValidEvidence(event.Evidence{Source: text})
	case "proof":
		o.Proof = text
		isValid = isValidEvidence(event.Evidence{Reference: text})
	}
	return isValid || text == ""
}

// isValidEvidence reports whether the server accepts this evidence for every row. It rejects a row
// whose own address is in it, and the other rows would keep that address beyond an erasure.
func isValidEvidence(evidence event.Evidence) bool {
	return len(idcell.FindAddresses(evidence.Source+" "+evidence.Reference)) == 0 &&
		event.Validate(event.Event{Kind: event.Withdrawn, Evidence: evidence}) == nil
}
