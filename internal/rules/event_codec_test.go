package rules

import (
	"bytes"
	"errors"
	"math"
	"slices"
	"strings"
	"testing"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/test/testrapid"
	"github.com/google/go-cmp/cmp"
	"pgregory.net/rapid"
)

// everyEvent returns one event of each kind, plus events that cover all optional fields.
func everyEvent() []event.Event {
	yes, no, country, none := true, false, "DE", ""
	var events []event.Event
	for kind := event.Granted; kind <= event.Unlinked; kind++ {
		events = append(events, event.Event{Kind: kind})
	}
	return append(events,
		event.Event{
			Kind: event.Granted, OccurredAt: event.MaxTime,
			Scope: event.Scope{Permissions: []string{email, ""}, Purposes: []string{"ads"},
				Channels: []string{"post"}},
			Evidence: event.Evidence{NoticeVersion: math.MaxUint32,
				NoticeHash: strings.Repeat("h", event.HashBytes), Method: 22, Source: "s",
				Reference: "r"},
			Terms: event.Terms{Explicit: true, OverridesRestriction: true, ValidFrom: 1,
				ExpiresAt: event.MaxTime},
		},
		event.Event{Kind: event.Withdrawn, OccurredAt: math.MinInt64},
		event.Event{Kind: event.Objected, OccurredAt: math.MaxInt64, Objection: event.ObjectionProcessing},
		event.Event{Kind: event.EvidenceAdded, OccurredAt: 2, GrantAt: 1},
		event.Event{Kind: event.AttributesSet, OccurredAt: 1, Attributes: event.Attributes{
			BirthDate: &event.Date{2011, 7, 24}, Country: &country, GuardianAuthorised: &yes,
			Relationship: event.RelationshipFormerCustomer, AddressFromSale: &no, OptOutNoticeGiven: &yes,
			ContractActive: &no, Business: &yes,
		}},
		event.Event{Kind: event.AttributesSet, OccurredAt: 1,
			Attributes: event.Attributes{BirthDate: &event.Date{}, Country: &none}},
		event.Event{Kind: event.AttributesSet, OccurredAt: 1,
			Attributes: event.Attributes{LastSale: &event.Date{2026, 7, 24}}},
		event.Event{Kind: event.AttributesSet, OccurredAt: 1,
			Attributes: event.Attributes{LastSale: &event.Date{}, Relationship: event.RelationshipCustomer}},
		retraction(func(*event.Event) {}), authorised(event.Attributes{}),
		event.Event{Kind: event.Withdrawn, OccurredAt: 1, Undated: true},
		event.Event{Kind: event.Withdrawn, OccurredAt: 1, Live: true},
		event.Event{Kind: event.Withdrawn, OccurredAt: event.MaxTime, Live: true, MovedBy: event.MaxClockSkew},
		event.Event{Kind: event.AttributesSet, Attributes: customer, SaleDayAssumed: true},
		event.Event{Kind: event.AttributesSet, OccurredAt: 9, Attributes: customer, Stamped: true, Verbatim: true},
	)
}

func TestEventEncodingRoundTrip(t *testing.T) {
	for _, e := range everyEvent() {
		data := event.AppendEvent([]byte("before"), e)
		got, err := event.DecodeEvent(data[len("before"):])
		if err != nil {
			t.Errorf("DecodeEvent(AppendEvent(%+v)): %v", e, err)
		}
		if diff := cmp.Diff(e, got); diff != "" {
			t.Errorf("event round trip mismatch (-want +got):\n%s", diff)
		}
	}
	testrapid.Check(t, func(t *rapid.T) {
		e := drawEvent(t, consent.Time(rapid.Int64().Draw(t, "at")&int64(event.MaxTime)|1))
		id := e.ID()

		e.SaleDayAssumed = rapid.Bool().Draw(t, "sale day assumed")
		e.Verbatim = rapid.Bool().Draw(t, "verbatim")
		e.Timed = rapid.Bool().Draw(t, "timed")
		e.Prompt = rapid.Bool().Draw(t, "prompt")
		e.Anew = rapid.Bool().Draw(t, "anew")
		e.Replaces = consent.Time(rapid.Int64Range(0, int64(event.MaxTime)).Draw(t, "replaces"))
		e.Live = rapid.Bool().Draw(t, "live")
		e.MovedBy = consent.Time(rapid.Int64Range(0, int64(event.MaxClockSkew)).Draw(t, "moved by"))
		if e.ID() != id {
			t.Error("ID() changed after setting the event's ingestion metadata, want it unchanged")
		}

		got, err := event.DecodeEvent(event.AppendEvent(nil, e))
		if diff := cmp.Diff(e, got); diff != "" || err != nil {
			t.Errorf("DecodeEvent() error = %v, want nil; round trip diff (-want +got):\n%s",
				err, diff)
		}
	})
}

// TestEventEncodingIsFixed pins the event encoding, which must never change because existing
// ledgers use it.
func TestEventEncodingIsFixed(t *testing.T) {
	e := withEvidence(granted(1_700_000_000_000, explicit), proof)
	want := "\x01\x01\x80\xa0\xab\xfe\xf9\x62\xe9\x03\x01\x10newsletter/email\x03\x01\x08checkout\x0aforms/8812"
	if got := event.AppendEvent(nil, e); string(got) != want {
		t.Errorf("AppendEvent() = %q, want %q", got, want)
	}
}

func TestDecodeEventRejects(t *testing.T) {
	whole := event.AppendEvent(nil, granted(10, until(90)))
	for n := range whole {
		if _, err := event.DecodeEvent(whole[:n]); !errors.Is(err, event.ErrEvent) {
			t.Errorf("DecodeEvent(first %d of %d bytes) = %v, want errEvent", n, len(whole), err)
		}
	}
	for _, tt := range []struct{ name, data string }{
		{"bytes left over", string(whole) + "\x00"},
		{"another version", "\x03" + string(whole[1:])},
		{"version 1 event marked as version 2", "\x02" + string(whole[1:])},
		{"version 2 event marked as version 1",
			"\x01" + string(event.AppendEvent(nil, authorised(event.Attributes{})))[1:]},
		{"kind zero", "\x01\x00\x02\x00"},
		{"an unknown kind", "\x01\x14\x02\x00"},
		{"a number too long", "\x01\x05\x82\x00\x00"},
		{"unknown fields", "\x01\x05\x02\x80\x80\x02"},
		{"an empty list", "\x01\x05\x02\x01\x00"},
		{"an endless list", "\x01\x05\x02\x01\xff\xff\xff\xff\x0f"},
		{"an empty text", "\x01\x01\x02\x40\x00"},
		{"a method of zero", "\x01\x01\x02\x20\x00"},
		{"a notice of zero", "\x01\x01\x02\x08\x00"},
		{"a time of zero", "\x01\x01\x02\x80\x08\x00"},
		{"a notice too large", "\x01\x01\x02\x08\x80\x80\x80\x80\x10"},
		{"empty attributes", "\x01\x11\x02\x80\x80\x01\x00"},
		{"a value for an unset attribute", "\x01\x11\x02\x80\x80\x01\x10"},
		{"unknown attributes", "\x01\x11\x02\x80\x80\x01\x80\x40"},
	} {
		if e, err := event.DecodeEvent([]byte(tt.data)); !errors.Is(err, event.ErrEvent) {
			t.Errorf("%s: DecodeEvent() = %+v, %v, want errEvent", tt.name, e, err)
		}
	}
}

// FuzzDecodeEvent checks that any accepted input re-encodes to the same bytes, and that a valid
// event folds into a valid record.
func FuzzDecodeEvent(f *testing.F) {
	for _, e := range everyEvent() {
		f.Add(event.AppendEvent(nil, e))
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		e, err := event.DecodeEvent(data)
		if err != nil {
			return
		}
		if again := event.AppendEvent(nil, e); !bytes.Equal(again, data) {
			t.Fatalf("AppendEvent(DecodeEvent(%x)) = %x, want the input bytes", data, again)
		}
		if event.Validate(e) != nil {
			return
		}
		names, err := (*event.Names)(nil).AddScope(e.Scope)
		if err != nil {
			t.Fatal(err)
		}
		e = e.Clamped(event.MaxTime)
		c := FoldContext{Names: names, Index: 1}
		r, _ := Fold(nil, e, c)
		if err := r.Validate(); err != nil {
			t.Fatalf("Fold(%+v).Validate() = %v, want nil", e, err)
		}
		if again := FoldHistory([]event.Event{e}, c); !slices.Equal(r, again) {
			t.Fatalf("Fold(%+v) = %x, want %x (from FoldHistory)", e, []uint64(r), []uint64(again))
		}
	})
}
