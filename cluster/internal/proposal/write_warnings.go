package proposal

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/store"
)

const (
	// manyEvents is the daily number of events per id that triggers a warning.
	manyEvents = store.MaxUntestedEvents
	// countedSubjects limits the size of the counter map. At this size, subjects with fewer than
	// fewEvents events are evicted.
	countedSubjects = 1 << 16
	fewEvents       = manyEvents / 10
)

// busySubjects counts events per subject, to detect runaway histories early.
type busySubjects struct {
	mu     sync.Mutex
	events map[store.Key]int
}

// ClearWarnings resets the daily event counts and removes all warnings. Warnings for ongoing
// problems are raised again.
func (p *Pipeline) ClearWarnings(context.Context) {
	p.busy.mu.Lock()
	defer p.busy.mu.Unlock()
	clear(p.busy.events)
	p.warnings.Clear()
}

// countEvents counts a write's events on the leader. It warns whenever a subject's count reaches a
// multiple of manyEvents.
func (p *Pipeline) countEvents(ctx context.Context, write *store.WriteCommand) {
	p.busy.mu.Lock()
	defer p.busy.mu.Unlock()

	counts := p.busy.events
	if len(counts) >= countedSubjects {
		maps.DeleteFunc(counts, func(_ store.Key, events int) bool { return events < fewEvents })
	}

	for i := range write.Events {
		keyed := &write.Events[i]
		counts[keyed.Key]++
		if events := counts[keyed.Key]; events%manyEvents == 0 {
			p.warnOfEvents(ctx, write.Tenant, keyed, events)
		}
	}
}

// warnOfEvents logs a warning about an id with unusually many events, and adds it to the cluster
// status.
func (p *Pipeline) warnOfEvents(
	ctx context.Context, tenant string, newest *store.KeyedEvent, events int,
) {
	caller := describeCaller(ctx)
	text := fmt.Sprintf("%s has recorded %d events for one id within a day (latest kind: %q). "+
		"Check for a client that resends events. The id's pseudonym is %s",
		caller, events, newest.Event.Kind, newest.Key)

	p.warnings.Show(fmt.Sprintf("events of the pseudonym %s from %s", newest.Key, caller), text)
	p.log.Warn("unusually many events for one id", "tenant", tenant, "hint", text)
}

func describeCaller(ctx context.Context) string {
	return cmp.Or(backend.CallerOf(ctx), "an unnamed caller")
}

const (
	// maxEventNames limits the permission, purpose and channel names that events can add to a
	// tenant's name table. The rest of its 65,535 slots are reserved for policies. Concurrent
	// writes may exceed the limit slightly.
	maxEventNames = 1 << 15
	// manyNames is the per-tenant name count that triggers a warning. Even large policies use
	// fewer.
	manyNames = 10_000
)

// limitNames enforces the maxEventNames limit on a tenant's distinct scope names. Once it is
// reached, a blocking event with a new name is widened to all permissions, and other events with a
// new name are rejected, as if the name table were full. Only the leader does this, before
// proposing, so that all versions apply the entry identically.
//
// The write may be nil. It is never modified: changes are made to a copy.
func (p *Pipeline) limitNames(
	ctx context.Context, write *store.WriteCommand,
) (*store.WriteCommand, error) {
	if write == nil {
		return nil, nil
	}

	var known *event.Names
	if tenant := p.store.Head().Tenants[write.Tenant]; tenant != nil {
		known = tenant.Names
	}

	names := known
	limited := write
	for i := range write.Events {
		ev := &write.Events[i].Event
		if extended, fits := addEventNames(names, ev.Scope); fits {
			names = extended
			continue
		}
		if !ev.IsDenial() {
			return nil, consent.ErrTooManyNames
		}

		// Never reject an opt-out. Clear its scope instead, so that it applies to everything.
		if limited == write {
			limited = new(*write)
			limited.Events = slices.Clone(write.Events)
		}
		limited.Events[i].Event.Scope = event.Scope{}
	}

	// Warn only if this write adds names, so that the warning identifies the responsible caller.
	hasNewNames := names != known || limited != write
	if names.Len() >= manyNames && hasNewNames {
		p.warnOfNames(ctx, write.Tenant, names.Len())
	}
	return limited, nil
}

// addEventNames adds the names in an event's scope to names. fits is false if that would exceed
// maxEventNames. A scope without new names always fits.
func addEventNames(names *event.Names, scope event.Scope) (extended *event.Names, fits bool) {
	extended, err := names.AddScope(scope)
	if err != nil {
		return nil, false
	}
	return extended, extended == names || extended.Len() <= maxEventNames
}

// warnOfNames adds a cluster status warning that a tenant is approaching its name limit. It also
// logs the warning the first time.
func (p *Pipeline) warnOfNames(ctx context.Context, tenant string, names int) {
	text := fmt.Sprintf("tenant %s has %d permission, purpose and channel names, most recently "+
		"from %s: send only names that the policy declares. Beyond %d names, an opt-out with a "+
		"new name applies to everything", tenant, names, describeCaller(ctx), maxEventNames)

	if isNew := p.warnings.Show("names of "+tenant, text); isNew {
		p.log.Warn("tenant is approaching its name limit", "tenant", tenant, "hint", text)
	}
}
