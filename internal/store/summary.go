package store

import (
	"maps"
	"math"
	"math/rand/v2"
	"slices"
	"sync"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
)

// A record lacks the evidence of earlier events, so folding a new event may need the subject's
// whole history. Recently read long histories therefore get an in-memory summary: see
// rules.SummaryEntry. Summaries are local to a replica. A replica that reads the history instead
// reaches the same state.

const (
	// minSummarized is the minimum length of a history that gets a summary.
	minSummarized = 64
	// unlimited exceeds any history length, but can be multiplied without overflow.
	unlimited = math.MaxInt >> 8
	// maxSummaryEntries limits the total number of summary entries, at about 100 bytes each.
	maxSummaryEntries = 1 << 20
	// countedFrom is the minimum history length that is cached.
	countedFrom = 1000
)

// historyCache is a replica's cache of history summaries, lengths and shared records.
type historyCache struct {
	mu        sync.RWMutex // previews read while entries are applied
	summaries map[Key]*historySummary
	size      int // the number of entries in all summaries

	shared  map[Key]map[consent.Time]rules.Record // see linkMerger.foldShared
	lengths map[Key]historyLength                 // only lengths of at least countedFrom
	sampled []Key                                 // subjects queued for an event count

	isScanned bool // the scan of the ledger has ended, so lengths covers all long histories

	building *summaryBuilder // the background builder; guarded by Store.applying
}

// historyLength is the approximate length of a long history.
type historyLength struct {
	events        int
	isAttempted   bool // BuildSummaries has already tried this version of the history
	exceedsBudget bool // a dry run can't fold this version of the history
}

// historySummary is the summary of one history.
type historySummary struct {
	entries map[Key]rules.SummaryEntry // keyed by the hash of a rules.SummaryKey
	links   []storedEvent              // the events that may change links
	changed uint64                     // the index of the last entry that changed the summary
}

// pendingSummary is a subject's summary during a transaction. Changes are buffered until they are
// published, because previews read the cached summary concurrently.
type pendingSummary struct {
	summary      *historySummary                // nil if the subject has none
	summaryLinks []storedEvent                  // summary.links before the transaction
	newEntries   map[Key]rules.SummaryEntry     // the entries that the transaction changed
	eventsByTime map[consent.Time][]event.Event // cache of eventsAt results

	// summarizedChanges counts the subject's changes that are included in the summary or irrelevant
	// to it. The summary is valid only while this equals len(changes): see hasSummary.
	summarizedChanges int
}

func (p Pseudonymizer) hashSummaryKey(k *rules.SummaryKey) Key {
	var buf [usualIDBytes]byte
	text := append(append(buf[:0], byte(k.Kind), byte(k.Method)), k.Content[:]...)
	text = appendBytes(appendBytes(text, []byte(k.Source)), []byte(k.Reference))
	return p.hash(append(text, k.Permission...))
}

// summaryBefore returns a subject's cached summary, or nil if there is none or it was modified at
// or after index.
func (c *historyCache) summaryBefore(
	index uint64, key Key,
) (_ *historySummary, links []storedEvent) {
	c.mu.RLock()
	defer c.mu.RUnlock()

	// A preview can't use a summary that an entry has changed since the preview began.
	if summary := c.summaries[key]; summary != nil && summary.changed < index {
		return summary, summary.links
	}
	return nil, nil
}

// hasSummary reports whether the subject has an up-to-date summary. It is false if the log entry
// adds hashes for replay detection (see evidence_hashes.go), which a summary can't represent.
func (s *pendingSubject) hasSummary() bool {
	return s.summary != nil && s.summarizedChanges == len(s.changes) && len(s.newHashes) == 0
}

// summarizer builds and uses the summary of one subject within a transaction.
type summarizer struct {
	txn     *entryTxn
	key     Key
	subject *pendingSubject
}

// foldWithSummary folds an event using the subject's summary instead of its history. It returns the
// zero outcome if the summary is insufficient.
func (z summarizer) foldWithSummary(f *eventFold, foldCtx rules.FoldContext) foldOutcome {
	txn, key, s := z.txn, z.key, z.subject
	ev := f.event()

	// Replays of erased events are detected by stored hashes of their evidence, which summaries
	// don't include. A Used event doesn't need those hashes.
	if ev.Kind != event.Used && txn.hasHashes(key, s) {
		return foldOutcome{}
	}
	if s.newEntries == nil {
		s.newEntries = map[Key]rules.SummaryEntry{}
		s.eventsByTime = map[consent.Time][]event.Event{}
	}

	// A log entry may have changed the summary since a preview began.
	txn.state.histories.mu.RLock()
	isTooNew := s.summary.changed >= txn.index
	entries := txn.state.pseudonyms.entriesOf(ev, s.newEntries, s.summary.entries)
	txn.state.histories.mu.RUnlock()
	if isTooNew {
		return foldOutcome{}
	}

	// Cache lookups by timestamp, because many events in a request may need the same one.
	eventsAt := func(at consent.Time) []event.Event {
		if _, found := s.eventsByTime[at]; !found {
			s.eventsByTime[at] = slices.Clone(txn.plainEvents(txn.eventsAt(key, s.changes, at)))
		}
		return s.eventsByTime[at]
	}
	record, effect, originalAt, ok := rules.FoldWithSummary(
		s.record, *ev, foldCtx, entries, eventsAt)
	if !ok {
		return foldOutcome{}
	}

	// The event exactly repeats a stored one. Record on the stored event that this write contained
	// it too, so that it survives if the import that first wrote it is undone.
	if originalAt != 0 {
		candidates := txn.eventsAt(key, s.changes, originalAt)
		original := foldCtx.IndexOfOriginal(txn.plainEvents(candidates), *ev)
		// After a read error, the stored event may be missing from candidates.
		if txn.err == nil {
			recordings := f.write.recordings(f.position, txn.now)
			s.addRecordings(&candidates[original], recordings...)
		}
		return foldOutcome{effect: effect, fromSummary: true}
	}

	// The event is new. Make it visible to the write's later events, since it isn't in the ledger
	// yet.
	s.record = record
	s.summarizedChanges++ // the caller adds the event to the changes
	if events, found := s.eventsByTime[ev.OccurredAt]; found {
		s.eventsByTime[ev.OccurredAt] = append(events, *ev)
	}
	txn.state.pseudonyms.putEntries(s.newEntries, entries)
	return foldOutcome{effect: effect, keep: true, fromSummary: true}
}

// entriesOf returns the summary entries for an event's keys. Earlier maps take precedence.
func (p Pseudonymizer) entriesOf(
	ev *event.Event, sources ...map[Key]rules.SummaryEntry,
) map[rules.SummaryKey]rules.SummaryEntry {
	entries := map[rules.SummaryKey]rules.SummaryEntry{}
	for _, key := range rules.SummaryKeys(ev) {
		hash := p.hashSummaryKey(&key)
		for _, source := range sources {
			if entry, found := source[hash]; found {
				entries[key] = entry
				break
			}
		}
	}
	return entries
}

// putEntries stores summary entries under the hashes of their keys.
func (p Pseudonymizer) putEntries(
	to map[Key]rules.SummaryEntry, from map[rules.SummaryKey]rules.SummaryEntry,
) {
	for key, entry := range from {
		to[p.hashSummaryKey(&key)] = entry
	}
}

// summarizeLoaded builds a subject's summary after its whole history was folded.
func (z summarizer) summarizeLoaded(foldCtx rules.FoldContext) {
	txn, s := z.txn, z.subject
	switch {
	case len(s.history) < txn.minSummarized && !s.run.leftOut:
		// A short history is cheap to reload, unless it only looks short because the loader skipped
		// repeated events.
		return
	case len(s.newHashes) > 0:
		// A summary can't represent the hashes that detect replays of erased events.
		return
	case len(s.history) > MaxUntestedEvents/4:
		// Leave a history this long to a summaryBuilder, to avoid folding it twice in this entry.
		return
	case s.hasLateReplayable():
		// s.history isn't sorted yet, so the summary could take a replay for the event's first
		// occurrence.
		return
	}

	// Use the summary only if it reproduces the subject's record. It may not, for example during an
	// erasure.
	entries, record := rules.Summarize(txn.plainEvents(s.history), foldCtx)
	if !record.EqualExceptRevision(s.record) {
		return
	}
	s.setSummary(&historySummary{
		entries: map[Key]rules.SummaryEntry{},
		links:   linksAmong(s.history, nil),
	})
	txn.state.pseudonyms.putEntries(s.summary.entries, entries)
}

// hasLateReplayable reports whether an undated or replayable event (see Event.IsReplayable) follows
// a newer event in the loaded history. Newer Linked events don't count, because such an event is
// never the replay of a link.
func (s *pendingSubject) hasLateReplayable() bool {
	var newest consent.Time
	for i := range s.history {
		stored := &s.history[i]
		if stored.at < newest && (stored.event.IsReplayable() || stored.event.Undated) {
			return true
		}
		if stored.event.Kind != event.Linked {
			newest = max(newest, stored.at)
		}
	}
	return false
}

// setSummary sets the subject's summary, which must reflect all changes so far.
func (s *pendingSubject) setSummary(summary *historySummary) {
	s.pendingSummary = pendingSummary{
		summary:           summary,
		summaryLinks:      summary.links,
		summarizedChanges: len(s.changes),
	}
}

// publish updates the cache after an entry is committed, and drops stale summaries.
func (c *historyCache) publish(index uint64, subjects map[Key]*pendingSubject) {
	c.mu.Lock()
	defer c.mu.Unlock()

	for key, s := range subjects {
		maps.DeleteFunc(c.shared[key], func(until consent.Time, _ rules.Record) bool {
			return !s.keepsShared(until)
		})
		c.updateLength(index, key, s)
		c.forget(key)
		if !s.hasSummary() {
			continue
		}

		maps.Copy(s.summary.entries, s.newEntries)
		s.summary.links = linksAmong(s.summaryLinks, s.changes)
		s.summary.changed = index
		c.summaries[key] = s.summary
		c.size += len(s.summary.entries)
	}
	c.evict(index)
}

// evict drops arbitrary summaries until the cache fits, except those changed at index. Summaries of
// very long histories are evicted only as a last resort, because they are expensive to rebuild.
func (c *historyCache) evict(index uint64) {
	for key, summary := range c.summaries {
		if c.size <= maxSummaryEntries {
			break
		}
		isCheap := c.lengths[key].events < MaxUntestedEvents
		if summary.changed != index && (isCheap || c.size > 4*maxSummaryEntries) {
			c.forget(key)
		}
	}
}

// isFull reports whether a subject's summary alone fills the cache.
func (c *historyCache) isFull(subject Key) bool {
	c.mu.RLock()
	defer c.mu.RUnlock()
	summary := c.summaries[subject]
	return summary != nil && len(summary.entries) >= maxSummaryEntries
}

// updateLength adds an entry's events to the cached history length.
func (c *historyCache) updateLength(index uint64, key Key, s *pendingSubject) {
	length, isCounted := c.lengths[key]
	length.events += len(s.changes)
	length.exceedsBudget = false

	var removes, changesPast bool
	for i := range s.changes {
		change := &s.changes[i]
		isAppended := change.event.index == index && change.event.at >= s.before.Newest()
		removes = removes || change.removed
		changesPast = changesPast || change.removed || !isAppended
	}

	// Cancel the background build if an earlier event changed, because it only reads forward.
	if changesPast && c.building != nil && c.building.key == key {
		c.building = nil
	}

	// Allow BuildSummaries to try this history again if earlier events changed. Also allow it if a
	// summary is cached, because publish may be about to discard that summary.
	if changesPast || c.summaries[key] != nil {
		length.isAttempted = false
	}

	// Each change was counted as a new event, so the length is wrong after a removal.
	if isCounted && !removes {
		c.lengths[key] = length
		return
	}

	// Randomly queue the history for a background count, so that short histories are rarely
	// counted. The probability is the known length divided by countedFrom. For a history that was
	// never counted, the known length is just this entry's changes.
	if length.events > rand.IntN(countedFrom) {
		delete(c.lengths, key)
		c.sampled = append(c.sampled, key)
	}
}

// endScan notes that the scan has reported every history.
func (c *historyCache) endScan() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.isScanned = true
}

// takeSampled returns and clears the subjects that are queued to have their events counted.
func (c *historyCache) takeSampled() []Key {
	c.mu.Lock()
	defer c.mu.Unlock()
	sampled := c.sampled
	c.sampled = nil
	return sampled
}

// length returns the length of a history, or 0 if it is short or wasn't counted.
func (c *historyCache) length(key Key) int {
	c.mu.RLock()
	defer c.mu.RUnlock()
	return c.lengths[key].events
}

// setLength never lowers a length, because counting stops at MaxUntestedEvents events.
func (c *historyCache) setLength(key Key, length historyLength) {
	c.mu.Lock()
	defer c.mu.Unlock()
	length.events = max(length.events, c.lengths[key].events)
	c.lengths[key] = length
}

// exceedsBudget reports whether noteExceedsBudget was called since the history last changed.
func (c *historyCache) exceedsBudget(key Key) bool {
	c.mu.RLock()
	defer c.mu.RUnlock()
	return c.lengths[key].exceedsBudget
}

func (c *historyCache) noteExceedsBudget(key Key) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if length, isCounted := c.lengths[key]; isCounted {
		length.exceedsBudget = true
		c.lengths[key] = length
	}
}

// pendingSummaries returns the subjects whose histories BuildSummaries has yet to summarize. A
// history that it has failed to summarize is left out, because the next attempt would fail too.
func (c *historyCache) pendingSummaries() (subjects []Key) {
	c.mu.RLock()
	defer c.mu.RUnlock()

	for key, length := range c.lengths {
		// Shorter histories are summarized on demand: see loadOrSummarize.
		if length.events >= MaxUntestedEvents && !length.isAttempted && c.summaries[key] == nil {
			subjects = append(subjects, key)
		}
	}
	return subjects
}

// forget drops a subject's summary. The caller holds the lock.
func (c *historyCache) forget(key Key) {
	if summary := c.summaries[key]; summary != nil {
		c.size -= len(summary.entries)
		delete(c.summaries, key)
	}
}

// sharedUntil returns the cached record of the subject's blocking events that still apply to an id
// that was unlinked from it at the given time. It returns nil on a cache miss.
func (c *historyCache) sharedUntil(key Key, until consent.Time) rules.Record {
	c.mu.RLock()
	defer c.mu.RUnlock()
	return c.shared[key][until]
}

// setSharedUntil caches a result for sharedUntil. A full cache is cleared first.
func (c *historyCache) setSharedUntil(key Key, until consent.Time, shared rules.Record) {
	c.mu.Lock()
	defer c.mu.Unlock()

	if c.shared == nil || len(c.shared) == maxSummaryEntries/16 {
		c.shared = map[Key]map[consent.Time]rules.Record{}
	}
	if c.shared[key] == nil {
		c.shared[key] = map[consent.Time]rules.Record{}
	}
	c.shared[key][until] = shared
}
