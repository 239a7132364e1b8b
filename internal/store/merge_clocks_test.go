package store

import (
	"testing"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/test/testlong"
)

// retractDated retracts an event that has its own time.
func (f *retentionFeeder) retractDated(key Key, of event.Event) {
	f.tb.Helper()
	f.write(key, event.Event{
		Kind: event.Retracted, Retraction: event.Retraction{Of: of.ID()},
	})
}

// One side has a consent, and the other a withdrawal that is dated a second before it.
func TestMergeCorrectsSlowClock(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	for _, test := range []struct {
		name        string
		delay       consent.Time // from the consent's arrival to the withdrawal's
		isRetracted bool
		want        consent.Reason
	}{
		{"the withdrawal arrived later", minute, false, consent.ReasonWithdrawn},
		{"the withdrawal arrived first", -second / 2, false, consent.ReasonConsent},
		{"the withdrawal is a late delivery", 6 * minute, false, consent.ReasonConsent},
		{"the withdrawal is retracted", minute, true, consent.ReasonConsent},
	} {
		for _, withdrawnAt := range []string{"cluster", "source"} {
			for ids, withdrawer := range map[string]Key{"one id": nthKey(1), "linked": nthKey(2)} {
				t.Run(test.name+"/"+withdrawnAt+"/"+ids, func(t *testing.T) {
					cluster, source := newRetentionFeeder(t), newRetentionFeeder(t)
					cluster.mustApply(Command{Write: &WriteCommand{
						Tenant: testTenant, RequestID: cluster.id(),
						Events: linkEvents(0, nthKey(1), nthKey(2)),
					}})
					giving, withdrawing := source, cluster
					if withdrawnAt == "source" {
						giving, withdrawing = cluster, source
					}

					at := firstStamp + hour
					giving.stamp, withdrawing.stamp = at, at+test.delay
					giving.giveUntilTomorrow(nthKey(1))
					withdrawal := eventAt(event.Withdrawn, at-second, "ads")
					withdrawing.write(withdrawer, withdrawal)
					if test.isRetracted {
						withdrawing.retractDated(withdrawer, withdrawal)
					}

					cluster.stamp = at + hour
					cluster.merge(snapshotOf(t, source.store))
					if got := cluster.decide(nthKey(1), "ads"); got != test.want {
						t.Errorf("decision = %v, want %v", got, test.want)
					}
				})
			}
		}
	}
}

// The source has an ordinary consent, which the merge leaves to a replay.
func TestReplayAfterMergeKeepsSlowOptOut(t *testing.T) {
	t.Parallel()
	at := firstStamp + hour
	for name, optOut := range map[string]event.Event{
		"withdrawal": eventAt(event.Withdrawn, at-minute, "ads"),
		"erasure":    eventAt(event.Erased, at-minute),
	} {
		for _, withdrawnAt := range []string{"cluster", "source"} {
			t.Run(name+"/"+withdrawnAt, func(t *testing.T) {
				cluster, source := newRetentionFeeder(t), newRetentionFeeder(t)
				giving, withdrawing := source, cluster
				if withdrawnAt == "source" {
					giving, withdrawing = cluster, source
				}

				giving.stamp, withdrawing.stamp = at, at+minute
				giving.write(nthKey(1), granted(at, "ads"))
				withdrawing.write(nthKey(1), optOut)

				cluster.stamp = at + hour
				backup := snapshotOf(t, source.store)
				cluster.merge(backup)
				if added := cluster.merge(backup).Added; added != 0 {
					t.Errorf("second merge added %d events, want 0", added)
				}

				cluster.write(nthKey(1), granted(at, "ads"))
				if got := cluster.decide(nthKey(1), "ads"); got == consent.ReasonConsent {
					t.Errorf("decision after the replay = %v, want a denial", got)
				}
			})
		}
	}
}

// The cluster's slow withdrawal cancels only a part of the source's consent.
func TestMergedConsentStaysRetractable(t *testing.T) {
	t.Parallel()
	at := firstStamp + hour
	given := granted(at, "ads", "calls/phone")
	given.Terms.ExpiresAt = at + 24*hour

	cluster, source := newRetentionFeeder(t), newRetentionFeeder(t)
	source.stamp, cluster.stamp = at, at+minute
	source.write(nthKey(1), given)
	cluster.write(nthKey(1), eventAt(event.Withdrawn, at-minute, "calls/phone"))

	cluster.stamp = at + hour
	cluster.merge(snapshotOf(t, source.store))
	if got := cluster.decide(nthKey(1), "ads"); got != consent.ReasonConsent {
		t.Fatalf("decision after the first merge = %v, want CONSENT", got)
	}

	source.retractDated(nthKey(1), given)
	cluster.merge(snapshotOf(t, source.store))
	if got := cluster.decide(nthKey(1), "ads"); got == consent.ReasonConsent {
		t.Errorf("decision after merging the retraction = %v, want a denial", got)
	}
}
