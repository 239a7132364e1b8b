package client

import (
	"cmp"
	"encoding/json"
	"maps"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/consentd/consentd/internal/rules/event"
)

// FormOptions describe the page that a form was submitted from.
type FormOptions struct {
	// Source is as in Form. The default is "settings".
	Source string `json:"source"`
	// Method is as in Form. The default is "web_form".
	Method string `json:"method"`
	// NoticeVersion is the version of the notice that the page showed.
	NoticeVersion uint32 `json:"notice_version"`
	// Token is a random string that identifies one rendering of the page, or is empty.
	Token string `json:"token"`
}

func (o FormOptions) withDefaults() FormOptions {
	o.Source = cmp.Or(o.Source, "settings")
	o.Method = cmp.Or(o.Method, "web_form")
	return o
}

// StoredForm is a row of an outbox: see docs/events.md.
type StoredForm struct {
	ID      int64  // the proof's reference is "forms/ID"
	Subject string // the person's id
	Text    string // the result of EncodeForm
	Millis  int64  // the time of the submission, in Unix milliseconds
}

// encodedForm is the format of StoredForm.Text, which the clients of all languages share.
type encodedForm struct {
	Choices map[string]bool `json:"choices"`
	FormOptions
}

// EncodeForm validates a form, and returns the text to store in an outbox. earlier has the person's
// stored forms, delivered or not. A yes that one of them has under the same token is left out, so
// that a resent form can't undo a later opt-out.
func EncodeForm(
	subject string, choices map[string]bool, options FormOptions, earlier []StoredForm,
) (string, error) {
	form := encodedForm{map[string]bool{}, options.withDefaults()}
	maps.Copy(form.Choices, choices)

	// A no applies in any letter case, as at the server. It replaces a yes to the same permission.
	for name, yes := range choices {
		if !yes {
			delete(form.Choices, name)
			form.Choices[strings.ToLower(name)] = false
		}
	}
	if err := form.validate(subject); err != nil {
		return "", err
	}

	for _, row := range earlier {
		// An unreadable row must not prevent an opt-out.
		if old, err := row.decode(); err == nil && form.Token != "" && old.Token == form.Token {
			maps.DeleteFunc(form.Choices, func(name string, yes bool) bool {
				return yes && old.Choices[name]
			})
		}
	}

	text, err := json.Marshal(form)
	return string(text), err
}

// formMethods are the methods by which a person can give a valid consent.
var formMethods = []string{
	"web_form", "app", "banner", "email", "sms", "phone", "paper", "in_person",
}

func (f *encodedForm) validate(subject string) error {
	const maxBytes = 256 // the server's limit for ids and sources
	fits := func(text string) bool { return len(text) <= maxBytes && utf8.ValidString(text) }

	switch {
	case subject == "" || !fits(subject):
		return invalid("subject", "must be the person's id, in at most 256 bytes of UTF-8")
	case !fits(f.Source):
		return invalid("Source", "must be at most 256 bytes of UTF-8")
	case !fits(f.Token):
		return invalid("Token", "must be at most 256 bytes of UTF-8")
	case !slices.Contains(formMethods, f.Method):
		return invalid("Method", "must be one of "+strings.Join(formMethods, ", "))
	}

	for permission := range f.Choices {
		if err := event.ValidPermission(permission); err != nil {
			return invalid("choices", "has an invalid permission: "+err.Error())
		}
	}
	return nil
}

// decode also accepts bare choices, which the example outbox of 0.7.0 stored.
func (s StoredForm) decode() (encodedForm, error) {
	var form encodedForm
	err := json.Unmarshal([]byte(s.Text), &form.Choices)
	if err != nil {
		form.Choices = nil
		err = json.Unmarshal([]byte(s.Text), &form)
	}
	if err != nil || form.Choices == nil || s.Millis <= 0 {
		return encodedForm{}, invalid("StoredForm",
			"must have a Text from EncodeForm, and a time in Unix milliseconds")
	}

	form.FormOptions = form.withDefaults()
	return form, nil
}

// PendingChoices returns the last choice for each permission in a person's undelivered forms, which
// must be ordered oldest first. It fails if a form is unreadable.
func PendingChoices(forms []StoredForm) (map[string]bool, error) {
	choices := map[string]bool{}
	for _, row := range forms {
		form, err := row.decode()
		if err != nil {
			return nil, err
		}
		maps.Copy(choices, form.Choices)
	}
	return choices, nil
}
