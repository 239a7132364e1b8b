package store

import (
	"fmt"
	"io"
	"log/slog"
	"maps"
	"slices"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/version"
)

// Contents describes the content of a snapshot stream.
type Contents struct {
	Index uint64
	Epoch uint64
	// KeyCheck is a fingerprint of the pseudonym key. It is valid only if Keyed is set.
	KeyCheck [16]byte
	Keyed    bool
	Stamp    consent.Time // timestamp of the newest log entry

	Tenants  []TenantContents // the tenants, sorted by name
	Subjects int
	Events   int           // all events, including those that are kept as evidence
	Policies int           // all versions of all tenants
	Rules    version.Rules // minimum rules version to restore the stream
	Outdated int           // number of records with outdated rules: see MigrateStream

	RecordBytes int64 // estimated memory of the records and their index
}

// recordOverheadBytes is the memory for a record's key, and for its part of the index.
const recordOverheadBytes = 16 + 12

// TenantContents describes a tenant in a snapshot stream.
type TenantContents struct {
	Name   string
	Policy int64 // the newest version; 0 for none
}

// Inspect reads a whole stream and returns its contents. It succeeds only if this version can
// restore all of it: it verifies every checksum, and reads every record, event, policy and name as
// a restore would. It returns ErrSnapshot for an invalid stream. Inspect needs little memory, and
// no disk.
func Inspect(stream io.Reader) (Contents, error) {
	inspector, err := newInspector(rules.KnownRules())
	if err != nil {
		return Contents{}, err
	}
	defer inspector.ledger.release()

	err = readSnapshot(stream, func(key, value []byte) error {
		return snapshotError(inspector.add(key, value))
	})
	if err != nil {
		return Contents{}, err
	}

	// The contents are complete only after finish.
	err = inspector.finish()
	return inspector.contents, snapshotError(err)
}

// importedKeyBytes is the length of an importedKey: a type byte, the import number, and the event
// key without its type byte.
const importedKeyBytes = 1 + 8 + (eventKeyBytes - 1)

// inspector verifies the key-value pairs of a stream. Any error from it means invalid input.
type inspector struct {
	contents Contents
	rules    rules.RuleSet

	// last holds the most recently decoded value of each type, so that a restore doesn't have to
	// decode it again.
	last struct {
		event  *storedEvent
		record rules.Record
		links  storedLinks
	}
	arena eventArena // backs last.event

	// ledger is an in-memory copy of the stream's metadata, tenants, names, policies and learners,
	// so that finish can read them with the startup code.
	ledger *ledger

	// recordTenants is the set of tenants referenced by the records read so far.
	recordTenants map[uint32]struct{}

	// linked verifies that every record with links has a prefixLinks pair, and vice versa. Each of
	// the two XORs the subject's pseudonym into it, so it ends up zero if none is missing.
	linked Key
}

// newInspector returns an inspector that supports the given rules. The caller must release its
// ledger.
func newInspector(known rules.RuleSet) (*inspector, error) {
	silent := slog.New(slog.DiscardHandler)
	inMemory, err := openLedger(vfs.NewMem(), "inspected", silent, nil, func(error) {})
	if err != nil {
		return nil, err
	}
	return &inspector{ledger: inMemory, recordTenants: map[uint32]struct{}{}, rules: known}, nil
}

// add verifies one key-value pair, and accounts for it in i.contents. If the pair uses a key type
// or field from a newer rules version, it raises Contents.Rules, because older releases can't read
// it.
func (i *inspector) add(key, value []byte) error {
	switch key[0] {
	case prefixEvent:
		return i.addEvent(key, value)
	case prefixRecord:
		return i.addRecord(key, value)
	case prefixLinks:
		return i.addLinks(key, value)
	case prefixEvidence:
		i.require(version.ReplayTimeRules)
		_, err := decodeEvidence(key, value)
		return err
	case prefixRestore, prefixGap:
		i.require(version.ReplayTimeRules)
		_, _, err := decodeGap(key, value)
		return err
	case prefixRequest:
		if err := checkLength(key, 1+len(backend.RequestID{})); err != nil {
			return err
		}
		_, err := decodeOutcome(key, value)
		return err
	case prefixDue:
		_, _, err := parseDueKey(key)
		return err
	case prefixImport:
		i.require(version.ImportUndoRules)
		imported, err := decodeImport(key, value)
		if imported.caller != "" {
			i.require(version.SharedUnlinkRules)
		}
		return err
	case prefixImported:
		return checkLength(key, importedKeyBytes)
	case prefixPolicy:
		return i.addPolicy(key, value)
	case prefixRetention, prefixPurged:
		i.require(version.LinkedReplayRules)
		return i.ledger.db.Set(key, value, pebble.NoSync)
	case prefixName, prefixTenant, prefixMeta, prefixLearner:
		return i.ledger.db.Set(key, value, pebble.NoSync) // finish verifies these pairs
	default:
		return fmt.Errorf("%w (unknown key %q)", ErrFormat, key)
	}
}

// require raises the minimum rules version that is needed to restore the stream.
func (i *inspector) require(needed version.Rules) {
	i.contents.Rules = max(i.contents.Rules, needed)
}

// addEvent verifies an event, and counts it.
func (i *inspector) addEvent(key, value []byte) (err error) {
	i.contents.Events++
	i.arena.reset()
	if i.last.event, err = i.arena.add(key, value); err != nil {
		return err
	}
	i.require(i.last.event.requiredRules())
	return nil
}

// addLinks verifies a prefixLinks pair. It holds a subject's links, and its record without the
// linked ids' events.
func (i *inspector) addLinks(key, value []byte) (err error) {
	if i.last.links, err = decodeLinksValue(key, value); err != nil {
		return err
	}
	i.toggleLinked(key)
	return nil
}

// addRecord verifies and counts a subject's record. It remembers the record's tenant and whether it
// has links, so that finish can verify that the stream contains those too.
func (i *inspector) addRecord(key, value []byte) (err error) {
	i.contents.Subjects++
	if i.last.record, err = decodeRecordValue(i.last.record, key, value); err != nil {
		return err
	}

	record := i.last.record
	i.recordTenants[record.Tenant()] = struct{}{}
	i.contents.RecordBytes += recordOverheadBytes + 8*int64(len(record))
	i.require(record.FoldedBy())
	if isOutdated(record) {
		i.contents.Outdated++
	}
	if record.HasLinks() {
		i.toggleLinked(key)
	}
	return nil
}

// addPolicy saves a policy version, which finish later loads along with its tenant.
func (i *inspector) addPolicy(key, value []byte) error {
	i.contents.Policies++
	_, needed := readPolicyRules(value)
	i.require(needed)

	if err := checkLength(key, len(policyKey(0, 0))); err != nil {
		return err
	}
	return i.ledger.db.Set(key, value, pebble.NoSync)
}

// toggleLinked XORs the key's pseudonym into i.linked.
func (i *inspector) toggleLinked(key []byte) {
	subject := decodeKey(key[1:])
	i.linked[0] ^= subject[0]
	i.linked[1] ^= subject[1]
}

// checkLength returns errLedger unless key is want bytes long.
func checkLength(key []byte, want int) error {
	if len(key) != want {
		return fmt.Errorf("%w: key %x has %d bytes, expected %d", errLedger, key, len(key), want)
	}
	return nil
}

// finish verifies that all data referenced by the records is present and readable.
func (i *inspector) finish() error {
	if i.linked != (Key{}) {
		return fmt.Errorf("%w: missing record for a linked id", errLedger)
	}

	metadata, err := readMetadata(i.ledger.db)
	if err != nil {
		return err
	}
	if !acceptsWrites(&metadata) {
		return fmt.Errorf("%w: timestamp %d or request expiry horizon %d is out of range",
			errLedger, metadata.stamp, metadata.horizon)
	}
	i.contents.Index = metadata.applied
	i.contents.Epoch = metadata.epoch
	i.contents.Stamp = metadata.stamp
	i.contents.KeyCheck = metadata.keyCheck
	i.contents.Keyed = metadata.hasKeyCheck

	if err := i.listTenants(metadata.epoch); err != nil {
		return err
	}
	_, err = readLearners(i.ledger.db)
	return err
}

// acceptsWrites reports whether a state with this metadata could accept writes after a restore.
// There must be room for a later entry timestamp, and new request ids must not already count as
// expired.
func acceptsWrites(metadata *meta) bool {
	if metadata.stamp >= event.MaxTime {
		return false
	}
	newestRequestSecond := uint64(max(metadata.stamp, 0)+requestWindow) / second
	return metadata.horizon <= newestRequestSecond
}

// listTenants adds the tenants to the contents, and verifies that every record's tenant exists.
func (i *inspector) listTenants(epoch uint64) error {
	tenants, err := readTenants(i.ledger.db, epoch, i.rules)
	if err != nil {
		return err
	}

	for _, name := range slices.Sorted(maps.Keys(tenants)) {
		tenant := tenants[name]
		delete(i.recordTenants, tenant.Number)

		listed := TenantContents{Name: name}
		if tenant.Policy != nil {
			listed.Policy = tenant.Policy.Version
		}
		i.contents.Tenants = append(i.contents.Tenants, listed)
	}

	// Records of a tenant that is being purged are valid, although the tenant is already deleted.
	retained, err := readRetention(i.ledger.db)
	if err != nil {
		return err
	}
	for number := range retained.Purging() {
		delete(i.recordTenants, number)
	}

	if len(i.recordTenants) > 0 {
		return fmt.Errorf("records refer to unknown tenant %d",
			slices.Min(slices.Collect(maps.Keys(i.recordTenants))))
	}
	return nil
}
