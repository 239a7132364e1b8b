// Package answers has the rules by which records become answers. Replicas, sidecars and the SDK
// share them, so that no opt-out applies in one of them and is lost in another.
package answers

import (
	"iter"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/signals"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/proto/wire"
)

// Limits of the API.
const (
	MaxFurtherIDs  = 7      // of a question, besides its subject, and of an event that links ids
	MaxPermissions = 64     // of a question
	MaxQuestions   = 10_000 // of a batch
)

// Moment is the time at which answers are given from a view.
type Moment struct {
	Times consent.Interval // all times that it may be
	Age   time.Duration    // of the view
	left  time.Duration    // until the view is stale
}

// At returns the moment at a reading of the local clock, and whether the view may still be used
// then. The clock has to be read after the records, so that every pause before it counts.
func At(v consent.View, now time.Time) (m Moment, fresh bool) {
	age, fresh := v.Age(now)
	return Moment{Times: v.Interval(now), Age: age, left: v.Bound - age}, fresh
}

// CacheFor returns how long an answer may be cached: until its next change by the latest possible
// clock, zero for none, and no longer than the view stays fresh. It returns zero for an answer that
// mustn't be cached.
func (m *Moment) CacheFor(change consent.Time) time.Duration {
	left := m.left
	if change != 0 {
		// Times are cut to milliseconds, so the latest clock may be ahead by almost another one.
		unchanged := change - m.Times.Latest - 1
		if unchanged < consent.Time(left/time.Millisecond) {
			left = time.Duration(unchanged) * time.Millisecond
		}
	}
	return max(left, 0)
}

// Signals decodes the signals of a request, nil for none. It is short enough to be inlined, so that
// its result stays on the caller's stack.
func Signals(s *wire.Signals) *signals.Answers {
	if s == nil {
		return nil
	}
	decoded := signals.Decode(s)
	return &decoded
}

// Decide is consent.DecideWithin for a question with signals. If they name vendors, it also returns
// the allowed ones, nil for none.
func (m *Moment) Decide(
	p *consent.Policy, permission *consent.Permission, r consent.Record, q consent.Question,
	s *signals.Answers,
) (consent.Decision, *[]uint32) {
	latest := m.Times.Latest.Std()
	if !s.NamesVendors() {
		q.Signal = s.For(p, permission, latest)
		return consent.DecideWithin(permission, r, q, m.Times), nil
	}
	d := s.DecideVendors(p, permission, r, q, m.Times, latest)
	if len(d.Allowed) == 0 {
		return d.Decision, nil
	}
	allowed := d.Allowed
	return d.Decision, &allowed
}

// Remaining returns how long an answer of another process may still be cached, which said cacheFor
// some time ago. Left is the time until its data is stale here.
func Remaining(cacheFor, elapsed, left time.Duration) time.Duration {
	return max(min(cacheFor-elapsed, left), 0)
}

// Elapsed returns the time since an earlier reading of the local clock, by the monotonic or the
// wall clock, whichever moved more. Either may stand still while a machine is suspended.
func Elapsed(since, now time.Time) time.Duration {
	return max(now.Sub(since), time.Duration(now.UnixNano()-since.UnixNano()), 0)
}

// Explained returns the answers in an explanation, with those to its further questions.
func Explained(r *consentv1.ExplainResponse) iter.Seq[*consentv1.Answer] {
	return func(yield func(*consentv1.Answer) bool) {
		for _, explanation := range r.GetExplanations() {
			if answer := explanation.GetAnswer(); answer != nil && !yield(answer) {
				return
			}
		}
		for _, further := range r.GetAlso() {
			for answer := range Explained(further) {
				if !yield(answer) {
					return
				}
			}
		}
	}
}

// ConsidersAll reports whether an explanation is about the time of its question, and considers all
// further ids and signals of it and of the further questions: see wire.Considered.Ignored.
func ConsidersAll(q *consentv1.ExplainRequest, r *consentv1.ExplainResponse) bool {
	if q.GetAt() != nil && !proto.Equal(q.GetAt(), r.GetAt()) {
		return false
	}
	for i, further := range r.GetAlso() {
		if i < len(q.GetAlso()) && !ConsidersAll(q.GetAlso()[i], further) {
			return false
		}
	}
	for _, explanation := range r.GetExplanations() {
		if explanation.GetAnswer() != nil { // a refused question has none, and considers nothing
			return wire.ConsideredOf(r.GetConsidered()).Ignored(
				q.GetAlsoKnownAs(), wire.SignalsOf(q.GetSignals())) == nil
		}
	}
	return true
}

// Receive adjusts an answer of another process: how long it may be cached is measured from now, and
// older versions leave out whether it allows.
func Receive(a *consentv1.Answer, elapsed, left time.Duration) {
	a.CacheFor = ReceiveCacheFor(a.GetCacheFor(), elapsed, left)
	a.Allowed = a.GetDecision() == consentv1.Decision_DECISION_ALLOW
}

// ReceiveCacheFor is Remaining for a message, which is nil for zero.
func ReceiveCacheFor(cacheFor *durationpb.Duration, elapsed, left time.Duration) *durationpb.Duration {
	if kept := Remaining(cacheFor.AsDuration(), elapsed, left); kept > 0 {
		return durationpb.New(kept)
	}
	return nil
}
