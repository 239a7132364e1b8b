package server

import (
	"context"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/pacer"
)

// pacedState is a State with bulk work of its own, such as snapshots. A replica's node is one.
type pacedState interface {
	Pacer() *pacer.Pacer
}

// pacerOf returns the pacer for a server. It is shared with the state, because only the server
// knows whether there are checks.
func pacerOf(state State) *pacer.Pacer {
	if paced, ok := state.(pacedState); ok {
		return paced.Pacer()
	}
	return pacer.New()
}

// newestView returns the newest view for a job that has waited for its slot. It returns the old
// view if the tenant has changed, or if there is no other: then the age of the old one decides.
func (c *core) newestView(ctx context.Context, old consent.View, t *consent.Tenant) consent.View {
	newest, err := c.view(ctx, consent.Consistency{})
	if err != nil || newest.Revision.Epoch != old.Revision.Epoch || newest.Tenants[t.Name] != t {
		return old
	}
	return newest
}
