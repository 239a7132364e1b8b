package cache

import (
	"context"

	"github.com/consentd/consentd/consent"
)

// MaxForeseen is the number of subjects that one Prefetch call covers.
//
// Deprecated: use MaxPrefetch.
const MaxForeseen = MaxPrefetch

// Want is the former name of FillRequest.
//
// Deprecated: use FillRequest.
type Want = FillRequest

// Filled is a subject's record.
//
// Deprecated: use FillResult.
type Filled = FillResult

// Look returns a subject's record and the View as of which it is current.
//
// Deprecated: use Get.
func (c *Cache) Look(
	ctx context.Context, t *consent.Tenant, subject string,
) (consent.View, consent.Record, error) {
	return c.Get(ctx, t, subject)
}

// Held returns a subject's record if the cache holds it.
//
// Deprecated: use Peek.
func (c *Cache) Held(
	t *consent.Tenant, subject string,
) (v consent.View, r consent.Record, here bool) {
	return c.Peek(t, subject)
}

// Foresee warms the CPU cache for upcoming lookups of subjects.
//
// Deprecated: use Prefetch.
func (c *Cache) Foresee(t *consent.Tenant, subjects []string) { c.Prefetch(t, subjects) }
