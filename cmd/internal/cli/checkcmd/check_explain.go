package checkcmd

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/consentd/consentd/cmd/internal/backoffice/people"
	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/cmd/internal/cli/timeflag"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// explain appends the decisions for the given permissions, with their evaluation steps.
func explain(
	ctx context.Context, c *cli.Context, server *cli.Connection, q *cli.CheckFlags,
	permissions []string, out *Output,
) error {
	reply, err := explainByAnyPolicy(ctx, server, &consentv1.ExplainRequest{
		Tenant:        c.NamedTenant(),
		Subject:       out.Subject,
		Permissions:   permissions,
		SubjectType:   q.SubjectType(),
		SimilarGoods:  q.SimilarGoods,
		Consistency:   q.Consistency(),
		AlsoKnownAs:   q.Also,
		Signals:       q.Signals,
		At:            q.At,
		WithLinkedIds: out.explain,
	})
	if err != nil {
		return err
	}

	out.add(reply.GetRevision(), reply.GetPolicyVersion(), reply.GetAge())
	if reply.GetAt() != nil {
		out.At = cli.TimeCell(reply.GetAt())
		out.Release = reply.GetRelease()
		out.ByNewestPolicy = reply.GetByNewestPolicy()
	}
	for _, explanation := range reply.GetExplanations() {
		out.Decisions = append(out.Decisions, newExplainedDecision(explanation, out.explain))
	}
	return nil
}

// newExplainedDecision converts an explanation to its output form. If withDetails is false (--at
// without --explain), it omits the steps and the deciding events.
func newExplainedDecision(explanation *consentv1.Explanation, withDetails bool) decisionOutput {
	decision := newDecision(
		explanation.GetPermission(), explanation.GetAnswer(), explanation.GetStatus(),
	)
	if withDetails {
		decision.Steps = cli.MessageOutputs(explanation.GetSteps())
		decision.Failed = cli.MessageOutputs(explanation.GetFailed())
		decision.Events = cli.MessageOutputs(explanation.GetDecidedBy())
		decision.DeniedBy = explanation.GetDeniedBy()
		decision.DeniedByLinked = explanation.GetDeniedByLinked()
		decision.AllowedLinked = allowedOnlyLinked(explanation)
	}

	decision.details = explanation
	for _, decided := range explanation.GetDecidedBy() {
		if decided.GetPseudonym() != "" {
			decision.byOthers = append(decision.byOthers, decided)
		}
	}

	if answer := explanation.GetInHindsight(); answer != nil {
		decision.InHindsight = &hindsightOutput{
			Allowed:  answer.GetDecision() == consentv1.Decision_DECISION_ALLOW,
			Decision: cli.DecisionName(answer.GetDecision()),
			Reason:   cli.NameOf(answer.GetReason()),
			Basis:    cli.NameOf(answer.GetBasis()),
		}
	}
	decision.RecordedLater = cli.MessageOutputs(explanation.GetOtherEventsInHindsight())
	return decision
}

// linkedOutput is a linked id under which a permission is allowed.
type linkedOutput struct {
	Pseudonym string `json:"pseudonym"`
	Reason    string `json:"reason"`
}

// allowedOnlyLinked returns the linked ids under which a denied permission is allowed. In a
// historical check, the server evaluates linked ids with all events known today, so they are
// compared with the subject's in_hindsight answer.
func allowedOnlyLinked(explanation *consentv1.Explanation) (ids []linkedOutput) {
	own := cmp.Or(explanation.GetInHindsight(), explanation.GetAnswer())
	if own.GetDecision() == consentv1.Decision_DECISION_ALLOW {
		return nil
	}

	for _, linked := range explanation.GetAllowedLinked() {
		reason := cli.NameOf(linked.GetAnswer().GetReason())
		ids = append(ids, linkedOutput{Pseudonym: linked.GetPseudonym(), Reason: reason})
	}
	return ids
}

// Describe returns the text that check --explain prints for an explanation.
func Describe(explanation *consentv1.Explanation) string {
	var text strings.Builder
	decision := newExplainedDecision(explanation, true)
	decision.printExplanation(&text, false, false)
	return strings.TrimSpace(text.String())
}

// printExplanation prints why a permission is allowed or denied, starting with a summary sentence.
func (d *decisionOutput) printExplanation(w io.Writer, withSteps, isPast bool) {
	if d.Error != nil {
		fmt.Fprintf(w, "%s: no answer: %s\n\n", d.Permission, d.Error.Message)
		return
	}

	text, source, advice := d.reason()
	fmt.Fprintf(w, "%s %s: %s.\n", *d.Decision, d.Permission, d.withEvent(text))
	d.printIDs(w)
	d.printAllowedLinked(w, isPast)
	d.printSignals(w)

	fmt.Fprintf(w, "  Reason: %s%s\n", d.Reason, sourceSuffix(source))
	if basis := cli.OrDash(d.Basis); basis != "-" && basis != d.Reason {
		fmt.Fprintf(w, "  Basis: %s\n", basis)
	}
	if advice != "" && !isPast {
		fmt.Fprintf(w, "  What to do: %s\n", advice)
	}

	if len(d.Obligations) > 0 {
		fmt.Fprintf(w, "  Obligations: %s\n", strings.Join(d.Obligations, ", "))
	}
	if len(d.AllowedVendors) > 0 {
		fmt.Fprintf(w, "  Allowed vendors: %s\n", joinIDs(d.AllowedVendors))
	}
	if d.NextChange != nil {
		fmt.Fprintf(w, "  May change at: %s\n", *d.NextChange)
	}
	d.printHindsight(w)

	if from := d.details.GetAnswer().GetMayAskFrom(); from != nil {
		when := "now"
		if from.AsTime().After(time.Now()) {
			when = "from " + cli.TimeCell(from)
		}
		fmt.Fprintf(w, "  You may ask for consent on your website, app or premises: %s\n", when)
	}

	if withSteps {
		d.printEvents(w)
		d.printSteps(w)
	}
	fmt.Fprintln(w)
}

// printSignals prints the meaning of the request's signals, and which of them are ignored.
func (d *decisionOutput) printSignals(w io.Writer) {
	for _, step := range d.details.GetSteps() {
		if step.GetRow() != "signal" {
			continue
		}
		for _, fact := range step.GetFacts() {
			name, quoted, _ := strings.Cut(fact, " = ")
			if name != "signal" && name != "ignored" {
				continue
			}
			if text, err := strconv.Unquote(quoted); err == nil {
				fmt.Fprintf(w, "  %s: %s\n", timeflag.Capitalized(name), text)
			}
		}
	}
}

// printEvents prints the events that decided the answer.
func (d *decisionOutput) printEvents(w io.Writer) {
	for _, decided := range d.details.GetDecidedBy() {
		ev := decided.GetEvent()
		text := cli.NameOf(ev.GetKind())
		if scope := cli.EventScope(ev); scope != "-" {
			text += " " + scope
		}
		text += fmt.Sprintf(" at %s %s", cli.TimeCell(ev.GetOccurredAt()),
			cli.EventDetails(recordedEvent(decided)))
		fmt.Fprintf(w, "  Event: %s\n", strings.TrimSpace(text))
	}
}

// printIDs prints the person's other ids that have an opt-out, starting with the deciding id.
func (d *decisionOutput) printIDs(w io.Writer) {
	var ids []string
	hint := ""
	for _, other := range d.byOthers {
		id := idOf(other)
		if !slices.Contains(ids, id) {
			ids = append(ids, id)
		}
		if other.GetEvent().GetSubject() == "" {
			hint = " (to identify it, pass the person's ids with --also)"
		}
	}

	further := slices.DeleteFunc(slices.Clone(d.DeniedBy), func(id string) bool {
		return slices.Contains(ids, id)
	})

	// The explanation lacks the events of other ids if the server didn't find them.
	if len(ids) == 0 {
		ids, further = further, nil
		if d.DeniedByLinked {
			ids = append(ids, "a linked id")
		}
	}

	if len(ids) > 0 {
		fmt.Fprintf(w, "  %s: %s%s\n", d.idsLabel(), strings.Join(ids, ", "), hint)
	}
	if len(further) > 0 {
		fmt.Fprintf(w, "  Also denied by: %s\n", strings.Join(further, ", "))
	}
}

// printAllowedLinked prints the linked ids under which the denied permission is allowed.
func (d *decisionOutput) printAllowedLinked(w io.Writer, isPast bool) {
	label := "Allowed"
	if isPast {
		label = "In hindsight, allowed"
	}

	for _, id := range d.AllowedLinked {
		fmt.Fprintf(w, "  %s under a linked id (pseudonym %s, reason %s). Linked ids don't share "+
			"permissions.\n",
			label, id.Pseudonym, id.Reason)
	}
}

// idsLabel returns the label for the list of a person's other ids.
func (d *decisionOutput) idsLabel() string {
	if len(d.byOthers) == 0 || d.decidingEvent() != nil {
		return "Recorded under"
	}

	// The summary sentence doesn't mention this event, so the label describes it.
	other := d.byOthers[0]
	if ev := other.GetEvent(); ev.GetAttributes().GetCountry() != "" {
		day := ev.GetOccurredAt().AsTime().Format("2 Jan 2006")
		return fmt.Sprintf("Recorded on %s (%s) under", day, cli.EventDetails(recordedEvent(other)))
	}
	return "An opt-out that also applies is recorded under"
}

// reason returns the decision's explanation, its legal source and, for a denial, the remedy.
func (d *decisionOutput) reason() (text, source, advice string) {
	decided := func(reason consentv1.Reason, basis consentv1.Basis) bool {
		return cli.NameOf(reason) == d.Reason && cli.NameOf(basis) == d.Basis
	}

	for _, failed := range d.details.GetFailed() {
		if !d.Allowed && decided(failed.GetReason(), failed.GetBasis()) {
			text := failed.GetSummary()
			if failed.GetReason() == consentv1.Reason_REASON_NO_CONSENT {
				text += d.countrySuffix()
			}
			return text, failed.GetSource(), failed.GetAdvice()
		}
	}

	for _, step := range slices.Backward(d.details.GetSteps()) {
		if step.GetMatched() && decided(step.GetReason(), step.GetBasis()) {
			return step.GetCondition(), step.GetSource(), ""
		}
	}
	return "the server returned no reason", "", ""
}

// countrySuffix formats the failed country conditions as ", and ..." clauses.
func (d *decisionOutput) countrySuffix() string {
	var text strings.Builder
	for _, failed := range d.details.GetFailed() {
		if failed.GetRow() == "country" {
			text.WriteString(", and " + failed.GetSummary())
		}
	}
	return text.String()
}

// withEvent adds the date, source and proof of the deciding event to the summary sentence.
func (d *decisionOutput) withEvent(text string) string {
	ev := d.decidingEvent()
	if ev == nil {
		return text
	}
	evidence := ev.GetEvidence()
	for _, later := range d.details.GetDecidedBy() {
		if later.GetEvent().GetKind() == consentv1.EventKind_EVENT_KIND_EVIDENCE_ADDED &&
			ev.GetKind() == consentv1.EventKind_EVENT_KIND_GRANTED &&
			evidence.GetMethod() == consentv1.Method_METHOD_UNSPECIFIED {
			evidence = later.GetEvent().GetEvidence()
		}
	}
	when := ev.GetOccurredAt().AsTime().Format("2 Jan 2006, 15:04 UTC")
	if proof := evidenceText(evidence); proof != "" {
		when += " (" + proof + ")"
	}
	noun := map[consentv1.EventKind]string{
		consentv1.EventKind_EVENT_KIND_GRANTED:   "the consent",
		consentv1.EventKind_EVENT_KIND_REQUESTED: "the consent request",
	}[ev.GetKind()]
	switch {
	case noun != "" && strings.Contains(text, noun):
		return strings.Replace(text, noun, noun+" of "+when, 1)
	case ev.GetKind() == consentv1.EventKind_EVENT_KIND_ATTRIBUTES_SET:
		return text + "; attributes recorded on " + when
	}
	return text + " on " + when
}

func evidenceText(evidence *consentv1.Evidence) string {
	method := strings.ToLower(strings.ReplaceAll(cli.NameOf(evidence.GetMethod()), "_", " "))
	if evidence.GetMethod() == consentv1.Method_METHOD_UNSPECIFIED {
		method = ""
	}
	words := []string{method, evidence.GetSource(), evidence.GetReference()}
	return strings.Join(slices.DeleteFunc(words, func(word string) bool { return word == "" }), ", ")
}

// printSteps prints the evaluated rows of the decision table.
func (d *decisionOutput) printSteps(w io.Writer) {
	fmt.Fprintln(w, "  Conditions, in the order of evaluation:")
	for _, step := range d.details.GetSteps() {
		answer, verdict := "-  ", ""
		if step.GetMatched() {
			answer, verdict = "YES", " => "+cli.DecisionName(step.GetDecision())
		}
		reason := cli.NameOf(cmp.Or(step.GetReason(), step.GetWouldDecideReason()))
		fmt.Fprintf(w, "    %s  %s%s: %s%s%s\n", answer, reason, basisSuffix(step.GetBasis()),
			step.GetCondition(), verdict, sourceSuffix(step.GetSource()))
		if len(step.GetFacts()) > 0 {
			fmt.Fprintf(w, "           %s\n", strings.Join(step.GetFacts(), "; "))
		}
	}
	if len(d.details.GetFailed()) > 0 {
		fmt.Fprintln(w, "  Failed conditions:")
	}
	for _, failed := range d.details.GetFailed() {
		fmt.Fprintf(w, "    %s%s: %s\n", cli.NameOf(failed.GetReason()),
			basisSuffix(failed.GetBasis()), failed.GetDetail())
		fmt.Fprintf(w, "      %s: %s\n", cli.NameOf(failed.GetRemedy()), failed.GetAdvice())
	}
}

func basisSuffix(basis consentv1.Basis) string {
	if basis == consentv1.Basis_BASIS_UNSPECIFIED {
		return ""
	}
	return " (basis " + strings.ToLower(cli.NameOf(basis)) + ")"
}

func sourceSuffix(source string) string {
	if source == "" {
		return ""
	}
	return " [" + source + "]"
}

// recordedEvent converts a PersonEvent, dropping its pseudonym.
func recordedEvent(e *consentv1.PersonEvent) *consentv1.RecordedEvent {
	return &consentv1.RecordedEvent{Event: e.GetEvent(), Stamp: e.GetStamp(), Caller: e.GetCaller()}
}

// idOf returns the id under which an event is recorded: the --also value, or else the pseudonym.
func idOf(e *consentv1.PersonEvent) string {
	return cmp.Or(e.GetEvent().GetSubject(), "a linked id, pseudonym "+e.GetPseudonym())
}

// decidingEvent returns the latest event that caused the decision, or nil. Events recorded under
// other ids never cause an ALLOW.
func (d *decisionOutput) decidingEvent() *consentv1.Event {
	if d.Allowed && len(d.byOthers) > 0 {
		return nil
	}
	reason := consent.Reason(d.details.GetAnswer().GetReason())
	kinds := rules.ReasonEvents(reason)
	if kinds == nil {
		kinds = []event.Kind{event.AttributesSet}
	}
	for _, kind := range kinds {
		for _, decided := range slices.Backward(d.details.GetDecidedBy()) {
			ev := people.EventOf(decided.GetEvent())
			// The only event that can explain NO_CONSENT is a refusal of other advertising to the
			// same address, so skip events about this permission itself.
			isOther := reason == consent.ReasonNoConsent && ev.Covers(d.Permission)
			if ev.Kind == kind && !isOther {
				return decided.GetEvent()
			}
		}
	}
	return nil
}
