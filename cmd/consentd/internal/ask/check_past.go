package ask

import (
	"fmt"
	"io"
	"slices"
	"strings"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/people"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// hindsight is what a past answer didn't consider, because it was recorded later.
type hindsight struct {
	// InHindsight is the answer by everything that is recorded today. It is nil if it is the same.
	InHindsight *hindsightOutput `json:"in_hindsight,omitempty"`
	// RecordedLater are the events about that time that were recorded after it, and those of other
	// ids that changed the answer.
	RecordedLater []cli.Object `json:"recorded_later,omitempty"`
	later         []*consentv1.RecordedEvent
	others        []*consentv1.PersonEvent
}

type hindsightOutput struct {
	Allowed  bool   `json:"allowed"`
	Decision string `json:"decision"`
	Reason   string `json:"reason"`
	Basis    string `json:"basis"`
}

// recordedLater returns the events that were recorded or retracted after a time, about that time.
// Links apply whatever their time is, and so do the facts of people.LearnedLater.
func recordedLater(
	history []*consentv1.RecordedEvent, at *timestamppb.Timestamp,
) (later []*consentv1.RecordedEvent) {
	isAfter := func(t *timestamppb.Timestamp) bool { return t.AsTime().After(at.AsTime()) }
	learned := people.LearnedLater(history, at.AsTime())
	for _, recorded := range history {
		retracted, event := recorded.GetRetractedAt(), recorded.GetEvent()
		if isAfter(recorded.GetStamp()) {
			if retracted == nil && (!isAfter(event.GetOccurredAt()) || isLink(event) ||
				slices.Contains(learned, recorded)) {
				later = append(later, recorded)
			}
		} else if retracted != nil && isAfter(retracted) {
			later = append(later, recorded)
		}
	}
	return later
}

// addLater adds the later events that concern the permission. Links do if another id decided.
func (d *decisionOutput) addLater(events []*consentv1.RecordedEvent) {
	isByOther := len(d.byOthers)+len(d.others) > 0
	for _, recorded := range events {
		covering := people.EventOf(recorded.GetEvent())
		if covering.Covers(d.Permission) && (isByOther || !isLink(recorded.GetEvent())) {
			d.later = append(d.later, recorded)
			d.RecordedLater = append(d.RecordedLater, cli.MessageOutput(recorded))
		}
	}
}

func isLink(e *consentv1.Event) bool {
	return e.GetKind() == consentv1.EventKind_EVENT_KIND_LINKED ||
		e.GetKind() == consentv1.EventKind_EVENT_KIND_UNLINKED
}

// print prints the events that were recorded later, one a line.
func (h *hindsight) print(w io.Writer) {
	if h.InHindsight != nil {
		fmt.Fprintf(w, "  In hindsight: %s %s\n", h.InHindsight.Decision, h.InHindsight.Reason)
	}
	for _, recorded := range h.later {
		printLater(w, "later", recorded)
	}
	for _, other := range h.others {
		printLater(w, "under "+idOf(other), recordedEvent(other))
	}
}

func printLater(w io.Writer, where string, recorded *consentv1.RecordedEvent) {
	event := recorded.GetEvent()
	kind := strings.ToLower(strings.ReplaceAll(cli.NameOf(event.GetKind()), "_", " "))
	entered := "entered on " + cli.TimeCell(recorded.GetStamp())
	if retracted := recorded.GetRetractedAt(); retracted != nil {
		entered = "retracted on " + cli.TimeCell(retracted)
	}
	if proof := evidenceText(event.GetEvidence()); proof != "" {
		entered += " (" + proof + ")"
	}
	fmt.Fprintf(w, "  Recorded %s: %s %s, %s\n", where, kind, cli.TimeCell(event.GetOccurredAt()),
		entered)
}
