package chaos

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"time"
	"uuid"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/lib/ctxsleep"
)

// ErrNotDone means that a write was definitely not applied. Any other error leaves the outcome
// unknown.
var ErrNotDone = errors.New("not done")

// Write is a request to write one event.
type Write struct {
	Kind      Kind
	Subject   string
	Reference string // the reference in the event's evidence
	RequestID backend.RequestID
}

// Question is a check request. The load uses a single permission.
type Question struct {
	Subject string
	Level   Level
	Asked   consent.Revision // the required revision, with AtLeast
}

// Reply is the response to a Write or a Question.
type Reply struct {
	Revision consent.Revision
	Stamp    consent.Time  // timestamp assigned to a write
	Allowed  bool          // result of a check
	Age      time.Duration // the age of a check's data
	Upto     uint64        // the highest index that a check may have read; 0 if unknown
}

// Checker serves the load's consent checks. It is unrelated to history checkers such as
// CheckHistory.
type Checker interface {
	Check(ctx context.Context, q Question) (Reply, error)
}

// Replica is a target of the load. It may be down.
type Replica interface {
	Checker
	Write(ctx context.Context, w Write) (Reply, error)
}

// Load sends concurrent writes and checks to all replicas, and records every call.
type Load struct {
	Replicas  map[string]Replica
	Near      map[string]Checker // near caches, which answer checks too
	Subjects  []string
	Writers   int
	Checkers  int
	Pause     time.Duration // mean delay between a worker's calls
	WriteWait time.Duration // timeout of a write
	CheckWait time.Duration
	Seed      uint64
	Recorder  *Recorder

	mu sync.Mutex // guards the maps during Run
	// retryCtx limits how long workers retry writes with an unknown outcome.
	retryCtx context.Context
}

// A write with an unknown outcome is abandoned with probability 1/abandonOneIn after each attempt,
// so that histories include unresolved writes.
const abandonOneIn = 5

// Run generates load until ctx is done, and returns when all workers have exited. The second
// context limits how long writes with an unknown outcome are retried.
func (l *Load) Run(ctx, calm context.Context) {
	l.retryCtx = calm
	var callers sync.WaitGroup
	for i := range l.Writers {
		c := l.caller(i, 'w')
		callers.Go(func() { c.repeat(ctx, c.write) })
	}
	for i := range l.Checkers {
		c := l.caller(i, 'c')
		callers.Go(func() { c.repeat(ctx, c.check) })
	}
	callers.Wait()
}

// Add adds a replica to the load.
func (l *Load) Add(name string, r Replica) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.Replicas[name] = r
}

// Replace replaces the near cache named old with c.
func (l *Load) Replace(old, name string, c Checker) {
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.Near, old)
	l.Near[name] = c
}

// caller is a worker goroutine with its own random source.
type caller struct {
	*Load
	name   string
	rng    *rand.Rand
	writes int
}

func (l *Load) caller(number int, kind byte) *caller {
	return &caller{
		Load: l,
		name: fmt.Sprintf("%c%d", kind, number),
		rng: rand.New(rand.NewPCG(
			l.Seed, uint64(number)<<8|uint64(kind),
		)),
	}
}

// repeat invokes call at intervals until ctx is done.
func (c *caller) repeat(ctx context.Context, call func(context.Context)) {
	for ctx.Err() == nil {
		call(ctx)
		_ = ctxsleep.For(ctx, time.Duration(c.rng.ExpFloat64()*float64(c.Pause)))
	}
}

func (c *caller) anyReplica() (name string, r Replica) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return anyOf(c.rng, c.Replicas)
}

// anyOf returns a random element of a map. The choice depends only on rng.
func anyOf[T any](rng *rand.Rand, from map[string]T) (name string, one T) {
	names := slices.Sorted(maps.Keys(from))
	name = names[rng.IntN(len(names))]
	return name, from[name]
}

func (c *caller) anySubject() string { return c.Subjects[c.rng.IntN(len(c.Subjects))] }

// write writes an event. It retries on random replicas until the outcome is known or it gives up.
func (c *caller) write(context.Context) {
	id := uuid.NewV7()
	w := Write{
		Kind:      Grant,
		Subject:   c.anySubject(),
		Reference: fmt.Sprintf("%s-%d", c.name, c.writes),
		RequestID: backend.RequestID(id),
	}
	c.writes++
	if c.rng.IntN(2) == 0 {
		w.Kind = Withdraw
	}

	o := Op{
		Kind:      w.Kind,
		Subject:   w.Subject,
		Reference: w.Reference,
		Call:      c.Recorder.Now(),
		Outcome:   NotDone,
	}
	for {
		var replica Replica
		o.Replica, replica = c.anyReplica()
		// Let the write finish even if the load is stopping, because it may already be applied.
		ctx, cancel := context.WithTimeout(context.Background(), c.WriteWait)
		reply, err := replica.Write(ctx, w)
		cancel()
		o.Return = c.Recorder.Now()

		switch {
		case err == nil:
			o.Outcome = Done
			o.Revision = reply.Revision
			o.Stamp = reply.Stamp
		case !errors.Is(err, ErrNotDone):
			o.Outcome = Unknown
		}

		// An unknown outcome stays unknown until a retry succeeds, because a rejected retry says
		// nothing about earlier attempts.
		if o.Outcome != Unknown || c.rng.IntN(abandonOneIn) == 0 || c.retryCtx.Err() != nil {
			break
		}
		_ = ctxsleep.For(c.retryCtx, 20*time.Millisecond) // avoids a busy loop of rejected calls
	}

	c.Recorder.Add(o)

	// Occasionally test read-your-writes on a random replica, which may still be lagging.
	if o.Outcome == Done && c.rng.IntN(4) == 0 {
		c.ask(Question{Subject: o.Subject, Level: AtLeast, Asked: o.Revision})
	}
}

// check checks a random subject at a random consistency level.
func (c *caller) check(context.Context) {
	q := Question{Subject: c.anySubject(), Level: Level(c.rng.IntN(3))}
	if q.Level == AtLeast {
		q.Asked = c.Recorder.newestRevision()
	}
	c.ask(q)
}

// ask sends q to a random replica. If there are near caches, they receive half of the checks.
func (c *caller) ask(q Question) {
	name, replica := c.anyReplica()
	var checker Checker = replica
	c.mu.Lock()
	isNear := len(c.Near) > 0 && c.rng.IntN(2) == 0
	if isNear {
		name, checker = anyOf(c.rng, c.Near)
	}
	c.mu.Unlock()

	ctx, cancel := context.WithTimeout(context.Background(), c.CheckWait)
	defer cancel()
	call := c.Recorder.Now()
	reply, err := checker.Check(ctx, q)
	if err != nil {
		c.Recorder.refuse(err)
		return // a failed check carries no guarantee
	}

	c.Recorder.Add(Op{
		Kind:     Check,
		Replica:  name,
		Near:     isNear,
		Subject:  q.Subject,
		Call:     call,
		Return:   c.Recorder.Now(),
		Level:    q.Level,
		Asked:    q.Asked,
		Allowed:  reply.Allowed,
		Age:      reply.Age,
		Revision: reply.Revision,
		Upto:     reply.Upto,
	})
}
