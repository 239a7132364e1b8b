package store

import (
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/apierrors"
	"github.com/consentd/consentd/internal/retention"
)

// A restore keeps the opt-outs that the backup lacks, but retention may have deleted some of them.
// The consents that they ended have expired, and have to stay expired. So the restored state gets
// the traces of the replaced state, and its policies have to agree with them.

// errRetentionConflict is the cause of a restore that all replicas refuse because of retention.
var errRetentionConflict = apierrors.WithText(consent.ErrBackup, "nothing was restored")

// checkPurges refuses a backup that was made during the purge of a tenant which exists again. The
// purge would go on, and delete the new tenant's opt-outs.
func checkPurges(replaced *replacedState, restored *state) error {
	purging := restored.retention.Load().Purging()
	for _, name := range slices.Sorted(maps.Values(purging)) {
		if replaced.tenants[name] != nil {
			return fmt.Errorf("%w: the backup was made while tenant %s was being purged, so it "+
				"can't keep the opt-outs of that tenant: use another backup",
				errRetentionConflict, name)
		}
	}
	return nil
}

// mergeRetention adds the retention state of the replaced state to a transaction of the restored
// state, which has the kept policies already.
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
		txn.retention.edit().Tenants[tenant.Number] = merged
	}
	return nil
}

func checkRestoredPolicy(
	state retention.Tenant, tenant *consent.Tenant, current *consent.Policy,
) error {
	conflict, ok := errors.AsType[*consent.PolicyError](state.CheckPolicy(tenant, nil, current))
	if !ok {
		return nil
	}
	return fmt.Errorf("%w: restore into a new cluster, because the restored policy of tenant %s "+
		"needs records that are deleted: %s", errRetentionConflict, tenant.Name,
		conflict.Faults[0].Message)
}
