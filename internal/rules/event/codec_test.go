package event

import (
	"bytes"
	"errors"
	"math"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// everyEvent returns one event of each kind, plus events that cover all optional fields.
func everyEvent() []Event {
	yes, no, country, none := true, false, "DE", ""
	customer := Attributes{
		Relationship: RelationshipCustomer, AddressFromSale: &yes, OptOutNoticeGiven: &yes,
	}

	var events []Event
	for kind := Granted; kind <= Unlinked; kind++ {
		events = append(events, Event{Kind: kind})
	}
	return append(events,
		Event{
			Kind: Granted, OccurredAt: MaxTime,
			Scope: Scope{Permissions: []string{email, ""}, Purposes: []string{"ads"},
				Channels: []string{"post"}},
			Evidence: Evidence{NoticeVersion: math.MaxUint32,
				NoticeHash: strings.Repeat("h", hashBytes), Method: 22, Source: "s",
				Reference: "r"},
			Terms: Terms{Explicit: true, OverridesRestriction: true, ValidFrom: 1,
				ExpiresAt: MaxTime},
		},
		Event{Kind: Withdrawn, OccurredAt: math.MinInt64},
		Event{Kind: Objected, OccurredAt: math.MaxInt64, Objection: ObjectionProcessing},
		Event{Kind: EvidenceAdded, OccurredAt: 2, GrantAt: 1},
		Event{Kind: AttributesSet, OccurredAt: 1, Attributes: Attributes{
			BirthDate: &Date{2011, 7, 24}, Country: &country, GuardianAuthorised: &yes,
			Relationship: RelationshipFormerCustomer, AddressFromSale: &no, OptOutNoticeGiven: &yes,
			ContractActive: &no, Business: &yes,
		}},
		Event{Kind: AttributesSet, OccurredAt: 1,
			Attributes: Attributes{BirthDate: &Date{}, Country: &none}},
		Event{Kind: AttributesSet, OccurredAt: 1,
			Attributes: Attributes{LastSale: &Date{2026, 7, 24}}},
		Event{Kind: AttributesSet, OccurredAt: 1,
			Attributes: Attributes{LastSale: &Date{}, Relationship: RelationshipCustomer}},
		retraction(func(*Event) {}), authorised(Attributes{}),
		Event{Kind: Withdrawn, OccurredAt: 1, Undated: true},
		Event{Kind: Withdrawn, OccurredAt: 1, Live: true},
		Event{Kind: Withdrawn, OccurredAt: MaxTime, Live: true, MovedBy: MaxClockSkew},
		Event{Kind: AttributesSet, Attributes: customer, SaleDayAssumed: true},
		Event{Kind: AttributesSet, OccurredAt: 9, Attributes: customer, Stamped: true, Verbatim: true},
	)
}

func TestEventEncodingRoundTrip(t *testing.T) {
	for _, e := range everyEvent() {
		data := AppendEvent([]byte("before"), e)
		got, err := DecodeEvent(data[len("before"):])
		if err != nil {
			t.Errorf("DecodeEvent(AppendEvent(%+v)): %v", e, err)
		}
		if diff := cmp.Diff(e, got); diff != "" {
			t.Errorf("event round trip mismatch (-want +got):\n%s", diff)
		}
	}
}

// TestEventEncodingIsFixed pins the event encoding, which must never change because existing
// ledgers use it.
func TestEventEncodingIsFixed(t *testing.T) {
	e := granted(1_700_000_000_000, func(e *Event) { e.Terms.Explicit = true })
	want := "\x01\x01\x80\xa0\xab\xfe\xf9\x62\xe9\x03\x01\x10newsletter/email\x03\x01\x08checkout\x0aforms/8812"
	if got := AppendEvent(nil, e); string(got) != want {
		t.Errorf("AppendEvent() = %q, want %q", got, want)
	}
}

func TestDecodeEventRejects(t *testing.T) {
	whole := AppendEvent(nil, granted(10, until(90)))
	for n := range whole {
		if _, err := DecodeEvent(whole[:n]); !errors.Is(err, errEvent) {
			t.Errorf("DecodeEvent(first %d of %d bytes) = %v, want errEvent", n, len(whole), err)
		}
	}
	for _, tt := range []struct{ name, data string }{
		{"bytes left over", string(whole) + "\x00"},
		{"another version", "\x03" + string(whole[1:])},
		{"version 1 event marked as version 2", "\x02" + string(whole[1:])},
		{"version 2 event marked as version 1",
			"\x01" + string(AppendEvent(nil, authorised(Attributes{})))[1:]},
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
		if e, err := DecodeEvent([]byte(tt.data)); !errors.Is(err, errEvent) {
			t.Errorf("%s: DecodeEvent() = %+v, %v, want errEvent", tt.name, e, err)
		}
	}
}

// FuzzDecodeEvent checks that any accepted input re-encodes to the same bytes.
func FuzzDecodeEvent(f *testing.F) {
	for _, e := range everyEvent() {
		f.Add(AppendEvent(nil, e))
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		e, err := DecodeEvent(data)
		if err != nil {
			return
		}
		if again := AppendEvent(nil, e); !bytes.Equal(again, data) {
			t.Fatalf("AppendEvent(DecodeEvent(%x)) = %x, want the input bytes", data, again)
		}
	})
}
