package retention

import (
	"slices"
	"testing"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
	"github.com/consentd/consentd/internal/test/testrapid"
	"github.com/google/go-cmp/cmp"
	"pgregory.net/rapid"
)

// afterDeleting creates one record per event, deletes them all on day n, and returns the resulting
// state.
func afterDeleting(t *testing.T, tenant *policy.Tenant, n int, events ...event.Event) Tenant {
	t.Helper()
	state := Tenant{Clock: StartClock(onDay(n))}
	for _, e := range events {
		record := fold(t, tenant, e)
		footprint := NewRules(tenant, onDay(n)).Expired(record)
		if footprint == nil {
			t.Fatalf("Expired(%+v) = nil, want a footprint", e)
		}
		state = state.WithDeleted(footprint, tenant.Names, 0, onDay(n))
	}
	return state
}

func TestWithDeleted(t *testing.T) {
	tenant := newTenant(t, purpose("ads", forgets))
	first := afterDeleting(t, tenant, 50, refusal("ads", 3), grant("ads", 7), grant("ads", 5))
	published := slices.Clone(first.Traces)

	footprint := NewRules(tenant, onDay(60)).Expired(fold(t, tenant, refusal("ads", 4)))
	got := first.WithDeleted(footprint, tenant.Names, onDay(9), onDay(60))

	want := Tenant{
		Clock: first.Clock, FirstDeletion: onDay(50), LastDeletion: onDay(60),
		Traces: []Trace{
			{event.PermissionName, "ads", false, onDay(7)},
			{event.PurposeName, "ads", true, onDay(9)},
		},
	}
	if !got.Equal(want) || got.Equal(first) {
		t.Errorf("WithDeleted() = %+v, want %+v", got, want)
	}
	if diff := cmp.Diff(published, first.Traces); diff != "" {
		t.Errorf("WithDeleted() modified the receiver's traces (-want +got):\n%s", diff)
	}
}

func TestMergeKeepsTheNewestTraces(t *testing.T) {
	states := rapid.Custom(func(t *rapid.T) (state Tenant) {
		for _, n := range rapid.SliceOfN(rapid.IntRange(0, 9), 0, 6).Draw(t, "days") {
			state.Traces = withTrace(state.Traces, Trace{
				Kind:     rapid.SampledFrom([]event.NameKind{1, 2}).Draw(t, "kind"),
				Name:     rapid.SampledFrom([]string{"ads", "news"}).Draw(t, "name"),
				IsOptOut: rapid.Bool().Draw(t, "isOptOut"), Newest: onDay(n),
			})
			if state.FirstDeletion == 0 {
				state.FirstDeletion = onDay(n)
			}
			state.LastDeletion = max(state.LastDeletion, onDay(n))
		}
		return state
	})

	testrapid.Check(t, func(t *rapid.T) {
		replaced, backup := states.Draw(t, "replaced"), states.Draw(t, "backup")
		replaced.Clock, backup.Clock = StartClock(onDay(20)), StartClock(onDay(10))
		merged := replaced.Merge(backup)

		if merged.Clock != replaced.Clock || !slices.IsSortedFunc(merged.Traces, compareTraces) {
			t.Fatalf("Merge() = %+v, want the receiver's clock and sorted traces", merged)
		}
		for _, part := range []Tenant{replaced, backup} {
			coversDeletions := merged.FirstDeletion != 0 &&
				merged.FirstDeletion <= part.FirstDeletion && merged.LastDeletion >= part.LastDeletion
			if part.FirstDeletion != 0 && !coversDeletions {
				t.Fatalf("Merge() = %+v, want it to cover the deletion times of %+v", merged, part)
			}

			for _, trace := range part.Traces {
				i, found := slices.BinarySearchFunc(merged.Traces, trace, compareTraces)
				if !found || merged.Traces[i].Newest < trace.Newest {
					t.Fatalf("Merge() = %+v, want it to contain trace %+v or a newer one",
						merged, trace)
				}
			}
		}
	})
}

func TestKnownFrom(t *testing.T) {
	state := Tenant{FirstDeletion: onDay(10), LastDeletion: onDay(20)}
	for _, c := range []struct {
		name                string
		state               Tenant
		firstRecorded, want consent.Time
	}{
		{"no deletion", Tenant{}, onDay(5), 0},
		{"older than all deletions", state, onDay(5), 0},
		{"between deletions", state, onDay(15), onDay(15)},
		{"after all deletions", state, onDay(25), onDay(20)},
		{"no event", state, event.MaxTime, onDay(20)},
	} {
		if got := c.state.KnownFrom(c.firstRecorded); got != c.want {
			t.Errorf("%s: KnownFrom() = %s, want %s", c.name, got, c.want)
		}
	}
}
