package server

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/consentd/consentd/internal/test/testcrash"
	"github.com/consentd/consentd/internal/test/testlong"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"google.golang.org/protobuf/proto"
)

// TestWritesAreSerializable lets several clients write, resend, retry and import for each person at
// once, at replicas that lag. Each final answer must equal that of a naive oracle for some order of
// the acknowledged calls that agrees with real time.
func TestWritesAreSerializable(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	const people, atOnce = 240, 30

	leader, followers := startCluster(t)
	leader.put(t, "purposes: {ads: {profiling_for_marketing: true, bases: [consent]}}")
	followers[0].link.SetRoundTrip(10 * time.Millisecond)
	followers[1].link.SetRoundTrip(80 * time.Millisecond)
	replicas := []*replica{leader, followers[0], followers[1]}

	seed := testcrash.Seed(t)
	all := make([]*serialPerson, people)
	for i := range all {
		random := rand.New(rand.NewPCG(seed, uint64(i)))
		all[i] = newSerialPerson(fmt.Sprint("person-", i), random, replicas)
	}
	for group := range slices.Chunk(all, atOnce) {
		var running sync.WaitGroup
		for _, p := range group {
			running.Go(func() { p.run(t) })
		}
		running.Wait()
	}

	allowed := 0
	for _, p := range all {
		reply := must[*consentv1.CheckResponse](t)(leader.permissions.Check(background(t),
			&consentv1.CheckRequest{
				Subject: p.id, Permissions: []string{"ads"}, Consistency: fullyConsistent,
			}))
		got := reply.GetResults()[0].GetAnswer().GetAllowed()
		if !hasSerialOrder(nil, p.calls, got) {
			t.Errorf("Check(%s) allowed = %t, want %t in every order of:\n%s", p.id, got, !got, p)
		}
		if got {
			allowed++
		}
	}
	if allowed < people/10 || allowed > people*9/10 {
		t.Errorf("%d of %d people are allowed, want both answers to be common", allowed, people)
	}
}

// statement is an event as the oracle sees it.
type statement struct {
	reference string // empty for an opt-out
	// daysAgo is the event's own time. Zero stands for the present, whose events are ordered as
	// their calls are.
	daysAgo int
	// isUntimed marks a consent with neither a time nor a request id.
	isUntimed bool

	// sinceMidnight orders the events of one day.
	sinceMidnight time.Duration
	isForm        bool
	// isCut marks a copy whose time is that of its original, cut short or read in another zone.
	isCut bool
}

// oracleAllows reads the statements in the order of their arrival.
func oracleAllows(statements []statement) bool {
	const day = 24 * time.Hour
	const never = -1000 * day
	optedOutAt := never
	firstUse := map[string]time.Duration{}
	isFormFirst := map[string]bool{}
	allows := func() bool {
		for _, at := range firstUse {
			if at > optedOutAt {
				return true
			}
		}
		return false
	}

	for arrival, s := range statements {
		at := s.sinceMidnight - time.Duration(s.daysAgo)*day
		if s.daysAgo == 0 {
			at = time.Duration(arrival)
		}

		first, isUsed := firstUse[s.reference]
		switch {
		case s.reference == "":
			optedOutAt = max(optedOutAt, at)
		case s.isUntimed && optedOutAt != never && !allows():
		case s.isCut && isFormFirst[s.reference]:
		case !isUsed || at < first:
			firstUse[s.reference] = at
			isFormFirst[s.reference] = s.isForm
		}
	}
	return allows()
}

// hasSerialOrder reports whether the oracle gives the answer if the remaining calls follow the
// given statements in some order. A call can't precede one that had ended before it began.
func hasSerialOrder(done []statement, remaining []*serialCall, answer bool) bool {
	if len(remaining) == 0 {
		return oracleAllows(done) == answer
	}

	for i, next := range remaining {
		hasEnded := func(other *serialCall) bool { return other.ended < next.began }
		if slices.ContainsFunc(remaining, hasEnded) {
			continue
		}
		others := slices.Delete(slices.Clone(remaining), i, i+1)
		if hasSerialOrder(slices.Concat(done, next.statements), others, answer) {
			return true
		}
	}
	return false
}

// serialCall is a call with its place in real time. Its retries don't count as calls.
type serialCall struct {
	name         string
	statements   []statement
	began, ended int64

	send func(context.Context, *replica) error
	at   *replica
}

// serialPerson is a person whose clients each make some calls in turn.
type serialPerson struct {
	id       string
	random   *rand.Rand
	replicas []*replica
	days     []int // the unused times, because ties have rules of their own

	clients [][]*serialCall
	calls   []*serialCall
	clock   atomic.Int64
}

func newSerialPerson(id string, random *rand.Rand, replicas []*replica) *serialPerson {
	p := &serialPerson{id: id, random: random, replicas: replicas, days: random.Perm(30)}
	p.clients = make([][]*serialCall, 3)
	calls := 4 + random.IntN(2)
	if random.IntN(3) == 0 {
		p.clients, calls = p.consentAndCutCopies(), 1
	}
	for range calls {
		client := &p.clients[random.IntN(len(p.clients))]
		*client = append(*client, p.randomCall())
	}
	if random.IntN(4) == 0 {
		p.clients = append(p.clients, p.changeOfMind())
	}

	for _, calls := range p.clients {
		for _, call := range calls {
			call.at = replicas[random.IntN(len(replicas))]
		}
	}
	return p
}

func (p *serialPerson) nextDay() int {
	day := p.days[0] + 1
	p.days = p.days[1:]
	return day
}

// randomCall returns a consent or an opt-out. Consents share two references, so most are resent.
func (p *serialPerson) randomCall() *serialCall {
	day := p.nextDay()
	reference := fmt.Sprint("forms/", p.random.IntN(2))

	switch p.random.IntN(10) {
	case 0, 1, 2:
		return p.throughAnyEntrance(withdrawalOn(p.id, day), statement{daysAgo: day})
	case 3:
		erasure := noOn(p.id, consentv1.EventKind_EVENT_KIND_ERASED, day)
		return p.throughAnyEntrance(erasure, statement{daysAgo: day})
	case 4:
		reference = fmt.Sprint("untimed/", day)
		return p.write("untimed consent", events(yesOn(p.id, reference, 0)),
			statement{reference: reference, isUntimed: true})
	default:
		return p.throughAnyEntrance(yesOn(p.id, reference, day),
			statement{reference: reference, daysAgo: day})
	}
}

// consentAndCutCopies returns the calls of three clients. A person refuses, and consents seconds
// later. A sync sends that consent twice, with a less exact time.
func (p *serialPerson) consentAndCutCopies() [][]*serialCall {
	const exact = 9*time.Hour + 14*time.Minute + 40250*time.Millisecond
	cuts := []time.Duration{
		exact.Truncate(time.Second), exact.Truncate(time.Minute), 0,
		exact.Truncate(time.Second) - time.Hour, exact.Truncate(time.Minute) - 330*time.Minute,
	}
	cut := cuts[p.random.IntN(len(cuts))]

	// The entrances are random, so some originals aren't forms, and some copies are.
	day := p.nextDay()
	call := func(e *consentv1.Event, at time.Duration, entrance int) *serialCall {
		midnight := e.GetOccurredAt().AsTime().Truncate(24 * time.Hour)
		s := statement{
			reference: e.GetEvidence().GetReference(), daysAgo: day, sinceMidnight: at,
			isForm: entrance == inForm, isCut: at == cut && entrance != inForm,
		}
		return p.through(entrance, occurred(e, midnight.Add(at)), s)
	}
	consent := func() *consentv1.Event { return yesOn(p.id, "forms/exact", day) }

	// A stream would correct the refusal for a slow clock, which the oracle doesn't know.
	notInStream := func() int { return []int{inForm, inForm, inWrite, inFile}[p.random.IntN(4)] }
	refusal := call(withdrawalOn(p.id, day), exact-35*time.Second, notInStream())
	original := call(consent(), exact, notInStream())
	copies := []*serialCall{
		call(consent(), cut, p.random.IntN(entrances)), call(consent(), cut, inFile),
	}
	if p.random.IntN(4) == 0 {
		return [][]*serialCall{{refusal}, {original}, copies}
	}
	return [][]*serialCall{{refusal}, {original, copies[0]}, copies[1:][:p.random.IntN(2)]}
}

// The entrances through which an event can be written.
const (
	inForm = iota
	inFile
	inStream
	inWrite
	entrances
)

// throughAnyEntrance returns a call that sends the event in a write, a form, a file or a stream.
func (p *serialPerson) throughAnyEntrance(e *consentv1.Event, s statement) *serialCall {
	return p.through(p.random.IntN(entrances), e, s)
}

func (p *serialPerson) through(entrance int, e *consentv1.Event, s statement) *serialCall {
	name := e.GetKind().String()
	call := &serialCall{statements: []statement{s}}

	switch {
	case entrance == inForm && e.GetKind() != consentv1.EventKind_EVENT_KIND_ERASED:
		call.name = name + " in a form"
		call.send = func(ctx context.Context, r *replica) error { return sendAsForm(ctx, r, e) }
	case entrance == inFile || entrance == inStream:
		isLive := entrance == inStream
		call.name = fmt.Sprintf("%s in an import, live: %t", name, isLive)
		call.send = func(ctx context.Context, r *replica) error {
			return sendAsRow(ctx, r, e, isLive)
		}
	default:
		return p.write(name, withRequestID(0, e), s)
	}
	return call
}

func (p *serialPerson) write(
	name string, request *consentv1.WriteEventsRequest, statements ...statement,
) *serialCall {
	send := func(ctx context.Context, r *replica) error {
		_, err := r.records.WriteEvents(ctx, request)
		return err
	}
	return &serialCall{name: name + " in a write", statements: statements, send: send}
}

// changeOfMind returns the calls of a client that opts out beside a resent consent, consents again,
// and then retries the first write.
func (p *serialPerson) changeOfMind() []*serialCall {
	day := p.nextDay()
	request := withRequestID(0, yesOn(p.id, "forms/0", day), withdrawalOn(p.id, 0))
	var optedOutAt time.Time
	optOut := &serialCall{
		name:       "resent consent and opt-out",
		statements: []statement{{reference: "forms/0", daysAgo: day}, {}},
		send: func(ctx context.Context, r *replica) error {
			reply, err := r.records.WriteEvents(ctx, request)
			optedOutAt = reply.GetStamp().AsTime()
			return err
		},
	}

	// The store may date the opt-out slightly after its write, behind the person's other events.
	consent := &serialCall{
		name:       "new consent",
		statements: []statement{{reference: "forms/new"}},
		send: func(ctx context.Context, r *replica) error {
			at := optedOutAt.Add(20 * time.Millisecond)
			<-time.After(time.Until(at))
			_, err := r.records.WriteEvents(ctx, events(occurred(yesOn(p.id, "forms/new", 0), at)))
			return err
		},
	}
	return []*serialCall{optOut, consent, p.write("retry", request)}
}

// run makes the calls of all clients.
func (p *serialPerson) run(t *testing.T) {
	t.Helper()
	var clients sync.WaitGroup
	for _, calls := range p.clients {
		p.calls = append(p.calls, calls...)
		clients.Go(func() {
			for _, call := range calls {
				call.began = p.clock.Add(1)
				if err := call.send(background(t), call.at); err != nil {
					t.Errorf("%s: %s = %v, want no error", p.id, call.name, err)
				}
				call.ended = p.clock.Add(1)
			}
		})
	}
	clients.Wait()
}

func (p *serialPerson) String() string {
	var text strings.Builder
	for _, call := range p.calls {
		fmt.Fprintf(&text, "  %d to %d at %s: %s %+v\n",
			call.began, call.ended, call.at.id, call.name, call.statements)
	}
	return text.String()
}

// sendAsForm records a consent or a withdrawal as a form. A choice without effect is acknowledged
// too.
func sendAsForm(ctx context.Context, r *replica, e *consentv1.Event) error {
	form := &consentv1.RecordFormRequest{
		Subject:     e.GetSubject(),
		SubmittedAt: e.GetOccurredAt(),
		Evidence:    e.GetEvidence(),
		Granted:     []string{"ads"},
	}
	if e.GetKind() != consentv1.EventKind_EVENT_KIND_GRANTED {
		form.Granted, form.Refused = nil, form.GetGranted()
		form.Evidence = yesOn(e.GetSubject(), "forms/no", 0).GetEvidence()
	}

	if _, err := r.records.RecordForm(ctx, form); errorReason(err) != "NO_EFFECT" {
		return err
	}
	return nil
}

// sendAsRow imports an event, and returns once its row is acknowledged.
func sendAsRow(ctx context.Context, r *replica, e *consentv1.Event, isLive bool) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stream, err := r.records.ImportEvents(ctx)
	if err != nil {
		return err
	}

	row := importRows(1, 1, func(int) *consentv1.Event { return proto.CloneOf(e) })
	for _, message := range []*consentv1.ImportEventsRequest{
		importStart(&consentv1.Import{Live: isLive}), row,
	} {
		if err := stream.Send(message); err != nil {
			return err
		}
	}
	_, err = stream.Recv()
	return err
}
