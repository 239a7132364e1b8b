package recordcmd

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/consentd/consentd/cmd/internal/backoffice/people"
	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/internal/api/answerdiff"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// changeOutput describes how an event changed a permission's decision or reason. Subject is set
// only if the command involves several ids.
type changeOutput struct {
	Subject    string `json:"subject,omitempty"`
	Permission string `json:"permission"`
	From       string `json:"from_decision"`
	FromReason string `json:"from_reason"`
	To         string `json:"to_decision"`
	ToReason   string `json:"to_reason"`
}

// revokesPermission reports whether the permission was allowed and no longer is.
func (o changeOutput) revokesPermission() bool {
	allow := cli.NameOf(consentv1.Decision_DECISION_ALLOW)
	return o.From == allow && o.To != allow
}

// answerOutput is a permission's answer after an event, as a check without flags would return it.
// Subject is set only if the command involves several ids.
type answerOutput struct {
	Subject    string `json:"subject,omitempty"`
	Permission string `json:"permission"`
	Allowed    bool   `json:"allowed"`
	Decision   string `json:"decision"`
	Reason     string `json:"reason"`

	before, after answer // used for table output
	isNamed       bool   // the event names the permission, possibly with a typo
}

// answer holds the results of a default check (usual), and of a check with --business,
// --similar-goods or both (widest): see answerdiff.Widest.
type answer struct{ usual, widest *consentv1.Answer }

// text formats the default check's result. If the most permissive check turns DENY into ALLOW or
// reveals an opt-out, it appends that result and the flag that produces it.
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

// mayAllow reports whether either result is ALLOW.
func (a answer) mayAllow() bool { return isAllowed(a.usual) || isAllowed(a.widest) }

func answerText(a *consentv1.Answer) string {
	return cli.DecisionName(a.GetDecision()) + " " + cli.NameOf(a.GetReason())
}

func isAllowed(a *consentv1.Answer) bool {
	return a.GetDecision() == consentv1.Decision_DECISION_ALLOW
}

// If there are at most fewAnswers decisions, all are printed, including unchanged ones.
const fewAnswers = 5

// compare returns the affected answers and their changes, sorted by subject and then in policy
// order. If the event uses an undefined name, the answers also include the closest matching
// permissions, and every permission that is still allowed. It returns nil if the tenant has no
// policy.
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

	// For a double opt-in confirmation, the server also reports a valid permission as uncovered if
	// --method doesn't match its channel. Don't treat those names as typos.
	misspelled := slices.DeleteFunc(slices.Clone(uncovered), func(name uncoveredName) bool {
		return slices.Contains(permissions, name.Name)
	})
	meant := likelyPermissions(misspelled, permissions)

	held, changes = []answerOutput{}, []changeOutput{}
	for _, person := range subjects {
		subject := person.GetSubject()
		if subject == "" {
			// The remaining entries are for ids that the command didn't name. They aren't listed
			// here, only counted by reportOpened.
			break
		}
		if len(named) == 1 {
			subject = ""
		}

		for _, compared := range person.GetAnswers() {
			out := newAnswerOutput(subject, compared)
			out.isNamed = slices.Contains(meant, out.Permission) || w.refersTo(out.Permission)
			if answerText(compared.GetWidestBefore()) != answerText(compared.GetWidestAfter()) {
				changes = append(changes, newChangeOutput(subject, compared))
			}

			hasChanged := out.before.text() != out.after.text()
			isConcerned := out.isNamed || hasChanged

			// If the opt-out has a misspelled name, list every permission that is still allowed,
			// since the user may have meant any of them.
			mayBeMissed := len(misspelled) > 0 && out.after.mayAllow()
			if listsAll || isConcerned || mayBeMissed {
				held = append(held, out)
			}
		}
	}
	return held, changes
}

// likelyPermissions returns the closest matching permissions for misspelled names.
func likelyPermissions(misspelled []uncoveredName, permissions []string) (likely []string) {
	for _, name := range misspelled {
		meant := name.likely(permissions)
		for _, permission := range permissions {
			if meant != "" && name.counterpart(permission) == meant {
				likely = append(likely, permission)
			}
		}
	}
	return likely
}

// refersTo reports whether any event in w refers to the permission, its purpose or its channel.
func (w *recordWrite) refersTo(permission string) bool {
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
	widestBefore, widestAfter := answerdiff.Widest(compared)
	return answerOutput{
		Subject:    subject,
		Permission: compared.GetPermission(),
		Allowed:    isAllowed(after),
		Decision:   cli.DecisionName(after.GetDecision()),
		Reason:     cli.NameOf(after.GetReason()),
		before:     answer{compared.GetBefore(), widestBefore},
		after:      answer{after, widestAfter},
	}
}

// newChangeOutput returns the results of a check with --business and --similar-goods.
func newChangeOutput(subject string, compared *consentv1.ComparedAnswer) changeOutput {
	from, to := compared.GetWidestBefore(), compared.GetWidestAfter()
	return changeOutput{
		Subject:    subject,
		Permission: compared.GetPermission(),
		From:       cli.DecisionName(from.GetDecision()),
		FromReason: cli.NameOf(from.GetReason()),
		To:         cli.DecisionName(to.GetDecision()),
		ToReason:   cli.NameOf(to.GetReason()),
	}
}

// reportOpened prints the permissions that a write newly allows or denies, for all of the person's
// ids.
func reportOpened(c *cli.Context, w *recordWrite) {
	comparison := w.reply.GetComparison()
	if comparison == nil || !w.needsSummary() {
		return
	}

	if closed := changedPermissions(comparison, deniesAllChecks); closed != "" {
		c.Messagef("consentd: no longer allowed: %s", closed)
	}
	if opened := changedPermissions(comparison, answerdiff.Gains); opened != "" {
		// The server counts each id as a person, but these ids usually belong to the same one.
		count := cli.PeopleOutput(comparison.GetOpened()).OpeningOf("ids")
		c.Messagef("consentd: %s: %s", count, opened)
	}
}

// deniesAllChecks reports whether a write revokes a permission, even for the most permissive check.
func deniesAllChecks(a *consentv1.ComparedAnswer) bool {
	return answerdiff.Loses(a) && !answer{a.GetAfter(), a.GetWidestAfter()}.mayAllow()
}

// changedPermissions lists the permissions with a matching answer. If the comparison has several
// ids, the list is grouped by id. The ids that the command doesn't name share one group.
func changedPermissions(
	comparison *consentv1.Comparison, matches func(*consentv1.ComparedAnswer) bool,
) string {
	var ids []string
	byID := map[string][]string{}
	for _, s := range comparison.GetSubjects() {
		id := s.GetSubject()
		for _, a := range s.GetAnswers() {
			if !matches(a) || slices.Contains(byID[id], a.GetPermission()) {
				continue
			}
			if byID[id] == nil {
				ids = append(ids, id)
			}
			byID[id] = append(byID[id], a.GetPermission())
		}
	}

	groups := make([]string, len(ids))
	for i, id := range ids {
		groups[i] = joinNames(byID[id])
		if len(comparison.GetSubjects()) > 1 {
			groups[i] = fmt.Sprintf("%s (%s)", cmp.Or(id, "other linked ids"), groups[i])
		}
	}
	return joinNames(groups)
}

// needsSummary reports whether a write's effects need a summary in addition to the table.
func (w *recordWrite) needsSummary() bool {
	switch w.events[0].GetKind() {
	case consentv1.EventKind_EVENT_KIND_LINKED, consentv1.EventKind_EVENT_KIND_UNLINKED,
		consentv1.EventKind_EVENT_KIND_RETRACTED, consentv1.EventKind_EVENT_KIND_ATTRIBUTES_SET:
		// These events name no permissions.
		return true
	case consentv1.EventKind_EVENT_KIND_OBJECTION_LIFTED,
		consentv1.EventKind_EVENT_KIND_UNSUPPRESSED, consentv1.EventKind_EVENT_KIND_UNRESTRICTED,
		consentv1.EventKind_EVENT_KIND_DELIVERABLE, consentv1.EventKind_EVENT_KIND_GROUNDS_RECORDED:
		// The user previews a revocation to learn how many people it allows.
		if w.flags.dryRun {
			return true
		}
	}

	// The table omits the ids that the command doesn't name.
	return slices.ContainsFunc(w.reply.GetComparison().GetSubjects(),
		func(s *consentv1.ComparedSubject) bool {
			return s.GetSubject() == "" && slices.ContainsFunc(s.GetAnswers(), answerdiff.Gains)
		})
}

// warnBroadWithdrawal lists the permissions that --all revoked but --consents-only would have kept.
func warnBroadWithdrawal(ctx context.Context, c *cli.Context, changes []changeOutput, dryRun bool) {
	if !slices.ContainsFunc(changes, changeOutput.revokesPermission) {
		return
	}
	policy, err := c.Policy(cli.ExtraCall(ctx), 0)
	if err != nil {
		return
	}

	consents := consentBased(policy)
	var ended []string
	for _, change := range changes {
		if change.revokesPermission() && !slices.Contains(consents, change.Permission) {
			ended = append(ended, fmt.Sprintf("%s (%s)", change.Permission, change.FromReason))
		}
	}

	switch {
	case len(ended) == 0:
	case dryRun:
		c.Messagef("consentd: --all would also deny permissions not based on consent: %s. Use "+
			"--consents-only to keep them allowed", joinNames(ended))
	default:
		c.Messagef("consentd: --all also denied permissions not based on consent: %s. If the "+
			"person only withdrew consents, undo this event with 'consentd record retract', and "+
			"use --consents-only", joinNames(ended))
	}
}

// reportUnknown warns about ids that had no record before the write, and may be misspelled.
// Consents, refusals and attributes are exempt, because they are often a new user's first event.
func reportUnknown(c *cli.Context, w *recordWrite) {
	var unknown []string
	switch event := w.events[0]; event.GetKind() {
	case consentv1.EventKind_EVENT_KIND_ATTRIBUTES_SET, consentv1.EventKind_EVENT_KIND_REFUSED:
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
		c.Messagef("consentd: no previous record for %s: check the id", subject)
	}
}

// printAnswers prints the answers before and after an event. If there are too many, permissions
// that the event names come first, and then those that were allowed before.
func printAnswers(w io.Writer, held []answerOutput, dryRun bool) {
	switch {
	case held == nil:
		return
	case len(held) == 0 && dryRun:
		fmt.Fprintln(w, "no answer would change")
		return
	case len(held) == 0:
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
		fmt.Fprintf(w, "and %d more (use -o json to list all)\n", more)
	}
}

// byRelevance sorts the permissions named in the event first, and then ALLOW before DENY.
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
