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
	"github.com/consentd/consentd/cmd/internal/backoffice/listaudit"
	"github.com/consentd/consentd/cmd/internal/backoffice/people"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/lists"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// listData is the template data for the pages about a list and its import.
type listData struct {
	Path, Name, Permission, At string
	ByPhone                    bool // the permission is for phone calls
	IsBought                   bool // at least one list in the upload was bought
	IsAnswered                 bool // see upload.hasAnswers
	Form                       listForm
	Recorded                   []importData

	*listResult
	OptOuts, Bounces int  // numbers of people with events to record
	HasConsents      bool // there are consents to record
	Read             []readList
	Sums             map[string]int // row counts by class
	Bar              []barPart
	Reasons          []listReason
	Rows             []rejectedRow
	Download         string // file extension of the download; empty if there is none
	AllowedRows      int    // number of rows in the allowed-rows download

	Problem    string // why there is no result
	File       string // the file that caused Problem, if there are several
	Detail     string // the error, in English
	Unanswered bool   // Problem is a server failure, not an error in the list
	// IsUnchecked is set if the answers were rejected, or their check was stopped.
	IsUnchecked bool
}

// describeCheck returns the template data common to all pages about a finished check.
func (r *request) describeCheck(c *listCheck) listData {
	words := r.words(0)
	data := listData{
		Path:       c.path,
		Name:       c.name,
		Permission: words.Permission(c.options.Permission),
		ByPhone:    c.isFor(event.KindPhone, event.KindAutocall),
		IsAnswered: c.hasAnswers,
		Form:       c.form(r.language),
		Recorded:   r.recordedLists(c),
		listResult: c.result,
	}
	for _, list := range c.lists {
		data.IsBought = data.IsBought || c.optionsOf(list).IsBought()
	}

	if c.result != nil {
		for _, list := range c.result.lists {
			data.Read = append(data.Read, readList{
				Name:       listTitle(list.File, r.language),
				TitleField: titleField(list.List, list.Title),
				Schema:     &list.Schema,
			})
		}
		data.OptOuts = len(c.result.refusals)
		data.Bounces = len(c.result.bounces)
		data.HasConsents = c.result.hasConsents
		data.At = words.Time(c.result.at)
	}
	return data
}

// barPart is a segment of the summary bar. X and Width are percentages.
type barPart struct {
	Class    string
	X, Width float64
}

// listReason is a decision reason, with the people that it applies to.
type listReason struct {
	Class, Why, Remedy string
	NeedsProof         bool
	Count              int
	People             []person    // at most maxShownPeople
	More               bool        // the list of people is truncated
	Months             []listMonth // newest first; nil if no date is known
}

// listMonth is the number of people whose last blocking event was in a month.
type listMonth struct {
	Name  string // empty for undated events
	Count int
}

type rejectedRow struct {
	File   string
	Line   int
	Reason string
	Detail string // in English
}

// readList describes how a file or sheet was read.
type readList struct {
	Name       string
	TitleField string // the form field that asks whether Schema.Title applies
	*lists.Schema
}

// showList shows the result of a check, or why there is none.
func showList(r *request, c listCheck, shared *listCheck) error {
	if c.stop != nil {
		return r.redirect(c.path + "/running")
	}
	// An undo has no result, nor has an import whose session ended.
	if c.result == nil && c.err == nil {
		return r.redirect(c.pathOfOutcome(len(c.recorded) - 1))
	}
	if c.err != nil {
		return r.showUnreadList(&c)
	}

	// The user has left the progress page of a preview, which may be outdated when they return.
	r.console.checks.update(func() { shared.preview = nil })

	data := r.describeCheck(&c)
	result := c.result
	if result.rows != nil {
		data.Download = result.rows.output.Extension()
		data.AllowedRows = result.rows.allowed
	}

	// Don't offer to import events that have already been imported.
	if data.hasImported(recordOptOuts) {
		data.OptOuts, data.Bounces = 0, 0
	}
	if data.hasImported(recordAll) {
		data.HasConsents = false
	}

	data.Reasons = r.describeReasons(result)
	data.Sums = map[string]int{"amber": 0, "no": 0, "rest": result.Rejected + result.Duplicates}
	for _, reason := range data.Reasons {
		data.Sums[reason.Class] += reason.Count
	}
	data.Bar = barOf(data.Sums, result.Rows)

	for _, row := range result.rejected {
		data.Rows = append(data.Rows, rejectedRow{
			File:   listTitle(row.File, r.language),
			Line:   row.Line,
			Reason: rowProblem(reasonOfRow(row.Rejected))[r.language],
			Detail: row.Rejected.Error(),
		})
	}
	return r.render(http.StatusOK, "list", data)
}

// showUnreadList shows why a check has no result.
func (r *request) showUnreadList(c *listCheck) error {
	if errors.Is(c.err, client.ErrPermissionDenied) {
		return c.err
	}

	data := r.describeCheck(c)
	data.Detail = c.err.Error()
	data.IsUnchecked = errors.Is(c.err, errUnchecked)
	data.Unanswered = errors.As(c.err, new(*client.Error))

	// If the error has no localized message, the page shows only the English detail.
	data.Problem = fileProblem(c.err)[r.language]

	unreadable, found := errors.AsType[*lists.FileError](c.err)
	if found && unreadable.File != c.name {
		data.File = listTitle(unreadable.File, r.language)
	}
	return r.render(http.StatusOK, "list-unread", data)
}

// describeReasons returns the decision reasons in result, sorted by class and then by frequency.
func (r *request) describeReasons(result *listResult) []listReason {
	words := r.words(0)
	var reasons []listReason
	for name, seen := range result.Reasons {
		count := result.ByReason[name]
		reason := listReason{
			Class:      classOfReason(seen),
			Why:        reasonWords(words, seen.Number, r.language),
			Remedy:     remedyOf(seen.Allowed, seen.Remedy)[r.language],
			NeedsProof: seen.Remedy == consentv1.Remedy_REMEDY_ATTACH_PROOF,
			Count:      count,
			More:       count > maxShownPeople,
			Months:     describeMonths(words, seen.Months, count),
		}
		for _, id := range result.people[name] {
			reason.People = append(reason.People, person{id, "/people/" + r.session.seal(id)})
		}
		reasons = append(reasons, reason)
	}

	slices.SortFunc(reasons, func(a, b listReason) int {
		byClass := slices.Index(listClasses, a.Class) - slices.Index(listClasses, b.Class)
		return cmp.Or(byClass, b.Count-a.Count, strings.Compare(a.Why, b.Why))
	})
	return reasons
}

// classOfReason returns the display class for a decision: "yes" if it allows, "amber" for a denial
// that can be remedied, and "no" for other denials.
func classOfReason(reason listaudit.Reason) string {
	switch {
	case reason.Allowed:
		return "yes"
	case reason.Remedy <= consentv1.Remedy_REMEDY_DONT_CONTACT:
		// Treat an unspecified remedy like REMEDY_DONT_CONTACT.
		return "no"
	}
	return "amber"
}

// describeMonths returns the monthly counts, newest first, followed by an entry for the undated
// remainder of total. It returns nil if counts is empty.
func describeMonths(words *people.Renderer, counts map[time.Time]int, total int) []listMonth {
	var months []listMonth
	undated := total
	for _, month := range slices.Backward(slices.SortedFunc(maps.Keys(counts), time.Time.Compare)) {
		months = append(months, listMonth{words.Month(month), counts[month]})
		undated -= counts[month]
	}

	if undated > 0 && months != nil {
		months = append(months, listMonth{"", undated})
	}
	return months
}

// barOf computes the summary bar's segments from the row count of each class.
func barOf(sums map[string]int, rows int) []barPart {
	var bar []barPart
	x := 0.0
	for _, class := range listClasses {
		if width := 100 * float64(sums[class]) / float64(max(1, rows)); width > 0 {
			bar = append(bar, barPart{class, x, width})
			x += width
		}
	}
	return bar
}

// listClasses lists the row classes in the order in which the summary bar shows them.
var listClasses = []string{"yes", "amber", "no", "rest"}

// runningData is the template data for the progress page of a check, import or undo.
type runningData struct {
	Path, Name, Task string
	Rows, Percent    int // Percent is 0 while the list is being opened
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

	// A list that is stopped during its first check has nothing to show.
	if c.task == "" && c.result == nil && c.revision == 0 {
		return r.redirect("/lists")
	}
	return r.redirect(c.path + "/running")
}
