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
			Kind: kind, OccurredAt: 10, Undated: true, Scope: event.Scope{Permissions: []string{"a"}},
			Evidence: event.Evidence{Method: event.MethodPaper, Source: "crm", Reference: reference},
		}
	}
	theConsent, revocation := fromCRM(event.Granted, "r"), fromCRM(event.ObjectionLifted, "")
	proof, bareProof := fromCRM(event.EvidenceAdded, "r"), fromCRM(event.EvidenceAdded, "")
	sale := fromCRM(event.AttributesSet, "")
	sale.Attributes.LastSale = &event.Date{1970, 1, 2}
	shared := SharedTimes([]event.Event{revocation}, nil, func(*event.Event) consent.Time { return 0 })

	var got []string
	for _, keys := range [][]event.Event{
		Traces(&theConsent, Removal{}), Traces(&revocation, Removal{}), Traces(&proof, Removal{}),
		Traces(&bareProof, Removal{}), Traces(&sale, Removal{}),
		{shared[0].Key, shared[1].Key, LastSharedTime(10, 5).Key},
		new(FoldContext).ErasedSales([]event.Event{sale}, 0, 10),
	} {
		for _, key := range keys {
			id := key.Evidence.Reference
			got = append(got, fmt.Sprintf("%s %d %q", key.Kind, key.OccurredAt, id))
		}
	}

	want := []string{
		`retracted 10 "\xff\x02\x00\aundated\x01a\x01r\x00"`,
		`objection_lifted 10 "\xff\x00\x00\x03a;;\x03crm"`,
		`evidence_added 10 "\xff\x00\x00\x01a\x01r"`,
		`evidence_added 10 "\xff\x00\f\x01a\x03crm\x00"`,
		`attributes_set 10 "\xff\x10\x86\x84\x90{\x03a;;\x03crm\x00"`,
		`linked 10 "\xff\x14\x00\x10objection_lifted\v\xff\x00\x00\x03a;;\x03crm"`,
		`linked 10 "\xff\x14\x02\x10objection_lifted\v\xff\x00\x00\x03a;;\x03crm"`,
		`unlinked 10 "\xff\x14\x00"`,
		`attributes_set 0 "\xff\x80\xf0\xb2R\x00\verased sale"`,
		`erased 0 "\xff\x14\x00\ferased sales"`,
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
	objection := event.Event{Kind: event.Objected, OccurredAt: 20, Evidence: event.Evidence{Source: "desk"}}
	history := []event.Event{objection, revocation}

	none := func(*event.Event) consent.Time { return 0 }
	stored := map[lookupKey]consent.Time{}
	for _, shared := range SharedTimes(history, []event.Event{underOtherID}, none) {
		stored[evidenceKey(&shared.Key)] = shared.At
	}
	lookup := func(key *event.Event) consent.Time { return stored[evidenceKey(key)] }

	for name, tt := range map[string]struct {
		c    FoldContext
		want consent.Time
	}{
		"no lookups":               {FoldContext{}, 30},
		"SharedTime":               {FoldContext{SharedTime: lookup}, 10},
		"only Erased":              {FoldContext{Erased: lookup}, 10},
		"Erased beside SharedTime": {FoldContext{Erased: lookup, SharedTime: none}, 30},
	} {
		if got := FoldHistory(history, tt.c).mark(MarkLiftedMarketing, 0, 0, 0); got != tt.want {
			t.Errorf("%s: revocation time = %d, want %d", name, got, tt.want)
		}
	}
}
