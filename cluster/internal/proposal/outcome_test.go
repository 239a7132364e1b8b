package proposal

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"testing"

	"github.com/consentd/consentd/cluster/internal/clock"
	"github.com/consentd/consentd/cluster/internal/election"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/apierrors"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
	"github.com/consentd/consentd/internal/store"
	"github.com/google/go-cmp/cmp"
	"github.com/hashicorp/raft"
)

var (
	aWrite = store.Command{Write: &store.WriteCommand{Tenant: "shop"}}
	aPut   = store.Command{
		Policy: &store.PolicyCommand{Tenant: "shop", Document: []byte("format: 1")},
	}
)

func TestOutcomeRoundTrip(t *testing.T) {
	at := consent.Revision{Epoch: 1 << 63, Index: 7}
	tests := []struct {
		name    string
		command store.Command
		result  store.Result
	}{
		{
			"a write", aWrite,
			store.Result{Revision: at, Stamp: 1795551829466, Effects: []event.Effect{1, 0, 3}},
		},
		{"one without effects", aWrite, store.Result{Revision: at, Stamp: 5}},
		{
			"a policy", aPut,
			store.Result{
				Revision: at, Stamp: 9, PolicyChanged: true,
				Policy: &backend.PolicyVersion{
					Version: 3, ETag: "3-abc", Document: aPut.Policy.Document, PutAt: 8,
					Revision: consent.Revision{Epoch: 2, Index: 6},
				},
			},
		},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			got, err := DecodeOutcome(EncodeOutcome(tt.result, nil), &tt.command)
			if err != nil {
				t.Fatal(err)
			}
			if diff := cmp.Diff(tt.result, got); diff != "" {
				t.Errorf("DecodeOutcome() mismatch (-want +got):\n%s", diff)
			}
		})
	}
}

// sentErrors returns the errors that replicas send each other.
func sentErrors() (all []error) {
	for _, known := range apierrors.Table {
		// ErrUnreached is never sent, because any response implies that the peer was reached.
		if known.Err != nil && !errors.Is(known.Err, consent.ErrUnreached) {
			all = append(all, known.Err)
		}
	}
	return slices.AppendSeq(all, maps.Values(peerErrors))
}

func TestErrorRoundTrip(t *testing.T) {
	all := sentErrors()
	for _, sentinel := range all {
		err := fmt.Errorf("%w (%w)", consent.ErrNotWritten, sentinel)
		_, got := DecodeOutcome(EncodeOutcome(store.Result{}, err), &aWrite)
		if got == nil || got.Error() != err.Error() {
			t.Errorf("error after a round trip = %v, want %v", got, err)
		}
		for _, other := range all {
			if errors.Is(got, other) != errors.Is(err, other) {
				t.Errorf("round trip of %v: errors.Is(%v, %v) = %t, want %t",
					err, got, other, errors.Is(got, other), errors.Is(err, other))
			}
		}
	}
	faulty := &policy.Error{
		Faults: []policy.Fault{
			{Line: 3, Column: 4, Path: "purposes", Message: "is missing: add it"},
		},
	}
	_, err := DecodeOutcome(EncodeOutcome(store.Result{}, faulty), &aPut)
	var got *policy.Error
	if !errors.As(err, &got) || !cmp.Equal(got, faulty) {
		t.Errorf("policy.Error after a round trip = %v, want %v", err, faulty)
	}
}

// TestInconclusiveOutcomes checks that a response without a conclusive result or error code, such
// as a response from a different version, decodes to ErrOutcomeUnknown.
func TestInconclusiveOutcomes(t *testing.T) {
	at := consent.Revision{Epoch: 300, Index: 300}
	write := EncodeOutcome(store.Result{Revision: at, Stamp: 300}, nil)
	pol := EncodeOutcome(store.Result{Policy: &backend.PolicyVersion{}}, nil)
	for name, text := range map[string][]byte{
		"nothing":                 nil,
		"another format":          {outcomeFormat + 1, outcomeWrite, 0, 0, 0},
		"another kind":            {outcomeFormat, 77},
		"cut short":               write[:len(write)-1],
		"policy for a write":      pol,
		"an error without number": EncodeOutcome(store.Result{}, errors.New("the moon is full")),
		"a reason alone":          EncodeOutcome(store.Result{}, consent.ErrNotReady),
		"a later version's error": {outcomeFormat, outcomeError, 1, 31, 0, 'h', 'm'},
	} {
		if _, err := DecodeOutcome(text, &aWrite); !errors.Is(err, consent.ErrOutcomeUnknown) ||
			errors.Is(err, consent.ErrNotWritten) {
			t.Errorf("%s: DecodeOutcome() = %v, want ErrOutcomeUnknown and not ErrNotWritten",
				name, err)
		}
	}
}

func FuzzDecodeOutcome(f *testing.F) {
	write := store.Result{
		Revision: consent.Revision{Epoch: 1, Index: 2}, Stamp: 3, Effects: []event.Effect{1},
	}
	pol := store.Result{Policy: &backend.PolicyVersion{Version: 1, ETag: "1-a"}}
	faulty := &policy.Error{Faults: []policy.Fault{{Line: 1, Message: "m"}}}
	f.Add(EncodeOutcome(write, nil), false)
	f.Add(EncodeOutcome(pol, nil), true)
	f.Add(EncodeOutcome(store.Result{}, NotWritten(election.ErrNotLeading)), false)
	f.Add(EncodeOutcome(store.Result{}, faulty), true)
	f.Fuzz(func(t *testing.T, text []byte, pol bool) {
		command := aWrite
		if pol {
			command = aPut
		}
		result, err := DecodeOutcome(text, &command)
		if err != nil {
			if result.Policy != nil || result.Effects != nil {
				t.Errorf("DecodeOutcome() = %+v, %v, want an empty result on error", result, err)
			}
			return
		}
		again, err := DecodeOutcome(EncodeOutcome(result, nil), &command)
		if err != nil || !cmp.Equal(result, again) {
			t.Errorf("result after a round trip = %+v, %v, want %+v", again, err, result)
		}
		if pol != (result.Policy != nil) {
			t.Errorf("DecodeOutcome() = %+v, has policy = %t, want %t",
				result, result.Policy != nil, pol)
		}
	})
}

// TestErrorCodesAreStable pins the wire error codes, which replicas of different versions exchange
// during a rolling upgrade.
func TestErrorCodesAreStable(t *testing.T) {
	for number, want := range map[uint64]error{
		1: consent.ErrNotWritten, 2: consent.ErrOutcomeUnknown, 3: consent.ErrOverloaded,
		4: consent.ErrStorageFull, 5: consent.ErrRequestReused, 6: consent.ErrRequestExpired,
		7: consent.ErrRequestFuture, 8: consent.ErrETag, 9: consent.ErrTooManyNames,
		10: store.ErrTooManyTenants, 11: store.ErrRequestID, 12: consent.ErrBackup,
		13: store.ErrSnapshot, 14: store.ErrPseudonymKey, 15: consent.ErrUpgrade,
		16: consent.ErrTooManyLinks, 17: consent.ErrUnknownImport, 18: consent.ErrImportUndone,

		firstReasonCode: election.ErrNotLeading, 33: clock.ErrWrong, 34: consent.ErrNotReady,
		35: raft.ErrLeadershipLost, 36: raft.ErrLeadershipTransferInProgress,
		37: context.DeadlineExceeded, 38: context.Canceled,
	} {
		if got := errorByCode(number); !errors.Is(got, want) {
			t.Errorf("errorByCode(%d) = %v, want %v", number, got, want)
		}
	}
}
