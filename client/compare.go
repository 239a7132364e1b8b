package client

import (
	"cmp"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/consentd/consentd/consent"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// Difference is a check on which consentd and the application disagree. It is informational, and
// must not be used as a decision.
type Difference struct {
	Question Question
	Own      bool           // the application's decision, which is the opposite of consentd's
	Reason   consent.Reason // the reason for consentd's decision
}

// WithDifferences sets a callback for each difference that Client.Compare finds. It is called
// serially, from a background goroutine. Client.Close waits up to one second for it.
func WithDifferences(f func(Difference)) Option { return func(o *options) { o.onDifference = f } }

const (
	maxWaitingComparisons  = 10_000
	maxSentComparisons     = 256         // per request, to stay below the message size limit
	comparisonFlushTimeout = time.Second // how long Close waits for unsent comparisons
)

// comparisons queues the application's decisions until they are sent.
type comparisons struct {
	mu         sync.Mutex
	waiting    []comparison
	sent       chan struct{} // closed when sendComparisons exits; nil if it isn't running
	unanswered uint32        // failed comparisons to report in the next request
	compared   map[Comparison]uint64
}

// Comparison is the key by which Client.Compared groups its counts.
type Comparison struct {
	Permission string
	Own        bool           // the application's decision
	Reason     consent.Reason // consentd's reason if it disagrees, otherwise zero
}

// Compared returns the count of each Compare result since Dial. The server's metrics have the same
// counts for all applications.
func (c *Client) Compared() map[Comparison]uint64 {
	c.comparisons.mu.Lock()
	defer c.comparisons.mu.Unlock()
	return maps.Clone(c.comparisons.compared)
}

type comparison struct {
	tenant string
	Difference
}

// Compare implements shadow mode: it compares the application's own decision with consentd's in the
// background. It returns immediately, without a result. The server's metrics count matches and each
// kind of mismatch (see docs/comparing.md), and WithDifferences reports each mismatch.
//
// Comparisons always go to a server, even with an in-process cache, and Question.Consistency is
// ignored. Comparisons that fail, or that exceed what the server can handle, are counted as
// unanswered.
func (c *Client) Compare(q Question, own bool) {
	err := cmp.Or(q.check(), q.checkText(c.requestTenant, nil))

	queue := &c.comparisons
	queue.mu.Lock()
	defer queue.mu.Unlock()
	if err == nil && len(queue.waiting) == maxWaitingComparisons {
		err = consent.ErrOverloaded
	}
	if err != nil {
		queue.unanswered++
		c.logUncompared(err)
		return
	}

	// Copy the aliases and signals, because the caller may modify them before the check is sent.
	copied := questionOf("", &q, nil)
	if q.AlsoKnownAs != nil {
		q.AlsoKnownAs = (*IDs)(&copied.AlsoKnownAs)
	}
	q.Signals = copied.Signals

	difference := Difference{Question: q, Own: own}
	queue.waiting = append(queue.waiting, comparison{c.requestTenant, difference})
	if queue.sent == nil {
		queue.sent = make(chan struct{})
		go c.sendComparisons()
	}
}

// sendComparisons sends comparisons until none is waiting.
func (c *Client) sendComparisons() {
	queue := &c.comparisons
	for {
		batch, unanswered := queue.nextBatch()
		if len(batch) == 0 {
			return
		}

		if err := c.compareAll(batch, unanswered); err != nil {
			queue.mu.Lock()
			queue.unanswered += unanswered + uint32(len(batch))
			queue.mu.Unlock()
			c.logUncompared(err)
		}
	}
}

// nextBatch dequeues the oldest comparisons that share a tenant. It also returns and resets the
// q.unanswered counter. If the queue is empty, it signals that sending has finished.
func (q *comparisons) nextBatch() (batch []comparison, unanswered uint32) {
	q.mu.Lock()
	defer q.mu.Unlock()

	n := 0
	for n < min(len(q.waiting), maxSentComparisons) && q.waiting[n].tenant == q.waiting[0].tenant {
		n++
	}
	if n == 0 {
		close(q.sent)
		q.sent = nil
		return nil, 0
	}

	batch = slices.Clone(q.waiting[:n])
	q.waiting = slices.Delete(q.waiting, 0, n)
	unanswered = q.unanswered
	q.unanswered = 0
	return batch, unanswered
}

// flush waits up to comparisonFlushTimeout for all comparisons to be sent.
func (q *comparisons) flush() {
	q.mu.Lock()
	sent := q.sent
	q.mu.Unlock()
	if sent == nil {
		return
	}

	select {
	case <-sent:
	case <-time.After(comparisonFlushTimeout):
	}
}

// compareAll sends comparisons for one tenant, and reports the differences.
func (c *Client) compareAll(batch []comparison, unanswered uint32) error {
	request := &consentv1.CompareRequest{Tenant: batch[0].tenant, Unanswered: unanswered}
	for i := range batch {
		q := &batch[i].Question
		decision := consentv1.Decision_DECISION_DENY
		if batch[i].Own {
			decision = consentv1.Decision_DECISION_ALLOW
		}
		request.Decisions = append(request.Decisions, &consentv1.OwnDecision{
			Subject:      q.Subject,
			Permission:   q.Permission,
			Decision:     decision,
			SubjectType:  consentv1.SubjectType(q.SubjectType),
			SimilarGoods: q.SimilarGoods,
			AlsoKnownAs:  q.alsoKnownAs(),
			Signals:      q.Signals.Message(),
		})
	}

	ctx, cancel := withTimeout(withRoute(c.streams.ctx), max(c.o.timeout, defaultTimeout))
	defer cancel()
	var reply *consentv1.CompareResponse
	attempt := func(required consent.Consistency) (err error) {
		request.Consistency = consistencyOf(required)
		reply, err = c.permissions.Compare(ctx, request)
		return errorOf(err)
	}
	err := c.query(ctx, time.Time{}, consent.Consistency{}, attempt)
	if err != nil {
		return err
	}

	c.countResults(batch, reply)
	return nil
}

// countResults counts the result of each comparison, and reports the differences. The response
// lists only differences and errors: a comparison without an entry is an agreement.
func (c *Client) countResults(batch []comparison, reply *consentv1.CompareResponse) {
	found := make(map[int]*consentv1.Difference, len(reply.GetDifferences()))
	for _, d := range reply.GetDifferences() {
		found[int(d.GetIndex())] = d
	}

	for i := range batch {
		d := found[i]
		if d.GetStatus() != nil {
			c.logUncompared(itemError(d.GetStatus()))
			continue
		}

		compared := &batch[i].Difference
		compared.Reason = consent.Reason(uint8Of(d.GetReason()))
		result := Comparison{compared.Question.Permission, compared.Own, compared.Reason}
		c.comparisons.mu.Lock()
		c.comparisons.compared[result]++
		c.comparisons.mu.Unlock()
		if d != nil && c.o.onDifference != nil {
			c.report(*compared)
		}
	}
}

// report calls the WithDifferences callback, and recovers from its panics.
func (c *Client) report(d Difference) {
	defer func() {
		if cause := recover(); cause != nil && c.warnLimiter.Allow("WithDifferences") {
			c.warnLog().Error("WithDifferences callback panicked", "panic", cause)
		}
	}()
	c.o.onDifference(d)
}

func (c *Client) logUncompared(err error) {
	if isAny(err, ErrUnknownPermission) {
		err = ErrUnknownPermission // don't log the name, which may be a subject's id
	}
	if !isAny(err, ErrClosed) && c.warnLimiter.Allow("Compare: "+err.Error()) {
		c.warnLog().Warn("comparisons failed", "error", err)
	}
}
