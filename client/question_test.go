package client

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc"
	"google.golang.org/grpc/status"
)

// TestTextHasToBeUTF8 checks that invalid UTF-8 is rejected before anything is sent, with an error
// that names the field.
func TestTextHasToBeUTF8(t *testing.T) {
	const latin1 = "J\xfcrgen"
	c, replicas := dialMemory(t, oneAddress)
	write := func(change func(*consentv1.WriteEventsRequest)) func(context.Context) error {
		return func(ctx context.Context) error {
			request := withdrawal(anna)
			change(request)
			_, err := c.Write(ctx, request)
			return err
		}
	}
	check := func(c *Client, subject, permission string) func(context.Context) error {
		return func(ctx context.Context) error {
			if c.Allowed(ctx, subject, permission) {
				t.Errorf("Allowed(%q, %q) = true, want false", subject, permission)
			}
			_, err := c.Check(ctx, Question{Subject: subject, Permission: permission})
			return err
		}
	}
	tests := []struct {
		name, field string
		call        func(context.Context) error
	}{
		{"check of a subject", "subject", check(c, latin1, newsletter)},
		{"check of a permission", "permission", check(c, anna, latin1)},
		{"check of a tenant", "tenant", check(c.ForTenant(latin1), anna, newsletter)},
		{"several permissions", "permissions[1]", func(ctx context.Context) error {
			_, err := c.CheckAll(ctx, Question{Subject: anna}, newsletter, latin1)
			return err
		}},
		{"batch of a tenant", "tenant", func(ctx context.Context) error {
			questions := []Question{{Subject: anna, Permission: newsletter}}
			_, err := c.ForTenant(latin1).BatchCheck(ctx, questions)
			return err
		}},
		{"alias", "also_known_as[1]", func(ctx context.Context) error {
			_, err := c.Explain(ctx, &consentv1.ExplainRequest{
				Subject: anna, AlsoKnownAs: []string{"cookie-1", latin1},
			})
			return err
		}},
		{"TC string", "signals.tc_string", func(ctx context.Context) error {
			_, err := c.Check(ctx, Question{
				Subject: anna, Permission: newsletter, Signals: &Signals{TCString: latin1},
			})
			return err
		}},
		{"GPP string", "signals.gpp", func(ctx context.Context) error {
			_, err := c.Check(ctx, Question{
				Subject: anna, Permission: newsletter, Signals: &Signals{GPP: latin1},
			})
			return err
		}},
		{"segment", "permission", func(ctx context.Context) error {
			subjects := slices.Values([]string{anna})
			for _, err := range c.CheckSegment(ctx, Segment{Permission: latin1}, subjects) {
				return err
			}
			return nil
		}},
		{"explanation", "permissions[0]", func(ctx context.Context) error {
			q := &consentv1.ExplainRequest{Subject: anna, Permissions: []string{latin1}}
			_, err := c.Explain(ctx, q)
			return err
		}},
		{"write of a subject", "events[0].subject", write(func(r *consentv1.WriteEventsRequest) {
			r.Events[0].Subject = latin1
		})},
		{"write of evidence", "events[0].evidence.source",
			write(func(r *consentv1.WriteEventsRequest) {
				r.Events[0].Evidence = &consentv1.Evidence{Source: latin1}
			})},
		{"near cache of a tenant", "tenant", func(ctx context.Context) error {
			_, err := Dial(ctx, eachReplica, WithNearCache(nearBytes, latin1))
			return err
		}},
	}
	before := callCount(replicas)
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			err := tt.call(t.Context())
			if !errors.Is(err, ErrInvalid) ||
				!strings.Contains(err.Error(), tt.field+" isn't valid UTF-8") {
				t.Fatalf("got error %v, want ErrInvalid naming field %s", err, tt.field)
			}
			if strings.Contains(err.Error(), "rgen") {
				t.Errorf("error %q leaks the invalid value, which may be personal data", err)
			}
			var failed *WriteError
			if errors.As(err, &failed) && failed.Unknown {
				t.Errorf("WriteError.Unknown = true for an unsent write, want false: %v", err)
			}
		})
	}
	if n := callCount(replicas) - before; n != 0 {
		t.Errorf("replicas received %d calls, want 0", n)
	}
}

// TestInvalidUTF8InBatch checks that invalid UTF-8 fails only the affected items in a batch.
func TestInvalidUTF8InBatch(t *testing.T) {
	c, _ := dialMemory(t, oneAddress)
	results, err := c.BatchCheck(t.Context(), []Question{
		{Subject: anna, Permission: newsletter},
		{Subject: "\xff", Permission: newsletter},
		{Subject: anna, Permission: "\xff"},
	})
	if err != nil || len(results) != 3 {
		t.Fatalf("BatchCheck() = %v, %v, want 3 results", results, err)
	}
	if results[0].Err != nil || !results[0].Allowed {
		t.Errorf("result for the valid item = %+v, want ALLOW", results[0])
	}
	for _, bad := range results[1:] {
		if !errors.Is(bad.Err, ErrInvalid) || bad.Answer != (Answer{}) {
			t.Errorf("result for an invalid item = %+v, want a zero Answer and ErrInvalid", bad)
		}
	}
}

// TestInvalidIDs checks that the client rejects placeholder ids and invalid aliases before sending
// anything, with the same errors as a replica.
func TestInvalidIDs(t *testing.T) {
	r, beside := readOnlyFixture(t, 1), readOnlyFixture(t, 1)
	clients := map[string]*Client{
		"stream": r.dial(t), "unary": r.dial(t, WithUnaryCalls()),
		"near": beside.dial(t, WithNearCache(nearBytes)),
	}
	var sent atomic.Int64
	count := func(withBatches bool) func(context.Context) error {
		return func(ctx context.Context) error {
			method, isCall := grpc.Method(ctx) // the server also calls View outside of RPCs
			isPing := strings.HasSuffix(method, "/Watch")
			if isCall && !isPing && (withBatches || !strings.HasSuffix(method, "/BatchCheck")) {
				sent.Add(1)
			}
			return nil
		}
	}
	r.servers[0].state.failWith(count(false)) // batches are sent with invalid items removed
	beside.servers[0].state.failWith(count(true))
	for name, tt := range map[string]struct {
		subject string
		ids     *IDs
		field   string
	}{
		"too many": {
			anna, NewIDs("1", "2", "3", "4", "5", "6", "7", "8"), "also_known_as",
		},
		"empty":             {anna, NewIDs("1", "2", ""), "also_known_as[2]"},
		"too long":          {anna, NewIDs(strings.Repeat("a", 257), "2"), "also_known_as[0]"},
		"not UTF-8":         {anna, NewIDs("1", "J\xfcrgen"), "also_known_as[1]"},
		"placeholder":       {"customer-undefined", nil, "subject"},
		"placeholder, also": {anna, NewIDs("1", "customer-undefined"), "also_known_as[1]"},
	} {
		for way, c := range clients {
			q := Question{Subject: tt.subject, Permission: newsletter, AlsoKnownAs: tt.ids}
			_, err := c.Check(t.Context(), q)
			_, errOfAll := c.CheckAll(t.Context(), q, newsletter)
			if sent.Load() > 0 {
				t.Errorf("%s, %s: invalid check reached the server, want it rejected by the client",
					name, way)
			}
			results, errOfBatch := c.BatchCheck(t.Context(), []Question{q, q})
			if errOfBatch == nil {
				errOfBatch = results[1].Err
			}
			if sent.Load() > 0 {
				t.Errorf("%s, %s: invalid batch reached the server, want it rejected by the client",
					name, way)
			}
			for _, err := range []error{err, errOfAll, errOfBatch} {
				if got := invalidField(err); !errors.Is(err, ErrInvalid) || got != tt.field {
					t.Errorf("%s, %s: got error %v for field %q, want ErrInvalid for field %q",
						name, way, err, got, tt.field)
				}
			}
		}
	}
	for _, way := range []string{"stream", "unary"} {
		sent.Store(0)
		_, err := clients[way].Check(t.Context(), Question{Subject: anna, Permission: newsletter})
		if err != nil || sent.Load() == 0 {
			t.Errorf("%s: Check(valid id) = %v with %d server calls, want nil and at least 1",
				way, err, sent.Load())
		}
	}
}

// invalidField returns the field of the first violation in an error's BadRequest details.
func invalidField(err error) string {
	for _, detail := range status.Convert(err).Details() {
		if bad, ok := detail.(*errdetails.BadRequest); ok {
			return bad.GetFieldViolations()[0].GetField()
		}
	}
	return ""
}
