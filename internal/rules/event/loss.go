package event

// Loss classifies the harm of failing to record an event. The server, the importers and the metrics
// all use it to decide whether a failure has lost an opt-out.
type Loss uint8

const (
	// LosesNothing is for an event that can only allow, so that skipping it fails closed.
	LosesNothing Loss = iota
	// LosesDetail is for an event that may narrow or correct a record, such as a country, a use or
	// a consent's expiry. A file can be imported again, so only a stream has to stop for it.
	LosesDetail
	// LosesOptOut is for an event without which a person may be wrongly allowed. Losing it fails a
	// write, an import and a stream.
	LosesOptOut
)

// LossOf returns the harm if no part of an event is recorded.
func LossOf(ev Event) Loss {
	if _, blocks := BlockingPart(ev); blocks {
		return LosesOptOut
	}
	return LossOfRest(ev)
}

// LossOfRest returns the harm if only an event's BlockingPart is recorded.
func LossOfRest(ev Event) Loss {
	isKnown := ev.Kind.rule().name != ""

	switch {
	case IsBlocking(&ev):
		return LosesNothing
	case !isKnown: // it may be a misspelled opt-out
		return LosesOptOut
	case ev.Kind == Linked: // another id of the person may have opted out
		return LosesOptOut
	case ev.Attributes.BirthDate != nil: // the person may be a child
		return LosesOptOut
	case ev.Kind.MayLimit(), ev.Kind.ChangesLinks(), ev.Terms != Terms{}:
		return LosesDetail
	default:
		return LosesNothing
	}
}
