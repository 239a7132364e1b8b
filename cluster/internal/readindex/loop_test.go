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
	"github.com/consentd/consentd/internal/lib/logs"
	"github.com/consentd/consentd/internal/test/logtest"
)

// indexQuery is a pending ReadIndex query. The test supplies its result.
type indexQuery struct {
	at     time.Time
	answer chan error
}

// proofReplica is a fake replica for a Loop. Tests can override its function fields.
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

// startLoop runs a Loop and returns a channel of its queries, one per round, for the test to
// answer.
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
		go prove() // arrives after the first round started
		go prove()
		synctest.Wait()
		first.answer <- nil
		synctest.Wait()
		if len(proven) != 1 {
			t.Fatalf("%d WaitForProof() calls returned after the first round, want 1", len(proven))
		}
		if got := f.proof.Load().asOf; !got.Equal(began) {
			t.Errorf("proof.asOf = %s, want %s (the start of the round)", got, began)
		}
		second := <-rounds
		second.answer <- nil
		synctest.Wait()
		if len(proven) != 3 {
			t.Errorf("%d WaitForProof() calls returned after the second round, want 3", len(proven))
		}
	})
}

func TestProofsAreRenewed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const bound = 800 * time.Millisecond
		f, _, rounds := startLoop(t, bound)
		if err := f.Ready(); !errors.Is(err, consent.ErrNotReady) {
			t.Errorf("Ready() before the first proof = %v, want ErrNotReady", err)
		}
		for range 20 {
			(<-rounds).answer <- nil
			synctest.Wait()
			if err := f.Ready(); err != nil {
				t.Fatal(err)
			}
			if age := time.Since(f.proof.Load().asOf); age > bound/roundsPerBound {
				t.Fatalf("proof age = %s, want at most %s", age, bound/roundsPerBound)
			}
		}
		// If every round fails, the last freshness proof expires exactly at the staleness bound.
		last := f.proof.Load().asOf
		for time.Since(last) < bound {
			if err := f.Ready(); err != nil {
				t.Fatalf("Ready() %s after the last proof = %v, want nil", time.Since(last), err)
			}
			(<-rounds).answer <- errors.New("no majority")
			synctest.Wait()
		}
		if err := f.Ready(); !errors.Is(err, consent.ErrStale) {
			t.Errorf("Ready() at the staleness bound = %v, want ErrStale", err)
		}
		(<-rounds).answer <- nil
		synctest.Wait()
		if err := f.Ready(); err != nil {
			t.Errorf("Ready() after a successful round = %v, want nil", err)
		}
	})
}

// A lost ReadIndex query affects neither the current freshness proof nor the next one.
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
				t.Fatalf("Ready() %s after the first proof = %v, want nil", time.Since(began), err)
			}
			<-time.After(10 * time.Millisecond)
		}
		if n := asked.Load(); n < 60 {
			t.Errorf("got %d queries in a minute, want at least 60", n)
		}
	})
}

// A round keeps waiting when the read index is slow to apply, because a retry would only return a
// later index.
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
			t.Errorf("WaitForProof() with all rounds failing = %v, want ErrNotReady wrapping "+
				"the cause", err)
		}
		f.publish(Proof{asOf: time.Now()})
		if err := fail(); !errors.Is(err, consent.ErrStale) || !errors.Is(err, noMajority) {
			t.Errorf("WaitForProof() failing after an earlier proof = %v, want ErrStale wrapping "+
				"the cause", err)
		}

		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if err := f.WaitForProof(ctx); !errors.Is(err, consent.ErrStale) {
			t.Errorf("WaitForProof() at the deadline = %v, want ErrStale", err)
		}
		(<-rounds).answer <- nil // Complete the abandoned round.
		ctx, cancel = context.WithCancel(t.Context())
		cancel()
		if err := f.WaitForProof(ctx); !errors.Is(err, context.Canceled) ||
			errors.Is(err, consent.ErrStale) {
			t.Errorf("WaitForProof(canceled context) = %v, want context.Canceled and not ErrStale",
				err)
		}
		(<-rounds).answer <- nil

		proven := make(chan error)
		go func() { proven <- f.WaitForProof(t.Context()) }()
		running := <-rounds
		f.Close()
		running.answer <- nil
		if err := <-proven; !errors.Is(err, consent.ErrNotReady) {
			t.Errorf("WaitForProof() interrupted by Close = %v, want ErrNotReady", err)
		}
		if f.proof.Load() != nil {
			t.Error("in-flight round published a proof after Close, want none")
		}
		if err := f.WaitForProof(t.Context()); !errors.Is(err, consent.ErrNotReady) {
			t.Errorf("WaitForProof() after Close = %v, want ErrNotReady", err)
		}
	})
}

// staleLoggerTest is a Loop that records its log output and lets the test inject query errors.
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

// logged returns the number of staleness warnings and recovery messages in the log.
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
			t.Errorf("log while healthy = %q, want no staleness or recovery messages",
				s.book.String())
		}
		s.fail(errors.New("no majority"))
		time.Sleep(time.Minute)
		if stale, again := s.logged(); stale != 1 || again != 0 ||
			!strings.Contains(s.book.Warnings()[0], `error="no majority"`) {
			t.Errorf("log after a minute of failures = %q, want one staleness warning with "+
				"the cause", s.book.String())
		}
		s.fail(nil)
		time.Sleep(time.Minute)
		if stale, again := s.logged(); stale != 1 || again != 1 {
			t.Errorf("log after recovery = %q, want one staleness warning and one recovery message",
				s.book.String())
		}
	})
}

// Log messages are rate-limited while the state is flapping, but a lasting state change is always
// logged.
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
			t.Errorf("got %d staleness warnings and %d recovery messages in 30s, want about 3 of "+
				"each:\n%s", stale, again, s.book.String())
		}
		time.Sleep(logs.ErrorInterval)
		before, _ := s.logged()
		time.Sleep(time.Minute)
		if stale, again := s.logged(); stale != before || again != stale-1 {
			t.Errorf("log = %q, want it to end with a single staleness warning", s.book.String())
		}
	})
}

// After the process is suspended, its freshness proof is stale even though no round has failed.
func TestSuspensionIsLogged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newStaleLoggerTest()
		var slept atomic.Int64
		s.replica.clock = func() time.Time { return time.Now().Add(time.Duration(slept.Load())) }
		go s.Run(t.Context())
		synctest.Sleep(time.Minute)
		slept.Store(int64(time.Hour))
		time.Sleep(time.Second)
		if stale, again := s.logged(); stale != 1 || again != 1 ||
			!strings.Contains(s.book.Warnings()[0], "suspended") {
			t.Errorf("log = %q, want one warning about the suspension and one recovery message",
				s.book.String())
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
			t.Errorf("%s: Bound() = %d, want %d", name, got, tt.want)
		}
	}
}
