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

// Difference is a question that consentd decides otherwise than the application. It is no
// permission.
type Difference struct {
	Question Question
	Own      bool           // how the application decided; consentd decides the opposite
	Reason   consent.Reason // of consentd's decision
}

// WithDifferences calls a function for each difference that Client.Compare finds, one at a time and
// in the background. Client.Close waits a second for it at most.
func WithDifferences(f func(Difference)) Option { return func(o *options) { o.onDifference = f } }

const (
	maxWaitingComparisons = 10_000
	maxSentComparisons    = 256 // in a request, of which the size is limited too
	comparisonsEnd        = time.Second
)

// comparisons holds own decisions of the application until they are sent.
type comparisons struct {
	mu         sync.Mutex
	waiting    []comparison
	sent       chan struct{} // closed once none is waiting; nil if none is being sent
	unanswered uint32        // the next request reports them
	compared   map[Comparison]uint64
}

// Comparison is a kind of result that Client.Compared counts.
type Comparison struct {
	Permission string
	Own        bool           // how the application decided
	Reason     consent.Reason // why consentd decides otherwise, or zero if both agree
}

// Compared returns how often Compare has had each result, since the client was opened. The server's
// metrics count the same for all applications.
func (c *Client) Compared() map[Comparison]uint64 {
	c.comparisons.mu.Lock()
	defer c.comparisons.mu.Unlock()
	return maps.Clone(c.comparisons.compared)
}

type comparison struct {
	tenant string
	Difference
}

// Compare is for applications that still decide by themselves: it asks consentd how it would have
// decided. It returns at once, and nothing to decide by. The server's metrics count where both
// agree, and each kind of difference: see docs/comparing.md. WithDifferences reports the single
// ones.
//
// Comparisons go to a server, also those of a client with a near cache, and the question's
// Consistency is ignored. If they get no answer, or are more than a server can answer, they are
// counted as unanswered.
func (c *Client) Compare(q Question, own bool) {
	err := cmp.Or(q.check(), q.checkText(c.requestTenant, nil))
	s := &c.comparisons
	s.mu.Lock()
	defer s.mu.Unlock()
	if err == nil && len(s.waiting) == maxWaitingComparisons {
		err = consent.ErrOverloaded
	}
	if err != nil {
		s.unanswered++
		c.logUncompared(err)
		return
	}
	copied := questionOf("", &q, nil) // the caller may change its lists
	if q.AlsoKnownAs != nil {
		q.AlsoKnownAs = (*IDs)(&copied.AlsoKnownAs)
	}
	q.Signals = copied.Signals
	s.waiting = append(s.waiting, comparison{c.requestTenant, Difference{Question: q, Own: own}})
	if s.sent == nil {
		s.sent = make(chan struct{})
		go c.sendComparisons()
	}
}

// sendComparisons sends comparisons until none is waiting.
func (c *Client) sendComparisons() {
	s := &c.comparisons
	for {
		s.mu.Lock()
		n := 0
		for n < min(len(s.waiting), maxSentComparisons) &&
			s.waiting[n].tenant == s.waiting[0].tenant {
			n++
		}
		if n == 0 {
			close(s.sent)
			s.sent = nil
			s.mu.Unlock()
			return
		}
		batch, unanswered := slices.Clone(s.waiting[:n]), s.unanswered
		s.waiting, s.unanswered = slices.Delete(s.waiting, 0, n), 0
		s.mu.Unlock()
		if err := c.compareAll(batch, unanswered); err != nil {
			s.mu.Lock()
			s.unanswered += unanswered + uint32(n) //nolint:gosec // at most maxSentComparisons
			s.mu.Unlock()
			c.logUncompared(err)
		}
	}
}

// compareAll sends comparisons for one tenant, and reports the differences.
func (c *Client) compareAll(batch []comparison, unanswered uint32) error {
	request := &consentv1.CompareRequest{Tenant: batch[0].tenant, Unanswered: unanswered}
	for i := range batch {
		q, decision := &batch[i].Question, consentv1.Decision_DECISION_DENY
		if batch[i].Own {
			decision = consentv1.Decision_DECISION_ALLOW
		}
		request.Decisions = append(request.Decisions, &consentv1.OwnDecision{
			Subject: q.Subject, Permission: q.Permission, Decision: decision,
			SubjectType: consentv1.SubjectType(q.SubjectType), SimilarGoods: q.SimilarGoods,
			AlsoKnownAs: q.alsoKnownAs(), Signals: q.Signals.Message(),
		})
	}
	ctx, cancel := withTimeout(withRoute(c.streams.ctx), max(c.o.timeout, defaultTimeout))
	defer cancel()
	var reply *consentv1.CompareResponse
	err := c.query(ctx, time.Time{}, consent.Consistency{}, func(d consent.Consistency) (err error) {
		request.Consistency = consistencyOf(d)
		reply, err = c.permissions.Compare(ctx, request)
		return errorOf(err)
	})
	if err != nil {
		return err
	}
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
	return nil
}

// report calls the application's function, whose panic would end the process.
func (c *Client) report(d Difference) {
	defer func() {
		if cause := recover(); cause != nil && c.mistakeLimiter.Allow("WithDifferences") {
			c.mistakeLog().Error("the function of WithDifferences panicked", "panic", cause)
		}
	}()
	c.o.onDifference(d)
}

func (c *Client) logUncompared(err error) {
	if isAny(err, ErrUnknownPermission) {
		err = ErrUnknownPermission // without the name, which may be a subject's id
	}
	if !isAny(err, ErrClosed) && c.mistakeLimiter.Allow("Compare: "+err.Error()) {
		c.mistakeLog().Warn("comparisons got no answer", "error", err)
	}
}
