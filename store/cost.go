package store

import (
	"cmp"
	"errors"
	"slices"

	"github.com/consentd/consentd/consent"
)

// Replicas apply one entry at a time, so everybody waits for a command that reads a long history.
// Which commands do that depends on their events, on the history, and on its summary. So the leader
// doesn't predict it. It makes a dry run of the command beside the log, and adds up the cost.

const (
	// MaxUntestedEvents is the number of events that a command may read of one id without a dry run.
	MaxUntestedEvents = 10_000
	// maxLateHistory is the length beyond which no late event is folded into a history.
	maxLateHistory = 100_000
	// removalReads is the time of removing an event, as a multiple of the time of reading it.
	removalReads = 2
)

// The cost of one event, in units of about 0.2 µs. BenchmarkLargestEntry shows the result.
const (
	costScanned    = 1
	costLoaded     = 3
	costFolded     = 6  // folding a use or a blocking event, for each name in its scope
	costConsent    = 20 // folding any other event, for each name in its scope
	costHashed     = 8  // hashing an event, because retractions name events by their hashes
	costSummarized = 25
	costChanged    = 25

	// maxCost is the budget of one command.
	maxCost = 350_000
)

// costBudget adds up the cost of a transaction. Only a dry run has a limit: the cost depends on a
// replica's summaries, and the result of an entry must not.
type costBudget struct {
	spent     int
	isLimited bool
}

func (b *costBudget) add(cost int) { b.spent += cost }

func (b *costBudget) isExceeded() bool { return b.isLimited && b.spent > maxCost }

// ErrSummaryPending is returned by Limit while a history is still being read in the background.
var ErrSummaryPending = errors.New("the long history of an id in this call is still being read")

// Cost is an estimate of the histories that a command reads.
type Cost struct {
	Events    int          // the events that it reads of the ids that aren't in Long
	Long      map[Key]bool // ids with long histories; true if the command may read them
	ReadsLong bool         // the command may read a long history, so it needs Store.Limit
}

// EstimateCost estimates what a write or an undo reads. Other commands read no history.
func (s *Store) EstimateCost(c *Command) (Cost, error) {
	load := Cost{Long: map[Key]bool{}}
	reads := map[Key]int{} // how often each history may be read
	if c.Import != nil {
		for _, key := range c.Import.Subjects {
			reads[key] = removalReads
		}
	}
	if c.Write != nil {
		s.countReads(c.Write, reads, load.Long)
	}

	err := s.withState(func(st *state) error {
		for key, times := range reads {
			// Each read may add an event, which the next read has to read too.
			length := s.lengthWithLinks(st, key)
			if times*(length+times) > MaxUntestedEvents {
				load.Long[key] = true
				load.ReadsLong = true
			} else {
				load.Events += times * length
			}
		}
		return nil
	})
	return load, err
}

// countReads adds to reads how often a write may read each history. It also enters the ids with
// long histories in long, as not read.
func (s *Store) countReads(w *WriteCommand, reads map[Key]int, long map[Key]bool) {
	var buf Buffer
	histories := &s.state.Load().histories
	for i := range w.Events {
		key, event := w.Events[i].Key, &w.Events[i].Event
		isLong := histories.length(key) >= MaxUntestedEvents
		if isLong {
			long[key] = false
		}

		switch record := s.Record(key, &buf); {
		case event.Kind == consent.Erased:
			reads[key] += removalReads
		case event.OccurredAt == 0 && !event.Undated && event.Kind.IsDenial():
			// A blocking event without a time follows all other events, and needs none of them.
		case isLong, record.HasLinks(), len(w.Events) > 1, event.Kind.ChangesLinks():
			// The record alone doesn't show whether such an event reads a history.
			reads[key]++
		case event.DependsOnHistory(record):
			reads[key]++
		}
	}
}

// lengthWithLinks returns the number of events of a subject and of the ids that it shares with.
func (s *Store) lengthWithLinks(st *state, key Key) (length int) {
	var buf Buffer
	var links storedLinks
	if s.Record(key, &buf).HasLinks() {
		links, _ = readLinks(st.ledger.db, key) // an unlink may have removed them meanwhile
	}

	for _, id := range append(links.others, link{key: key}) {
		if len(s.Record(id.key, &buf)) > 0 {
			length += st.lengthOf(id.key)
		}
	}
	return length
}

// IsDivisible reports whether the sender of a command sends it again in halves after
// consent.ErrLongHistory.
func (c *Command) IsDivisible() bool {
	if c.Import != nil && len(c.Import.Subjects) > 1 {
		return true
	}
	return c.Write != nil && c.Write.Import && len(c.Write.Events) > consent.MaxRowEvents
}

// FitToBudget makes sure that a command reads and writes a bounded number of events of long histories,
// if no other command changes these before it. It returns the command's write. If need be, blocking
// events of those ids apply from their arrival on. If that isn't enough, it returns
// consent.ErrLongHistory or ErrSummaryPending. A write of nothing but blocking events is refused only if
// it is an import, which is sent again.
func (s *Store) FitToBudget(c Command, load Cost, now consent.Time) (*WriteCommand, error) {
	err := s.dryRun(c, load, now)
	switch {
	case err == nil:
		return c.Write, nil
	case !c.Write.HasDenials(), c.IsDivisible():
		// No date can be dropped, or the halves may fit with their dates.
		return c.Write, err
	case c.Write.Import && errors.Is(err, ErrSummaryPending):
		// A list mostly repeats old opt-outs, which would look new without their dates.
		return c.Write, err
	}

	c.Write = c.Write.WithArrivalTimes(load)
	if c.Write.OnlyDenies() {
		return c.Write, nil
	}
	return c.Write, s.dryRun(c, load, now)
}

// WithArrivalTimes returns a write whose blocking events for ids with long histories need no history,
// and deny no less. They lose their dates, and so follow all other events. An invalid consent
// becomes an invalidation, and an erasure that another one follows becomes a suppression.
func (w *WriteCommand) WithArrivalTimes(load Cost) *WriteCommand {
	limited := *w
	limited.Events = slices.Clone(w.Events)

	erasedLater := map[Key]bool{}
	for i := len(limited.Events) - 1; i >= 0; i-- {
		key, event := limited.Events[i].Key, &limited.Events[i].Event
		if !load.Long[key] || !event.IsDenial() {
			continue
		}

		switch {
		case event.Kind == consent.Granted:
			*event = consent.Event{
				Kind: consent.Invalidated, Scope: event.Scope, Evidence: event.Evidence,
			}
		case event.Kind == consent.Erased && erasedLater[key]:
			event.Kind = consent.Suppressed
		case event.Kind == consent.Erased:
			erasedLater[key] = true
		}
		event.OccurredAt = 0
		event.Undated = false
	}
	return &limited
}

// dryRun runs the part of a command that concerns long histories, without changing anything. It
// returns consent.ErrLongHistory if that exceeds the budget.
func (s *Store) dryRun(c Command, load Cost, now consent.Time) error {
	txn, _, err := s.beginPreview(now)
	if err != nil {
		return err
	}
	defer txn.endPreview()
	txn.budget.isLimited = true
	txn.rules = c.Rules

	if c.Import != nil {
		txn.applyImport(c.Import)
	} else {
		txn.writeLongHistories(*c.Write, load)
	}

	// A commit would cost this too.
	txn.mergeLinkedRecords()
	for _, subject := range txn.subjects {
		_ = txn.charge(costChanged * len(subject.changes))
	}
	return txn.err
}

// writeLongHistories writes the events that may read long histories, and the links, which may
// connect other ids with these.
func (txn *entryTxn) writeLongHistories(w WriteCommand, load Cost) {
	for i := range w.Events {
		if w.Events[i].Event.MayAllow() && txn.state.histories.isFull(w.Events[i].Key) {
			txn.fail(consent.ErrLongHistory)
		}
	}

	w.Events = slices.DeleteFunc(slices.Clone(w.Events), func(keyed KeyedEvent) bool {
		return !load.Long[keyed.Key] && keyed.Event.Kind != consent.Linked
	})
	txn.collectRetractions(&w)
	_, _ = txn.write(&w) // the state machine will report the same refusal
}

// lengthOf returns the number of a subject's events, or at least MaxUntestedEvents if there are more.
func (st *state) lengthOf(key Key) int {
	if cached := st.histories.length(key); cached >= countedFrom {
		return cached
	}

	// The reader's error is ignored, because the state machine reports a fault of the ledger.
	events := eventReader{reader: st.ledger.db}
	length := events.countEvents(key, MaxUntestedEvents)
	if length >= countedFrom {
		st.histories.setLength(key, historyLength{events: length})
	}
	return length
}

// foldCost returns the cost of folding a history.
func foldCost(history []storedEvent) int {
	var folding, hashing int
	for i := range history {
		event := history[i].event
		perName := costFolded
		if event.Kind == consent.Retracted {
			hashing = costHashed * len(history)
		} else if event.Kind != consent.Used && !event.IsDenial() {
			perName = costConsent
		}

		scope := &event.Scope
		names := len(scope.Permissions) + len(scope.Purposes) + len(scope.Channels)
		folding += perName * cmp.Or(names, 1)
	}
	return folding + hashing
}
