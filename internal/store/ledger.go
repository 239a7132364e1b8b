package store

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"log/slog"
	"slices"
	"sync/atomic"
	"unsafe"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/bloom"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/lib/codec"
	"github.com/consentd/consentd/internal/lib/logs"
	"github.com/consentd/consentd/internal/lib/pacer"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/version"
	"github.com/consentd/consentd/internal/store/internal/recordmem"
)

const (
	// memTableBytes is small enough for the CPU cache, even with several replicas on one host.
	// Cache misses during inserts are a large part of a write's CPU time.
	memTableBytes = 4 << 20

	// Writes stall when the memtables or level 0 reach these sizes.
	maxUnflushedBytes   = 64 << 20
	maxUncompactedBytes = 384 << 20

	// Level 0 is compacted at this size. Doubling it doesn't speed up writes, and slows down events
	// that read a history.
	uncompactedBytes = 16 << 20

	// cacheBytes is the initial cache size: see Store.ResizeCache. Pebble reserves part of it for
	// memtables, usually two.
	cacheBytes = 2*memTableBytes + 32<<20
	blockBytes = 16 << 10

	// Ten bits per key give the bloom filters a false positive rate of about 1%.
	bitsPerKey = 10
)

// comparer orders keys bytewise. For event keys, the Pebble prefix is the subject, so bloom filters
// can skip files without events for that subject. For other keys, it is the whole key.
var comparer = &pebble.Comparer{
	Name:           "consentd.ledger.1",
	Compare:        bytes.Compare,
	Equal:          bytes.Equal,
	AbbreviatedKey: pebble.DefaultComparer.AbbreviatedKey,
	Separator:      pebble.DefaultComparer.Separator,
	Successor:      pebble.DefaultComparer.Successor,

	// Set explicitly: despite its documented default, Pebble panics on a nil ComparePointSuffixes.
	ComparePointSuffixes: bytes.Compare,
	CompareRangeSuffixes: bytes.Compare,

	Split: func(key []byte) int {
		if len(key) > subjectPrefixBytes && key[0] == prefixEvent {
			return subjectPrefixBytes
		}
		return len(key)
	},
}

// ledger is a reference-counted Pebble database. It is closed when the last reference is released.
type ledger struct {
	db    *pebble.DB
	fs    vfs.FS
	dir   string
	pacer *pacer.Pacer
	refs  atomic.Int64 // includes the store's reference; never rises again from zero

	compactions *pacedCompactions
	cache       *blockCache

	// Shutdown state.
	obsolete atomic.Bool // remove the files after closing
	closed   chan struct{}
	closeErr error // the result of closing, valid once closed is closed
}

// openLedger opens or creates a database. Background errors are reported to the failed callback.
func openLedger(
	fs vfs.FS, dir string, log *slog.Logger, p *pacer.Pacer, failed func(error),
) (*ledger, error) {
	compactions := &pacedCompactions{FS: fs, pacer: p}
	options := ledgerOptions(compactions, log, failed)
	options.Cache = pebble.NewCache(options.CacheSize)
	defer options.Cache.Unref() // the database holds its own reference

	db, err := OpenDatabase(dir, options)
	if err != nil {
		return nil, fmt.Errorf("opening the ledger in %s: %w", dir, err)
	}
	compactions.db.Store(db)

	l := &ledger{
		db:          db,
		fs:          fs,
		dir:         dir,
		pacer:       p,
		compactions: compactions,
		cache:       &blockCache{blocks: options.Cache},
		closed:      make(chan struct{}),
	}
	l.refs.Store(1)
	return l, nil
}

// ledgerOptions returns a ledger's Pebble options. Fatal errors are reported to the failed
// callback.
func ledgerOptions(fs vfs.FS, log *slog.Logger, failed func(error)) *pebble.Options {
	options := &pebble.Options{
		FS:       fs,
		Comparer: comparer,
		// The format is explicit, so that a newer Pebble doesn't upgrade it by itself.
		FormatMajorVersion:          pebble.FormatValueSeparation,
		CacheSize:                   cacheBytes,
		MemTableSize:                memTableBytes,
		MemTableStopWritesThreshold: maxUnflushedBytes / memTableBytes,
		// Doubled because Pebble compacts once L0 has half this many sublevels (flushed memtables).
		L0CompactionThreshold: 2 * uncompactedBytes / memTableBytes,
		L0StopWritesThreshold: maxUncompactedBytes / memTableBytes,
		LBaseMaxBytes:         uncompactedBytes,
		Logger: logs.Pebble{
			Log:    log,
			Prefix: "ledger: ",
			Failed: func(err error) {
				failed(fmt.Errorf("fatal ledger error: %w", err))
			},
		},
		EventListener: &pebble.EventListener{
			BackgroundError: func(err error) {
				failed(fmt.Errorf("ledger disk error: %w", WithCorruptFile(err)))
			},
			DataCorruption: func(info pebble.DataCorruptionInfo) {
				failed(fmt.Errorf("%w: %s: %w", errLedger, info.Path, info.Details))
			},
		},
	}

	// Tombstone-triggered compactions repeatedly rewrite the neighbors of deleted events, which
	// takes half the CPU time of undoing an import. Ordinary compactions remove tombstones too.
	options.Experimental.TombstoneDenseCompactionThreshold = -1

	for i := range options.Levels {
		options.Levels[i].BlockSize = blockBytes
		options.Levels[i].FilterPolicy = bloom.FilterPolicy(bitsPerKey)
	}
	return options
}

// compact compacts the whole database at full speed.
func (l *ledger) compact(ctx context.Context) error {
	defer l.compactions.suspendThrottling()()
	return l.db.Compact(ctx, []byte{0}, []byte{0xff}, false)
}

// acquire takes a reference that the caller must release. It returns false if the ledger is closed.
func (l *ledger) acquire() bool {
	for {
		// A plain increment could revive a ledger that is being closed.
		n := l.refs.Load()
		if n == 0 {
			return false
		}
		if l.refs.CompareAndSwap(n, n+1) {
			return true
		}
	}
}

// release drops a reference. The last release closes the database.
func (l *ledger) release() {
	if l.refs.Add(-1) == 0 {
		l.close()
	}
}

// releaseInBackground is like release, but closes the ledger asynchronously, because deleting an
// obsolete ledger takes time proportional to its size.
func (l *ledger) releaseInBackground() {
	if l.refs.Add(-1) == 0 {
		go l.close()
	}
}

// close closes the database, and removes its files if it is obsolete.
func (l *ledger) close() {
	defer l.compactions.suspendThrottling()() // Close waits for running compactions
	l.closeErr = l.db.Close()
	if l.obsolete.Load() {
		l.closeErr = errors.Join(l.closeErr, l.fs.RemoveAll(l.dir))
	}
	close(l.closed)
}

// discard drops the store's reference to a ledger that is no longer needed. The last release
// removes the ledger's files.
func (l *ledger) discard() {
	l.obsolete.Store(true)
	l.release()
}

// sync makes all previous writes durable by syncing an empty record to Pebble's WAL.
func (l *ledger) sync() error { return l.db.LogData(nil, pebble.Sync) }

// get returns a copy of a key's value, or nil if the key doesn't exist.
func get(from pebble.Reader, key []byte) ([]byte, error) {
	value, closer, err := from.Get(key)
	if errors.Is(err, pebble.ErrNotFound) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("%w: %w", errLedger, WithCorruptFile(err))
	}
	return bytes.Clone(value), closer.Close()
}

// scan calls f for every key from lower up to but excluding upper, in order. If f returns an error,
// scan stops and returns it, except for errStop. Key and value are valid only during the call.
func scan(from pebble.Reader, lower, upper []byte, f func(key, value []byte) error) error {
	return iterate(from, &pebble.IterOptions{LowerBound: lower, UpperBound: upper},
		(*pebble.Iterator).First, f)
}

// scanPrefix is like scan, but visits the keys with the given prefix.
func scanPrefix(from pebble.Reader, prefix []byte, f func(key, value []byte) error) error {
	return scan(from, prefix, prefixEnd(prefix), f)
}

// iterate is like scan, but positions the iterator with the start callback.
func iterate(
	from pebble.Reader, options *pebble.IterOptions, start func(*pebble.Iterator) bool,
	f func(key, value []byte) error,
) (err error) {
	iter, err := from.NewIter(options)
	if err != nil {
		return fmt.Errorf("%w: %w", errLedger, err)
	}
	defer func() { err = closeIter(iter, err) }()

	return visit(iter, start(iter), f)
}

// visit calls f for the iterator's current and following pairs, until f returns an error. ok
// indicates whether the iterator is valid.
func visit(iter *pebble.Iterator, ok bool, f func(key, value []byte) error) error {
	for ; ok; ok = iter.Next() {
		value, err := iter.ValueAndErr()
		if err != nil {
			return fmt.Errorf("%w: %w", errLedger, WithCorruptFile(err))
		}

		err = f(iter.Key(), value)
		if errors.Is(err, errStop) {
			return nil
		}
		if err != nil {
			return err
		}
	}

	if err := iter.Error(); err != nil {
		return fmt.Errorf("%w: %w", errLedger, WithCorruptFile(err))
	}
	return nil
}

// closeIter closes an iterator. It returns err, or else the iterator's own error.
func closeIter(iter *pebble.Iterator, err error) error {
	closeErr := iter.Close()
	if err == nil && closeErr != nil {
		return fmt.Errorf("%w: %w", errLedger, WithCorruptFile(closeErr))
	}
	return err
}

// errStop ends an iteration early without an error.
var errStop = errors.New("stop iteration")

// scanRecords calls visit with each subject's own record in key order, starting after the given
// key, until visit returns false or maxRecordsScanned is reached. If more records remain, it
// returns the last visited key.
func scanRecords(
	db pebble.Reader, after *Key, visit func(Key, rules.Record) (more bool),
) (next *Key, err error) {
	lower := firstRecordKey(after)
	scanned := 0
	more := true
	var words []uint64
	var last Key
	err = scan(db, lower, prefixEnd([]byte{prefixRecord}), func(key, value []byte) (err error) {
		// Read one record beyond the limit to learn whether more follow.
		if !more || scanned == maxRecordsScanned {
			next = &last
			return errStop
		}
		scanned++

		if words, err = decodeRecordValue(words, key, value); err != nil {
			return err
		}
		last = decodeKey(key[1:])

		// For a linked id, this record includes data merged from the other ids. The unmerged record
		// is stored with the id's links.
		own := rules.Record(words)
		if own.HasLinks() {
			links, err := readLinks(db, last)
			if err != nil {
				return err
			}
			own = links.own
		}

		more = visit(last, own)
		return nil
	})
	return next, err
}

// firstRecordKey returns the lower bound for scanning the records after a subject, or all records
// if after is nil.
func firstRecordKey(after *Key) []byte {
	if after == nil {
		return []byte{prefixRecord}
	}

	// Appending a zero byte yields the key's immediate successor.
	return append(recordKey(nil, *after), 0)
}

// maxRecordsScanned limits the records that one call scans to about a second's work.
const maxRecordsScanned = 1_000_000

// The first byte of a ledger key is its type. Integers are big-endian, so keys sort numerically.
//
//	b from until                 a restore removed what was recorded in between
//	d due occurred_at...         retained evidence by due time, or with a value: see eraseLater
//	e pseudonym occurred_at index ordinal
//	                             an event: its stamp, the end of its retention, its caller, and its
//	                             recordings if it can be undone
//	f tenant                     the state of its retention: see retention.Tenant
//	g pseudonym from until       an undone import removed events which applied in between
//	h pseudonym hash             the first time of an erased consent: see evidence_hashes.go
//	i number                     an import: its tenant, when it was undone, and then its caller
//	l id                         a member of the cluster that stays a learner
//	m                            the metadata of the whole state
//	n tenant number              a name used in the records of a tenant, and its kind
//	o pseudonym                  the other subjects of its group, and its own record as under r
//	p tenant version             a policy: time, index, document
//	q request-id                 the outcome of a request, and the hash of its payload
//	r pseudonym                  the served record, with a CRC-32C over key and words
//	t number                     a tenant
//	u number pseudonym...        an event that an import recorded first, with the rest of its key
//	u 0...                       other replicas may have another state: see Agreement
//	x tenant                     a purged tenant, with its name until the purge has ended
const (
	prefixRestore   = 'b'
	prefixDue       = 'd'
	prefixEvent     = 'e'
	prefixRetention = 'f'
	prefixGap       = 'g'
	prefixEvidence  = 'h'
	prefixImport    = 'i'
	prefixLearner   = 'l'
	prefixMeta      = 'm'
	prefixName      = 'n'
	prefixLinks     = 'o'
	prefixPolicy    = 'p'
	prefixRequest   = 'q'
	prefixRecord    = 'r'
	prefixTenant    = 't'
	prefixImported  = 'u'
	prefixPurged    = 'x'

	// keyBytes is the length of a pseudonym.
	keyBytes = 16
	// An event key consists of type, subject, timestamp, log index and ordinal.
	subjectPrefixBytes = 1 + keyBytes
	eventKeyBytes      = subjectPrefixBytes + 8 + 8 + 4
	// An expiry key consists of its prefix, the due time, and the event key without its prefix.
	dueKeyBytes = 1 + 8 + (eventKeyBytes - 1)
)

// appendKey appends a pseudonym in big-endian order, so that ledger order matches compareKeys.
func appendKey(dst []byte, key Key) []byte {
	return binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(dst, key[0]), key[1])
}

func decodeKey(text []byte) Key {
	return Key{binary.BigEndian.Uint64(text), binary.BigEndian.Uint64(text[8:])}
}

// recordKey appends the key of the record from which a subject's checks are answered.
func recordKey(dst []byte, key Key) []byte { return appendKey(append(dst, prefixRecord), key) }

// dueKey returns the key that schedules an event for removal at due.
func dueKey(due consent.Time, eventKey []byte) []byte {
	key := binary.BigEndian.AppendUint64([]byte{prefixDue}, uint64(due))
	return append(key, eventKey[1:]...)
}

func requestKey(dst []byte, id backend.RequestID) []byte {
	return append(append(dst, prefixRequest), id[:]...)
}

func learnerKey(dst []byte, id string) []byte { return append(append(dst, prefixLearner), id...) }

func nameKey(dst []byte, tenant uint32, name event.NameID) []byte {
	dst = append(dst, prefixName)
	dst = binary.BigEndian.AppendUint32(dst, tenant)
	return binary.BigEndian.AppendUint16(dst, uint16(name))
}

func policyKey(tenant uint32, number int64) []byte {
	key := binary.BigEndian.AppendUint32([]byte{prefixPolicy}, tenant)
	return binary.BigEndian.AppendUint64(key, uint64(number))
}

// prefixEnd returns the first key after all keys with a prefix, or nil if there is none.
func prefixEnd(prefix []byte) []byte {
	after := append([]byte(nil), prefix...)

	// Increment the prefix as a big-endian integer, dropping trailing bytes that overflow.
	for i := len(after) - 1; i >= 0; i-- {
		after[i]++
		if after[i] != 0 {
			return after[:i+1]
		}
	}
	return nil
}

// valueFormat is the first byte of every ledger value, except for records, names and tenants.
const valueFormat = 2

// readValue checks a ledger value's format byte, and returns a reader for the rest.
func readValue(value []byte) fieldReader {
	reader := readFields(value)
	format := reader.Byte()
	if reader.Err == nil && format != valueFormat {
		reader.Fail(fmt.Errorf("%w (found format %d, expected %d)",
			ErrFormat, format, valueFormat))
	}
	return reader
}

// withErrFormat adds ErrFormat to an error about a record or an event that another version wrote.
func withErrFormat(err error) error {
	if errors.Is(err, version.ErrUnknownFormat) {
		return fmt.Errorf("%w (%w)", ErrFormat, err)
	}
	return err
}

// The value of a record is a CRC-32C and the record's words. The checksum covers the key too, so a
// record under a wrong key is detected.
const recordChecksumBytes = crc32.Size

// appendRecordValue appends a record's ledger value, with a checksum that also covers key.
func appendRecordValue(dst, key []byte, words []uint64) []byte {
	start := len(dst)
	dst = slices.Grow(dst, recordChecksumBytes+8*len(words))
	dst = append(dst, 0, 0, 0, 0) // room for the checksum
	for _, word := range words {
		dst = binary.LittleEndian.AppendUint64(dst, word)
	}

	checksum := recordChecksum(key, dst[start+recordChecksumBytes:])
	binary.LittleEndian.PutUint32(dst[start:], checksum)
	return dst
}

func recordChecksum(key, words []byte) uint32 {
	return crc32.Update(crc32.Checksum(key, codec.Castagnoli), codec.Castagnoli, words)
}

// decodeRecordValue verifies and decodes a record, reusing buf if it is large enough.
func decodeRecordValue(buf []uint64, key, value []byte) ([]uint64, error) {
	const wordBytes = int(unsafe.Sizeof(uint64(0)))
	size := len(value) - recordChecksumBytes
	switch {
	case len(key) != subjectPrefixBytes:
		return nil, fmt.Errorf("%w: key %x has %d bytes, expected %d",
			errLedger, key, len(key), subjectPrefixBytes)
	case size <= 0 || size%wordBytes != 0 || size/wordBytes > recordmem.MaxRecordWords:
		return nil, fmt.Errorf("%w: record %x has invalid length %d", errLedger, key, len(value))
	case recordChecksum(key, value[recordChecksumBytes:]) != binary.LittleEndian.Uint32(value):
		return nil, fmt.Errorf("%w: checksum mismatch in record %x", errLedger, key)
	}

	buf = slices.Grow(buf[:0], size/wordBytes)
	for rest := value[recordChecksumBytes:]; len(rest) > 0; rest = rest[wordBytes:] {
		buf = append(buf, binary.LittleEndian.Uint64(rest))
	}

	if err := rules.Record(buf).Validate(); err != nil {
		return nil, fmt.Errorf("%w: invalid record %x: %w", errLedger, key, withErrFormat(err))
	}
	return buf, nil
}
