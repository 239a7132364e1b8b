package checkcmd

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/consentd/consentd/cmd/internal/backoffice/people"
	"github.com/consentd/consentd/cmd/internal/cli"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

type hindsightOutput struct {
	Allowed  bool   `json:"allowed"`
	Decision string `json:"decision"`
	Reason   string `json:"reason"`
	Basis    string `json:"basis"`
}

// explainByAnyPolicy calls Explain. If the requested time precedes the tenant's first policy, it
// falls back to the newest policy.
func explainByAnyPolicy(
	ctx context.Context, server *cli.Connection, request *consentv1.ExplainRequest,
) (*consentv1.ExplainResponse, error) {
	request.OrNewestPolicy = request.GetAt() != nil
	reply, err := server.Explain(ctx, request)
	if err != nil {
		return nil, err
	}

	if reply.GetByNewestPolicy() {
		// The hindsight fields would only duplicate the answer and its events.
		for _, explanation := range reply.GetExplanations() {
			explanation.InHindsight, explanation.OtherEventsInHindsight = nil, nil
		}
	}
	return reply, nil
}

// pastHeading returns the heading of a historical check: its time, policy version and release.
func (out *Output) pastHeading() string {
	switch {
	case out.ByNewestPolicy:
		return fmt.Sprintf("No policy existed at %s.\nAnswer based on all events known today "+
			"(current policy version %d, consentd %s)",
			out.At, out.PolicyVersion, out.Release)
	case out.PolicyVersion == 0: // a restore discarded the history of that time
		return "Answer as of " + out.At
	default:
		return fmt.Sprintf("Answer as of %s (policy version %d, consentd %s)",
			out.At, out.PolicyVersion, out.Release)
	}
}

// addLater annotates each answer with the events that occurred by the given time, but were recorded
// or retracted afterward. Links and retroactive attributes (see people.LearnedLater) qualify even
// if they occurred later.
func (out *Output) addLater(history []*consentv1.RecordedEvent, at time.Time) {
	learned := people.LearnedLater(history, at)
	for _, recorded := range history {
		if !changesHindsight(recorded, at, learned) {
			continue
		}

		event := recorded.GetEvent()
		covering := people.EventOf(event)
		for i := range out.Decisions {
			d := &out.Decisions[i]
			if d.Error != nil || !covering.Covers(d.Permission) {
				continue
			}

			// Link events are relevant only if an event of another id decided the answer.
			isByOther := len(d.byOthers)+len(d.details.GetOtherEventsInHindsight()) > 0
			if isLink(event) && !isByOther {
				continue
			}

			d.later = append(d.later, recorded)
			d.RecordedLater = append(d.RecordedLater, cli.MessageOutput(recorded))
		}
	}
}

// changesHindsight reports whether an event changes the state at the given time retroactively,
// because it was recorded or retracted later. learned is the result of people.LearnedLater.
func changesHindsight(
	recorded *consentv1.RecordedEvent, at time.Time, learned []*consentv1.RecordedEvent,
) bool {
	isAfter := func(t *timestamppb.Timestamp) bool { return t.AsTime().After(at) }
	retracted := recorded.GetRetractedAt()

	switch {
	case !isAfter(recorded.GetStamp()):
		// The event was already recorded at that time, so it matters only if it was retracted
		// later.
		return retracted != nil && isAfter(retracted)
	case retracted != nil:
		// The event was both recorded and retracted after the queried time, so it affects neither
		// the original decision nor the decision in hindsight.
		return false
	}

	event := recorded.GetEvent()
	return !isAfter(event.GetOccurredAt()) || isLink(event) || slices.Contains(learned, recorded)
}

func isLink(e *consentv1.Event) bool {
	return e.GetKind() == consentv1.EventKind_EVENT_KIND_LINKED ||
		e.GetKind() == consentv1.EventKind_EVENT_KIND_UNLINKED
}

// printHindsight prints the events that were recorded later, one per line.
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
