package store

import (
	"context"

	"github.com/cockroachdb/pebble/v2"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/pacer"
)

// Checks and withdrawals wait while a RefoldCommand is applied, which takes time proportional to
// the histories rather than the number of ids. The leader therefore reads each history's size
// outside the log, and caps the work per command. That read also warms the leader's block cache.

const (
	// maxRefoldWork limits a command's folding work and, separately, its work merging linked ids.
	// One unit is the cost of one short event. BenchmarkRefold measures the resulting apply time.
	maxRefoldWork = 3000

	// bytesPerWorkUnit converts event size to work, so that a large event counts as several.
	bytesPerWorkUnit = 128
)

// RecordsToRefold counts the records with older rules. It scans all records in memory without
// blocking writes. If there are none, it clears MayNeedRefold.
func (s *Store) RecordsToRefold(ctx context.Context) (count int, err error) {
	// Clear mayNeedRefold under the apply lock. Otherwise a log entry being applied could have set
	// it for a record that isn't visible yet, and the scan could miss that record.
	s.applying.Lock()
	st := s.state.Load()
	st.mayNeedRefold.Store(false)
	s.applying.Unlock()

	loop := s.options.Pacer.Loop()
	st.memory.Each(func(_ Key, words []uint64) bool {
		loop.Pace()
		if record := consent.Record(words); record.NeedsRefold(consent.NewestRules) {
			st.trackRules(record)
			count++
		}
		err = ctx.Err()
		return err == nil
	})

	if err != nil {
		st.mayNeedRefold.Store(true) // the scan was incomplete
	}
	return count, err
}

// NextRefold returns a command for the next records with older rules, starting after the given key.
// The command's work is bounded, unless a single id exceeds the bound. next is the cursor for the
// next call, or nil after the last record. A command may be empty, because one call scans a limited
// number of records.
func (s *Store) NextRefold(after *Key) (command *RefoldCommand, next *Key, err error) {
	err = s.withState(func(st *state) error {
		pinned := st.ledger.db.NewSnapshot()
		defer pinned.Close() //nolint:errcheck // closing a snapshot never fails

		batch, err := newRefoldBatch(pinned)
		if err != nil {
			return err
		}
		next, err = batch.fill(pinned, after, s.options.Pacer.Loop())
		command = &RefoldCommand{Subjects: batch.subjects}
		return batch.close(err)
	})
	return command, next, err
}

// refoldBatch collects the subjects for one RefoldCommand, and tracks their total cost.
type refoldBatch struct {
	subjects []Key
	folds    int // cost of folding the subjects' histories
	merges   int // cost of merging the records of linked ids again

	// linked holds the linked subjects, and their current and former linked ids.
	linked map[Key]*linkedWork

	inOrder *subjectReader // reads the subjects that the scan finds, in key order
	byLink  *subjectReader // reads linked ids, in any order
}

// linkedWork describes a linked id within a refoldBatch.
type linkedWork struct {
	storedLinks
	history   int // cost of folding the id's history, in work units
	isMerged  bool
	isSubject bool
}

func newRefoldBatch(from pebble.Reader) (_ *refoldBatch, err error) {
	b := &refoldBatch{linked: map[Key]*linkedWork{}}
	if b.inOrder, err = newSubjectReader(from, adjacent); err != nil {
		return nil, err
	}
	if b.byLink, err = newSubjectReader(from, scattered); err != nil {
		return nil, b.inOrder.close(err)
	}
	return b, nil
}

// close closes the readers. It returns err if that isn't nil, and otherwise any close error.
func (b *refoldBatch) close(err error) error { return b.byLink.close(b.inOrder.close(err)) }

// fill adds records that need a refold, starting after the given key, until the batch is full. It
// returns the last key that it processed, or nil at the end.
func (b *refoldBatch) fill(from pebble.Reader, after *Key, loop pacer.Loop) (next *Key, err error) {
	var words []uint64
	var last Key
	scanned := 0
	lower, upper := firstRecordKey(after), []byte{prefixRecord + 1}
	err = scan(from, lower, upper, func(position, value []byte) (err error) {
		loop.Pace()
		if words, err = decodeRecordValue(words, position, value); err != nil {
			return err
		}

		// This record may include data merged from linked ids. Checking it is enough, because it
		// has the same rules version as the id's unmerged record.
		key, served := decodeKey(position[1:]), consent.Record(words)
		hasRoom := scanned < maxRecordsScanned
		if hasRoom && served.NeedsRefold(consent.NewestRules) {
			if hasRoom, err = b.add(key, served.HasLinks()); err != nil {
				return err
			}
		}
		if !hasRoom {
			next = &last
			return errStop
		}

		last = key
		scanned++
		return nil
	})
	return next, err
}

// add adds a subject, and reports whether the batch had room for it.
func (b *refoldBatch) add(key Key, hasLinks bool) (hasRoom bool, err error) {
	if !hasLinks {
		work, err := b.inOrder.historyWork(key)
		return err == nil && b.take(key, work, 0), err
	}

	id, err := b.linkedWorkOf(key, b.inOrder)
	if err != nil {
		return false, err
	}
	if hasRoom, err := b.addLinked(key, id); !hasRoom {
		return false, err
	}

	// Refolding an id merges the records of all its linked ids again, so try to refold those ids in
	// the same batch.
	for _, l := range id.others {
		other := b.linked[l.Key]
		if other == nil || !other.own.NeedsRefold(consent.NewestRules) {
			continue
		}
		if _, err := b.addLinked(l.Key, other); err != nil {
			return false, err
		}
	}
	return true, nil
}

// addLinked is like add, but for a single linked id.
func (b *refoldBatch) addLinked(key Key, id *linkedWork) (hasRoom bool, err error) {
	if id.isSubject {
		return true, nil
	}

	affected := []*linkedWork{id}
	for _, l := range id.others {
		other, err := b.linkedWorkOf(l.Key, b.byLink)
		if err != nil {
			return false, err
		}
		affected = append(affected, other)
	}

	// Estimate the cost of merging each affected id's record: one read of its history per link.
	// Count each id only once per batch.
	merges := 0
	for _, other := range affected {
		if !other.isMerged {
			merges += len(other.others) * other.history
		}
	}
	if !b.take(key, id.history, merges) {
		return false, nil
	}

	id.isSubject = true
	for _, other := range affected {
		other.isMerged = true
	}
	return true, nil
}

// take adds a subject if its work fits, and reports whether it did. The first subject always fits.
func (b *refoldBatch) take(key Key, folds, merges int) bool {
	exceedsFolds := b.folds+folds > maxRefoldWork
	exceedsMerges := merges > 0 && b.merges+merges > maxRefoldWork
	if len(b.subjects) > 0 && (exceedsFolds || exceedsMerges) {
		return false
	}

	b.subjects = append(b.subjects, key)
	b.folds += folds
	b.merges += merges
	return true
}

// linkedWorkOf returns an id's linkedWork, loading it on first use.
func (b *refoldBatch) linkedWorkOf(key Key, from *subjectReader) (id *linkedWork, err error) {
	if known := b.linked[key]; known != nil {
		return known, nil
	}

	id = &linkedWork{}
	if id.storedLinks, err = from.links(key); err != nil {
		return nil, err
	}
	if id.history, err = from.historyWork(key); err != nil {
		return nil, err
	}
	b.linked[key] = id
	return id, nil
}

// historyWork returns the cost of folding a subject's history. It stops counting once the cost
// exceeds maxRefoldWork.
func (r *subjectReader) historyWork(subject Key) (work int, err error) {
	work = 1 // base cost per record
	err = r.events(subject, func(_, value []byte) error {
		work += 1 + len(value)/bytesPerWorkUnit
		if work > maxRefoldWork {
			return errStop
		}
		return nil
	})
	return work, err
}
