package console

import (
	"cmp"
	"errors"
	"maps"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/consentd/consentd/client"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/lists"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// listData is the data of the pages about a list and its import.
type listData struct {
	Path, Name, Permission, At string
	ByPhone                    bool // the permission is for calls
	IsBought                   bool // any of its lists is
	Form                       listForm
	Recorded                   []importData

	*listResult
	Refusals, Bounces, Consents int // people in the list that can be recorded
	Read                        []readList
	Sums                        map[string]int // of all rows, by class
	Bar                         []barPart
	Reasons                     []listReason
	Rows                        []rejectedRow
	Download                    string // its extension; empty if there is none

	Problem    string // why there is no result
	File       string // with the problem, if there are several
	Detail     string // the error, in English
	Unanswered bool   // consentd is the cause, and not the list
}

// describeCheck returns what all pages say about a check that has ended.
func (r *request) describeCheck(c *listCheck) listData {
	words := r.words(0)
	data := listData{
		Path: c.path, Name: c.name, Permission: words.Permission(c.options.Permission),
		ByPhone: c.isFor(consent.KindPhone, consent.KindAutocall), Form: c.form(r.language),
		Recorded: r.recordedLists(c), listResult: c.result,
	}
	for _, list := range c.lists {
		data.IsBought = data.IsBought || c.optionsOf(list).IsBought()
	}
	if c.result != nil {
		for _, list := range c.result.lists {
			data.Read = append(data.Read, readList{listTitle(list.File, r.language), &list.Schema})
		}
		data.Refusals, data.Bounces = len(c.result.refusals), len(c.result.bounces)
		data.Consents, data.At = len(c.result.consents), words.Time(c.result.at)
	}
	return data
}

// barPart is a part of the bar over a list, in percent of its width.
type barPart struct {
	Class    string
	X, Width float64
}

// listReason is a reason with the people whom it concerns.
type listReason struct {
	Class, Why, Remedy string
	NeedsProof         bool
	Count              int
	People             []person    // the first ones
	More               bool        // there are others
	Months             []listMonth // newest first; nil if no date is known
}

// listMonth is the number of people whose last opt-out or bounce was in a month.
type listMonth struct {
	Name  string // empty for those without a date
	Count int
}

type rejectedRow struct {
	File   string
	Line   int
	Reason string
	Detail string // in English
}

// readList says how a file or sheet was read.
type readList struct {
	Name string
	*lists.Schema
}

func showList(r *request, c listCheck, _ *listCheck) error {
	if c.stop != nil {
		return r.redirect(c.path + "/running")
	}
	if c.result == nil && c.err == nil { // an undo, or an import of an earlier session
		return r.redirect(c.next)
	}
	data, result := r.describeCheck(&c), c.result
	if c.err != nil {
		data.Detail = c.err.Error()
		for _, p := range fileProblems { // some causes have no words of their own
			if strings.Contains(data.Detail, p.error) {
				data.Problem = p.text[r.language]
				break
			}
		}
		unreadable, found := errors.AsType[*lists.FileError](c.err)
		if found && unreadable.File != c.name {
			data.File = listTitle(unreadable.File, r.language)
		}
		data.Unanswered = errors.As(c.err, new(*client.Error))
		return r.render(http.StatusOK, "list-unread", data)
	}
	if result.rows != nil {
		data.Download = result.rows.output.Extension()
	}
	if c.holds(recordRefusals) {
		data.Refusals, data.Bounces = 0, 0
	}
	if c.holds(recordAll) {
		data.Consents = 0
	}
	words := r.words(0)
	data.Sums = map[string]int{"amber": 0, "no": 0, "rest": result.Rejected + result.Duplicates}
	for name, seen := range result.Reasons {
		n := result.ByReason[name]
		reason := listReason{
			Class: "amber", Count: n, More: n > maxShownPeople, Why: reasonWords(words, seen.Number),
			Remedy:     remedyOf(seen.Allowed, seen.Remedy)[r.language],
			NeedsProof: seen.Remedy == consentv1.Remedy_REMEDY_ATTACH_PROOF,
		}
		switch {
		case seen.Allowed:
			reason.Class = "yes"
		case seen.Remedy <= consentv1.Remedy_REMEDY_DONT_CONTACT: // or an unknown one
			reason.Class = "no"
		}
		data.Sums[reason.Class] += n
		for _, id := range result.people[name] {
			reason.People = append(reason.People, person{id, "/people/" + r.session.seal(id)})
		}
		months := slices.SortedFunc(maps.Keys(seen.Months), time.Time.Compare)
		for _, month := range slices.Backward(months) {
			reason.Months = append(reason.Months, listMonth{words.Month(month), seen.Months[month]})
			n -= seen.Months[month]
		}
		if n > 0 && reason.Months != nil {
			reason.Months = append(reason.Months, listMonth{"", n})
		}
		data.Reasons = append(data.Reasons, reason)
	}
	slices.SortFunc(data.Reasons, func(a, b listReason) int {
		return cmp.Or(slices.Index(listClasses, a.Class)-slices.Index(listClasses, b.Class),
			b.Count-a.Count, strings.Compare(a.Why, b.Why))
	})
	x := 0.0
	for _, class := range listClasses {
		if width := 100 * float64(data.Sums[class]) / float64(max(1, result.Rows)); width > 0 {
			data.Bar = append(data.Bar, barPart{class, x, width})
			x += width
		}
	}
	for _, row := range result.rejected {
		data.Rows = append(data.Rows, rejectedRow{
			listTitle(row.File, r.language), row.Line, rowProblem(reasonOfRow(row.Rejected))[r.language],
			row.Rejected.Error(),
		})
	}
	return r.render(http.StatusOK, "list", data)
}

// listClasses are the classes of rows, in the order of the bar.
var listClasses = []string{"yes", "amber", "no", "rest"}

// runningData is the data of the page that shows the progress of a check, an import or an undo.
type runningData struct {
	Path, Name, Task string
	Rows, Percent    int // 0% while the list is read
}

func showRunningList(r *request, c listCheck, _ *listCheck) error {
	if c.stop == nil {
		return r.redirect(c.next)
	}
	return r.render(http.StatusOK, "list-running",
		runningData{c.path, c.name, c.task, c.rows, int(100 * c.done)})
}

func stopList(r *request, c listCheck, _ *listCheck) error {
	if c.stop != nil {
		c.stop()
	}
	if c.task != "" { // its page says what was done until then
		return r.redirect(c.path + "/running")
	}
	return r.redirect("/lists")
}
