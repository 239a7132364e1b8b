package server

import (
	"cmp"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/consentd/consentd/internal/stripes"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/proto/wire"
	"github.com/consentd/consentd/server/internal/limits"
	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/protobuf/types/known/durationpb"
)

// checkTimes is a histogram of the time that checks took: single checks, and each question on a
// shared stream. It is striped, because all processors answer checks.
type checkTimes [1 << countStripeBits]struct {
	counts [len(latencyBuckets) + 1]atomic.Uint64 // the last one counts times above all buckets
	sum    atomic.Uint64                          // in nanoseconds
}

// observe counts some checks that each took the same time.
func (t *checkTimes) observe(checks int, took time.Duration) {
	bucket := 0
	for bucket < len(latencyBuckets) && took.Seconds() > latencyBuckets[bucket] {
		bucket++
	}

	stripe := &t[stripes.Own(countStripeBits)]
	stripe.counts[bucket].Add(uint64(checks))
	stripe.sum.Add(uint64(checks) * uint64(took))
}

// checkCounts are numbers of checks by bucket.
type checkCounts [len(latencyBuckets) + 1]uint64

// read returns the sums of the stripes.
func (t *checkTimes) read() (counts checkCounts, sum time.Duration) {
	for i := range t {
		for bucket := range counts {
			counts[bucket] += t[i].counts[bucket].Load()
		}
		sum += time.Duration(t[i].sum.Load())
	}
	return counts, sum
}

// percentile returns the upper end of the bucket with a percentile, or 0 if there are no checks.
func (c *checkCounts) percentile(percent uint64) time.Duration {
	var total, below uint64
	for _, n := range c {
		total += n
	}
	if total == 0 {
		return 0
	}

	for bucket, end := range latencyBuckets {
		below += c[bucket]
		if 100*below >= percent*total {
			return time.Duration(end * float64(time.Second))
		}
	}

	// The percentile is above all buckets, so the highest end has to do.
	return time.Duration(latencyBuckets[len(latencyBuckets)-1] * float64(time.Second))
}

var checkTimesDesc = prometheus.NewDesc("consentd_check_seconds", "Duration of single checks and "+
	"of checks on a shared stream in seconds.", nil, nil)

func (t *checkTimes) Describe(descs chan<- *prometheus.Desc) { descs <- checkTimesDesc }

func (t *checkTimes) Collect(metrics chan<- prometheus.Metric) {
	counts, sum := t.read()

	// The buckets of Prometheus are cumulative.
	var total uint64
	atMost := map[float64]uint64{}
	for bucket, n := range counts {
		total += n
		if bucket < len(latencyBuckets) {
			atMost[latencyBuckets[bucket]] = total
		}
	}
	metrics <- prometheus.MustNewConstHistogram(checkTimesDesc, total, sum.Seconds(), atMost)
}

// streamedChecks measures the questions of one shared stream, from their arrival until the answer
// is sent. It finds the question of an answer by its id. Nearly all answers to a message are sent
// together, in the order of the questions, so only late answers need a map.
type streamedChecks struct {
	*methodMetrics
	times *checkTimes

	mu       sync.Mutex
	received time.Time            // the arrival of the newest message
	newest   []uint64             // its questions without an answer
	earlier  map[uint64]time.Time // the arrivals of earlier questions without an answer
}

// PostMsgReceive notes when the questions of a message have arrived.
func (s *streamedChecks) PostMsgReceive(message any, err error, took time.Duration) {
	s.methodMetrics.PostMsgReceive(message, err, took)

	questions, ok := message.(*wire.Questions)
	if !ok || err != nil || len(questions.List) > limits.MaxStreamQuestions {
		return
	}

	s.mu.Lock()
	defer s.mu.Unlock()

	// The unanswered questions of the previous message keep their own time of arrival.
	for _, id := range s.newest {
		if s.earlier == nil {
			s.earlier = map[uint64]time.Time{}
		}
		s.earlier[id] = s.received
	}

	s.received = time.Now()
	s.newest = s.newest[:0]
	for i := range questions.List {
		s.newest = append(s.newest, questions.List[i].ID)
	}
}

// PostMsgSend measures the questions that a message answers.
func (s *streamedChecks) PostMsgSend(message any, err error, took time.Duration) {
	s.methodMetrics.PostMsgSend(message, err, took)

	var answers []wire.Answer
	switch message := message.(type) {
	case *wire.Answers:
		answers = message.List
	case *consentv1.StreamCheckResponse:
		// A sidecar passes on the answer of a replica.
		answers = []wire.Answer{{ID: message.GetCorrelationId()}}
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	now := time.Now()

	// Answers to the newest message are matched in the order of its questions.
	asked := len(s.newest)
	s.newest = slices.DeleteFunc(s.newest, func(id uint64) bool {
		if len(answers) == 0 || answers[0].ID != id {
			return false
		}
		answers = answers[1:]
		return true
	})
	if answered := asked - len(s.newest); answered > 0 {
		s.times.observe(answered, now.Sub(s.received))
	}

	// The remaining answers belong to earlier messages.
	for i := range answers {
		if arrival, found := s.earlier[answers[i].ID]; found {
			delete(s.earlier, answers[i].ID)
			s.times.observe(1, now.Sub(arrival))
		}
	}
}

const (
	loadWindow   = time.Minute      // the status describes the load during this time
	loadInterval = 10 * time.Second // between two samples of the load
)

// loadMonitor computes the load from the counters of now and of a minute ago.
type loadMonitor struct {
	checks    *checkTimes
	decisions func() uint64             // since the start
	callers   func() map[string]float64 // requests since the start

	mu      sync.Mutex
	samples []loadSample // the oldest first
}

// loadSample has the counters at one time.
type loadSample struct {
	at        time.Time
	checks    checkCounts
	decisions uint64
	callers   map[string]float64
}

func (l *loadMonitor) read(now time.Time) loadSample {
	checks, _ := l.checks.read()
	return loadSample{at: now, checks: checks, decisions: l.decisions(), callers: l.callers()}
}

// sample remembers the load, if the last sample is old enough.
func (l *loadMonitor) sample(now time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if n := len(l.samples); n > 0 && now.Sub(l.samples[n-1].at) < loadInterval {
		return
	}

	l.samples = append(l.samples, l.read(now))

	// The oldest sample is dropped once the next sample covers the whole window.
	for len(l.samples) > 1 && now.Sub(l.samples[1].at) >= loadWindow {
		l.samples = slices.Delete(l.samples, 0, 1)
	}
}

// recent returns the load of the last minute, in all and by caller.
func (l *loadMonitor) recent(
	now time.Time,
) (all *consentv1.MemberLoad, byCaller []*consentv1.CallerLoad) {
	l.mu.Lock()
	defer l.mu.Unlock()

	all = &consentv1.MemberLoad{}
	if len(l.samples) == 0 || !now.After(l.samples[0].at) {
		return all, nil
	}

	first := l.samples[0]
	last := l.read(now)
	elapsed := now.Sub(first.at)

	checks := last.checks
	for bucket := range checks {
		checks[bucket] -= first.checks[bucket]
	}
	if p99 := checks.percentile(99); p99 > 0 {
		all.CheckP50 = durationpb.New(checks.percentile(50))
		all.CheckP99 = durationpb.New(p99)
	}
	all.ChecksPerSecond = ratePerSecond(float64(last.decisions-first.decisions), elapsed)

	return all, callerRates(first.callers, last.callers, elapsed)
}

// callerRates returns the callers with requests between two samples, the busiest first.
func callerRates(first, last map[string]float64, elapsed time.Duration) []*consentv1.CallerLoad {
	var rates []*consentv1.CallerLoad
	for name, requests := range last {
		if rate := ratePerSecond(requests-first[name], elapsed); rate > 0 {
			rates = append(rates, &consentv1.CallerLoad{Name: name, RequestsPerSecond: rate})
		}
	}

	slices.SortFunc(rates, func(a, b *consentv1.CallerLoad) int {
		return cmp.Or(cmp.Compare(b.GetRequestsPerSecond(), a.GetRequestsPerSecond()),
			cmp.Compare(a.GetName(), b.GetName()))
	})

	return rates
}

// ratePerSecond rounds up to a tenth, so that only 0 means none.
func ratePerSecond(count float64, elapsed time.Duration) float64 {
	return math.Ceil(10*count/elapsed.Seconds()) / 10
}

// LoadReporter is a Cluster that reports the load of each server in its status.
type LoadReporter interface {
	// ReportLoad sets the function that returns the current load.
	ReportLoad(load func() *consentv1.MemberLoad)
}
