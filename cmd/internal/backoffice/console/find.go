package console

import (
	"context"
	"errors"
	"net/http"
	"regexp"
	"slices"
	"strings"

	"github.com/consentd/consentd/client"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/consent/subjectid"
	"github.com/consentd/consentd/internal/table/idcell"
	"github.com/consentd/consentd/lists"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"golang.org/x/text/language"
)

// person identifies the person that a page is about.
type person struct {
	ID   string
	Path string // URL path of the person's page
}

// aboutPerson wraps a page handler, and resolves the person in the URL.
func aboutPerson(p page) page {
	return func(r *request) error {
		sealed := r.PathValue("person")
		opened, ok := r.session.unseal(sealed)
		if !ok {
			return errNotFound
		}
		var id string
		id, r.typed, _ = strings.Cut(opened, inputSeparator)
		r.who = person{id, "/people/" + sealed}
		return p(r)
	}
}

// inputSeparator separates the id from the search input in the encrypted part of a person's URL. It
// can't occur in an id.
const inputSeparator = "\x00"

// pathOf returns the URL path of a person's page. It includes the search input if that differs from
// the id, so that the page can show how it was interpreted.
func (r *request) pathOf(id, typed string) string {
	id = strings.ReplaceAll(id, inputSeparator, "")
	if !strings.EqualFold(id, typed) {
		id += inputSeparator + typed
	}
	return "/people/" + r.session.seal(id)
}

// findData is the template data for the search page and its follow-up prompts.
type findData struct {
	Subject string // the search input
	Mistake string // validation error for the input
	// IDs are the ids to choose from. When the page asks for a phone number's country, they are the
	// email addresses in the same input.
	IDs  []string
	Code string     // suggested calling code, if the phone number has none
	Done []*outcome // writes in this session, newest first
}

// Meant returns the suggested correction if the only other candidate is the literal input, and ""
// otherwise.
func (d findData) Meant() string {
	if len(d.IDs) == 2 && d.IDs[1] == d.Subject {
		return d.IDs[0]
	}
	return ""
}

// showSearch shows the search page.
func showSearch(r *request) error {
	r.openDraft(r.URL.Query().Get("change"))
	data := findData{Subject: r.PostForm.Get("subject")}
	for _, kept := range r.session.outcomes.Range {
		if o, found := kept.(*outcome); found && o.isRecorded() {
			data.Done = append(data.Done, o)
		}
	}
	slices.SortFunc(data.Done, // request ids begin with their time
		func(a, b *outcome) int { return strings.Compare(b.RequestID, a.RequestID) })
	return r.render(http.StatusOK, "people", data)
}

// findPerson redirects to a person's page. The form uses POST, so that the id appears in no URL.
func findPerson(r *request) error {
	typed := strings.TrimSpace(r.PostFormValue("subject"))
	if typed == "" {
		return r.redirect("/people")
	}
	if chosen := r.PostFormValue("exact"); chosen != "" {
		return r.redirect(r.pathOf(chosen, typed))
	}

	// The form includes a calling code if the user was prompted for the phone number's country. The
	// answer applies only to that number.
	country := r.console.o.Country
	if code := r.PostFormValue("code"); code != "" {
		country = idcell.CountryOfCode(code)
		if !isPhone(typed, country) {
			return r.refuseCallingCode(typed, code)
		}
	}

	ids, err := r.subjectsIn(typed, country)
	mistake, isMistake := errors.AsType[*mistakeError](err)
	switch {
	case missingIn(err) == lists.OptionCountry:
		data := findData{Subject: typed, IDs: ids, Code: r.proposeCallingCode(typed)}
		return r.render(http.StatusOK, "find-country", data)
	case isMistake:
		return r.render(http.StatusBadRequest, "people", findData{
			Subject: typed,
			Mistake: mistake[r.language],
		})
	case err != nil:
		return err
	case len(ids) > 1:
		return r.render(http.StatusOK, "find-choice", findData{Subject: typed, IDs: ids})
	case ids[0] == "": // the input contains only invisible characters
		return r.redirect("/people")
	}
	return r.redirect(r.pathOf(ids[0], typed))
}

// refuseCallingCode asks again for the country of a phone number.
func (r *request) refuseCallingCode(typed, code string) error {
	otherIDs, _ := idcell.ParseSubject(typed, "")
	mistake := r.say(phrase{
		"This number doesn't exist with that code", "Diese Nummer gibt es mit dieser Vorwahl nicht",
	})
	return r.render(http.StatusBadRequest, "find-country",
		findData{Subject: typed, IDs: otherIDs, Code: code, Mistake: mistake})
}

// proposeCallingCode returns the calling code of the first country in which number is valid, or "".
// It tries the regions of the browser's languages, and then those of the console's languages.
func (r *request) proposeCallingCode(number string) string {
	tags, _, _ := language.ParseAcceptLanguage(r.Header.Get("Accept-Language"))
	for _, tag := range append(tags, languages...) {
		if region, _ := tag.Region(); isPhone(number, region.String()) {
			return idcell.CallingCode(region.String())
		}
	}
	return ""
}

// parseID is like idcell.ParseSubject, but accepts only ids that can be checked. It returns the
// lists error for a phone number without a country, and a mistakeError for other invalid input.
func parseID(typed, country string) ([]string, error) {
	ids, err := idcell.ParseSubject(typed, country)
	if err != nil && missingIn(err) != lists.OptionCountry {
		return ids, &mistakeError{
			"This isn't one complete phone number: write it as +49 30 12345678",
			"Das ist nicht eine ganze Telefonnummer: bitte als +49 30 12345678 schreiben",
		}
	}
	if err != nil || len(ids) != 1 || ids[0] == "" {
		return ids, err
	}
	if inText := subjectid.AddressesIn(ids[0], true); len(inText) > 0 {
		return inText, nil // extracts ida@example.org from ida@example.org?subject=stop
	}
	if _, fault := consent.CheckableSubject(ids[0], true); fault != "" {
		return nil, &mistakeError{
			"This isn't the id of a person", "Das ist keine Kennung einer Person",
		}
	}
	return ids, nil
}

// subjectsIn returns the ids that the input may refer to. A person may be recorded under another
// format of a phone number, or under a customer number that looks like one, so known ids take
// precedence. An unknown id is listed after the known ids that it may be a typo of.
//
// If a phone number requires a country, subjectsIn returns the error along with any email addresses
// in the input.
func (r *request) subjectsIn(typed, country string) ([]string, error) {
	ids, err := parseID(typed, country)
	if len(ids) > 0 && strings.Contains(ids[0], "@") {
		if len(ids) == 1 && err == nil && r.isUnknown(ids[0]) {
			similar, _ := r.tenant().Similar(r.Context(), ids[0]) // suggestions are optional
			ids = slices.Concat(similar, ids)
		}
		return ids, err
	}
	if err == nil && !isPhone(typed, country) { // retry as a foreign phone number
		ids, err = parseID(typed, "")
	}
	known, failed := r.knownOf(append([]string{typed}, ids...))
	if failed != nil || len(known) > 0 {
		return known, failed
	}
	if err == nil {
		// Suggest known ids with a similar spelling, because an opt-out under a misspelled id would
		// have no effect.
		known, err = r.knownOf(otherSpellings(strings.TrimPrefix(typed, "+")))
		return append(known, ids...), err
	}
	return ids, err
}

// otherSpellings returns likely variants of a typed id. For example, 4471, k4471 and "customer
// k-4471" all yield K-4471.
func otherSpellings(id string) (list []string) {
	words := []string{id}
	for _, word := range strings.Fields(id) {
		if strings.ContainsAny(word, "0123456789") {
			words = append(words, strings.Trim(word, ".,;:#()"))
		}
	}
	if number := words[len(words)-1]; strings.Trim(number, "0123456789") == "" {
		words = append(words, "customer-"+number, "kunde-"+number, "K-"+number, "C-"+number)
	}

	// Limit the variants, because each one costs a lookup.
	const most = 24
	for _, word := range words {
		parts := idPart.FindAllString(word, -1)
		forms := []string{word}
		for _, separator := range []string{"-", "", " ", "/"} {
			forms = append(forms, strings.Join(parts, separator))
		}
		for _, form := range forms {
			for _, variant := range []string{form, strings.ToUpper(form), strings.ToLower(form)} {
				isNew := variant != "" && variant != id && !slices.Contains(list, variant)
				if isNew && len(list) < most {
					list = append(list, variant)
				}
			}
		}
	}
	return list
}

// whichOne returns a prompt to choose between ambiguous ids.
func whichOne(ids []string) phrase {
	return phrase{
		"Did you mean " + strings.Join(ids, " or ") + "? Write exactly the right one",
		"Ist " + strings.Join(ids, " oder ") + " gemeint? Bitte genau die richtige schreiben",
	}
}

// idPart matches a run of letters or of digits.
var idPart = regexp.MustCompile(`\pL+|\pN+`)

// knownOf returns the ids that have a record.
func (r *request) knownOf(ids []string) (known []string, err error) {
	for _, id := range ids {
		record, err := r.recordOf(r.Context(), id)
		if err != nil {
			return nil, err
		}
		if record != nil && !slices.Contains(known, id) {
			known = append(known, id)
		}
	}
	return known, nil
}

// recordOf returns an id's record, or nil.
func (r *request) recordOf(ctx context.Context, id string) (*consentv1.SubjectRecord, error) {
	record, err := r.tenant().Record(ctx, id, current())
	if errors.Is(err, consent.ErrUnknownTenant) || errors.Is(err, client.ErrInvalid) {
		return nil, nil // no record can exist
	}
	return record, err
}

// isPhone reports whether typed is a phone number, given the default country.
func isPhone(typed, country string) bool {
	ids, err := idcell.ParseSubject(typed, country)
	return err == nil && strings.HasPrefix(ids[len(ids)-1], "+")
}
