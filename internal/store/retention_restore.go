package store

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/apierrors"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/policy"
	"github.com/consentd/consentd/internal/rules/retention"
	"github.com/consentd/consentd/internal/store/internal/recordmem"
)

// A restore keeps opt-outs that are missing from the backup, but can't keep those that retention
// has deleted. The consents that they overrode have expired, and must stay expired. The restored
// state therefore inherits the metadata about past deletions, and its policies must be compatible
// with that metadata.

// errRetentionConflict is returned on all replicas for a restore that conflicts with retention.
var errRetentionConflict = apierrors.WithText(consent.ErrBackup, "nothing was restored")

// finishPurges completes the purges that were in progress when the backup was taken. This frees the
// tenant names, because a recreated tenant may have opt-outs that the restore must keep.
func (k *survivorKeeper) finishPurges() error {
	purging := k.to.retention.Load().Purging()
	if len(purging) == 0 {
		return nil
	}

	scanner := k.to.memory.NewScanner()
	for shard := range recordmem.Shards {
		subjects := map[uint32][]Key{}
		for key, words := range scanner.Shard(shard) {
			k.loop.Pace()
			if tenant := rules.Record(words).Tenant(); purging[tenant] != "" {
				subjects[tenant] = append(subjects[tenant], key)
			}
		}

		for tenant, keys := range subjects {
			txn := k.begin()
			txn.retention.purgeSubjects(txn, &retention.Command{Tenant: tenant, Subjects: keys})
		}
		if err := cmp.Or(k.commit(), k.ctx.Err()); err != nil {
			return err
		}
	}

	for tenant := range purging {
		k.begin().retention.edit().Purged[tenant] = ""
	}
	return k.commit()
}

// isPurged reports whether a subject of the replaced state belongs to a purged tenant.
func (k *survivorKeeper) isPurged(subject Key) bool {
	if len(k.from.retention.Purged) == 0 {
		return false
	}
	replaced, _ := k.recordsOf(subject)
	return k.from.retention.IsPurged(replaced.Tenant())
}

// isForgotten is like mergeFilter.isForgotten, but looks up the subject's record.
func (k *survivorKeeper) isForgotten(subject Key) bool {
	if k.merge == nil {
		return false
	}
	replaced, _ := k.recordsOf(subject)
	return k.merge.isForgotten(subject, replaced)
}

// mergeRetention merges the replaced state's retention metadata into txn. The restored state must
// already contain the policies that were carried over.
func mergeRetention(replaced *replacedState, txn *entryTxn) error {
	for _, name := range slices.Sorted(maps.Keys(txn.tenantsBefore)) {
		tenant := txn.tenantsBefore[name]
		merged, hasState := txn.retention.Tenants[tenant.Number]
		current := tenant.Policy

		if former := replaced.tenants[name]; former != nil {
			if state, found := replaced.retention.Tenants[former.Number]; found {
				merged, hasState, current = state.Merge(merged), true, former.Policy
			}
		}
		if !hasState || tenant.Policy == nil {
			continue
		}

		if err := checkRestoredPolicy(merged, tenant, current); err != nil {
			return err
		}
		if txn.hasOldRetention() {
			if err := merged.CheckKeyStays(tenant); err != nil {
				return fmt.Errorf("%w: tenant %s: %w", errRetentionConflict, tenant.Name, err)
			}
		}
		txn.retention.edit().Tenants[tenant.Number] = merged
	}
	return nil
}

func checkRestoredPolicy(
	state retention.Tenant, tenant *policy.Tenant, current *policy.Policy,
) error {
	conflict, ok := errors.AsType[*policy.Error](state.CheckPolicy(tenant, nil, current))
	if !ok {
		return nil
	}
	return fmt.Errorf("%w: the restored policy of tenant %s needs deleted records (%s): "+
		"restore into a new cluster instead", errRetentionConflict, tenant.Name,
		conflict.Faults[0].Message)
}
