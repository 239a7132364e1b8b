package store

import (
	"cmp"
	"errors"
	"slices"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
	"github.com/consentd/consentd/internal/rules/retention"
)

// mergeFilter finds the data of a merge's source that the cluster has deleted, by a purge or by
// retention. A restore needs no such filter, because it keeps data from the newer state. Its maps
// are keyed by the source's tenant numbers.
type mergeFilter struct {
	purgedBy map[uint32]consent.Time     // see latestPurge
	expiry   map[uint32]*retention.Rules // the cluster's rules, bound to the source's names

	histories *deletionReader // reads the source
	err       error           // the first failed read
}

// newMergeFilter returns a filter that the caller must close.
func newMergeFilter(source *replacedState, cluster *state) (*mergeFilter, error) {
	f := &mergeFilter{purgedBy: map[uint32]consent.Time{}, expiry: map[uint32]*retention.Rules{}}

	for name, theirs := range source.tenants {
		purgedBy, err := latestPurge(cluster, source, theirs)
		if err != nil {
			return nil, err
		}
		f.purgedBy[theirs.Number] = purgedBy

		ours := cluster.tenants()[name]
		if ours == nil || !retention.IsEnabled(ours.Policy) {
			continue
		}

		// Binding fails if the source has too many names. Its ids then count as unexpired.
		if pol, names, err := ours.Policy.Bind(0, theirs.Names); err == nil {
			now := cluster.retention.Load().Tenants[ours.Number].Clock.Trusted
			tenant := &policy.Tenant{Policy: pol, Names: names}
			f.expiry[theirs.Number] = retention.NewRules(tenant, now)
		}
	}

	var err error
	f.histories, err = newDeletionReader(source.snapshot.pinned)
	return f, err
}

// latestPurge returns the latest time at which the cluster may have purged a tenant of the source,
// or 0 if it certainly hasn't.
//
// A purge leaves only the tenant's number, and a source from an earlier cluster has other numbers.
// So any purge may have been that of this tenant, unless the cluster has had a tenant of that name
// for as long as the source.
func latestPurge(
	cluster *state, source *replacedState, theirs *policy.Tenant,
) (consent.Time, error) {
	if len(cluster.retention.Load().Purged) == 0 || theirs.Policy == nil {
		return 0, nil
	}

	latest := cluster.meta.stamp
	if ours := cluster.tenants()[theirs.Name]; ours != nil && ours.Policy != nil {
		ourFirst, err := readPolicy(cluster.ledger.db, policyRef{ours.Number, 1}, 0)
		if err != nil {
			return 0, err
		}
		latest = ourFirst.PutAt
	}

	theirFirst, err := readPolicy(source.snapshot.pinned, policyRef{theirs.Number, 1}, 0)
	if err != nil || latest <= theirFirst.PutAt {
		return 0, err
	}
	return latest, nil
}

// close returns an error if a history couldn't be read.
func (f *mergeFilter) close() error { return errors.Join(f.err, f.histories.close()) }

// mayBePurged reports whether the cluster may have purged the source's tenant with that number.
func (f *mergeFilter) mayBePurged(tenant uint32) bool { return f.purgedBy[tenant] != 0 }

// isForgotten reports whether the cluster's retention would delete an id as the source has it. A
// merge must store no hashes for such an id, because retention never deletes an id with hashes.
func (f *mergeFilter) isForgotten(subject Key, record rules.Record) bool {
	if len(record) == 0 {
		return false
	}
	expiry := f.expiry[record.Tenant()]
	if expiry == nil || expiry.Expired(record) == nil {
		return false
	}

	history, err := f.histories.read(subject, record)
	f.err = cmp.Or(f.err, err)
	return err == nil && history.isPlain && !history.hasUndatedConsent
}

// withoutDeleted removes the survivors that a merge must not bring back. sent is the source's
// history. hasLostOptOuts is set if the cluster may have deleted the subject's events, including
// any opt-outs that overrode the source's consents.
func withoutDeleted(
	txn *entryTxn, subject Key, survivors []rules.Survivor, sent []event.Event,
	hasLostOptOuts bool,
) []rules.Survivor {
	var known *knownReplays
	return slices.DeleteFunc(survivors, func(s rules.Survivor) bool {
		if !sent[s.Of].CanBeReplaced() {
			return hasLostOptOuts && isConsent(&s.Event)
		}

		if known == nil {
			known = readKnownReplays(txn, subject)
		}
		return known.hasPruned(&sent[s.Of])
	})
}

// knownReplays describes the links and attributes in the cluster's history of a subject.
type knownReplays struct {
	times   map[event.ID][]consent.Time // by contentOf, in ascending order
	unlinks []consent.Time
}

// contentOf identifies the events that link the same ids, or set the same attributes.
func contentOf(e *event.Event) event.ID {
	content := event.Event{Kind: e.Kind, Attributes: e.Attributes, Linked: e.Linked}
	return content.ID()
}

func readKnownReplays(txn *entryTxn, subject Key) *knownReplays {
	known := &knownReplays{times: map[event.ID][]consent.Time{}}
	first := eventKey(nil, subject, eventPosition{})
	txn.eachEvent(first, nil, func(stored storedEvent) error {
		switch e := stored.event; {
		case e.Kind == event.Unlinked:
			known.unlinks = append(known.unlinks, stored.at)
		case e.CanBeReplaced():
			content := contentOf(e)
			known.times[content] = append(known.times[content], stored.at)
		}
		return nil
	})
	return known
}

// hasPruned reports whether an event is a replay that replayPruner removes from the history.
//
// A CRM sends Anna's wrong birth date every night, and the cluster keeps the first and the last of
// these events. Both are retracted. An old backup has a third one, which must not come back.
func (k *knownReplays) hasPruned(e *event.Event) bool {
	times := k.times[contentOf(e)]
	next, isStored := slices.BinarySearch(times, e.OccurredAt)
	if isBetweenReplays := next > 0 && next < len(times); isStored || !isBetweenReplays {
		return false
	}

	if e.Kind == event.Linked {
		interrupts := func(at consent.Time) bool { return times[next-1] <= at && at <= times[next] }
		return !slices.ContainsFunc(k.unlinks, interrupts)
	}

	// The time of a guardian's refusal may matter: see replayPruner.isNeededRefusal.
	authorized := e.Attributes.GuardianAuthorised
	return authorized == nil || *authorized
}
