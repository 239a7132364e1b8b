// Package listaudit checks whether each person on a mailing list may still be contacted, and
// suggests a remedy for each denial.
package listaudit

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/consentd/consentd/client"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/lists"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"golang.org/x/sync/errgroup"
)

const (
	chunkRows         = 1_000
	chunks            = 2   // chunks checked concurrently
	maxSupposedEvents = 100 // the server's limit per call
	maxAliases        = 7   // the server's limit per check
)

// Options configure an Auditor.
type Options struct {
	Permission   string // required
	SimilarGoods bool   // the advertised products are similar to past purchases
	RecordsOnly  bool   // ignore the events in the list
	Detailed     bool   // fetch each row's failed conditions, which NewWriter needs
	// OldOptOuts declares that the list repeats earlier imports. A replayed or retracted opt-out
	// then has no effect, as in an import. Otherwise it denies, because it may be new.
	OldOptOuts bool
	// EveryRow disables duplicate detection, for tables with many rows per person. A Summary then
	// counts rows instead of people, and NewAllowedWriter keeps every allowed row.
	EveryRow bool
	// DatesIn is the time zone for Reason.Months, which also requires Detailed. If it is nil,
	// months aren't counted.
	DatesIn *time.Location
}

// Auditor checks every row of a list, and reports the results in list order.
type Auditor struct {
	o      Options
	server *client.Client
	list   *lists.Reader
	groups *lists.SubjectGroups // rows grouped by subject; nil with RecordsOnly
	people personIndex          // nil without alias columns
	known  knownExplanations
}

// New returns an auditor. It reads the whole list to group the rows by person, unless RecordsOnly
// is set and the list has no alias columns.
func New(server *client.Client, list *lists.Reader, o Options) (*Auditor, error) {
	a := &Auditor{
		o:      o,
		server: server,
		list:   list,
		known: knownExplanations{
			detailed: o.Detailed,
			samples:  map[answer]*consentv1.Explanation{},
		},
	}

	if o.OldOptOuts {
		list.EndOwnConsents(func(uint64) bool { return true })
	}

	var err error
	if list.HasFurtherColumns() {
		if a.people, err = readPeople(list); err != nil {
			return nil, err
		}
	}
	if o.RecordsOnly {
		return a, nil
	}
	a.groups, err = list.GroupBySubject()
	return a, err
}

// Row is a list row and its consent decision.
type Row struct {
	lists.Row
	Answer   *consentv1.Explanation // nil for a rejected row
	Rejected error                  // why the row was rejected

	checked client.Result      // check result, ignoring the list's events
	events  []*consentv1.Event // the person's events in the list
	aliases []string           // the aliases to check
	month   time.Time          // see deniedIn
}

// IsAllowed reports whether the row's subject may be contacted.
func (r *Row) IsAllowed() bool {
	return r.Rejected == nil &&
		r.Answer.GetAnswer().GetDecision() == consentv1.Decision_DECISION_ALLOW
}

// IsDeniedByList reports whether the records allow the row's subject, but the list's events don't.
func (r *Row) IsDeniedByList() bool {
	return r.Rejected == nil && r.checked.Allowed && !r.IsAllowed()
}

// Remedy returns the remedy for the condition that caused a denial.
func (r *Row) Remedy() consentv1.Remedy { return r.decided().GetRemedy() }

// deniedIn returns the first day of the month of the blocking event that caused a denial. It is
// zero if that event is undated, or if there is none, as with an expired consent.
func deniedIn(x *consentv1.Explanation, zone *time.Location) (month time.Time) {
	// The events are sorted oldest first, so the newest blocking event with a date wins.
	for _, decidedBy := range x.GetDecidedBy() {
		ev := decidedBy.GetEvent()
		if zone != nil && !ev.GetUndated() && event.Kind(ev.GetKind()).IsDenial() {
			at := ev.GetOccurredAt().AsTime().In(zone)
			// Use noon, because a DST transition may skip midnight.
			month = time.Date(at.Year(), at.Month(), 1, 12, 0, 0, 0, zone)
		}
	}
	return month
}

// decided returns the condition that caused a denial, or nil.
func (r *Row) decided() *consentv1.FailedCondition {
	for _, failed := range r.Answer.GetFailed() {
		if failed.GetReason() == r.Answer.GetAnswer().GetReason() {
			return failed
		}
	}
	return nil
}

// chunk is a batch of rows. Their decisions are valid once ready is closed.
type chunk struct {
	rows        []*Row
	ready       chan struct{}
	done, total int64
}

// Run checks all rows, and calls visit for each in list order, passing the reader's progress. Rows
// are read in one goroutine, checked in several, and visited in another.
func (a *Auditor) Run(ctx context.Context, visit func(row *Row, done, total int64) error) error {
	group, ctx := errgroup.WithContext(ctx)
	queue := make(chan *chunk, chunks)
	group.Go(func() error {
		defer close(queue)
		return a.decideChunks(ctx, queue)
	})
	group.Go(func() error { return visitChunks(ctx, queue, visit) })
	return group.Wait()
}

// decideChunks reads the list, and checks several chunks concurrently. Each chunk is queued before
// it is checked, to preserve list order.
func (a *Auditor) decideChunks(ctx context.Context, queue chan<- *chunk) error {
	deciders, ctx := errgroup.WithContext(ctx)
	deciders.SetLimit(chunks)

	for ctx.Err() == nil {
		next, err := a.read()
		if err != nil {
			return errors.Join(err, deciders.Wait())
		}
		if len(next.rows) == 0 {
			break
		}

		select {
		case queue <- next:
		case <-ctx.Done():
		}
		deciders.Go(func() error {
			defer close(next.ready)
			return a.decide(ctx, next.rows)
		})
	}
	return deciders.Wait()
}

// visitChunks waits for each queued chunk to be checked, and visits its rows.
func visitChunks(
	ctx context.Context, queue <-chan *chunk, visit func(row *Row, done, total int64) error,
) error {
	for next := range queue {
		select {
		case <-next.ready:
		case <-ctx.Done():
			return ctx.Err()
		}

		for _, row := range next.rows {
			if err := visit(row, next.done, next.total); err != nil {
				return err
			}
		}
	}
	return nil
}

// read returns the next rows, or none at the end of the list.
func (a *Auditor) read() (*chunk, error) {
	c := &chunk{ready: make(chan struct{})}
	for len(c.rows) < chunkRows {
		next, err := a.list.Next()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return nil, err
		}

		row := &Row{Row: next, Rejected: next.Err}
		row.Duplicate = row.Duplicate && !a.o.EveryRow
		if a.groups != nil {
			row.events, row.Rejected = a.groups.Events(next)
		}
		if len(row.events) > maxSupposedEvents && row.Rejected == nil {
			// Reject the row instead of truncating its events, which could drop a withdrawal.
			row.Rejected = fmt.Errorf("too many events for this id (%d, limit %d): "+
				"import the list first", len(row.events), maxSupposedEvents)
		}
		c.rows = append(c.rows, row)
	}

	c.done, c.total = a.list.Progress()
	return c, nil
}

// Summary tallies the rows of a list. Each row counts once, under the first outcome that applies:
// rejected, duplicate, and then allowed or denied.
type Summary struct {
	Rows       int            `json:"rows"`
	Allowed    int            `json:"allowed"`
	Denied     int            `json:"denied"`
	ByReason   map[string]int `json:"by_reason"` // allowed and denied rows by reason
	Rejected   int            `json:"rejected"`
	Duplicates int            `json:"duplicates"`

	// Reasons describe the keys of ByReason.
	Reasons map[string]Reason `json:"-"`
}

// Reason describes the rows that share a decision reason. Remedy and Advice apply only to denials.
type Reason struct {
	Number  consentv1.Reason
	Allowed bool
	Remedy  consentv1.Remedy
	Advice  string
	// Months counts the denied people by the month of their blocking event. It excludes people for
	// whom the audited list itself supplies events.
	Months map[time.Time]int
}

// Add counts a row.
func (s *Summary) Add(row *Row) {
	s.Rows++
	allowed := row.IsAllowed()
	switch {
	case row.Rejected != nil:
		s.Rejected++
		return
	case row.Duplicate:
		s.Duplicates++
		return
	case allowed:
		s.Allowed++
	default:
		s.Denied++
	}

	name := row.Reason()
	if s.ByReason == nil {
		s.ByReason = map[string]int{}
	}
	if s.Reasons == nil {
		s.Reasons = map[string]Reason{}
	}

	s.ByReason[name]++
	if _, known := s.Reasons[name]; !known {
		s.Reasons[name] = Reason{
			Number:  row.Answer.GetAnswer().GetReason(),
			Allowed: allowed,
			Remedy:  row.Remedy(),
			Advice:  row.decided().GetAdvice(),
			Months:  map[time.Time]int{},
		}
	}
	if !allowed && !row.month.IsZero() {
		s.Reasons[name].Months[row.month]++
	}
}

// Reason returns the row's decision reason, such as NO_CONSENT.
func (r *Row) Reason() string {
	return strings.TrimPrefix(r.Answer.GetAnswer().GetReason().String(), "REASON_")
}

// MissingProof returns the evidence options that aren't set in o, and whose absence caused denials.
// Most exports lack this evidence, so the user has to supply it.
func (s *Summary) MissingProof(o lists.Options) (missing []lists.Option) {
	if o.DenialsOnly || o.SubjectsOnly || o.IsBought() {
		return nil
	}

	for _, proof := range []struct {
		option  lists.Option
		isGiven bool
		reason  consentv1.Reason
	}{
		{lists.OptionNoticeVersion, o.NoticeVersion != 0, consentv1.Reason_REASON_NOTICE_OUTDATED},
		{lists.OptionMethod, o.Method != 0, consentv1.Reason_REASON_UNPROVEN},
		{lists.OptionConfirmed, o.Confirmed, consentv1.Reason_REASON_UNCONFIRMED},
	} {
		for _, seen := range s.Reasons {
			if seen.Number == proof.reason && !proof.isGiven {
				missing = append(missing, proof.option)
			}
		}
	}
	return missing
}
