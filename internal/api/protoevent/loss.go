package protoevent

import (
	"github.com/consentd/consentd/consent/subjectid"
	"github.com/consentd/consentd/internal/rules/event"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"google.golang.org/protobuf/proto"
)

// LossOf is [event.LossOf] for a message, which may be invalid or nil.
func LossOf(e *consentv1.Event) event.Loss {
	// Event would truncate a large number, possibly to a known kind.
	if _, isDefined := consentv1.EventKind_name[int32(e.GetKind())]; !isDefined {
		return event.LosesOptOut
	}
	return event.LossOf(eventAsSent(e))
}

// LosesOptOut reports whether a person may be wrongly allowed if e isn't recorded.
func LosesOptOut(e *consentv1.Event) bool { return LossOf(e) == event.LosesOptOut }

// RestLosesOptOut is like LosesOptOut, if the BlockingPart of e is recorded.
func RestLosesOptOut(e *consentv1.Event) bool {
	return event.LossOfRest(eventAsSent(e)) == event.LosesOptOut
}

// AppliesToNobody reports whether e loses an opt-out even if it is recorded, because its id comes
// from an unset variable.
func AppliesToNobody(e *consentv1.Event) bool {
	return subjectid.IsUnset(e.GetSubject()) && LosesOptOut(e)
}

// BlockingPart is [event.BlockingPart] for a message. It returns nil if nothing in e blocks, and
// never changes e.
func BlockingPart(e *consentv1.Event) *consentv1.Event {
	part, blocks := event.BlockingPart(eventAsSent(e))
	switch {
	case !blocks:
		return nil
	case part.Kind != event.AttributesSet:
		return e
	}

	kept := proto.CloneOf(e)
	kept.Attributes = Attributes(&part.Attributes)
	kept.SaleDayAssumed = false
	return kept
}
