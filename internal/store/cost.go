package store

import (
	"cmp"
	"errors"
	"slices"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
)

// Replicas apply one entry at a time, so a command that reads a long history delays all other
// writes. What a command reads depends on its events, the history and its summary. Rather than
// predict that, the leader dry-runs the command outside the log and measures its cost.

const (
	// MaxUntestedEvents is the maximum number of events per id that a command may read without a
	// dry run.
	MaxUntestedEvents = 10_000
	// maxFoldsWithoutDryRun limits the total number of events that a write may fold per id without
	// a dry run, summed over all passes through the history.
	maxFoldsWithoutDryRun = 10 * MaxUntestedEvents
	// maxLateHistory is the maximum length of a history that is refolded for a late event.
	maxLateHistory = 100_000
	// removalReads is the cost of removing an event, relative to reading it.
	removalReads = 2
)

// Per-event costs, in units of about 0.2 µs. BenchmarkLargestEntry measures the resulting apply
// time.
const (
	costScanned    = 1
	costLoaded     = 3
	costFolded     = 6  // folding a Used or blocking event, per name in its scope
	costConsent    = 20 // folding any other event, per name in its scope
	costHashed     = 8  // computing an event's id, to match it against retractions
	costSummarized = 25
	costChanged    = 25

	// maxHistoryCost is the cost of loading and folding a history from which dry runs remember it
	// as too long. An import fills a history until the next row doesn't fit, so maxCost is larger
	// by the cost of a row.
	maxHistoryCost = 350_000
	// maxCost is the budget of one command.
	maxCost = maxHistoryCost + 40*costChanged
	// maxRefolded is a command's separate budget for the steps that its retractions refold. The
	// first fold of a long history may use up maxCost.
	maxRefolded = 200_000
)

// costBudget accumulates a transaction's cost. Only dry runs enforce a limit, because the cost
// depends on replica-local summaries, whereas an entry's result must be deterministic.
type costBudget struct {
	spent     int
	refolded  int
	isLimited bool
}

func (b *costBudget) add(cost int) { b.spent += cost }

func (b *costBudget) isExceeded() bool {
	return b.isLimited && (b.spent > maxCost || b.refolded > maxRefolded)
}

// errSummaryPending is returned by FitToBudget while a history is being summarized in the
// background.
var errSummaryPending = errors.New("the server is still indexing an id's long history")

// Cost estimates how much history a command reads.
type Cost struct {
	Events    int          // number of events read for ids that aren't in Long
	Long      map[Key]bool // ids with long histories; true if the command may read them
	ReadsLong bool         // the command may read a long history, so it needs Store.FitToBudget

	// Reach is the greatest length to which the write extends a history that isn't long yet. Only
	// ids with many events in the write count. Its cost jumps if other commands first extend that
	// history to MaxUntestedEvents, where batches end: see isBackfill.
	Reach int

	// keepsDate holds the positions of backdated events that WithArrivalTimes leaves unchanged,
	// because their id's own history is short. The id may still be in Long because of its links or
	// its other events in the write.
	keepsDate map[int]bool
}

// EstimateCost estimates what a write or an undo reads. Other commands read no history.
func (s *Store) EstimateCost(command *Command) (Cost, error) {
	cost := Cost{Long: map[Key]bool{}, keepsDate: map[int]bool{}}
	reads := map[Key]int{} // maximum number of reads per history
	if command.Import != nil {
		for _, key := range command.Import.Subjects {
			reads[key] = removalReads
		}
	}
	var old map[Key][]int
	if command.Write != nil {
		s.countReads(command.Write, reads, cost.Long)
		old = command.Write.batchableEvents(s.Head().Now, command.Rules)
	}

	err := s.withState(func(st *state) error {
		for key, times := range reads {
			own, length := s.lengthWithLinks(st, key, times)
			if times > maxUnbatchedEvents && own < MaxUntestedEvents {
				cost.Reach = max(cost.Reach, own+times)
			}

			isLong := readsNeedDryRun(length, times)
			if command.Write != nil {
				isLong, times = cost.addOldEvents(old[key], own, length, times)
			}

			if isLong {
				cost.Long[key] = true
				cost.ReadsLong = true
			} else {
				cost.Events += times * length
			}
		}
		return nil
	})
	return cost, err
}

// addOldEvents adjusts an id's estimate for its backdated events at the given positions. It takes
// the two lengths from lengthWithLinks and the read count from countReads. It returns whether the
// id needs a dry run, and the adjusted read count.
func (c *Cost) addOldEvents(positions []int, own, length, times int) (isLong bool, reads int) {
	separate := max(times-len(positions), 0)
	isLong = length >= MaxUntestedEvents || separate*(length+separate) > maxFoldsWithoutDryRun
	if isLong && own < MaxUntestedEvents {
		for _, position := range positions {
			c.keepsDate[position] = true
		}
	}

	// Many backdated events share a single fold: see fold_batch.go.
	if len(positions) > maxUnbatchedEvents {
		return isLong, separate + 1
	}
	return isLong, times
}

// readsNeedDryRun reports whether reading a history the given number of times requires a dry run.
// Each read may add an event, which lengthens the next read.
func readsNeedDryRun(length, times int) bool { return times*(length+times) > MaxUntestedEvents }

// countReads adds the number of times that a write may read each history to the reads map. It also
// inserts ids with long histories into the long map, with the value false.
func (s *Store) countReads(write *WriteCommand, reads map[Key]int, long map[Key]bool) {
	var buf Buffer
	histories := &s.state.Load().histories
	for i := range write.Events {
		key, ev := write.Events[i].Key, &write.Events[i].Event
		isLong := histories.length(key) >= MaxUntestedEvents
		if isLong {
			long[key] = false
		}

		switch record := s.Record(key, &buf); {
		case ev.Kind == event.Erased:
			// Charge for removing the history's events.
			reads[key] += removalReads
		case ev.OccurredAt == 0 && !ev.Undated && ev.Kind.IsDenial():
			// A blocking event without a timestamp sorts last, so no history is read. This case
			// excludes Undated events, which may replay an earlier import, and invalid consents,
			// which satisfy Event.IsDenial but not Kind.IsDenial.
		case isLong, record.HasLinks(), len(write.Events) > 1, ev.Kind.ChangesLinks():
			// Assume that the event reads a history, because the record can't rule it out. The
			// histories of all linked ids may be read, and an earlier event in the write may change
			// the record. For a long history, the dry run measures the actual cost.
			reads[key]++
		case rules.DependsOnHistory(ev, record):
			reads[key]++
		}
	}
}

// lengthWithLinks returns a subject's own event count, and the total including currently and
// formerly linked ids. The times argument is the command's number of history reads.
func (s *Store) lengthWithLinks(st *state, key Key, times int) (own, withLinks int) {
	// An id without a record has no events to count.
	var buf Buffer
	record := s.Record(key, &buf)
	if len(record) == 0 {
		return 0, 0
	}

	var links storedLinks
	if record.HasLinks() {
		links, _ = readLinks(st.ledger.db, key) // may be missing after a concurrent unlink
	}

	// A cached length may miss an entry applied during the count, so recount for a batch.
	own = st.lengthOf(key)
	if times > maxUnbatchedEvents && own >= countedFrom && own < MaxUntestedEvents {
		own = st.latestEvents().countEvents(key, MaxUntestedEvents)
	}

	withLinks = own
	for _, other := range links.others {
		withLinks += st.lengthOf(other.Key)
	}
	return own, withLinks
}

// latestEvents returns a reader of the live ledger, without snapshot isolation.
func (st *state) latestEvents() *eventReader { return &eventReader{reader: st.ledger.db} }

// IsDivisible reports whether the sender splits the command in half and retries after
// consent.ErrLongHistory.
func (c *Command) IsDivisible() bool {
	// An undo can be divided by subjects, and an import by rows. An import of up to MaxRowEvents
	// events may be a single row, which is never split. Other writes are all or nothing.
	if c.Import != nil && len(c.Import.Subjects) > 1 {
		return true
	}
	return c.Write != nil && c.Write.Import && len(c.Write.Events) > backend.MaxRowEvents
}

// FitToBudget bounds the work that a command does on long histories, assuming that no other command
// changes them first, and returns the write to propose. If the command exceeds the budget, blocking
// events for those histories are dated at their arrival. If that isn't enough, it returns
// consent.ErrLongHistory or errSummaryPending. A write with only blocking events is rejected only
// if it is an import, which is retried.
func (s *Store) FitToBudget(command Command, cost Cost, now consent.Time) (*WriteCommand, error) {
	err := s.dryRun(command, cost, now)
	switch {
	case err == nil:
		return command.Write, nil
	case !command.Write.HasDenials():
		// The only way to reduce the cost is to drop the timestamps of blocking events.
		return command.Write, err
	case command.IsDivisible():
		// Let the sender split the command: each half may fit the budget without dropping
		// timestamps.
		return command.Write, err
	case command.Write.Import && errors.Is(err, errSummaryPending):
		// Let the import retry once the summary is built. Imports usually replay old opt-outs,
		// which would look new if their timestamps were dropped.
		return command.Write, err
	}

	// Date the blocking events at their arrival. A write with only blocking events is then always
	// accepted, but a mixed write may still exceed the budget.
	command.Write = command.Write.WithArrivalTimes(cost)
	if command.Write.OnlyDenies() {
		return command.Write, nil
	}
	return command.Write, s.dryRun(command, cost, now)
}

// WithArrivalTimes returns a copy of the write whose blocking events can be applied without reading
// long histories, and deny at least as much. For ids with such a history, it clears those events'
// timestamps so that they sort last, turns invalid consents into invalidations, and turns all but
// the last erasure into suppressions.
func (w *WriteCommand) WithArrivalTimes(cost Cost) *WriteCommand {
	limited := *w
	limited.Events = slices.Clone(w.Events)

	// Iterate backward to see each id's last erasure first.
	erasedLater := map[Key]bool{}
	for i := len(limited.Events) - 1; i >= 0; i-- {
		key, ev := limited.Events[i].Key, &limited.Events[i].Event
		if !cost.Long[key] || !ev.IsDenial() || cost.keepsDate[i] {
			continue
		}

		switch {
		case ev.Kind == event.Granted:
			// This is an invalid consent. Replace it with an invalidation, which needs no history.
			*ev = event.Event{
				Kind:     event.Invalidated,
				Scope:    ev.Scope,
				Evidence: ev.Evidence,
			}
		case ev.Kind == event.Erased && erasedLater[key]:
			// Each erasure would read the history, and the last one subsumes the others.
			ev.Kind = event.Suppressed
		case ev.Kind == event.Erased:
			erasedLater[key] = true
		}
		ev.OccurredAt = 0
		ev.Undated = false
	}
	return &limited
}

// dryRun runs the part of a command that concerns long histories, without changing anything. It
// returns consent.ErrLongHistory if that exceeds the budget.
func (s *Store) dryRun(command Command, cost Cost, now consent.Time) error {
	txn, err := s.beginDryRun(now, command.Rules)
	if err != nil {
		return err
	}
	defer txn.endPreview()

	// Only undo and write commands read histories.
	if command.Import != nil {
		applyImport(txn, command.Import)
	} else {
		writeLongHistories(txn, *command.Write, cost)
	}

	// Include the cost of a commit, which merges the records of linked ids and writes each change.
	mergeLinkedRecords(txn)
	for _, subject := range txn.subjects {
		_ = txn.charge(costChanged * len(subject.changes)) // the error is stored in txn.err
	}
	return txn.err
}

// writeLongHistories dry-runs the potentially expensive events of a write: those that may read long
// histories, and links, which may connect other ids to such histories.
func writeLongHistories(txn *entryTxn, write WriteCommand, cost Cost) {
	// Once a summary fills the whole cache, reject events that may grant a permission, so that the
	// summary stops growing. Accept other events, because losing them could fail open.
	for i := range write.Events {
		keyed := &write.Events[i]
		if keyed.Event.MayAllow() && txn.state.histories.isFull(keyed.Key) {
			txn.fail(consent.ErrLongHistory)
		}
	}

	// Skip events for ids outside cost.Long, which already accounts for existing links. Keep Linked
	// events, because a new link may lead to a long history.
	isCheap := func(keyed KeyedEvent) bool {
		return !cost.Long[keyed.Key] && keyed.Event.Kind != event.Linked
	}
	write.Events = slices.DeleteFunc(slices.Clone(write.Events), isCheap)
	write.Request.Copies = 0 // their positions have changed
	txn.collectRetractions(&write)
	_, _ = writeEvents(txn, &write) // the state machine will return the same error
}

// lengthOf returns a subject's event count. It may stop counting at MaxUntestedEvents. Only the
// lengths of long histories are cached, because short ones are quick to count.
func (st *state) lengthOf(key Key) int {
	if cached := st.histories.length(key); cached >= countedFrom {
		return cached
	}

	// Ignore read errors in this estimate. Apply reports ledger failures.
	length := st.latestEvents().countEvents(key, MaxUntestedEvents)
	if length >= countedFrom {
		st.histories.setLength(key, historyLength{events: length})
	}
	return length
}

// foldCost returns the cost of folding a history.
func foldCost(history []storedEvent) int {
	var folding, retractions int
	for i := range history {
		ev := history[i].event
		if ev.Kind == event.Retracted {
			retractions++
			continue
		}

		perName := costFolded
		if ev.Kind != event.Used && !ev.IsDenial() {
			perName = costConsent
		}
		scope := &ev.Scope
		names := len(scope.Permissions) + len(scope.Purposes) + len(scope.Channels)
		folding += perName * cmp.Or(names, 1) // an empty scope costs as much as one name
	}
	if retractions == 0 {
		return folding
	}

	// Matching retractions hashes every event once. Each retraction saves folding its target, which
	// is assumed to be an average event.
	others := len(history) - retractions
	effective := max(others-retractions, 0)
	return costHashed*len(history) + folding*effective/max(others, 1)
}
