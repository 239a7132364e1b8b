package store

import (
	"context"
	"errors"
	"io"
	"maps"
	"slices"

	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/version"
	"github.com/consentd/consentd/internal/store/internal/recordmem"
)

// Merger adds the restrictions of a backup, the source, to a copy of a cluster's state. The result
// is that of restoring the cluster's state over the source, except where the cluster has deleted
// data or replaced a policy: see mergeFilter and policyMerger.
//
// One replica merges and replicates the result, so releases needn't agree on how to merge. At most
// one of the two states is in memory at a time. A Merger isn't safe for concurrent use.
type Merger struct {
	merged *Store
	source *state // nil once Merge has consumed it
}

// MergeReport describes what a merge has taken from its source.
type MergeReport struct {
	// Added counts the source's events that were added, excluding links and retractions.
	// AddedConsents counts the consents among them, all of which have a start or end date.
	Added, AddedConsents uint64
	// MissingConsents counts the consents that only the source had, and that weren't added. It
	// omits those that were retracted, erased or undone, that retention would delete, or whose
	// tenant is in WithoutConsents.
	MissingConsents uint64
	// AddedTenants lists the tenants that only the source had, sorted.
	AddedTenants []string
	// WithoutConsents lists the source's tenants that the cluster may have purged, sorted. None of
	// their consents is added.
	WithoutConsents []string
	// Policies lists the source's policies that differ from the cluster's, sorted by tenant.
	Policies []MergedPolicy
}

// NewMerger unpacks a snapshot stream into options.Dir, which must not exist yet. It returns
// ErrSnapshot for an invalid stream. The caller must close the Merger, and remove the directory.
func NewMerger(ctx context.Context, options Options, source io.Reader) (*Merger, error) {
	merged, err := OpenContext(ctx, options)
	if err != nil {
		return nil, err
	}

	unpacked, err := merged.build(ctx, merged.dir.ledgerPath(merged.dir.nextNumber()), source, nil)
	if err != nil {
		return nil, errors.Join(err, merged.Close())
	}

	m := &Merger{merged: merged, source: unpacked}
	m.evict(unpacked)
	return m, nil
}

// evict frees the memory of a state's records, which are then read from its ledger.
func (m *Merger) evict(st *state) {
	st.memory.Evict(ledgerRecords{store: m.merged, ledger: st.ledger})
}

// NewShare returns the share of the source's records, by size, that cluster lacks or has only in an
// older version. It estimates the growth of a merge, and must be called before Merge.
func (m *Merger) NewShare(ctx context.Context, cluster *Store) (float64, error) {
	var newWords, allWords int
	var buf Buffer
	loop := m.merged.options.Pacer.Loop()

	m.source.memory.Each(func(key recordmem.Key, words []uint64) bool {
		loop.Pace()
		allWords += len(words)
		own := cluster.Record(key, &buf)
		if len(own) == 0 || own.Newest() < rules.Record(words).Newest() {
			newWords += len(words)
		}
		return ctx.Err() == nil
	})

	share := float64(newWords) / float64(max(allWords, 1))
	return share, errors.Join(ctx.Err(), m.source.memory.Err())
}

// Merge reads the cluster's state from a snapshot stream, and adds the source's restrictions and
// newer policies to that copy. It returns the size of the result. It may be called only once, and
// deletes the unpacked source.
func (m *Merger) Merge(
	ctx context.Context, cluster io.Reader, rulesVersion version.Rules,
) (MergeReport, Stats, error) {
	// The rules order arrivals by log index, and then by time. The indexes of two logs can't be
	// compared, so the events of both sides get the same one, as they do in a restore.
	plan := &restorePlan{index: 1, rules: rulesVersion}
	to, err := m.unpackCluster(ctx, cluster, plan)
	if err != nil {
		return MergeReport{}, Stats{}, err
	}
	defer m.evict(to)
	defer m.discardSource()

	snapshot, err := m.source.snapshot()
	if err != nil {
		return MergeReport{}, Stats{}, err
	}
	from := &replacedState{
		snapshot:  snapshot,
		tenants:   m.source.tenants(),
		memory:    m.source.memory,
		retention: m.source.retention.Load(),
	}

	keeper := m.merged.newSurvivorKeeper(ctx, from, to, plan)
	report, err := mergeStates(keeper)
	return report, m.merged.Stats(), errors.Join(err, keeper.close(), snapshot.Close())
}

// unpackCluster makes the cluster's stream the merged store's state, with the plan's log index.
func (m *Merger) unpackCluster(
	ctx context.Context, cluster io.Reader, plan *restorePlan,
) (*state, error) {
	s := m.merged
	number := s.dir.nextNumber()
	unpacked, err := s.buildReindexed(ctx, s.dir.ledgerPath(number), cluster, plan, nil)
	if err != nil {
		return nil, err
	}

	s.applying.Lock()
	defer s.applying.Unlock()
	if err := s.switchTo(number, unpacked); err != nil {
		unpacked.ledger.release()
		return nil, err
	}
	return unpacked, nil
}

// mergeStates runs the stages of a merge. The keeper copies from the source to the cluster's state.
func mergeStates(k *survivorKeeper) (report MergeReport, err error) {
	if err := k.finishPurges(); err != nil {
		return report, err
	}
	before := k.to.tenants()

	filter, err := newMergeFilter(k.from, k.to)
	if err != nil {
		return report, err
	}
	defer func() { err = errors.Join(err, filter.close()) }()
	k.merge = filter

	policies := policyMerger{keeper: k, before: before}
	if report.Policies, err = policies.run(); err != nil {
		return report, err
	}
	if err := k.keepHistories(); err != nil {
		return report, err
	}

	report.Added, report.AddedConsents = k.kept, k.keptConsents
	report.MissingConsents = k.missingConsents
	for _, name := range slices.Sorted(maps.Keys(k.from.tenants)) {
		if k.to.tenants()[name] == nil {
			continue // the source has nothing to add to this tenant
		}
		if before[name] == nil {
			report.AddedTenants = append(report.AddedTenants, name)
		}
		if filter.mayBePurged(k.from.tenants[name].Number) {
			report.WithoutConsents = append(report.WithoutConsents, name)
		}
	}
	return report, nil
}

// WriteTo writes the result of Merge as a snapshot stream, and returns its length.
func (m *Merger) WriteTo(to io.Writer) (int64, error) {
	snapshot, err := m.merged.Snapshot()
	if err != nil {
		return 0, err
	}

	n, err := snapshot.WriteTo(to)
	return n, errors.Join(err, snapshot.Close())
}

// Close releases both states.
func (m *Merger) Close() error {
	m.discardSource()
	return m.merged.Close()
}

// discardSource closes and deletes the source's ledger, unless that has been done.
func (m *Merger) discardSource() {
	if m.source == nil {
		return
	}

	m.source.ledger.discard()
	<-m.source.ledger.closed
	m.source = nil
}
