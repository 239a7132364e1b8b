package console

import (
	"context"
	"errors"
	"path"
	"slices"
	"strconv"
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

	confirmation
	at      time.Time
	number  uint64 // import number; 0 if the import can't be undone
	summary importer.Summary
	rows    int   // accepted rows with an event; a retry makes summary.Written too low
	err     error // the error that stopped the operation

	ignored *importer.IgnoredOptOuts // undated opt-outs that had no effect, or nil
	// retracted has the ids of the first rows whose opt-outs equal a retracted event.
	retracted []string
	// ineffective has the ids of the first rows whose consents the server has ignored.
	ineffective []string
	// missedPhones counts the rows whose opt-out isn't recorded for an unreadable phone number.
	missedPhones int
	lacksProof   bool // see listResult.LacksProof

	undone client.UndoneImport // undo only: the result
	later  []importer.LaterRow // undo only: rows with later events, which still apply
}

// confirmation identifies the operation that the user has confirmed.
type confirmation struct {
	part     string // recordAll, recordOptOuts or undoList
	revision int    // the upload's revision in the preview
	changes  string // digest of the changes in the preview
}

// errOutdatedPreview is returned if an import would no longer do what its preview showed.
var errOutdatedPreview = errors.New("the preview is out of date")

// recordList imports a checked list, or only its opt-outs. Duplicate form submissions are ignored.
func recordList(r *request, now listCheck, c *listCheck) error {
	confirmed := confirmation{part: path.Base(r.URL.Path), changes: r.PostFormValue("changes")}
	revision, revisionErr := strconv.Atoi(r.PostFormValue("revision"))
	confirmed.revision = revision
	sequence, sequenceErr := strconv.ParseUint(r.PostFormValue("sequence"), 10, 31)
	if revisionErr != nil || sequenceErr != nil {
		return r.redirect(r.URL.Path)
	}

	checks := &r.console.checks
	ctx, err := checks.reserve(r.console.closed, c)
	if errors.Is(err, errOwnListRuns) && checks.isRunning(c) {
		// A duplicate submission, such as a double click, has already started the import.
		return r.redirect(now.path + "/running")
	}
	if err != nil {
		return err
	}
	now = checks.snapshot(c)

	// The sequence field counts the imports that preceded the preview.
	later := now.recorded[min(int(sequence), len(now.recorded)):]
	isDuplicate := func(one *recordedList) bool { return one.confirmation == confirmed }
	if at := slices.IndexFunc(later, isDuplicate); at >= 0 {
		checks.release(c, nil, nil)
		return r.redirect(now.pathOfOutcome(int(sequence) + at))
	}
	if now.files == nil {
		checks.release(c, nil, nil)
		return errListForgotten
	}

	into := &recordedList{confirmation: confirmed, at: time.Now(), listPeople: newListPeople()}
	return r.begin(c, into, func() {
		into.err = r.console.verifyPreview(ctx, &now, confirmed)
		switch {
		case into.err == nil:
			into.lacksProof = confirmed.part == recordAll && now.result.LacksProof
			r.console.importList(ctx, c, &now.upload, into)
		case errors.Is(into.err, errOutdatedPreview) && now.result != nil:
			checks.update(func() { c.next = c.path + "/" + confirmed.part })
		}
	})
}

// verifyPreview returns errOutdatedPreview unless the import does what the user has confirmed.
func (c *Console) verifyPreview(
	ctx context.Context, check *listCheck, confirmed confirmation,
) error {
	if check.result == nil || check.revision != confirmed.revision {
		return errOutdatedPreview
	}

	// Opt-outs allow nobody, so they don't wait for a comparison, which may fail.
	if confirmed.part == recordOptOuts {
		return nil
	}

	changes := c.compareList(ctx, check, confirmed.part, func(int, float64) {})
	if ctx.Err() == nil && digestOf(changes) != confirmed.changes {
		return errOutdatedPreview
	}
	return ctx.Err()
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
		if row.HasNoEffect() && len(into.ineffective) < maxLater {
			into.ineffective = append(into.ineffective, row.Events[0].GetSubject())
		}
		if row.MissedPhone != nil {
			into.missedPhones++
		}
		if row.Reason() == "" {
			into.add(&row.Row)
			into.rows += min(1, len(row.Events))
		}
		if soFar.Rows%1000 == 0 && soFar.Total > 0 {
			c.checks.update(func() {
				check.rows = soFar.Rows
				check.done = float64(soFar.Done) / float64(soFar.Total)
			})
		}
	}
	server := check.owner.client.ForTenant(c.o.Tenant)
	options := importer.Options{
		Tenant:       c.o.Tenant,
		RefusalsOnly: into.part == recordOptOuts,
		OldOptOuts:   u.oldOptOuts,
	}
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
		c.task, c.rows, c.done, c.preview = about.part, 0, 0, nil
		c.next = c.pathOfOutcome(len(c.recorded) - 1)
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
