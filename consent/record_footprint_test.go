package consent

import (
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
)

const footprintPolicy = `
tcf: {vendor: 755, consent: [1]}
purposes:
  ads: {bases: [consent], tcf: [1]}
  news: {bases: [consent], direct_marketing: true, channels: {email: }}
`

// endsAsString sets the consent's expiry to match a TC string created at the event's time.
func endsAsString(e *Event) {
	e.Terms.ExpiresAt = TimeOf(e.OccurredAt.Std().AddDate(0, stringMonths, 0))
}

func TestFootprint(t *testing.T) {
	const news = "news/email"
	f := newFixture(t, footprintPolicy)
	tenant := &Tenant{Names: f.c.Names, Policy: f.policy}
	newsIDs, adsIDs := []NameID{f.permission(t, news).ID}, []NameID{f.permission(t, "ads").ID}

	consent, ofString := grantOn(1, news), grantOn(1, "ads", endsAsString)
	forms := []uint16{consent.FormHash()}
	withdrawalOf := func(s Scope) Event { return withScope(eventOn(Withdrawn, 2), s) }

	for _, c := range []struct {
		name   string
		events []Event
		want   *Footprint // nil if the footprint is expected to be incomplete
	}{
		{"consent", []Event{consent}, &Footprint{Newest: onDay(1), Consents: newsIDs, Forms: forms}},
		{
			"confirmed consent", []Event{consent, eventOn(Confirmed, 2, news)},
			&Footprint{Newest: onDay(2), Consents: newsIDs, Forms: forms},
		},
		{
			"consent without proof", []Event{grantOn(1, news, noProof)},
			&Footprint{Newest: onDay(1), Consents: newsIDs},
		},
		{
			"request", []Event{eventOn(Requested, 1, news)},
			&Footprint{Newest: onDay(1), Consents: newsIDs},
		},
		{
			"withdrawn consent", []Event{consent, eventOn(Withdrawn, 2, news)},
			&Footprint{Newest: onDay(2), OptOuts: newsIDs, Forms: forms},
		},
		{
			"used consent", []Event{consent, eventOn(Used, 2, news)},
			&Footprint{Newest: onDay(2), Consents: newsIDs, OptOuts: newsIDs, Forms: forms},
		},
		{
			"purpose", []Event{withdrawalOf(Scope{Purposes: []string{"news"}})},
			&Footprint{Newest: onDay(2), OptOuts: []NameID{f.permission(t, news).PurposeID}},
		},
		{
			"TC string", []Event{ofString},
			&Footprint{
				Newest: onDay(1), StringsEnd: ofString.Terms.ExpiresAt, Consents: adsIDs, Forms: forms,
			},
		},

		{"no event", nil, nil},
		{"channel", []Event{withdrawalOf(Scope{Channels: []string{"email"}})}, nil},
		{"everything", []Event{withdrawalOf(Scope{})}, nil},
		{"end date", []Event{grantOn(1, "ads", until(onDay(9)))}, nil},
		{"start date", []Event{grantOn(1, news, startingAt(onDay(9)))}, nil},
		{"end of a string without tcf", []Event{grantOn(1, news, endsAsString)}, nil},
		{
			"withdrawn end date",
			[]Event{grantOn(1, news, until(onDay(9))), eventOn(Withdrawn, 2, news)}, nil,
		},
		{"invalid consent", []Event{grantOn(1, news, preTicked)}, nil},
		{"objection", []Event{consent, eventOn(Objected, 2, news)}, nil},
		{"profiling", []Event{consent, objectionOn(2, ObjectionProfiling, news)}, nil},
		{"revocation", []Event{consent, liftOn(2)}, nil},
		{"suppression", []Event{consent, eventOn(Suppressed, 2)}, nil},
		{"lifted suppression", []Event{consent, eventOn(Unsuppressed, 2)}, nil},
		{"restriction", []Event{consent, eventOn(Restricted, 2)}, nil},
		{"erasure", []Event{eventOn(Erased, 0), consent}, nil},
		{"bounce", []Event{consent, eventOn(Undeliverable, 2, news)}, nil},
		{"attributes", []Event{consent, attributesOn(2, customer)}, nil},
		{"link", []Event{consent, eventOn(Linked, 2)}, nil},
	} {
		t.Run(c.name, func(t *testing.T) {
			// Start with stale values, which Footprint must overwrite.
			got := Footprint{StringsEnd: 9, Consents: []NameID{9}, OptOuts: []NameID{9}, Forms: []uint16{9}}

			isComplete := FoldHistory(c.events, f.c).Footprint(tenant, &got)
			if isComplete != (c.want != nil) {
				t.Fatalf("Footprint() = %t, want %t; footprint: %+v",
					isComplete, c.want != nil, got)
			}

			got.Consents, got.Forms = slices.Compact(got.Consents), slices.Compact(got.Forms)
			if diff := cmp.Diff(c.want, &got, cmpopts.EquateEmpty()); isComplete && diff != "" {
				t.Errorf("Footprint() mismatch (-want +got):\n%s", diff)
			}
		})
	}
}

func TestUntimedConsents(t *testing.T) {
	const news = "news/email"
	f := newFixture(t, footprintPolicy)
	names, err := f.c.Names.Add(PermissionName, "removed")
	if err != nil {
		t.Fatal(err)
	}
	f.c.Names = names

	isStamped := func(e *Event) { e.Stamped = true }
	isUndated := func(e *Event) { e.Undated = true }
	p, form := f.permission(t, news), new(grantOn(1, news)).FormHash()

	for _, c := range []struct {
		name   string
		events []Event
		want   []UntimedConsent
	}{
		{"dated", []Event{grantOn(1, news)}, nil},
		{"stamped", []Event{grantOn(1, news, isStamped)}, []UntimedConsent{{p, onDay(1), form, false}}},
		{"undated", []Event{grantOn(1, news, isUndated)}, []UntimedConsent{{p, onDay(1), form, true}}},
		{
			"stamped without a reference", []Event{grantOn(1, news, isStamped, noProof)},
			[]UntimedConsent{{p, onDay(1), 0, true}},
		},
		{
			"stamped and confirmed", []Event{grantOn(1, news, isStamped), eventOn(Confirmed, 2, news)},
			[]UntimedConsent{{p, onDay(1), form, false}},
		},
		{
			"undeclared", []Event{grantOn(1, "removed", isUndated)},
			[]UntimedConsent{{nil, onDay(1), form, true}},
		},
		{"withdrawn", []Event{grantOn(1, news, isUndated), eventOn(Withdrawn, 2, news)}, nil},
		{"TC string", []Event{grantOn(1, "ads", isUndated, endsAsString)}, nil},
	} {
		got := slices.Collect(FoldHistory(c.events, f.c).UntimedConsents(f.policy))
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: UntimedConsents() = %+v, want %+v", c.name, got, c.want)
		}
	}
}
