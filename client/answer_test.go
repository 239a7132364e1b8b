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
	"github.com/consentd/consentd/consent/clocktest"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/proto/wire"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"
)

// jumpingClock stands still except for jumps made by a test, so that no answer ages on a busy
// machine.
type jumpingClock struct {
	mu              sync.Mutex
	began           time.Time
	monotonic, wall time.Duration // since then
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

// ages holds the age fields of any kind of answer.
type ages struct{ age, cacheFor time.Duration }

func firstAge(results []Result, err error) (ages, error) {
	if err != nil {
		return ages{}, err
	}
	return ages{results[0].Age, results[0].CacheFor}, results[0].Err
}

// queryKinds are all methods that ask a replica.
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

// TestAnswersIncludeTransitTime checks that the age of an answer includes the duration of its call,
// by whichever clock moved, and that no answer is older than the bound.
func TestAnswersIncludeTransitTime(t *testing.T) {
	const bound, took = 2 * time.Second, 800 * time.Millisecond
	for name, ask := range queryKinds {
		for transport, more := range map[string][]Option{
			"stream": nil, "unary": {WithUnaryCalls()},
		} {
			for clock, jumps := range map[string][2]bool{
				"both": {true, true}, "monotonic": {true, false}, "wall": {false, true},
			} {
				t.Run(name+"/"+transport+"/"+clock, func(t *testing.T) {
					r := readOnlyFixture(t, 1) // no call of another row reaches this server
					var clock jumpingClock
					passes := func(d time.Duration) { // jumps only once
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
						t.Errorf("it says %+v, %v", got, err)
					}
					passes(bound)
					if got, err := ask(t.Context(), c); err != nil || got.age >= bound {
						t.Errorf("past the bound it isn't asked again: %+v, %v", got, err)
					}
					strict := r.dial(t, append(more, withClock(&clock), WithMaxStaleness(took))...)
					passes(took)
					if got, err := ask(t.Context(), strict); err != nil || got.age >= took {
						t.Errorf("older than the client takes, it isn't asked again: %+v, %v", got,
							err)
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

// An ALLOW with an obligation of a later version permits nothing, because the client couldn't meet
// it.
func TestUnknownObligationsPermitNothing(t *testing.T) {
	allow := &wire.Result{
		Answered: true, Decision: consentv1.Decision_DECISION_ALLOW,
		Reason: consentv1.Reason_REASON_CONSENT, Obligations: 1<<1 | 1<<3,
	}
	g := dataState{maxAge: time.Hour}
	got := g.result(allow)
	if got.Allowed || !errors.Is(got.Err, ErrInternal) {
		t.Errorf("%+v", got)
	}
	allow.Obligations = 1 << 1
	got = g.result(allow)
	if !got.Allowed || got.Err != nil || got.Obligations != consent.LogUse {
		t.Errorf("%+v", got)
	}
}

// TestAnswersInLogs checks that logs in JSON have the names in an answer, and the error of a result
// without one.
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
				t.Errorf("logged %s, want the value %s", &log, tt.want)
			}
		})
	}
}

// TestExplanationsSayAllowed checks that an explanation has allowed, although a server that doesn't
// know the field answered.
func TestExplanationsSayAllowed(t *testing.T) {
	c, _ := dialMemory(t, oneAddress)
	explained, err := c.Explain(t.Context(), &consentv1.ExplainRequest{Subject: anna})
	if err != nil || !explained.GetExplanations()[0].GetAnswer().GetAllowed() {
		t.Errorf("%v, error %v", explained, err)
	}
}

// TestBoundOfAnExplanation: without the field for it, only an answer that doesn't change before the
// bound shows when that passes.
func TestBoundOfAnExplanation(t *testing.T) {
	explained := func(a *consentv1.Answer) *consentv1.Explanation {
		return &consentv1.Explanation{Answer: a}
	}
	reply := &consentv1.ExplainResponse{Explanations: []*consentv1.Explanation{
		explained(nil),
		explained(&consentv1.Answer{
			NextChange: timestamppb.Now(), CacheFor: durationpb.New(time.Millisecond),
		}),
		explained(&consentv1.Answer{CacheFor: durationpb.New(time.Second)}),
	}}
	if got := explainedState(reply).bound; got != time.Second {
		t.Errorf("the bound of an older server is %s, want 1s", got)
	}

	reply.StalenessBoundMs = wire.ToMillis(30 * time.Second)
	if got := explainedState(reply).bound; got != 30*time.Second {
		t.Errorf("the bound is %s, want 30s", got)
	}
}
