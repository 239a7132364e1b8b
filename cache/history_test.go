package cache

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/policy"
	"github.com/consentd/consentd/internal/test/testcrash"
	"github.com/consentd/consentd/internal/test/testhistory"
)

// historyReplica is a fake replica that serves records from a random history.
type historyReplica struct {
	mu      sync.Mutex
	history *testhistory.History
	random  *rand.Rand    // picks the state that a fill reads
	lookups chan struct{} // receives one value per lookup
}

const (
	historySubjects = 400
	historyBuckets  = 16
	// The cache holds about half of the subjects.
	historyBytes = 2 << 20
	historyWords = 600 // words per record
	// lookupsPerChange is the number of lookups between published updates.
	lookupsPerChange = 40
)

func historySubject(i int) string { return fmt.Sprint("subject-", i) }

func (r *historyReplica) fill(_ context.Context, w FillRequest) (FillResult, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	newest := r.history.Newest()
	if newest.At.Epoch != w.AtLeast.Epoch {
		return FillResult{Revision: newest.At}, nil
	}
	// The replica may be at any revision between the requested one and the latest.
	i, _ := r.history.Find(w.AtLeast)
	state := &r.history.States[i+r.random.IntN(len(r.history.States)-i)]
	var subject int
	_, _ = fmt.Sscanf(w.Subject, "subject-%d", &subject)
	record := make(rules.Record, historyWords)
	copy(record, state.Record(subject))
	return FillResult{state.At, uint32(subject % historyBuckets), record}, nil
}

// Every lookup returns the correct record for its revision, despite concurrent changes, resets and
// evictions.
func TestAnswersAreExactInRandomHistories(t *testing.T) {
	t.Run("default", func(t *testing.T) { testHistory(t, false) })
	t.Run("eager L1 promotion", func(t *testing.T) { testHistory(t, true) })
}

func testHistory(t *testing.T, eager bool) {
	t.Helper()
	seed := testcrash.Seed(t)
	r := &historyReplica{
		history: testhistory.New(consent.Revision{Epoch: 1, Index: 1}, historySubjects),
		random:  rand.New(rand.NewPCG(seed, 1)),
		lookups: make(chan struct{}, lookupsPerChange),
	}
	c := open(t, Options{Fill: r.fill, MaxBytes: historyBytes})
	c.l1.eager = eager
	reset(c, r.history.Newest())
	done := make(chan struct{})
	var readers sync.WaitGroup
	for reader := range uint64(4) {
		random := rand.New(rand.NewPCG(seed, 2+reader))
		readers.Go(func() {
			for {
				r.verifyLookup(t, c, random)
				select {
				case <-done:
					return
				case r.lookups <- struct{}{}:
				}
			}
		})
	}
	random := rand.New(rand.NewPCG(seed, 0))
	for range 200 {
		r.publish(c, random)
	}
	close(done)
	readers.Wait()
	s := c.Stats()
	t.Logf("cache stats: %+v", s)
	if s.Hits == 0 || s.Fills == 0 || s.Evictions == 0 {
		t.Errorf("Stats() = %+v, want nonzero hits, fills and evictions", s)
	}
}

func reset(c *Cache, s *testhistory.State) {
	c.Reset(s.At, tenants(s.Tenant()))
	c.Prove(time.Now(), time.Hour)
}

// publish adds a few states and publishes them as changes, or as a reset after a gap or a restore.
func (r *historyReplica) publish(c *Cache, random *rand.Rand) {
	var buckets []uint32
	r.mu.Lock()
	before := *r.history.Newest()
	for range 1 + random.IntN(5) {
		for _, subject := range r.history.AddRandom(random).Changed {
			buckets = append(buckets, uint32(subject%historyBuckets))
		}
	}
	newest := *r.history.Newest()
	r.mu.Unlock()
	switch {
	case newest.At.Epoch != before.At.Epoch, random.IntN(50) == 0:
		reset(c, &newest)
	case newest.Policy != before.Policy:
		c.Advance(newest.At.Index, buckets, []*policy.Tenant{newest.Tenant()})
	default:
		c.Advance(newest.At.Index, buckets, nil)
	}
	for range lookupsPerChange {
		<-r.lookups
	}
}

func (r *historyReplica) verifyLookup(t *testing.T, c *Cache, random *rand.Rand) {
	t.Helper()
	v := c.View()
	if v.Head == nil {
		return // the new epoch has no freshness proof yet
	}
	subject := int(random.ExpFloat64()*100) % historySubjects
	v, record, err := c.Get(t.Context(), v.Tenants["shop"], historySubject(subject))
	if err != nil {
		if !errors.Is(err, consent.ErrNotReady) {
			t.Errorf("Get(subject %d) = %v, want nil or ErrNotReady", subject, err)
		}
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	err = errors.Join(r.history.JudgeView(v),
		r.history.JudgeRecord(v.Revision, v.Revision, subject, record))
	if err != nil {
		t.Error(err)
	}
}
