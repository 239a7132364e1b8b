package people

import (
	"slices"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// ChangeOfAddress is the evidence source of the UNDELIVERABLE and INVALIDATED events that retire an
// address or number which the person gave up. Documents then name the move, and neither a bounce
// nor an invalid consent.
const ChangeOfAddress = "change of address"

// isMove reports whether e retires an address or number that the person gave up.
func isMove(e *consentv1.Event) bool {
	kind := event.Kind(e.GetKind())
	isRetiring := kind == event.Undeliverable || kind == event.Invalidated
	return isRetiring && e.GetEvidence().GetSource() == ChangeOfAddress
}

// invalidatesAll reports whether e ends all consents of an id. That is how a reassigned id is
// recorded, so the event doesn't mean that a consent was ever invalid.
func invalidatesAll(e *consentv1.Event) bool {
	ev := EventOf(e)
	return ev.Kind == event.Invalidated && ev.Scope.IsEmpty()
}

// A ground is the blocking event behind a current denial. The reason doesn't tell which kind of
// event it is. For example, an erasure under a linked id denies as WITHDRAWN. So documents take an
// event's name from its ground, never from the reason.

// blockingKind returns the kind of a blocking event, or zero for nil. A consent by an invalid
// method acts as an invalidation.
func (e *entry) blockingKind() event.Kind {
	switch {
	case e == nil:
		return 0
	case e.Kind == event.Granted:
		return event.Invalidated
	}
	return e.Kind
}

// blockingKinds returns the kinds of blocking events that cause a reason.
func blockingKinds(reason consent.Reason) []event.Kind {
	if reason == consent.ReasonNoConsent {
		return nil // the opt-outs that this reason may refer to have been revoked
	}
	return slices.DeleteFunc(slices.Clone(rules.ReasonEvents(reason)),
		func(kind event.Kind) bool { return !kind.IsDenial() })
}

// groundOf returns the latest blocking event that can cause an answer's reason, or nil.
func (h history) groundOf(a Answer) *entry {
	kinds := blockingKinds(a.reason())
	return h.last(func(e *entry) bool {
		return e.IsDenial() && slices.Contains(kinds, e.blockingKind()) && e.Covers(a.Permission)
	})
}

// After returns a with its ground, if a is the decision for an id after a write of events, and the
// write caused its denial. The id is empty for a linked id that the write doesn't name.
func (a Answer) After(events []*consentv1.Event, id string) Answer {
	var written history
	for _, ev := range events {
		e := newEntry(&consentv1.RecordedEvent{Event: ev}, "")
		if ev.GetSubject() != id {
			e.otherID = ev.GetSubject()
		}
		if !e.isElsewhere() || e.Kind.IsShared() {
			written = append(written, e)
		}
	}

	a.ground = written.groundOf(a)
	return a
}

// groundSentences returns the explanations of a denial, if the sentences for its reason would
// misname its ground.
func groundSentences(reason consent.Reason, ground *entry) (sentences rules.Sentences, found bool) {
	if ground == nil {
		return rules.Sentences{}, false
	}

	isByErasure := ground.Kind == event.Erased && reason != consent.ReasonErased
	switch {
	case isMove(ground.recorded.GetEvent()):
		return rules.Sentences{
			Person: words{"This address or number was given up.",
				"Diese Adresse oder Nummer wurde aufgegeben."},
			Staff: words{"The address or number was given up.",
				"Die Adresse oder Nummer wurde aufgegeben."},
		}, true
	case isByErasure && ground.isElsewhere():
		return rules.Sentences{
			Person: words{"Your data under another address or number was erased.",
				"Ihre Daten unter einer anderen Adresse oder Nummer wurden gelöscht."},
			Staff: words{"Was erased under another id.",
				"Wurde unter einer anderen Kennung gelöscht."},
		}, true
	case isByErasure:
		return rules.Sentences{
			Person: words{"Your earlier data was erased.", "Ihre früheren Daten wurden gelöscht."},
			Staff:  words{"Earlier data was erased.", "Frühere Daten wurden gelöscht."},
		}, true
	}
	return rules.Sentences{}, false
}

// blockName returns the lowercase name of a blocking event's kind, such as "withdrawal".
func (w *Renderer) blockName(block *entry) string {
	if isMove(block.recorded.GetEvent()) {
		return w.say(words{"change of address or number", "Wechsel der Adresse oder Nummer"})
	}
	if block.Kind == event.Granted {
		return w.say(words{"invalid consent", "unwirksame Einwilligung"})
	}
	return w.say(eventNames[block.Kind])
}

// despite returns a sentence for an event that lifts a blocking event, if a blocking event of that
// kind still denies one of the answers. Otherwise it returns "". Without it, a letter would suggest
// that a restriction has ended while checks return RESTRICTED.
func (w *Renderer) despite(e *consentv1.Event, answers []Answer) string {
	ev := EventOf(e)
	if !ev.Kind.EndsDenial() {
		return ""
	}

	for _, a := range answers {
		isOfThatKind := slices.Contains(ev.Kind.ComparedKinds(), a.ground.blockingKind())
		if isOfThatKind && ev.Covers(a.Permission) {
			return w.say(words{"Today, however, this applies: ", "Heute gilt jedoch: "}) +
				w.Answer(a).Why
		}
	}
	return ""
}
