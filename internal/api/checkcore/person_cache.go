package checkcore

import (
	"context"
	"fmt"
	"sync"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/policy"
)

// ErrNotCached is returned by a Cache for an id that looks mangled, such as "16.0" for "16". A
// check needs the records of both forms, but a cache tracks only one record per id, so a replica
// must answer.
var ErrNotCached = fmt.Errorf("ids with surrounding whitespace or in float notation aren't "+
	"cached: send the check to a replica (%w)", consent.ErrNotReady)

// Cache is a record cache. Each lookup also returns a View at which the record is current, and
// which is at least as new as any earlier View. If that View's tenant differs from the one passed
// in, the policy has changed.
type Cache interface {
	// Cached returns a record if it is cached.
	Cached(t *policy.Tenant, subject string) (v backend.View, r rules.Record, here bool)
	// Lookup is like Cached, but fetches the record on a cache miss.
	Lookup(
		ctx context.Context, t *policy.Tenant, subject string,
	) (backend.View, rules.Record, error)
}

// Batcher is a Cache that can request the missing records of many checks together.
type Batcher interface{ NewBatch() Batch }

// Batch is a Cache that fetches the missing records of many checks together, which is much cheaper
// than calling Lookup for each. It is only an optimization, and returns no errors: if a record is
// still missing after Fetch, the check calls Lookup, or is sent to a replica. It isn't safe for
// concurrent use.
type Batch interface {
	Cache
	// CachedEach is a faster Cached for many subjects. It reports a miss if t's policy has changed.
	CachedEach(t *policy.Tenant, subjects []string, records []rules.Record, held []bool)
	// Add queues the subjects of a check that had a cache miss. It returns false if the caller must
	// use Lookup instead.
	Add(t *policy.Tenant, subjects []string) bool
	// Fetch requests the queued records, and waits until they arrive, ctx is done, or a fraction of
	// the staleness bound has elapsed. Subsequent Add calls return false.
	Fetch(ctx context.Context)
	// Reset empties the batch for its next use.
	Reset()
}

// CachedAll is like LookupAll, but never fetches. It returns false if any record isn't cached.
func CachedAll(
	c Cache, t *policy.Tenant, subjects []string, records []rules.Record,
) (first backend.View, here bool) {
	for {
		for i, subject := range subjects {
			at, record, here := c.Cached(t, subject)
			switch {
			case !here:
				return backend.View{}, false
			case i == 0:
				first = at
			case at.Head != first.Head && at.Tenants[t.Name] != t:
				// The policy has changed. The caller detects that from the view.
				return at, true
			}
			records[i] = record
		}

		// Retry if any record is newer than the first lookup's view, so that all records come from
		// one state.
		if len(subjects) == 0 || LastChange(records[:len(subjects)]) <= first.Revision.Index {
			return first, true
		}
	}
}

// LookupAll fills records with the subjects' records (nil for unknown subjects), and returns a View
// at which all of them are current. Cache misses are fetched concurrently. If the View's tenant
// differs from t, the policy has changed and the records must be discarded. It returns the same
// errors as Lookup.
func LookupAll(
	ctx context.Context, c Cache, t *policy.Tenant, subjects []string, records []rules.Record,
) (backend.View, error) {
	if len(subjects) == 1 {
		v, r, err := c.Lookup(ctx, t, subjects[0])
		records[0] = r
		return v, err
	}

	for {
		if v, here := CachedAll(c, t, subjects, records); here {
			return v, nil
		}
		// Use the fetched records directly, because the cache may not retain them.
		if v, isExact, err := requestAll(ctx, c, t, subjects, records); isExact || err != nil {
			return v, err
		}
	}
}

// requestAll fetches the records concurrently. isExact is false if they don't come from a single
// state.
func requestAll(
	ctx context.Context, c Cache, t *policy.Tenant, subjects []string, records []rules.Record,
) (first backend.View, isExact bool, err error) {
	type found struct {
		view   backend.View
		record rules.Record
		err    error
	}

	all := make([]found, len(subjects))
	var reads sync.WaitGroup
	for i, subject := range subjects {
		reads.Go(func() {
			f := &all[i]
			f.view, f.record, f.err = c.Lookup(ctx, t, subject)
		})
	}
	reads.Wait()

	// Validate the records against the oldest of their views.
	for i := range all {
		switch v := all[i].view; {
		case all[i].err != nil:
			return backend.View{}, false, all[i].err
		case v.Tenants[t.Name] != t:
			// The policy has changed. The caller detects that from the view.
			return v, true, nil
		case i == 0 || v.Revision.Index < first.Revision.Index:
			first = v
		}
		records[i] = all[i].record
	}
	return first, LastChange(records[:len(subjects)]) <= first.Revision.Index, nil
}
