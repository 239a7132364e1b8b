package rules

import (
	"fmt"
	"testing"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/google/go-cmp/cmp"
)

// TestKeyEncodings pins the encoding of the keys whose hashes every release stores in its ledger.
// If the encoding changed, a replay of a removed event would be treated as new.
func TestKeyEncodings(t *testing.T) {
	fromCRM := func(kind event.Kind, reference string) event.Event {
		return event.Event{
			Kind: kind, OccurredAt: 10, Undated: true,
			Scope: event.Scope{Permissions: []string{"a"}},
			Evidence: event.Evidence{
				Method: event.MethodPaper, Source: "crm", Reference: reference,
			},
		}
	}
	signUp, revocation := fromCRM(event.Granted, "r"), fromCRM(event.ObjectionLifted, "")
	proof, bareProof := fromCRM(event.EvidenceAdded, "r"), fromCRM(event.EvidenceAdded, "")
	sale := fromCRM(event.AttributesSet, "")
	sale.Attributes.LastSale = new(dateOf(1970, 1, 2))
	shared := SharedTimes([]event.Event{revocation}, nil, nil)

	var got []string
	for _, keys := range [][]LookupKey{
		Traces(&signUp, Removal{}), Traces(&revocation, Removal{}), Traces(&proof, Removal{}),
		Traces(&bareProof, Removal{}), Traces(&sale, Removal{}),
		{shared[0].Key, shared[1].Key, LastSharedTime(10, 5).Key},
		new(FoldContext).ErasedSales([]event.Event{sale}, 0, 10),
	} {
		for _, key := range keys {
			if key != (LookupKey{Kind: key.Kind, Reference: key.Reference}) {
				t.Errorf("encoded key = %+v, want only a kind and a reference", key)
			}
			got = append(got, fmt.Sprintf("%s %q", key.Kind, key.Reference))
		}
	}

	want := []string{
		`retracted "\xff\x02\x00\aundated\x01a\x01r\x00"`,
		`objection_lifted "\xff\x00\x00\x03a;;\x03crm"`,
		`evidence_added "\xff\x00\x00\x01a\x01r"`,
		`evidence_added "\xff\x00\f\x01a\x03crm\x00"`,
		`attributes_set "\xff\x10\x86\x84\x90{\x03a;;\x03crm\x00"`,
		`linked "\xff\x14\x00\x10objection_lifted\v\xff\x00\x00\x03a;;\x03crm"`,
		`linked "\xff\x14\x02\x10objection_lifted\v\xff\x00\x00\x03a;;\x03crm"`,
		`unlinked "\xff\x14\x00"`,
		`attributes_set "\xff\x80\xf0\xb2R\x00\verased sale"`,
		`erased "\xff\x14\x00\ferased sales"`,
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("encoded keys mismatch (-want +got):\n%s", diff)
	}
}

// TestSharedTimeLookup folds a revocation that was first recorded under a linked id, before an
// objection. The objection stays in force only if the fold looks up that earlier timestamp.
func TestSharedTimeLookup(t *testing.T) {
	revocation := event.Event{Kind: event.ObjectionLifted, OccurredAt: 30, Stamped: true}
	underOtherID := revocation
	underOtherID.OccurredAt = 10
	objection := event.Event{
		Kind: event.Objected, OccurredAt: 20, Evidence: event.Evidence{Source: "desk"},
	}
	history := []event.Event{objection, revocation}

	stored := map[LookupKey]consent.Time{}
	lookup := func(key LookupKey) consent.Time { return stored[key] }
	for _, shared := range SharedTimes(history, []event.Event{underOtherID}, lookup) {
		stored[shared.Key] = shared.At
	}

	for name, tt := range map[string]struct {
		c    FoldContext
		want consent.Time
	}{
		"without stored times": {FoldContext{}, 30},
		"with stored times":    {FoldContext{StoredTime: lookup}, 10},
	} {
		if got := FoldHistory(history, tt.c).mark(MarkLiftedMarketing, 0, 0, 0); got != tt.want {
			t.Errorf("%s: revocation time = %d, want %d", name, got, tt.want)
		}
	}

	// If the link is retracted, the stored times must not keep the revocation backdated.
	for _, shared := range SharedTimes(history, nil, lookup) {
		if shared.At != revocation.OccurredAt {
			t.Errorf("SharedTimes() without the linked id = %+v, want the time %d",
				shared, revocation.OccurredAt)
		}
	}
}
