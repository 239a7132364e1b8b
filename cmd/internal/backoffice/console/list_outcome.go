package console

import (
	"context"
	"errors"
	"fmt"
	"math"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"github.com/consentd/consentd/client"
	"github.com/consentd/consentd/cmd/internal/backoffice/importer"
	"github.com/consentd/consentd/cmd/internal/backoffice/people"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// listState is the outcome of an import or undo. It selects the heading in the templates.
type listState string

const (
	listRecorded     listState = "recorded"
	listMissesOptOut listState = "missed"     // recorded, but an opt-out is lost or has no effect
	listNotRecorded  listState = "nothing"    // the import ended before it sent a row
	listInDoubt      listState = "doubt"      // the import ended early
	listUnverified   listState = "unverified" // the server doesn't confirm a complete import
	listUndone       listState = "undone"
	listPartlyUndone listState = "partly undone"
	listUndoInDoubt  listState = "undo doubt" // the undo ended early
)

// state returns the outcome, given the server's entry for the import. listed is nil if the server
// doesn't answer, or has no such import. The server's entry comes first, because any caller may
// have undone the import.
func (l *recordedList) state(listed *consentv1.ListedImport) listState {
	isUndo := l.part == undoList
	hasSentNothing := !l.summary.IsInDoubt && l.summary.Revision == ""
	missedOptOuts := l.summary.StillRetracted + l.summary.LostOptOuts + l.missedPhones

	switch {
	case importer.IsUndone(listed), isUndo && l.err == nil && listed == nil:
		return listUndone
	case listed.GetUndoneAt() != nil:
		return listPartlyUndone
	case isUndo:
		return listUndoInDoubt
	case l.err != nil && hasSentNothing:
		return listNotRecorded
	case l.err != nil, l.summary.IsRestored:
		return listInDoubt
	case listed == nil && l.number != 0:
		return listUnverified
	case l.ignored != nil, missedOptOuts > 0:
		return listMissesOptOut
	}
	return listRecorded
}

// importData describes an import by this console, or an undo.
type importData struct {
	Path, Part, At   string // Path is the URL path of the result page
	Number           uint64
	State            listState
	OptOuts, Bounces int  // numbers of people
	Rows, Rejected   int  // numbers of rows
	IsRepeat         bool // the server has no event that this import was the first to record

	isCurrent bool // the answers about the list haven't changed since the import
}

// IsComplete reports whether the import ran to its end, and still applies. Otherwise its counts say
// nothing about the records.
func (d importData) IsComplete() bool {
	return d.State == listRecorded || d.State == listMissesOptOut
}

// recordedLists describes the imports that were started from c.
func (r *request) recordedLists(c *listCheck) (all []importData) {
	onServer := r.importsOnServer(c.recorded)
	words := r.words(0)
	for i, one := range c.recorded {
		listed := onServer[one.number]
		all = append(all, importData{
			Path:      c.pathOfOutcome(i),
			Part:      one.part,
			At:        words.Time(one.at),
			Number:    one.number,
			State:     one.state(listed),
			OptOuts:   len(one.refusals),
			Bounces:   len(one.bounces),
			Rows:      one.rows,
			Rejected:  one.summary.Rejected,
			IsRepeat:  listed != nil && listed.GetSubjects() == 0 && one.summary.Written == 0,
			isCurrent: one.revision == c.revision,
		})
	}
	return all
}

// pathOfOutcome returns the URL path of the result page of c.recorded[index].
func (c *listCheck) pathOfOutcome(index int) string {
	return fmt.Sprintf("%s/recorded/%d", c.path, index+1)
}

// importsOnServer returns the server's entries for the given imports, by number. The result is
// empty if the server doesn't answer.
func (r *request) importsOnServer(recorded []*recordedList) map[uint64]*consentv1.ListedImport {
	oldest := uint64(math.MaxUint64)
	for _, one := range recorded {
		if one.number != 0 {
			oldest = min(oldest, one.number)
		}
	}
	if oldest == math.MaxUint64 {
		return nil
	}

	all, err := importer.Since(r.Context(), r.session.client, r.console.o.Tenant, oldest)
	if err != nil {
		r.console.o.Logger.Warn("failed to list the imports", "error", err)
	}

	byNumber := map[uint64]*consentv1.ListedImport{}
	for _, listed := range all {
		byNumber[listed.GetNumber()] = listed
	}
	return byNumber
}

// hasImported reports whether the given part of the list is recorded as the result shows it.
func (d *listData) hasImported(part string) bool {
	return slices.ContainsFunc(d.Recorded, func(one importData) bool {
		includesPart := one.Part == part || one.Part == recordAll
		return includesPart && one.isCurrent && one.IsComplete()
	})
}

// outcomeData is the template data for the result page of an import or undo.
type outcomeData struct {
	importData
	List, Name string // List is the URL path of the check's result page, if any
	Detail     string // why the operation stopped early
	IsDenied   bool
	IsOutdated bool // see errOutdatedPreview
	IsHeld     bool // the list is still in memory, so the import can be repeated
	LacksProof bool // see listResult.LacksProof

	Ignored       *importer.IgnoredOptOuts
	Retracted     []string // the ids of the first RetractedRows
	RetractedRows int
	Ineffective   []string // see recordedList.ineffective
	MissedPhones  int      // see recordedList.missedPhones
	LostOptOuts   int      // see importer.Counts.LostOptOuts

	IsCounted bool   // this is an undo, and Undone and Changes are complete
	Undone    uint64 // number of ids reverted
	Changes   []answerChange
	Later     []importer.LaterRow
	MoreLater bool
	Neighbors []listedImport // see importer.Neighbors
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
		Detail:        describeCause(recorded.err),
		IsDenied:      errors.Is(recorded.err, client.ErrPermissionDenied),
		IsOutdated:    errors.Is(recorded.err, errOutdatedPreview),
		IsHeld:        c.result != nil && c.files != nil,
		LacksProof:    recorded.lacksProof,
		Ignored:       recorded.ignored,
		Retracted:     recorded.retracted,
		RetractedRows: recorded.summary.StillRetracted,
		Ineffective:   recorded.ineffective,
		MissedPhones:  recorded.missedPhones,
		LostOptOuts:   recorded.summary.LostOptOuts,
		Later:         recorded.later[:min(len(recorded.later), maxLater)],
		MoreLater:     len(recorded.later) > maxLater,
	}
	if c.result != nil {
		data.List = c.path
	}

	// A response that was lost has taken its count with it.
	hasAllResponses := recorded.err == nil && !recorded.undone.Undercounted
	data.IsCounted = recorded.part == undoList && hasAllResponses
	if data.IsCounted {
		data.Undone = recorded.undone.Subjects
		data.Changes = undoneChanges(r.words(0), recorded.undone.Flips)
	}
	if data.State == listUndone || data.State == listPartlyUndone {
		data.Neighbors = r.neighborsOf(recorded.number)
	}
	return r.render(http.StatusOK, "list-recorded", data)
}

// undoneChanges sums the decisions that an undo has changed, which it reports batch by batch.
func undoneChanges(words *people.Renderer, flips []*consentv1.Flip) []answerChange {
	byPermission := func(a, b *consentv1.Flip) int {
		return strings.Compare(a.GetPermission(), b.GetPermission())
	}
	return changesOf(words, slices.SortedFunc(slices.Values(flips), byPermission))
}

// describeCause returns why an import or undo ended early, or "" if it didn't or was stopped.
func describeCause(err error) string {
	if err == nil || errors.Is(err, context.Canceled) {
		return ""
	}

	// An ImportError names the last acknowledged row, but the server may have written many more.
	if ended, found := errors.AsType[*client.ImportError](err); found {
		return ended.Err.Error()
	}
	return err.Error()
}

// neighborsOf describes the imports that may be other attempts of an undone import. It returns nil
// if the server doesn't answer.
func (r *request) neighborsOf(number uint64) []listedImport {
	neighbors, err := importer.Neighbors(r.Context(), r.session.client, r.console.o.Tenant, number)
	if err != nil {
		r.console.o.Logger.Warn("failed to list the imports", "error", err)
	}
	return r.describeImports(neighbors)
}
