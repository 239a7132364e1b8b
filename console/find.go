package console

import (
	"context"
	"errors"
	"net/http"
	"regexp"
	"slices"
	"strings"

	"golang.org/x/text/language"

	"github.com/consentd/consentd/client"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/lists"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// person is the person of a page.
type person struct {
	ID   string
	Path string // of the person's page
}

// aboutPerson returns a page that is about the person that the address names.
func aboutPerson(p page) page {
	return func(r *request) error {
		sealed := r.PathValue("person")
		opened, ok := r.session.unseal(sealed)
		if !ok {
			return errNotFound
		}
		var id string
		id, r.typed, _ = strings.Cut(opened, typedBehind)
		r.who = person{id, "/people/" + sealed}
		return p(r)
	}
}

// typedBehind separates an id in an address from the text that was typed for it. No id has it.
const typedBehind = "\x00"

// pathOf returns the address of a person's page, which says how a typed text was understood.
func (r *request) pathOf(id, typed string) string {
	id = strings.ReplaceAll(id, typedBehind, "")
	if !strings.EqualFold(id, typed) {
		id += typedBehind + typed
	}
	return "/people/" + r.session.seal(id)
}

// findData is the data of the page that finds a person, and of its questions.
type findData struct {
	Subject string     // as typed
	Mistake string     // in it
	IDs     []string   // that it may mean, or addresses beside a phone number
	Code    string     // proposed for a phone number that lacks the country's
	Done    []*outcome // in this session, newest first
}

// Meant returns the id that was probably meant, if the other choice is the text as it was typed.
func (d findData) Meant() string {
	if len(d.IDs) == 2 && d.IDs[1] == d.Subject {
		return d.IDs[0]
	}
	return ""
}

// showSearch shows the page that finds a person.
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

// findPerson goes to a person's page. The form is posted, so that the id is in no address line.
func findPerson(r *request) error {
	typed := strings.TrimSpace(r.PostFormValue("subject"))
	if typed == "" {
		return r.redirect("/people")
	}
	if chosen := r.PostFormValue("exact"); chosen != "" {
		return r.redirect(r.pathOf(chosen, typed))
	}

	// A calling code is the answer to the question which country a phone number is of.
	country := r.country()
	if code := r.PostFormValue("code"); code != "" {
		country = lists.CountryOfCode(code)
		if !isPhone(typed, country) {
			return r.refuseCallingCode(typed, code)
		}
		r.setCookie("country", country)
	}

	ids, err := r.subjectsIn(typed, country)
	mistake, isMistake := errors.AsType[*mistakeError](err)
	switch {
	case missingIn(err) == lists.OptionCountry:
		data := findData{Subject: typed, IDs: ids, Code: r.proposeCallingCode(typed)}
		return r.render(http.StatusOK, "find-country", data)
	case isMistake:
		return r.render(http.StatusBadRequest, "people", findData{
			Subject: typed, Mistake: mistake[r.language],
		})
	case err != nil:
		return err
	case len(ids) > 1:
		return r.render(http.StatusOK, "find-choice", findData{Subject: typed, IDs: ids})
	case ids[0] == "": // nothing but invisible characters
		return r.redirect("/people")
	}
	return r.redirect(r.pathOf(ids[0], typed))
}

// refuseCallingCode asks again for the country of a phone number.
func (r *request) refuseCallingCode(typed, code string) error {
	otherIDs, _ := lists.ParseSubject(typed, "")
	mistake := r.say(phrase{
		"This number doesn't exist with that code", "Diese Nummer gibt es mit dieser Vorwahl nicht",
	})
	return r.render(http.StatusBadRequest, "find-country",
		findData{Subject: typed, IDs: otherIDs, Code: code, Mistake: mistake})
}

// proposeCallingCode returns the code of the first country in which a number exists, or "". It
// tries the countries of the browser's languages, and then those of the console's languages.
func (r *request) proposeCallingCode(number string) string {
	tags, _, _ := language.ParseAcceptLanguage(r.Header.Get("Accept-Language"))
	for _, tag := range append(tags, languages...) {
		if region, _ := tag.Region(); isPhone(number, region.String()) {
			return lists.CallingCode(region.String())
		}
	}
	return ""
}

// parseID is lists.ParseSubject for ids that checks take. A number that lacks its country has the
// error of lists, and others that can't be read have a mistakeError.
func parseID(typed, country string) ([]string, error) {
	ids, err := lists.ParseSubject(typed, country)
	if err != nil && missingIn(err) != lists.OptionCountry {
		return ids, &mistakeError{
			"This isn't one complete phone number: write it as +49 30 12345678",
			"Das ist nicht eine ganze Telefonnummer: bitte als +49 30 12345678 schreiben",
		}
	}
	if err != nil || len(ids) != 1 || ids[0] == "" {
		return ids, err
	}
	if inText := consent.AddressesIn(ids[0], true); len(inText) > 0 {
		return inText, nil // of ida@example.org?subject=stop
	}
	if _, fault := consent.CheckableSubject(ids[0], true); fault != "" {
		return nil, &mistakeError{
			"This isn't the id of a person", "Das ist keine Kennung einer Person",
		}
	}
	return ids, nil
}

// subjectsIn returns the ids that a typed text may mean. A person may be recorded under another
// spelling of a phone number, or under a customer number that looks like one. So it returns the
// known ids if there are any. An unknown id comes behind the known ones that it may be a typo of.
//
// If a phone number lacks its country, the ids are the addresses beside it.
func (r *request) subjectsIn(typed, country string) ([]string, error) {
	ids, err := parseID(typed, country)
	if len(ids) > 0 && strings.Contains(ids[0], "@") {
		if len(ids) == 1 && err == nil && r.isUnknown(ids[0]) {
			similar, _ := r.tenant().Similar(r.Context(), ids[0]) // the address is usable without
			ids = slices.Concat(similar, ids)
		}
		return ids, err
	}
	if err == nil && !isPhone(typed, country) { // it may be a number of another country
		ids, err = parseID(typed, "")
	}
	known, failed := r.knownOf(append([]string{typed}, ids...))
	if failed != nil || len(known) > 0 {
		return known, failed
	}
	if err == nil && len(ids) == 1 {
		// An opt-out for an id in another spelling would be recorded for nobody.
		known, err = r.knownOf(otherSpellings(strings.TrimPrefix(typed, "+")))
		return append(known, ids[0]), err
	}
	return ids, err
}

// otherSpellings returns the ids that a user may mean: K-4471 for 4471, k4471 and
// "customer k-4471".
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

	// Each spelling is looked up, so their number is limited.
	const most = 24
	for _, word := range words {
		parts := idPart.FindAllString(word, -1)
		for _, form := range []string{word, strings.Join(parts, "-"), strings.Join(parts, "")} {
			for _, spelt := range []string{form, strings.ToUpper(form), strings.ToLower(form)} {
				isNew := spelt != "" && spelt != id && !slices.Contains(list, spelt)
				if isNew && len(list) < most {
					list = append(list, spelt)
				}
			}
		}
	}
	return list
}

// whichOne asks for one of the ids that a text in a form may mean.
func whichOne(ids []string) phrase {
	return phrase{
		"Did you mean " + strings.Join(ids, " or ") + "? Write one of them",
		"Ist " + strings.Join(ids, " oder ") + " gemeint? Bitte eine davon schreiben",
	}
}

// idPart matches the parts of an id that signs may separate.
var idPart = regexp.MustCompile(`\pL+|\pN+`)

// knownOf returns the ids of which anything is recorded.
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

// recordOf returns what is recorded of an id, or nil.
func (r *request) recordOf(ctx context.Context, id string) (*consentv1.SubjectRecord, error) {
	record, err := r.tenant().Record(ctx, id, current())
	if errors.Is(err, consent.ErrUnknownTenant) || errors.Is(err, client.ErrInvalid) {
		return nil, nil //nolint:nilnil // nothing can be recorded there
	}
	return record, err
}

// country returns the country of phone numbers without a code: the one that was chosen in this
// browser, or else Options.Country.
func (r *request) country() string {
	if chosen := r.cookie("country"); lists.CallingCode(chosen) != "" {
		return chosen
	}
	return r.console.o.Country
}

// isPhone reports whether a typed text is a phone number in a country.
func isPhone(typed, country string) bool {
	ids, err := lists.ParseSubject(typed, country)
	return err == nil && strings.HasPrefix(ids[len(ids)-1], "+")
}
