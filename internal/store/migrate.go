package store

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/version"
)

// Records with outdated rules are refolded whenever a state is opened (at startup, from a snapshot
// or from a backup), so checks never read one. Each record stores its rules version, and each batch
// is atomic, so the migration resumes after a crash.
//
// A record that stores no facts is never migrated, whatever its format. It stays unchanged until
// its next event, as it did in the previous release.

// migrationBatch is the number of records per write batch, not counting their linked ids.
const migrationBatch = 256

// isOutdated reports whether a record has facts that were folded by outdated rules.
func isOutdated(record rules.Record) bool { return record.NeedsRefold(version.OldestFold) }

// migrate refolds a state's outdated records before the state is used. total is the number of such
// records.
func (s *Store) migrate(ctx context.Context, st *state, total int64) error {
	// Don't migrate under the wrong pseudonym key: the hashes of erased consents wouldn't match, so
	// their replays would look new. Skipping is safe, because a replica refuses to start with the
	// wrong key, and a backup is migrated when it is restored.
	if total == 0 || st.hasOtherPseudonymKey() {
		return nil
	}

	log := s.options.Logger
	log.Info("migrating records of an older version", "done", 0, "records", total)
	began := time.Now()
	reportedAt := began

	done := 0
	var after *Key
	for more := true; more; more = after != nil {
		if err := ctx.Err(); err != nil {
			return err
		}

		subjects, next, err := subjectsToRefold(
			st.ledger.db, version.OldestFold, after, s.options.migrationBatch)
		if err != nil {
			return err
		}
		after = next

		migrated, err := s.migrateBatch(st, subjects)
		if err != nil {
			return err
		}
		done += migrated

		if time.Since(reportedAt) >= reportInterval {
			log.Info("migrating records of an older version", "done", done, "records", total)
			reportedAt = time.Now()
		}
	}

	log.Info("migrated records of an older version", "records", done,
		"took", time.Since(began).Round(time.Millisecond))
	return st.ledger.sync()
}

// hasOtherPseudonymKey reports whether the state was written with a different pseudonym key. It
// returns false if the state stores no fingerprint of its key.
func (st *state) hasOtherPseudonymKey() bool {
	stored := st.meta.keyCheck
	return stored != [16]byte{} && stored != st.pseudonyms.CheckValue()
}

// migrateBatch refolds the subjects' histories, and returns the number of migrated records. Linked
// ids are migrated together, because checks read a merge of their records, which must not include
// an outdated one.
func (s *Store) migrateBatch(st *state, subjects []Key) (migrated int, err error) {
	// A migration isn't a log entry, so it doesn't advance the index, the timestamp or the request
	// expiry horizon.
	stamp := st.meta.stamp
	times := EntryTimes{Stamp: stamp, Now: stamp, DueBy: stamp}
	txn := s.beginTxn(st, st.meta.applied, times, false, 0)
	defer func() { err = errors.Join(err, txn.batch.Close()) }()
	txn.meta = st.meta
	txn.loop = s.options.Pacer.Loop()

	// Record that this state may differ from those of other replicas, which may migrate at
	// different log indexes.
	markDeviating(txn)

	txn.prefetchHistories(subjects)
	tenants := txn.tenantsByNumber()

	// The loop appends each migrated subject's linked ids to the list.
	for i := 0; i < len(subjects); i++ {
		txn.loop.Pace()
		if !refoldOlder(txn, subjects[i], tenants) {
			continue
		}
		migrated++

		if links := txn.subject(subjects[i]).links; links != nil {
			for _, other := range links.others {
				subjects = append(subjects, other.Key)
			}
		}
	}

	if err := mergeAndCommit(txn); err != nil {
		return 0, err
	}
	return migrated, nil
}

// MigrateStream copies a snapshot stream, and migrates its outdated records: see
// Contents.Outdated. It builds the state in memory and in a new Options.Dir, which the caller
// removes.
func MigrateStream(options Options, from io.Reader, to io.Writer) (err error) {
	temporary, err := Open(options)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, temporary.Close()) }()

	// Restore migrates the records when it opens the new state.
	if err := temporary.Restore(from); err != nil {
		return err
	}

	// All replicas get the same migrated stream, so their states won't differ.
	if err := temporary.SetAgreement(Settled); err != nil {
		return err
	}

	snapshot, err := temporary.Snapshot()
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, snapshot.Close()) }()

	if _, err := snapshot.WriteTo(to); err != nil {
		return fmt.Errorf("writing the migrated state: %w", err)
	}
	return nil
}
