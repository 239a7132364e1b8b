package store

import (
	"testing"

	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/test/testrapid"
	"github.com/google/go-cmp/cmp"
	"pgregory.net/rapid"
)

// fullyMerged returns the served record of an id as if all its links had changed.
func (f *feeder) fullyMerged(key Key) rules.Record {
	f.tb.Helper()
	txn, head, err := f.store.beginPreview(f.stamp)
	if err != nil {
		f.tb.Fatal(err)
	}
	defer txn.endPreview()

	subject := txn.subject(key)
	if subject.links == nil {
		return subject.record
	}
	return newLinkMerger(txn).mergedRecord(key, subject, head.Tenants[testTenant])
}

// TestSkippedMergesChangeNothing writes random events under a few linked ids. A write remerges only
// the served records that it can affect, but every record must yield the same decisions as a full
// merge.
func TestSkippedMergesChangeNothing(t *testing.T) {
	t.Parallel()
	const subjects = 3
	testrapid.Check(t, func(rt *rapid.T) {
		f := newFeederFor(t, rt)
		f.putRestored(0)
		drawKey := func() Key { return nthKey(rapid.Uint64Range(1, subjects).Draw(rt, "subject")) }

		// Focus on a single permission, so that the events interact more often.
		focus := rapid.SampledFrom([]string{"news/email", "stock/email", "offers/email", "games"}).
			Draw(rt, "permission")
		for range rapid.IntRange(10, 40).Draw(rt, "writes") {
			e := drawAnyFact(rt)
			if len(e.Scope.Permissions) > 0 {
				e.Scope.Permissions = []string{focus}
			}

			command := f.command(drawKey(), e)
			switch rapid.IntRange(0, 7).Draw(rt, "what") {
			case 0:
				command.Write.Events = linkEvents(0, drawKey(), drawKey())
			case 1:
				command.Write.Events = append(command.Write.Events, KeyedEvent{drawKey(), e})
			}
			f.apply(command)

			tenant := f.store.Head().Tenants[testTenant]
			for n := range uint64(subjects) {
				key := nthKey(n + 1)
				want := decideAll(tenant, f.fullyMerged(key), f.stamp+1)
				if diff := cmp.Diff(want, decideAll(tenant, f.record(key), f.stamp+1)); diff != "" {
					rt.Fatalf("decisions for id %d mismatch (-merged +served):\n%s", n+1, diff)
				}
			}
		}
	})
}
