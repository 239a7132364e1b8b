package store

import (
	"testing"

	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/test/testlong"
)

func TestMergeCountsMissingConsents(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	key := nthKey(1)
	given := granted(firstStamp, "ads", "calls/phone")
	timeless := granted(0, "ads", "calls/phone")
	renewed := granted(firstStamp+second, "ads", "calls/phone")
	limited := given
	limited.Terms.ExpiresAt = firstStamp + hour
	invalid := given
	invalid.Evidence.Method = event.MethodPreTicked

	confirmed := eventAt(event.Confirmed, firstStamp+second, "calls/phone")
	erased := eventAt(event.Erased, 0)
	retracted := event.Event{
		Kind: event.Retracted, Retraction: event.Retraction{Of: given.ID()},
	}

	type events = []event.Event
	for _, test := range []struct {
		name            string
		cluster, source events
		want            uint64
	}{
		{"only in the source", nil, events{given}, 1},
		{"only in the cluster", events{given}, nil, 0},
		{"in both", events{given}, events{given, eventAt(event.Objected, 0, "stats")}, 0},
		{"replayed without its time", events{timeless}, events{given}, 0},
		{"replayed in part", events{granted(firstStamp, "ads")}, events{given}, 1},
		{"the source has only a replay", events{given}, events{timeless}, 0},
		{"renewed in the source", events{given}, events{given, renewed}, 1},
		{"added because of its end date", nil, events{limited}, 0},
		{"invalid", nil, events{invalid}, 0},
		{"with its confirmation", nil, events{given, confirmed}, 1},
		{"confirmed only in the source", events{given}, events{given, confirmed}, 1},
		{"retracted in the source", nil, events{given, retracted}, 0},
		{"retracted in the cluster", events{given, retracted}, events{given}, 0},
		{"erased in the source", nil, events{given, erased}, 0},
		{"erased in the cluster", events{given, erased}, events{given}, 0},
	} {
		t.Run(test.name, func(t *testing.T) {
			cluster, source := newRetentionFeeder(t), newRetentionFeeder(t)
			for _, e := range test.source {
				source.write(key, e)
			}
			for _, e := range test.cluster {
				cluster.write(key, e)
			}

			// An operator who hasn't seen the first merge's output needs the same count again.
			cluster.stamp += minute
			for _, merge := range []string{"first", "second"} {
				got := cluster.merge(snapshotOf(t, source.store)).MissingConsents
				if got != test.want {
					t.Errorf("MissingConsents of the %s merge = %d, want %d", merge, got, test.want)
				}
			}
		})
	}
}
