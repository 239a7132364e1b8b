package store

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/rules/policy"
)

// MergedPolicy reports whether a merge has applied the source's policy of a tenant.
type MergedPolicy struct {
	Tenant string
	Source int64 // the policy's version in the source
	// Before and After are the cluster's newest versions. Version 0 means no policy.
	Before, After int64
	// SkippedBecause is the reason why the cluster's policy stays, or "" if it doesn't.
	SkippedBecause string
}

// policyMerger copies the newer policies of a merge's source, and its retention metadata. Neither
// can fail the merge, because the source's opt-outs matter more.
type policyMerger struct {
	keeper *survivorKeeper
	before map[string]*policy.Tenant // the cluster's tenants before the merge
}

// run returns the source's policies that differ from the cluster's.
func (m policyMerger) run() (list []MergedPolicy, err error) {
	k := m.keeper
	for _, name := range slices.Sorted(maps.Keys(k.from.tenants)) {
		theirs := k.from.tenants[name]
		if theirs.Policy == nil {
			continue
		}

		merged, differs, err := m.mergePolicy(theirs)
		if err := errors.Join(err, k.commit()); err != nil {
			return nil, err
		}
		if differs {
			list = append(list, merged)
		}

		m.mergeRetention(theirs)
	}
	return list, k.commit()
}

// mergePolicy applies the policy of one of the source's tenants, or finds a reason not to.
func (m policyMerger) mergePolicy(theirs *policy.Tenant) (_ MergedPolicy, differs bool, _ error) {
	k := m.keeper
	own, diverges, err := k.backupPolicy(theirs.Name, theirs)
	if err != nil {
		return MergedPolicy{}, false, err
	}
	source, err := readPolicy(k.from.snapshot.pinned,
		policyRef{theirs.Number, theirs.Policy.Version}, 0)
	if err != nil || bytes.Equal(source.Document, own.Document) {
		return MergedPolicy{}, false, err
	}

	// A tenant that was created again may begin with the same versions as the purged one.
	diverges = diverges || own.Version != 0 && k.merge.mayBePurged(theirs.Number)

	merged := MergedPolicy{
		Tenant: theirs.Name,
		Source: source.Version,
		Before: own.Version,
		After:  own.Version,
	}
	merged.SkippedBecause, err = m.reasonToSkip(theirs, &source, &own, diverges)
	if err != nil || merged.SkippedBecause != "" {
		return merged, true, err
	}

	first := own.Version + 1
	if diverges {
		first = source.Version
	}
	merged.After, err = m.copyVersions(theirs, first, &own)
	if merged.After == merged.Before {
		merged.SkippedBecause = "it exceeds the limit on tenants or permission names"
	}
	return merged, true, err
}

// copyVersions stores the source's policy versions from first on, after the cluster's own newest
// version. It returns the newest version's number.
func (m policyMerger) copyVersions(
	theirs *policy.Tenant, first int64, own *backend.PolicyVersion,
) (newest int64, err error) {
	k := m.keeper
	newest = own.Version
	for version := first; version <= theirs.Policy.Version; version++ {
		stored, err := readPolicy(k.from.snapshot.pinned, policyRef{theirs.Number, version}, 0)
		if err != nil {
			return 0, err
		}

		// The copy must not predate the cluster's policy, which the restore of the merged state
		// would then bring back. Nor may it predate a purge, which the next merge would then miss.
		stored.PutAt = max(stored.PutAt, own.PutAt, k.merge.purgedBy[theirs.Number])

		txn := k.begin()
		if next, err := withPolicy(txn, txn.tenant(theirs.Name), &stored); err == nil {
			newest = putPolicy(txn, next, &stored)
		}
	}
	return newest, nil
}

// reasonToSkip returns why the source's policy must not replace the cluster's own, or "". diverges
// is false if the source's versions continue the cluster's.
func (m policyMerger) reasonToSkip(
	theirs *policy.Tenant, source, own *backend.PolicyVersion, diverges bool,
) (string, error) {
	k := m.keeper
	if own.Version == 0 {
		return "", nil
	}

	if diverges {
		// A cluster that starts empty stores its --policy file again. That doesn't make the
		// document newer than the versions that have replaced it.
		version, err := m.versionOf(theirs.Name, source.Document)
		switch {
		case err != nil:
			return "", err
		case version != 0:
			return fmt.Sprintf("the cluster had it as version %d, and replaced it", version), nil
		case source.PutAt <= own.PutAt:
			return "the cluster's policy was applied later", nil
		}
	}

	err := k.store.CheckPolicy(theirs.Name, theirs.Policy, source.Document)
	if conflict, isConflict := errors.AsType[*policy.Error](err); isConflict {
		return conflict.Faults[0].Message, nil
	}
	return "", nil // copyVersions skips a policy that can't be bound
}

// versionOf returns the cluster's newest policy version with the given document, or 0.
func (m policyMerger) versionOf(tenant string, document []byte) (int64, error) {
	ours := m.before[tenant]
	for version := ours.Policy.Version; version > 0; version-- {
		old, err := readPolicy(m.keeper.to.ledger.db, policyRef{ours.Number, version}, 0)
		if err != nil || bytes.Equal(old.Document, document) {
			return version, err
		}
	}
	return 0, nil
}

// mergeRetention adds the traces of the source's deletions to the cluster's, and keeps the
// cluster's clock. Its policy must be in place.
func (m policyMerger) mergeRetention(theirs *policy.Tenant) {
	k := m.keeper
	ours := k.to.tenants()[theirs.Name]
	merged, hasState := k.from.retention.Tenants[theirs.Number]
	if !hasState || ours == nil || ours.Policy == nil {
		return
	}

	txn := k.begin()
	current := ours.Policy
	if own, found := txn.retention.Tenants[ours.Number]; found {
		merged = own.Merge(merged)
		current = m.before[theirs.Name].Policy
	}

	// The cluster's policy may need records that only the source has deleted. The merge doesn't
	// cause that loss, but the restore of its result would be rejected with those traces.
	if checkRestoredPolicy(merged, ours, current) == nil {
		txn.retention.edit().Tenants[ours.Number] = merged
	}
}
