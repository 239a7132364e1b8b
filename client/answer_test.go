package client

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/test/clocktest"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/proto/wire"
)

// jumpingClock is a fake clock that advances only when a test calls jump, so that responses don't
// go stale on a busy machine.
type jumpingClock struct {
	mu              sync.Mutex
	began           time.Time
	monotonic, wall time.Duration // offsets from began
}

func (c *jumpingClock) now() time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.began.IsZero() {
		c.began = time.Now()
	}
	return clocktest.MonotonicStoodStill(c.began.Add(c.monotonic), c.wall-c.monotonic)
}

// jump moves the monotonic clock, the wall clock, or both.
func (c *jumpingClock) jump(d time.Duration, which [2]bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if which[0] {
		c.monotonic += d
	}
	if which[1] {
		c.wall += d
	}
}

func withClock(c *jumpingClock) Option { return func(o *options) { o.now = c.now } }

// ages holds the Age and CacheFor fields of any response type.
type ages struct{ age, cacheFor time.Duration }

func firstAge(results []Result, err error) (ages, error) {
	if err != nil {
		return ages{}, err
	}
	return ages{results[0].Age, results[0].CacheFor}, results[0].Err
}

// queryKinds lists all client methods that query a replica.
var queryKinds = map[string]func(context.Context, *Client) (ages, error){
	"check": func(ctx context.Context, c *Client) (ages, error) {
		a, err := c.Check(ctx, Question{Subject: anna, Permission: newsletter})
		return ages{a.Age, a.CacheFor}, err
	},
	"all": func(ctx context.Context, c *Client) (ages, error) {
		return firstAge(c.CheckAll(ctx, Question{Subject: anna}, newsletter))
	},
	"batch": func(ctx context.Context, c *Client) (ages, error) {
		return firstAge(c.BatchCheck(ctx, []Question{{Subject: anna, Permission: newsletter}}))
	},
	"segment": func(ctx context.Context, c *Client) (s ages, err error) {
		for chunk, err := range c.CheckSegment(ctx, Segment{Permission: newsletter},
			slices.Values([]string{anna})) {
			return ages{chunk.Age, chunk.CacheFor}, err
		}
		return s, err
	},
	"explain": func(ctx context.Context, c *Client) (ages, error) {
		r, err := c.Explain(ctx,
			&consentv1.ExplainRequest{Subject: anna, Permissions: []string{newsletter}})
		if err != nil {
			return ages{}, err
		}
		return ages{
			r.GetAge().AsDuration(), r.GetExplanations()[0].GetAnswer().GetCacheFor().AsDuration(),
		}, nil
	},
}

// TestAnswersIncludeTransitTime checks that an answer's age includes the duration of the call,
// whichever clock advanced, and that no answer exceeds the staleness bound.
func TestAnswersIncludeTransitTime(t *testing.T) {
	// A replica renews its freshness proof in proportion to the bound, so took must scale with it.
	const bound, took = fixtureBound, fixtureBound * 2 / 5
	for name, ask := range queryKinds {
		for transport, more := range map[string][]Option{
			"stream": nil, "unary": {WithUnaryCalls()},
		} {
			for clock, jumps := range map[string][2]bool{
				"both": {true, true}, "monotonic": {true, false}, "wall": {false, true},
			} {
				t.Run(name+"/"+transport+"/"+clock, func(t *testing.T) {
					r := readOnlyFixture(t, 1) // dedicated server for this subtest
					var clock jumpingClock
					passes := func(d time.Duration) { // the clock jumps only once
						var looked atomic.Bool
						r.servers[0].state.failWith(func(context.Context) error {
							if looked.CompareAndSwap(false, true) {
								clock.jump(d, jumps)
							}
							return nil
						})
					}
					c := r.dial(t, append(more, withClock(&clock))...)
					passes(took)
					if got, err := ask(t.Context(), c); err != nil || got.age < took ||
						got.cacheFor > bound-took {
						t.Errorf("slow call = %+v, %v, want age >= %v and cacheFor <= %v",
							got, err, took, bound-took)
					}
					passes(bound)
					if got, err := ask(t.Context(), c); err != nil || got.age >= bound {
						t.Errorf("call slower than the staleness bound = %+v, %v, want a retry "+
							"with age < %v", got, err, bound)
					}
					strict := r.dial(t, append(more, withClock(&clock), WithMaxStaleness(took))...)
					passes(took)
					if got, err := ask(t.Context(), strict); err != nil || got.age >= took {
						t.Errorf("call slower than WithMaxStaleness = %+v, %v, want a retry with "+
							"age < %v", got, err, took)
					}
				})
			}
		}
	}
}

func contextFor(t *testing.T, d time.Duration) context.Context {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), d)
	t.Cleanup(cancel)
	return ctx
}

// An ALLOW with an unknown obligation from a newer version fails closed, because the client can't
// fulfill the obligation.
func TestUnknownObligationsPermitNothing(t *testing.T) {
	allow := &wire.Result{
		Answered: true, Decision: consentv1.Decision_DECISION_ALLOW,
		Reason: consentv1.Reason_REASON_CONSENT, Obligations: 1<<1 | 1<<3,
	}
	g := dataState{maxAge: time.Hour}
	got := g.result(allow)
	if got.Allowed || !errors.Is(got.Err, ErrInternal) {
		t.Errorf("result(unknown obligation) = %+v, want a denial with ErrInternal", got)
	}
	allow.Obligations = 1 << 1
	got = g.result(allow)
	if !got.Allowed || got.Err != nil || got.Obligations != consent.LogUse {
		t.Errorf("result(known obligation) = %+v, want ALLOW with LogUse", got)
	}
}

// TestAnswersInLogs checks that JSON logs show an answer's enum values by name, and show the error
// of a failed result.
func TestAnswersInLogs(t *testing.T) {
	answer := Answer{
		Decision: consent.Decision{Reason: consent.ReasonWithdrawn, Basis: consent.BasisConsent},
		Revision: consent.Revision{Epoch: 1, Index: 2}, PolicyVersion: 3,
		Age: time.Millisecond, CacheFor: time.Second,
	}
	const logged = `{"allowed":false,"reason":"WITHDRAWN","basis":"consent","obligations":"none",` +
		`"revision":"AQAAAAAAAAABAAAAAAAAAAI","policy_version":3,"age":1000000,` +
		`"cache_for":1000000000}`
	for _, tt := range []struct {
		name, want string
		value      any
	}{
		{"answer", logged, answer},
		{"answer by its address", logged, &answer},
		{"result", logged, Result{Answer: answer}},
		{"error", `{"allowed":false,"error":"` + ErrClosed.Error() + `"}`, Result{Err: ErrClosed}},
		{"reason", `"WITHDRAWN"`, answer.Reason},
	} {
		t.Run(tt.name, func(t *testing.T) {
			var log bytes.Buffer
			slog.New(slog.NewJSONHandler(&log, nil)).Info("", "value", tt.value)
			if !strings.HasSuffix(log.String(), `,"value":`+tt.want+"}\n") {
				t.Errorf("log output = %s, want value %s", &log, tt.want)
			}
		})
	}
}

// TestBoundOfAnExplanation checks how the staleness bound is read from an Explain response.
func TestBoundOfAnExplanation(t *testing.T) {
	reply := &consentv1.ExplainResponse{StalenessBoundMs: wire.ToMillis(30 * time.Second)}
	if got := explainedState(reply).bound; got != 30*time.Second {
		t.Errorf("bound with staleness_bound_ms = %s, want 30s", got)
	}
}
