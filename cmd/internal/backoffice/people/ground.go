package people

import (
	"slices"
	"time"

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

// ground is a blocking event that may be the cause of a denial. The zero value means none.
//
// A reason doesn't tell which kind of event caused it. For example, an erasure under a linked id
// denies as WITHDRAWN. So documents take an event's name from its ground, never from the reason.
type ground struct {
	// recorded has no stamp and no evidence if it was rebuilt from a record's linked denials.
	recorded    *consentv1.RecordedEvent
	isElsewhere bool // the event was recorded under another id of the person
}

func (g ground) exists() bool            { return g.recorded != nil }
func (g ground) event() *consentv1.Event { return g.recorded.GetEvent() }
func (g ground) at() consent.Time        { return timeOf(g.event().GetOccurredAt()) }

// kind returns the event's kind. A consent by an invalid method acts as an invalidation.
func (g ground) kind() event.Kind {
	if kind := event.Kind(g.event().GetKind()); kind != event.Granted {
		return kind
	}
	return event.Invalidated
}

// grounds holds the blocking events that apply to one id.
type grounds []ground

// groundsOf returns the blocking events of f.Subjects[n], and those that it shares with its linked
// ids and with the file's other ids.
func (f *File) groundsOf(n int) (all grounds) {
	subject := &f.Subjects[n]
	others := slices.Concat(f.Subjects[:n], f.Subjects[n+1:])
	addLinked := func(s *Subject) {
		for _, mark := range s.Record.GetLinkedDenials() {
			if e := eventOfMark(mark); EventOf(e).IsDenial() && mark.GetAt() != nil {
				all = append(all, ground{&consentv1.RecordedEvent{Event: e}, true})
			}
		}
	}

	addLinked(subject)
	for i := range others {
		addLinked(&others[i])
		for _, e := range effectiveEvents(others[i].Events) {
			if event.Kind(e.GetEvent().GetKind()).IsShared() {
				all = append(all, ground{e, true})
			}
		}
	}

	// The id's own events come last, so that they win a tie in grounds.behind.
	for _, e := range effectiveEvents(subject.Events) {
		if EventOf(e.GetEvent()).IsDenial() {
			all = append(all, ground{e, false})
		}
	}
	return all
}

// blockingKinds returns the kinds of blocking events that cause a reason.
func blockingKinds(reason consent.Reason) []event.Kind {
	if reason == consent.ReasonNoConsent {
		return nil // the opt-outs that this reason may refer to have been revoked
	}
	return slices.DeleteFunc(slices.Clone(rules.ReasonEvents(reason)),
		func(kind event.Kind) bool { return !kind.IsDenial() })
}

// behind returns the ground of a decision at a time: the latest event that can cause its reason.
// since is the time of the deciding event, or zero if that is unknown.
func (all grounds) behind(
	reason consent.Reason, permission string, at consent.Time, since time.Time,
) (found ground) {
	kinds := blockingKinds(reason)
	covers := false
	for _, g := range all {
		if !slices.Contains(kinds, g.kind()) || g.at() > at {
			continue
		}

		ev := EventOf(g.event())
		switch {
		case since.IsZero():
			if ev.Covers(permission) && g.at() >= found.at() {
				found = g
			}
		// The deciding event needn't cover the permission. It may be an opt-out from other
		// advertising, or from a former name of the permission.
		case g.at() == consent.TimeOf(since) && (ev.Covers(permission) || !covers):
			found, covers = g, ev.Covers(permission)
		}
	}
	return found
}

// mark sets the ground of each answer, which is a decision at the given time.
func (all grounds) mark(answers []Answer, at consent.Time) {
	for i := range answers {
		a := &answers[i]
		a.ground = all.behind(a.today().reason(), a.Permission, at, time.Time{})
	}
}

// After returns a with its ground, if a is the decision for an id after a write of events, and the
// write caused its denial. The id is empty for a linked id that the write doesn't name.
func (a Answer) After(events []*consentv1.Event, id string) Answer {
	var all grounds
	for _, e := range events {
		isElsewhere := e.GetSubject() != id
		if ev := EventOf(e); ev.IsDenial() && (!isElsewhere || ev.Kind.IsShared()) {
			all = append(all, ground{&consentv1.RecordedEvent{Event: e}, isElsewhere})
		}
	}

	a.ground = all.behind(a.reason(), a.Permission, event.MaxTime, time.Time{})
	return a
}

// markUse sets the ground of the decision on a use, which may be nil.
func (all grounds) markUse(v *PastDecision) {
	if v == nil {
		return
	}
	v.ground = all.behind(v.Reason, v.Permission, consent.TimeOf(v.At), v.Since)
	if v.ground.exists() {
		v.Since = v.ground.at().Std()
	}
}

// groundSentences returns the explanations of a denial, if the sentences for its reason would
// misname its ground.
func groundSentences(reason consent.Reason, g ground) (sentences rules.Sentences, found bool) {
	isByErasure := g.kind() == event.Erased && reason != consent.ReasonErased
	switch {
	case isMove(g.event()):
		return rules.Sentences{
			Person: words{"You gave up this address or number.",
				"Sie haben diese Adresse oder Nummer aufgegeben."},
			Staff: words{"The address or number was given up.",
				"Die Adresse oder Nummer wurde aufgegeben."},
			Report: words{"the address or number was given up %s",
				"die Adresse oder Nummer wurde %s aufgegeben"},
		}, true
	case isByErasure && g.isElsewhere:
		return rules.Sentences{
			Person: words{"Your data under another address or number was erased.",
				"Ihre Daten unter einer anderen Adresse oder Nummer wurden gelöscht."},
			Staff: words{"Was erased under another id.",
				"Wurde unter einer anderen Kennung gelöscht."},
			Report: words{"the data under another id of the person was erased %s",
				"die Daten unter einer anderen Kennung der Person wurden %s gelöscht"},
		}, true
	case isByErasure:
		return rules.Sentences{
			Person: words{"Your earlier data was erased.", "Ihre früheren Daten wurden gelöscht."},
			Staff:  words{"Earlier data was erased.", "Frühere Daten wurden gelöscht."},
			Report: words{"the data was erased %s", "die Daten wurden %s gelöscht"},
		}, true
	}
	return rules.Sentences{}, false
}

// groundName returns the lowercase name of a ground's kind, such as "withdrawal".
func (w *Renderer) groundName(g ground) string {
	if isMove(g.event()) {
		return w.say(words{"change of address or number", "Wechsel der Adresse oder Nummer"})
	}
	if g.event().GetKind() == consentv1.EventKind_EVENT_KIND_GRANTED {
		return w.say(words{"invalid consent", "unwirksame Einwilligung"})
	}
	return w.say(eventNames[g.kind()])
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
		isOfThatKind := slices.Contains(ev.Kind.ComparedKinds(), a.ground.kind())
		if isOfThatKind && ev.Covers(a.Permission) {
			return w.say(words{"Today, however, this applies: ", "Heute gilt jedoch: "}) +
				w.Answer(a).Why
		}
	}
	return ""
}
