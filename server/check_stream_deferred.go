package server

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/consentd/consentd/internal/api/checkcore"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/proto/wire"
	"github.com/consentd/consentd/server/internal/auth"
	"github.com/consentd/consentd/server/internal/readview"
)

// maxDeferredQuestions limits the waiting checks per stream. Excess checks are rejected
// immediately, because waiting for a slot would block the checks that can be answered locally.
const maxDeferredQuestions = 1024

// missTimeout limits how long one slow fetch can delay the other cache misses in the same message.
// The fetch keeps running after the timeout, and the check that needs its record waits for it.
const missTimeout = 20 * time.Millisecond

// deferredQuestion is a streamed check that is waiting for a record, a revision or a replica. It
// holds its admission reservation and one of the stream's slots until it is answered.
type deferredQuestion struct {
	wire.StreamQuestion
	held auth.Reservation
}

// missGroup collects the checks of one message that missed a sidecar's cache. It is pooled.
type missGroup struct {
	questions []deferredQuestion
	records   checkcore.Batch // nil unless the server is a sidecar
	answers   wire.Answers
}

func (s *permissionService) getMissGroup() *missGroup {
	if group, ok := s.missGroups.Get().(*missGroup); ok {
		return group
	}

	group := new(missGroup)
	if s.reader.batcher != nil {
		group.records = s.reader.batcher.NewBatch()
	}
	return group
}

func (s *permissionService) putMissGroup(group *missGroup) {
	clear(group.questions)
	group.questions = group.questions[:0]
	group.answers.Reset()
	if group.records != nil {
		group.records.Reset()
	}
	s.missGroups.Put(group)
}

// startDeferred starts one goroutine for the cache misses of a message, and one for each of its
// other deferred checks.
func (s *checkStream) startDeferred() {
	for _, question := range s.blocked {
		s.startBlocking(question)
	}

	if misses := s.misses; len(misses.questions) > 0 {
		s.async.Go(func() { s.answerMisses(misses) })
	} else {
		s.service.putMissGroup(misses)
	}
	s.blocked, s.misses = nil, nil
}

func (s *checkStream) startBlocking(question deferredQuestion) {
	// The check may wait for seconds, and the rest of its message may be a long list.
	question.Check.Detach()
	s.async.Go(func() { s.answerBlocking(&question) })
}

// answerMisses fetches a group's records, and sends the answers in one message. A check whose
// record is late, or has changed since it was read, continues in its own goroutine.
func (s *checkStream) answerMisses(group *missGroup) {
	defer s.service.putMissGroup(group)
	ctx, cancel := context.WithTimeout(s.stream.Context(), missTimeout)
	defer cancel()
	_ = s.service.tasks.Try(ctx, func() error { // after a panic, each check fetches separately
		group.records.Fetch(ctx)
		return nil
	})

	for i := range group.questions {
		question := &group.questions[i]
		answer := group.answers.Add(question.ID, resultCount(&question.Check))

		_, err := s.check(
			&question.StreamQuestion, &answer.Check, readview.NonBlocking, group.records)
		if errors.Is(err, readview.ErrWouldBlock) {
			group.answers.Drop()
			s.startBlocking(*question)
			continue
		}
		question.held.Release()
		s.setError(answer, &question.Check, err)
	}

	if n := len(group.answers.List); n > 0 {
		s.sendDeferred(&group.answers, n)
	}
}

// answerBlocking sends the answer to one check. It may block.
func (s *checkStream) answerBlocking(question *deferredQuestion) {
	response, err := s.check(
		&question.StreamQuestion, newResponse(&question.Check), readview.Blocking, nil)
	question.held.Release()

	if proxied, ok := response.(*consentv1.CheckResponse); ok && err == nil {
		s.sendDeferred(&consentv1.StreamCheckResponse{
			CorrelationId: question.ID,
			Check:         proxied,
		}, 1)
		return
	}

	answer := wire.Answer{ID: question.ID}
	if own, ok := response.(*wire.Reply); ok {
		answer.Check = *own
	}
	s.setError(&answer, &question.Check, err)
	s.sendDeferred(&wire.Answers{List: []wire.Answer{answer}}, 1)
}

// sendDeferred sends a message with the answers to deferred checks, and frees their slots.
func (s *checkStream) sendDeferred(message any, questions int) {
	s.sendMu.Lock()
	defer s.sendMu.Unlock()
	s.sendErr = cmp.Or(s.sendErr, s.stream.SendMsg(message))

	for range questions {
		<-s.slots
	}
}
