package cluster

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"
	"unsafe"

	"github.com/consentd/consentd/cluster/chaos"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
)

// chaosPolicy requires consent for the newsletter.
const chaosPolicy = "purposes: {newsletter: {channels: {email: {bases: [consent]}}}}\n"

// chaosReplica is the workload's client for one replica, which may be down. Calls that overlap a
// replica crash fail.
type chaosReplica struct {
	net        *testNet
	id         string
	unexpected *unexpectedErrors
}

// unexpectedErrors collects errors that can't be attributed to an injected fault.
type unexpectedErrors struct {
	mu  sync.Mutex
	all []error
}

func (e *unexpectedErrors) add(err error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.all = append(e.all, err)
}

func (r *chaosReplica) node() *Node {
	r.net.mu.Lock()
	defer r.net.mu.Unlock()
	return r.net.nodes[r.id]
}

var errCrashed = errors.New("it crashed meanwhile")

// Write implements chaos.Replica.
func (r *chaosReplica) Write(ctx context.Context, w chaos.Write) (chaos.Reply, error) {
	n := r.node()
	if n == nil {
		return chaos.Reply{}, chaos.ErrNotDone
	}
	reply, err := chaosWrite(ctx, n, w)
	switch {
	case r.node() != n:
		return chaos.Reply{}, errCrashed
	case errors.Is(err, consent.ErrOutcomeUnknown):
		return chaos.Reply{}, err
	case errors.Is(err, consent.ErrNotWritten), errors.Is(err, consent.ErrOverloaded), errors.Is(
		err, consent.ErrStorageFull,
	):
		return chaos.Reply{}, fmt.Errorf("%w: %w", chaos.ErrNotDone, err)
	case err != nil:
		r.unexpected.add(fmt.Errorf("unexpected write error from %s: %w", r.id, err))
		return chaos.Reply{}, err
	}
	return reply, nil
}

// chaosWrite writes an event or puts a policy.
func chaosWrite(ctx context.Context, n *Node, w chaos.Write) (chaos.Reply, error) {
	if w.Subject == chaos.PolicySubject {
		v, _, err := n.PutPolicy(ctx, backend.PolicyPut{
			Tenant: chaos.PolicyTenant, RequestID: w.RequestID, Document: chaos.PolicyOf(w),
		})
		return chaos.Reply{Revision: v.Revision, Stamp: v.PutAt}, err
	}
	result, err := n.Write(ctx, chaosEvent("shop", w))
	return chaos.Reply{Revision: result.Revision, Stamp: result.Stamp}, err
}

func chaosEvent(tenant string, w chaos.Write) backend.Write {
	ev := event.Event{
		Kind: event.Granted, Scope: event.Scope{Permissions: []string{"newsletter/email"}},
		Evidence: event.Evidence{
			NoticeVersion: 1, Method: event.MethodWebForm, Source: "chaos",
			Reference: w.Reference,
		},
	}
	if w.Kind == chaos.Withdraw {
		ev.Kind = event.Withdrawn
	}
	return backend.Write{
		Tenant: tenant, RequestID: w.RequestID,
		Events: []event.SubjectEvent{{Subject: w.Subject, Event: ev}},
	}
}

// Check implements chaos.Replica. It reads the clock last, as the server does.
func (r *chaosReplica) Check(ctx context.Context, q chaos.Question) (chaos.Reply, error) {
	n := r.node()
	if n == nil {
		return chaos.Reply{}, errCrashed
	}
	view, err := n.View(ctx, consent.Consistency{AtLeast: q.Asked, Full: q.Level == chaos.Full})
	if err != nil {
		return chaos.Reply{}, err
	}
	name, subject := tenantAndSubject(q)
	tenant := view.Tenants[name]
	if tenant == nil || tenant.Policy == nil {
		return chaos.Reply{}, errors.New("the policy isn't here yet")
	}
	var buf rules.Buffer
	record, err := n.Record(ctx, tenant, subject, &buf)
	if err != nil {
		return chaos.Reply{}, err
	}
	reply, err := chaosDecide(view, tenant, record, n.options.Now())
	if r.node() != n {
		return chaos.Reply{}, errCrashed
	}
	return reply, err
}

// tenantAndSubject returns the tenant and subject of a check request.
func tenantAndSubject(q chaos.Question) (tenant, subject string) {
	if q.Subject == chaos.PolicySubject {
		return chaos.PolicyTenant, chaos.PolicyHolder
	}
	return "shop", q.Subject
}

func chaosDecide(
	view backend.View, t *policy.Tenant, record rules.Record, now time.Time,
) (chaos.Reply, error) {
	decision := rules.Decide(
		t.Policy.Permission("newsletter/email"), record, rules.Question{}, consent.TimeOf(now),
	)
	age, fresh := view.Age(now)
	if !fresh {
		return chaos.Reply{}, consent.ErrStale
	}
	return chaos.Reply{Revision: view.Revision, Allowed: decision.Allowed, Age: age}, nil
}

// recordedEvents returns the events that a replica has stored for the given subjects.
func recordedEvents(n *Node, subjects []string) (map[string][]chaos.Event, error) {
	head := n.store.Head()
	tenant := head.Tenants["shop"]
	if tenant == nil {
		return nil, nil
	}
	all := map[string][]chaos.Event{}
	for _, subject := range subjects {
		if subject == chaos.PolicySubject {
			var err error
			if all[subject], err = recordedPolicies(n, head.Revision.Epoch); err != nil {
				return nil, err
			}
			continue
		}
		events, more, err := n.History(
			context.Background(), tenant, subject, backend.HistoryPage{Limit: 1000},
		)
		if err != nil || more {
			return nil, errors.Join(err, fmt.Errorf("failed to read the full history (more than "+
				"1000 events: %t)", more))
		}
		for _, e := range events {
			all[subject] = append(all[subject], chaos.Event{
				Reference: e.Event.Evidence.Reference, Stamp: e.Stamp, Dated: e.Event.OccurredAt,
				Revision: consent.Revision{Epoch: head.Revision.Epoch, Index: e.Index},
			})
		}
	}
	return all, nil
}

// recordedPolicies returns the policy versions written by the workload.
func recordedPolicies(n *Node, epoch uint64) (all []chaos.Event, err error) {
	for version := int64(chaos.PolicyVersions + 1); ; version++ {
		v, err := n.Policy(context.Background(), chaos.PolicyTenant, version)
		if errors.Is(err, consent.ErrUnknownVersion) {
			return all, nil
		}
		if err != nil {
			return nil, err
		}
		all = append(
			all,
			chaos.PolicyVersionEvent(
				version, string(v.Document),
				consent.Revision{Epoch: epoch, Index: v.Revision.Index}, v.PutAt,
			),
		)
	}
}

// skewedClock returns a clock with a skewed wall time. Monotonic durations are unaffected, as when
// the system clock is stepped.
func skewedClock(ahead *atomic.Int64) func() time.Time {
	return func() time.Time { return shiftWallClock(time.Now(), time.Duration(ahead.Load())) }
}

// shiftWallClock returns t with its wall clock moved by whole seconds and its monotonic reading
// unchanged. Package time has no function for this: its functions move both.
func shiftWallClock(t time.Time, by time.Duration) time.Time {
	const nanosecondBits = 30 // low bits of wall, if t has a monotonic reading
	inside := (*struct {
		wall uint64
		ext  int64
		loc  *time.Location
	})(unsafe.Pointer(&t))
	inside.wall += uint64(by/time.Second) << nanosecondBits
	return t
}

// TestShiftWallClock checks that shiftWallClock moves the wall clock but not the monotonic clock.
func TestShiftWallClock(t *testing.T) {
	began := time.Now()
	for _, by := range []time.Duration{7 * time.Hour, -7 * time.Hour, 0} {
		set := shiftWallClock(began, by)
		if passed := set.Sub(began); passed != 0 {
			t.Errorf("shiftWallClock(%s) moved the monotonic clock by %s, want 0", by, passed)
		}
		if moved := time.Duration(set.UnixNano() - began.UnixNano()); moved != by {
			t.Errorf("shiftWallClock() moved the wall clock by %s, want %s", moved, by)
		}
	}
}
