package cluster

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/store"
)

// countedSubjects limits the memory for counting. Beyond, those with few events are forgotten.
const countedSubjects = 1 << 16

// busySubjects counts events by subject, so that an unusual history is noticed before it is long.
type busySubjects struct {
	mu     sync.Mutex
	events map[store.Key]int
}

// clearWarnings removes the warnings of the last day. Lasting faults renew them.
func (p *writePath) clearWarnings(context.Context) {
	p.busy.mu.Lock()
	defer p.busy.mu.Unlock()
	clear(p.busy.events)
	p.warnings.Clear()
}

// countEvents counts the events of a write on the leader, and warns of very many of one subject.
func (p *writePath) countEvents(ctx context.Context, w *store.WriteCommand) {
	b := &p.busy
	const many, few = store.LongHistory, store.LongHistory / 10 // no person causes many in a day
	b.mu.Lock()
	defer b.mu.Unlock()
	if len(b.events) >= countedSubjects {
		maps.DeleteFunc(b.events, func(_ store.Key, events int) bool { return events < few })
	}
	for i := range w.Events {
		key := w.Events[i].Key
		if b.events[key]++; b.events[key]%many != 0 {
			continue
		}
		caller := cmp.Or(consent.CallerOf(ctx), "an unnamed caller")
		text := fmt.Sprintf("%s has recorded %d events of one id within a day, the newest of the kind "+
			"%q. Look for a program that repeats itself. The id has the pseudonym %s",
			caller, b.events[key], w.Events[i].Event.Kind, key)
		p.warnings.Store(fmt.Sprintf("events of the pseudonym %s from %s", key, caller), text)
		p.log.Warn("one id has very many events", "tenant", w.Tenant, "hint", text)
	}
}

const (
	// maxEventNames limits the names of a tenant to which events add. The rest of the 65,535 is for
	// policies. Writes in flight may take a little of it.
	maxEventNames = 1 << 15
	manyNames     = 10_000 // more than those of a large policy
)

// limitNames returns a write that leaves a reserve of names. Beyond maxEventNames, a blocking event
// with a new name applies to everything, and other events with one are refused, as in a tenant
// without any name left. Only the leader does this, before the write is in the log: replicas of all
// versions get the same state from the same entry.
func (p *writePath) limitNames(
	ctx context.Context, w *store.WriteCommand,
) (limited *store.WriteCommand, err error) {
	if w == nil {
		return nil, nil
	}
	var known *consent.Names
	if t := p.store.Head().Tenants[w.Tenant]; t != nil {
		known = t.Names
	}
	names, limited := known, w
	for i := range w.Events {
		more, err := names.AddScope(w.Events[i].Event.Scope)
		switch {
		case err == nil && (more == names || more.Len() <= maxEventNames):
			names = more
			continue
		case !w.Events[i].Event.IsDenial():
			return nil, consent.ErrTooManyNames
		case limited == w:
			limited = new(*w)
			limited.Events = slices.Clone(w.Events)
		}
		limited.Events[i].Event.Scope = consent.Scope{}
	}
	if names.Len() < manyNames || names == known && limited == w {
		return limited, nil
	}
	text := fmt.Sprintf("tenant %s has %d names of permissions, purposes and channels, the newest "+
		"from %s: have it send only names of the policy. From %d on, an opt-out with a new name "+
		"applies to everything", w.Tenant, names.Len(),
		cmp.Or(consent.CallerOf(ctx), "an unnamed caller"), maxEventNames)
	if _, found := p.warnings.Swap("names of "+w.Tenant, text); !found {
		p.log.Warn("events use up the names of a tenant", "tenant", w.Tenant, "hint", text)
	}
	return limited, nil
}
