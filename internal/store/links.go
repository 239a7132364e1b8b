package store

import (
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/cockroachdb/pebble/v2"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
	"github.com/consentd/consentd/internal/store/internal/linkgraph"
)

// The ids of one person can be linked, and then form a group. Each linked id has two records. Its
// "own" record reflects only its own events. Its "served" record, which checks use, also includes
// the blocking events of the other ids. See doc.go.
//
// Two ids are linked if both histories contain the link event, and it was neither retracted nor
// followed by an Unlinked event. Unlinking one id leaves the others linked: given A-B and B-C, A
// and C stay linked when B leaves. Opt-outs from before the unlink still apply to all three: see
// rules.Record.LinkPeriods.

// linkState tracks a subject's links while a log entry is applied. It also exists if the entry
// removes them.
type linkState struct {
	stored storedLinks // before this log entry; zero if the subject wasn't linked
	others []link
	served rules.Record

	stale      bool  // linked ids' blocking events must be merged into l.served again
	relinked   bool  // the list of links has changed
	changedIDs []Key // linked ids whose changes may affect l.served

	// regroupedFrom is the earliest event time from which this log entry may have changed which ids
	// are linked, or zero.
	regroupedFrom consent.Time
}

// replace replaces the subject's links with others. The from argument is the time of the earliest
// event that caused the change.
func (l *linkState) replace(others []link, from consent.Time) {
	l.regroupedFrom = earliest(l.regroupedFrom, from)
	if !slices.Equal(others, l.others) {
		l.others = others
		l.relinked = true
	}
}

// changedLinks returns the links that this log entry added or ended, and the links to ids whose
// records it changed. isSimple is false if the entry also deleted a link outright, or changed one
// that had already ended.
func (l *linkState) changedLinks() (changed []link, isSimple bool) {
	// changedIDs is in map iteration order, so sort it to keep replicas deterministic.
	for _, key := range slices.SortedFunc(slices.Values(l.changedIDs), compareKeys) {
		changed = append(changed, currentLink(key))
	}
	if !l.relinked {
		return changed, true
	}

	// Both lists are sorted, so one pass finds the differences.
	var ended []Key
	before := l.stored.others
	for _, after := range l.others {
		for len(before) > 0 && before[0] != after && linkgraph.Compare(before[0], after) < 0 {
			if !before[0].IsCurrent() {
				return nil, false
			}
			ended = append(ended, before[0].Key)
			before = before[1:]
		}

		if len(before) > 0 && before[0] == after {
			before = before[1:]
			continue
		}
		changed = append(changed, after)
		ended = slices.DeleteFunc(ended, func(key Key) bool { return key == after.Key })
	}
	return changed, len(before) == 0 && len(ended) == 0
}

// storedLinks is the ledger's value for a linked subject.
type storedLinks struct {
	others []link
	own    rules.Record
}

// link refers to an id with which a subject shares blocking events. A "former" link is one that an
// unlink has ended. In slices, current links come first.
type link = linkgraph.Link

// currentLink returns an active link to key.
func currentLink(key Key) link { return link{Key: key, Until: event.MaxTime} }

func linksKey(dst []byte, key Key) []byte { return appendKey(append(dst, prefixLinks), key) }

// appendLinksValue encodes a linked subject's ledger value:
//
//	valueFormat | number of others | their pseudonyms | checksum and words of the own record
//
// In formerFormat, each pseudonym is followed by the link's end time.
func appendLinksValue(dst, key []byte, l storedLinks) []byte {
	// Former links come last, so the last link shows whether there are any.
	format := byte(valueFormat)
	if n := len(l.others); n > 0 && !l.others[n-1].IsCurrent() {
		format = formerFormat
	}

	dst = binary.AppendUvarint(append(dst, format), uint64(len(l.others)))
	for _, other := range l.others {
		dst = appendKey(dst, other.Key)
		if format == formerFormat {
			dst = appendTime(dst, other.Until)
		}
	}
	return append(dst, appendRecordValue(nil, key, l.own)...)
}

// formerFormat is the format byte of an encoded storedLinks that includes links ended by an unlink.
const formerFormat = valueFormat + 1

func decodeLinksValue(key, value []byte) (l storedLinks, err error) {
	hasFormer := len(value) > 0 && value[0] == formerFormat
	if hasFormer {
		value = append([]byte{valueFormat}, value[1:]...)
	}

	in := readValue(value)
	count := in.Uvarint()

	// Cap the allocation, because count may be corrupt.
	room := min(count, uint64(len(in.Rest)/keyBytes))
	l.others = slices.Grow(l.others, int(room))
	for ; count > 0 && in.Err == nil; count-- {
		other := currentLink(in.key())
		if hasFormer {
			other.Until = consent.Time(in.uint64())
		}
		l.others = append(l.others, other)
	}
	if in.Err != nil {
		return l, in.valueError("the links", key)
	}

	l.own, err = decodeRecordValue(nil, key, in.Rest)
	return l, err
}

// readLinks reads the links of a subject whose record says that it has some. It returns errLedger
// if they are missing.
func readLinks(from pebble.Reader, subject Key) (storedLinks, error) {
	links, found, err := findLinks(from, subject)
	if err == nil && !found {
		err = fmt.Errorf("%w: missing link record for pseudonym %x",
			errLedger, appendKey(nil, subject))
	}
	return links, err
}

// findLinks returns the links of a subject, and whether it has any.
func findLinks(from pebble.Reader, subject Key) (_ storedLinks, found bool, _ error) {
	key := linksKey(nil, subject)
	value, err := get(from, key)
	if err != nil || value == nil {
		return storedLinks{}, false, err
	}

	links, err := decodeLinksValue(key, value)
	return links, true, err
}

// OwnRecord returns two records of a subject from one snapshot: own excludes the blocking events of
// linked ids, and served, which checks use, includes them. They are equal for a subject without
// links, and nil if there is no record. OwnRecord reads from disk. It returns the same errors as
// RecordOf, plus ErrClosed and errLedger.
func (s *Store) OwnRecord(t *policy.Tenant, key Key) (own, served rules.Record, err error) {
	err = s.withSnapshot(t, func(_ *state, pinned *pebble.Snapshot) (err error) {
		own, served, err = readRecords(pinned, key)
		return err
	})
	return own, served, err
}

// readRecords reads a subject's record both without (own) and with (served) the blocking events of
// linked ids.
func readRecords(from pebble.Reader, subject Key) (own, served rules.Record, err error) {
	key := recordKey(nil, subject)
	value, err := get(from, key)
	if err != nil || value == nil {
		return nil, nil, err
	}

	if served, err = decodeRecordValue(nil, key, value); err != nil || !served.HasLinks() {
		return served, served, err
	}

	links, err := readLinks(from, subject)
	return links.own, served, err
}

// othersInGroup returns the subjects that are currently linked to s.
func othersInGroup(txn *entryTxn, s *pendingSubject) (others []*pendingSubject) {
	if s.links == nil {
		return nil
	}

	for _, other := range s.links.others {
		if !other.IsCurrent() {
			break // only former links follow
		}
		others = append(others, txn.subject(other.Key))
	}
	return others
}

// group returns the keys of the currently linked subjects. l may be nil.
func (l *linkState) group() []Key {
	if l == nil {
		return nil
	}
	return membersOf(l.others)
}

// membersOf returns the ids of the current links in a list.
func membersOf(links []link) (members []Key) {
	for _, other := range links {
		if !other.IsCurrent() {
			break // only former links follow
		}
		members = append(members, other.Key)
	}
	return members
}

// hasCurrentLink reports whether links contains an active link to key.
func hasCurrentLink(links []link, key Key) bool {
	_, found := slices.BinarySearchFunc(links, currentLink(key), linkgraph.Compare)
	return found
}

// linkSource implements linkgraph.Source over a transaction's histories.
type linkSource struct {
	txn *entryTxn
	// periodOverrides holds results that Periods returns instead of reading a subject's history. It
	// may be nil.
	periodOverrides map[Key][]rules.LinkPeriod
	// Link events at or after this time are ignored. Unlink events still count.
	before consent.Time
}

func (s linkSource) Periods(key Key) []rules.LinkPeriod {
	if periods, found := s.periodOverrides[key]; found {
		return periods
	}

	s.txn.linkBuf = appendLinkEvents(s.txn, s.txn.linkBuf[:0], key)
	events := s.txn.linkBuf
	if s.before != event.MaxTime {
		events = slices.DeleteFunc(events, func(e event.Event) bool {
			return e.Kind == event.Linked && e.OccurredAt >= s.before
		})
	}
	return s.txn.subject(key).record.LinkPeriods(events)
}

// linkGraph returns the graph of linked ids as the transaction sees it. For subjects in the
// optional map, links are taken from the map instead of their histories.
func linkGraph(txn *entryTxn, given map[Key][]rules.LinkPeriod) *linkgraph.Graph {
	return linkgraph.New(linkSource{txn: txn, periodOverrides: given, before: event.MaxTime})
}

// linkHistory returns the events of a subject's history that determine its links.
func linkHistory(txn *entryTxn, key Key) []storedEvent {
	// Prefer events that are already in memory. A loaded history already includes the entry's
	// changes.
	switch s := txn.subject(key); {
	case s.loaded:
		return linksAmong(s.history, nil)
	case s.hasSummary():
		return linksAmong(s.summaryLinks, s.changes)
	default:
		stored := txn.eventsOfKind(key, event.Kind.ChangesLinks)
		return withChanges(stored, linkChanges(s.changes))
	}
}

// linksAmong returns the events that can affect links, after applying the pending history changes.
func linksAmong(events []storedEvent, changes []eventChange) []storedEvent {
	return withChanges(ofKinds(events, event.Kind.ChangesLinks), linkChanges(changes))
}

// linkChanges filters pending history changes, keeping those for events that can affect links.
func linkChanges(changes []eventChange) []eventChange {
	return slices.DeleteFunc(slices.Clone(changes), func(change eventChange) bool {
		return !change.event.event.Kind.ChangesLinks()
	})
}

// linkEventsOf is linkHistory without the metadata.
func linkEventsOf(txn *entryTxn, key Key) []event.Event {
	return appendLinkEvents(txn, nil, key)
}

func appendLinkEvents(txn *entryTxn, events []event.Event, key Key) []event.Event {
	history := linkHistory(txn, key)
	events = slices.Grow(events, len(history))
	for i := range history {
		events = append(events, *history[i].event)
	}
	return events
}
