// Package record has the commands about what is held on a person: record and subject.
package record

import (
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/internal/answers"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// scopeRule defines the allowed scope of an event kind.
type scopeRule uint8

const (
	// It must name permissions: a consent to everything isn't valid.
	permissionsOnly scopeRule = iota
	anyScope                  // permissions, purposes, channels, or everything with --all
	wholeSubject              // the subject as a whole, without a scope
	otherIDs                  // the subject as a whole, together with other ids
)

// verb is a subcommand of record, which writes one kind of event.
type verb struct {
	name     string
	kind     consentv1.EventKind
	scope    scopeRule
	short    string
	examples []string // of arguments
}

func verbs() []verb {
	const subject, permission = "anna@example.com", "anna@example.com newsletter/email"
	return []verb{
		{"grant", consentv1.EventKind_EVENT_KIND_GRANTED, permissionsOnly,
			"Consent was given",
			[]string{permission + " --notice-version 3 --method web_form --source checkout " +
				"--proof forms/8812"}},
		{"request", consentv1.EventKind_EVENT_KIND_REQUESTED, permissionsOnly,
			"Consent was asked for", []string{permission}},
		{"confirm", consentv1.EventKind_EVENT_KIND_CONFIRMED, permissionsOnly,
			"The double opt-in was confirmed", []string{
				permission + " --method email --proof forms/8812",
				"+491713920001 newsletter/phone --method sms --proof forms/8812",
			}},
		{"refuse", consentv1.EventKind_EVENT_KIND_REFUSED, permissionsOnly,
			"Consent was refused", []string{permission}},
		{"withdraw", consentv1.EventKind_EVENT_KIND_WITHDRAWN, anyScope,
			"The person unsubscribed, or withdrew consent (Art. 7(3) GDPR)", []string{
				permission,
				permission + ` --at "10.07.2026 09:00" --timezone Europe/Berlin`,
				subject + " --consents-only",
			}},
		{"object", consentv1.EventKind_EVENT_KIND_OBJECTED, anyScope,
			"The person objected (Art. 21 GDPR)", []string{
				subject + " --marketing --all",
				subject + " objection=profiling --all",
			}},
		{"lift-objection", consentv1.EventKind_EVENT_KIND_OBJECTION_LIFTED, anyScope,
			"The person took an objection back", []string{permission}},
		{"invalidate", consentv1.EventKind_EVENT_KIND_INVALIDATED, anyScope,
			"The consent is invalid, for example after an audit", []string{permission}},
		{"evidence", consentv1.EventKind_EVENT_KIND_EVIDENCE_ADDED, permissionsOnly,
			"A proof of an earlier consent was found",
			[]string{permission + " --method paper --source fair --proof scans/17"}},
		{"use", consentv1.EventKind_EVENT_KIND_USED, permissionsOnly,
			"The permission was used", []string{permission}},
		{"suppress", consentv1.EventKind_EVENT_KIND_SUPPRESSED, wholeSubject,
			"The person was put on the suppression list", []string{subject}},
		{"unsuppress", consentv1.EventKind_EVENT_KIND_UNSUPPRESSED, wholeSubject,
			"The person was taken off the suppression list", []string{subject}},
		{"undeliverable", consentv1.EventKind_EVENT_KIND_UNDELIVERABLE, anyScope,
			"Messages bounce", []string{subject + " channels=email"}},
		{"deliverable", consentv1.EventKind_EVENT_KIND_DELIVERABLE, anyScope,
			"Messages arrive again", []string{subject + " channels=email"}},
		{"restrict", consentv1.EventKind_EVENT_KIND_RESTRICTED, wholeSubject,
			"Processing was restricted (Art. 18 GDPR)", []string{subject}},
		{"unrestrict", consentv1.EventKind_EVENT_KIND_UNRESTRICTED, wholeSubject,
			"Processing is no longer restricted", []string{subject}},
		{"set", consentv1.EventKind_EVENT_KIND_ATTRIBUTES_SET, wholeSubject,
			"Facts about the person were learned", []string{
				subject + " relationship=customer address_from_sale=true opt_out_notice_given=true",
				subject + " last_sale=2026-07-24",
				"lena@example.com newsletter/email guardian_authorised=true",
			}},
		{"grounds", consentv1.EventKind_EVENT_KIND_GROUNDS_RECORDED, anyScope,
			"Grounds that override an objection were found (Art. 21(1) GDPR)",
			[]string{permission}},
		{"erase", consentv1.EventKind_EVENT_KIND_ERASED, wholeSubject,
			"The person's data was erased (Art. 17 GDPR)", []string{
				subject,
				subject + " customer-1001 --dry-run",
			}},
		{"link", consentv1.EventKind_EVENT_KIND_LINKED, otherIDs,
			"Several ids belong to one person", []string{
				"customer-1001 anna@example.com +491713920001",
				"anna.new@example.com anna.old@example.com",
			}},
		{"unlink", consentv1.EventKind_EVENT_KIND_UNLINKED, wholeSubject,
			"An id is no longer linked with other ids", []string{
				"customer-1001 customer-1002",
				"+491713920001",
			}},
	}
}

// NewCommand returns the command record.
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
		Use: strings.TrimSpace(v.name + " SUBJECT " + operands), Short: v.short,
		Long: v.short + ".\n\n" + scopeHelp + "\n" + detailHelp(v), Example: v.example(),
		Args: cli.RequireSubject,
		RunE: c.WrapRun(func(cmd *cobra.Command, args []string) error {
			event, err := flags.event(v, args)
			if err != nil {
				return err
			}
			if event.GetSaleDayAssumed() {
				c.Messagef("consentd: this is taken for a sale of today, unless this id has had one, " +
					"was erased, or a replica is older than 0.5.0. To state the day, record last_sale=DATE")
			}
			return writeAll(cmd.Context(), c, flags, event)
		}),
	}
	flags.add(cmd, v)
	return cmd
}

// arguments returns the arguments after the subject, and their help.
func (v verb) arguments() (operands, help string) {
	switch {
	case v.scope == permissionsOnly && len(details(v)) == 0:
		return "PERMISSION ...", "Name one or more permissions."
	case v.scope == permissionsOnly:
		return "PERMISSION ... [key=value ...]", "Name one or more permissions."
	case v.scope == anyScope:
		return "[PERMISSION ...] [key=value ...]", "Name the permissions, or whole purposes or " +
			"channels\n(purposes=newsletter channels=email,post), or use --all."
	case v.scope == otherIDs:
		return "ID ...", fmt.Sprintf("Name up to %d other permanent ids of the person, such as a "+
			"customer number or an address.\n", answers.MaxFurtherIDs) +
			"An opt-out under any of them applies to all, whether it came before or after the " +
			"link.\nA consent only applies to its own id. For cookies and other short-lived ids, " +
			"use\n'consentd check --also'."
	case v.kind == consentv1.EventKind_EVENT_KIND_ATTRIBUTES_SET:
		return "[PERMISSION ...] key=value ...", "This applies to the whole person. A guardian's " +
			"authorisation may name permissions.\nWithout them, it applies to all consents given " +
			"until then."
	}
	return "", "This applies to the whole person."
}

func (v verb) example() string {
	command := "  consentd record " + v.name + " "
	return command + strings.Join(v.examples, "\n"+command)
}
