package idvariants

import (
	"log/slog"
	"slices"
	"testing"

	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/store"
)

// TestCopiesToOtherSpellings checks which id variants receive each event in an empty store.
func TestCopiesToOtherSpellings(t *testing.T) {
	s, err := store.Open(store.Options{Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	pseudonyms := store.NewPseudonymizer([16]byte{1})
	mapper := NewMapper(s, pseudonyms)

	const address, named = "bo@example.com", "bo li <bo@example.com>"
	for name, tt := range map[string]struct {
		subject string
		kind    event.Kind
		want    []string
	}{
		"a plain id":                     {address, event.Withdrawn, []string{address}},
		"an opt-out reaches the address": {named, event.Withdrawn, []string{named, address}},
		"a consent doesn't":              {named, event.Granted, []string{named}},
		"a changed id":                   {"16.0", event.Granted, []string{"16.0", "16"}},
	} {
		write := mapper.Command(backend.Write{Tenant: "shop", Events: []event.SubjectEvent{
			{Subject: tt.subject, Event: event.Event{Kind: tt.kind}},
		}})
		isFor := func(ev store.KeyedEvent, id string) bool {
			return ev.Key == pseudonyms.Of("shop", id) && ev.Event.Kind == tt.kind
		}
		if !slices.EqualFunc(write.Events, tt.want, isFor) {
			t.Errorf("%s: got %d events, want one for each of %q", name, len(write.Events), tt.want)
		}
	}
}

func TestOnlyRestrictingAttributesAreCopied(t *testing.T) {
	ev := event.Event{Kind: event.AttributesSet}
	ev.Attributes.ContractActive = new(true)
	if part, found := restrictingPart(ev, nil); found {
		t.Errorf("restrictingPart(ContractActive=true) = %+v, true, want false", part.Attributes)
	}

	ev.Attributes.Business = new(false)
	part, found := restrictingPart(ev, nil)
	if !found || part.Attributes.Business == nil || part.Attributes.ContractActive != nil {
		t.Errorf("restrictingPart() = %+v, want only Business set", part.Attributes)
	}
}

func TestCopiedCountryReplacesNoOther(t *testing.T) {
	livesIn := func(country string) event.Event {
		return event.Event{
			Kind: event.AttributesSet, OccurredAt: 1,
			Attributes: event.Attributes{Country: &country},
		}
	}

	for known, want := range map[string]bool{"": true, "DE": true, "PL": false} {
		record, _ := rules.Fold(nil, livesIn(known), rules.FoldContext{Index: 1})
		if _, got := restrictingPart(livesIn("DE"), record); got != want {
			t.Errorf("restrictingPart(DE, record with %q) = %t, want %t", known, got, want)
		}
	}
}
