package rules

import (
	"slices"
	"testing"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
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
func endsAsString(e *event.Event) {
	e.Terms.ExpiresAt = consent.TimeOf(e.OccurredAt.Std().AddDate(0, stringMonths, 0))
}

func TestFootprint(t *testing.T) {
	const news = "news/email"
	f := newFixture(t, footprintPolicy)
	tenant := &policy.Tenant{Names: f.c.Names, Policy: f.policy}
	newsIDs := []event.NameID{f.permission(t, news).ID}
	adsIDs := []event.NameID{f.permission(t, "ads").ID}

	consent, ofString := grantOn(1, news), grantOn(1, "ads", endsAsString)
	forms := []uint16{SubmissionHash(&consent)}
	withdrawalOf := func(s event.Scope) event.Event {
		return withScope(eventOn(event.Withdrawn, 2), s)
	}

	for _, c := range []struct {
		name   string
		events []event.Event
		want   *Footprint // nil if the footprint is expected to be incomplete
	}{
		{"consent", []event.Event{consent},
			&Footprint{Newest: onDay(1), Consents: newsIDs, Submissions: forms}},
		{
			"confirmed consent", []event.Event{consent, eventOn(event.Confirmed, 2, news)},
			&Footprint{Newest: onDay(2), Consents: newsIDs, Submissions: forms},
		},
		{
			"consent without proof", []event.Event{grantOn(1, news, noProof)},
			&Footprint{Newest: onDay(1), Consents: newsIDs},
		},
		{
			"request", []event.Event{eventOn(event.Requested, 1, news)},
			&Footprint{Newest: onDay(1), Consents: newsIDs},
		},
		{
			"withdrawn consent", []event.Event{consent, eventOn(event.Withdrawn, 2, news)},
			&Footprint{Newest: onDay(2), OptOuts: newsIDs, Submissions: forms},
		},
		{
			"used consent", []event.Event{consent, eventOn(event.Used, 2, news)},
			&Footprint{Newest: onDay(2), Consents: newsIDs, OptOuts: newsIDs, Submissions: forms},
		},
		{
			"purpose", []event.Event{withdrawalOf(event.Scope{Purposes: []string{"news"}})},
			&Footprint{Newest: onDay(2), OptOuts: []event.NameID{f.permission(t, news).PurposeID}},
		},
		{
			"TC string", []event.Event{ofString},
			&Footprint{
				Newest: onDay(1), StringsEnd: ofString.Terms.ExpiresAt, Consents: adsIDs,
				Submissions: forms,
			},
		},

		{"no event", nil, nil},
		{"channel", []event.Event{withdrawalOf(event.Scope{Channels: []string{"email"}})}, nil},
		{"everything", []event.Event{withdrawalOf(event.Scope{})}, nil},
		{"end date", []event.Event{grantOn(1, "ads", until(onDay(9)))}, nil},
		{"start date", []event.Event{grantOn(1, news, startingAt(onDay(9)))}, nil},
		{"end of a string without tcf", []event.Event{grantOn(1, news, endsAsString)}, nil},
		{
			"withdrawn end date",
			[]event.Event{grantOn(1, news, until(onDay(9))), eventOn(event.Withdrawn, 2, news)},
			nil,
		},
		{"invalid consent", []event.Event{grantOn(1, news, preTicked)}, nil},
		{"objection", []event.Event{consent, eventOn(event.Objected, 2, news)}, nil},
		{"profiling", []event.Event{consent, objectionOn(2, event.ObjectionProfiling, news)}, nil},
		{"revocation", []event.Event{consent, liftOn(2)}, nil},
		{"suppression", []event.Event{consent, eventOn(event.Suppressed, 2)}, nil},
		{"lifted suppression", []event.Event{consent, eventOn(event.Unsuppressed, 2)}, nil},
		{"restriction", []event.Event{consent, eventOn(event.Restricted, 2)}, nil},
		{"erasure", []event.Event{eventOn(event.Erased, 0), consent}, nil},
		{"bounce", []event.Event{consent, eventOn(event.Undeliverable, 2, news)}, nil},
		{"attributes", []event.Event{consent, attributesOn(2, customer)}, nil},
		{"link", []event.Event{consent, eventOn(event.Linked, 2)}, nil},
	} {
		t.Run(c.name, func(t *testing.T) {
			// Start with stale values, which Footprint must overwrite.
			got := Footprint{
				StringsEnd: 9, Consents: []event.NameID{9}, OptOuts: []event.NameID{9},
				Submissions: []uint16{9},
			}

			isComplete := FoldHistory(c.events, f.c).Footprint(tenant, &got)
			if isComplete != (c.want != nil) {
				t.Fatalf("Footprint() = %t, want %t; footprint: %+v",
					isComplete, c.want != nil, got)
			}

			got.Consents = slices.Compact(got.Consents)
			got.Submissions = slices.Compact(got.Submissions)
			if diff := cmp.Diff(c.want, &got, cmpopts.EquateEmpty()); isComplete && diff != "" {
				t.Errorf("Footprint() mismatch (-want +got):\n%s", diff)
			}
		})
	}
}

func TestUntimedConsents(t *testing.T) {
	const news = "news/email"
	f := newFixture(t, footprintPolicy)
	names, err := f.c.Names.Add(event.PermissionName, "removed")
	if err != nil {
		t.Fatal(err)
	}
	f.c.Names = names

	isStamped := func(e *event.Event) { e.Stamped = true }
	isUndated := func(e *event.Event) { e.Undated = true }
	p, form := f.permission(t, news), SubmissionHash(new(grantOn(1, news)))

	for _, c := range []struct {
		name   string
		events []event.Event
		want   []UntimedConsent
	}{
		{"dated", []event.Event{grantOn(1, news)}, nil},
		{"stamped", []event.Event{grantOn(1, news, isStamped)},
			[]UntimedConsent{{p, onDay(1), form, false}}},
		{"undated", []event.Event{grantOn(1, news, isUndated)},
			[]UntimedConsent{{p, onDay(1), form, true}}},
		{
			"stamped without a reference", []event.Event{grantOn(1, news, isStamped, noProof)},
			[]UntimedConsent{{p, onDay(1), 0, true}},
		},
		{
			"stamped and confirmed",
			[]event.Event{grantOn(1, news, isStamped), eventOn(event.Confirmed, 2, news)},
			[]UntimedConsent{{p, onDay(1), form, false}},
		},
		{
			"undeclared", []event.Event{grantOn(1, "removed", isUndated)},
			[]UntimedConsent{{nil, onDay(1), form, true}},
		},
		{"withdrawn",
			[]event.Event{grantOn(1, news, isUndated), eventOn(event.Withdrawn, 2, news)}, nil},
		{"TC string", []event.Event{grantOn(1, "ads", isUndated, endsAsString)}, nil},
	} {
		got := slices.Collect(FoldHistory(c.events, f.c).UntimedConsents(f.policy))
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: UntimedConsents() = %+v, want %+v", c.name, got, c.want)
		}
	}
}
