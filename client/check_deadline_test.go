package client

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/consentd/consentd/consent"
)

// everyCheck has one call of each method that WithTimeout limits.
var everyCheck = map[string]func(context.Context, *Client) error{
	"Check": func(ctx context.Context, c *Client) error {
		_, err := c.Check(ctx, Question{Subject: anna, Permission: newsletter})
		return err
	},
	"fully consistent Check": func(ctx context.Context, c *Client) error {
		full := consent.Consistency{Full: true}
		_, err := c.Check(ctx, Question{Subject: anna, Permission: newsletter, Consistency: full})
		return err
	},
	"CheckAll": func(ctx context.Context, c *Client) error {
		_, err := c.CheckAll(ctx, Question{Subject: anna}, newsletter)
		return err
	},
	"BatchCheck": func(ctx context.Context, c *Client) error {
		_, err := c.BatchCheck(ctx, []Question{{Subject: anna, Permission: newsletter}})
		return err
	},
	"Filter": func(ctx context.Context, c *Client) error {
		_, err := c.Filter(ctx, newsletter, []string{anna})
		return err
	},
}

func TestCheckEndsAtEarlierDeadline(t *testing.T) {
	const short, long = 50 * time.Millisecond, 10 * time.Second
	ways := map[string][]Option{
		"stream": nil, "unary": {WithUnaryCalls()}, "near cache": {WithNearCache(nearBytes)},
	}
	limits := map[string]struct{ option, context time.Duration }{
		"short option": {short, long}, "short context": {long, short},
	}

	for name, check := range everyCheck {
		for way, opts := range ways {
			for which, limit := range limits {
				t.Run(name+"/"+way+"/"+which, func(t *testing.T) {
					resetCallPool(t)
					synctest.Test(t, func(t *testing.T) {
						c, n := dialNetwork(t, sidecar,
							append(opts, WithTimeout(limit.option), quietly)...)
						n.replicas[0].freeze(true)
						ctx, cancel := context.WithTimeout(t.Context(), limit.context)
						defer cancel()

						began := time.Now()
						err := check(ctx, c)
						if took := time.Since(began); err == nil || took > short {
							t.Errorf("got %v after %v, want an error within %v", err, took, short)
						}
					})
				})
			}
		}
	}
}

// The first attempt gets half of the earlier limit, so that a fallback answers within it.
func TestLongContextFailsOverWithinTimeout(t *testing.T) {
	const timeout = 50 * time.Millisecond
	for _, name := range []string{"Check", "CheckAll", "Filter"} {
		resetCallPool(t)
		synctest.Test(t, func(t *testing.T) {
			c, n := dialSidecar(t, WithTimeout(timeout))
			n.replicas[0].freeze(true)
			ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
			defer cancel()

			began := time.Now()
			err := everyCheck[name](ctx, c)
			if took := time.Since(began); err != nil || took > timeout {
				t.Errorf("%s = %v after %v, want nil within %v", name, err, took, timeout)
			}
		})
	}
}

func TestWritesAndSegmentsOutlastCheckTimeout(t *testing.T) {
	resetCallPool(t)
	synctest.Test(t, func(t *testing.T) {
		c, n := dialNetwork(t, sidecar, WithTimeout(50*time.Millisecond))
		n.replicas[0].latency.Store(int64(60 * time.Millisecond))
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()

		if err := c.Withdraw(ctx, anna, newsletter); err != nil {
			t.Errorf("Withdraw() = %v, want nil", err)
		}

		segment := Segment{Permission: newsletter}
		for _, err := range c.CheckSegment(ctx, segment, slices.Values([]string{anna})) {
			if err != nil {
				t.Errorf("CheckSegment() = %v, want nil", err)
			}
		}
	})
}

// CheckPeople sends batches, but is a job.
func TestCheckPeopleOutlastsCheckTimeout(t *testing.T) {
	c := readOnlyFixture(t, 1).dial(t, WithTimeout(time.Nanosecond))
	people := func(yield func(string, []string) bool) { yield(anna, nil) }

	for chunk, err := range c.CheckPeople(t.Context(), Segment{Permission: newsletter}, people) {
		if err != nil || !chunk.Allowed(0) {
			t.Errorf("CheckPeople() = %v, %v, want an ALLOW", chunk.Reason(0), err)
		}
	}
}
