package record

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/people"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// changeOutput is a permission with a decision or reason that an event changed. The subject is only
// set for links, which concern several.
type changeOutput struct {
	Subject    string `json:"subject,omitempty"`
	Permission string `json:"permission"`
	From       string `json:"from_decision"`
	FromReason string `json:"from_reason"`
	To         string `json:"to_decision"`
	ToReason   string `json:"to_reason"`
}

// ends reports whether the permission was allowed and no longer is.
func (o changeOutput) ends() bool {
	allow := cli.NameOf(consentv1.Decision_DECISION_ALLOW)
	return o.From == allow && o.To != allow
}

// answerOutput is the answer that holds for a permission after an event: that of check without
// further flags. The subject is only set for links.
type answerOutput struct {
	Subject    string `json:"subject,omitempty"`
	Permission string `json:"permission"`
	Allowed    bool   `json:"allowed"`
	Decision   string `json:"decision"`
	Reason     string `json:"reason"`

	before, after answer // for the table
	isNamed       bool   // by the event, or probably meant by it
}

// answer holds the answer to check without further flags, and the one with the most permissive
// parameters: a business, and similar goods.
type answer struct{ usual, widest *consentv1.Answer }

// text returns the usual answer. It adds the answer with a flag of check, if only that answer
// allows the permission, or names an opt-out.
func (a answer) text() string {
	text := answerText(a.usual)
	needsFlag := !isAllowed(a.usual) && isAllowed(a.widest)
	hidesOptOut := people.Answer{Usual: a.usual, Widest: a.widest}.HidesOptOut()
	if !needsFlag && !hidesOptOut {
		return text
	}

	flag := "--business"
	if a.widest.GetBasis() == consentv1.Basis_BASIS_EXISTING_CUSTOMER {
		flag = "--similar-goods"
	}
	return fmt.Sprintf("%s (%s with %s)", text, answerText(a.widest), flag)
}

// mayAllow reports whether check allows the permission, with or without further flags.
func (a answer) mayAllow() bool { return isAllowed(a.usual) || isAllowed(a.widest) }

func answerText(a *consentv1.Answer) string {
	return cli.DecisionName(a.GetDecision()) + " " + cli.NameOf(a.GetReason())
}

func isAllowed(a *consentv1.Answer) bool {
	return a.GetDecision() == consentv1.Decision_DECISION_ALLOW
}

// fewAnswers is how many answers record lists even if an event about everything changed none.
const fewAnswers = 5

// compare returns the answers that an event is about, and the changes, by subject and in the order
// of the policy. If no policy covers a name in the event, the answers include those that it
// probably meant, and all that are still allowed. It returns nil without a policy.
func (w *recordWrite) compare(
	uncovered []uncoveredName,
) (held []answerOutput, changes []changeOutput) {
	subjects := w.reply.GetComparison().GetSubjects()
	named := slices.DeleteFunc(slices.Clone(subjects),
		func(s *consentv1.ComparedSubject) bool { return s.GetSubject() == "" })
	if len(named) == 0 || len(named[0].GetAnswers()) == 0 {
		return nil, nil
	}

	var permissions []string
	for _, compared := range named[0].GetAnswers() {
		permissions = append(permissions, compared.GetPermission())
	}

	// A short list is shown in full. In a long list, unchanged answers would hide the changes.
	listsAll := len(named)*len(permissions) <= fewAnswers

	// A confirmation also lists permissions of the policy, whose address it doesn't reach.
	misspelt := slices.DeleteFunc(slices.Clone(uncovered), func(name uncoveredName) bool {
		return slices.Contains(permissions, name.Name)
	})
	meant := likelyPermissions(misspelt, permissions)

	held, changes = []answerOutput{}, []changeOutput{}
	for _, person := range subjects {
		subject := person.GetSubject()
		if subject == "" {
			break // reportOpened counts the ids that the command doesn't name
		}
		if len(named) == 1 {
			subject = ""
		}

		for _, compared := range person.GetAnswers() {
			out := newAnswerOutput(subject, compared)
			out.isNamed = slices.Contains(meant, out.Permission) || w.names(out.Permission)
			if answerText(out.before.widest) != answerText(out.after.widest) {
				changes = append(changes, out.change())
			}

			hasChanged := out.before.text() != out.after.text()
			isConcerned := out.isNamed || hasChanged

			// An opt-out with a misspelt name may have been meant for any permission that is still
			// allowed.
			mayBeMissed := len(misspelt) > 0 && out.after.mayAllow()
			if listsAll || isConcerned || mayBeMissed {
				held = append(held, out)
			}
		}
	}
	return held, changes
}

// likelyPermissions returns the permissions that misspelt names probably meant.
func likelyPermissions(misspelt []uncoveredName, permissions []string) (likely []string) {
	for _, name := range misspelt {
		meant := name.likely(permissions)
		for _, permission := range permissions {
			if meant != "" && name.counterpart(permission) == meant {
				likely = append(likely, permission)
			}
		}
	}
	return likely
}

// names reports whether an event of the write names a permission, its purpose or its channel.
func (w *recordWrite) names(permission string) bool {
	purpose, channel, _ := strings.Cut(permission, "/")
	return slices.ContainsFunc(w.events, func(event *consentv1.Event) bool {
		scope := event.GetScope()
		return slices.Contains(scope.GetPermissions(), permission) ||
			slices.Contains(scope.GetPurposes(), purpose) ||
			slices.Contains(scope.GetChannels(), channel)
	})
}

func newAnswerOutput(subject string, compared *consentv1.ComparedAnswer) answerOutput {
	after := compared.GetAfter()
	return answerOutput{
		Subject: subject, Permission: compared.GetPermission(), Allowed: isAllowed(after),
		Decision: cli.DecisionName(after.GetDecision()), Reason: cli.NameOf(after.GetReason()),
		before: answer{compared.GetBefore(), compared.GetWidestBefore()},
		after:  answer{after, compared.GetWidestAfter()},
	}
}

// change returns the answers with the most permissive parameters, before and after the event.
func (o *answerOutput) change() changeOutput {
	from, to := o.before.widest, o.after.widest
	return changeOutput{
		Subject: o.Subject, Permission: o.Permission,
		From: cli.DecisionName(from.GetDecision()), FromReason: cli.NameOf(from.GetReason()),
		To: cli.DecisionName(to.GetDecision()), ToReason: cli.NameOf(to.GetReason()),
	}
}

// reportOpened names the permissions that a link or a fact opens or closes. Nobody named them, and
// other ids of the person are concerned too.
func reportOpened(c *cli.Context, w *recordWrite) {
	switch w.events[0].GetKind() {
	case consentv1.EventKind_EVENT_KIND_LINKED, consentv1.EventKind_EVENT_KIND_UNLINKED,
		consentv1.EventKind_EVENT_KIND_RETRACTED, consentv1.EventKind_EVENT_KIND_ATTRIBUTES_SET:
	default:
		return
	}

	var opened, closed []string
	subjects := w.reply.GetComparison().GetSubjects()
	for _, s := range subjects {
		for _, a := range s.GetAnswers() {
			name := a.GetPermission()
			if len(subjects) > 1 {
				name += " for " + cmp.Or(s.GetSubject(), "other linked ids")
			}

			was := answer{a.GetBefore(), a.GetWidestBefore()}.mayAllow()
			is := answer{a.GetAfter(), a.GetWidestAfter()}.mayAllow()
			switch {
			case is && !was:
				opened = append(opened, name)
			case was && !is:
				closed = append(closed, name)
			}
		}
	}

	opened, closed = slices.Compact(opened), slices.Compact(closed)
	if len(closed) > 0 {
		c.Messagef("consentd: no longer allowed: %s", joinNames(closed))
	}
	if len(opened) > 0 {
		c.Messagef("consentd: %s: %s",
			cli.PeopleOutput(w.reply.GetComparison().GetOpened()).Opening(), joinNames(opened))
	}
}

// warnBroadWithdrawal lists the permissions that --all ended and --consents-only would have kept.
func warnBroadWithdrawal(ctx context.Context, c *cli.Context, changes []changeOutput, dryRun bool) {
	if !slices.ContainsFunc(changes, changeOutput.ends) {
		return
	}
	policy, err := c.Policy(cli.ExtraCall(ctx), 0)
	if err != nil {
		return
	}

	consents := consentBased(policy)
	var ended []string
	for _, change := range changes {
		if change.ends() && !slices.Contains(consents, change.Permission) {
			ended = append(ended, fmt.Sprintf("%s (%s)", change.Permission, change.FromReason))
		}
	}

	switch {
	case len(ended) == 0:
	case dryRun:
		c.Messagef("consentd: --all would also deny what doesn't rest on consent: %s. Use "+
			"--consents-only to keep that allowed", joinNames(ended))
	default:
		c.Messagef("consentd: --all also denied what doesn't rest on consent: %s. If the person "+
			"only withdrew consents, undo this event with 'consentd record retract', and use "+
			"--consents-only", joinNames(ended))
	}
}

// reportUnknown reports the subjects without a record before the write, which may be misspelt.
// Consents and attributes are often the first event of a subject.
func reportUnknown(c *cli.Context, w *recordWrite) {
	var unknown []string
	switch event := w.events[0]; event.GetKind() {
	case consentv1.EventKind_EVENT_KIND_ATTRIBUTES_SET:
		return
	case consentv1.EventKind_EVENT_KIND_RETRACTED, consentv1.EventKind_EVENT_KIND_LINKED,
		consentv1.EventKind_EVENT_KIND_UNLINKED:
		for _, s := range w.reply.GetComparison().GetSubjects() {
			if s.GetIsNew() {
				unknown = append(unknown, s.GetSubject())
			}
		}
	}
	for _, i := range w.reply.GetUnknownSubjects() {
		unknown = append(unknown, w.events[min(int(i), len(w.events)-1)].GetSubject())
	}
	slices.Sort(unknown)
	for _, subject := range slices.Compact(unknown) {
		c.Messagef("consentd: nothing was recorded of %s before: is it spelt right?", subject)
	}
}

// printAnswers prints the answers before and after an event. If there are too many, permissions
// that the event names come first, and then those that were allowed before.
func printAnswers(w io.Writer, held []answerOutput) {
	if held == nil {
		return
	}
	if len(held) == 0 {
		fmt.Fprintln(w, "no answer changed")
		return
	}

	shown := slices.Clone(held)
	if len(shown) > maxShown {
		slices.SortStableFunc(shown, byRelevance)
		shown = shown[:maxShown]
	}

	heading := ""
	if held[0].Subject != "" {
		heading = "SUBJECT\t"
	}
	fmt.Fprintf(w, "\n%sPERMISSION\tBEFORE\tAFTER\n", heading)
	for _, o := range shown {
		if o.Subject != "" {
			fmt.Fprintf(w, "%s\t", o.Subject)
		}
		fmt.Fprintf(w, "%s\t%s\t%s\n", o.Permission, o.before.text(), o.after.text())
	}
	if more := len(held) - len(shown); more > 0 {
		fmt.Fprintf(w, "and %d more, which -o json lists\n", more)
	}
}

// byRelevance orders the answers that the event names first. Among equals, ALLOW sorts before DENY.
func byRelevance(a, b answerOutput) int {
	switch {
	case a.isNamed == b.isNamed:
		return strings.Compare(a.before.text(), b.before.text())
	case a.isNamed:
		return -1
	default:
		return 1
	}
}
