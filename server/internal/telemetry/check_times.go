package telemetry

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/consentd/consentd/internal/lib/stripes"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/proto/wire"
	"github.com/consentd/consentd/server/internal/convert"
	"github.com/prometheus/client_golang/prometheus"
)

// checkTimes is a latency histogram for single and streamed checks. It is striped, because checks
// run on all CPUs.
type checkTimes [1 << countStripeBits]struct {
	counts [len(latencyBuckets) + 1]atomic.Uint64 // the last element is the overflow bucket
	sum    atomic.Uint64                          // in nanoseconds
}

// observe records the same latency for the given number of checks.
func (t *checkTimes) observe(checks int, took time.Duration) {
	bucket := 0
	for bucket < len(latencyBuckets) && took.Seconds() > latencyBuckets[bucket] {
		bucket++
	}

	stripe := &t[stripes.Own(countStripeBits)]
	stripe.counts[bucket].Add(uint64(checks))
	stripe.sum.Add(uint64(checks) * uint64(took))
}

// checkCounts holds the check count for each latency bucket.
type checkCounts [len(latencyBuckets) + 1]uint64

// read returns the bucket counts and total duration, summed over all stripes.
func (t *checkTimes) read() (counts checkCounts, sum time.Duration) {
	for i := range t {
		for bucket := range counts {
			counts[bucket] += t[i].counts[bucket].Load()
		}
		sum += time.Duration(t[i].sum.Load())
	}
	return counts, sum
}

// percentile returns the upper bound of the bucket that contains a percentile, or 0 if there are no
// checks.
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

	// The percentile is in the overflow bucket, so return the highest bound.
	return time.Duration(latencyBuckets[len(latencyBuckets)-1] * float64(time.Second))
}

var checkTimesDesc = prometheus.NewDesc("consentd_check_seconds", "Duration of single checks and "+
	"of checks on a shared stream in seconds.", nil, nil)

func (t *checkTimes) Describe(descs chan<- *prometheus.Desc) { descs <- checkTimesDesc }

func (t *checkTimes) Collect(metrics chan<- prometheus.Metric) {
	counts, sum := t.read()

	// Prometheus buckets are cumulative.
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

// streamedChecks measures per-check latency on one stream, from arrival to response. Responses are
// matched to checks by correlation id. Most are sent together and in order, so only late responses
// require a map.
type streamedChecks struct {
	*methodMetrics
	times *checkTimes

	mu       sync.Mutex
	received time.Time            // arrival time of the newest message
	newest   []uint64             // ids of the newest message's unanswered checks
	earlier  map[uint64]time.Time // arrival times of older unanswered checks
}

// PostMsgReceive records the arrival time of a message's checks.
func (s *streamedChecks) PostMsgReceive(message any, err error, took time.Duration) {
	s.methodMetrics.PostMsgReceive(message, err, took)

	questions, ok := message.(*wire.Questions)
	if !ok || err != nil || len(questions.List) > convert.MaxStreamQuestions {
		return
	}

	s.mu.Lock()
	defer s.mu.Unlock()

	// Save the arrival time of checks still pending from the previous message.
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

// PostMsgSend records the latency of the checks in a response.
func (s *streamedChecks) PostMsgSend(message any, err error, took time.Duration) {
	s.methodMetrics.PostMsgSend(message, err, took)

	var answers []wire.Answer
	switch message := message.(type) {
	case *wire.Answers:
		answers = message.List
	case *consentv1.StreamCheckResponse:
		// This is a response that a sidecar proxied from a replica.
		answers = []wire.Answer{{ID: message.GetCorrelationId()}}
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	now := time.Now()

	// Fast path: match answers against the latest request's checks, in order.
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
