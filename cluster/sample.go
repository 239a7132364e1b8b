package cluster

import (
	"context"

	"github.com/consentd/consentd/consent"
)

// SampleRecords is EachRecord for a random sample, which grows until shouldStop reports true. It
// returns the sample's fraction of the tenant's records: above 0, and 1 for all.
func (n *Node) SampleRecords(
	ctx context.Context, tenant *consent.Tenant, shouldStop func() bool,
	visit func(consent.Record) error,
) (fraction float64, err error) {
	// visit may not be called for a long time, so the stop condition checks the context.
	isOver := func() bool { return ctx.Err() != nil || shouldStop() }
	fraction, err = n.store.SampleRecords(tenant, isOver, visit)
	if err != nil {
		return 0, err
	}
	return fraction, ctx.Err()
}
