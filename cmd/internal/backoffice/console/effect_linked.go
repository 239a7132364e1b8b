package console

import (
	"context"
	"slices"

	"github.com/consentd/consentd/cmd/internal/backoffice/people"
	"github.com/consentd/consentd/internal/api/answerdiff"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"google.golang.org/protobuf/proto"
)

// The response to a write says nothing about the linked ids whose answers stay the same. Suppose
// that Anna consents to text messages under her number on 6 January. An opt-out of 4 January under
// her address changes nothing there, and the pages must not say that the messages stop.

// addLinked adds the permissions that an opt-out leaves allowed under the person's other ids.
// pending is the comparison of a write that isn't recorded yet, or nil.
func (r *request) addLinked(
	e *effect, optOut *consentv1.Event, pending *consentv1.Comparison,
) error {
	ctx, cancel := context.WithTimeout(r.Context(), r.console.o.AnswerTimeout/2)
	defer cancel()

	answers, _, err := r.tenant().Answers(ctx, &consentv1.ExplainRequest{
		Subject:       r.who.ID,
		Consistency:   current(),
		WithLinkedIds: true,
	})
	if err != nil {
		return err
	}

	// Whatever the same opt-out would stop today has a consent that is later than the opt-out.
	today := proto.CloneOf(optOut)
	today.OccurredAt = nil
	reply, _, err := r.write(ctx, &consentv1.WriteEventsRequest{
		Events:       []*consentv1.Event{today},
		ValidateOnly: true,
		Compare:      true,
	})
	if err != nil {
		return err
	}

	for _, a := range answers {
		name := a.Permission
		left, lasting := allowedLinkedAfter(a, pending), allowedLinkedAfter(a, reply.GetComparison())
		isNamed := slices.Contains(optOut.GetScope().GetPermissions(), name)
		switch {
		case e.spares(name):
		case len(left) > len(lasting):
			e.Later = append(e.Later, laterConsent{Permission: name, IsElsewhere: true})
		case len(left) > 0 && isNamed:
			linked := e.Words.Answer(people.Answer{Permission: name, Usual: left[0], Widest: left[0]})
			e.Remaining = append(e.Remaining, people.AnswerText{
				Permission: name,
				Title:      linked.Title,
				Elsewhere:  &linked,
			})
		}
	}
	return nil
}

// allowedLinkedAfter returns the answers of the linked ids that stay allowed after a write. A
// comparison has no pseudonyms, so each answer that it denies is matched by its reason.
func allowedLinkedAfter(now people.Answer, write *consentv1.Comparison) (left []*consentv1.Answer) {
	for _, linked := range now.WidestLinked {
		left = append(left, linked.GetAnswer())
	}

	for _, subject := range write.GetSubjects() {
		for _, compared := range subject.GetAnswers() {
			before, after := answerdiff.Widest(compared)
			if before == nil { // the options of a check make no difference
				before, after = compared.GetBefore(), compared.GetAfter()
			}
			isStopped := before.GetAllowed() && !after.GetAllowed()
			if subject.GetSubject() != "" || compared.GetPermission() != now.Permission || !isStopped {
				continue
			}

			i := slices.IndexFunc(left, func(a *consentv1.Answer) bool {
				return a.GetReason() == before.GetReason()
			})
			if i >= 0 {
				left = slices.Delete(left, i, i+1)
			}
		}
	}
	return left
}
