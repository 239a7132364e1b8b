// Package recordcmd implements the record and subject commands, which write and read a person's
// data.
package recordcmd

import (
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/internal/api/checkcore"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// scopeRule defines the allowed scope of an event kind.
type scopeRule uint8

const (
	// The event must name permissions, because a blanket consent is invalid.
	permissionsOnly scopeRule = iota
	anyScope                  // takes permissions, purposes, channels, or --all
	wholeSubject              // takes no scope, because it applies to the whole person
	otherIDs                  // takes other ids as arguments instead of a scope
)

// verb is a subcommand of record, which writes one kind of event.
type verb struct {
	name     string
	kind     consentv1.EventKind
	scope    scopeRule
	short    string
	examples []string // example argument lists
}

func verbs() []verb {
	const subject, permission = "user-42", "user-42 recommendations/web"
	const bounce = "anna@example.com channels=email"
	const request = " --proof tickets/512"
	return []verb{
		{"grant", consentv1.EventKind_EVENT_KIND_GRANTED, permissionsOnly,
			"Record a consent",
			[]string{permission + " --notice-version 3 --method web_form --source signup " +
				"--proof forms/8812"}},
		{"request", consentv1.EventKind_EVENT_KIND_REQUESTED, permissionsOnly,
			"Record that the person was asked for consent", []string{permission}},
		{"confirm", consentv1.EventKind_EVENT_KIND_CONFIRMED, permissionsOnly,
			"Record a double opt-in confirmation", []string{
				"anna@example.com newsletter/email --method email --proof forms/8812",
				"+491713920001 newsletter/phone --method sms --proof forms/8812",
			}},
		{"refuse", consentv1.EventKind_EVENT_KIND_REFUSED, permissionsOnly,
			"Record a refusal to consent", []string{permission}},
		{"withdraw", consentv1.EventKind_EVENT_KIND_WITHDRAWN, anyScope,
			"Record a withdrawal of consent, such as an unsubscribe (Art. 7(3) GDPR)", []string{
				permission,
				permission + ` --at "10.07.2026 09:00" --timezone Europe/Berlin`,
				subject + " --consents-only",
			}},
		{"object", consentv1.EventKind_EVENT_KIND_OBJECTED, anyScope,
			"Record an objection (Art. 21 GDPR)", []string{
				subject + " --marketing --all",
				subject + " objection=profiling --all",
			}},
		{"lift-objection", consentv1.EventKind_EVENT_KIND_OBJECTION_LIFTED, anyScope,
			"Record that the person lifted an objection", []string{permission + request}},
		{"invalidate", consentv1.EventKind_EVENT_KIND_INVALIDATED, anyScope,
			"Mark a consent as invalid, for example after an audit", []string{permission}},
		{"evidence", consentv1.EventKind_EVENT_KIND_EVIDENCE_ADDED, permissionsOnly,
			"Attach proof to an earlier consent",
			[]string{permission + " --method paper --source fair --proof scans/17"}},
		{"use", consentv1.EventKind_EVENT_KIND_USED, permissionsOnly,
			"Record that a permission was used", []string{permission}},
		{"suppress", consentv1.EventKind_EVENT_KIND_SUPPRESSED, wholeSubject,
			"Add the person to the suppression list", []string{subject}},
		{"unsuppress", consentv1.EventKind_EVENT_KIND_UNSUPPRESSED, wholeSubject,
			"Remove the person from the suppression list", []string{subject + request}},
		{"undeliverable", consentv1.EventKind_EVENT_KIND_UNDELIVERABLE, anyScope,
			"Record that messages to the person bounce", []string{bounce}},
		{"deliverable", consentv1.EventKind_EVENT_KIND_DELIVERABLE, anyScope,
			"Record that messages can be delivered again", []string{bounce}},
		{"restrict", consentv1.EventKind_EVENT_KIND_RESTRICTED, wholeSubject,
			"Record a restriction of processing (Art. 18 GDPR)", []string{subject}},
		{"unrestrict", consentv1.EventKind_EVENT_KIND_UNRESTRICTED, wholeSubject,
			"Lift a restriction of processing", []string{subject + request}},
		{"set", consentv1.EventKind_EVENT_KIND_ATTRIBUTES_SET, wholeSubject,
			"Set attributes of the person, such as country or customer status", []string{
				"anna@example.com relationship=customer address_from_sale=true " +
					"opt_out_notice_given=true",
				subject + " last_sale=2026-07-24",
				permission + " guardian_authorised=true",
			}},
		{"grounds", consentv1.EventKind_EVENT_KIND_GROUNDS_RECORDED, anyScope,
			"Record compelling grounds that override an objection (Art. 21(1) GDPR)",
			[]string{permission + " --proof assessments/7"}},
		{"erase", consentv1.EventKind_EVENT_KIND_ERASED, wholeSubject,
			"Erase a person's data (Art. 17 GDPR)", []string{
				subject,
				subject + " anna@example.com --dry-run",
			}},
		{"link", consentv1.EventKind_EVENT_KIND_LINKED, otherIDs,
			"Link ids that belong to the same person", []string{
				"customer-1001 anna@example.com +491713920001",
				"anna.new@example.com anna.old@example.com",
			}},
		{"unlink", consentv1.EventKind_EVENT_KIND_UNLINKED, wholeSubject,
			"Unlink an id, or retract a mistaken link", []string{
				"customer-1001 customer-1002",
				"+491713920001",
			}},
	}
}

// NewCommand returns the record command.
func NewCommand(c *cli.Context) *cobra.Command {
	var commands []*cobra.Command
	for _, v := range verbs() {
		newCommand := newVerbCommand
		switch v.kind {
		case consentv1.EventKind_EVENT_KIND_UNLINKED:
			newCommand = newUnlinkCommand
		case consentv1.EventKind_EVENT_KIND_ERASED:
			newCommand = newEraseCommand
		}
		commands = append(commands, newCommand(c, v))
	}
	commands = append(commands, newRetractCommand(c), newSignalCommand(c))

	record := cli.NewGroup("record", "Record consents, withdrawals and other events", commands...)
	groupForHelp(record)
	return record
}

func newVerbCommand(c *cli.Context, v verb) *cobra.Command {
	flags := &recordFlags{}
	operands, scopeHelp := v.arguments()
	cmd := &cobra.Command{
		Use:     strings.TrimSpace(v.name + " SUBJECT " + operands),
		Short:   v.short,
		Long:    v.short + ".\n\n" + scopeHelp + "\n" + detailHelp(v),
		Example: v.example(),
		Args:    cli.RequireSubject,
		RunE: c.WrapRun(func(cmd *cobra.Command, args []string) error {
			event, err := flags.event(v, args)
			if err != nil {
				return err
			}
			if event.GetSaleDayAssumed() {
				c.Messagef("consentd: last_sale defaults to today (unless a sale is already " +
					"recorded, or the id was erased). Use " +
					"last_sale=DATE to set it")
			}
			return writeAll(cmd.Context(), c, flags, event)
		}),
	}
	flags.add(cmd, v)
	return cmd
}

// arguments returns the usage string and help text for the arguments that follow the subject.
func (v verb) arguments() (operands, help string) {
	switch {
	case v.scope == permissionsOnly && len(details(v)) == 0:
		return "PERMISSION ...", "Specify one or more permissions."
	case v.scope == permissionsOnly:
		return "PERMISSION ... [key=value ...]", "Specify one or more permissions."
	case v.scope == anyScope:
		return "[PERMISSION ...] [key=value ...]", "Specify permissions, entire purposes or " +
			"channels (see below), or --all."
	case v.scope == otherIDs:
		return "ID ...", fmt.Sprintf("Specify up to %d other permanent ids of the person, such "+
			"as a customer number or an address.\n", checkcore.MaxAliases) +
			"Linked ids share opt-outs, including those recorded before the link, but never " +
			"share consents. For cookies and other short-lived ids, use 'consentd check " +
			"--also' instead."
	case v.kind == consentv1.EventKind_EVENT_KIND_ATTRIBUTES_SET:
		return "[PERMISSION ...] key=value ...", "Attributes apply to the person as a whole. " +
			"Only guardian_authorised can be limited to specific permissions; otherwise it " +
			"covers all consents given so far."
	}
	return "", "This event applies to the person as a whole, so it takes no permissions."
}

func (v verb) example() string {
	command := "  consentd record " + v.name + " "
	return command + strings.Join(v.examples, "\n"+command)
}
