package readindex

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/logs"
	"github.com/consentd/consentd/internal/test/logtest"
)

// indexQuery is a query for a read index that the test answers.
type indexQuery struct {
	at     time.Time
	answer chan error
}

// proofReplica is the replica of a Loop. Its functions may be replaced.
type proofReplica struct {
	clock func() time.Time
	bound time.Duration
	index func(context.Context) (uint64, error)
	wait  func(context.Context) error
}

func (r *proofReplica) Now() time.Time { return r.clock() }

func (r *proofReplica) StalenessBound() time.Duration { return r.bound }

func (r *proofReplica) LostWrites() error { return nil }

func (r *proofReplica) IsMigrating() bool { return false }

func (r *proofReplica) WarnHigherBound() {}

func (r *proofReplica) ProofIndex(ctx context.Context) (uint64, error) { return r.index(ctx) }

func (r *proofReplica) WaitApplied(ctx context.Context, _ uint64) error { return r.wait(ctx) }

func newTestLoop(bound time.Duration) (*Loop, *proofReplica) {
	r := &proofReplica{
		clock: time.Now, bound: bound, wait: func(context.Context) error { return nil },
	}
	return NewLoop(r, slog.New(slog.DiscardHandler)), r
}

// startLoop runs a Loop. The test answers the query of every round.
func startLoop(
	t *testing.T, bound time.Duration,
) (*Loop, *proofReplica, <-chan indexQuery) {
	t.Helper()
	questions := make(chan indexQuery)
	f, replica := newTestLoop(bound)
	replica.index = func(ctx context.Context) (uint64, error) {
		q := indexQuery{time.Now(), make(chan error)}
		select {
		case questions <- q:
			return 1, <-q.answer
		case <-ctx.Done():
			return 0, ctx.Err()
		}
	}
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan struct{})
	go func() { f.Run(ctx); close(ended) }()
	t.Cleanup(func() { f.Close(); cancel(); <-ended })
	return f, replica, questions
}

func TestRequestsJoinOnlyARoundThatHasNotBegun(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, _, rounds := startLoop(t, time.Hour)
		proven := make(chan error, 3)
		prove := func() { proven <- f.WaitForProof(t.Context()) }

		go prove()
		first := <-rounds
		began := time.Now()
		<-time.After(time.Second)
		go prove() // after the first round began
		go prove()
		synctest.Wait()
		first.answer <- nil
		synctest.Wait()
		if len(proven) != 1 {
			t.Fatalf("%d requests were satisfied by the first round, want only the one it was for",
				len(proven))
		}
		if got := f.proof.Load().asOf; !got.Equal(began) {
			t.Errorf("fresh as of %s, want when the round began, %s", got, began)
		}
		second := <-rounds
		second.answer <- nil
		synctest.Wait()
		if len(proven) != 3 {
			t.Errorf("%d requests are satisfied after the second round, want all 3", len(proven))
		}
	})
}

func TestProofsAreRenewed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const bound = 800 * time.Millisecond
		f, _, rounds := startLoop(t, bound)
		if err := f.Ready(); !errors.Is(err, consent.ErrNotReady) {
			t.Errorf("before the first proof: %v", err)
		}
		for range 20 {
			(<-rounds).answer <- nil
			synctest.Wait()
			if err := f.Ready(); err != nil {
				t.Fatal(err)
			}
			if age := time.Since(f.proof.Load().asOf); age > bound/roundsPerBound {
				t.Fatalf("the proof is %s old", age)
			}
		}
		// While no round succeeds, the last proof is valid until the staleness bound and no longer.
		last := f.proof.Load().asOf
		for time.Since(last) < bound {
			if err := f.Ready(); err != nil {
				t.Fatalf("%s after the proof: %v", time.Since(last), err)
			}
			(<-rounds).answer <- errors.New("no majority")
			synctest.Wait()
		}
		if err := f.Ready(); !errors.Is(err, consent.ErrStale) {
			t.Errorf("at the bound: %v", err)
		}
		(<-rounds).answer <- nil
		synctest.Wait()
		if err := f.Ready(); err != nil {
			t.Errorf("after the next proof: %v", err)
		}
	})
}

// A query without a response affects neither the proof before it nor the next one.
func TestLostQueryMakesNothingStale(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, replica := newTestLoop(2 * time.Second)
		var asked atomic.Int64
		replica.index = func(ctx context.Context) (uint64, error) {
			if asked.Add(1)%3 != 0 {
				return 1, nil
			}
			<-ctx.Done()
			return 0, ctx.Err()
		}
		ctx, cancel := context.WithCancel(t.Context())
		ended := make(chan struct{})
		go func() { f.Run(ctx); close(ended) }()
		defer func() { cancel(); <-ended }()

		if err := f.WaitForProof(t.Context()); err != nil {
			t.Fatal(err)
		}
		for began := time.Now(); time.Since(began) < time.Minute; {
			if err := f.Ready(); err != nil {
				t.Fatalf("%s after the first proof: %v", time.Since(began), err)
			}
			<-time.After(10 * time.Millisecond)
		}
		if n := asked.Load(); n < 60 {
			t.Errorf("%d questions in a minute", n)
		}
	})
}

// A round waits for an index that is applied slowly: a new query would only return a later index.
func TestRoundWaitsForSlowApply(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const bound = 2 * time.Second
		f, replica, rounds := startLoop(t, bound)
		replica.wait = func(ctx context.Context) error {
			select {
			case <-time.After(bound / 2):
				return nil
			case <-ctx.Done():
				return ctx.Err()
			}
		}
		(<-rounds).answer <- nil
		<-time.After(bound/2 + time.Millisecond)
		if err := f.Ready(); err != nil {
			t.Error(err)
		}
	})
}

func TestWaitingForARoundEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, _, rounds := startLoop(t, time.Hour)
		noMajority := errors.New("no majority")

		fail := func() error {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			proven := make(chan error)
			go func() { proven <- f.WaitForProof(ctx) }()
			for {
				select {
				case r := <-rounds:
					r.answer <- noMajority
				case err := <-proven:
					return err
				}
			}
		}
		if err := fail(); !errors.Is(err, consent.ErrNotReady) || !errors.Is(err, noMajority) {
			t.Errorf("only failed rounds: %v", err)
		}
		f.publish(Proof{asOf: time.Now()})
		if err := fail(); !errors.Is(err, consent.ErrStale) || !errors.Is(err, noMajority) {
			t.Errorf("only failed rounds after a proof: %v", err)
		}

		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if err := f.WaitForProof(ctx); !errors.Is(err, consent.ErrStale) {
			t.Errorf("at the deadline: %v", err)
		}
		(<-rounds).answer <- nil // the round that it had waited for
		ctx, cancel = context.WithCancel(t.Context())
		cancel()
		if err := f.WaitForProof(ctx); !errors.Is(err, context.Canceled) ||
			errors.Is(err, consent.ErrStale) {
			t.Errorf("after the caller left: %v", err)
		}
		(<-rounds).answer <- nil

		proven := make(chan error)
		go func() { proven <- f.WaitForProof(t.Context()) }()
		running := <-rounds
		f.Close()
		running.answer <- nil
		if err := <-proven; !errors.Is(err, consent.ErrNotReady) {
			t.Errorf("a round after the end: %v", err)
		}
		if f.proof.Load() != nil {
			t.Error("a round that was under way brought the proof back")
		}
		if err := f.WaitForProof(t.Context()); !errors.Is(err, consent.ErrNotReady) {
			t.Errorf("after the end: %v", err)
		}
	})
}

// staleLoggerTest is a Loop with rounds that fail with an error set by the test, and its
// log.
type staleLoggerTest struct {
	*Loop
	replica *proofReplica
	book    logtest.Recorder
	failed  atomic.Pointer[error]
}

func newStaleLoggerTest() *staleLoggerTest {
	s := new(staleLoggerTest)
	s.Loop, s.replica = newTestLoop(time.Second)
	s.log = s.book.Logger()
	s.replica.index = func(context.Context) (uint64, error) { return 1, *s.failed.Load() }
	s.fail(nil)
	return s
}

func (s *staleLoggerTest) fail(err error) { s.failed.Store(&err) }

// logged returns the number of lines of each kind in the log.
func (s *staleLoggerTest) logged() (stale, again int) {
	return len(s.book.Lines("level=WARN msg=\"can't confirm that data is fresh")),
		len(s.book.Lines("level=INFO msg=\"answering checks again\""))
}

func TestStalenessIsLoggedOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newStaleLoggerTest()
		go s.Run(t.Context())
		time.Sleep(time.Minute)
		if stale, again := s.logged(); stale+again != 0 {
			t.Errorf("while all is well: %s", s.book.String())
		}
		s.fail(errors.New("no majority"))
		time.Sleep(time.Minute)
		if stale, again := s.logged(); stale != 1 || again != 0 ||
			!strings.Contains(s.book.Warnings()[0], `error="no majority"`) {
			t.Errorf("after a minute without a proof: %s", s.book.String())
		}
		s.fail(nil)
		time.Sleep(time.Minute)
		if stale, again := s.logged(); stale != 1 || again != 1 {
			t.Errorf("a minute after the next proof: %s", s.book.String())
		}
	})
}

// State changes every other second are logged rarely, and a lasting one is always logged.
func TestFlappingStalenessIsLoggedRarely(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newStaleLoggerTest()
		go s.Run(t.Context())
		for range 10 {
			s.fail(nil)
			time.Sleep(time.Second)
			s.fail(errors.New("no majority"))
			time.Sleep(2 * time.Second)
		}
		if stale, again := s.logged(); stale < 2 || stale > 4 || again > stale {
			t.Errorf("%d and %d lines in half a minute, want about three of each: %s",
				stale, again, s.book.String())
		}
		time.Sleep(logs.ErrorInterval)
		before, _ := s.logged()
		time.Sleep(time.Minute)
		if stale, again := s.logged(); stale != before || again != stale-1 {
			t.Errorf("want one line more about STALE than about answers: %s", s.book.String())
		}
	})
}

// A process that was suspended finds its proof too old without a failed round.
func TestSuspensionIsLogged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newStaleLoggerTest()
		var slept atomic.Int64
		s.replica.clock = func() time.Time { return time.Now().Add(time.Duration(slept.Load())) }
		go s.Run(t.Context())
		time.Sleep(time.Minute)
		synctest.Wait()
		slept.Store(int64(time.Hour))
		time.Sleep(time.Second)
		if stale, again := s.logged(); stale != 1 || again != 1 ||
			!strings.Contains(s.book.Warnings()[0], "suspended") {
			t.Errorf("got %s", s.book.String())
		}
	})
}

func TestBoundOfAProof(t *testing.T) {
	for name, tt := range map[string]struct {
		proof         Proof
		current, want time.Duration
	}{
		"raised":        {Proof{bound: 2}, 3, 3},
		"lowered":       {Proof{bound: 2}, 1, 2},
		"during a loss": {Proof{bound: 2, duringLoss: true}, 2, 0},
		"migrating":     {Proof{bound: 2, migrating: true}, 2, 0},
	} {
		if got := tt.proof.Bound(tt.current); got != tt.want {
			t.Errorf("%s: the bound is %d, want %d", name, got, tt.want)
		}
	}
}
