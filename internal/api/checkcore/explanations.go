package checkcore

import (
	"iter"

	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/proto/wire"
	"google.golang.org/protobuf/proto"
)

// Explained returns all answers in a response, including its nested responses (Also).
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

// ConsidersAll reports whether r shows that the server took into account the point in time, aliases
// and privacy signals of q and its nested requests. See wire.Considered.Ignored.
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
		// A rejected request has no answer, so there is nothing to verify.
		if explanation.GetAnswer() != nil {
			return wire.ConsideredOf(r.GetConsidered()).Ignored(
				q.GetAlsoKnownAs(), wire.SignalsOf(q.GetSignals())) == nil
		}
	}
	return true
}
