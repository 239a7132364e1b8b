package store

import (
	"hash/maphash"
	"slices"
	"sync"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/store/internal/lru"
)

// A write reads an id's history several times: to find its links, its length and its revocations,
// and to find forms submitted under linked ids. Each ledger scan decodes the events again, and
// steps over the tombstones of replaced links and attributes. A replica therefore caches the
// decoded histories of recently written ids. The cache never affects the results of an eventReader.
//
// A history is cached only after several reads, so an import or a single withdrawal neither pays
// for decoding whole histories, nor evicts hot ones.
//
// The cache is modified only while a log entry is applied, with Store.applying held. A cached value
// is immutable and tagged with a log index, so a concurrent dry run (a preview) can tell whether
// the value matches its ledger snapshot.

const (
	// maxRecentEvents limits the total number of cached events, at about 600 bytes each.
	maxRecentEvents = 1 << 16
	// readsBeforeDecoding is the number of ledger scans after which a history is cached in decoded
	// form.
	readsBeforeDecoding = 3
)

// recentState says how much of a history is cached.
type recentState uint8

const (
	// counted means that the history isn't cached yet, but its reads are being counted.
	counted recentState = iota
	// decoded means that all events are cached.
	decoded
	// indexed means that the history is too long to cache, so only its references are indexed.
	indexed
	// uncached means that the history must be read from the ledger, because it contains retained
	// evidence, or is too long and isn't indexed yet.
	uncached
)

// recentHistory is the cache entry of one id.
type recentHistory struct {
	state recentState
	asOf  uint64 // log index as of which the value is current
	reads int    // number of ledger reads; accessed only while applying an entry

	// These fields are set if the history is decoded.
	events    []storedEvent // in ledger order
	links     storedLinks   // zero if the id has none
	hasHashes bool

	// references is set if the history is indexed.
	references *referenceIndex
}

// size estimates the value's memory use, in units of one event.
func (h *recentHistory) size() int {
	// A link or an indexed reference uses about a tenth of the memory of an event.
	return 1 + len(h.events) + (len(h.links.others)+h.references.len())/10
}

// recentHistories is one replica's cache of histories.
type recentHistories struct {
	cache *lru.Cache[Key, *recentHistory]
}

func newRecentHistories() recentHistories {
	return recentHistories{lru.New[Key, *recentHistory](maxRecentEvents)}
}

func (c recentHistories) put(key Key, h *recentHistory) { c.cache.Put(key, h, h.size()) }

// recentView is one transaction's view of the cache. The zero value always misses.
type recentView struct {
	recentHistories
	index   uint64 // the transaction's index
	mayFill bool   // whether reads may add to the cache; false for previews
}

// cached returns the cached history if it predates the transaction, or nil.
func (v *recentView) cached(key Key) *recentHistory {
	if v.cache == nil {
		return nil
	}
	if h, found := v.cache.Get(key); found && h.asOf < v.index {
		return h
	}
	return nil
}

// cachedDecoded returns a history if it is decoded already, or nil.
func (v *recentView) cachedDecoded(key Key) *recentHistory {
	if h := v.cached(key); h != nil && h.state == decoded {
		return h
	}
	return nil
}

// decodedHistory returns a cached history, or nil if the caller must read the ledger. When applying
// a log entry, it counts the read, and caches frequently read histories.
func (r *eventReader) decodedHistory(key Key) *recentHistory {
	h := r.recent.cached(key)
	switch {
	case !r.recent.mayFill:
	case h == nil:
		r.recent.put(key, &recentHistory{state: counted, reads: 1})
	case h.state == counted && h.reads < readsBeforeDecoding:
		h.reads++
	case h.state == counted:
		h = r.decode(key)
		r.recent.put(key, h)
	}

	if h == nil || h.state != decoded {
		return nil
	}
	return h
}

// decode reads a history for the cache. The read doesn't count against the log entry's work budget,
// which must not depend on the cache. Ledger errors are left for the following uncached read to
// report.
func (r *eventReader) decode(key Key) *recentHistory {
	failed := &recentHistory{state: uncached, asOf: r.recent.index - 1}
	h := &recentHistory{state: decoded, asOf: r.recent.index - 1}

	err := scanEvents(r.reader, subjectPrefix(nil, key), func(position, value []byte) error {
		// Retained evidence isn't cached, because removeDue deletes it without updating the cache.
		stored, err := decodeEventValue(position, value)
		h.events = append(h.events, stored)
		if stored.retainedUntil != 0 || len(h.events) == MaxUntestedEvents {
			h.state = uncached
			return errStop
		}
		return err
	})
	if err != nil || h.state != decoded {
		return failed
	}

	if h.hasHashes, err = hasHashesIn(r.reader, key); err != nil {
		return failed
	}
	if h.links, _, err = findLinks(r.reader, key); err != nil {
		return failed
	}
	return h
}

// publish updates the cache after a committed entry.
func (c recentHistories) publish(index uint64, subjects map[Key]*pendingSubject) {
	for key, s := range subjects {
		h, found := c.cache.Get(key)
		if !found || (h.state != decoded && h.state != indexed) {
			continue
		}

		if len(s.changes) == 0 && len(s.newHashes) == 0 && !s.changesLinksValue() {
			continue
		}

		if next := h.withEntryChanges(index, key, s); next != nil {
			c.put(key, next)
		} else {
			c.cache.Delete(key)
		}
	}
}

// withEntryChanges returns the cached history updated with an entry's changes, or nil if it must be
// evicted.
func (h *recentHistory) withEntryChanges(index uint64, key Key, s *pendingSubject) *recentHistory {
	next := *h
	next.asOf = index
	if h.state == indexed {
		for i := range s.changes {
			if change := &s.changes[i]; !change.removed {
				h.references.add(&change.event)
			}
		}
		return &next
	}

	next.hasHashes = h.hasHashes || len(s.newHashes) > 0
	if s.links != nil {
		next.links = s.linksAfter()
	}

	isCopy := false
	for i := range s.changes {
		change := &s.changes[i]
		if change.event.retainedUntil != 0 && !change.removed {
			return nil
		}
		at, exists := slices.BinarySearchFunc(
			next.events, change.event.eventPosition, storedEvent.compare)

		// Copy on write, because previews may be reading the events. Appending is safe.
		if at < len(next.events) && !isCopy {
			next.events = slices.Clone(next.events)
			isCopy = true
		}
		if exists {
			next.events = slices.Delete(next.events, at, at+1)
		}
		if change.removed {
			continue
		}

		// Round-trip the event, so that it matches the ledger and doesn't alias the command.
		position := eventKey(nil, key, change.event.eventPosition)
		stored, err := decodeEventValue(position, appendEventValue(nil, &change.event))
		if err != nil {
			return nil
		}
		next.events = slices.Insert(next.events, at, stored)
	}

	if len(next.events) >= MaxUntestedEvents {
		return nil
	}
	return &next
}

// referenceIndex finds events in a very long history by their evidence reference, such as
// "forms/8812". It maps the reference's hash to the events' times. Nothing is ever removed from it,
// so readers must verify the events themselves.
type referenceIndex struct {
	seed maphash.Seed

	mu    sync.RWMutex // previews read concurrently with Apply
	times map[uint64][]consent.Time
}

// referencesOf returns the reference index of a history that is too long to cache, or nil. The
// index is built when a log entry first needs it.
func (r *eventReader) referencesOf(key Key) *referenceIndex {
	h := r.recent.cached(key)
	switch {
	case h == nil:
		return nil
	case h.state != uncached || !r.recent.mayFill:
		return h.references
	}

	index := &referenceIndex{seed: maphash.MakeSeed(), times: map[uint64][]consent.Time{}}
	// Use a separate reader, which doesn't affect the transaction's budget or error.
	events := eventReader{reader: r.reader}
	events.eachEvent(subjectPrefix(nil, key), canReferenceForm, func(stored storedEvent) error {
		index.add(&stored)
		return nil
	})
	if events.err != nil {
		return nil
	}
	r.recent.put(key, &recentHistory{state: indexed, asOf: r.recent.index - 1, references: index})
	return index
}

func (x *referenceIndex) add(stored *storedEvent) {
	reference := stored.event.Evidence.Reference
	if reference == "" || !canReferenceForm(stored.event.Kind) {
		return
	}

	x.mu.Lock()
	defer x.mu.Unlock()
	hash := maphash.String(x.seed, reference)
	x.times[hash] = append(x.times[hash], stored.at)
}

// timesOf returns the sorted timestamps of events with any of the given references. Hash collisions
// may cause false positives.
func (x *referenceIndex) timesOf(references []string) (times []consent.Time) {
	x.mu.RLock()
	defer x.mu.RUnlock()

	for _, reference := range references {
		times = append(times, x.times[maphash.String(x.seed, reference)]...)
	}
	slices.Sort(times)
	return slices.Compact(times)
}

// len returns the number of references. x may be nil.
func (x *referenceIndex) len() int {
	if x == nil {
		return 0
	}

	x.mu.RLock()
	defer x.mu.RUnlock()
	return len(x.times)
}
