package server

import (
	"cmp"
	"errors"
	"slices"
	"sync"

	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/proto/wire"
	"github.com/consentd/consentd/server/internal/auth"
	"github.com/consentd/consentd/server/internal/limits"
	"github.com/consentd/consentd/server/internal/rpcerror"
	"github.com/consentd/consentd/server/internal/views"
	"google.golang.org/grpc"
)

// maxAsyncQuestions is the number of questions of one stream that may wait at the same time. Each
// of them has acquired capacity. Further questions are refused at once, because waiting for
// capacity would block the questions that can be answered immediately.
const maxAsyncQuestions = 1024

// streamCheck answers the checks of many callers on one stream. A question with local data is
// answered by the goroutine that reads the stream: it takes about a microsecond, less than a
// switch to another goroutine. A question that may block gets its own goroutine, so that later
// questions can overtake it. A message costs several times as much as a check, so questions that
// arrive in one message are answered in one message.
func (s *permissionService) streamCheck(_ any, stream grpc.ServerStream) error {
	checks := checkStream{
		service: s,
		stream:  stream,
		slots:   make(chan struct{}, maxAsyncQuestions),
		call:    s.gate.StreamCheckCall(stream.Context()),
	}

	err := checks.run()
	checks.async.Wait()
	return errors.Join(rpcerror.IgnoreEOF(err), checks.sendErr)
}

// checkStream is the state of one call of StreamCheck.
type checkStream struct {
	service *permissionService
	stream  grpc.ServerStream
	call    auth.Call

	// Each question that may block holds an element of slots, and has a goroutine in async.
	slots chan struct{}
	async sync.WaitGroup

	// These buffers belong to the reading goroutine. They are reused for each message, and are
	// empty between two messages.
	questions wire.Questions
	answers   wire.Answers
	deferred  []int // indexes of the questions that may block
	subjects  [limits.MaxStreamQuestions]string

	sendMu  sync.Mutex // gRPC permits one concurrent sender
	sendErr error      // the first error in sending the answer to a deferred question
}

// run answers messages until the stream ends.
func (s *checkStream) run() error {
	for {
		if err := s.stream.RecvMsg(&s.questions); err != nil {
			return err
		}

		if n := len(s.questions.List); n > limits.MaxStreamQuestions {
			return rpcerror.Invalid("also",
				"%d questions in a message: send at most %d", n, limits.MaxStreamQuestions)
		}
		if s.questions.Deep {
			return rpcerror.Invalid("also.also",
				"nested too deeply: put all further questions into the first one")
		}

		if err := s.answerMessage(); err != nil {
			return err
		}
		s.questions.Reset()
		s.answers.Reset()
	}
}

// answerMessage sends one message with the answers that need no waiting. Then it starts a goroutine
// for each question that may block.
func (s *checkStream) answerMessage() error {
	s.deferred = s.deferred[:0]
	s.prefetch()

	for i := range s.questions.List {
		if question := &s.questions.List[i]; !s.tryAnswer(question) {
			s.deferred = append(s.deferred, i)
		}
	}

	if len(s.answers.List) > 0 {
		if err := s.send(&s.answers); err != nil {
			return err
		}
	}

	for _, i := range s.deferred {
		s.answerAsync(s.questions.List[i])
	}
	return nil
}

// answerAsync answers a question in a goroutine, which frees the question's slot.
func (s *checkStream) answerAsync(question wire.StreamQuestion) {
	// The next message reuses the list of permissions.
	question.Check.Permissions = slices.Clone(question.Check.Permissions)

	s.async.Go(func() {
		defer func() { <-s.slots }()
		err := s.send(s.answerBlocking(&question))

		s.sendMu.Lock()
		defer s.sendMu.Unlock()
		s.sendErr = cmp.Or(s.sendErr, err)
	})
}

// prefetch loads the cache lines of the records that the questions of a message need. It is only an
// optimization: it covers the tenant of the first question, and ids that are already normalized.
func (s *checkStream) prefetch() {
	questions := s.questions.List
	hasOneID := len(questions) == 1 && len(questions[0].Check.AlsoKnownAs) == 0
	if !s.service.isSidecar() || hasOneID {
		return
	}

	ctx := s.stream.Context()
	_, tenant, err := s.service.views.Tenant(ctx, questions[0].Check.Tenant, nil, views.NonBlocking)
	if err != nil {
		return
	}

	subjects := s.subjects[:len(questions)]
	for i := range questions {
		subjects[i] = questions[i].Check.Subject
	}
	for i := range questions {
		for _, id := range questions[i].Check.AlsoKnownAs {
			if len(subjects) < cap(subjects) {
				subjects = append(subjects, id)
			}
		}
	}

	defer clear(subjects)
	s.service.reader.cache.Foresee(tenant, subjects)
}

// tryAnswer adds the answer to a question. It returns false if the question may block and has
// acquired a slot.
func (s *checkStream) tryAnswer(question *wire.StreamQuestion) bool {
	answer := s.answers.Add(question.ID, resultCount(&question.Check))
	_, err := s.check(question, &answer.Check, views.NonBlocking)
	if errors.Is(err, views.ErrWouldBlock) {
		select {
		case s.slots <- struct{}{}:
			s.answers.Drop()
			return false
		default:
			err = rpcerror.ErrOverloaded
		}
	}
	s.setError(answer, err)
	return true
}

// answerBlocking returns the answer to one question. It may block.
func (s *checkStream) answerBlocking(question *wire.StreamQuestion) any {
	response, err := s.check(question, newResponse(&question.Check), views.Blocking)
	if proxied, ok := response.(*consentv1.CheckResponse); ok && err == nil {
		return &consentv1.StreamCheckResponse{
			CorrelationId: question.ID,
			Result:        &consentv1.StreamCheckResponse_Check{Check: proxied},
		}
	}

	answer := wire.Answer{ID: question.ID}
	if own, ok := response.(*wire.Reply); ok {
		answer.Check = *own
	}
	s.setError(&answer, err)
	return &wire.Answers{List: []wire.Answer{answer}}
}

// setError replaces the answer by the status of err, unless err is nil.
func (s *checkStream) setError(answer *wire.Answer, err error) {
	if err != nil {
		failure := s.service.statuses.ofItem(s.stream.Context(), err)
		*answer = wire.Answer{ID: answer.ID, Status: failure}
	}
}

func (s *checkStream) send(message any) error {
	s.sendMu.Lock()
	defer s.sendMu.Unlock()
	return s.stream.SendMsg(message)
}

// check decides a question. A panic becomes the error of this question only.
func (s *checkStream) check(
	question *wire.StreamQuestion, response *wire.Reply, mode views.Mode,
) (answer any, err error) {
	ctx := s.stream.Context()
	defer s.service.tasks.Recover(ctx, &err)

	held, err := s.admit(question)
	if err != nil {
		return nil, err
	}
	defer held.Release()

	return s.service.check(ctx, &question.Check, response, mode)
}

// admit validates a question, and acquires capacity for it.
func (s *checkStream) admit(question *wire.StreamQuestion) (held auth.Reservation, err error) {
	if question.None {
		return held, rpcerror.Invalid("check", "missing: send subject and permissions")
	}
	if question.Beyond && s.service.isSidecar() {
		return held, rpcerror.Invalid("check", "the message has fields that this sidecar doesn't "+
			"know: upgrade the sidecar, or call a replica directly")
	}
	return s.call.AdmitQuestion(s.stream.Context(), &question.Check)
}
