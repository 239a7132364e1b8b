package client

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/backend"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/server"
)

// olderState simulates a replica with a one-hour staleness bound and one-minute-old data.
type olderState struct{ server.State }

func (s olderState) View(ctx context.Context, c consent.Consistency) (backend.View, error) {
	view, err := s.State.View(ctx, c)
	view.FreshAsOf, view.Bound = time.Now().Add(-time.Minute), time.Hour
	return view, err
}

// TestClientLearnsBoundFromFirstResponse checks that a new client learns the staleness bound from
// its first response, even if the bound can't be derived from cache_for. Otherwise the client would
// assume 2s and return STALE.
func TestClientLearnsBoundFromFirstResponse(t *testing.T) {
	r := newFixture(t, 1, func(o *server.Options) { o.State = olderState{o.State} })
	r.putPolicy(t, "ads",
		"purposes: {ads: {bases: [consent], proof_required: false, expires_after: 1y}}")
	_, err := r.dial(t, WithTenant("ads")).Write(t.Context(), &consentv1.WriteEventsRequest{
		Events: []*consentv1.Event{{
			Subject: anna, Kind: consentv1.EventKind_EVENT_KIND_GRANTED,
			Scope: &consentv1.Scope{Permissions: []string{"ads"}},
		}},
	})
	if err != nil {
		t.Fatal(err)
	}

	q := Question{Subject: anna, Permission: "ads"}
	for call, ask := range map[string]func(*Client) error{
		"Check": func(c *Client) error {
			_, err := c.Check(t.Context(), q)
			return err
		},
		"BatchCheck": func(c *Client) error {
			_, err := c.BatchCheck(t.Context(), []Question{q})
			return err
		},
		"Explain": func(c *Client) error {
			_, err := c.Explain(t.Context(), &consentv1.ExplainRequest{Subject: anna})
			return err
		},
		"CheckSegment": func(c *Client) error {
			for _, err := range c.CheckSegment(t.Context(), Segment{Permission: "ads"},
				slices.Values([]string{anna})) {
				if err != nil {
					return err
				}
			}
			return nil
		},
	} {
		if err := ask(r.dial(t, WithTenant("ads"))); err != nil {
			t.Errorf("%s() on a new client = %v, want nil", call, err)
		}
	}
}
