package retention

import (
	"cmp"
	"slices"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
)

// Tenant is the replicated state of one tenant's retention. Its methods return changed copies, so
// a published value can be read without a lock.
type Tenant struct {
	Clock Clock
	// FirstDeletion and LastDeletion are the log timestamps of the first and latest deletions, or
	// zero if there were none.
	FirstDeletion, LastDeletion consent.Time
	// Traces is sorted by compareTraces.
	Traces []Trace
}

// Trace is what retention remembers about the records that it deleted, for one permission or
// purpose. The name is stored as a string, because a restore changes name ids.
type Trace struct {
	Kind     event.NameKind
	Name     string
	IsOptOut bool // summarizes opt-outs rather than consents
	// Newest is at least the time of the latest deleted event. Consents up to this time must stay
	// expired.
	Newest consent.Time
}

// toRuleKey returns the key of the retention rule for t's permission or purpose.
func (t Trace) toRuleKey(names *event.Names) ruleKey {
	return ruleKey{names.ID(t.Kind, t.Name), t.IsOptOut}
}

func compareTraces(a, b Trace) int {
	order := cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.Kind, b.Kind))
	switch {
	case order != 0 || a.IsOptOut == b.IsOptOut:
		return order
	case a.IsOptOut:
		return 1
	default:
		return -1
	}
}

// Equal reports whether two states are the same.
func (t Tenant) Equal(other Tenant) bool {
	hasSameTimes := t.FirstDeletion == other.FirstDeletion && t.LastDeletion == other.LastDeletion
	return t.Clock == other.Clock && hasSameTimes && slices.Equal(t.Traces, other.Traces)
}

// WithDeleted returns a copy of t, updated for the deletion of the record that f describes. now is
// the log entry's time. floor is a lower bound for Trace.Newest: see Command.Floor.
func (t Tenant) WithDeleted(
	f *rules.Footprint, names *event.Names, floor, now consent.Time,
) Tenant {
	t.FirstDeletion = cmp.Or(t.FirstDeletion, now)
	t.LastDeletion = max(t.LastDeletion, now)

	add := func(ids []event.NameID, isOptOut bool) {
		for _, id := range ids {
			kind, name := names.Name(id)
			t.Traces = withTrace(t.Traces, Trace{kind, name, isOptOut, max(f.Newest, floor)})
		}
	}
	add(f.Consents, false)
	add(f.OptOuts, true)
	return t
}

// withTrace adds a trace to the list, using copy-on-write.
func withTrace(traces []Trace, added Trace) []Trace {
	i, isKnown := slices.BinarySearchFunc(traces, added, compareTraces)
	switch {
	case !isKnown:
		return slices.Insert(slices.Clone(traces), i, added)
	case traces[i].Newest < added.Newest:
		traces = slices.Clone(traces)
		traces[i] = added
	}
	return traces
}

// Merge combines the current state t with a backup's state during a restore. It keeps t's clock,
// and remembers the deletions of both, because the backup may bring back consents whose opt-outs
// retention has since deleted.
func (t Tenant) Merge(backup Tenant) Tenant {
	if backup.FirstDeletion != 0 {
		t.FirstDeletion = min(cmp.Or(t.FirstDeletion, event.MaxTime), backup.FirstDeletion)
	}
	t.LastDeletion = max(t.LastDeletion, backup.LastDeletion)

	for _, trace := range backup.Traces {
		t.Traces = withTrace(t.Traces, trace)
	}
	return t
}

// KnownFrom returns the time from which an id's history is known to be complete, or zero if it is
// complete throughout. Deletions leave no per-id marker, so any id may have had an earlier record.
// firstRecorded is the recording time of its oldest remaining event, or event.MaxTime if there is
// none.
func (t Tenant) KnownFrom(firstRecorded consent.Time) consent.Time {
	if firstRecorded < t.FirstDeletion {
		return 0
	}
	return min(firstRecorded, t.LastDeletion)
}
