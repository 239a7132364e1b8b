package cluster

import (
	"testing"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/store"
	"github.com/google/go-cmp/cmp"
	"github.com/hashicorp/raft"
)

// noOtherMembers is the membership of a gate in which only this replica's rules matter.
type noOtherMembers struct{}

func (noOtherMembers) servers() []raft.Server { return nil }

// TestWritesForLastRelease checks that an event loses only the fields that a member can't apply.
func TestWritesForLastRelease(t *testing.T) {
	t.Parallel()
	const at = consent.Time(1_800_000_000_000)
	streamed := consent.Event{Kind: consent.Withdrawn, OccurredAt: at, Live: true, MovedBy: 1000}
	sale := consent.Event{Kind: consent.AttributesSet, OccurredAt: at, SaleDayAssumed: true}

	for _, tt := range []struct {
		name       string
		known      consent.Rules
		sent, want consent.Event
	}{
		{"streamed opt-out", consent.SixthRules, streamed,
			consent.Event{Kind: consent.Withdrawn, OccurredAt: at}},
		{"assumed day of a sale", consent.SixthRules, sale,
			consent.Event{Kind: consent.AttributesSet, OccurredAt: at}},
		{"streamed opt-out after the upgrade", consent.SeventhRules, streamed, streamed},
		{"assumed day of a sale after the upgrade", consent.SeventhRules, sale, sale},
	} {
		t.Run(tt.name, func(t *testing.T) {
			path := &writePath{rules: &rulesGate{
				newest: tt.known, members: noOtherMembers{}, notes: &memberNotes{dir: &dataDir{}},
			}}
			write := &store.WriteCommand{Events: []store.KeyedEvent{{Event: tt.sent}}}

			adapted := path.forLastRelease(write)
			if diff := cmp.Diff(tt.want, adapted.Events[0].Event); diff != "" {
				t.Errorf("the event for the log differs (-want +got):\n%s", diff)
			}
			if diff := cmp.Diff(tt.sent, write.Events[0].Event); diff != "" {
				t.Errorf("the caller's event was modified (-want +got):\n%s", diff)
			}
		})
	}
}
