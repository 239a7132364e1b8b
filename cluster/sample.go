package cluster

import (
	"context"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/policy"
)

// EachChangedRecord is like EachRecord, but may skip the records that haven't changed after a
// revision. It skips none for the zero revision.
func (n *Node) EachChangedRecord(
	ctx context.Context, tenant *policy.Tenant, after consent.Revision,
	visit func(rules.Record) error,
) error {
	return n.store.EachChangedRecord(tenant, after, func(record rules.Record) error {
		if err := ctx.Err(); err != nil {
			return err
		}
		return visit(record)
	})
}

// SampleRecords is like EachRecord, but visits a random sample until shouldStop returns true. It
// returns the fraction of the tenant's records that were sampled, in (0, 1].
func (n *Node) SampleRecords(
	ctx context.Context, tenant *policy.Tenant, shouldStop func() bool,
	visit func(rules.Record) error,
) (fraction float64, err error) {
	// Check for cancellation in the stop condition, because the scan may run for a long time
	// without calling the visit callback.
	isOver := func() bool { return ctx.Err() != nil || shouldStop() }
	fraction, err = n.store.SampleRecords(tenant, isOver, visit)
	if err != nil {
		return 0, err
	}
	return fraction, ctx.Err()
}
