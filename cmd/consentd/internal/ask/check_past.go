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
	isByOther := len(d.byOthers)+len(d.details.GetOtherEventsInHindsight()) > 0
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

// printHindsight prints the events that were recorded later, one a line.
func (d *decisionOutput) printHindsight(w io.Writer) {
	if d.InHindsight != nil {
		fmt.Fprintf(w, "  In hindsight: %s %s\n", d.InHindsight.Decision, d.InHindsight.Reason)
	}
	for _, recorded := range d.later {
		printLater(w, "later", recorded)
	}
	for _, other := range d.details.GetOtherEventsInHindsight() {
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
