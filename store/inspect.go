package store

import (
	"bufio"
	"crypto/sha256"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"slices"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/consentd/consentd/consent"
)

// Contents describes the content of a snapshot stream.
type Contents struct {
	Index    uint64
	Epoch    uint64
	KeyCheck [16]byte // of the pseudonym key, if Keyed
	Keyed    bool
	Stamp    consent.Time // of the newest entry

	Tenants  []TenantContents // sorted by name
	Subjects int
	Events   int           // including events kept as evidence
	Policies int           // all versions of all tenants
	Rules    consent.Rules // that a replica must know to restore the stream
	Outdated int           // records of outdated rules: see MigrateStream
}

// TenantContents describes a tenant in a snapshot stream.
type TenantContents struct {
	Name   string
	Policy int64 // the newest version; 0 for none
}

// Inspect reads a whole stream and returns its contents. It succeeds only if this version can
// restore all of it: it verifies every checksum, and reads every record, event, policy and name as
// a restore would. ErrSnapshot means that the stream is at fault. Inspect needs little memory, and
// no disk.
func Inspect(r io.Reader) (c Contents, err error) {
	i, err := newInspector(consent.KnownRules())
	if err != nil {
		return c, err
	}
	defer i.ledger.release()
	if err := readSnapshot(
		r, func(key, value []byte) error { return snapshotError(i.add(key, value)) },
	); err != nil {
		return c, err
	}
	err = i.finish() // before the contents are read, because it completes them
	return i.contents, snapshotError(err)
}

// inspector verifies the pairs of a stream. All its errors are caused by the pairs.
type inspector struct {
	contents      Contents
	ledger        *ledger             // in memory, with the stream's tenants, names and policies
	recordTenants map[uint32]struct{} // the tenants of the records read so far
	// over the pseudonyms of linked subjects: zero if each of them has both of its records
	linked Key
	words  []uint64
	rules  consent.RuleSet
}

// newInspector returns an inspector for a version that knows some rules. The caller must close it.
func newInspector(rules consent.RuleSet) (*inspector, error) {
	// Tenants, names and policies are read from a ledger, as at a start.
	silent := slog.New(slog.DiscardHandler)
	l, err := openLedger(vfs.NewMem(), "inspected", silent, nil, func(error) {})
	if err != nil {
		return nil, err
	}
	return &inspector{ledger: l, recordTenants: map[uint32]struct{}{}, rules: rules}, nil
}

// add verifies one pair.
func (i *inspector) add(key, value []byte) (err error) {
	switch key[0] {
	case prefixEvent:
		i.contents.Events++
		var e storedEvent
		if e, err = decodeEventValue(key, value); err == nil {
			i.contents.Rules = max(i.contents.Rules, e.requiredRules())
		}
	case prefixRecord:
		i.contents.Subjects++
		if i.words, err = decodeRecordValue(i.words, key, value); err == nil {
			i.recordTenants[consent.Record(i.words).Tenant()] = struct{}{}
			i.contents.Rules = max(i.contents.Rules, consent.Record(i.words).FoldedBy())
			if isOutdated(i.words) {
				i.contents.Outdated++
			}
			if consent.Record(i.words).HasLinks() {
				i.toggleLinked(key)
			}
		}
	case prefixLinks:
		if _, err = decodeLinksValue(key, value); err == nil {
			i.toggleLinked(key)
		}
	case prefixEvidence:
		i.contents.Rules = max(i.contents.Rules, consent.ThirdRules)
		_, err = decodeEvidence(key, value)
	case prefixRestore, prefixGap:
		i.contents.Rules = max(i.contents.Rules, consent.ThirdRules)
		_, _, err = decodeGap(key, value)
	case prefixRequest:
		if err = checkLength(key, 1+len(consent.RequestID{})); err == nil {
			_, err = decodeOutcome(key, value)
		}
	case prefixDue:
		_, _, err = parseDueKey(key)
	case prefixImport:
		i.contents.Rules = max(i.contents.Rules, consent.FourthRules)
		var imported *importState
		if imported, err = decodeImport(key, value); imported.caller != "" {
			i.contents.Rules = max(i.contents.Rules, consent.SixthRules)
		}
	case prefixImported:
		err = checkLength(key, len(importedKey(0, make([]byte, eventKeyBytes))))
	case prefixPolicy:
		i.contents.Policies++
		if err = checkLength(key, len(policyKey(0, 0))); err == nil {
			err = i.ledger.db.Set(key, value, pebble.NoSync)
		}
		_, rules := readPolicyRules(value)
		i.contents.Rules = max(i.contents.Rules, rules)
	case prefixName, prefixTenant, prefixMeta, prefixLearner:
		err = i.ledger.db.Set(key, value, pebble.NoSync)
	default:
		err = fmt.Errorf("%w: the key %q", ErrFormat, key)
	}
	return err
}

// toggleLinked adds the subject of a key to the linked ones, or removes it.
func (i *inspector) toggleLinked(key []byte) {
	subject := decodeKey(key[1:])
	i.linked[0] ^= subject[0]
	i.linked[1] ^= subject[1]
}

func checkLength(key []byte, want int) error {
	if len(key) != want {
		return fmt.Errorf("%w: the key %x has %d bytes, not %d", ErrLedger, key, len(key), want)
	}
	return nil
}

// finish verifies that everything that the records refer to is in the stream and readable.
func (i *inspector) finish() error {
	if i.linked != (Key{}) {
		return fmt.Errorf("%w: a linked id lacks one of its records", ErrLedger)
	}
	value, err := get(i.ledger.db, []byte{prefixMeta})
	if err != nil {
		return err
	}
	m, err := decodeMeta(value)
	if err != nil {
		return err
	}
	if m.stamp >= consent.MaxTime || m.horizon > uint64(max(m.stamp, 0)+requestWindow)/second {
		return fmt.Errorf("%w: nothing could follow its stamp %d and horizon %d",
			ErrLedger, m.stamp, m.horizon)
	}
	i.contents.Index, i.contents.Epoch, i.contents.Stamp = m.applied, m.epoch, m.stamp
	i.contents.KeyCheck, i.contents.Keyed = m.keyCheck, m.hasKeyCheck
	tenants, err := readTenants(i.ledger.db, m.epoch, i.rules)
	if err != nil {
		return err
	}
	for _, name := range slices.Sorted(maps.Keys(tenants)) {
		t := tenants[name]
		delete(i.recordTenants, t.Number)
		held := TenantContents{Name: name}
		if t.Policy != nil {
			held.Policy = t.Policy.Version
		}
		i.contents.Tenants = append(i.contents.Tenants, held)
	}
	if len(i.recordTenants) > 0 {
		return fmt.Errorf("it has records of tenant %d, and no such tenant",
			slices.Min(slices.Collect(maps.Keys(i.recordTenants))))
	}
	_, err = readLearners(i.ledger.db)
	return err
}

// StateHash returns a hash over all replicated state except the applied index. Stores that have
// applied the same entries have the same hash. StateHash also compares the records in memory with
// those in the ledger. It blocks writes, so it is for tests and manual comparisons.
func (s *Store) StateHash() ([32]byte, error) {
	s.applying.Lock()
	defer s.applying.Unlock()
	if s.closed.Load() {
		return [32]byte{}, ErrClosed
	}
	st := s.state.Load()
	sum := sha256.New()
	out := &snapshotWriter{to: bufio.NewWriterSize(sum, snapshotBufferBytes)}
	records := 0
	common := st.meta
	common.applied = 0
	// from memory, because the ledger has no metadata before the first entry
	out.writeBytes(common.encode())
	err := scanState(st.ledger.db, st.meta.horizon, func(key, value []byte) error {
		switch key[0] {
		case prefixMeta:
			return nil
		case prefixRecord:
			records++
			want, err := decodeRecordValue(nil, key, value)
			if err != nil {
				return err
			}
			var buf Buffer
			if got := st.memory.Get(decodeKey(key[1:]), &buf); !slices.Equal(got, want) {
				return fmt.Errorf("%w: the record %x differs from the one in memory", ErrLedger, key)
			}
		}
		out.writeBytes(key)
		out.writeBytes(value)
		return out.err
	})
	if err == nil && records != st.memory.Len() {
		err = fmt.Errorf("%w: it has %d records, and memory has %d",
			ErrLedger, records, st.memory.Len())
	}
	if err == nil && st.countRecords() != st.recordSum.Load() {
		err = fmt.Errorf("%w: the checksum doesn't match the records", ErrLedger)
	}
	if err == nil {
		err = out.to.Flush()
	}
	return [32]byte(sum.Sum(nil)), err
}
