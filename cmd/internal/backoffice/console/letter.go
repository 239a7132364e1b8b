package console

import (
	"cmp"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/consentd/consentd/cmd/internal/backoffice/people"
	"github.com/consentd/consentd/lists"
)

// maxAliases is the maximum number of aliases in a check.
const maxAliases = 7

// letterData is the template data for the page that offers consent proofs and a full data copy.
type letterData struct {
	*personData
	Mistake string
	Unknown string     // aliases without a record
	Sent    url.Values // the fields of the form
}

// NewLetter returns the default values of the letter form.
func (f frame) NewLetter() url.Values { return url.Values{"language": {f.Lang}} }

// showLetter shows the page for downloading proof of a consent, or a letter with all recorded data.
func showLetter(r *request) error {
	data, err := r.readPerson(time.Time{})
	if err != nil {
		return err
	}
	r.openDraft(r.URL.Query().Get("change"))
	return r.render(http.StatusOK, "letter", letterData{personData: data, Sent: r.PostForm})
}

// sendCopy sends all the person's data: as a letter, or as JSON for import into another tenant.
func sendCopy(r *request) error {
	if err := r.ParseForm(); err != nil {
		return errLongForm
	}

	also, mistake := r.aliases()
	data, err := r.readPerson(time.Time{}, also...)
	if err != nil {
		return err
	}

	form := letterData{data, r.say(mistake), strings.Join(data.File.Unknown(), ", "), r.PostForm}
	if form.Mistake != "" {
		return r.render(http.StatusBadRequest, "letter", form)
	}
	// Ask the user to confirm unknown ids, which may be misspelled or belong to somebody else.
	if len(also) > 0 && form.Unknown != "" && r.PostFormValue("unknown") != form.Unknown {
		return r.render(http.StatusOK, "letter", form)
	}
	if r.PostFormValue("json") != "" {
		return r.download(r.fileName("export")+".json", "application/json", data.File.JSON)
	}
	return r.sendLetter("copy", data.File.Letter)
}

// aliases parses the form's aliases, one per line. It also returns the last validation error.
func (r *request) aliases() (also []string, mistake phrase) {
	for line := range strings.Lines(r.PostFormValue("also")) {
		typed := strings.TrimSpace(line)
		if typed == "" {
			continue
		}

		found, err := r.subjectsIn(typed, r.console.o.Country)
		switch {
		case err == nil && len(found) > 1:
			mistake = whichOne(found)
		case missingIn(err) == lists.OptionCountry:
			mistake = phrase{
				"Write the number with its country code, as +49 30 12345678: " + typed,
				"Bitte die Nummer mit Ländervorwahl schreiben, etwa +49 30 12345678: " + typed,
			}
		case err != nil || len(found) != 1:
			mistake = phrase{
				"One address or number a line, complete: " + typed,
				"Bitte eine ganze Adresse oder Nummer je Zeile: " + typed,
			}
		case found[0] != r.who.ID && !slices.Contains(also, found[0]):
			also = append(also, found[0])
		}
	}

	if len(also) > maxAliases {
		return nil, phrase{
			"A letter has room for seven further ids", "Ein Brief fasst sieben weitere Kennungen",
		}
	}
	return also, mistake
}

// sendReport sends a report as a letter to the person, or as a page for an authority.
func sendReport(r *request) error {
	report, err := r.decisionReport()
	if err != nil {
		return err
	}
	about := report.Permission + " " + report.At.In(r.console.o.Zone).Format(time.DateOnly)
	if r.PostFormValue("authority") == "" {
		return r.sendLetter("answer "+about, report.Letter)
	}
	return r.sendLetter("proof "+about,
		func(w io.Writer, l people.Letter) error { return report.HTML(w, l.Language, l.Zone) })
}

// sendConfirmation sends a letter that confirms what a form has recorded. If the result page offers
// no letter, it returns to that page.
func sendConfirmation(r *request) error {
	o := r.outcome(r.PathValue("request"))
	if o == nil {
		return errNotFound
	}
	file, err := r.tenant().Read(r.Context(), r.who.ID)
	if err != nil {
		return err
	}

	recorded := r.describeOutcome(o, file)
	if !recorded.OffersLetter() {
		return r.redirect(r.URL.Path)
	}
	return r.sendLetter("confirmation "+o.Name, func(w io.Writer, l people.Letter) error {
		return file.Confirmation(w, l, recorded.Events)
	})
}

// sendLetter sends a letter as a download, using the form's language and addressee. The language
// defaults to that of the UI.
func (r *request) sendLetter(kind string, write func(io.Writer, people.Letter) error) error {
	l := people.Letter{
		Language:  cmp.Or(r.PostFormValue("language"), r.tag()),
		Zone:      r.console.o.Zone,
		Addressee: strings.TrimSpace(r.PostFormValue("addressee")),
	}
	if !slices.Contains(people.Languages(), l.Language) {
		return &mistakeError{"Choose the language", "Bitte die Sprache wählen"}
	}
	return r.download(r.fileName(kind)+".html", "text/html; charset=utf-8",
		func(w io.Writer) error { return write(w, l) })
}

// fileName returns a file name that includes the date and the person's id, to tell downloads apart.
func (r *request) fileName(kind string) string {
	name := fmt.Sprintf("%s %.50s %s", time.Now().In(r.console.o.Zone).Format(time.DateOnly),
		r.who.ID, kind)
	return notInName.ReplaceAllString(name, "-")
}

var notInName = regexp.MustCompile(`[^\pL\pN@.]+`)
