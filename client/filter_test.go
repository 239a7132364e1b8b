package client

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/consentd/consentd/cache/nearcache"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/checkcore"
	"github.com/consentd/consentd/internal/test/logtest"
	"github.com/consentd/consentd/server"
)

// cachingClients holds a client constructor for each caching mode.
var cachingClients = map[string]func(*testing.T, *fixture) (*Client, *nearcache.Cache){
	"in-process cache": func(t *testing.T, r *fixture) (*Client, *nearcache.Cache) {
		t.Helper()
		c := r.dial(t, WithNearCache(nearBytes))
		return c, c.near.Cache
	},
	"sidecar": func(t *testing.T, r *fixture) (*Client, *nearcache.Cache) {
		t.Helper()
		upstream := r.dial(t, WithNearCache(nearBytes))
		near := upstream.near.Cache
		sidecar := r.serve(t, "127.0.0.1:0", func(o *server.Options) {
			*o = server.Options{
				State: near, Upstream: upstream.conn, Ready: near.Ready, Logger: o.Logger,
			}
		})
		return dial(t, sidecar.address), near
	},
}

// strangers returns n ids that have no record.
func strangers(prefix string, n int) (ids []string) {
	for i := range n {
		ids = append(ids, prefix+strconv.Itoa(i))
	}
	return ids
}

func wantFiltered(t *testing.T, c *Client, ids []string, want ...string) {
	t.Helper()
	given := slices.Clone(ids)
	got, err := c.Filter(t.Context(), newsletter, ids)
	if err != nil || !slices.Equal(got, want) || !slices.Equal(ids, given) {
		t.Fatalf("Filter(%d ids) = %q, %v, want %q and unchanged ids", len(ids), got, err, want)
	}
}

func TestFilter(t *testing.T) {
	for name, dialCaching := range cachingClients {
		t.Run(name, func(t *testing.T) {
			r := newFixture(t, 1)
			c, _ := dialCaching(t, r)

			upper := strings.ToUpper(anna)
			mixed := []string{upper, "", nobody, "\xff", anna, strings.Repeat("a", 300), anna}
			long := slices.Concat(mixed, strangers("u", 50_000), mixed)

			wantFiltered(t, c, mixed, upper, anna, anna)
			wantFiltered(t, c, long, upper, anna, anna, upper, anna, anna)
			wantFiltered(t, c, []string{""})
			wantFiltered(t, c, []string{"16.0", anna}, anna) // "16.0" is never cached

			got, err := c.Filter(t.Context(), "no/such", mixed)
			if got != nil || !errors.Is(err, ErrUnknownPermission) {
				t.Errorf("Filter(no/such) = %q, %v, want %v", got, err, ErrUnknownPermission)
			}

			if err := c.Withdraw(t.Context(), anna, newsletter); err != nil {
				t.Fatal(err)
			}
			wantFiltered(t, c, mixed)
			wantFiltered(t, c, long)
		})
	}
}

func TestFilterFetchesOnlyNewIDs(t *testing.T) {
	for name, dialCaching := range cachingClients {
		t.Run(name, func(t *testing.T) {
			r := newFixture(t, 1)
			c, near := dialCaching(t, r)
			wantFills := func(ids []string, want int) {
				t.Helper()
				wantFiltered(t, c, ids)
				if got := near.Stats().Fills; got != uint64(want) {
					t.Fatalf("Stats().Fills = %d after filtering %d ids, want %d",
						got, len(ids), want)
				}
				awaitNil(t, func() error { // records are added in the background
					if got := near.Stats().Entries; got != int64(want) {
						return fmt.Errorf("Stats().Entries = %d, want %d", got, want)
					}
					return nil
				})
			}

			known := strangers("u", checkcore.MaxListIDs)
			wantFills(append(strangers("job", checkcore.MaxListIDs), nobody), 0)
			wantFills(known, len(known))
			wantFills(append(strangers("new", 100), known[:400]...), len(known)+100)
		})
	}
}

func TestFilterHasTheTimeoutOfACheck(t *testing.T) {
	resetCallPool(t)
	synctest.Test(t, func(t *testing.T) {
		const timeout = 10 * time.Millisecond
		log := new(logtest.Recorder)
		c, n := dialNetwork(t, oneAddress, WithTimeout(timeout), WithLogger(log.Logger()))
		n.replicas[0].freeze(true)
		defer n.replicas[0].freeze(false)
		wantFiltered(t, c, nil)

		began := time.Now()
		got, err := c.Filter(t.Context(), newsletter, []string{anna})
		took := time.Since(began)
		if got != nil || !errors.Is(err, context.DeadlineExceeded) || took != timeout {
			t.Errorf("Filter() = %q, %v after %v, want a timeout after %v", got, err, took, timeout)
		}
		if lines := log.Warnings(); len(lines) != 1 {
			t.Errorf("warnings = %q, want one line", lines)
		}
	})
}

func TestFilterFailsOver(t *testing.T) {
	for name, fail := range map[string]func(*testNetwork, bool){
		"down":   func(n *testNetwork, away bool) { n.setDown(away, 0) },
		"frozen": func(n *testNetwork, away bool) { n.replicas[0].freeze(away) },
	} {
		t.Run(name, func(t *testing.T) {
			resetCallPool(t)
			synctest.Test(t, func(t *testing.T) {
				c, n := dialSidecar(t, WithTimeout(10*time.Millisecond))
				fail(n, true)
				defer fail(n, false)
				wantFiltered(t, c, []string{anna}, anna)
			})
		})
	}
}

// TestFilterRejectsStaleCache checks that Filter fails for cached ids once the in-process cache
// exceeds the staleness bound.
func TestFilterRejectsStaleCache(t *testing.T) {
	var clock jumpingClock
	r := newFixture(t, 1)
	c := r.dial(t, WithNearCache(nearBytes), withClock(&clock))
	awaitNil(t, func() error {
		wantFiltered(t, c, []string{anna}, anna)
		if c.near.Stats().Hits == 0 {
			return errors.New("the list isn't cached")
		}
		return nil
	})

	r.servers[0].kill()
	clock.jump(3*fixtureBound, [2]bool{true, true})
	got, err := c.Filter(t.Context(), newsletter, []string{anna})
	if got != nil || !isAny(err, consent.ErrStale, consent.ErrNotReady) {
		t.Errorf("Filter() = %q, %v, want ErrStale or ErrNotReady", got, err)
	}
}

func TestFailedListsCountOnce(t *testing.T) {
	ids := []string{anna, nobody}
	segment := Segment{Permission: newsletter}
	for name, call := range map[string]func(context.Context, *Client){
		"Filter": func(ctx context.Context, c *Client) { _, _ = c.Filter(ctx, newsletter, ids) },
		"BatchCheck": func(ctx context.Context, c *Client) {
			_, _ = c.BatchCheck(ctx, []Question{{Subject: anna, Permission: newsletter}})
		},
		"CheckSegment": func(ctx context.Context, c *Client) {
			for range c.CheckSegment(ctx, segment, slices.Values(ids)) {
			}
		},
		"CheckPeople": func(ctx context.Context, c *Client) {
			for range c.CheckPeople(ctx, segment, maps.All(map[string][]string{anna: nil})) {
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			resetCallPool(t)
			synctest.Test(t, func(t *testing.T) {
				c, n := dialNetwork(t, oneAddress, WithLogger(new(logtest.Recorder).Logger()))
				cancelled, cancel := context.WithCancel(t.Context())
				cancel()
				call(cancelled, c)

				n.setDown(true, 0)
				call(t.Context(), c)
				if got := c.Unanswered(); got != 1 {
					t.Errorf("Unanswered() = %d, want 1", got)
				}
			})
		})
	}
}
