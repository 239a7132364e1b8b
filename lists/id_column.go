package lists

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/consent/subjectid"
	"github.com/consentd/consentd/internal/table"
	"github.com/consentd/consentd/internal/table/idcell"
	"github.com/consentd/consentd/internal/table/rowerr"
)

// Records looks up ids for [Reader.ConfirmColumn], for one tenant and permission. A method returns
// [errors.ErrUnsupported] if the server or the caller's role doesn't allow it.
type Records interface {
	// Count returns how many of up to 1,000 ids have a record.
	Count(ctx context.Context, ids []string) (int, error)
	// Check returns the decision reason for each id, or 0 for an invalid id.
	Check(ctx context.Context, ids []string) ([]consent.Reason, error)
}

// ColumnUse describes how a list's ids will be used.
type ColumnUse struct {
	Permission string
	// IsLasting is set if events will be recorded for the ids. A wrong column is then harmful
	// even if it changes no current decision.
	IsLasting bool
	// Warner, if set, lets a caller warn and continue when the stored records can't confirm a
	// guessed id column. Callers without a Warner fail closed instead.
	Warner GuessWarner
}

// GuessWarner shows warnings about guessed id columns to the user.
type GuessWarner interface {
	// WarnGuess warns that column was chosen as the file's id column. others lists the remaining
	// candidates.
	WarnGuess(file, column string, others []string)
}

// ConfirmColumn checks a guessed id column against the other candidate columns. If the guess is
// ambiguous, it returns a *FileError that wraps a *RowError with the candidates. See README.md for
// the rule.
//
// Call ConfirmColumn before reading the first row. It scans a list only if more than one column
// could hold the ids, and stops once the result is certain.
func (r *Reader) ConfirmColumn(ctx context.Context, records Records, use ColumnUse) error {
	lookup := &recordLookup{records: records, unknownIDs: map[string]struct{}{}}
	var surveys []*columnSurvey

	for _, f := range r.files {
		guess, err := f.findGuess(use)
		if err != nil {
			return f.wrapError(err)
		}
		if len(guess.rivals) == 0 {
			continue
		}

		// Files that are parts of one table are evaluated together.
		at := slices.IndexFunc(surveys, func(s *columnSurvey) bool {
			return s.guess.column == guess.column && slices.Equal(s.file.Header, f.Header)
		})
		if at < 0 {
			at = len(surveys)
			surveys = append(surveys, &columnSurvey{lookup: lookup, use: use, file: f, guess: guess})
		}

		if err := surveys[at].addFile(ctx, f, guess.rivals); err != nil {
			return err
		}
	}

	for _, s := range surveys {
		if err := s.verdict(use.Warner != nil); err != nil {
			return s.file.wrapError(err)
		}
	}
	for _, s := range surveys {
		if others := s.plausibleRivals(); use.Warner != nil && len(others) > 0 {
			use.Warner.WarnGuess(s.file.FullName(), s.file.candidateName(s.guess.column), others)
		}
	}
	return nil
}

const (
	lookupSize    = 1000    // ids per Records.Count call
	maxUnknownIDs = 100_000 // capacity of the negative cache
)

// recordLookup wraps Records, and falls back to Check if Count is unsupported.
type recordLookup struct {
	records     Records
	cannotCount bool
	cannotCheck bool
	// unknownIDs caches the ids that have no relevant record. Most columns repeat a few values, so
	// this saves lookups.
	unknownIDs map[string]struct{}
}

// count returns how many of the ids have a record. If Records.Count is unsupported, it falls back
// to checks, which detect only records that affect a decision.
func (l *recordLookup) count(ctx context.Context, ids []string) (int, error) {
	if !l.cannotCount {
		known, err := l.records.Count(ctx, ids)
		if !errors.Is(err, errors.ErrUnsupported) {
			return known, err
		}
		l.cannotCount = true
	}

	answers, err := l.check(ctx, ids)
	return len(slices.DeleteFunc(answers, func(a idAnswer) bool { return !a.isByRecord })), err
}

// idAnswer is the check result for an id.
type idAnswer struct {
	isAllowed  bool
	isByRecord bool // a stored record determined the decision's reason
}

// check returns the check result for each id, or nil if Records.Check is unsupported.
func (l *recordLookup) check(ctx context.Context, ids []string) ([]idAnswer, error) {
	if l.cannotCheck {
		return nil, nil
	}
	reasons, err := l.records.Check(ctx, append(slices.Clip(ids), "stranger-"+rand.Text()))
	if errors.Is(err, errors.ErrUnsupported) {
		l.cannotCheck = true
		return nil, nil
	}
	if err != nil {
		return nil, err
	}

	stranger := reasons[len(ids)]
	answers := make([]idAnswer, len(ids))
	for i, reason := range reasons[:len(ids)] {
		answers[i] = idAnswer{reason.Allows(), reason != 0 && reason != stranger}
	}
	return answers, nil
}

func (l *recordLookup) addUnknownID(id string) {
	if len(l.unknownIDs) < maxUnknownIDs {
		l.unknownIDs[strings.Clone(id)] = struct{}{}
	}
}

// columnSurvey collects the evidence for and against a table's guessed id column.
type columnSurvey struct {
	lookup *recordLookup
	use    ColumnUse
	file   *file // the table's first part
	guess  idGuess
	rivals []*rivalEvidence

	pending      []string // guessed ids queued for lookup
	asked, known int      // numbers of guessed ids looked up, and found
	decides      bool     // a guessed id has a record that affects its decision
	hasOptOuts   bool     // the list contains opt-outs
}

// rivalEvidence holds the lookup results for an alternative id column.
type rivalEvidence struct {
	idCandidate
	ids      []string // queued for lookup
	subjects []string // for each of ids, the guessed column's value in the same row

	hasRecords bool
	// contradicts is set if using this column would change the outcome for any row.
	contradicts bool
}

// addFile surveys a file's rows, and stops early once the verdict is certain.
func (s *columnSurvey) addFile(ctx context.Context, f *file, rivals []idCandidate) error {
	for _, r := range rivals {
		if f == s.file || !s.hasRival(r) {
			s.rivals = append(s.rivals, &rivalEvidence{idCandidate: r})
		}
	}
	s.addHeader(f)

	var failed error
	err := f.eachRow(func(row Row) bool {
		s.hasOptOuts = s.hasOptOuts || slices.ContainsFunc(row.Events, isDenial)
		if row.Fields != nil && row.Subject != "" {
			failed = s.addRow(ctx, &row, f.options.Country)
		}
		return failed == nil && !s.isSettled()
	})
	if err != nil {
		return f.wrapError(err)
	}
	if failed != nil {
		return failed
	}
	return s.lookUp(ctx, 1)
}

func (s *columnSurvey) hasRival(r idCandidate) bool {
	return slices.ContainsFunc(s.rivals, func(e *rivalEvidence) bool { return e.idCandidate == r })
}

// addHeader queues the header cells that contain digits, because the header may be a data row.
func (s *columnSurvey) addHeader(f *file) {
	for _, r := range s.rivals {
		if f.NoHeader || int(r.column) >= len(f.Head) {
			continue
		}
		if cell := r.column.Cell(f.Head); table.ShapeOf(cell).HasDigit {
			s.addCell(r, cell, "", "")
		}
	}
}

// addRow queues a row's ids for lookup, and flushes any queue that is full.
func (s *columnSurvey) addRow(ctx context.Context, row *Row, country string) error {
	subject := subjectid.Restored(row.Subject)
	isUnusable := idcell.CheckSubject(subject) != nil || errors.Is(row.Err, idcell.ErrDamagedID)
	if isUnusable {
		return nil
	}
	if s.known == 0 {
		s.pending = append(s.pending, subject)
	}

	for _, r := range s.rivals {
		if s.matters(r) && !r.contradicts {
			s.addCell(r, r.column.Cell(row.Fields), subject, country)
		}
	}
	return s.lookUp(ctx, lookupSize)
}

func (s *columnSurvey) addCell(r *rivalEvidence, cell, subject, country string) {
	if _, isUnknown := s.lookup.unknownIDs[cell]; isUnknown {
		return
	}
	for _, id := range r.idCandidate.ids(cell, country) {
		if _, isUnknown := s.lookup.unknownIDs[id]; !isUnknown && id != subject {
			r.ids = append(r.ids, id)
			r.subjects = append(r.subjects, subject)
		}
	}
}

// lookUp looks up the queued ids. It skips queues that are shorter than the given minimum.
func (s *columnSurvey) lookUp(ctx context.Context, fewest int) error {
	if len(s.pending) >= fewest {
		if err := s.lookUpGuess(ctx); err != nil {
			return err
		}
	}

	for _, r := range s.rivals {
		for len(r.ids) >= fewest && s.matters(r) {
			n := min(len(r.ids), lookupSize)
			if err := s.lookUpRival(ctx, r, r.ids[:n], r.subjects[:n]); err != nil {
				return err
			}
			r.ids = slices.Delete(r.ids, 0, n)
			r.subjects = slices.Delete(r.subjects, 0, n)
		}
	}
	return nil
}

func (s *columnSurvey) lookUpGuess(ctx context.Context) error {
	known, err := s.lookup.count(ctx, s.pending)
	s.asked += len(s.pending)
	s.known += known
	s.pending = s.pending[:0]
	return err
}

// lookUpRival checks a batch of ids from a candidate column, and compares the decisions with those
// for the guessed ids in the same rows.
func (s *columnSurvey) lookUpRival(
	ctx context.Context, r *rivalEvidence, ids, subjects []string,
) error {
	known, err := s.lookup.count(ctx, ids)
	if err != nil {
		return err
	}
	if known == 0 {
		for _, id := range ids {
			s.lookup.addUnknownID(id)
		}
		return nil
	}
	r.hasRecords = true

	answers, err := s.lookup.check(ctx, slices.Concat(ids, subjects))
	if err != nil {
		return err
	}
	if answers == nil {
		r.contradicts = true // the decisions can't be compared, so assume that they differ
		return nil
	}

	for i, id := range ids {
		other, guessed := answers[i], answers[len(ids)+i]
		s.decides = s.decides || guessed.isByRecord

		// If the ids will be written to, an ALLOW for the other column's id is a
		// conflict: that id would stay allowed after an opt-out under the guessed id.
		keepsConsent := s.use.IsLasting && other.isAllowed
		isHeader := subjects[i] == ""
		switch {
		case !other.isByRecord:
			s.lookup.addUnknownID(id)
		case other.isAllowed != guessed.isAllowed, keepsConsent, isHeader:
			r.contradicts = true
		}
	}
	return nil
}

// matters reports whether candidate r can still cause the guessed column to be rejected.
func (s *columnSurvey) matters(r *rivalEvidence) bool { return r.isPeer || s.known == 0 }

// isSettled reports whether further rows can't change the verdict.
func (s *columnSurvey) isSettled() bool {
	isRefuted := slices.ContainsFunc(s.rivals, func(r *rivalEvidence) bool {
		return r.isPeer && r.contradicts
	})
	return isRefuted || !slices.ContainsFunc(s.rivals, s.matters)
}

// rejectsGuess reports whether r, another column that may hold the ids, casts enough doubt on the
// guessed id column that the guess must not be used.
func (s *columnSurvey) rejectsGuess(r *rivalEvidence, canWarn bool) bool {
	switch {
	case !s.matters(r):
		return false
	case r.contradicts:
		return true
	case !s.use.IsLasting:
		// Both columns yield the same decisions, so either one works for a one-time check.
		return false
	case r.hasRecords && s.known == 0:
		return true
	case canWarn && r.isPlausible && s.known == 0 && s.mayMissObjectors():
		return true
	case canWarn && r.isPlausible && !r.hasRecords && !s.guess.isBare:
		// None of the other column's values has a record, so a warning is enough. The exception is
		// a guessed column with a generic name such as "id", which often holds row numbers.
		return false
	}

	// A generic "id" column may hold row numbers, which match a few records by chance. Require
	// records for most of its ids.
	isSupported := s.known > 0 && (!s.guess.isBare || 2*s.known > s.asked)
	isConfirmed := isSupported && (!r.hasRecords || s.decides)

	// A wrong guess is tolerable if it only records consents under another id of the same person.
	mayHarm := s.hasOptOuts || s.guess.isBare || r.isFields
	return r.needsEvidence && !isConfirmed && mayHarm
}

// mayMissObjectors reports whether the list has opt-outs from a permission that sends no messages.
// An application may check such a permission under any id, so a wrong guess loses all of them.
func (s *columnSurvey) mayMissObjectors() bool {
	return s.hasOptOuts && !s.file.options.topic().isMailing()
}

// plausibleRivals returns the names of the other likely id columns. It returns nil if any guessed
// id has a record. If no lookup was possible, nothing has ruled out any candidate.
func (s *columnSurvey) plausibleRivals() (names []string) {
	if s.known != 0 {
		return nil
	}

	isUnchecked := s.lookup.cannotCount && s.lookup.cannotCheck
	for _, r := range s.rivals {
		name := s.file.candidateName(r.column)
		mayHoldIDs := r.isPlausible || isUnchecked
		if mayHoldIDs && !slices.Contains(names, name) {
			names = append(names, name)
		}
	}
	return names
}

// verdict returns an error that lists the candidate columns if the guess is ambiguous.
func (s *columnSurvey) verdict(canWarn bool) error {
	f := s.file
	names := []string{f.candidateName(s.guess.column)}
	cause := "existing records don't identify the right one"

	for _, r := range s.rivals {
		switch {
		case !s.rejectsGuess(r, canWarn):
			continue
		case r.isFields:
			return rowerr.Needs(OptionSeparator, rowerr.SeveralSubjects,
				"the ids appear to contain several fields, such as an id and a rating")
		case f.options.Column != "":
			return rowerr.Needs(OptionNoHeader, rowerr.SeveralSubjects, "ambiguous column %s: it "+
				"may be a position or a name in the first row", rowerr.Quote(f.options.Column))
		}

		name := f.candidateName(r.column)
		names = append(names, name)
		if r.hasRecords {
			cause = "records exist for ids in " + rowerr.Quote(name)
		}
	}

	if len(names) == 1 {
		return nil
	}
	return rowerr.NeedsColumn(names, fmt.Sprintf("ambiguous id column: the candidates are %s, and %s",
		rowerr.QuoteAll(names), cause))
}

// candidateName returns the name by which Options.Column selects a column.
func (f *file) candidateName(c column) string {
	if f.NoHeader {
		return table.PositionName(c)
	}
	return strings.TrimSpace(f.Header[c])
}
