package store

import (
	"bytes"
	"context"
	"errors"
	"io"
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/retention"
	"github.com/consentd/consentd/internal/rules/version"
	"github.com/google/go-cmp/cmp"
)

// tryMerge merges two snapshot streams with a Merger that keeps its files in fs.
func tryMerge(
	ctx context.Context, fs vfs.FS, cluster, source io.Reader,
) ([]byte, MergeReport, error) {
	options := Options{FS: fs, Logger: discardLogger, Changes: fewChanges}
	merger, err := NewMerger(ctx, options, source)
	if err != nil {
		return nil, MergeReport{}, err
	}
	defer merger.Close() // a replica ignores this error too

	report, _, err := merger.Merge(ctx, cluster, version.NewestRules)
	if err != nil {
		return nil, MergeReport{}, err
	}

	var merged bytes.Buffer
	_, err = merger.WriteTo(&merged)
	return merged.Bytes(), report, err
}

// mergeStreams merges two snapshot streams, and returns a valid stream.
func mergeStreams(tb testing.TB, cluster, source []byte) ([]byte, MergeReport) {
	tb.Helper()
	merged, report, err := tryMerge(tb.Context(), vfs.NewMem(),
		bytes.NewReader(cluster), bytes.NewReader(source))
	if err != nil {
		tb.Fatal(err)
	}

	if _, err := Inspect(bytes.NewReader(merged)); err != nil {
		tb.Fatalf("Inspect(merged state) = %v, want a valid stream", err)
	}
	return merged, report
}

// merge merges a stream into the feeder's state, and restores the result as a cluster does.
func (f *feeder) merge(source []byte) MergeReport {
	f.tb.Helper()
	merged, report := mergeStreams(f.tb, snapshotOf(f.tb, f.store), source)
	f.replace(f.tb, 1000+f.index(), merged)
	return report
}

// An id that retention has deleted must not stay for good, whatever its history.
func TestMergeLetsDeletedIDsExpire(t *testing.T) {
	t.Parallel()
	for name, write := range map[string]func(f *retentionFeeder, key Key){
		"a consent": func(f *retentionFeeder, key Key) { f.give(key) },
		"a consent without a time": func(f *retentionFeeder, key Key) {
			f.write(key, granted(0, "ads"))
		},
		"a consent from a fast clock": func(f *retentionFeeder, key Key) {
			f.write(key, granted(f.stamp+minute, "ads"))
		},
		"a withdrawn consent": func(f *retentionFeeder, key Key) {
			f.give(key)
			f.write(key, eventAt(event.Withdrawn, 0, "ads"))
		},
	} {
		t.Run(name, func(t *testing.T) {
			f := newRetentionFeeder(t)
			key := nthKey(1)
			write(f, key)
			old := snapshotOf(t, f.store)
			f.age()
			if deleted := f.deleteExpired(); deleted != 1 {
				t.Fatalf("first pass deleted %d ids, want 1", deleted)
			}

			if missing := f.merge(old).MissingConsents; missing != 0 {
				t.Errorf("MissingConsents = %d, want 0", missing)
			}
			f.deleteExpired()
			if left := f.keyTypesOf(key); left != "" {
				t.Errorf("key types of the id after a merge and a pass = %q, want none", left)
			}
		})
	}
}

// The source's consent isn't added, but its replay must not override the source's withdrawal.
func TestMergeRecognizesReplaysOfUnexpiredIDs(t *testing.T) {
	t.Parallel()
	cluster, source := newRetentionFeeder(t), newRetentionFeeder(t)
	key := nthKey(1)
	source.write(key, granted(0, "ads"))
	source.write(key, eventAt(event.Withdrawn, 0, "ads"))

	cluster.stamp = source.stamp + hour
	cluster.merge(snapshotOf(t, source.store))
	cluster.write(key, granted(0, "ads"))
	if got := cluster.decide(key, "ads"); got != consent.ReasonWithdrawn {
		t.Errorf("decision after a replay = %v, want WITHDRAWN", got)
	}
}

// giveUntilTomorrow records a consent to "ads" with an end date.
func (f *retentionFeeder) giveUntilTomorrow(key Key) {
	f.tb.Helper()
	given := granted(f.stamp, "ads")
	given.Terms.ExpiresAt = f.stamp + 24*hour
	f.writeNew(key, given)
}

func TestMergeSkipsConsentsOfPurgedTenant(t *testing.T) {
	t.Parallel()
	for _, isRecreated := range []bool{false, true} {
		f := newRetentionFeeder(t)
		withdrawn, objector := nthKey(1), nthKey(2)
		f.giveUntilTomorrow(withdrawn)
		f.write(objector, eventAt(event.Objected, 0, "stats"))
		f.mustPutPolicy([]byte(forgettingPolicy+"  more: {bases: [consent]}\n"), "")
		old := snapshotOf(t, f.store)

		f.write(withdrawn, eventAt(event.Withdrawn, 0, "ads"))
		f.purge()
		want := MergeReport{
			Added: 1, AddedTenants: []string{testTenant}, WithoutConsents: []string{testTenant},
			Policies: []MergedPolicy{{Tenant: testTenant, Source: 2, After: 2}},
		}
		if isRecreated {
			f.mustPutPolicy([]byte(forgettingPolicy), "")
			want.AddedTenants = nil
			want.Policies = []MergedPolicy{
				{testTenant, 2, 1, 1, "the cluster's policy was applied later"},
			}
		}

		if diff := cmp.Diff(want, f.merge(old)); diff != "" {
			t.Errorf("recreated = %t: report (-want +got):\n%s", isRecreated, diff)
		}
		if again := f.merge(old); again.Added != 0 {
			t.Errorf("recreated = %t: second merge added %d events, want 0",
				isRecreated, again.Added)
		}
		got := []consent.Reason{f.decide(withdrawn, "ads"), f.decide(objector, "stats")}
		if !slices.Equal(got, []consent.Reason{consent.ReasonNoConsent, consent.ReasonObjected}) {
			t.Errorf("recreated = %t: decisions = %v, want NO_CONSENT and OBJECTED",
				isRecreated, got)
		}
	}
}

// A source from an earlier cluster numbers its tenants differently. Its later policy still applies.
func TestMergeFindsPurgeUnderAnotherNumber(t *testing.T) {
	t.Parallel()
	source := newRetentionFeeder(t)
	source.giveUntilTomorrow(nthKey(1))

	cluster := &retentionFeeder{feeder: newFeeder(t, openStore(t, Options{Changes: fewChanges}))}
	cluster.stamp = source.stamp
	cluster.mustApply(Command{Policy: &PolicyCommand{
		Tenant: "other", RequestID: cluster.id(), Document: []byte(keepingPolicy),
	}})
	cluster.mustPutPolicy([]byte(forgettingPolicy), "")
	cluster.purge()
	cluster.mustPutPolicy([]byte(forgettingPolicy), "")

	source.stamp = cluster.stamp
	source.mustPutPolicy([]byte(keepingPolicy), "")
	cluster.stamp = source.stamp
	report := cluster.merge(snapshotOf(t, source.store))

	if got := cluster.decide(nthKey(1), "ads"); got != consent.ReasonNoConsent {
		t.Errorf("decision = %v, want NO_CONSENT", got)
	}
	if diff := cmp.Diff([]MergedPolicy{{testTenant, 2, 1, 2, ""}}, report.Policies); diff != "" {
		t.Errorf("reported policies (-want +got):\n%s", diff)
	}
}

// A tenant that is newer than all of the cluster's purges keeps its consents with an end date.
func TestMergeIgnoresEarlierPurge(t *testing.T) {
	t.Parallel()
	cluster := newRetentionFeeder(t)
	cluster.purge()
	cluster.mustPutPolicy([]byte(forgettingPolicy), "")

	source := &retentionFeeder{feeder: newFeeder(t, openStore(t, Options{Changes: fewChanges}))}
	source.stamp = cluster.stamp + hour
	source.mustPutPolicy([]byte(forgettingPolicy), "")
	source.giveUntilTomorrow(nthKey(1))

	cluster.stamp = source.stamp
	report := cluster.merge(snapshotOf(t, source.store))
	if diff := cmp.Diff(MergeReport{Added: 1, AddedConsents: 1}, report); diff != "" {
		t.Errorf("report (-want +got):\n%s", diff)
	}
}

func TestMergePolicies(t *testing.T) {
	t.Parallel()
	// Each step applies a document. Uppercase letters go to the source, and lowercase ones to the
	// cluster.
	for _, test := range []struct{ name, steps, want, skipped string }{
		{"the same policy", "aA", "a", ""},
		{"the source continues the cluster's versions", "aABC", "c", ""},
		{"the cluster started empty", "ABa", "b", ""},
		{"the source went back", "abABA", "a", ""},
		{"only the source has a policy", "AB", "b", ""},
		{"the source diverged later", "abAC", "c", ""},
		{"the source diverged earlier", "aABc", "c", "applied later"},
		{"the source is an old backup", "Aab", "b", "as version 1"},
		{"the source started empty", "abcB", "c", "as version 2"},
	} {
		t.Run(test.name, func(t *testing.T) {
			cluster := newFeeder(t, openStore(t, Options{Changes: fewChanges}))
			source := newFeeder(t, openStore(t, Options{Changes: fewChanges}))
			for _, step := range strings.Split(test.steps, "") {
				side, purpose := cluster, strings.ToLower(step)
				if step != purpose {
					side = source
				}
				side.stamp = max(cluster.stamp, source.stamp)
				side.mustPutPolicy([]byte("purposes: {"+purpose+": {bases: [consent]}}"), "")
			}

			cluster.stamp = max(cluster.stamp, source.stamp)
			report := cluster.merge(snapshotOf(t, source.store))
			policy := cluster.store.Head().Tenants[testTenant].Policy
			if policy.Permission(test.want) == nil {
				t.Errorf("policy has %q, want %q", policy.Permissions[0].Name, test.want)
			}

			if isSame := test.steps == "aA"; isSame != (len(report.Policies) == 0) {
				t.Fatalf("reported policies = %+v, want one unless they are equal", report.Policies)
			}
			for _, p := range report.Policies {
				isSkipped := p.SkippedBecause != ""
				if isSkipped != (test.skipped != "") || p.After != policy.Version ||
					!strings.Contains(p.SkippedBecause, test.skipped) {
					t.Errorf("reported policy = %+v, want reason %q", p, test.skipped)
				}
			}
		})
	}
}

// A conflict between one side's policy and the other's deletions must not block the opt-outs.
func TestMergeDespiteRetentionConflict(t *testing.T) {
	t.Parallel()
	withoutExpiry := strings.Replace(keepingPolicy, "    expires_after: 2d\n", "", 1)
	for _, clusterDeletes := range []bool{true, false} {
		cluster, source := newRetentionFeeder(t), newRetentionFeeder(t)
		deleting, other := cluster, source
		if !clusterDeletes {
			deleting, other = source, cluster
		}

		deleting.give(nthKey(1))
		deleting.age()
		deleting.deleteExpired()
		other.stamp = deleting.stamp
		other.mustPutPolicy([]byte(withoutExpiry), "")
		source.write(nthKey(2), eventAt(event.Objected, 0, "stats"))

		before := cluster.tenant().Policy.Version
		cluster.stamp = max(cluster.stamp, source.stamp)
		report := cluster.merge(snapshotOf(t, source.store))
		if len(report.Policies) != 1 || report.Policies[0].SkippedBecause == "" ||
			cluster.tenant().Policy.Version != before {
			t.Errorf("reported policies = %+v, want the source's as skipped", report.Policies)
		}
		if got := cluster.decide(nthKey(2), "stats"); got != consent.ReasonObjected {
			t.Errorf("decision = %v, want OBJECTED", got)
		}
	}
}

// The cluster must remember what the source has deleted, and keep its own retention clock.
func TestMergeKeepsTracesOfDeletions(t *testing.T) {
	t.Parallel()
	cluster, source := newRetentionFeeder(t), newRetentionFeeder(t)
	source.give(nthKey(1))
	source.age()
	source.deleteExpired()
	cluster.age()
	cluster.age()

	stateOf := func(f *retentionFeeder) retention.Tenant {
		return f.store.state.Load().retention.Load().Tenants[f.tenant().Number]
	}
	want := stateOf(source)
	want.Clock = stateOf(cluster).Clock

	cluster.merge(snapshotOf(t, source.store))
	if got := stateOf(cluster); !got.Equal(want) || len(got.Traces) == 0 {
		t.Errorf("retention state = %+v, want %+v", got, want)
	}
}

func TestMergerNewShare(t *testing.T) {
	t.Parallel()
	cluster, source := newRetentionFeeder(t), newRetentionFeeder(t)
	given := source.give(nthKey(1))
	cluster.write(nthKey(1), given)
	cluster.write(nthKey(2), given)
	for n := range uint64(3) {
		source.give(nthKey(2 + n))
	}

	merger, err := NewMerger(t.Context(), Options{Logger: discardLogger, Changes: fewChanges},
		bytes.NewReader(snapshotOf(t, source.store)))
	if err != nil {
		t.Fatal(err)
	}
	if share, err := merger.NewShare(t.Context(), cluster.store); share != 0.75 || err != nil {
		t.Errorf("NewShare() = %v, %v, want 0.75 for one newer and two unknown ids", share, err)
	}
	if err := merger.Close(); err != nil {
		t.Error(err)
	}
}

func TestMergerErrors(t *testing.T) {
	t.Parallel()
	f := newRetentionFeeder(t)
	f.give(nthKey(1))
	whole := snapshotOf(t, f.store)
	truncated := whole[:len(whole)-1]
	canceled, cancel := context.WithCancel(t.Context())
	cancel()

	options := Options{Logger: discardLogger, Changes: fewChanges}
	_, err := NewMerger(t.Context(), options, bytes.NewReader(truncated))
	if !errors.Is(err, ErrSnapshot) {
		t.Errorf("NewMerger(truncated stream) = %v, want ErrSnapshot", err)
	}

	for want, test := range map[error]struct {
		ctx     context.Context
		cluster []byte
	}{ErrSnapshot: {t.Context(), truncated}, context.Canceled: {canceled, whole}} {
		merger, err := NewMerger(t.Context(), options, bytes.NewReader(whole))
		if err != nil {
			t.Fatal(err)
		}
		_, _, err = merger.Merge(test.ctx, bytes.NewReader(test.cluster), version.NewestRules)
		if closeErr := merger.Close(); !errors.Is(err, want) || closeErr != nil {
			t.Errorf("Merge() = %v, Close() = %v, want %v, nil", err, closeErr, want)
		}
	}
}

// A nightly sync sends a wrong birth date. The cluster keeps the first and the last event, and both
// are retracted. The backup's replay must not bring the date back.
func TestMergeSkipsPrunedReplays(t *testing.T) {
	t.Parallel()
	f := newRetentionFeeder(t)
	key, yes := nthKey(1), true
	sync := event.Event{Kind: event.AttributesSet, Attributes: event.Attributes{
		BirthDate: &event.Date{Year: 1970, Month: 1, Day: 1}, AddressFromSale: &yes,
	}}
	f.write(key, sync)
	f.write(key, sync)
	old := snapshotOf(t, f.store)
	f.write(key, sync)
	for _, wrong := range history(t, f.store, key) {
		f.write(key, event.Event{
			Kind: event.Retracted, Retraction: event.Retraction{Of: wrong.Event.ID()},
		})
	}

	if report := f.merge(old); report.Added != 0 || f.attributes(key).BirthDate != nil {
		t.Errorf("merge added %d events, birth date = %v, want none", report.Added,
			f.attributes(key).BirthDate)
	}
}
