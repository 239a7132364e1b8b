package cli

import (
	"slices"
	"strings"
	"time"

	"github.com/consentd/consentd/internal/lib/wording"
	"github.com/consentd/consentd/internal/rules/privacysignal"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// An opt-out that equals a retracted event stays retracted. A new source makes it a different
// event, and its original time keeps it from canceling a later consent.

// StillRetractedText is the warning about such an opt-out, up to its remedy.
const StillRetractedText = "the opt-out has no effect, because it equals a retracted event. " +
	"If it is real, "

// RetractionWarnings returns a warning for each of the events that stays retracted. It is for
// commands that can't give an opt-out a new source, so each warning ends with a record command.
func (c *Context) RetractionWarnings(
	events []*consentv1.Event, retracted []*consentv1.StillRetracted,
) (warnings []string) {
	for _, one := range retracted {
		command := c.commandToResend(events[one.GetEvent()], one.GetOccurredAt().AsTime())
		warnings = append(warnings, StillRetractedText+"run: "+command)
	}
	return warnings
}

// commandToResend returns the shell command that records a blocking event with a new source.
func (c *Context) commandToResend(event *consentv1.Event, at time.Time) string {
	verb, takesAll := verbToResend(event.GetKind())
	operands := scopeArguments(event.GetScope())

	// A later TC string could revoke a signal's objection if its source lost the signal's prefix.
	source := privacysignal.ObjectionPrefix(event.GetEvidence().GetSource()) + "resent"
	flags := []string{"--at", at.Format(time.RFC3339Nano), "--source", source}
	if len(operands) == 0 && takesAll {
		flags = append(flags, "--all")
	}
	if objection := event.GetObjection(); objection != 0 {
		operands = append(operands, "objection="+strings.ToLower(NameOf(objection)))
	}

	// The method makes a consent invalid, and the reference selects the consents that it cancels.
	evidence := event.GetEvidence()
	if method := evidence.GetMethod(); method != 0 {
		flags = append(flags, "--method", strings.ToLower(NameOf(method)))
	}
	if reference := evidence.GetReference(); reference != "" {
		flags = append(flags, "--proof", reference)
	}
	flags = append(flags, c.serverFlags()...)

	operands = slices.Insert(operands, 0, event.GetSubject())
	words := slices.Concat(operands, flags)
	if looksLikeFlag := strings.HasPrefix(event.GetSubject(), "-"); looksLikeFlag {
		words = slices.Concat(flags, []string{"--"}, operands)
	}
	for i, word := range words {
		words[i] = wording.ShellQuote(word)
	}
	return "consentd record " + verb + " " + strings.Join(words, " ")
}

// serverFlags returns the flags with which another command reaches the same server and tenant.
func (c *Context) serverFlags() (flags []string) {
	add := func(name, value string) {
		if value != "" {
			flags = append(flags, name, value)
		}
	}

	if c.Addr != DefaultAddr {
		add("--addr", c.Addr)
	}
	add("--tenant", c.NamedTenant())
	add("--token-file", c.Credentials.Token)
	add("--ca", c.Credentials.files.CA)
	add("--cert", c.Credentials.files.Cert)
	add("--cert-key", c.Credentials.files.Key)
	add("--server-name", c.Credentials.files.ServerName)
	return flags
}

// verbToResend returns the subcommand of record for a kind of blocking event, and whether it needs
// --all to apply to everything.
func verbToResend(kind consentv1.EventKind) (verb string, takesAll bool) {
	switch kind {
	case consentv1.EventKind_EVENT_KIND_OBJECTED:
		return "object", true
	case consentv1.EventKind_EVENT_KIND_INVALIDATED:
		return "invalidate", true
	case consentv1.EventKind_EVENT_KIND_UNDELIVERABLE:
		return "undeliverable", true
	case consentv1.EventKind_EVENT_KIND_SUPPRESSED:
		return "suppress", false
	case consentv1.EventKind_EVENT_KIND_RESTRICTED:
		return "restrict", false
	case consentv1.EventKind_EVENT_KIND_ERASED:
		return "erase", false
	case consentv1.EventKind_EVENT_KIND_GRANTED: // an invalid consent
		return "grant", false
	default:
		// This includes a refusal, because record refuse takes no purposes, channels or --all.
		return "withdraw", true
	}
}

// scopeArguments returns the arguments of record that select a scope.
func scopeArguments(scope *consentv1.Scope) []string {
	arguments := slices.Clone(scope.GetPermissions())
	if purposes := scope.GetPurposes(); len(purposes) > 0 {
		arguments = append(arguments, "purposes="+strings.Join(purposes, ","))
	}
	if channels := scope.GetChannels(); len(channels) > 0 {
		arguments = append(arguments, "channels="+strings.Join(channels, ","))
	}
	return arguments
}
