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

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/test/watchtest"
	"google.golang.org/grpc"

	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/proto/wire"
	"github.com/google/go-cmp/cmp"
	"github.com/google/uuid"
)

const nearBytes = 16 << 20

// diffAnswers compares all fields, including future ones. The durations and the revision's index
// depend on the moment of the check, so they only have to be set in both answers.
func diffAnswers(want, got Answer) string {
	for _, a := range []*Answer{&want, &got} {
		a.Age = min(a.Age, 1)
		a.CacheFor = min(a.CacheFor, 1)
		a.Revision.Index = min(a.Revision.Index, 1)
	}
	return cmp.Diff(want, got)
}

// TestNearAgreesWithReplica checks that the near cache answers like a replica.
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
		for range 2 { // first requested, then cached
			got, err := near.Check(t.Context(), q)
			if diffAnswers(want, got) != "" || (err == nil) != (wantErr == nil) {
				t.Errorf("%+v: %+v, %v; a replica says %+v, %v", q, got, err, want, wantErr)
			}
			for _, kind := range []error{ErrInvalid, ErrUnknownPermission} {
				if errors.Is(err, kind) != errors.Is(wantErr, kind) {
					t.Errorf("%+v: %v; a replica says %v", q, err, wantErr)
				}
			}
			if err == nil &&
				(got.CacheFor <= 0 || got.CacheFor > 2*time.Second ||
					got.Revision.Epoch != want.Revision.Epoch) {
				t.Errorf("%+v: %+v", q, got)
			}
		}
	}
	awaitNil(t, func() error { // records are added to the cache in the background
		near.Allowed(t.Context(), anna, newsletter)
		if s := near.near.Stats(); s.Hits == 0 || s.Fills == 0 {
			return fmt.Errorf("nothing was answered from memory: %+v", s)
		}
		return nil
	})
	if near.ForTenant("other").Allowed(t.Context(), anna, newsletter) ||
		!near.Allowed(t.Context(), anna, newsletter) {
		t.Error("tenants are mixed up")
	}
	results, err := near.BatchCheck(t.Context(),
		[]Question{
			{Subject: anna, Permission: newsletter}, {Subject: nobody, Permission: newsletter},
		})
	if err != nil || len(results) != 2 || !results[0].Allowed || results[1].Allowed ||
		results[1].Err != nil {
		t.Errorf("%+v, %v", results, err)
	}
	results, err = near.CheckAll(t.Context(), Question{Subject: anna}, newsletter, "no/such")
	if err != nil || !results[0].Allowed || !errors.Is(results[1].Err, ErrUnknownPermission) {
		t.Errorf("%+v, %v", results, err)
	}
	if _, err := near.CheckAll(t.Context(), Question{Subject: anna},
		make([]string, 65)...); !errors.Is(err, ErrInvalid) {
		t.Errorf("65 permissions: %v", err)
	}
}

// TestNearReadsItsWrites checks that a withdrawal takes effect in the writer's own cache at once.
func TestNearReadsItsWrites(t *testing.T) {
	r := newFixture(t, 2)
	c := r.dial(t, WithNearCache(nearBytes))
	if !c.Allowed(t.Context(), anna, newsletter) {
		t.Fatal("denied")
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
		t.Errorf("%+v, %v", answer, err)
	}
	// Questions to a replica require the same state.
	for _, asked := range []consent.Consistency{
		{}, {AtLeast: consent.Revision{Epoch: at.Epoch, Index: 1}},
	} {
		if demand, _ := c.required(asked); !includes(demand.AtLeast, answer.Revision) {
			t.Errorf("a replica is asked for %+v, after an answer from %v", demand, answer.Revision)
		}
	}
}

// TestNearNeverGoesBack checks that alternating answers from the cache and from a replica never go
// back in time.
func TestNearNeverGoesBack(t *testing.T) {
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
			t.Fatalf("turn %d was answered from %+v, after %+v", turn, answer.Revision, newest)
		}
		newest = answer.Revision
	}
	awaitNil(t, func() error { // during the writes, a busy machine may never have a current record
		c.Allowed(t.Context(), anna, newsletter)
		if s := c.near.Stats(); s.Hits == 0 {
			return fmt.Errorf("nothing was answered from memory: %+v", s)
		}
		return nil
	})
}

// TestNearAppliesPolicies checks that a new policy takes effect in the cache.
func TestNearAppliesPolicies(t *testing.T) {
	r := newFixture(t, 1)
	c := r.dial(t, WithNearCache(nearBytes))
	if !c.Allowed(t.Context(), anna, newsletter) {
		t.Fatal("denied")
	}
	put := consent.PolicyPut{
		Tenant: defaultTenant, RequestID: consent.RequestID(uuid.Must(uuid.NewV7())),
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
		t.Errorf("error %v", err)
	}
}

// TestNearOutlivesReplicas checks that the cache answers without a replica until the bound has
// passed, and not after.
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
		t.Errorf("within the bound: %+v, %v", answer, err)
	}
	clock.jump(defaultBound, [2]bool{true, true})
	if _, err := c.Check(t.Context(),
		Question{Subject: anna, Permission: newsletter}); !errors.Is(err, consent.ErrNotReady) {
		t.Errorf("past the bound: %v", err)
	}
	again := r.serve(t, r.servers[0].address)
	defer again.stop(t)
	awaitNil(t, func() error {
		_, err := c.Check(t.Context(), Question{Subject: anna, Permission: newsletter})
		return err
	})
}

// TestMaxStaleness checks that answers above the client's own limit are rejected, from any source.
func TestMaxStaleness(t *testing.T) {
	r := readOnlyFixture(t, 1)
	for name, opts := range map[string][]Option{"stream": nil, "unary": {WithUnaryCalls()}} {
		c := r.dial(t, append(opts, WithMaxStaleness(time.Nanosecond))...)
		q := Question{Subject: anna, Permission: newsletter}
		if answer, err := c.Check(t.Context(), q); !errors.Is(err, consent.ErrStale) ||
			answer.Allowed {
			t.Errorf("%s: %+v, %v", name, answer, err)
		}
		if _, err := c.BatchCheck(t.Context(), []Question{q}); !errors.Is(err, consent.ErrStale) {
			t.Errorf("%s, a batch: %v", name, err)
		}
	}
	c := r.dial(t, WithNearCache(nearBytes), WithMaxStaleness(time.Minute))
	answer, err := c.Check(t.Context(), Question{Subject: anna, Permission: newsletter})
	if err != nil || answer.CacheFor > 2*time.Second {
		t.Errorf("the cluster's bound was raised: %+v, %v", answer, err)
	}
}

// checkerFixture is the near cache of a client for the tenant shop, with a fake replica.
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
		near, err := NewNearCache(NearOptions{Conn: conn, MaxBytes: nearBytes})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(near.Close)
		stream := replica.Next(t)
		stream.Begin(10)
		test(&checkerFixture{
			nearChecker: &nearChecker{
				NearCache: near, tenants: []string{"shop"}, seed: maphash.MakeSeed(),
			},
			t: t, replica: replica, stream: stream,
			client: &Client{shared: &shared{o: options{now: time.Now}}, tenant: "shop"},
		})
	})
}

// check has the near cache answer a valid question.
func (r *checkerFixture) check(ctx context.Context, c *Client, q *Question) (Answer, error) {
	return r.nearChecker.check(ctx, c, q, append([]string{q.Subject}, q.alsoKnownAs()...))
}

// batch has the near cache answer a batch.
func (r *checkerFixture) batch(
	ctx context.Context, c *Client, questions []Question, strictest consent.Consistency,
) ([]Result, bool) {
	ids, _, err := checkBatch(c.tenant, questions)
	if err != nil {
		r.t.Fatal(err)
	}
	return r.nearChecker.batch(ctx, c, questions, ids, strictest)
}

// limited returns a context with a deadline, without which a near cache requests no records.
func limited(t *testing.T) context.Context {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), defaultTimeout)
	t.Cleanup(cancel)
	return ctx
}

// If a policy takes effect while a record is being requested, the answer uses a policy and a record
// of the same revision.
func TestNearRepeatsLookupAfterPolicy(t *testing.T) {
	inBubbleWithReplica(t, func(r *checkerFixture) {
		t := r.t
		r.replica.OnFill = func(
			context.Context, *consentv1.FillRequest,
		) (*consentv1.FillResponse, error) {
			r.stream.Send(watchtest.Changes(11, nil, watchtest.Tenant("shop", 1, 2)))
			return &consentv1.FillResponse{
				Epoch: 7, Position: 11, Bucket: 3, Format: consent.RecordFormat,
			}, nil
		}
		answer, err := r.check(limited(t), r.client,
			&Question{Subject: "anna", Permission: "newsletter"})
		if want := (consent.Revision{Epoch: 7, Index: 11}); err != nil || answer.Revision != want ||
			answer.PolicyVersion != 2 {
			t.Errorf("%+v, %v; want version 2 at %+v", answer, err, want)
		}
	})
}

// Such a policy may also normalize ids differently. Then the received record is another subject's,
// and the lookup is retried with the new id.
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
				Epoch: 7, Position: 11, Bucket: 3, Format: consent.RecordFormat,
			}, nil
		}
		answer, err := r.check(limited(t), r.client,
			&Question{Subject: "Anna@Example.org", Permission: "newsletter"})
		if err != nil || answer.PolicyVersion != 2 {
			t.Errorf("%+v, %v; want version 2", answer, err)
		}
		if want := []string{"anna@example.org", "Anna@Example.org"}; !slices.Equal(asked, want) {
			t.Errorf("asked for the records of %q, want %q", asked, want)
		}
	})
}

// All answers of a batch use the same policy. If it changes in between, a replica answers the
// batch.
func TestNearBatchUsesOnePolicy(t *testing.T) {
	inBubbleWithReplica(t, func(r *checkerFixture) {
		t := r.t
		r.replica.OnFill = func(
			context.Context, *consentv1.FillRequest,
		) (*consentv1.FillResponse, error) {
			return &consentv1.FillResponse{
				Epoch: 7, Position: 10, Bucket: 3, Format: consent.RecordFormat,
			}, nil
		}
		changes := false
		// Called after the first record is read and before the second.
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
			t.Fatalf("%+v, here %t", results, here)
		}
		changes = true
		if results, here := r.batch(t.Context(), r.client, questions, consent.Consistency{}); here {
			t.Errorf("%+v, while another policy took effect", results)
		}
		if results, here := r.batch(
			t.Context(), r.client, questions, consent.Consistency{},
		); !here ||
			results[0].PolicyVersion != 2 {
			t.Errorf("%+v, here %t", results, here)
		}
	})
}

// TestNearBatches checks that the near cache answers a batch only if it holds all of its subjects
// and meets its consistency.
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
			{"of a subject that is held", []Question{held}, consent.Consistency{}, true},
			{"with another subject", []Question{held, other}, consent.Consistency{}, false},
			{"fully consistent", []Question{held}, consent.Consistency{Full: true}, false},
			{
				"of a later revision", []Question{held},
				consent.Consistency{AtLeast: consent.Revision{Epoch: 7, Index: 11}}, false,
			},
		} {
			_, answered := r.batch(r.t.Context(), r.client, tt.questions, tt.consistency)
			if answered != tt.want {
				r.t.Errorf("%s: answered %t", tt.name, answered)
			}
		}
	})
}

func unknownSubject(
	context.Context, *consentv1.FillRequest,
) (*consentv1.FillResponse, error) {
	return &consentv1.FillResponse{
		Epoch: 7, Position: 10, Bucket: 3, Format: consent.RecordFormat,
	}, nil
}

// TestFullyConsistentNeedsAProof checks that a fully consistent question isn't answered from an
// earlier proof.
func TestFullyConsistentNeedsAProof(t *testing.T) {
	inBubbleWithReplica(t, func(r *checkerFixture) {
		r.replica.OnFill = unknownSubject
		q := Question{
			Subject: "anna", Permission: "newsletter", Consistency: consent.Consistency{Full: true},
		}
		answer, err := r.check(contextFor(r.t, 100*time.Millisecond), r.client, &q)
		if !errors.Is(err, consent.ErrStale) {
			r.t.Errorf("%+v, %v, without a new proof", answer, err)
		}
	})
}

// TestReplicasAreAskedForNewestState checks that replicas are asked for the state of the near cache
// or of the last write, whichever is later.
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
				r.t.Errorf("after a write at %v: %v, want %v", tt.written, got.AtLeast, tt.want)
			}
		}
	})
}

// TestNearCacheAfterARestore covers a write of an epoch that is over. The retry still requires the
// state of the near cache, so that the answer doesn't go back.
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
		t.Errorf("%+v, %v; replicas were asked for %q, want %q", answer, err, asked, want)
	}
}

// TestReplicasAnswerForTheNearCache checks that replicas answer while the near cache is behind
// them.
func TestReplicasAnswerForTheNearCache(t *testing.T) {
	c := readOnlyFixture(t, 1).dial(t, WithNearCache(nearBytes))
	for name, ask := range queryKinds {
		c.near.observe(defaultTenant, consent.Revision{Epoch: 99, Index: 1})
		if _, err := ask(t.Context(), c); err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// TestFullyConsistentSeesWritesOfOthers queries a near cache right after another client's write was
// acknowledged, by single checks and batches.
func TestFullyConsistentSeesWritesOfOthers(t *testing.T) {
	r := newFixture(t, 1)
	writer, c := r.dial(t), r.dial(t, WithNearCache(nearBytes))
	if !c.Allowed(t.Context(), anna, newsletter) {
		t.Fatal("denied")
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
			t.Fatalf("turn %d, after a write at %+v: %+v, %v", turn, at, answer, err)
		}
	}
}

// TestNearMissesInBulk checks that overlapping misses are left to replicas, and that the cache
// warms up nevertheless.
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
				// ask starts a check of some people at once, and counts those for replicas.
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
					r.t.Errorf("%d of 20 overlapping first questions go to replicas, want 19", n)
				}
				if n := ask(1, 19); n < 10 || n == 19 {
					r.t.Errorf("%d of 19 overlapping second questions go to replicas, want most", n)
				}
				close(answered)
				synctest.Wait()
				if first, second := ask(100, 1), ask(100, 1); first != 1 || second != 0 {
					r.t.Errorf("%d first and %d second questions go to replicas", first, second)
				}
				ask(1000, 300)
				if n := ask(2000, 20); n != 0 {
					r.t.Errorf("%d questions of a lone caller go to replicas", n)
				}
				fills := r.Stats().Fills
				if n := ask(100, 1); n != 0 || r.Stats().Fills != fills {
					r.t.Error("a loaded record isn't held")
				}
			})
		})
	}
}
