package listaudit

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"

	"github.com/consentd/consentd/client"
	"github.com/consentd/consentd/cmd/internal/backoffice/people"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/consent/subjectid"
	"github.com/consentd/consentd/internal/api/apierrors"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/privacysignal"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
)

const (
	concurrency   = 8   // concurrent Explain calls per chunk
	explainedRows = 125 // rows per Explain call
)

// decide fetches the decisions for rows. Explain costs more than a check, so it is called only for
// rows that need more detail.
func (a *Auditor) decide(ctx context.Context, rows []*Row) error {
	questions := make([]client.Question, len(rows))
	for i, row := range rows {
		if err := a.setAliases(ctx, row); err != nil {
			return err
		}
		questions[i] = client.Question{
			Subject:      row.Subject,
			Permission:   a.o.Permission,
			SimilarGoods: a.o.SimilarGoods,
			AlsoKnownAs:  client.NewIDs(row.aliases...),
		}
	}

	// Mark the check as optional, so that no alert fires if the caller is authorized only for
	// Explain. In that case every result has an error, and all rows fall back to Explain.
	extra := metadata.AppendToOutgoingContext(ctx, apierrors.OptionalCallHeader, "1")
	var checked []client.Result
	err := a.server.Retry(extra, func(ctx context.Context) (err error) {
		checked, err = a.server.BatchCheck(ctx, questions)
		return err
	})
	if err != nil && !errors.Is(err, client.ErrPermissionDenied) {
		return err
	}

	var unexplained []*Row
	for i, row := range rows {
		row.checked = checked[i]
		if row.Rejected != nil {
			continue
		}
		row.Answer = a.known.find(row)
		if row.Answer == nil {
			unexplained = append(unexplained, row)
		}
	}

	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(concurrency)
	for rows := range slices.Chunk(unexplained, explainedRows) {
		group.Go(func() error { return a.explain(ctx, rows) })
	}
	return group.Wait()
}

// explain fetches the explanations for rows, in one call if possible. An invalid row is marked as
// rejected, and doesn't fail the call.
func (a *Auditor) explain(ctx context.Context, rows []*Row) error {
	explanations, err := a.explainOnce(ctx, rows)
	if err != nil {
		return err
	}

	for i, explanation := range explanations {
		switch s := status.FromProto(explanation.GetStatus()); s.Code() {
		case codes.OK:
			rows[i].Answer = explanation
			rows[i].month = deniedIn(explanation, a.o.DatesIn)
			a.known.add(rows[i])
		case codes.InvalidArgument:
			rows[i].Rejected = errors.New(s.Message())
		default:
			return s.Err()
		}
	}

	// If the server rejected the batch, fall back to one call per row.
	for _, row := range rows[len(explanations):] {
		if err := a.explain(ctx, []*Row{row}); err != nil {
			return err
		}
	}
	return nil
}

// explainOnce makes one Explain call, and returns an explanation for each row. A batch that is
// invalid or too large yields none.
func (a *Auditor) explainOnce(ctx context.Context, rows []*Row) ([]*consentv1.Explanation, error) {
	request := a.explainRequest(rows[0])
	for _, row := range rows[1:] {
		request.Also = append(request.Also, a.explainRequest(row))
	}

	var reply *consentv1.ExplainResponse
	err := a.server.Retry(ctx, func(ctx context.Context) (err error) {
		reply, err = a.server.Explain(ctx, request)
		return err
	})

	// If a single-row request is invalid, reject that row. If a batch is invalid, return nothing,
	// so that the caller retries row by row.
	if s, _ := status.FromError(err); s.Code() == codes.InvalidArgument && len(rows) == 1 {
		return []*consentv1.Explanation{{Status: s.Proto()}}, nil
	}
	if len(rows) > 1 && (errors.Is(err, client.ErrInvalid) || errors.Is(err, client.ErrTooLarge)) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}

	replies := append([]*consentv1.ExplainResponse{reply}, reply.GetAlso()...)
	explanations := make([]*consentv1.Explanation, len(replies))
	for i, one := range replies {
		if len(replies) != len(rows) || len(one.GetExplanations()) != 1 {
			return nil, errors.New("the server's explanations don't match the request")
		}
		explanations[i] = one.GetExplanations()[0]
	}
	return explanations, nil
}

func (a *Auditor) explainRequest(row *Row) *consentv1.ExplainRequest {
	// Explain returns the events behind a decision only if the evaluation steps are requested too,
	// which costs several times as much. So request them only if a blocking event may have caused
	// the denial.
	reason := row.checked.Reason
	mayBeBlocked := reason != consent.ReasonNoConsent &&
		slices.ContainsFunc(rules.ReasonEvents(reason), event.Kind.IsDenial)
	isDated := a.o.DatesIn != nil && len(row.events) == 0 && mayBeBlocked

	events := row.listEvents()
	if !a.o.OldOptOuts {
		renewDenials(events)
	}

	return &consentv1.ExplainRequest{
		Subject:      row.Subject,
		Permissions:  []string{a.o.Permission},
		SimilarGoods: a.o.SimilarGoods,
		Suppose:      events,
		OmitSteps:    !isDated,
		AlsoKnownAs:  row.aliases,
	}
}

// listEvents returns the person's events from the list, with the id spelled as in this row. Other
// rows may spell it differently (16.0 for 16), but Explain accepts only events whose subject
// matches the request.
func (r *Row) listEvents() []*consentv1.Event {
	own := subjectid.Restored(r.Subject)
	events := slices.Clone(r.events)
	for i, ev := range events {
		restored := subjectid.Restored(ev.GetSubject())
		if restored == own && ev.GetSubject() != r.Subject {
			events[i] = proto.CloneOf(ev)
			events[i].Subject = r.Subject
		}
	}
	return events
}

// renewDenials replaces each blocking event with a copy that has its own source, so that the server
// takes it neither for a replay nor for a retracted event.
//
// Anna unsubscribes, subscribes again, and is "unsubscribed" in today's list too. She may have
// opted out twice, so the audit doesn't allow her.
func renewDenials(events []*consentv1.Event) {
	// A retraction in the list would no longer find its event.
	isRetraction := func(e *consentv1.Event) bool { return e.GetRetraction() != nil }
	if slices.ContainsFunc(events, isRetraction) {
		return
	}

	for i, ev := range events {
		if !people.EventOf(ev).IsDenial() {
			continue
		}

		renewed := proto.CloneOf(ev)
		renewed.Evidence = cmp.Or(renewed.Evidence, &consentv1.Evidence{})
		prefix := privacysignal.ObjectionPrefix(renewed.Evidence.Source)
		renewed.Evidence.Source = prefix + "the audited list"
		events[i] = renewed
	}
}

// answer is the time-independent part of a check result, used as a cache key.
type answer struct {
	allowed     bool
	reason      consent.Reason
	basis       consent.Basis
	obligations consent.Obligations
}

func newAnswer(r client.Result) answer {
	return answer{r.Allowed, r.Reason, r.Basis, r.Obligations}
}

// knownExplanations caches one explanation per distinct answer.
type knownExplanations struct {
	detailed bool // the failed conditions of each row are needed

	mutex   sync.Mutex
	samples map[answer]*consentv1.Explanation
}

// find returns a cached explanation that is also valid for row, or nil.
//
// If a check was allowed and no condition failed, the policy's first legal basis applied. More
// consents can't change that, so the explanation also holds if the list adds only consents for the
// person.
func (k *knownExplanations) find(row *Row) *consentv1.Explanation {
	if row.checked.Err != nil {
		return nil
	}
	addsOnly := !slices.ContainsFunc(row.events, func(e *consentv1.Event) bool {
		isConsent := e.GetKind() == consentv1.EventKind_EVENT_KIND_GRANTED ||
			e.GetKind() == consentv1.EventKind_EVENT_KIND_CONFIRMED
		return !isConsent || e.GetTerms() != nil
	})

	k.mutex.Lock()
	defer k.mutex.Unlock()
	sample := k.samples[newAnswer(row.checked)]
	allowsFirst := row.checked.Allowed && len(sample.GetFailed()) == 0

	// The check result suffices only if the list has no events for the person, and the caller
	// doesn't need the failed conditions.
	isCheckEnough := !k.detailed && len(row.events) == 0
	if (allowsFirst && addsOnly) || isCheckEnough {
		return sample
	}
	return nil
}

// add caches a row's explanation if it agrees with the row's check result. The two can differ
// because Explain also considers the list's events, or because of a write between the calls.
func (k *knownExplanations) add(row *Row) {
	checked, answer := row.checked, row.Answer.GetAnswer()
	isAllowed := answer.GetDecision() == consentv1.Decision_DECISION_ALLOW
	isAsChecked := checked.Err == nil && isAllowed == checked.Allowed &&
		answer.GetReason() == consentv1.Reason(checked.Reason)
	if !isAsChecked {
		return
	}
	// The failed conditions may be due to this row's events, and so may not hold for other rows.
	if len(row.events) > 0 && len(row.Answer.GetFailed()) > 0 {
		return
	}

	k.mutex.Lock()
	defer k.mutex.Unlock()
	k.samples[newAnswer(checked)] = row.Answer
}
