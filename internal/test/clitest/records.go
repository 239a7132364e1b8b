package clitest

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"

	"google.golang.org/grpc"

	"github.com/consentd/consentd/client"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// Subject is the default subject id for tests.
const Subject = "anna@example.com"

// StartShop starts a server with the customer anna, who has consented to calls and gets letters on
// the basis of legitimate interest.
func StartShop(t *testing.T) (addr string) {
	t.Helper()
	addr = ShareServer(t)
	Must(t, addr, "record", "set", "anna@example.com", "relationship=customer")
	Must(t, addr, append([]string{"record", "grant", "anna@example.com", "newsletter/phone"},
		ProofArgs...)...)
	return addr
}

// ProofArgs are the evidence that the shop's policy requires for a consent.
var ProofArgs = []string{"--method", "web_form", "--source", "checkout", "--proof", "forms/8812",
	"--notice-version", "3"}

// GrantSubject records a consent.
func GrantSubject(t *testing.T, addr, subject string) {
	t.Helper()
	Must(t, addr, "record", "grant", subject, "newsletter/email", "--notice-version", "3",
		"--method", "web_form", "--source", "checkout", "--proof", "forms/1")
}

// CheckWithdrawn checks with full consistency that every subject's consent is withdrawn.
func CheckWithdrawn(t *testing.T, addr string, subjects []string) {
	t.Helper()
	permissions := consentv1.NewPermissionServiceClient(Dial(t, addr))
	for chunk := range slices.Chunk(subjects, 10_000) {
		request := &consentv1.BatchCheckRequest{
			Permissions: []string{"newsletter/email"},
			Consistency: &consentv1.Consistency{
				Requirement: &consentv1.Consistency_FullyConsistent{FullyConsistent: true},
			},
		}
		for _, subject := range chunk {
			request.Questions = append(
				request.Questions, &consentv1.CheckQuestion{Subject: subject},
			)
		}
		reply, err := permissions.BatchCheck(t.Context(), request)
		if err != nil {
			t.Fatal(err)
		}
		for i, item := range reply.GetItems() {
			got := item.GetResults()[0].GetAnswer().GetReason()
			if got != consentv1.Reason_REASON_WITHDRAWN {
				t.Fatalf("reason for %s after an acknowledged withdrawal = %v, want WITHDRAWN",
					chunk[i], got)
			}
		}
	}
}

// Dial returns a raw connection, without health checks or retries.
func Dial(t *testing.T, addr string) *grpc.ClientConn {
	t.Helper()
	conn, err := client.Connect(addr, client.ConnOptions{
		More: []grpc.DialOption{grpc.WithDisableHealthCheck()},
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close() })
	return conn
}

// SDK returns a ready client, which is closed at the end of the test. It waits longer than the
// SDK's default of five seconds.
func SDK(t *testing.T, addr string, options ...client.Option) *client.Client {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), Timeout)
	defer cancel()
	c, err := client.Dial(ctx, addr, options...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	return c
}

// FindEvent looks up an event by kind in the subject's history, and returns its name and output
// line.
func FindEvent(t *testing.T, addr, subject, kind string) (name, line string) {
	t.Helper()
	history := Must(t, addr, "subject", "history", subject, "--fully-consistent")
	for line := range strings.Lines(history) {
		if fields := strings.Fields(line); len(fields) > 2 && fields[1] == kind {
			return fields[len(fields)-1], line
		}
	}
	t.Fatalf("no %s event found in the history:\n%s", kind, history)
	return "", ""
}

// EventLines returns n grants as NDJSON, using name as the subject prefix.
func EventLines(name string, n int) string {
	var text strings.Builder
	for i := range n {
		fmt.Fprintf(&text,
			`{"subject": "%s-%d", "kind": "EVENT_KIND_GRANTED", `+
				`"occurred_at": "2024-01-01T00:00:00Z", `+
				`"scope": {"permissions": ["newsletter/email"]}}`+"\n", name, i)
	}
	return text.String()
}

// WithdrawalLine returns an NDJSON line for a withdrawal with the given scope.
func WithdrawalLine(scope string) string {
	return `{"subject": "anna@example.com", "kind": "EVENT_KIND_WITHDRAWN", ` +
		`"occurred_at": "2026-01-10T09:00:00Z", "scope": {` + scope + "}}\n"
}

// StartConsumerShop starts a server at which offers/email allows customers only in a check for a
// consumer with similar goods. The permission picks rests on a legitimate interest.
func StartConsumerShop(t *testing.T) (addr string) {
	t.Helper()
	return StartServer(t, "--policy", WriteFile(t, "policy.yaml", `
marketing_without_consent:
  default: IT
  by_country: {IT: {email: {consumers: existing_customer, source: Art. 130(4) Codice privacy}}}
purposes:
  offers: {direct_marketing: true, bases: [consent, existing_customer], channels: {email: }}
  picks: {bases: [legitimate_interest], assessment: LIA-1, notice_at_collection: true}
`))
}

// RecordCustomer records the attributes that the basis existing_customer requires.
func RecordCustomer(t *testing.T, addr, subject string) {
	t.Helper()
	Must(t, addr, "record", "set", subject, "relationship=customer", "address_from_sale=true",
		"opt_out_notice_given=true", "--at", "2024-01-10")
}
