package nearcache

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/lib/ctxsleep"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/policy"
	"github.com/consentd/consentd/internal/test/testcrash"
	"github.com/consentd/consentd/internal/test/testhistory"
	"github.com/consentd/consentd/internal/test/watchtest"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"google.golang.org/grpc/codes"
)

// clusterModel models a cluster as a history that replicas follow at different speeds. The replicas
// respond correctly, but the network drops, duplicates, reorders and delays messages, or breaks the
// stream.
type clusterModel struct {
	t         *testing.T
	faultRate float64 // probability of a fault for each message

	// questions picks the subjects to look up. Only the main test goroutine uses it.
	questions *rand.Rand

	mu       sync.Mutex
	random   *rand.Rand
	history  *testhistory.History
	replicas []*replicaModel
	seen     int // history position of the latest view seen
}

// replicaModel holds a replica's position in the history and the time it was last up to date.
type replicaModel struct {
	applied int
	asOf    time.Time
}

const subjects = 6

func subjectName(i int) string { return fmt.Sprint("subject-", i) }

// bucketsOf returns the sorted buckets of the subjects that changed in the given states. Each
// bucket holds two subjects.
func bucketsOf(states []testhistory.State) []uint32 {
	var buckets []uint32
	for _, s := range states {
		for _, subject := range s.Changed {
			buckets = append(buckets, bucketOf(subject))
		}
	}
	slices.Sort(buckets)
	return slices.Compact(buckets)
}

func bucketOf(subject int) uint32 { return uint32(subject/2) * 7 }

func newClusterModel(t *testing.T, seed uint64, faultRate float64) *clusterModel {
	t.Helper()
	w := &clusterModel{
		t: t, faultRate: faultRate, random: rand.New(rand.NewPCG(seed, 0)),
		questions: rand.New(rand.NewPCG(seed, 1)),
		history:   testhistory.New(consent.Revision{Epoch: 1, Index: 5}, subjects),
	}
	for range 3 {
		w.replicas = append(w.replicas, &replicaModel{asOf: time.Now()})
	}
	return w
}

// chance returns true with probability p.
func (w *clusterModel) chance(p float64) bool { return w.random.Float64() < p }

// step makes a random change, or lets a replica catch up.
func (w *clusterModel) step() {
	w.mu.Lock()
	defer w.mu.Unlock()
	f := w.replicas[w.random.IntN(len(w.replicas))]
	if newest := len(w.history.States) - 1; w.chance(0.4) {
		f.applied, f.asOf = newest, time.Now()
		return
	}
	w.history.AddRandom(w.random)
	f.applied = max(f.applied, w.random.IntN(len(w.history.States)))
}

// watch serves a change stream as a replica would, with injected faults.
func (w *clusterModel) watch(s *watchtest.Stream) {
	s.ScriptFills()
	w.mu.Lock()
	f := w.replicas[w.random.IntN(len(w.replicas))]
	link := &faultyLink{cluster: w, out: s}
	at := consent.Revision{Epoch: s.Start.GetEpoch(), Index: s.Start.GetPosition()}
	if at == (consent.Revision{}) || w.chance(0.1) {
		at = w.reset(link, f)
	}
	at = w.advance(link, f, at)
	link.send(watchtest.CaughtUp())
	w.mu.Unlock()
	for {
		var ping *consentv1.WatchPing
		var fills *consentv1.WatchFills
		select {
		case ping = <-s.Pings:
		case fills = <-s.Fills:
		case <-time.After(w.randomDelay(10 * time.Millisecond)):
		case <-s.Gone:
			return
		}
		w.mu.Lock()
		if fills != nil {
			link.send(w.streamFills(f, fills))
		}
		asOf := f.asOf
		at = w.advance(link, f, at)
		if ping != nil {
			age := time.Since(asOf)
			if w.chance(0.1) {
				age = -1
			}
			link.send(watchtest.Pong(ping, at.Index, age))
		}
		w.mu.Unlock()
		time.Sleep(link.delay)
		link.delay = 0
	}
}

func (w *clusterModel) randomDelay(most time.Duration) time.Duration {
	w.mu.Lock()
	defer w.mu.Unlock()
	return time.Duration(w.random.Int64N(int64(most))) + 1
}

func (w *clusterModel) reset(link *faultyLink, f *replicaModel) consent.Revision {
	m := w.history.States[f.applied]
	shop := watchtest.Tenant("shop", 1, m.Policy)
	if w.chance(0.5) {
		link.send(incomplete(watchtest.Reset(m.At.Epoch, m.At.Index, shop)),
			watchtest.Reset(m.At.Epoch, m.At.Index))
	} else {
		link.send(watchtest.Reset(m.At.Epoch, m.At.Index, shop))
	}
	return m.At
}

// advance sends the changes up to the replica's position, in random batches.
func (w *clusterModel) advance(
	link *faultyLink, f *replicaModel, at consent.Revision,
) consent.Revision {
	states := w.history.States
	if at.Epoch != states[f.applied].At.Epoch {
		return w.reset(link, f)
	}
	from, _ := w.history.Find(at)
	for from < f.applied {
		to := from + 1
		for to < f.applied && w.chance(0.5) && states[to+1].Policy == states[to].Policy {
			to++
		}
		change := watchtest.Changes(states[to].At.Index, bucketsOf(states[from+1:to+1]))
		if version := states[to].Policy; states[from].Policy != version {
			change.GetChanges().Tenants = []*consentv1.WatchTenant{
				watchtest.Tenant("shop", 1, version),
			}
		}
		link.send(change)
		from = to
	}
	return states[from].At
}

// streamFills answers a stream's fills at the replica's position. It declines a fill if the replica
// lags, and others at random, so that unary calls fetch some records.
func (w *clusterModel) streamFills(
	f *replicaModel, fills *consentv1.WatchFills,
) *consentv1.WatchResponse {
	state := w.history.States[f.applied]
	filled := &consentv1.WatchFilled{Id: fills.GetId()}
	for _, q := range fills.GetRequests() {
		response := &consentv1.FillResponse{}
		isCurrent := state.At.Epoch == q.GetEpoch() && state.At.Index >= q.GetPosition()
		if isCurrent && w.chance(0.7) {
			response = w.fillResponse(state, q)
		}
		filled.Responses = append(filled.Responses, response)
	}
	return &consentv1.WatchResponse{Message: &consentv1.WatchResponse_Filled{Filled: filled}}
}

// fillResponse returns the requested subject's record in a state.
func (w *clusterModel) fillResponse(
	state testhistory.State, q *consentv1.FillRequest,
) *consentv1.FillResponse {
	var subject int
	if _, err := fmt.Sscanf(q.GetSubject(), "subject-%d", &subject); err != nil {
		w.t.Errorf("fill for the unknown subject %q: %v", q.GetSubject(), err)
	}
	return &consentv1.FillResponse{
		Epoch: state.At.Epoch, Position: state.At.Index, Bucket: bucketOf(subject),
		Format: rules.RecordFormat, Record: state.Record(subject),
	}
}

// fill returns the record at a random replica's position.
func (w *clusterModel) fill(
	ctx context.Context, q *consentv1.FillRequest,
) (*consentv1.FillResponse, error) {
	w.mu.Lock()
	f := w.replicas[w.random.IntN(len(w.replicas))]
	w.mu.Unlock()
	for {
		if ctxsleep.For(ctx, w.randomDelay(5*time.Millisecond)) != nil {
			return nil, ctx.Err()
		}
		w.mu.Lock()
		m, unlucky := w.history.States[f.applied], w.chance(w.faultRate)
		w.mu.Unlock()
		switch {
		case unlucky:
			return nil, statusFor(codes.Unavailable, "NOT_READY")
		case m.At.Epoch != q.GetEpoch():
			return nil, statusFor(codes.FailedPrecondition, "EPOCH_CHANGED")
		case m.At.Index >= q.GetPosition():
			if ctxsleep.For(ctx, w.randomDelay(5*time.Millisecond)) != nil { // response latency
				return nil, ctx.Err()
			}
			return w.fillResponse(m, q), nil
		}
	}
}

// faultyLink forwards messages to a stream and injects faults.
type faultyLink struct {
	cluster *clusterModel
	out     *watchtest.Stream
	held    *consentv1.WatchResponse // held back to reorder messages
	delay   time.Duration
	count   uint64
}

func (l *faultyLink) send(messages ...*consentv1.WatchResponse) {
	w := l.cluster
	for _, m := range messages {
		l.count++
		m.Sequence = l.count
		held := l.held
		l.held = nil
		switch {
		case !w.chance(w.faultRate):
			l.out.Out <- m
		case w.chance(0.2): // the message is lost
		case w.chance(0.25):
			l.out.Out <- m
			l.out.Out <- m
		case w.chance(0.33) && held == nil:
			l.held = m
		case w.chance(0.5):
			select {
			case l.out.Over <- nil:
			default:
			}
		default:
			l.out.Out <- m
			l.delay = time.Duration(w.random.Int64N(int64(watchtest.Bound)))
		}
		if held != nil {
			l.out.Out <- held
		}
	}
}

// verify queries the near cache and compares the answer with the history.
func (w *clusterModel) verify(near *Cache, counts *answerCounts) {
	v, err := near.View(w.t.Context(), consent.Consistency{})
	if err != nil {
		counts.refused++
		return
	}
	w.verifyView(v)
	shop, subject := v.Tenants["shop"], w.questions.IntN(subjects)
	exact, record, err := near.Lookup(w.t.Context(), shop, subjectName(subject))
	if err != nil {
		if !errors.Is(err, consent.ErrNotReady) && !errors.Is(err, consent.ErrStale) {
			w.t.Errorf("Lookup() = %v, want nil, ErrNotReady or ErrStale", err)
		}
		counts.refused++
		return
	}
	if _, fresh := v.Age(time.Now()); !fresh {
		counts.stale++
		return
	}
	counts.answered++
	w.verifyView(exact)
	w.verifyRecord(exact.Revision, exact.Revision, subject, record)
	if _, record, here := near.Cached(shop, subjectName(subject)); here {
		counts.held++
		w.mu.Lock()
		newest := w.history.Newest().At
		w.mu.Unlock()
		w.verifyRecord(exact.Revision, newest, subject, record)
	}
	w.verifyAll(near, exact.Tenants["shop"], counts)
	w.verifyBatch(near, exact.Tenants["shop"], counts)
}

// verifyBatch fetches records in a batch, waits briefly, and checks that the records still in the
// batch match the history.
func (w *clusterModel) verifyBatch(near *Cache, shop *policy.Tenant, counts *answerCounts) {
	w.t.Helper()
	asked := w.questions.Perm(subjects)[:3]
	batch := near.NewBatch()
	for _, subject := range asked {
		batch.Add(shop, []string{subjectName(subject)})
	}
	batch.Fetch(w.t.Context())
	_ = ctxsleep.For(w.t.Context(), w.randomDelay(20*time.Millisecond))

	for _, subject := range asked {
		if v, record, isHeld := batch.Cached(shop, subjectName(subject)); isHeld {
			counts.batched++
			w.verifyView(v)
			w.verifyRecord(v.Revision, v.Revision, subject, record)
		}
	}
}

// verifyAll reads several records with LookupAll and checks that they all come from the same
// revision.
func (w *clusterModel) verifyAll(near *Cache, shop *policy.Tenant, counts *answerCounts) {
	w.t.Helper()
	asked := w.questions.Perm(subjects)[:2+w.questions.IntN(3)]
	var names []string
	for _, subject := range asked {
		names = append(names, subjectName(subject))
	}
	records := make([]rules.Record, len(names))
	v, err := near.LookupAll(w.t.Context(), shop, names, records)
	if err != nil || v.Tenants["shop"] != shop {
		return // the policy has changed
	}
	counts.together++
	w.verifyView(v)
	for i, subject := range asked {
		w.verifyRecord(v.Revision, v.Revision, subject, records[i])
	}
}

// answerCounts counts answers by kind.
type answerCounts struct{ answered, held, together, batched, refused, stale int }

func (j *answerCounts) add(one answerCounts) {
	j.answered, j.held = j.answered+one.answered, j.held+one.held
	j.together, j.batched = j.together+one.together, j.batched+one.batched
	j.refused, j.stale = j.refused+one.refused, j.stale+one.stale
}

// verifyView checks that the view matches the history and is no older than the previous view.
func (w *clusterModel) verifyView(v backend.View) {
	w.t.Helper()
	w.mu.Lock()
	defer w.mu.Unlock()
	if err := w.history.JudgeView(v); err != nil {
		w.t.Fatal(err)
	}
	at, _ := w.history.Find(v.Revision)
	if at < w.seen {
		w.t.Errorf("view revision = %+v, want at least the previously seen %+v",
			v.Revision, w.history.States[w.seen].At)
	}
	w.seen = at
}

func (w *clusterModel) verifyRecord(
	from, to consent.Revision, subject int, record rules.Record,
) {
	w.t.Helper()
	w.mu.Lock()
	defer w.mu.Unlock()
	if err := w.history.JudgeRecord(from, to, subject, record); err != nil {
		w.t.Error(err)
	}
}

// TestCacheIsExact feeds random histories with injected faults to a near cache. Lookups may fail,
// but must never return incorrect data.
func TestCacheIsExact(t *testing.T) {
	var sum answerCounts
	seed := testcrash.Seed(t)
	for run := range uint64(3) {
		for _, faultRate := range []float64{0, 0.02, 0.1} {
			t.Run(fmt.Sprintf("run %d, harm %v", run, faultRate), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					one := runHistory(t, newClusterModel(t, seed+run, faultRate))
					if faultRate == 0 && min(one.answered, one.together, one.batched) == 0 {
						t.Errorf("fault-free run: counts = %+v, want successful Lookup, "+
							"LookupAll and batch lookups", one)
					}
					sum.add(one)
				})
			})
		}
	}
	t.Logf("total lookup counts: %+v", sum)
}

func runHistory(t *testing.T, w *clusterModel) (counts answerCounts) {
	t.Helper()
	replica, conn := watchtest.NewReplica(t)
	replica.OnFill = w.fill
	near, err := New(Options{Conn: conn, MaxBytes: 16 << 20}, new(testCalls))
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	defer running.Wait()
	defer near.Close()
	defer cancel()
	running.Go(func() {
		for {
			select {
			case s := <-replica.Opened:
				running.Go(func() { w.watch(s) })
			case <-ctx.Done():
				return
			}
		}
	})
	running.Go(func() {
		for ctxsleep.For(ctx, w.randomDelay(20*time.Millisecond)) == nil {
			w.step()
		}
	})
	for range 300 {
		_ = ctxsleep.For(ctx, w.randomDelay(20*time.Millisecond))
		w.verify(near, &counts)
	}
	return counts
}
