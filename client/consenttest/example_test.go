package consenttest_test

import (
	"context"
	"fmt"

	"github.com/consentd/consentd/client"
	"github.com/consentd/consentd/client/consenttest"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// mailer is the application under test.
type mailer struct{ consents *client.Client }

func (m mailer) send(address string) string {
	if !m.consents.Allowed(context.Background(), address, "newsletter/email") {
		return "no mail to " + address
	}
	return "mail to " + address
}

// In tests, use Start(t, policy) instead of New. It stops the server when the test ends.
func ExampleNew() {
	s, err := consenttest.New(`
purposes:
  newsletter: {direct_marketing: true, bases: [consent], channels: {email: }}
`)
	if err != nil {
		fmt.Println(err)
		return
	}
	defer s.Close()
	if _, err := s.Write(context.Background(), &consentv1.WriteEventsRequest{
		Events: []*consentv1.Event{{
			Subject: "anna@example.com", Kind: consentv1.EventKind_EVENT_KIND_GRANTED,
			Scope: &consentv1.Scope{Permissions: []string{"newsletter/email"}},
			Evidence: &consentv1.Evidence{
				NoticeVersion: 1, Method: consentv1.Method_METHOD_WEB_FORM, Source: "account",
				Reference: "forms/1",
			},
		}},
	}); err != nil {
		fmt.Println(err)
		return
	}
	m := mailer{s.Client}
	fmt.Println(m.send("anna@example.com"))
	fmt.Println(m.send("ben@example.com"))
	// Output:
	// mail to anna@example.com
	// no mail to ben@example.com
}
