package consenttest_test

import (
	"net/http"
	"strings"
	"sync"
	"testing"

	"github.com/consentd/consentd/client"
	"github.com/consentd/consentd/client/consenttest"
	"github.com/consentd/consentd/consent"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"golang.org/x/text/encoding/unicode"
)

const policy = `
purposes:
  newsletter: {direct_marketing: true, bases: [consent], channels: {email: }}
`

func TestStart(t *testing.T) {
	t.Parallel()
	s, other := consenttest.Start(t, policy), consenttest.Start(t, policy)
	question := client.Question{Subject: "anna@example.com", Permission: "newsletter/email"}
	if _, err := s.Write(t.Context(), &consentv1.WriteEventsRequest{Events: []*consentv1.Event{{
		Subject: question.Subject, Kind: consentv1.EventKind_EVENT_KIND_WITHDRAWN,
	}}}); err != nil {
		t.Fatal(err)
	}
	for s, want := range map[*consenttest.Server]consent.Reason{
		s: consent.ReasonWithdrawn, other: consent.ReasonNoConsent,
	} {
		if answer, err := s.Check(t.Context(), question); err != nil || answer.Reason != want {
			t.Errorf("Check() = %v, %v, want %v", answer.Reason, err, want)
		}
		reply, err := http.Post(s.URL+"/v1/check", "application/json", strings.NewReader(
			`{"subject": "anna@example.com", "permissions": ["newsletter/email"]}`))
		if err != nil {
			t.Fatal(err)
		}
		if reply.Body.Close(); reply.StatusCode != http.StatusOK {
			t.Errorf("POST /v1/check = %s, want 200 OK", reply.Status)
		}
	}
}

func TestNewReportsInvalidPolicy(t *testing.T) {
	t.Parallel()
	_, err := consenttest.New("purposes: {newsletter: {basis: consent}}")
	if err == nil || !strings.Contains(err.Error(), "basis") {
		t.Error(err)
	}
}

// The CLI accepts these spellings, so an application's policy file may have them.
func TestPolicyIsReadAsByCLI(t *testing.T) {
	t.Parallel()
	capitalized := strings.Replace(policy, "true", "True", 1)
	utf16, err := unicode.UTF16(unicode.LittleEndian, unicode.UseBOM).NewEncoder().String(policy)
	if err != nil {
		t.Fatal(err)
	}

	for _, document := range []string{capitalized, utf16} {
		s := consenttest.Start(t, document)
		question := client.Question{Subject: "anna@example.com", Permission: "newsletter/email"}
		if _, err := s.Check(t.Context(), question); err != nil {
			t.Errorf("Check() with the policy %q = %v, want nil", document, err)
		}
	}
}

func BenchmarkStart(b *testing.B) {
	for b.Loop() {
		s, err := consenttest.New(policy)
		if err != nil {
			b.Fatal(err)
		}
		if err := s.Close(); err != nil {
			b.Fatal(err)
		}
	}
}

// TestCloseIsIdempotent closes a server concurrently, and then once more in the test's cleanup.
func TestCloseIsIdempotent(t *testing.T) {
	t.Parallel()
	s := consenttest.Start(t, policy)

	var closing sync.WaitGroup
	for range 3 {
		closing.Go(func() {
			if err := s.Close(); err != nil {
				t.Errorf("Close() = %v, want nil", err)
			}
		})
	}
	closing.Wait()
}
