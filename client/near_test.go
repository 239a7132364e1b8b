package client

import (
	"context"
	"errors"
	"fmt"
	"hash/maphash"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
	"uuid"

	"github.com/consentd/consentd/cache/nearcache"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/test/watchtest"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/proto/wire"
	"github.com/google/go-cmp/cmp"
	"google.golang.org/grpc"
)

const nearBytes = 16 << 20

// diffAnswers compares all fields of two answers, including any added later. The durations and the
// revision index depend on timing, so it only compares whether they are set.
func diffAnswers(want, got Answer) string {
	for _, a := range []*Answer{&want, &got} {
		a.Age = min(a.Age, 1)
		a.CacheFor = min(a.CacheFor, 1)
		a.Revision.Index = min(a.Revision.Index, 1)
	}
	return cmp.Diff(want, got)
}

// TestNearAgreesWithReplica checks that the near cache returns the same results as a replica.
func TestNearAgreesWithReplica(t *testing.T) {
	r := readOnlyFixture(t, 2)
	far, near := r.dial(t), r.dial(t, WithNearCache(nearBytes))
	for _, q := range []Question{
		{Subject: anna, Permission: newsletter}, {Subject: nobody, Permission: newsletter},
		{Subject: strings.ToUpper(anna), Permission: newsletter},
		{Subject: anna, Permission: "newsletter/phone", SubjectType: consent.Business},
		{Subject: anna, Permission: "no/such"},
		{Subject: "", Permission: newsletter},
		{Subject: strings.Repeat("a", 257), Permission: newsletter},
		{Subject: "\xff", Permission: newsletter},
		{Subject: anna, Permission: "crm_storage", SubjectType: 7},
		{Subject: anna, Permission: newsletter, Consistency: consent.Consistency{Full: true}},
	} {
		want, wantErr := far.Check(t.Context(), q)
		for range 2 { // a cache miss, then a hit
			got, err := near.Check(t.Context(), q)
			if diffAnswers(want, got) != "" || (err == nil) != (wantErr == nil) {
				t.Errorf("near cache Check(%+v) = %+v, %v, want the replica's result %+v, %v",
					q, got, err, want, wantErr)
			}
			for _, kind := range []error{ErrInvalid, ErrUnknownPermission} {
				if errors.Is(err, kind) != errors.Is(wantErr, kind) {
					t.Errorf("near cache Check(%+v) error = %v, want the replica's error %v",
						q, err, wantErr)
				}
			}
			if err == nil &&
				(got.CacheFor <= 0 || got.CacheFor > fixtureBound ||
					got.Revision.Epoch != want.Revision.Epoch) {
				t.Errorf("near cache Check(%+v) = %+v, want CacheFor in (0, 1m] and the "+
					"replica's epoch", q, got)
			}
		}
	}
	awaitNil(t, func() error { // records are added to the cache in the background
		near.Allowed(t.Context(), anna, newsletter)
		if s := near.near.Stats(); s.Hits == 0 || s.Fills == 0 {
			return fmt.Errorf("Stats() = %+v, want nonzero hits and fills", s)
		}
		return nil
	})
	if near.ForTenant("other").Allowed(t.Context(), anna, newsletter) ||
		!near.Allowed(t.Context(), anna, newsletter) {
		t.Error("near cache does not isolate tenants: want anna allowed only in the default tenant")
	}
	results, err := near.BatchCheck(t.Context(),
		[]Question{
			{Subject: anna, Permission: newsletter}, {Subject: nobody, Permission: newsletter},
		})
	if err != nil || len(results) != 2 || !results[0].Allowed || results[1].Allowed ||
		results[1].Err != nil {
		t.Errorf("BatchCheck() = %+v, %v, want ALLOW, DENY", results, err)
	}
	results, err = near.CheckAll(t.Context(), Question{Subject: anna}, newsletter, "no/such")
	if err != nil || !results[0].Allowed || !errors.Is(results[1].Err, ErrUnknownPermission) {
		t.Errorf("CheckAll() = %+v, %v, want ALLOW, ErrUnknownPermission", results, err)
	}
	if _, err := near.CheckAll(t.Context(), Question{Subject: anna},
		make([]string, 65)...); !errors.Is(err, ErrInvalid) {
		t.Errorf("CheckAll(65 permissions) = %v, want ErrInvalid", err)
	}
}

// TestNearReadsItsWrites checks that a withdrawal takes effect in the writer's own cache at once.
func TestNearReadsItsWrites(t *testing.T) {
	r := newFixture(t, 2)
	c := r.dial(t, WithNearCache(nearBytes))
	if !c.Allowed(t.Context(), anna, newsletter) {
		t.Fatal("Allowed() before the withdrawal = false, want true")
	}
	written, err := c.Write(t.Context(), withdrawal(anna))
	if err != nil {
		t.Fatal(err)
	}
	at, err := consent.ParseRevision(written.GetRevision())
	if err != nil {
		t.Fatal(err)
	}
	answer, err := c.Check(t.Context(), Question{Subject: anna, Permission: newsletter})
	if err != nil || answer.Allowed || answer.Reason != consent.ReasonWithdrawn ||
		!includes(answer.Revision, at) {
		t.Errorf("Check() after a withdrawal = %+v, %v, want WITHDRAWN at revision %v or later",
			answer, err, at)
	}
	// Requests to a replica must require at least the same revision.
	for _, asked := range []consent.Consistency{
		{}, {AtLeast: consent.Revision{Epoch: at.Epoch, Index: 1}},
	} {
		if demand, _ := c.required(asked); !includes(demand.AtLeast, answer.Revision) {
			t.Errorf("required() = %+v, want at least revision %v", demand, answer.Revision)
		}
	}
}

// TestNearReadsAreMonotonic checks that reads are monotonic when they alternate between the cache
// and a replica.
func TestNearReadsAreMonotonic(t *testing.T) {
	r := newFixture(t, 2)
	writer, c := r.dial(t), r.dial(t, WithNearCache(nearBytes))
	done := make(chan struct{})
	go func() {
		defer close(done)
		for range 100 {
			if _, err := writer.Write(t.Context(), withdrawal(anna)); err != nil {
				t.Error(err)
				return
			}
		}
	}()
	var newest consent.Revision
	for turn, running := 0, true; running; turn++ {
		select {
		case <-done:
			running = false
		default:
		}
		answer, err := c.Check(t.Context(), Question{Subject: anna, Permission: newsletter})
		if turn%2 == 1 { // one of the subjects isn't cached
			var results []Result
			results, err = c.BatchCheck(t.Context(), []Question{
				{Subject: anna, Permission: newsletter},
				{Subject: fmt.Sprint(turn), Permission: newsletter},
			})
			if err == nil {
				answer = results[0].Answer
			}
		}
		if err != nil {
			t.Fatal(err)
		}
		if !includes(answer.Revision, newest) {
			t.Fatalf("iteration %d: got revision %+v, want at least %+v",
				turn, answer.Revision, newest)
		}
		newest = answer.Revision
	}
	awaitNil(t, func() error { // a busy machine may get no hits during the writes
		c.Allowed(t.Context(), anna, newsletter)
		if s := c.near.Stats(); s.Hits == 0 {
			return fmt.Errorf("Stats() = %+v, want at least one hit", s)
		}
		return nil
	})
}

// TestNearAppliesPolicies checks that a new policy takes effect in the cache.
func TestNearAppliesPolicies(t *testing.T) {
	r := newFixture(t, 1)
	c := r.dial(t, WithNearCache(nearBytes))
	if !c.Allowed(t.Context(), anna, newsletter) {
		t.Fatal("Allowed() before the policy change = false, want true")
	}
	put := backend.PolicyPut{
		Tenant: defaultTenant, RequestID: backend.RequestID(uuid.NewV7()),
		Document: []byte("purposes:\n  other:\n    bases: [consent]\n"),
	}
	version, _, err := r.node.PutPolicy(t.Context(), put)
	if err != nil {
		t.Fatal(err)
	}
	q := Question{
		Subject: anna, Permission: newsletter,
		Consistency: consent.Consistency{AtLeast: version.Revision},
	}
	if _, err := c.Check(t.Context(), q); !errors.Is(err, ErrUnknownPermission) {
		t.Errorf("Check(removed permission) = %v, want ErrUnknownPermission", err)
	}
}

// TestNearOutlivesReplicas checks that the cache keeps serving checks without a replica, but only
// until the staleness bound expires.
func TestNearOutlivesReplicas(t *testing.T) {
	var clock jumpingClock
	r := readOnlyFixture(t, 1)
	c := r.dial(t, WithNearCache(nearBytes), withClock(&clock))
	awaitNil(t, func() error {
		if !c.Allowed(t.Context(), anna, newsletter) || c.near.Stats().Hits == 0 {
			return errors.New("not answered from the cache yet")
		}
		return nil
	})
	r.servers[0].kill()
	if answer, err := c.Check(t.Context(),
		Question{Subject: anna, Permission: newsletter}); err != nil {
		t.Errorf("Check() within the staleness bound = %+v, %v, want no error", answer, err)
	}
	clock.jump(fixtureBound, [2]bool{true, true})
	if _, err := c.Check(t.Context(),
		Question{Subject: anna, Permission: newsletter}); !errors.Is(err, consent.ErrNotReady) {
		t.Errorf("Check() past the staleness bound = %v, want ErrNotReady", err)
	}
	again := r.serve(t, r.servers[0].address)
	defer again.stop(t)
	awaitNil(t, func() error {
		_, err := c.Check(t.Context(), Question{Subject: anna, Permission: newsletter})
		return err
	})
}

// TestMaxStaleness checks that responses older than the client's WithMaxStaleness limit are
// rejected, regardless of their source.
func TestMaxStaleness(t *testing.T) {
	r := readOnlyFixture(t, 1)
	for name, opts := range map[string][]Option{"stream": nil, "unary": {WithUnaryCalls()}} {
		c := r.dial(t, append(opts, WithMaxStaleness(time.Nanosecond))...)
		q := Question{Subject: anna, Permission: newsletter}
		if answer, err := c.Check(t.Context(), q); !errors.Is(err, consent.ErrStale) ||
			answer.Allowed {
			t.Errorf("%s: Check() = %+v, %v, want ErrStale", name, answer, err)
		}
		if _, err := c.BatchCheck(t.Context(), []Question{q}); !errors.Is(err, consent.ErrStale) {
			t.Errorf("%s: BatchCheck() = %v, want ErrStale", name, err)
		}
	}
	c := r.dial(t, WithNearCache(nearBytes), WithMaxStaleness(time.Hour))
	answer, err := c.Check(t.Context(), Question{Subject: anna, Permission: newsletter})
	if err != nil || answer.CacheFor > fixtureBound {
		t.Errorf("Check() with WithMaxStaleness(1h) = %+v, %v, want CacheFor capped at the "+
			"cluster's bound", answer, err)
	}
}

// checkerFixture is a client's near cache for tenant "shop", backed by a fake replica.
type checkerFixture struct {
	*nearChecker
	t       *testing.T
	client  *Client
	replica *watchtest.Replica
	stream  *watchtest.Stream
}

// inBubbleWithReplica runs a test with a checkerFixture at position 10 of epoch 7, in a synctest
// bubble.
func inBubbleWithReplica(t *testing.T, test func(*checkerFixture)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		replica, conn := watchtest.NewReplica(t)
		near, err := NewNearCache(nearcache.Options{Conn: conn, MaxBytes: nearBytes})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(near.Close)
		stream := replica.Next(t)
		stream.Begin(10)
		test(&checkerFixture{
			nearChecker: &nearChecker{
				Cache: near, tenants: []string{"shop"}, seed: maphash.MakeSeed(),
			},
			t: t, replica: replica, stream: stream,
			client: &Client{
				shared: &shared{o: options{now: time.Now, timeout: defaultTimeout}}, tenant: "shop",
			},
		})
	})
}

// check runs a check against the near cache. The request must be valid.
func (r *checkerFixture) check(ctx context.Context, c *Client, q *Question) (Answer, error) {
	return r.nearChecker.check(ctx, c, q, append([]string{q.Subject}, q.alsoKnownAs()...))
}

// batch runs a batch check against the near cache.
func (r *checkerFixture) batch(
	ctx context.Context, c *Client, questions []Question, strictest consent.Consistency,
) ([]Result, bool) {
	ids, _, err := checkBatch(c.tenant, questions)
	if err != nil {
		r.t.Fatal(err)
	}
	return r.nearChecker.batch(ctx, c, questions, ids, strictest)
}

// limited returns a context with a deadline. The near cache fetches records only if a deadline is
// set.
func limited(t *testing.T) context.Context {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), defaultTimeout)
	t.Cleanup(cancel)
	return ctx
}

// If the policy changes while a record is being fetched, the decision must use a policy and a
// record from the same revision.
func TestNearRepeatsLookupAfterPolicy(t *testing.T) {
	inBubbleWithReplica(t, func(r *checkerFixture) {
		t := r.t
		r.replica.OnFill = func(
			context.Context, *consentv1.FillRequest,
		) (*consentv1.FillResponse, error) {
			r.stream.Send(watchtest.Changes(11, nil, watchtest.Tenant("shop", 1, 2)))
			return &consentv1.FillResponse{
				Epoch: 7, Position: 11, Bucket: 3, Format: rules.RecordFormat,
			}, nil
		}
		answer, err := r.check(limited(t), r.client,
			&Question{Subject: "anna", Permission: "newsletter"})
		if want := (consent.Revision{Epoch: 7, Index: 11}); err != nil || answer.Revision != want ||
			answer.PolicyVersion != 2 {
			t.Errorf("check() = %+v, %v, want policy version 2 at revision %+v", answer, err, want)
		}
	})
}

// A policy change during a fetch may also change id normalization. The fetched record then belongs
// to a different subject, so the lookup is retried with the new id.
func TestNearRepeatsNormalization(t *testing.T) {
	inBubbleWithReplica(t, func(r *checkerFixture) {
		t := r.t
		keeps := watchtest.Tenant("shop", 1, 2)
		keeps.PolicyDocument = append([]byte("keep_case: true\n"), keeps.GetPolicyDocument()...)
		var asked []string
		r.replica.OnFill = func(
			_ context.Context, q *consentv1.FillRequest,
		) (*consentv1.FillResponse, error) {
			if asked = append(asked, q.GetSubject()); len(asked) == 1 {
				r.stream.Send(watchtest.Changes(11, nil, keeps))
			}
			return &consentv1.FillResponse{
				Epoch: 7, Position: 11, Bucket: 3, Format: rules.RecordFormat,
			}, nil
		}
		answer, err := r.check(limited(t), r.client,
			&Question{Subject: "Anna@Example.org", Permission: "newsletter"})
		if err != nil || answer.PolicyVersion != 2 {
			t.Errorf("check() = %+v, %v, want policy version 2", answer, err)
		}
		if want := []string{"anna@example.org", "Anna@Example.org"}; !slices.Equal(asked, want) {
			t.Errorf("fetched subjects = %q, want %q", asked, want)
		}
	})
}

// All results in a batch use the same policy. If the policy changes mid-batch, the client falls
// back to a replica.
func TestNearBatchUsesOnePolicy(t *testing.T) {
	inBubbleWithReplica(t, func(r *checkerFixture) {
		t := r.t
		r.replica.OnFill = func(
			context.Context, *consentv1.FillRequest,
		) (*consentv1.FillResponse, error) {
			return &consentv1.FillResponse{
				Epoch: 7, Position: 10, Bucket: 3, Format: rules.RecordFormat,
			}, nil
		}
		changes := false
		// This hook runs between the reads of the first and second records.
		r.client.o.now = func() time.Time {
			if changes {
				changes = false
				r.stream.Send(watchtest.Changes(11, nil, watchtest.Tenant("shop", 1, 2)))
				synctest.Wait()
			}
			return time.Now()
		}
		one := Question{Subject: "anna", Permission: "newsletter"}
		questions := []Question{one, one}
		if _, err := r.check(limited(t), r.client, &questions[0]); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		if results, here := r.batch(
			t.Context(), r.client, questions, consent.Consistency{},
		); !here ||
			results[0].PolicyVersion != 1 {
			t.Fatalf("batch() = %+v, %t, want a cache hit with policy version 1", results, here)
		}
		changes = true
		if results, here := r.batch(t.Context(), r.client, questions, consent.Consistency{}); here {
			t.Errorf("batch() during a policy change = %+v, true, want a fallback to a replica",
				results)
		}
		if results, here := r.batch(
			t.Context(), r.client, questions, consent.Consistency{},
		); !here ||
			results[0].PolicyVersion != 2 {
			t.Errorf("batch() = %+v, %t, want a cache hit with policy version 2", results, here)
		}
	})
}

// TestNearBatches checks that the near cache serves a batch only if all subjects are cached and the
// cache satisfies the requested consistency.
func TestNearBatches(t *testing.T) {
	inBubbleWithReplica(t, func(r *checkerFixture) {
		r.replica.OnFill = unknownSubject
		held := Question{Subject: "anna", Permission: "newsletter"}
		other := Question{Subject: "bert", Permission: "newsletter"}
		if _, err := r.check(limited(r.t), r.client, &held); err != nil {
			r.t.Fatal(err)
		}
		synctest.Wait()
		for _, tt := range []struct {
			name        string
			questions   []Question
			consistency consent.Consistency
			want        bool
		}{
			{"cached subject", []Question{held}, consent.Consistency{}, true},
			{"with another subject", []Question{held, other}, consent.Consistency{}, false},
			{"fully consistent", []Question{held}, consent.Consistency{Full: true}, false},
			{
				"of a later revision", []Question{held},
				consent.Consistency{AtLeast: consent.Revision{Epoch: 7, Index: 11}}, false,
			},
		} {
			_, answered := r.batch(r.t.Context(), r.client, tt.questions, tt.consistency)
			if answered != tt.want {
				r.t.Errorf("%s: batch() served from cache = %t, want %t",
					tt.name, answered, tt.want)
			}
		}
	})
}

func unknownSubject(
	context.Context, *consentv1.FillRequest,
) (*consentv1.FillResponse, error) {
	return &consentv1.FillResponse{
		Epoch: 7, Position: 10, Bucket: 3, Format: rules.RecordFormat,
	}, nil
}

// TestFullyConsistentNeedsAProof checks that a fully consistent check doesn't reuse an earlier
// freshness proof.
func TestFullyConsistentNeedsAProof(t *testing.T) {
	inBubbleWithReplica(t, func(r *checkerFixture) {
		r.replica.OnFill = unknownSubject
		q := Question{
			Subject: "anna", Permission: "newsletter", Consistency: consent.Consistency{Full: true},
		}
		answer, err := r.check(contextFor(r.t, 100*time.Millisecond), r.client, &q)
		if !errors.Is(err, consent.ErrStale) {
			r.t.Errorf("check(Full) without a new freshness proof = %+v, %v, want ErrStale",
				answer, err)
		}
	})
}

// TestReplicasAreAskedForNewestState checks that requests to replicas require the near cache's
// revision or the last write's revision, whichever is later.
func TestReplicasAreAskedForNewestState(t *testing.T) {
	at := func(epoch, index uint64) consent.Revision {
		return consent.Revision{Epoch: epoch, Index: index}
	}
	inBubbleWithReplica(t, func(r *checkerFixture) {
		for _, tt := range []struct{ written, want consent.Revision }{
			{consent.Revision{}, at(7, 10)}, {at(7, 3), at(7, 10)}, {at(7, 12), at(7, 12)},
			{at(9, 5), at(9, 5)},
		} {
			c := &Client{shared: &shared{near: r.nearChecker}, tenant: "shop"}
			c.session.update(tt.written, 0)
			if got, own := c.required(consent.Consistency{}); got.AtLeast != tt.want || !own {
				r.t.Errorf("required() after a write at %v = %v, %t, want %v, true",
					tt.written, got.AtLeast, own, tt.want)
			}
		}
	})
}

// TestNearCacheAfterARestore covers a session token from an obsolete epoch. The retry must still
// require the near cache's revision, so that reads stay monotonic.
func TestNearCacheAfterARestore(t *testing.T) {
	r := readOnlyFixture(t, 1)
	var asked []string
	record := func(ctx context.Context, method string, request, reply any, conn *grpc.ClientConn,
		next grpc.UnaryInvoker, o ...grpc.CallOption) error {
		if q, ok := request.(*wire.Question); ok {
			asked = append(asked, q.Consistency.GetAtLeast())
		}
		return next(ctx, method, request, reply, conn, o...)
	}
	c := r.dial(t, WithNearCache(nearBytes), WithUnaryCalls(),
		WithDialOptions(grpc.WithChainUnaryInterceptor(record)))
	ended := consent.Revision{Epoch: 99, Index: 7}
	c.session.update(ended, 0)
	answer, err := c.Check(t.Context(), Question{Subject: anna, Permission: newsletter})
	reached, _ := c.near.Reached()
	if want := []string{ended.String(), reached.String()}; err != nil || !answer.Allowed ||
		!slices.Equal(asked, want) {
		t.Errorf("Check() = %+v, %v with required revisions %q, want ALLOW with %q",
			answer, err, asked, want)
	}
}

// TestReplicasAnswerForTheNearCache checks that requests fall back to the replicas while the near
// cache lags behind them.
func TestReplicasAnswerForTheNearCache(t *testing.T) {
	c := readOnlyFixture(t, 1).dial(t, WithNearCache(nearBytes))
	for name, ask := range queryKinds {
		c.near.observe(defaultTenant, consent.Revision{Epoch: 99, Index: 1})
		if _, err := ask(t.Context(), c); err != nil {
			t.Errorf("%s call with a lagging near cache = %v, want nil", name, err)
		}
	}
}

// TestFullyConsistentSeesWritesOfOthers checks that a fully consistent Check or BatchCheck through
// a near cache sees another client's acknowledged write.
func TestFullyConsistentSeesWritesOfOthers(t *testing.T) {
	r := newFixture(t, 1)
	writer, c := r.dial(t), r.dial(t, WithNearCache(nearBytes))
	if !c.Allowed(t.Context(), anna, newsletter) {
		t.Fatal("Allowed() before the withdrawal = false, want true")
	}
	q := Question{
		Subject: anna, Permission: newsletter, Consistency: consent.Consistency{Full: true},
	}
	for turn := range 20 {
		written, err := writer.Write(t.Context(), withdrawal(anna))
		if err != nil {
			t.Fatal(err)
		}
		at, err := consent.ParseRevision(written.GetRevision())
		if err != nil {
			t.Fatal(err)
		}
		answer, err := c.Check(t.Context(), q)
		if turn%2 == 1 {
			var results []Result
			if results, err = c.BatchCheck(t.Context(), []Question{q}); err == nil {
				answer, err = results[0].Answer, results[0].Err
			}
		}
		if err != nil || answer.Allowed || !includes(answer.Revision, at) {
			t.Fatalf("iteration %d: check after a withdrawal at %+v = %+v, %v, want DENY at that "+
				"revision or later", turn, at, answer, err)
		}
	}
}

// TestNearMissesInBulk checks that concurrent cache misses are forwarded to replicas, and that the
// cache still warms up.
func TestNearMissesInBulk(t *testing.T) {
	for name, others := range map[string]*IDs{"one id": nil, "aliases": NewIDs("cookie")} {
		t.Run(name, func(t *testing.T) {
			inBubbleWithReplica(t, func(r *checkerFixture) {
				answered := make(chan struct{})
				r.replica.OnFill = func(
					ctx context.Context, q *consentv1.FillRequest,
				) (*consentv1.FillResponse, error) {
					<-answered
					return unknownSubject(ctx, q)
				}
				var remote atomic.Int64
				// ask starts concurrent checks for a range of subjects, and returns how many fall
				// back to a replica.
				ask := func(first, people int) int {
					remote.Store(0)
					for i := range people {
						q := Question{
							Subject: fmt.Sprint("id", first+i), Permission: "newsletter",
							AlsoKnownAs: others,
						}
						go func() {
							if _, err := r.check(limited(r.t), r.client, &q); isLocalError(err) {
								remote.Add(1)
							} else if err != nil {
								r.t.Error(err)
							}
						}()
						synctest.Wait()
					}
					return int(remote.Load())
				}
				if n := ask(0, 20); n != 19 {
					r.t.Errorf("%d of 20 concurrent first-time checks fell back to a replica, "+
						"want 19", n)
				}
				if n := ask(1, 19); n < 10 || n == 19 {
					r.t.Errorf("%d of 19 concurrent repeated checks fell back to a replica, want "+
						"10 to 18", n)
				}
				close(answered)
				synctest.Wait()
				if first, second := ask(100, 1), ask(100, 1); first != 1 || second != 0 {
					r.t.Errorf("replica fallbacks for a subject's first and second check = %d, "+
						"%d, want 1, 0", first, second)
				}
				ask(1000, 300)
				if n := ask(2000, 20); n != 0 {
					r.t.Errorf("%d sequential checks fell back to a replica, want 0", n)
				}
				fills := r.Stats().Fills
				if n := ask(100, 1); n != 0 || r.Stats().Fills != fills {
					r.t.Error("check of a previously fetched subject missed the cache, want a hit")
				}
			})
		})
	}
}
