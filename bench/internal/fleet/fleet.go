// Package fleet runs many near caches in one process. Each cache has its own connections and change
// stream, so a replica can't tell it from a sidecar.
package fleet

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/consentd/consentd/cache"
	"github.com/consentd/consentd/cache/nearcache"
	"github.com/consentd/consentd/client"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/apierrors"
	"github.com/consentd/consentd/internal/api/checkcore"
	"github.com/consentd/consentd/internal/lib/ctxsleep"
	"github.com/consentd/consentd/internal/rules"
	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// Options configure a Fleet. All fields but Conn are required.
type Options struct {
	Target     string // in the form that client.Connect takes
	Conn       client.ConnOptions
	Tenant     string        // the only tenant that the caches follow
	Permission string        // the permission to check
	Timeout    time.Duration // timeout for the checks that verify a withdrawal
}

// Fleet is a set of near caches, numbered from 0. Grow and Close must not run concurrently with any
// other method. The other methods are safe for concurrent use.
type Fleet struct {
	o       Options
	members []*member

	changeMessages atomic.Uint64
	// awaited is the withdrawal whose arrival in the caches is being tracked. It is nil until the
	// first withdrawal.
	awaited atomic.Pointer[Withdrawal]
}

// member is one cache with its connection.
type member struct {
	fleet  *Fleet
	number int
	conn   *grpc.ClientConn
	near   *nearcache.Cache
}

// New returns a fleet without caches.
func New(o Options) *Fleet { return &Fleet{o: o} }

// Len returns the number of caches.
func (f *Fleet) Len() int { return len(f.members) }

// Grow starts n more caches, and waits until they have caught up with all acknowledged writes. It
// returns an error if a replica rejects a cache or ctx is done. The caller must call Close even
// after an error.
func (f *Fleet) Grow(ctx context.Context, n int) error {
	for range n {
		if err := f.addMember(); err != nil {
			return err
		}
	}

	all, ctx := errgroup.WithContext(ctx)
	for _, m := range f.members[f.Len()-n:] {
		all.Go(func() error { return m.waitReady(ctx) })
	}
	return all.Wait()
}

func (f *Fleet) addMember() (err error) {
	m := &member{fleet: f, number: f.Len()}

	options := f.o.Conn
	options.More = append(slices.Clip(options.More),
		grpc.WithNoProxy(), // a proxy would be measured too
		grpc.WithChainUnaryInterceptor(interceptUnary),
		grpc.WithChainStreamInterceptor(m.interceptStream))
	if m.conn, err = client.Connect(f.o.Target, options); err != nil {
		return err
	}

	m.near, err = client.NewNearCache(nearcache.Options{
		Conn:     m.conn,
		MaxBytes: cache.MinBytes,
		Tenants:  []string{f.o.Tenant},
	})
	if err != nil {
		_ = m.conn.Close() // fails only if already closed
		return err
	}

	f.members = append(f.members, m)
	return nil
}

// waitReady waits until the cache includes all acknowledged writes. A cache that follows a lagging
// replica could otherwise contradict the data set.
func (m *member) waitReady(ctx context.Context) error {
	const pollInterval = 5 * time.Millisecond
	for {
		err := m.near.Ready()
		if err == nil {
			_, err = m.near.View(ctx, consent.Consistency{Full: true})
		}
		if err == nil {
			return nil
		}

		code := status.Code(err)
		isRefused := code == codes.PermissionDenied || code == codes.Unauthenticated
		if isRefused || ctxsleep.For(ctx, pollInterval) != nil {
			return fmt.Errorf("cache %d isn't ready: %w", m.number+1, err)
		}
	}
}

// Close stops all caches and closes their connections.
func (f *Fleet) Close() {
	for _, m := range f.members {
		m.near.Close()
		_ = m.conn.Close() // fails only if already closed
	}
}

// Answer is the result of a check.
type Answer struct {
	Allowed bool
	IsHit   bool // the record was cached; valid even if the check failed
}

// Check decides the permission for a subject in one cache, as a sidecar does. It returns
// consent.ErrStale if the cache is older than the staleness bound, or the error of the lookup.
func (f *Fleet) Check(ctx context.Context, number int, subject string) (Answer, error) {
	return f.members[number].check(ctx, subject, consent.Consistency{})
}

func (m *member) check(
	ctx context.Context, subject string, required consent.Consistency,
) (answer Answer, err error) {
	view, err := m.near.View(ctx, required)
	if err != nil {
		return answer, err
	}

	tenant := view.Tenants[m.fleet.o.Tenant]
	if tenant == nil || tenant.Policy == nil {
		return answer, consent.ErrUnknownTenant
	}
	permission := tenant.Policy.Permission(m.fleet.o.Permission)
	if permission == nil {
		return answer, apierrors.UnknownPermission(tenant, m.fleet.o.Permission)
	}

	var record rules.Record
	view, record, answer.IsHit = m.near.Cached(tenant, subject)
	if !answer.IsHit {
		if view, record, err = m.near.Lookup(ctx, tenant, subject); err != nil {
			return answer, err
		}
	}

	// Read the clock last, so that the staleness check accounts for any pause of this goroutine.
	moment, fresh := checkcore.At(view, time.Now())
	if !fresh {
		return answer, cmp.Or(m.near.LostWrites(), consent.ErrStale)
	}
	decision := rules.DecideWithin(permission, record, rules.Question{}, moment.Times)
	answer.Allowed = decision.Allowed
	return answer, nil
}

// ChangeMessages returns the total number of change messages received by the caches.
func (f *Fleet) ChangeMessages() uint64 { return f.changeMessages.Load() }

// Stats describe the state of all caches.
type Stats struct {
	Ready         int    // caches that can answer now
	StreamRetries uint64 // attempts to reopen a change stream
}

// Stats returns aggregate cache statistics. Counters are cumulative.
func (f *Fleet) Stats() (s Stats) {
	for _, m := range f.members {
		s.StreamRetries += max(m.near.Stats().Streams, 1) - 1
		if m.near.Ready() == nil {
			s.Ready++
		}
	}
	return s
}
