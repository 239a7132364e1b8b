package convert

import (
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/consentd/consentd/internal/rules/event"
)

func TestAddressInEvidence(t *testing.T) {
	for _, tt := range []struct{ name, subject, text, want string }{
		{"plain", "anna@example.com", "forms/anna@example.com/2", "forms/***/2"},
		{"twice", "anna@example.com", "anna@example.com,anna@example.com", "***,***"},
		{"uppercase", "anna@example.com", "Forms/Anna@Example.COM", "Forms/***"},
		{"id in its own case", "Anna@example.com", "forms/anna@example.com", "forms/***"},
		{"encoded", "anna+x@example.com", "/stop?to=anna%2Bx%40example.com", "/stop?to=***"},
		{"partly encoded", "anna+x@example.com", "/stop/anna+x%40example.com", "/stop/***"},
		{"encoded name", "bo+y@example.com", "?e=bo%2By@example.com&a=%20", "?e=***&a=%20"},
		{"encoded letter", "jü@example.com", "?e=J%C3%9C@example.com", "?e=***"},
		{"encoded twice", "li@example.com", "?to=%3Fe%3Dli%2540example.com", "?to=%3Fe%3D***"},
		{"percent sign", "a%bc@example.com", "100%/a%25bc@example.com", "100%/***"},
		{"longer name", "an@example.com", "forms/jan@example.com", "forms/jan@example.com"},
		{"longer domain", "info@shop.de", "to info@shop.dev", "to info@shop.dev"},
		{"file name", "an@example.com", "scan_an@example.com.pdf", "scan_***.pdf"},
		{"Punycode", "info@bücher.example", "to/info@xn--bcher-kva.example", "to/***"},
		{"embedded id", "mailto:anna@example.com", "forms/anna@example.com", "forms/***"},
		{"another address", "anna@example.com", "desk@example.com", "desk@example.com"},
		{"number", "1001", "forms/1001@shop", "forms/1001@shop"},
		{"handle", "@anna", "forms/@anna", "forms/@anna"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			for _, evidence := range []event.Evidence{{Reference: tt.text}, {Source: tt.text}} {
				e := event.SubjectEvent{
					Subject: tt.subject,
					Event:   event.Event{Kind: event.Granted, Evidence: evidence},
				}
				err := checkAddress(&e)
				if (err != nil) != (tt.want != tt.text) {
					t.Errorf("checkAddress(%+v) = %v, want an error only for the address", e, err)
				}
				if err != nil && strings.Contains(err.Error(), "@") {
					t.Errorf("checkAddress(%+v) = %v, want an error without an address", e, err)
				}

				e.Event.Kind = event.Withdrawn
				if err := checkAddress(&e); err != nil {
					t.Errorf("checkAddress(%+v) = %v, want no error", e, err)
				}
				removeAddress(&e)
				if got := e.Event.Evidence.Reference + e.Event.Evidence.Source; got != tt.want {
					t.Errorf("evidence after removeAddress() = %q, want %q", got, tt.want)
				}
			}
		})
	}
}

// An invalid consent must still cancel a stored consent whose reference has the address.
func TestInvalidConsentLosesItsReference(t *testing.T) {
	e := event.SubjectEvent{Subject: "anna@example.com", Event: event.Event{
		Kind:     event.Granted,
		Evidence: event.Evidence{Method: event.MethodPreTicked, Reference: "anna@example.com/1"},
	}}
	err := checkAddress(&e)
	removeAddress(&e)
	if got := e.Event.Evidence.Reference; err != nil || got != "" {
		t.Errorf("reference = %q with error %v, want neither", got, err)
	}
}

// Removing an address must leave the text valid, or an opt-out would be rejected.
func FuzzWithoutAddress(f *testing.F) {
	f.Add("?e=", "%C3%BC%")
	f.Add("bo%2By%2540example.com", "%25")
	f.Fuzz(func(t *testing.T, prefix, suffix string) {
		text := prefix + "/bo%2By@example.com/" + suffix
		got := withoutAddress(text, "bo+y@example.com")
		isValid := len(got) < len(text) && utf8.ValidString(got) && strings.Contains(got, "/***/")
		if utf8.ValidString(text) && !isValid {
			t.Errorf("withoutAddress(%q) = %q, want a valid text without the address", text, got)
		}
	})
}

func TestPhoneNumberInEvidence(t *testing.T) {
	const phone = "+491713920001"
	for _, tt := range []struct {
		kind       event.Kind
		text, want string
	}{
		{event.Refused, "forms/" + phone + "/2", "forms/***/2"},
		{event.Suppressed, "/stop?n=%2B491713920001", "/stop?n=***"},
		{event.Erased, "tel" + phone, "tel***"},
		{event.Withdrawn, phone + "7", phone + "7"},
		{event.Granted, "forms/" + phone, "forms/" + phone},
		{event.Unsuppressed, "forms/" + phone, "forms/" + phone},
	} {
		e := event.SubjectEvent{Subject: phone, Event: event.Event{
			Kind: tt.kind, Evidence: event.Evidence{Reference: tt.text},
		}}
		err := checkAddress(&e)
		removeAddress(&e)
		if got := e.Event.Evidence.Reference; err != nil || got != tt.want {
			t.Errorf("reference of %s = %q with error %v, want %q", tt.kind, got, err, tt.want)
		}
	}
}
