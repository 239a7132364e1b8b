package server

import (
	"cmp"
	"errors"
	"slices"
	"sync"

	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/proto/wire"
	"github.com/consentd/consentd/server/callers"
	"github.com/consentd/consentd/server/internal/rpcerror"
	"google.golang.org/grpc"
)

// maxAsyncQuestions is the number of questions of one stream that may wait at the same time. Each
// of them has acquired capacity. Further ones are refused at once, because waiting for capacity
// would block the questions that can be answered immediately.
const maxAsyncQuestions = 1024

// maxQuestionsPerMessage bounds the delay of the first answer by the last question.
const maxQuestionsPerMessage = 64

// streamCheck answers the checks of many callers on one stream. A question with local data is
// answered by the goroutine that reads the stream: it takes about a microsecond, less than a
// handover to another goroutine. A question that may block gets its own goroutine, so that later
// ones can overtake it. A message costs several times as much as a check, so questions that arrive
// in one message are answered in one message.
func (s *permissionService) streamCheck(_ any, stream grpc.ServerStream) error {
	caller, _ := stream.Context().Value(callerKey{}).(*callers.Caller)
	a := checkStream{
		service: s, stream: stream, slots: make(chan struct{}, maxAsyncQuestions), caller: caller,
		load: s.callerLoad(stream.Context()),
	}
	err := a.run()
	a.async.Wait()
	return errors.Join(ignoreEOF(err), a.sendErr)
}

type checkStream struct {
	service *permissionService
	stream  grpc.ServerStream
	caller  *callers.Caller
	load    *callerLoad // nil if callers aren't known
	slots   chan struct{}
	async   sync.WaitGroup

	// Buffers of the reading goroutine. They are reused for each message, and empty while it waits
	// for the next one.
	questions wire.Questions
	answers   wire.Answers
	deferred  []int // indexes of the questions that may block
	subjects  [maxQuestionsPerMessage]string

	sendMu  sync.Mutex // gRPC permits one concurrent sender
	sendErr error      // of the first answer that couldn't be sent
}

func (a *checkStream) run() error {
	for {
		if err := a.stream.RecvMsg(&a.questions); err != nil {
			return err
		}
		if n := len(a.questions.List); n > maxQuestionsPerMessage {
			return rpcerror.Invalid("also", "%d questions in a message: send at most %d", n,
				maxQuestionsPerMessage)
		}
		if a.questions.Deep {
			return rpcerror.Invalid("also.also", "nested too deeply: put all further questions into the "+
				"first one")
		}
		if err := a.answerMessage(); err != nil {
			return err
		}
		a.questions.Reset()
		a.answers.Reset()
	}
}

// answerMessage sends one message with the answers to all questions that can't block, or mustn't.
// Then it starts goroutines for the others.
func (a *checkStream) answerMessage() error {
	a.deferred = a.deferred[:0]
	a.prefetch()
	for i := range a.questions.List {
		if question := &a.questions.List[i]; !a.tryAnswer(question) {
			a.deferred = append(a.deferred, i)
		}
	}
	if len(a.answers.List) > 0 {
		if err := a.send(&a.answers); err != nil {
			return err
		}
	}
	for _, i := range a.deferred { // each holds a slot
		question := a.questions.List[i]
		// the next message reuses the list
		question.Check.Permissions = slices.Clone(question.Check.Permissions)
		a.async.Go(func() {
			defer func() { <-a.slots }()
			err := a.send(a.answerBlocking(&question))
			a.sendMu.Lock()
			defer a.sendMu.Unlock()
			a.sendErr = cmp.Or(a.sendErr, err)
		})
	}
	return nil
}

// prefetch loads the cache lines of the records that the questions of a message need. It is only an
// optimization: it covers the tenant of the first question, and ids that are already normalized.
func (a *checkStream) prefetch() {
	questions := a.questions.List
	if a.service.cache == nil || len(questions) == 1 && len(questions[0].Check.AlsoKnownAs) == 0 {
		return
	}
	_, tenant, err := a.service.viewTenant(a.stream.Context(), questions[0].Check.Tenant, nil,
		nonBlocking)
	if err != nil {
		return
	}
	subjects := a.subjects[:len(questions)]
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
	a.service.cache.Foresee(tenant, subjects)
}

// tryAnswer adds the answer to a question. It returns false if the question may block and has
// acquired a slot.
func (a *checkStream) tryAnswer(question *wire.StreamQuestion) bool {
	answer := a.answers.Add(question.ID, resultCount(&question.Check))
	_, err := a.check(question, &answer.Check, nonBlocking)
	if errors.Is(err, errWouldBlock) {
		select {
		case a.slots <- struct{}{}:
			a.answers.Drop()
			return false
		default:
			err = rpcerror.ErrOverloaded
		}
	}
	a.setError(answer, err)
	return true
}

// answerBlocking returns the answer to one question. It may block.
func (a *checkStream) answerBlocking(question *wire.StreamQuestion) any {
	reply, err := a.check(question, newReply(&question.Check), blocking)
	if proxied, ok := reply.(*consentv1.CheckResponse); ok && err == nil {
		return &consentv1.StreamCheckResponse{
			CorrelationId: question.ID,
			Result:        &consentv1.StreamCheckResponse_Check{Check: proxied},
		}
	}
	answer := wire.Answer{ID: question.ID}
	if own, ok := reply.(*wire.Reply); ok {
		answer.Check = *own
	}
	a.setError(&answer, err)
	return &wire.Answers{List: []wire.Answer{answer}}
}

// setError replaces the answer by an error, if there is one.
func (a *checkStream) setError(answer *wire.Answer, err error) {
	if err != nil {
		*answer = wire.Answer{ID: answer.ID, Status: a.service.itemStatus(a.stream.Context(), err)}
	}
}

func (a *checkStream) send(message any) error {
	a.sendMu.Lock()
	defer a.sendMu.Unlock()
	return a.stream.SendMsg(message)
}

// check decides a question. A panic becomes the error of this question only.
func (a *checkStream) check(
	question *wire.StreamQuestion, reply *wire.Reply, mode blockingMode,
) (answer any, err error) {
	ctx := a.stream.Context()
	defer a.service.recoverTo(ctx, &err)
	held, err := a.admit(question)
	if err != nil {
		return nil, err
	}
	defer held.release()
	return a.service.check(ctx, &question.Check, reply, mode)
}

// admit validates a question, and acquires capacity for it.
func (a *checkStream) admit(question *wire.StreamQuestion) (held reservation, err error) {
	if question.None {
		return held, rpcerror.Invalid("check", "missing: send subject and permissions")
	}
	if question.Beyond && a.service.cache != nil {
		return held, rpcerror.Invalid("check", "the message has fields that this sidecar doesn't know: "+
			"upgrade the sidecar, or call a replica directly")
	}
	if err := a.service.checkRequest(a.stream.Context(),
		consentv1.PermissionService_StreamCheck_FullMethodName, a.caller, &question.Check); err != nil {
		return held, err
	}
	if err := checkSize(question.Check.Size()); err != nil {
		return held, err
	}
	if a.load != nil && a.load.maxChecks.Load() > 0 && a.load.delay(a.service.Now(), 1) > 0 {
		a.load.refused.Inc()
		return held, errCallerOverloaded
	}
	return a.service.admission.acquire(a.load)
}
