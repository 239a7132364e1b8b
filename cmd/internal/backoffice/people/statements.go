package people

import (
	"fmt"
	"slices"
	"strings"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"google.golang.org/protobuf/proto"
)

// statements returns the sentences that explain a decision. Every document about a past use takes
// them from here. They list events with their dates, because a summary such as "withdrawn 1 day
// before" is false as soon as there are two opt-outs.
func (w *Renderer) statements(v *PastDecision) (list []string) {
	for _, block := range v.blocks {
		sentence := w.statement(block, v.Permission)
		if !v.isUnordered && v.isPast() && block.span.last > v.use.first {
			sentence += w.say(words{" It is unclear whether that came first.",
				" Ob das vorher war, ist unklar."})
		}
		list = append(list, sentence)
	}

	// The consent matters if it decided, or if it would have in another order.
	var allowing history
	mayHaveAllowed := v.isUnordered && !v.Allowed
	if isConsentReason(v.Reason) || mayHaveAllowed {
		allowing = history{v.consent, v.confirmation}.filter(func(e *entry) bool { return e != nil })
	}
	for _, e := range v.unordered.union(allowing).sorted() {
		list = append(list, w.statement(e, v.Permission))
	}

	switch isExplained := isBlockingReason(v.Reason) || v.Reason == consent.ReasonConsent; {
	case v.isUnordered:
		list = append(list, w.say(words{
			"The answer depends on what came first, and not every exact time is known.",
			"Die Antwort hängt davon ab, was zuerst kam, und nicht jede genaue Zeit ist bekannt.",
		}))
	case !isExplained || len(list) == 0:
		list = append(list, w.reasonOf(v))
	}

	if v.later != nil {
		list = append(list, w.lackedThen(v), w.statement(v.later, v.Permission))
	}
	return list
}

// isPast reports whether the decision is about an earlier time, and not about the present.
func (v *PastDecision) isPast() bool { return v.use != span{} }

// statement describes an event in one sentence, with its date in parentheses.
func (w *Renderer) statement(e *entry, permission string) string {
	circumstances := w.eventTime(e.moment())
	if e.isElsewhere() {
		circumstances += ", " + w.underAnotherID()
	}
	return w.describe(narrowed(e.recorded, permission).GetEvent()) + " (" + circumstances + ")."
}

// narrowed returns an event that lists several permissions with only the given one, because a
// document about that permission must not disclose the others.
func narrowed(recorded *consentv1.RecordedEvent, permission string) *consentv1.RecordedEvent {
	listed := recorded.GetEvent().GetScope().GetPermissions()
	if len(listed) < 2 || !slices.Contains(listed, permission) {
		return recorded
	}

	recorded = proto.CloneOf(recorded)
	recorded.Event.Scope = &consentv1.Scope{Permissions: []string{permission}}
	return recorded
}

// reasonOf returns the sentence for a decision's reason. A sentence in the present tense would be
// false for a past use if something has changed since.
func (w *Renderer) reasonOf(v *PastDecision) string {
	c := cause{
		reason:          v.Reason,
		permission:      v.Permission,
		isUnclear:       v.isAgeUnclear,
		guardianRefused: v.guardianRefused,
	}
	sentences := w.sentences(c)

	switch isSpecific := sentences != rules.ReasonSentences(v.Reason); {
	case isSpecific || !v.isPast(): // the specific sentences are in the past tense
		return w.forReader(sentences.Person, sentences.Staff)
	case isAgeReason(v.Reason) && !w.forStaff:
		return w.say(words{"You were too young for this.", "Dafür waren Sie zu jung."})
	}
	return w.say(sentences.Past)
}

// lackedThen returns the sentence for a consent or confirmation that came only after a use.
func (w *Renderer) lackedThen(v *PastDecision) string {
	switch {
	case v.later.Kind == event.Confirmed:
		return w.forReader(words{
			"At that time you hadn't confirmed it.", "Damals hatten Sie das nicht bestätigt.",
		}, words{
			"At that time the person hadn't confirmed it.",
			"Damals hatte die Person das nicht bestätigt.",
		})
	case v.hasOtherIDs:
		return w.forReader(words{
			"At that time you hadn't agreed under this address or number.",
			"Damals hatten Sie unter dieser Adresse oder Nummer nicht zugestimmt.",
		}, words{
			"At that time the person hadn't agreed under this id.",
			"Damals hatte die Person unter dieser Kennung nicht zugestimmt.",
		})
	}
	return w.forReader(words{
		"At that time you hadn't agreed.", "Damals hatten Sie nicht zugestimmt.",
	}, words{
		"At that time the person hadn't agreed.", "Damals hatte die Person nicht zugestimmt.",
	})
}

// maxBlocksPerUse limits the blocking events that a history repeats beside each use. A daily sync
// may have recorded a thousand opt-outs, and the history lists them all anyway.
const maxBlocksPerUse = 10

// DeniedUse returns the sentences that say why a use wasn't allowed, or is unclear. If the use had
// several permissions, it names each one.
func (w *Renderer) DeniedUse(use *DeniedUse) string {
	var sentences []string
	for _, v := range use.decisions {
		if use.hasSeveral {
			sentences = append(sentences, w.Permission(v.Permission)+":")
		}

		shortened := *v
		shortened.blocks = v.blocks[:min(len(v.blocks), maxBlocksPerUse)]
		sentences = append(sentences, w.statements(&shortened)...)
		if omitted := len(v.blocks) - len(shortened.blocks); omitted > 0 {
			sentences = append(sentences, fmt.Sprintf(w.say(words{
				"Further entries that stood against it: %d.",
				"Weitere Einträge, die dagegen standen: %d.",
			}), omitted))
		}
	}
	return strings.Join(sentences, " ")
}
