package store

import (
	"errors"
	"strings"
	"testing"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/retention"
	"github.com/consentd/consentd/internal/rules/version"
	"github.com/consentd/consentd/internal/test/testrapid"
	"github.com/google/go-cmp/cmp"
	"pgregory.net/rapid"
)

func TestRetentionStateRoundTrip(t *testing.T) {
	t.Parallel()
	times := rapid.Map(rapid.Int64Range(0, int64(event.MaxTime)),
		func(at int64) consent.Time { return consent.Time(at) })
	traces := rapid.Custom(func(t *rapid.T) retention.Trace {
		return retention.Trace{
			Kind: event.NameKind(rapid.Byte().Draw(t, "kind")),
			Name: rapid.String().Draw(t, "name"), IsOptOut: rapid.Bool().Draw(t, "is opt-out"),
			Newest: times.Draw(t, "newest"),
		}
	})

	testrapid.Check(t, func(t *rapid.T) {
		at := rapid.SliceOfN(times, 5, 5).Draw(t, "times")
		want := retention.Tenant{
			Clock:         retention.Clock{Trusted: at[0], LastReading: at[1], SteadySince: at[2]},
			FirstDeletion: at[3], LastDeletion: at[4],
			Traces: rapid.SliceOf(traces).Draw(t, "traces"),
		}

		value := encodeRetention(&want)
		if got, err := decodeRetention(nil, value); err != nil || !got.Equal(want) {
			t.Fatalf("decodeRetention() = %+v, %v, want %+v", got, err, want)
		}
		if _, err := decodeRetention(nil, value[:len(value)-1]); !errors.Is(err, errLedger) {
			t.Fatalf("decodeRetention(truncated value) = %v, want errLedger", err)
		}
	})
}

func FuzzDecodeRetention(f *testing.F) {
	f.Add([]byte{})
	f.Add(encodeRetention(&retention.Tenant{}))
	f.Add(encodeRetention(&retention.Tenant{
		Clock: retention.StartClock(firstStamp), FirstDeletion: 1, LastDeletion: 2,
		Traces: []retention.Trace{{Kind: event.PermissionName, Name: "ads", Newest: firstStamp}},
	}))

	f.Fuzz(func(t *testing.T, value []byte) {
		first, err := decodeRetention(nil, value)
		if err != nil {
			if !errors.Is(err, errLedger) {
				t.Fatalf("decodeRetention() = %v, want errLedger", err)
			}
			return
		}

		again, err := decodeRetention(nil, encodeRetention(&first))
		if diff := cmp.Diff(first, again); diff != "" || err != nil {
			t.Fatalf("decodeRetention() round trip: error %v, mismatch (-want +got):\n%s",
				err, diff)
		}
	})
}

func TestUnknownRetentionCommandsAreRefused(t *testing.T) {
	t.Parallel()
	for name, command := range map[string]Command{
		"a later step": {
			Retention: &retention.Command{Step: retention.Steps}, Rules: version.LinkedReplayRules,
		},
		"too high a tenant": {
			Retention: &retention.Command{Tenant: rules.MaxTenant + 1},
			Rules:     version.LinkedReplayRules,
		},
		"older rules": {Retention: &retention.Command{}, Rules: version.VerbatimRules},
	} {
		_, err := decodeCommand(EncodeCommand(command), version.NewestRules)
		if err == nil || !strings.Contains(err.Error(), "upgrade") {
			t.Errorf("decodeCommand(%s) = %v, want an error containing \"upgrade\"", name, err)
		}
	}
}
