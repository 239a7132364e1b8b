package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"
	"unicode/utf8"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/answers"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/proto/wire"
)

// BatchCheck decides 1 to 10,000 questions from one view of the data, which meets the strictest
// consistency among them. It returns one result for each question, in order, with an answer or an
// error. If BatchCheck itself fails, with an error as from Check, every result is denied and has an
// error too. For whole segments, CheckSegment is cheaper.
//
// A near cache answers a batch if it holds all of its subjects. Otherwise a replica does.
func (c *Client) BatchCheck(ctx context.Context, questions []Question) ([]Result, error) {
	request, bad, err := batchRequest(c.requestTenant, questions)
	if err != nil {
		return failedResults(len(questions), err), err
	}
	var results []Result
	var strictest consent.Consistency // meets the requirements of all questions
	for i := range questions {
		asked := questions[i].Consistency
		strictest.Full = strictest.Full || asked.Full
		if !includes(strictest.AtLeast, asked.AtLeast) {
			strictest.AtLeast = asked.AtLeast
		}
	}
	if strictest.Full { // it includes every revision
		strictest.AtLeast = consent.Revision{}
	}
	held := false
	if c.usesNearCache() {
		results, held = c.near.batch(ctx, c, questions, strictest)
	}
	if !held {
		ctx, cancel := withTimeout(withRoute(ctx), c.o.timeout)
		defer cancel()
		err = c.query(ctx, c.deadline(ctx), strictest, func(d consent.Consistency) error {
			request.Consistency = consistencyOf(d)
			return c.batchThrottle.run(ctx, c, len(questions), func() (err error) {
				results, err = c.batchOnce(ctx, request, d)
				return err
			})
		})
	}
	if err != nil {
		results = failedResults(len(questions), err)
	}
	for i, refused := range bad {
		results[i] = Result{Err: refused}
	}
	return results, err
}

// batchRequest returns the request for questions, and the errors of those that can't be sent, by
// their index. Each of these is replaced by one without a subject, which gets no answer.
func batchRequest(
	tenant string, questions []Question,
) (_ *consentv1.BatchCheckRequest, bad map[int]error, _ error) {
	if n := len(questions); n == 0 || n > answers.MaxQuestions {
		return nil, nil, invalid("questions",
			fmt.Sprintf("has %d: ask 1 to %d", n, answers.MaxQuestions))
	}
	if !utf8.ValidString(tenant) {
		return nil, nil, notText("tenant")
	}
	request := &consentv1.BatchCheckRequest{
		Tenant: tenant, Questions: make([]*consentv1.CheckQuestion, len(questions)),
	}
	bad = map[int]error{}
	for i := range questions {
		q := &questions[i]
		if q.SubjectType > consent.Business {
			return nil, nil, invalid(fmt.Sprintf("questions[%d].subject_type", i), noSuchType)
		}
		if err := cmp.Or(q.check(), q.checkText("", nil)); err != nil {
			bad[i] = err
			request.Questions[i] = &consentv1.CheckQuestion{Permissions: []string{""}}
			continue
		}
		request.Questions[i] = &consentv1.CheckQuestion{
			Subject: q.Subject, Permissions: []string{q.Permission},
			SubjectType: consentv1.SubjectType(q.SubjectType), SimilarGoods: q.SimilarGoods,
			AlsoKnownAs: q.alsoKnownAs(), Signals: q.Signals.Message(),
		}
	}
	return request, bad, nil
}

func (c *Client) batchOnce(
	ctx context.Context, request *consentv1.BatchCheckRequest, d consent.Consistency,
) ([]Result, error) {
	began := c.o.now()
	r := new(wire.BatchReply)
	err := c.attempt(ctx, time.Time{}, func(ctx context.Context) error {
		return c.conn.Invoke(ctx, consentv1.PermissionService_BatchCheck_FullMethodName, request, r)
	})
	if err != nil {
		return nil, errorOf(err)
	}
	state := dataState{policyVersion: r.PolicyVersion, age: r.Age, bound: r.StalenessBound}
	state.revision, err = consent.ParseRevision(r.Revision)
	if err != nil || len(r.Items) != len(request.GetQuestions()) {
		return nil, errMismatch
	}
	for i := 0; i < len(r.Items) && state.bound == 0; i++ {
		state.inferBoundFrom(r.Items[i].Results)
	}
	if err := c.setAge(&state, d, began); err != nil {
		return nil, err
	}
	results := make([]Result, len(r.Items))
	for i := range r.Items {
		item, asked := &r.Items[i], request.GetQuestions()[i]
		switch {
		case item.Status != nil:
			results[i].Err = itemError(item.Status)
		case len(item.Results) != 1 || item.Results[0].Permission != asked.GetPermissions()[0]:
			return nil, errMismatch
		case item.Considered.Ignored(
			asked.GetAlsoKnownAs(), wire.SignalsOf(asked.GetSignals()),
		) != nil:
			return nil, errOutdated
		default:
			results[i] = state.result(&item.Results[0])
		}
	}
	return results, nil
}

const (
	minThrottledBatch = 1_000 // questions; smaller batches aren't throttled

	// Limits for the total questions of concurrent large batches.
	initialWindow = 4 * answers.MaxQuestions
	maxWindow     = 32 * answers.MaxQuestions
)

// throttle limits concurrent large batches. Replicas process all batches in parallel, so too many
// at once are all late, although a few at a time would all be on time. The limit adapts like the
// congestion window of TCP: it doubles with each round of answers until one is late. A late answer
// halves it, and from then on it grows by one batch per round.
type throttle struct {
	mu         sync.Mutex
	window     int // limit in questions, at first initialWindow
	reductions int // how often the window was halved
	running    int // total questions of the admitted batches
	queue      []*waiter
}

// waiter is a batch that waits for admission or was admitted.
type waiter struct {
	questions  int
	admitted   chan struct{} // closed on admission
	reductions int           // the throttle's reductions at that time
}

// run waits for admission and makes an attempt to have a batch answered. It returns a *lateError if
// the answer took too long.
func (t *throttle) run(ctx context.Context, c *Client, questions int, attempt func() error) error {
	if questions < minThrottledBatch {
		return attempt()
	}
	w := &waiter{questions: questions, admitted: make(chan struct{})}
	t.mu.Lock()
	t.queue = append(t.queue, w)
	t.admit()
	t.mu.Unlock()
	select {
	case <-w.admitted:
	case <-ctx.Done():
		t.mu.Lock()
		defer t.mu.Unlock()
		if at := slices.Index(t.queue, w); at >= 0 {
			t.queue = slices.Delete(t.queue, at, at+1)
		} else {
			t.running -= w.questions
		}
		t.admit()
		return fmt.Errorf("waiting for other large batches of this client: %w", ctx.Err())
	}
	began := time.Now()
	err := c.asLate(attempt(), began)
	var late *lateError
	t.mu.Lock()
	defer t.mu.Unlock()
	t.running -= w.questions
	switch {
	case err == nil && t.reductions == 0:
		t.window = min(t.window+w.questions, maxWindow)
	case err == nil:
		t.window = min(t.window+max(w.questions*w.questions/t.window, 1), maxWindow)
	// Batches that were admitted before the last reduction don't reduce the window again.
	case w.reductions == t.reductions && (errors.As(err, &late) || errors.Is(err, errSilentConn)):
		t.window = max(t.window/2, 1)
		t.reductions++
	}
	t.admit()
	return err
}

// admit admits waiting batches while they fit, oldest first, and always at least one.
func (t *throttle) admit() {
	for len(t.queue) > 0 {
		w := t.queue[0]
		if t.running > 0 && t.running+w.questions > t.window {
			return
		}
		t.running += w.questions
		t.queue = t.queue[1:]
		w.reductions = t.reductions
		close(w.admitted)
	}
}
