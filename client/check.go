package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/answers"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/proto/wire"
)

// Allowed reports whether a purpose may be pursued, for callers that only branch. It is false on
// every error. Errors that only a developer can fix are logged, see WithLogger: an unknown
// permission or tenant, an invalid subject id, and swapped arguments. Unanswered counts all errors.
// A visitor without an id is denied, without an error or a request.
//
// Allowed drops the obligations of an ALLOW, so it isn't enough for some permissions. Use Check and
// Answer.Obligations for these:
//
//   - calls (a channel of the kind phone), and purposes whose policy sets dormant_after: record
//     each use (consent.LogUse), or the consent falls dormant;
//   - purposes with the basis existing_customer: each message must explain how to object
//     (consent.ShowOptOut).
func (c *Client) Allowed(ctx context.Context, subject, permission string) bool {
	answer, err := c.Check(ctx, Question{Subject: subject, Permission: permission})
	if err == nil {
		return answer.Allowed
	}
	if !isMistake(err) || subject == "" {
		return false
	}
	text := "check failed, denying: correct the program, its token or the policy"
	// The permission may be a subject's id, which must not be logged.
	areSwapped := consent.ValidPermission(permission) != nil ||
		strings.Contains(subject, "/") && !strings.Contains(permission, "/") &&
			consent.ValidPermission(subject) == nil
	if errors.Is(err, ErrUnknownPermission) && areSwapped {
		text = "check failed, denying: unknown permission; pass the subject first, then the " +
			"permission"
		err = ErrUnknownPermission // without the name
	}
	if c.mistakeLimiter.Allow(text + err.Error() + c.tenant) {
		c.mistakeLog().Warn(text, "tenant", c.tenant, "error", err)
	}
	return false
}

// isMistake reports whether only a developer or an operator can fix an error.
func isMistake(err error) bool {
	return isAny(err, ErrUnknownPermission, consent.ErrUnknownTenant, ErrInvalid, ErrUnauthenticated,
		ErrPermissionDenied, ErrUnimplemented)
}

// Check decides one permission of one subject. A denial is an answer. An error means that there is
// no answer, and is never a permission. Check returns consent.ErrStale or consent.ErrNotReady (of
// which ErrUnreachable is one) after it tried other replicas, ErrUnknownPermission,
// consent.ErrUnknownTenant, consent.ErrOverloaded, consent.ErrEpoch for a revision in the question,
// consent.ErrUpgrade if no server knows the question's further ids or signals, ErrInvalid,
// ErrClosed, or the context's error. It returns consent.ErrLostWrites at once, which is an
// ErrStale.
func (c *Client) Check(ctx context.Context, q Question) (Answer, error) {
	answer, err := c.check(ctx, &q)
	if err != nil {
		c.noteUnanswered(err)
	}
	return answer, err
}

func (c *Client) check(ctx context.Context, q *Question) (Answer, error) {
	if err := q.check(); err != nil {
		return Answer{}, err
	}
	if c.usesNearCache() {
		answer, err := c.near.check(ctx, c, q)
		if errors.Is(err, errNoDeadline) {
			ctx, cancel := withTimeout(ctx, c.o.timeout)
			defer cancel()
			return c.check(ctx, q)
		}
		if err == nil || !isLocalError(err) {
			return answer, asError(err)
		}
	}
	r, err := c.checkRemote(ctx, q, nil)
	if err != nil {
		return Answer{}, err
	}
	if r.several != nil || r.single.Permission != q.Permission {
		return Answer{}, errMismatch
	}
	answer := r.result(&r.single)
	if answer.Err != nil {
		return Answer{}, answer.Err
	}
	return answer.Answer, nil
}

// CheckAll decides 1 to 64 permissions of one subject with one lookup, and ignores the question's
// Permission. It returns one result for each permission, in order. If CheckAll itself fails, with
// an error as from Check, every result is denied and has that error too.
func (c *Client) CheckAll(
	ctx context.Context, q Question, permissions ...string,
) ([]Result, error) {
	results, err := c.checkAll(ctx, &q, permissions)
	if err != nil {
		c.noteUnanswered(err)
		results = failedResults(len(permissions), err)
	}
	return results, err
}

func (c *Client) checkAll(
	ctx context.Context, q *Question, permissions []string,
) ([]Result, error) {
	if n := len(permissions); n == 0 || n > answers.MaxPermissions {
		return nil, invalid("permissions",
			fmt.Sprintf("has %d names: ask for 1 to %d", n, answers.MaxPermissions))
	}
	if err := q.check(); err != nil {
		return nil, err
	}
	if c.usesNearCache() {
		results, err := c.near.checkAll(ctx, c, q, permissions)
		if errors.Is(err, errNoDeadline) {
			ctx, cancel := withTimeout(ctx, c.o.timeout)
			defer cancel()
			return c.checkAll(ctx, q, permissions)
		}
		if err == nil || !isLocalError(err) {
			return results, asError(err)
		}
	}
	r, err := c.checkRemote(ctx, q, permissions)
	if err != nil {
		return nil, err
	}
	if r.several == nil {
		r.several = []wire.Result{r.single}
	}
	if len(r.several) != len(permissions) {
		return nil, errMismatch
	}
	results := make([]Result, len(permissions))
	for i := range results {
		if r.several[i].Permission != permissions[i] {
			return nil, errMismatch
		}
		results[i] = r.result(&r.several[i])
	}
	return results, nil
}

// checkRemote sends a question to a replica.
func (c *Client) checkRemote(
	ctx context.Context, q *Question, permissions []string,
) (r reply, err error) {
	if err := q.checkText(c.tenant, permissions); err != nil {
		return reply{}, err
	}
	// Otherwise a select might still accept an answer that has arrived.
	if err := ctx.Err(); err != nil {
		return reply{}, asError(err)
	}
	deadline := c.deadline(ctx)
	hasFallbacks := len(c.o.conn.fallbacks) > 0
	if c.o.unary || hasFallbacks || q.AlsoKnownAs != nil || q.Signals != nil {
		ctx = withRoute(ctx)
	}
	end, stream := deadline, c.streams.current.Load()
	began := time.Now()
	ends, _ := ctx.Deadline()
	limit := cmp.Or(deadline, ends).Sub(began)
	if !c.breaker.admit(began, limit) {
		return reply{}, errBreakerOpen
	}
	if hasFallbacks {
		end = began.Add(limit / 2) // of the first attempt
	}
	err = c.query(ctx, deadline, q.Consistency, func(d consent.Consistency) (err error) {
		r, err = c.checkOnce(ctx, end, q, permissions, d)
		if end != deadline && errors.Is(err, context.DeadlineExceeded) && ctx.Err() == nil {
			c.streams.leave(cmp.Or(stream, c.streams.current.Load()))
			err = errHalfTime
		}
		end = deadline
		return err
	})
	if err == nil || q.Consistency == (consent.Consistency{}) { // others may wait for the leader
		c.breaker.note(err, began, limit)
	}
	return r, err
}

var errMismatch = asError(fmt.Errorf("the reply doesn't match the request: %w", ErrInternal))

// checkOnce makes one attempt, on the shared stream or by a unary call. A unary call is used for
// full consistency, because such questions may wait for long and a stream has room for few of them;
// if no stream accepts the question; if the stream's replica is too old for the question or refuses
// the caller, because another may not; and if the stream's answer is older than required. The last
// case happens because the stream omits a required revision that earlier answers had reached, and a
// sidecar may have had those answers from a replica.
func (c *Client) checkOnce(
	ctx context.Context, deadline time.Time, q *Question, permissions []string,
	d consent.Consistency,
) (r reply, err error) {
	err = errNoStream
	began := c.o.now()
	if !c.o.unary && !d.Full {
		r, err = c.streams.check(ctx, deadline, c.requestTenant, q, permissions, d)
	}
	if err != nil && (isAny(err, errNoStream, consent.ErrUpgrade) ||
		len(c.o.conn.fallbacks) > 0 && isRefusal(err)) ||
		err == nil && !includes(r.revision, d.AtLeast) {
		began = c.o.now()
		r, err = c.checkUnary(ctx, deadline, q, permissions, d)
	}
	if err != nil {
		return reply{}, err
	}
	err = c.setAge(&r.dataState, d, began)
	return r, err
}

// checkUnary makes one attempt by a unary call.
func (c *Client) checkUnary(
	ctx context.Context, deadline time.Time, q *Question, permissions []string,
	d consent.Consistency,
) (reply, error) {
	if permissions == nil {
		permissions = []string{q.Permission}
	}
	request, answer := questionOf(c.requestTenant, q, permissions), new(wire.Reply)
	request.Consistency = consistencyOf(d)
	const method = consentv1.PermissionService_Check_FullMethodName
	err := c.attempt(ctx, deadline, func(ctx context.Context) error {
		return c.conn.Invoke(ctx, method, &request, answer)
	})
	if err != nil {
		return reply{}, errorOf(err)
	}
	if answer.Considered.Ignored(request.AlsoKnownAs, request.Signals) != nil {
		return reply{}, errOutdated
	}
	revision, err := consent.ParseRevision(answer.Revision)
	return replyOf(answer, revision), err
}

// mistakeInterval is the minimum time between two equal log lines.
const mistakeInterval = time.Minute

// mistakeLog returns the logger for errors that only a developer can fix.
func (c *shared) mistakeLog() *slog.Logger { return cmp.Or(c.o.mistakes, slog.Default()) }

// Explain returns how each row of the decision table decides permissions of a subject, and how to
// remedy a denial. With At in the request, the answer is the one of that past time. If the request
// has no tenant, the client's is used. If it has no consistency, the data includes this client's
// writes. It returns the same errors as Check.
func (c *Client) Explain(
	ctx context.Context, r *consentv1.ExplainRequest,
) (*consentv1.ExplainResponse, error) {
	request := proto.CloneOf(r)
	request.Tenant = cmp.Or(request.GetTenant(), c.requestTenant)
	if err := checkMessage(request); err != nil {
		return nil, err
	}
	at, err := consent.ParseRevision(r.GetConsistency().GetAtLeast())
	if err != nil {
		return nil, invalid("consistency.at_least", "isn't a valid revision: copy it unchanged from a "+
			"reply")
	}
	ctx, cancel := withTimeout(withRoute(ctx), c.o.timeout)
	defer cancel()
	var reply *consentv1.ExplainResponse
	asked := consent.Consistency{AtLeast: at, Full: r.GetConsistency().GetFullyConsistent()}
	err = c.query(ctx, c.deadline(ctx), asked, func(d consent.Consistency) (err error) {
		request.Consistency = consistencyOf(d)
		began := c.o.now()
		err = c.attempt(ctx, time.Time{}, func(ctx context.Context) (err error) {
			reply, err = c.permissions.Explain(ctx, request)
			return err
		})
		if err != nil {
			return errorOf(err)
		}
		if !answers.ConsidersAll(request, reply) {
			return errOutdated
		}
		if request.GetAt() != nil { // a past answer doesn't age
			return nil
		}
		state := explainedState(reply)
		if state.revision, err = consent.ParseRevision(reply.GetRevision()); err != nil {
			return errMismatch
		}
		err = c.setAge(&state, d, began)
		reply.Age = durationpb.New(state.age)
		for answer := range answers.Explained(reply) {
			answers.Receive(answer, state.elapsed, state.maxAge-state.age)
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	return reply, nil
}

// explainedState returns the age and the staleness bound of the data behind an explanation.
func explainedState(r *consentv1.ExplainResponse) dataState {
	state := dataState{age: r.GetAge().AsDuration(), bound: wire.FromMillis(r.GetStalenessBoundMs())}
	for a := range answers.Explained(r) {
		state.inferBound(a.GetCacheFor().AsDuration(), a.GetNextChange() != nil)
	}
	return state
}
