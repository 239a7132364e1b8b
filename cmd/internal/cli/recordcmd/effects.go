package recordcmd

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/consentd/consentd/cmd/internal/backoffice/people"
	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/cmd/internal/cli/timeflag"
	"github.com/consentd/consentd/internal/lib/suggest"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// reportEffects explains why events didn't have their usual effect.
func reportEffects(ctx context.Context, c *cli.Context, w *recordWrite) {
	if len(w.reply.GetStillRetracted()) > 0 {
		reportStillRetracted(c, w)
		return
	}

	if len(w.reply.GetIgnoredConsents()) > 0 {
		reportIgnored(c, w.reply.GetIgnoredConsents())
		return
	}

	var later []string
	for _, l := range w.reply.GetLaterConsents() {
		later = append(later, l.GetPermission()+" since "+cli.TimeCell(l.GetGivenAt()))
	}
	if len(later) > 0 {
		c.Messagef("consentd: a later consent still applies: %s. If the opt-out is more recent, "+
			"record it again with the correct --at, or omit --at to use the current time",
			joinNames(later))
		return
	}

	var reported []string
	for i, effect := range w.reply.GetEffects() {
		// Retracting a link has no effect while other links connect the ids. Only the last
		// retraction's effect shows whether the ids remain connected.
		if w.flags.unlinks != nil && effect == consentv1.Effect_EFFECT_SUPERSEDED {
			if i == len(w.reply.GetEffects())-1 {
				c.Messagef("consentd: link removed, but the id is still linked to other ids")
			}
			continue
		}

		ev := w.events[min(i, len(w.events)-1)]
		text := effectText(ev, effect)
		sent := people.EventOf(ev)
		if ev.GetOccurredAt() == nil && mayBeReplay(&sent, effect) {
			text = w.repeatedText(ctx, c, &sent, ev.GetSubject(), effect)
		}

		if text == "" || slices.Contains(reported, text) {
			continue
		}
		reported = append(reported, text)
		c.Messagef("consentd: %s", text)
	}
}

// reportIgnored prints the server's cause and remedy for the events that it has ignored.
func reportIgnored(c *cli.Context, list []*consentv1.IgnoredConsent) {
	var reported []string
	for _, ignored := range list {
		text := ignored.GetMessage()
		if slices.Contains(reported, text) {
			continue
		}
		reported = append(reported, text)
		c.Messagef("consentd: %s (the reference is --proof, and the time is --at)", text)
	}
}

// reportStillRetracted warns that the events of a record command equal retracted events.
func reportStillRetracted(c *cli.Context, w *recordWrite) {
	remedy := "run the command again with the same --at and a new --source"
	if w.flags.requestID != "" {
		remedy += ", and without --request-id"
	}
	c.Messagef("consentd: warning: %s%s", cli.StillRetractedText, remedy)
}

// mayBeReplay reports whether an event sent without a timestamp may need a replay warning: it is
// either a blocking event that the server applied, or a non-blocking event that the server didn't
// apply.
func mayBeReplay(sent *event.Event, effect consentv1.Effect) bool {
	if sent.Kind != event.Granted && !sent.CoversPurpose() {
		return false
	}
	isApplied := effect == consentv1.Effect_EFFECT_APPLIED
	return sent.IsDenial() == isApplied
}

// effectText explains why an event didn't have its usual effect, or returns "" if no explanation is
// needed.
func effectText(ev *consentv1.Event, effect consentv1.Effect) string {
	const history = "; see 'consentd subject history'"
	superseded := effect == consentv1.Effect_EFFECT_SUPERSEDED
	unchanged := effect == consentv1.Effect_EFFECT_UNCHANGED
	switch kind := ev.GetKind(); {
	case superseded && kind == consentv1.EventKind_EVENT_KIND_RETRACTED:
		return "the event was retracted, but the record is unchanged, because other events or " +
			"links have the same effect" + history
	case unchanged && kind == consentv1.EventKind_EVENT_KIND_RETRACTED:
		return "nothing to retract: the event was already retracted or erased"
	case superseded && (kind == consentv1.EventKind_EVENT_KIND_LINKED ||
		kind == consentv1.EventKind_EVENT_KIND_UNLINKED):
		return "the id was linked or unlinked after that time: omit --at to use the current time"
	case superseded && kind == consentv1.EventKind_EVENT_KIND_EVIDENCE_ADDED:
		return "the proof matches no current consent: no consent has that time, the consent was " +
			"superseded by an opt-out or another consent, or the proof was retracted" + history
	case unchanged && kind == consentv1.EventKind_EVENT_KIND_EVIDENCE_ADDED &&
		ev.GetOccurredAt() == nil:
		return "the proof adds nothing. If it was sent before, it applies to that earlier " +
			"consent. For a later consent, add the time, such as --at \"2026-07-24 14:30:05\""
	case (superseded && ev.GetAttributes() != nil ||
		unchanged && ev.GetAttributes().GetGuardianAuthorised()) && ev.GetOccurredAt() == nil:
		return "some attributes weren't applied: without a date, they may predate a later event " +
			"or erasure. If they are newer, add the time, such as --at \"2026-07-24 14:30:05\". " +
			"Otherwise, correct them in the source system"
	case !superseded && !unchanged && ev.GetAttributes().GetAddressFromSale() &&
		ev.GetOccurredAt() == nil && ev.GetAttributes().LastSale == nil &&
		!ev.GetSaleDayAssumed():
		return "1 person with no last sale date: if the policy has customer_for, " +
			"marketing to them as an existing customer is denied until you record last_sale=DATE"
	case superseded && timeflag.IsDenial(ev):
		return "the opt-out changes nothing, because a later event still applies, such as a " +
			"consent or another opt-out, or because it was retracted" + history + ". If it is " +
			"more recent, record it again with the correct --at, or omit --at"
	case superseded:
		cause := "it was retracted, or superseded by a later opt-out or consent"
		if kind == consentv1.EventKind_EVENT_KIND_USED {
			cause += ", or the consent was dormant"
		}
		return "the event has no effect, because " + cause + history
	case unchanged && kind == consentv1.EventKind_EVENT_KIND_CONFIRMED:
		return "there is no earlier consent to confirm: none is recorded, it is already " +
			"confirmed, the person has opted out, or this --method can't confirm it" + history
	}
	return ""
}

// repeatedText returns a warning if the server ignored the event as a replay, or applied a blocking
// event that looks like a replay. The warning includes the time of the original event if the
// history is readable.
func (w *recordWrite) repeatedText(
	ctx context.Context, c *cli.Context, sent *event.Event, subject string, effect consentv1.Effect,
) string {
	// Only its proof can identify a blocking event as a replay.
	proof := sent.Evidence.Reference
	if sent.IsDenial() && proof == "" {
		return ""
	}

	var history []*consentv1.RecordedEvent
	read := func(ctx context.Context, server *cli.Connection) (err error) {
		tenant := timeflag.PeopleOf(c, server)
		history, _, err = tenant.Events(ctx, subject, cli.FullyConsistent(), false)
		return err
	}
	_ = c.Call(cli.ExtraCall(ctx), read) // the write has succeeded regardless

	of, agreed := "", ""
	for _, r := range history {
		known := people.EventOf(r.GetEvent())
		at := cli.TimeCell(r.GetEvent().GetOccurredAt())
		isOfSameSource := known.Kind == sent.Kind && known.Evidence.Source == sent.Evidence.Source
		isSame := func(form event.Event) bool {
			return rules.IsReplayOf(&form, &known) ||
				(isOfSameSource && rules.MayRepeatOrContradict(sent, &known))
		}
		switch {
		case r.GetRevision() == w.reply.GetRevision():
		case of == "" && slices.ContainsFunc(sent.SplitByPermission(), isSame):
			of = " of " + at
		case of != "" && known.Kind == event.Granted && !known.IsDenial() &&
			slices.ContainsFunc(known.Scope.Permissions, sent.Covers):
			agreed = at
		}
	}

	remedy := ". To record a new one, add its own --proof"
	if proof == "" {
		remedy += ", or its time with --at"
	}

	switch {
	case sent.IsDenial() && agreed == "":
		return ""
	case sent.IsDenial():
		return fmt.Sprintf("%s%s is already recorded, and the person consented again on %s. "+
			"This event cancels that consent. If the person didn't opt out again, undo it with "+
			"'consentd record retract', and send known events with their time (--at)",
			proof, of, agreed)
	case effect == consentv1.Effect_EFFECT_SUPERSEDED:
		return fmt.Sprintf("without a date, this may be a replay of the event%s. An opt-out, an "+
			"erasure or a retraction has been recorded since%s", of, remedy)
	}
	return fmt.Sprintf("the event%s is already recorded%s", of, remedy)
}

// maxShown limits the changes in a table, and the names in a message.
const maxShown = 30

// joinNames joins up to maxShown names, followed by a count of the rest.
func joinNames(names []string) string {
	if more := len(names) - maxShown; more > 0 {
		return fmt.Sprintf("%s and %d more", strings.Join(names[:maxShown], ", "), more)
	}
	return strings.Join(names, ", ")
}

// Kinds of undefined names, as reported by the API.
const (
	kindTenant  = "tenant"
	kindPurpose = "purpose"
	kindChannel = "channel"
	kindID      = "id" // a placeholder
)

// uncoveredName is a name in an event that no policy covers, so it changes no decision.
type uncoveredName struct {
	Kind string `json:"kind"`
	Name string `json:"name"`

	message string // the server's text, if it has one
}

// isID reports whether the entry stands for a placeholder id instead of a name.
func (n uncoveredName) isID() bool { return n.Kind == kindID }

// warnUncovered prints a warning and a suggestion for each unknown name. The event is still
// written, because a blocking event takes effect once a policy defines the name.
func warnUncovered(ctx context.Context, c *cli.Context, names []uncoveredName, isDenial bool) {
	if len(names) == 0 {
		return
	}
	permissions, err := c.Permissions(ctx, 0)
	for _, name := range names {
		text := cli.UncoveredText(name.Kind, name.Name, isDenial)
		switch {
		case name.Kind == kindTenant:
			text = cli.NoPolicyText(name.Name)
		case name.message != "":
			text = name.message
		case slices.Contains(permissions, name.Name): // a confirmation with the wrong method
			text = fmt.Sprintf("%s isn't confirmed: set --method to match the channel, such as "+
				"sms. An email link, or a confirmation without a method, confirms only email",
				name.Name)
		case err != nil:
			text += ": check the spelling, and record it with the right name"
		default:
			suggestion := ""
			if likely := name.likely(permissions); name.Name == "all" {
				suggestion = " (did you mean --all?)"
			} else if likely != "" {
				suggestion = fmt.Sprintf(" (did you mean %s?)", likely)
			}
			text += fmt.Sprintf(": check the spelling, and record it with the right name%s; "+
				"available: %s", suggestion, joinNames(permissions))
		}
		c.Messagef("consentd: %s", text)
	}
}

// likely returns the probable correct spelling of a name, or "".
func (n uncoveredName) likely(permissions []string) string {
	var known []string
	for _, permission := range permissions {
		known = append(known, n.counterpart(permission))
	}
	return suggest.Nearest(n.Name, known)
}

// counterpart returns the part of a permission to compare with n: its purpose, channel or full
// name.
func (n uncoveredName) counterpart(permission string) string {
	purpose, channel, _ := strings.Cut(permission, "/")
	switch {
	case n.Kind == kindChannel:
		return channel
	case n.Kind == kindPurpose, !strings.Contains(n.Name, "/"):
		return purpose
	}
	return permission
}
