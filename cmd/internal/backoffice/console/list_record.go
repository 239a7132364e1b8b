package console

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"path"
	"slices"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/consentd/consentd/client"
	"github.com/consentd/consentd/cmd/internal/backoffice/importer"
	"github.com/consentd/consentd/lists"
)

// Import and undo operations. Each value is the last segment of the operation's URL.
const (
	recordAll     = "import"
	recordOptOuts = "refusals"
	undoList      = "undo"
)

// maxLater limits the people listed on the result page of an import or undo.
const maxLater = 100

// recordedList tracks an import or undo that was started from the console.
type recordedList struct {
	listPeople // people in the rows that the server accepted

	part     string // recordAll, recordOptOuts or undoList
	at       time.Time
	number   uint64 // import number; 0 if the import can't be undone
	summary  importer.Summary
	err      error       // the error that stopped the operation
	isUndone atomic.Bool // an undo of this import has started

	ignored *importer.IgnoredOptOuts // undated opt-outs that had no effect, or nil
	// retracted has the ids of the first rows whose opt-outs equal a retracted event.
	retracted []string
	// missedPhones counts the rows whose opt-out isn't recorded for an unreadable phone number.
	missedPhones int

	undone client.UndoneImport // undo only: the result
	later  []importer.LaterRow // undo only: rows with later events, which still apply
}

// recordList imports a checked list, or only its opt-outs. Duplicate form submissions are ignored.
func recordList(r *request, now listCheck, c *listCheck) error {
	// The sequence field is the import count at the time the form was rendered. A mismatch means a
	// duplicate submission.
	sent, err := strconv.Atoi(r.PostFormValue("sequence"))
	switch {
	case err != nil || now.stop != nil || sent != len(now.recorded):
		return r.redirect(now.path + "/running")
	case now.result == nil:
		return errNotFound
	case now.files == nil:
		return errListForgotten
	}

	ctx, err := r.console.checks.reserve(r.console.closed, c)
	if errors.Is(err, errOwnListRuns) && r.console.checks.isRunning(c) {
		// A duplicate submission, such as a double click, has already started the import.
		return r.redirect(now.path + "/running")
	}
	if err != nil {
		return err
	}
	if sent != len(c.recorded) {
		// A duplicate submission has already completed the import.
		r.console.checks.release(c, nil, nil)
		return r.redirect(now.path + "/running")
	}

	into := &recordedList{part: path.Base(r.URL.Path), at: time.Now(), listPeople: newListPeople()}
	return r.begin(c, into, func() { r.console.importList(ctx, c, &now.upload, into) })
}

// importList imports an upload, and updates the check's progress. The outcome needs no lock,
// because it isn't read until the import has finished.
func (c *Console) importList(ctx context.Context, check *listCheck, u *upload, into *recordedList) {
	list, err := u.open(ctx, into.part)
	if err != nil {
		into.err = err
		return
	}
	defer list.Close() //nolint:errcheck // it is in memory

	var replays importer.Replays
	visit := func(soFar *importer.Summary, row *importer.Row) {
		if !u.oldOptOuts {
			replays.Add(row)
		}
		if len(row.StillRetracted) > 0 && len(into.retracted) < maxLater {
			first := row.Events[row.StillRetracted[0].GetEvent()]
			into.retracted = append(into.retracted, first.GetSubject())
		}
		if row.MissedPhone != nil {
			into.missedPhones++
		}
		if row.Reason() == "" {
			into.add(&row.Row)
		}
		if soFar.Rows%1000 == 0 && soFar.Total > 0 {
			c.checks.update(func() {
				check.rows = soFar.Rows
				check.done = float64(soFar.Done) / float64(soFar.Total)
			})
		}
	}
	server := check.owner.client.ForTenant(c.o.Tenant)
	options := importer.Options{Tenant: c.o.Tenant, RefusalsOnly: into.part == recordOptOuts}
	summary, err := importer.Import(ctx, server, list, options, visit)

	// The result counts the rows that couldn't be checked, and the page needs no cause.
	into.ignored, _ = replays.Check(ctx, server, c.o.Tenant)

	into.summary = *summary
	into.number = summary.Number
	into.err = err
	c.o.Logger.Info("imported a list", "number", into.number, "rows", into.summary.Rows,
		"written", into.summary.Written, "error", into.err)
}

// begin starts a task that outlives the session, and redirects to its progress page.
func (r *request) begin(c *listCheck, about *recordedList, run func()) error {
	r.console.checks.update(func() {
		c.recorded = append(slices.Clone(c.recorded), about)
		c.task, c.rows, c.done, c.changes = about.part, 0, 0, nil
		c.next = fmt.Sprintf("%s/recorded/%d", c.path, len(c.recorded))
	})
	r.session.countImport(1)
	r.console.imports.Go(func() {
		run()
		r.console.checks.release(c, nil, nil)
		r.session.countImport(-1)
	})
	return r.redirect(c.path + "/running")
}

// open opens the uploaded list for import. Unlike the earlier check of the list, it includes the
// opt-outs in a purchased list. If part is recordOptOuts, the reader returns only blocking events.
func (u *upload) open(ctx context.Context, part string) (*lists.Reader, error) {
	o := u.options
	if o.Unmarked, o.IgnoreBought = true, false; part == recordOptOuts {
		o.DenialsOnly, o.Lists = true, map[string]lists.Options{}
		for name, own := range u.options.Lists {
			own.DenialsOnly = true
			o.Lists[name] = own
		}
	}
	return lists.OpenFiles(ctx, u.files, o)
}

// importData describes an import by this console, or an undo.
type importData struct {
	Path, Part, At             string // Path is the URL path of the result page
	Number                     uint64
	OptOuts, Bounces, Consents int // numbers of people
	Written, Rejected          int // numbers of rows
	IsUndone                   bool
}

// recordedLists describes the imports that were started from c.
func (r *request) recordedLists(c *listCheck) (all []importData) {
	for i, one := range c.recorded {
		all = append(all, importData{
			Path:     fmt.Sprintf("%s/recorded/%d", c.path, i+1),
			Part:     one.part,
			At:       r.words(0).Time(one.at),
			Number:   one.number,
			IsUndone: one.isUndone.Load(),
			OptOuts:  len(one.refusals),
			Bounces:  len(one.bounces),
			Consents: len(one.consents),
			Written:  one.summary.Written,
			Rejected: one.summary.Rejected,
		})
	}
	return all
}

// outcomeData is the template data for the result page of an import or undo.
type outcomeData struct {
	importData
	List, Name string // List is the URL path of the check's result page, if any
	Detail     string // why the operation stopped early
	IsDenied   bool
	Undone     uint64 // number of ids reverted
	Later      []importer.LaterRow
	MoreLater  bool
	Ignored    *importer.IgnoredOptOuts

	Retracted     []string // the ids of the first RetractedRows
	RetractedRows int
	MissedPhones  int // see recordedList.missedPhones
	LostOptOuts   int // see importer.Counts.LostOptOuts
}

// MissesOptOuts reports whether an opt-out in the list isn't recorded, or has no effect.
func (d outcomeData) MissesOptOuts() bool {
	return d.Ignored != nil || d.RetractedRows+d.MissedPhones+d.LostOptOuts > 0
}

func showRecordedList(r *request, c listCheck, _ *listCheck) error {
	if c.stop != nil {
		return r.redirect(c.path + "/running")
	}
	n, err := strconv.Atoi(r.PathValue("number"))
	if err != nil || n < 1 || n > len(c.recorded) {
		return errNotFound
	}
	recorded := c.recorded[n-1]
	data := outcomeData{
		importData:    r.recordedLists(&c)[n-1],
		Name:          c.name,
		Undone:        recorded.undone.Subjects,
		Later:         recorded.later[:min(len(recorded.later), maxLater)],
		MoreLater:     len(recorded.later) > maxLater,
		IsDenied:      errors.Is(recorded.err, client.ErrPermissionDenied),
		Ignored:       recorded.ignored,
		Retracted:     recorded.retracted,
		RetractedRows: recorded.summary.StillRetracted,
		MissedPhones:  recorded.missedPhones,
		LostOptOuts:   recorded.summary.LostOptOuts,
	}
	if c.result != nil {
		data.List = c.path
	}
	if recorded.err != nil {
		data.Detail = recorded.err.Error()
	}
	return r.render(http.StatusOK, "list-recorded", data)
}

// hasImported reports whether the given part of the list has been imported since the last check,
// and hasn't been undone.
func (c *listCheck) hasImported(part string) bool {
	return slices.ContainsFunc(c.recorded, func(one *recordedList) bool {
		includesPart := one.part == part || one.part == recordAll
		isRecorded := includesPart && !one.isUndone.Load() && one.err == nil
		return isRecorded && !one.at.Before(c.result.at)
	})
}
