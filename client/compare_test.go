package client

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/lib/ctxsleep"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/server"
	"github.com/google/go-cmp/cmp"
	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc"
)

// counted returns the values of the comparison metrics, keyed by their labels.
func counted(t *testing.T, from prometheus.Gatherer) map[string]float64 {
	t.Helper()
	families, err := from.Gather()
	if err != nil {
		t.Fatal(err)
	}
	values := map[string]float64{}
	for _, family := range families {
		for _, metric := range family.GetMetric() {
			if !strings.HasPrefix(family.GetName(), "consentd_comparisons") {
				continue
			}
			var labels []string
			for _, label := range metric.GetLabel() {
				labels = append(labels, label.GetValue())
			}
			values[strings.Join(labels, " ")] = metric.GetCounter().GetValue()
		}
	}
	return values
}

// TestCompare calls Compare during and after an outage. The server's metrics must include both.
func TestCompare(t *testing.T) {
	t.Parallel() // the first comparison times out after a second
	registry := prometheus.NewRegistry()
	r := newFixture(t, 1, func(o *server.Options) { o.Registerer = registry })
	r.putPolicy(t, "people", signalPolicy)
	found := make(chan Difference, 9)
	var log strings.Builder
	c := r.dial(t, WithNearCache(nearBytes), WithLogger(slog.New(slog.NewTextHandler(&log, nil))),
		WithDifferences(func(d Difference) {
			found <- d
			panic("a mistake of the application")
		}))
	r.servers[0].state.failWith(func(context.Context) error { return consent.ErrStale })
	c.Compare(Question{Subject: anna, Permission: newsletter}, true)
	awaitNil(t, func() error {
		c.comparisons.mu.Lock()
		defer c.comparisons.mu.Unlock()
		if c.comparisons.unanswered == 0 {
			return errors.New("the comparison isn't counted as unanswered")
		}
		return nil
	})
	r.servers[0].state.failWith(nil)

	ids := NewIDs("cookie-1")
	c.Compare(Question{Subject: anna, Permission: newsletter, AlsoKnownAs: ids}, false)
	(*ids)[0] = "changed later"
	c.Compare(Question{Subject: anna, Permission: newsletter}, true)
	c.Compare(Question{Subject: nobody, Permission: newsletter}, true)
	c.Compare(Question{Subject: nobody, Permission: newsletter}, false)
	c.Compare(Question{Subject: nobody, Permission: nobody}, true)
	c.Compare(Question{Subject: "\xff", Permission: newsletter}, true)
	c.ForTenant("people").Compare(Question{Subject: nobody, Permission: "ads"}, true)
	awaitNil(t, func() error {
		c.comparisons.mu.Lock()
		defer c.comparisons.mu.Unlock()
		if c.comparisons.sent != nil {
			return errors.New("comparisons are still being sent")
		}
		return nil
	})
	c.Close()

	close(found)
	want := []Difference{
		{Question{Subject: anna, Permission: newsletter, AlsoKnownAs: NewIDs("cookie-1")}, false,
			consent.ReasonConsent},
		{Question{Subject: nobody, Permission: newsletter}, true, consent.ReasonNoConsent},
		{Question{Subject: nobody, Permission: "ads"}, true, consent.ReasonNoConsent},
	}
	var got []Difference
	for d := range found {
		got = append(got, d)
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("reported differences mismatch (-want +got):\n%s", diff)
	}
	if diff := cmp.Diff(map[string]float64{
		// Three comparisons fail: one during the outage, one with an unknown permission, and one
		// with an id that isn't valid UTF-8.
		"":                                     3,
		"ALLOW ALLOW newsletter/email CONSENT": 1, "ALLOW DENY newsletter/email CONSENT": 1,
		"DENY ALLOW newsletter/email NO_CONSENT": 1, "DENY DENY newsletter/email NO_CONSENT": 1,
		"DENY ALLOW ads NO_CONSENT": 1,
	}, counted(t, registry)); diff != "" {
		t.Errorf("comparison metrics mismatch (-want +got):\n%s", diff)
	}
	if diff := cmp.Diff(map[Comparison]uint64{
		{newsletter, true, 0}: 1, {newsletter, false, consent.ReasonConsent}: 1,
		{newsletter, true, consent.ReasonNoConsent}: 1, {newsletter, false, 0}: 1,
		{"ads", true, consent.ReasonNoConsent}: 1,
	}, c.Compared()); diff != "" {
		t.Errorf("Compared() mismatch (-want +got):\n%s", diff)
	}
	if text := log.String(); strings.Contains(text, nobody) ||
		!strings.Contains(text, "WithDifferences callback panicked") ||
		!strings.Contains(text, "comparisons failed") {
		t.Errorf("log = %q, want the callback panic and the failed comparisons, but no subject ids",
			text)
	}
	if c.Unanswered() != 0 {
		t.Errorf("Unanswered() after failed comparisons = %d, want 0", c.Unanswered())
	}
}

// slowComparer is a fake server whose Compare reports no differences after a delay.
type slowComparer struct {
	consentv1.UnimplementedPermissionServiceServer
	takes time.Duration
}

func (s slowComparer) Compare(
	ctx context.Context, _ *consentv1.CompareRequest,
) (*consentv1.CompareResponse, error) {
	return &consentv1.CompareResponse{}, ctxsleep.For(ctx, s.takes)
}

// compareSlowly sends one comparison to a slowComparer and then runs test.
func compareSlowly(t *testing.T, takes time.Duration, test func(*testing.T, *Client)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		c := dial(t, oneAddress, fakeMemoryServer(t, func(s *grpc.Server) {
			consentv1.RegisterPermissionServiceServer(s, slowComparer{takes: takes})
		}))
		c.Compare(Question{Subject: anna, Permission: newsletter}, true)
		synctest.Wait()
		test(t, c)
	})
}

// TestCompareNeverWaits checks that Compare doesn't block when the queue overflows while the server
// is unresponsive.
func TestCompareNeverWaits(t *testing.T) {
	compareSlowly(t, time.Hour, func(t *testing.T, c *Client) {
		t.Helper()
		began := time.Now()
		for range maxWaitingComparisons + 1 {
			c.Compare(Question{Subject: anna, Permission: newsletter}, true)
		}
		c.comparisons.mu.Lock()
		waiting, unanswered := len(c.comparisons.waiting), c.comparisons.unanswered
		c.comparisons.mu.Unlock()
		if took := time.Since(began); waiting != maxWaitingComparisons || unanswered != 1 || took > 0 {
			t.Errorf("got %d queued and %d dropped comparisons in %s, want %d and 1 without "+
				"blocking", waiting, unanswered, took, maxWaitingComparisons)
		}
	})
}

// TestCloseSendsComparisons checks that Close flushes pending comparisons, subject to a timeout.
func TestCloseSendsComparisons(t *testing.T) {
	for takes, want := range map[time.Duration]uint64{comparisonFlushTimeout / 2: 1, time.Hour: 0} {
		compareSlowly(t, takes, func(t *testing.T, c *Client) {
			t.Helper()
			began := time.Now()
			c.Close()
			got := c.Compared()[Comparison{newsletter, true, 0}]
			took := time.Since(began)
			if got != want || took != min(takes, comparisonFlushTimeout) {
				t.Errorf("Close() flushed %d comparisons in %s, want %d in %s",
					got, took, want, min(takes, comparisonFlushTimeout))
			}
		})
	}
}
