package client_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/consentd/consentd/client"
	"github.com/consentd/consentd/client/consenttest"
	"github.com/consentd/consentd/consent"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"go.opentelemetry.io/contrib/instrumentation/google.golang.org/grpc/otelgrpc"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/timestamppb"
)

const policy = `
purposes:
  newsletter:
    direct_marketing: true
    channels:
      email: {bases: [consent]}
      post: {bases: [consent]}
  ads: {bases: [consent], profiling_for_marketing: true, gpc: objection, tcf: [3, 4]}
tcf: {vendor: 755, consent: [1, 3, 4]}
`

// A denial is a successful response with a reason. An error means that no decision is available,
// and must never be treated as permission.
func ExampleClient_Check() {
	ctx, target, stop := replica()
	defer stop()
	c, err := client.Dial(ctx, target)
	if err != nil {
		fmt.Println(err)
		return
	}
	defer c.Close()
	for _, subject := range []string{"anna@example.com", "ben@example.com"} {
		answer, err := c.Check(ctx,
			client.Question{Subject: subject, Permission: "newsletter/email"})
		switch {
		case errors.Is(err, consent.ErrStale), errors.Is(err, consent.ErrNotReady):
			fmt.Println("nobody knows now; don't send")
		case err != nil:
			fmt.Println("wrongly asked:", err)
		default:
			fmt.Println(subject, answer.Allowed, answer.Reason)
		}
	}
	// Output:
	// anna@example.com true CONSENT
	// ben@example.com false NO_CONSENT
}

// In shadow mode, a shop still decides from its own table and calls Compare for each decision. The
// server's metrics count the comparisons, and a callback receives each mismatch.
func ExampleClient_Compare() {
	ctx, target, stop := replica()
	defer stop()
	c, err := client.Dial(ctx, target, client.WithDifferences(func(d client.Difference) {
		fmt.Println(d.Question.Subject, "is", d.Own, "in the table, but", d.Reason)
	}))
	if err != nil {
		fmt.Println(err)
		return
	}
	subscribed := map[string]bool{"anna@example.com": true, "ben@example.com": true}
	for _, subject := range []string{"anna@example.com", "ben@example.com", "eve@example.com"} {
		isAllowed := subscribed[subject]
		c.Compare(client.Question{Subject: subject, Permission: "newsletter/email"}, isAllowed)
		if isAllowed {
			fmt.Println("mail for", subject)
		}
	}
	c.Close() // flushes pending comparisons
	// Unordered output:
	// mail for anna@example.com
	// mail for ben@example.com
	// ben@example.com is true in the table, but NO_CONSENT
}

// A request can include a person's aliases and a consent string. The decision takes all of them
// into account.
func ExampleQuestion() {
	ctx, target, stop := ownReplica()
	defer stop()
	c, err := client.Dial(ctx, target)
	if err != nil {
		fmt.Println(err)
		return
	}
	defer c.Close()
	// A logged-out visitor refused the newsletter.
	_, err = c.Write(ctx, &consentv1.WriteEventsRequest{Events: []*consentv1.Event{{
		Subject: "cookie-8813", Kind: consentv1.EventKind_EVENT_KIND_REFUSED,
		Scope: &consentv1.Scope{Permissions: []string{"newsletter/email"}},
	}}})
	if err != nil {
		fmt.Println(err)
		return
	}
	for _, permission := range []string{"newsletter/email", "ads"} {
		answer, err := c.Check(ctx, client.Question{
			Subject: "anna@example.com", Permission: permission,
			AlsoKnownAs: client.NewIDs("cookie-8813", "customer-7"),
			Signals: &client.Signals{
				TCString: "CQlH_MAQlH_MAEsACBENAHEgAAAAAAAAAAYgAAAAAAAA." +
					"IF5wBAABAAgABoAvMAAA.YAAAAAAAAAAA",
			},
		})
		fmt.Println(permission, answer.Allowed, answer.Reason, err)
	}
	// Output:
	// newsletter/email false REFUSED <nil>
	// ads false SIGNAL_REFUSED <nil>
}

// An ad exchange lists its bidders in Signals.Vendors, and looks each one up in the answer.
func ExampleAnswer_AllowsVendor() {
	answer := client.Answer{AllowedVendors: &client.Vendors{2, 755}} // as returned by Check
	for _, bidder := range []uint32{12, 755} {
		fmt.Println(bidder, answer.AllowsVendor(bidder))
	}
	// Output:
	// 12 false
	// 755 true
}

// Use Allowed if you only need a boolean. It returns false on any error.
func ExampleClient_Allowed() {
	ctx, target, stop := replica()
	defer stop()
	c, err := client.Dial(ctx, target)
	if err != nil {
		fmt.Println(err)
		return
	}
	defer c.Close()
	fmt.Println(c.Allowed(ctx, "anna@example.com", "newsletter/email"))
	fmt.Println(c.Allowed(ctx, "anna@example.com", "no/such"))
	// Output:
	// true
	// false
}

// Calls propagate the trace in their context. With WithUnaryCalls, each check gets its own span.
func ExampleWithDialOptions() {
	ctx, target, stop := replica()
	defer stop()
	c, err := client.Dial(ctx, target, client.WithUnaryCalls(),
		client.WithDialOptions(grpc.WithStatsHandler(otelgrpc.NewClientHandler())))
	if err != nil {
		fmt.Println(err)
		return
	}
	defer c.Close()
	fmt.Println(c.Allowed(ctx, "anna@example.com", "newsletter/email"))
	// Output: true
}

// CheckAll checks several permissions for one subject with a single lookup.
func ExampleClient_CheckAll() {
	ctx, target, stop := replica()
	defer stop()
	c, err := client.Dial(ctx, target)
	if err != nil {
		fmt.Println(err)
		return
	}
	defer c.Close()
	permissions := []string{"newsletter/email", "newsletter/post", "newsletter/fax"}
	results, err := c.CheckAll(ctx, client.Question{Subject: "anna@example.com"}, permissions...)
	if err != nil {
		fmt.Println(err)
		return
	}
	for i, r := range results {
		if r.Err != nil {
			fmt.Println(permissions[i], "unknown:", errors.Is(r.Err, client.ErrUnknownPermission))
			continue
		}
		fmt.Println(permissions[i], r.Allowed)
	}
	// Output:
	// newsletter/email true
	// newsletter/post false
	// newsletter/fax unknown: true
}

// All checks in a batch use the same view of the data.
func ExampleClient_BatchCheck() {
	ctx, target, stop := replica()
	defer stop()
	c, err := client.Dial(ctx, target)
	if err != nil {
		fmt.Println(err)
		return
	}
	defer c.Close()
	results, err := c.BatchCheck(ctx, []client.Question{
		{Subject: "anna@example.com", Permission: "newsletter/email"},
		{Subject: "ben@example.com", Permission: "newsletter/post"},
	})
	if err != nil {
		fmt.Println(err)
		return
	}
	for _, r := range results {
		fmt.Println(r.Err == nil && r.Allowed)
	}
	// Output:
	// true
	// false
}

// CheckSegment reads an audience of any size lazily and returns the results in chunks.
// AllowedSubjects rechecks results that expire while the loop is running.
func ExampleClient_CheckSegment() {
	ctx, target, stop := replica()
	defer stop()
	c, err := client.Dial(ctx, target)
	if err != nil {
		fmt.Println(err)
		return
	}
	defer c.Close()
	subjects := slices.Values([]string{"anna@example.com", "ben@example.com"})
	for chunk, err := range c.CheckSegment(ctx, client.Segment{Permission: "newsletter/email"},
		subjects) {
		if err != nil {
			fmt.Println(err)
			return
		}
		for subject := range chunk.AllowedSubjects() {
			fmt.Println("a mail to", subject)
		}
	}
	// Output:
	// a mail to anna@example.com
}

// An opt-out under any of a person's ids applies. Here, the objection recorded for a cookie applies
// to Anna.
func ExampleClient_CheckPeople() {
	ctx, target, stop := ownReplica()
	defer stop()
	c, err := client.Dial(ctx, target)
	if err != nil {
		fmt.Println(err)
		return
	}
	defer c.Close()
	must(c.Write(ctx, &consentv1.WriteEventsRequest{Events: []*consentv1.Event{{
		Subject: "cookie-8813", Kind: consentv1.EventKind_EVENT_KIND_OBJECTED,
	}}}))
	people := maps.All(map[string][]string{"anna@example.com": {"customer-7", "cookie-8813"}})
	newsletter := client.Segment{Permission: "newsletter/email"}
	for chunk, err := range c.CheckPeople(ctx, newsletter, people) {
		if err != nil {
			fmt.Println(err)
			return
		}
		fmt.Println(chunk.Subjects[0], chunk.Allowed(0), chunk.Reason(0))
	}
	// Output:
	// anna@example.com false OBJECTED_MARKETING
}

// Data from before an opt-out must be deleted, even if the person has consented again.
func ExampleClient_OptOutTimes() {
	ctx, target, stop := ownReplica()
	defer stop()
	c, err := client.Dial(ctx, target)
	if err != nil {
		fmt.Println(err)
		return
	}
	defer c.Close()
	must(c.Write(ctx, &consentv1.WriteEventsRequest{Events: []*consentv1.Event{{
		Subject: "anna@example.com", Kind: consentv1.EventKind_EVENT_KIND_WITHDRAWN,
		OccurredAt: timestamppb.New(time.Date(2025, time.March, 3, 9, 30, 0, 0, time.UTC)),
	}}}))

	subjects := slices.Values([]string{"anna@example.com", "ben@example.com"})
	newsletter := client.Segment{Permission: "newsletter/email"}
	for chunk, err := range c.OptOutTimes(ctx, newsletter, subjects) {
		if err != nil {
			fmt.Println(err)
			return
		}
		for i, at := range chunk.Times {
			if !at.IsZero() {
				fmt.Println("delete the data of", chunk.Subjects[i], "up to", at)
			}
		}
	}
	// Output:
	// delete the data of anna@example.com up to 2025-03-03 09:30:00 +0000 UTC
}

// Use Conn and Retry to call RPCs that have no Client method.
func ExampleClient_Retry() {
	ctx, target, stop := replica()
	defer stop()
	c, err := client.Dial(ctx, target)
	if err != nil {
		fmt.Println(err)
		return
	}
	defer c.Close()
	var reply *consentv1.GetPolicyResponse
	err = c.Retry(ctx, func(ctx context.Context) (err error) {
		reply, err = consentv1.NewPolicyServiceClient(c.Conn()).GetPolicy(ctx,
			&consentv1.GetPolicyRequest{})
		return err
	})
	fmt.Println(reply.GetPolicy().GetPermissions(), err)
	// Output:
	// [newsletter/email newsletter/post ads] <nil>
}

// A misspelled permission returns an error, so that a withdrawal is never silently lost.
func ExampleClient_Withdraw() {
	ctx, target, stop := ownReplica()
	defer stop()
	c, err := client.Dial(ctx, target, client.WithLogger(slog.New(slog.DiscardHandler)))
	if err != nil {
		fmt.Println(err)
		return
	}
	defer c.Close()
	fmt.Println(c.Withdraw(ctx, "anna@example.com", "newsleter/email"))
	fmt.Println(c.Withdraw(ctx, "anna@example.com", "newsletter/email"))
	fmt.Println(c.Allowed(ctx, "anna@example.com", "newsletter/email"))
	// Output:
	// recorded, but the policy doesn't declare "newsleter/email": correct the name, and try again
	// <nil>
	// false
}

// Grant records a consent together with the proof that makes it valid.
func ExampleClient_Grant() {
	ctx, target, stop := ownReplica()
	defer stop()
	c, err := client.Dial(ctx, target)
	if err != nil {
		fmt.Println(err)
		return
	}
	defer c.Close()
	proof := &consentv1.Evidence{
		NoticeVersion: 3, Method: consentv1.Method_METHOD_WEB_FORM, Source: "sign-up",
		Reference: "forms/8812",
	}
	fmt.Println(c.Grant(ctx, "ben@example.com", proof, "newsletter/post"))
	fmt.Println(c.Allowed(ctx, "ben@example.com", "newsletter/post"))
	// Output:
	// <nil>
	// true
}

// A client always reads its own writes, whichever replica responds.
func ExampleClient_Write() {
	ctx, target, stop := ownReplica()
	defer stop()
	c, err := client.Dial(ctx, target, client.WithNearCache(16<<20))
	if err != nil {
		fmt.Println(err)
		return
	}
	defer c.Close()
	fmt.Println(c.Allowed(ctx, "anna@example.com", "newsletter/email"))
	written, err := c.Write(ctx, &consentv1.WriteEventsRequest{Events: []*consentv1.Event{{
		Subject: "anna@example.com", Kind: consentv1.EventKind_EVENT_KIND_WITHDRAWN,
		Scope: &consentv1.Scope{Permissions: []string{"newsletter/email"}},
	}}})
	var failed *client.WriteError
	switch {
	case errors.As(err, &failed) && failed.Unknown:
		fmt.Println("it may have happened: repeat it under", failed.RequestID)
	case err != nil:
		fmt.Println("nothing was written:", err)
	default:
		fmt.Println(written.GetEffects()[0])
	}
	fmt.Println(c.Allowed(ctx, "anna@example.com", "newsletter/email"))
	// Output:
	// true
	// EFFECT_APPLIED
	// false
}

// Explain returns why a permission is denied, and the remedy.
func ExampleClient_Explain() {
	ctx, target, stop := replica()
	defer stop()
	c, err := client.Dial(ctx, target)
	if err != nil {
		fmt.Println(err)
		return
	}
	defer c.Close()
	explained, err := c.Explain(ctx,
		&consentv1.ExplainRequest{
			Subject: "ben@example.com", Permissions: []string{"newsletter/email"},
		})
	if err != nil {
		fmt.Println(err)
		return
	}
	for _, failed := range explained.GetExplanations()[0].GetFailed() {
		fmt.Println(failed.GetReason(), failed.GetRemedy())
	}
	// Output:
	// REASON_NO_CONSENT REMEDY_USE_ANOTHER_CHANNEL
}

// A near cache serves checks from process memory, within the staleness bound.
func ExampleWithNearCache() {
	ctx, target, stop := replica()
	defer stop()
	c, err := client.Dial(ctx, target, client.WithNearCache(64<<20),
		client.WithMaxStaleness(time.Second))
	if err != nil {
		fmt.Println(err)
		return
	}
	defer c.Close()
	answer, err := c.Check(ctx,
		client.Question{Subject: "anna@example.com", Permission: "newsletter/email"})
	fmt.Println(answer.Allowed, answer.Age < time.Second, err)
	// Output:
	// true true <nil>
}

// The client falls back to a replica while the local sidecar restarts.
func ExampleWithFallback() {
	ctx, target, stop := replica()
	defer stop()
	c, err := client.Dial(ctx, "unix:///no/such/sidecar.sock", client.WithFallback(target))
	if err != nil {
		fmt.Println(err)
		return
	}
	defer c.Close()
	fmt.Println(c.Allowed(ctx, "anna@example.com", "newsletter/email"))
	// Output:
	// true
}

// The client authenticates with a token that it reads from a file.
func ExampleWithTokenFile() {
	ctx, target, stop := replica()
	defer stop()
	// An operator creates the token with 'consentd caller add'.
	file := filepath.Join(os.TempDir(), fmt.Sprintf("consentd-example-%d.token", os.Getpid()))
	if err := os.WriteFile(file, []byte("cd_example"), 0o600); err != nil {
		fmt.Println(err)
		return
	}
	defer os.Remove(file)
	c, err := client.Dial(ctx, target, client.WithTokenFile(file))
	if err != nil {
		fmt.Println(err)
		return
	}
	defer c.Close()
	fmt.Println(c.Allowed(ctx, "anna@example.com", "newsletter/email"))
	// Output: true
}

// The server's certificate is signed by a private CA.
func ExampleTLSFiles() {
	secured, err := client.TLSFiles{CA: "/etc/consentd/ca.pem"}.Config()
	if err != nil {
		fmt.Println(err)
		return
	}
	c, err := client.Dial(context.Background(), "consentd.shop.example:7433",
		client.WithTLS(secured), client.WithTokenFile("/run/secrets/consentd-token"))
	if err != nil {
		fmt.Println(err)
		return
	}
	defer c.Close()
	fmt.Println(c.Allowed(context.Background(), "anna@example.com", "newsletter/email"))
}

func ExampleClient_ForTenant() {
	ctx, target, stop := replica()
	defer stop()
	c, err := client.Dial(ctx, target)
	if err != nil {
		fmt.Println(err)
		return
	}
	defer c.Close()
	_, err = c.ForTenant("other-brand").Check(ctx,
		client.Question{Subject: "anna@example.com", Permission: "newsletter/email"})
	fmt.Println(errors.Is(err, consent.ErrUnknownTenant))
	// Output:
	// true
}

// Remote connections require TLS unless plaintext is explicitly enabled.
func ExampleConnect() {
	_, err := client.Connect("10.0.0.1:7433,10.0.0.2:7433", client.ConnOptions{})
	fmt.Println(errors.Is(err, client.ErrPlaintext))
	conn, err := client.Connect("dns:///consentd.internal:7433",
		client.ConnOptions{Plaintext: true})
	fmt.Println(err)
	fmt.Println(conn.Close())
	// Output:
	// true
	// <nil>
	// <nil>
}

// replica returns the address of a shared replica where Anna is subscribed to the newsletter.
// Examples that write use ownReplica. A real program dials the address that "consentd serve" or
// "consentd sidecar" prints.
func replica() (ctx context.Context, target string, stop func()) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	return ctx, sharedReplica(), cancel
}

var sharedReplica = sync.OnceValue(func() string {
	_, target, stop := ownReplica()
	client.AtExit = append(client.AtExit, func() error { stop(); return nil })
	return target
})

func ownReplica() (ctx context.Context, target string, stop func()) {
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Minute)
	s := must(consenttest.New(policy))
	must(s.Write(ctx, &consentv1.WriteEventsRequest{Events: []*consentv1.Event{{
		Subject: "anna@example.com", Kind: consentv1.EventKind_EVENT_KIND_GRANTED,
		OccurredAt: timestamppb.New(time.Now().Add(-time.Hour)),
		Scope:      &consentv1.Scope{Permissions: []string{"newsletter/email"}},
		Evidence: &consentv1.Evidence{
			NoticeVersion: 1, Method: consentv1.Method_METHOD_WEB_FORM, Source: "account",
			Reference: "forms/1",
		},
	}}}))
	return ctx, s.Addr, func() {
		cancel()
		if err := s.Close(); err != nil {
			panic(err)
		}
	}
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

// A withdrawal that was recorded for the wrong person is retracted. The retraction refers to the
// revision of the withdrawal.
func ExampleClient_Write_retraction() {
	ctx, target, stop := ownReplica()
	defer stop()
	c, err := client.Dial(ctx, target)
	if err != nil {
		fmt.Println(err)
		return
	}
	defer c.Close()
	write := func(event *consentv1.Event) (revision string) {
		event.Subject = "anna@example.com"
		written, err := c.Write(ctx,
			&consentv1.WriteEventsRequest{Events: []*consentv1.Event{event}})
		fmt.Println(written.GetEffects(), err,
			c.Allowed(ctx, "anna@example.com", "newsletter/email"))
		return written.GetRevision()
	}
	mistake := write(&consentv1.Event{Kind: consentv1.EventKind_EVENT_KIND_WITHDRAWN})
	write(&consentv1.Event{
		Kind: consentv1.EventKind_EVENT_KIND_RETRACTED,
		Retraction: &consentv1.Retraction{
			Revision: mistake, Reason: "it was another Anna", Author: "service desk",
		},
	})
	// Output:
	// [EFFECT_APPLIED] <nil> false
	// [EFFECT_APPLIED] <nil> true
}
