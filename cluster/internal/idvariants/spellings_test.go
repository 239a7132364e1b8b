package idvariants

import (
	"log/slog"
	"slices"
	"testing"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/store"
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
		kind    consent.EventKind
		want    []string
	}{
		"a plain id":                     {address, consent.Withdrawn, []string{address}},
		"an opt-out reaches the address": {named, consent.Withdrawn, []string{named, address}},
		"a consent doesn't":              {named, consent.Granted, []string{named}},
		"a changed id":                   {"16.0", consent.Granted, []string{"16.0", "16"}},
	} {
		write := mapper.Command(consent.Write{Tenant: "shop", Events: []consent.SubjectEvent{
			{Subject: tt.subject, Event: consent.Event{Kind: tt.kind}},
		}})
		isFor := func(event store.KeyedEvent, id string) bool {
			return event.Key == pseudonyms.Of("shop", id) && event.Event.Kind == tt.kind
		}
		if !slices.EqualFunc(write.Events, tt.want, isFor) {
			t.Errorf("%s: got %d events, want one for each of %q", name, len(write.Events), tt.want)
		}
	}
}

func TestOnlyRestrictingAttributesAreCopied(t *testing.T) {
	event := consent.Event{Kind: consent.AttributesSet}
	event.Attributes.ContractActive = new(true)
	if part, found := restrictingPart(event, nil); found {
		t.Errorf("restrictingPart(ContractActive=true) = %+v, true, want false", part.Attributes)
	}

	event.Attributes.Business = new(false)
	part, found := restrictingPart(event, nil)
	if !found || part.Attributes.Business == nil || part.Attributes.ContractActive != nil {
		t.Errorf("restrictingPart() = %+v, want only Business set", part.Attributes)
	}
}

func TestCopiedCountryReplacesNoOther(t *testing.T) {
	livesIn := func(country string) consent.Event {
		return consent.Event{
			Kind: consent.AttributesSet, OccurredAt: 1,
			Attributes: consent.Attributes{Country: &country},
		}
	}

	for known, want := range map[string]bool{"": true, "DE": true, "PL": false} {
		record, _ := consent.Fold(nil, livesIn(known), consent.FoldContext{Index: 1})
		if _, got := restrictingPart(livesIn("DE"), record); got != want {
			t.Errorf("restrictingPart(DE, record with %q) = %t, want %t", known, got, want)
		}
	}
}
