package people

import (
	"slices"

	"github.com/consentd/consentd/internal/api/protoevent"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// asImported converts events to the form in which an importing tenant would store them.
func asImported(events []*consentv1.Event) []event.Event {
	history := make([]event.Event, len(events))
	for i, e := range events {
		history[i] = EventOf(e)
		history[i].Verbatim = hasUndatedFacts(e)
	}
	return history
}

func hasUndatedFacts(e *consentv1.Event) bool {
	return e.GetAttributes() != nil && (e.GetStamped() || e.GetUndated())
}

// withoutRepeatedFacts removes attribute values from an export if this tenant ignores them because
// they repeat a retracted or undone event. That event isn't exported, so the importing tenant would
// mistake the values for new ones, and apply them.
func withoutRepeatedFacts(s *Subject, events []*consentv1.Event) []*consentv1.Event {
	if !slices.ContainsFunc(events, hasUndatedFacts) {
		return events
	}

	here := s.Record.GetAttributes().ProtoReflect()
	there := factsAfter(events)
	fields := here.Descriptor().Fields()
	for i := range fields.Len() {
		field := fields.Get(i)
		if hasSameValue(here, there, field) {
			continue
		}
		if fewer := withoutLastValues(events, field, here); hasSameValue(here, factsAfter(fewer), field) {
			events = fewer
		}
	}
	return events
}

// factsAfter returns the attributes that another tenant would have after importing events.
func factsAfter(events []*consentv1.Event) protoreflect.Message {
	history := asImported(events)
	c := foldContext(nil, history)
	facts := rules.FoldHistory(history, c).Expand(c.Names).Attributes

	ev := event.Event{Kind: event.AttributesSet, Attributes: facts}
	return protoevent.Message(&ev).GetAttributes().ProtoReflect()
}

func hasSameValue(a, b protoreflect.Message, field protoreflect.FieldDescriptor) bool {
	return a.Has(field) == b.Has(field) && a.Get(field).Equal(b.Get(field))
}

// withoutLastValues returns a copy of events with the most recent values of one attribute removed.
// It works backward, and stops at the first event that sets the attribute with a timestamp, or to
// the same value as in the wanted message.
func withoutLastValues(
	events []*consentv1.Event, field protoreflect.FieldDescriptor, wanted protoreflect.Message,
) []*consentv1.Event {
	events = slices.Clone(events)
	for i, e := range slices.Backward(events) {
		facts := e.GetAttributes().ProtoReflect()
		if !facts.Has(field) || len(e.GetScope().GetPermissions()) > 0 {
			continue
		}
		if !hasUndatedFacts(e) || hasSameValue(facts, wanted, field) {
			break
		}
		events[i] = proto.CloneOf(e)
		events[i].GetAttributes().ProtoReflect().Clear(field)
	}

	return slices.DeleteFunc(events, func(e *consentv1.Event) bool {
		return e.GetAttributes() != nil && proto.Size(e.GetAttributes()) == 0
	})
}
