package console

import (
	"cmp"
	"compress/gzip"
	"context"
	"encoding/gob"
	"errors"
	"fmt"
	"hash/maphash"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/consentd/consentd/client"
	"github.com/consentd/consentd/cmd/internal/backoffice/importer"
	"github.com/consentd/consentd/cmd/internal/backoffice/listaudit"
	"github.com/consentd/consentd/cmd/internal/backoffice/people"
	"github.com/consentd/consentd/consent/subjectid"
	"github.com/consentd/consentd/internal/lib/dates"
	"github.com/consentd/consentd/internal/rules/policy"
	"github.com/consentd/consentd/internal/table/idcell"
	"github.com/consentd/consentd/lists"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// Limits on how much of a list a page shows. The download contains all rows.
const (
	maxShownRows   = 100 // rejected rows
	maxShownPeople = 20  // people per reason
	maxShownTexts  = 50  // cell values listed under one question
)

// listResult is the result of checking a list.
type listResult struct {
	listaudit.Summary
	People int // number of people with a decision
	// Rejected rows, split into those that await an answer from the user, those that the user has
	// excluded, and the rest.
	Waiting, LeftOut, Unusable int
	Ignored                    int      // number of opt-out and bounce rows in a purchased list
	Skipped                    []string // files that contain no list
	IsUnclear                  bool     // nothing can be recorded until all questions are answered

	at       time.Time
	people   map[string][]string // the first maxShownPeople ids per reason
	rejected []*listaudit.Row    // the first maxShownRows rejected rows
	lists    []*checkedList
	presumed listaudit.Presumed
	rows     *listRows // nil for a list that can't be written back

	permission *policy.Permission // nil if the policy couldn't be read

	overridesRecords bool // the list denies somebody whom the records allow
	hasConsents      bool
	LacksProof       bool // a consent in the list lacks evidence that the policy requires

	listPeople                      // the people that an import would record
	others     map[string]peopleSet // people who opt out of another channel, keyed by channel
	Missed     missedOptOuts
	latest     latestEvents
}

// checkedList is a file or sheet that was read.
type checkedList struct {
	lists.Schema
	missing map[lists.Option]bool // options that could make more rows usable
	ids     int                   // rows with a plausible id in the id column
	noIDs   int                   // rows whose id cell doesn't look like an id
}

// wrongColumnError is returned if the id column that the user chose contains no ids. Opt-outs in
// its rows would be lost.
type wrongColumnError struct{ list, column string }

func (e *wrongColumnError) Error() string {
	return fmt.Sprintf("the column %q has no addresses or numbers", e.column)
}

// noteError records which list failed to open, and its candidate id columns.
func (u *upload) noteError(err error) {
	unreadable, found := errors.AsType[*lists.FileError](err)
	if !found {
		return
	}
	u.addList(unreadable.List)

	why, found := errors.AsType[*lists.RowError](err)
	if u.columns[unreadable.List] != nil || !found || why.Missing() != lists.OptionColumn {
		return
	}

	columns := why.Columns()
	if len(columns) == 0 {
		columns = unreadable.Columns
	}
	u.setColumns(unreadable.List, columns)
}

// refuseColumn returns an error if most values in the chosen id column don't look like ids. It also
// removes that column from the candidates.
func (u *upload) refuseColumn(checked []*checkedList) error {
	for _, list := range checked {
		column := u.optionsOf(list.List).Column
		if column != "" && list.noIDs > list.ids {
			u.setColumns(list.List, slices.DeleteFunc(slices.Clone(u.columns[list.List]),
				func(name string) bool { return name == column }))
			return &wrongColumnError{list.List, column}
		}
	}
	return nil
}

// isID reports whether text looks like an id that applications would check: an email address, a
// user name, or a number such as K-4711. A phone number must include its calling code.
func isID(text string) bool {
	text = strings.TrimSpace(text)
	if strings.Contains(text, "@") {
		return true
	}
	if _, err := dates.ParseDay(text); err == nil {
		return false
	}

	start, rest, isSplit := strings.Cut(text, " ")
	if !strings.ContainsAny(text, "0123456789") {
		return !isSplit && text == strings.ToLower(text) && len(text) > 1 // looks like a user name
	}

	if _, err := idcell.ParseSubject(text, ""); err != nil {
		return false
	}

	// Accept a space only after a short prefix, as in "K 4711".
	const longestPrefix = 2
	return !isSplit || (len(start) <= longestPrefix && !strings.Contains(rest, " "))
}

// missedOptOuts counts the rows with an opt-out that an import of the list would miss.
type missedOptOuts struct {
	Open      int // possible opt-outs that await an answer from the user
	NoCountry int // rows with a phone number that needs a country
	Unread    int // rows with an invalid phone number
	Lost      int // opt-outs without an identifiable person
}

func (m missedOptOuts) Any() bool { return m != missedOptOuts{} }

func (m *missedOptOuts) add(row *lists.Row) {
	why, found := errors.AsType[*lists.RowError](errors.Join(row.Err, row.LeftOut))
	if found && why.Reason() == "LOST_DENIAL" {
		m.Lost++
	}

	open := row.Err
	if row.Undecided { // the row's invalid part may hide an opt-out
		open = row.LeftOut
	}
	if missingIn(open) == lists.OptionAnswers {
		m.Open++
	}

	switch {
	case row.MissedPhone == nil:
	case missingIn(row.MissedPhone) == lists.OptionCountry:
		m.NoCountry++
	case row.Err == nil: // don't count rows that were rejected entirely
		m.Unread++
	}
}

// peopleSet is a set of hashed ids.
type peopleSet map[uint64]struct{}

var idSeed = maphash.MakeSeed()

// add adds an id, and reports whether it was new.
func (s peopleSet) add(id string) bool {
	key := hashID(id)
	_, known := s[key]
	s[key] = struct{}{}
	return !known
}

// hashID returns the same hash for all spellings of an id.
func hashID(id string) uint64 {
	id = subjectid.Restored(id)
	if form, usable := subjectid.Normalize(id, false); usable {
		id = form
	}
	return maphash.String(idSeed, id)
}

// latestEvents holds the times of each person's latest opt-out and consent in a list, in Unix
// milliseconds, by hashed id. A missing event has the time 0.
type latestEvents map[uint64]struct{ optOut, consent int64 }

func (l latestEvents) add(row *lists.Row) {
	if len(row.Events) == 0 {
		return
	}

	key := hashID(row.Subject)
	latest := l[key]
	for _, e := range row.Events {
		at := e.GetOccurredAt().AsTime().UnixMilli()
		isBounce := e.GetKind() == consentv1.EventKind_EVENT_KIND_UNDELIVERABLE

		switch {
		case !row.IsCounted(e), isBounce:
		case isConsent(e) && !e.GetUndated(): // an undated consent overrides no opt-out
			latest.consent = max(latest.consent, at)
		case importer.IsRefusal(e) && e.GetUndated():
			latest.optOut = math.MaxInt64
		case importer.IsRefusal(e):
			latest.optOut = max(latest.optOut, at)
		}
	}
	l[key] = latest
}

// resubscribed counts the people who opted out, and consented afterwards.
func (l latestEvents) resubscribed() (count int) {
	for _, latest := range l {
		if latest.optOut != 0 && latest.consent > latest.optOut {
			count++
		}
	}
	return count
}

// listPeople groups the people in a list by the kind of their blocking events.
type listPeople struct{ refusals, bounces peopleSet }

func newListPeople() listPeople { return listPeople{peopleSet{}, peopleSet{}} }

// add files the row's person under bounces or refusals, according to the row's events. It uses
// only row.Subject, even if the events apply to several ids.
func (p *listPeople) add(row *lists.Row) {
	for _, e := range slices.Concat(row.Events, row.Ignored) {
		switch {
		case e.GetKind() == consentv1.EventKind_EVENT_KIND_UNDELIVERABLE:
			p.bounces.add(row.Subject)
		case importer.IsRefusal(e):
			p.refusals.add(row.Subject)
		}
	}
}

func isConsent(e *consentv1.Event) bool {
	return e.GetKind() == consentv1.EventKind_EVENT_KIND_GRANTED
}

// check runs a list check that the caller has already reserved.
func (c *Console) check(ctx context.Context, l *listCheck) {
	result, err := c.decide(ctx, l)

	switch isStopped := ctx.Err() != nil; {
	case isStopped && l.revision == 0:
		result, err = nil, nil // there are no answers to keep
	case isStopped:
		result, err = nil, errUnchecked
	case err != nil:
		c.checks.update(func() { l.asked = formSource{err: err} })
	default:
		c.checks.update(func() { l.asked = formSource{result.lists, result.overridesRecords, nil} })
	}
	c.checks.release(l, result, err)
}

// decide checks each row of an uploaded list. No other goroutine modifies the list while it runs.
func (c *Console) decide(ctx context.Context, check *listCheck) (*listResult, error) {
	// Keep answered prompts in the form, so that the user can correct them.
	var choices []lists.Choice
	for _, choice := range check.choices {
		if check.isAnswered(choice) {
			choices = append(choices, choice)
		}
	}
	c.checks.update(func() {
		check.rows, check.done = 0, 0
		check.preview = nil
	})

	list, err := c.openList(ctx, check)
	if err != nil {
		c.checks.update(func() { check.noteError(err) })
		return nil, err
	}
	defer list.Close() //nolint:errcheck // it is in memory

	choices = append(choices, check.openChoices(list)...)
	result := newListResult(list)
	result.permission = check.options.Policy.Permission(check.options.Permission)
	c.checks.update(func() {
		check.list = list
		check.choices = choices
		for _, checked := range result.lists {
			check.addList(checked.List)
		}
	})

	if err := c.decideRows(ctx, check, list, result); err != nil {
		// Show no partial result, because it could miss an opt-out.
		return nil, err
	}

	c.checks.update(func() { err = check.refuseColumn(result.lists) })
	if err != nil {
		return nil, err
	}
	if err := c.refuseUnknownIDs(ctx, check, &result.presumed); err != nil {
		return nil, err
	}
	return result, nil
}

var errUnknownIDs = errors.New("everybody is allowed, but no sampled id has a record")

// refuseUnknownIDs returns errUnknownIDs if everybody may be allowed only because the ids have
// another format than the records.
func (c *Console) refuseUnknownIDs(
	ctx context.Context, check *listCheck, presumed *listaudit.Presumed,
) error {
	if check.newIDs || !presumed.IsEverybody() {
		return nil
	}

	areUnknown, err := presumed.AreUnknown(ctx, check.owner.client, c.o.Tenant)
	if areUnknown {
		return errUnknownIDs
	}
	return err
}

// openList opens an uploaded list, and returns an error if its id column is ambiguous. It applies
// the stricter validation for imports, because the result page offers to import the list.
func (c *Console) openList(ctx context.Context, check *listCheck) (*lists.Reader, error) {
	list, err := lists.OpenFiles(ctx, check.files, check.options)
	if err != nil {
		return nil, err
	}

	if err := checkPurposes(list); err != nil {
		return nil, errors.Join(err, list.Close())
	}

	err = listaudit.ConfirmColumn(ctx, list, listaudit.ColumnUse{
		Server:    check.owner.client.ForTenant(c.o.Tenant),
		Tenant:    c.o.Tenant,
		IsLasting: true,
		Question: client.Segment{
			Permission:   check.options.Permission,
			SimilarGoods: check.similarGoods,
		},
	})
	if err != nil {
		return nil, errors.Join(err, list.Close())
	}
	return list, nil
}

// checkPurposes returns an error if a list has rows for other purposes. Reading the first row is
// enough, because the reader rejects every row of such a list.
func checkPurposes(list *lists.Reader) error {
	row, err := list.Next()
	if err == nil && mixesPurposes(row.Err) {
		return row.Err
	}

	// Ignore other read errors here. They recur when the rows are checked.
	return list.Reset()
}

func (u *upload) isAnswered(choice lists.Choice) bool { return u.given[answerField(choice)] != "" }

// openChoices returns a list's unanswered choices. Each value in a remarks column is a separate
// choice.
func (u *upload) openChoices(list *lists.Reader) (open []lists.Choice) {
	for _, choice := range list.Choices() {
		if choice.HasRemarks {
			open = append(open, choice.Texts()...)
		} else {
			open = append(open, choice)
		}
	}
	return slices.DeleteFunc(open, u.isAnswered)
}

// newListResult returns an empty result for list.
func newListResult(list *lists.Reader) *listResult {
	result := &listResult{
		Skipped:    list.SkippedFiles(),
		IsUnclear:  list.IsDataTable() && len(list.Questions()) > 0,
		at:         time.Now(),
		people:     map[string][]string{},
		listPeople: newListPeople(),
		others:     map[string]peopleSet{},
		latest:     latestEvents{},
	}
	for _, schema := range list.Schemas() {
		result.lists = append(result.lists,
			&checkedList{Schema: schema, missing: map[lists.Option]bool{}})
	}

	// If the list can't be exported again, check it anyway, but offer no download.
	if output, err := list.Output(); err == nil {
		rows := &listRows{output: output, areMixed: len(result.lists) > 1, isASCII: true}
		// NewWriterLevel fails only for an invalid compression level.
		rows.packed, _ = gzip.NewWriterLevel(&rows.text, gzip.BestSpeed)
		rows.encoding = gob.NewEncoder(rows.packed)
		result.rows = rows
	}
	return result
}

// decideRows adds each row and its decision to the result, and updates the check's progress.
func (c *Console) decideRows(
	ctx context.Context, check *listCheck, list *lists.Reader, result *listResult,
) error {
	auditor, err := listaudit.New(check.owner.client.ForTenant(c.o.Tenant), list, listaudit.Options{
		Permission:   check.options.Permission,
		SimilarGoods: check.similarGoods,
		RecordsOnly:  check.options.SubjectsOnly,
		OldOptOuts:   check.oldOptOuts,
		Detailed:     true,
		DatesIn:      c.o.Zone,
	})
	if err != nil {
		return err
	}

	err = auditor.Run(ctx, func(row *listaudit.Row, done, total int64) error {
		result.add(row)
		if result.Rows%1000 == 0 && total > 0 {
			c.checks.update(func() {
				check.rows = result.Rows
				check.done = float64(done) / float64(total)
			})
		}

		if result.rows == nil {
			return nil
		}
		return result.rows.add(row)
	})
	if result.rows != nil {
		err = errors.Join(err, result.rows.close())
	}
	return err
}

// add counts a row, and retains the data that the page shows.
func (r *listResult) add(row *listaudit.Row) {
	r.Add(row)
	r.presumed.Add(row)
	r.overridesRecords = r.overridesRecords || row.IsDeniedByList()
	r.addMissing(row)
	r.Missed.add(&row.Row)
	r.Ignored += min(1, len(row.Ignored))

	if row.Err == nil {
		r.hasConsents = r.hasConsents || slices.ContainsFunc(row.Events, isConsent)
		r.listPeople.add(&row.Row)
		r.latest.add(&row.Row)
		for _, channel := range row.OtherChannels {
			if r.others[channel] == nil {
				r.others[channel] = peopleSet{}
			}
			r.others[channel].add(row.Subject)
		}
	}

	if row.Rejected != nil {
		switch {
		case missingIn(row.Rejected) != "":
			r.Waiting++
		case reasonOfRow(row.Rejected) == leftOutRow:
			r.LeftOut++
		default:
			r.Unusable++
		}
		if len(r.rejected) < maxShownRows {
			r.rejected = append(r.rejected, row)
		}
		return
	}
	if row.Duplicate {
		return
	}

	r.People++
	if reason := row.Reason(); len(r.people[reason]) < maxShownPeople {
		r.people[reason] = append(r.people[reason], strings.Clone(row.Subject))
	}
}

// addMissing records the options that could make the row usable or prove its consent, so that the
// form can ask for all of them at once. It also counts whether the row has an id.
func (r *listResult) addMissing(row *listaudit.Row) {
	at := slices.IndexFunc(r.lists, func(l *checkedList) bool { return l.List == row.List })
	if at < 0 {
		return
	}

	missing := r.lists[at].missing
	if missingIn(row.Err) == lists.OptionCountry || isID(row.Subject) {
		r.lists[at].ids++
	} else if row.Subject != "" {
		r.lists[at].noIDs++
	}

	if option := missingIn(row.MissedPhone); option != "" {
		missing[option] = true
	}
	unused := errors.Join(row.Rejected, row.LeftOut)
	if option := missingIn(unused); option != "" && reasonOfRow(unused) != otherRow {
		missing[option] = true
	}

	if row.Rejected == nil {
		for _, option := range missingEvidence(&row.Row, r.permission) {
			missing[option] = true
			r.LacksProof = true
		}
	}
}

// missingEvidence returns the options that would give a row's consent the evidence that the policy
// requires. If p is nil, all evidence is required.
//
// The person's answer doesn't tell, because it also rests on the records. Anna is allowed by an
// earlier import, and that import is undone once this one has corrected it.
func missingEvidence(row *lists.Row, p *policy.Permission) (missing []lists.Option) {
	var granted *consentv1.Event
	isConfirmed := false
	for _, e := range row.Events {
		switch {
		case !row.IsCounted(e):
		case isConsent(e):
			granted = e
		case e.GetKind() == consentv1.EventKind_EVENT_KIND_CONFIRMED:
			isConfirmed = true
		case importer.IsRefusal(e):
			granted = nil // the row keeps its consent only as history
		}
	}

	// No evidence makes a consent from a pre-ticked box valid.
	if granted == nil || people.EventOf(granted).IsDenial() {
		return nil
	}

	p = cmp.Or(p, &policy.Permission{ProofRequired: true, DoubleOptIn: true, NoticeMin: 1})
	evidence := granted.GetEvidence()
	hasReference := evidence.GetReference() != "" || len(evidence.GetNoticeHash()) > 0
	isProven := evidence.GetMethod() != 0 && evidence.GetSource() != "" && hasReference

	if p.ProofRequired && !isProven {
		missing = append(missing, lists.OptionMethod)
	}
	if p.DoubleOptIn && !isConfirmed {
		missing = append(missing, lists.OptionConfirmed)
	}
	if evidence.GetNoticeVersion() < p.NoticeMin {
		missing = append(missing, lists.OptionNoticeVersion)
	}
	return missing
}
