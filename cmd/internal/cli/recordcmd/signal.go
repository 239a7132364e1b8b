package recordcmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/consentd/consentd/client"
	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/cmd/internal/cli/timeflag"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/apierrors"
	"github.com/consentd/consentd/internal/api/checkcore"
	"github.com/consentd/consentd/internal/lib/wording"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/privacysignal"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/proto/wire"
	"github.com/spf13/cobra"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"
)

// signalOutput is the output of record signal.
type signalOutput struct {
	DryRun   bool             `json:"dry_run,omitzero"`
	Revision string           `json:"revision"`
	Recorded []recordedSignal `json:"recorded"`
	// IgnoredSignals lists the signals for which no event was written.
	IgnoredSignals []string `json:"ignored_signals,omitempty"`
}

// recordedSignal is the event recorded for one permission, and the resulting decision, if known.
type recordedSignal struct {
	Permission string `json:"permission"`
	Kind       string `json:"kind"`
	Effect     string `json:"effect"`
	Decision   string `json:"decision,omitempty"`
	Reason     string `json:"reason,omitempty"`
}

func newSignalCommand(c *cli.Context) *cobra.Command {
	flags, given := &recordFlags{}, &cli.SignalFlags{}
	cmd := &cobra.Command{
		Use:   "signal SUBJECT",
		Short: "Record a TCF or GPP consent string, or Global Privacy Control",
		Long: `Record a consent string from a CMP, or a browser's Global Privacy Control signal. A
TC string is recorded as a consent or a refusal for each permission that has tcf in the policy. If
it refuses device access, it also refuses the permissions that have terminal_equipment. Only a
hash of the string is stored.

Global Privacy Control and "do not sell" signals (CCPA) are recorded as an objection to each
permission that honors them (the key gpc). A TC string never lifts that objection.

An unreadable string records nothing. The error has a 'record object' command to run if the person
opted out.`,
		Example: `  consentd record signal user-42 --tc-string CQSbk4AQSbk4ANwAAAEN...
  consentd record signal user-42 --tc-string - < consent.txt
  consentd record signal user-42 --gpc`,
		Args: oneSubject,
		RunE: c.WrapRun(func(cmd *cobra.Command, args []string) error {
			sent, err := given.Signals(c, cmd)
			if err != nil {
				return err
			}
			if sent == nil {
				return cli.UsageErrorf("no signal: set --tc-string, --gpp or --gpc")
			}
			request := &consentv1.RecordSignalRequest{
				Tenant:       c.NamedTenant(),
				Subject:      args[0],
				Signals:      sent,
				ValidateOnly: flags.dryRun,
				WaitFor:      flags.waitFor(),
			}
			if request.RequestId, err = flags.id(); err != nil {
				return err
			}
			if flags.times.LacksZone(flags.at) {
				return recordWithoutZone(cmd.Context(), c, request, flags)
			}
			if !flags.at.IsZero() {
				at := flags.times.Parse("--at ", flags.at, timeflag.EarliestTime)
				if at.After(time.Now()) {
					return cli.UsageErrorf("--at %s is in the future%s", cli.TimeText(at),
						flags.times.ZoneHint())
				}
				request.OccurredAt = timestamppb.New(at)
			}
			return recordSignal(cmd.Context(), c, request, flags)
		}),
	}
	given.AddChoices(cmd)
	flags.addWrite(cmd.Flags())
	cmd.Flags().Func("at",
		"`time` of the person's choice, such as 2026-01-10T09:00:00+01:00; if omitted, a "+
			"refusal is dated at the end of the string's day, and a consent overrides only "+
			"refusals in strings from earlier days", flags.at.Set)
	flags.times.AddFlag(cmd.Flags(), defaultZone)
	return cmd
}

// recordWithoutZone records a signal whose --at is a time of day without a zone. Opt-outs take its
// latest reading. A signal that allows anything fails, which only the server's policy can tell.
func recordWithoutZone(
	ctx context.Context, c *cli.Context, request *consentv1.RecordSignalRequest, f *recordFlags,
) error {
	at := f.times.Parse("--at ", f.at, timeflag.LatestTime)
	if now := time.Now(); at.After(now) {
		at = now
	}

	// The server omits a consent whose time is on another day than its string, so the signal is
	// also previewed without a time.
	var allows, denies bool
	preview := proto.CloneOf(request)
	preview.ValidateOnly = true
	for _, preview.OccurredAt = range []*timestamppb.Timestamp{nil, timestamppb.New(at)} {
		reply, err := sendSignal(ctx, c, preview, f)
		if err != nil && !allows {
			return err
		}
		for _, recorded := range reply.GetRecorded() {
			isDenial := timeflag.IsDenial(&consentv1.Event{Kind: recorded.GetKind()})
			allows, denies = allows || !isDenial, denies || isDenial
		}
	}

	if !allows {
		request.OccurredAt = timestamppb.New(at)
		return recordSignal(ctx, c, request, f)
	}

	// The opt-outs beside a consent must not be lost, and need no time.
	if denies && !f.dryRun {
		if _, err := sendSignal(ctx, c, request, f); err != nil {
			return err
		}
		c.Messagef("consentd: the signal has opt-outs, so it was recorded as if without --at")
	}
	return f.times.RequireZone(f.at)
}

func sendSignal(
	ctx context.Context, c *cli.Context, request *consentv1.RecordSignalRequest, f *recordFlags,
) (reply *consentv1.RecordSignalResponse, _ error) {
	err := callWrite(ctx, c, f, func(ctx context.Context, server *cli.Connection) (err error) {
		reply, err = server.RecordSignal(ctx, request)
		return err
	})
	switch {
	case errors.Is(err, apierrors.ErrUncovered): // the id is a placeholder
		return nil, &cli.ExitError{Code: cli.ExitUncovered, Err: err}
	case err != nil:
		return nil, withSubject(c, err, request.GetSubject())
	default:
		return reply, nil
	}
}

// recordSignal records the choices in a consent string, and prints the result.
func recordSignal(
	ctx context.Context, c *cli.Context, request *consentv1.RecordSignalRequest,
	f *recordFlags,
) error {
	f.times.Report(c)
	reply, err := sendSignal(ctx, c, request, f)
	if err != nil {
		return err
	}

	out := signalOutput{
		Revision:       reply.GetRevision(),
		Recorded:       []recordedSignal{},
		IgnoredSignals: reply.GetIgnoredSignals(),
		DryRun:         f.dryRun,
	}

	held, settable, err := answersToSignal(ctx, c, request.GetSubject(), reply)
	standing := reportStillDenied(c, request, reply, held, settable)
	isWritten := !f.dryRun && len(reply.GetRecorded()) > 0
	if err != nil && isWritten && !cli.IsDenied(err) {
		text, _ := c.ErrorText(err)
		c.Messagef("consentd: event recorded, but the follow-up check failed: %s", text)
	}

	retracted := reportRetractedSignals(c, request, reply)

	var reported []string
	for _, r := range reply.GetRecorded() {
		recorded := recordedSignal{
			Permission: r.GetPermission(),
			Kind:       cli.NameOf(r.GetKind()),
			Effect:     cli.NameOf(r.GetEffect()),
		}
		if now := held[r.GetPermission()]; now != nil && !f.dryRun {
			recorded.Decision = cli.DecisionName(now.GetDecision())
			recorded.Reason = cli.NameOf(now.GetReason())
		}
		out.Recorded = append(out.Recorded, recorded)

		text := effectText(&consentv1.Event{Kind: r.GetKind()}, r.GetEffect())
		isExplained := slices.Contains(standing, r.GetPermission()) || slices.Contains(retracted, r)
		if text != "" && !isExplained && !slices.Contains(reported, text) {
			reported = append(reported, text)
			c.Messagef("consentd: %s: %s", r.GetPermission(), text)
		}
	}

	if ignored := wire.SignalSetOf(out.IgnoredSignals...); ignored != 0 {
		c.Messagef("consentd: nothing was written for %s: rerun with only that signal for details",
			cli.SignalFlagNames(ignored))
	}
	if len(out.Recorded) == 0 {
		c.Messagef("consentd: nothing was written: the consent string has neither an opt-out nor "+
			"a valid consent. For details, run 'consentd check %s --explain' with the same "+
			"consent string",
			request.GetSubject())
	}
	if f.dryRun {
		c.Messagef("consentd: nothing was written (--dry-run)")
	}

	switch err := c.Print(out, out.table); {
	case err != nil:
		return err
	case len(retracted) > 0:
		return cli.SilentExit(cli.ExitUncovered)
	case len(reply.GetIgnoredConsents()) > 0:
		return cli.SilentExit(cli.ExitFailed)
	default:
		return nil
	}
}

// withSubject fills the id into the command that the server advises for an unreadable string.
func withSubject(c *cli.Context, err error, subject string) error {
	text, isInvalid := c.ErrorText(err)
	before, after, hasPlaceholder := strings.Cut(text, " SUBJECT ")
	if !isInvalid || !hasPlaceholder {
		return err
	}

	operand := wording.ShellQuote(subject)
	if looksLikeFlag := strings.HasPrefix(subject, "-"); looksLikeFlag {
		operand = "-- " + operand
	}

	// The command ends the line without quotes, so that it can be copied whatever the id is.
	permissions, _, _ := strings.Cut(after, "'")
	return cli.UsageErrorf("%s %s %s", strings.Replace(before, "run '", "run: ", 1), operand,
		permissions)
}

// reportRetractedSignals warns about a signal's opt-outs that equal retracted events, and returns
// them.
func reportRetractedSignals(
	c *cli.Context, request *consentv1.RecordSignalRequest, reply *consentv1.RecordSignalResponse,
) (reported []*consentv1.RecordedSignal) {
	objectionSource := privacysignal.SourceGPP
	if request.GetSignals().GetGpc() {
		objectionSource = privacysignal.SourceGPC
	}

	var events []*consentv1.Event
	for _, recorded := range reply.GetRecorded() {
		event := &consentv1.Event{
			Subject: request.GetSubject(),
			Kind:    recorded.GetKind(),
			Scope:   &consentv1.Scope{Permissions: []string{recorded.GetPermission()}},
		}
		if event.GetKind() == consentv1.EventKind_EVENT_KIND_OBJECTED {
			event.Evidence = &consentv1.Evidence{Source: objectionSource}
		}
		events = append(events, event)
	}
	for _, text := range c.RetractionWarnings(events, reply.GetStillRetracted()) {
		c.Messagef("consentd: warning: %s", text)
	}

	for _, retracted := range reply.GetStillRetracted() {
		reported = append(reported, reply.GetRecorded()[retracted.GetEvent()])
	}
	return reported
}

// table prints one row per recorded choice, if any.
func (out *signalOutput) table(w io.Writer) {
	if len(out.Recorded) == 0 {
		return
	}

	fmt.Fprint(w, "PERMISSION\tKIND\tEFFECT\tANSWER\n")
	for _, r := range out.Recorded {
		fmt.Fprintf(w, "%s\t%s\t%s\t%s%s\n", r.Permission, r.Kind, r.Effect,
			cli.OrDash(strings.TrimSpace(r.Decision+" "+r.Reason)), dryRunCell(out.DryRun))
	}
	fmt.Fprintf(w, "\nat revision %s\n", out.Revision)
}

// answersToSignal returns the post-write decisions for the recorded and the settable permissions.
// settable lists the permissions that a consent string can grant, and is nil if the policy can't be
// read.
func answersToSignal(
	ctx context.Context, c *cli.Context, subject string, reply *consentv1.RecordSignalResponse,
) (held map[string]*consentv1.Answer, settable []string, err error) {
	var recorded []string
	for _, r := range reply.GetRecorded() {
		recorded = append(recorded, r.GetPermission())
	}

	held = map[string]*consentv1.Answer{}
	ask := func(ctx context.Context, server *cli.Connection) error {
		settable = settablePermissions(ctx, c, server)
		permissions := append(cli.Without(settable, recorded), recorded...)
		return addAnswers(ctx, server, subject, permissions, held)
	}
	err = c.CallWithin(cli.ExtraCall(ctx), c.Timeout/2, ask)
	return held, settable, err
}

// settablePermissions returns the permissions that a consent string can allow, or nil if the policy
// can't be read.
func settablePermissions(
	ctx context.Context, c *cli.Context, server *cli.Connection,
) (settable []string) {
	newest, err := server.Policies.GetPolicy(ctx, &consentv1.GetPolicyRequest{
		Tenant: c.NamedTenant(),
	})
	if err != nil {
		return nil
	}
	policy, err := rules.ParsePolicy([]byte(newest.GetPolicy().GetDocument()))
	if err != nil {
		return nil
	}

	for i := range policy.Permissions {
		if permission := &policy.Permissions[i]; permission.TCF != 0 {
			settable = append(settable, permission.Name)
		}
	}
	return settable
}

// addAnswers checks a subject's permissions, and stores the answers in the given map.
func addAnswers(
	ctx context.Context, server *cli.Connection, subject string, permissions []string,
	held map[string]*consentv1.Answer,
) error {
	var questions []client.Question
	for _, permission := range permissions {
		questions = append(questions, client.Question{
			Subject:     subject,
			Permission:  permission,
			Consistency: consent.Consistency{Full: true},
		})
	}

	for batch := range slices.Chunk(questions, checkcore.MaxQuestions) {
		results, err := server.BatchCheck(ctx, batch)
		if err != nil {
			return err
		}
		for i, result := range results {
			if result.Err == nil {
				held[batch[i].Permission] = cli.AnswerMessage(&result.Answer)
			}
		}
	}
	return nil
}

// reportStillDenied warns about permissions that stay denied by a recorded opt-out, even though the
// consent string doesn't refuse them. It returns the subset that the string explicitly grants.
func reportStillDenied(
	c *cli.Context, request *consentv1.RecordSignalRequest, reply *consentv1.RecordSignalResponse,
	held map[string]*consentv1.Answer, settable []string,
) (agreed []string) {
	if _, err := privacysignal.EvidenceOf(wire.SignalsOf(request.GetSignals())); err != nil {
		return nil // no TC string
	}

	last := map[string]*consentv1.RecordedSignal{}
	for _, r := range reply.GetRecorded() {
		last[r.GetPermission()] = r
	}
	optOuts := []consentv1.Reason{
		consentv1.Reason_REASON_WITHDRAWN, consentv1.Reason_REASON_REFUSED,
		consentv1.Reason_REASON_OBJECTED, consentv1.Reason_REASON_OBJECTED_MARKETING,
		consentv1.Reason_REASON_SUPPRESSED, consentv1.Reason_REASON_ERASED,
		consentv1.Reason_REASON_UNCLASSIFIED,
	}

	var silent []string
	for _, name := range settable {
		switch recorded := last[name]; {
		case !slices.Contains(optOuts, held[name].GetReason()):
		case recorded == nil:
			silent = append(silent, name)
		case recorded.GetKind() == consentv1.EventKind_EVENT_KIND_GRANTED:
			agreed = append(agreed, name)
		}
	}

	switch {
	case len(agreed) == 0:
	case len(reply.GetIgnoredConsents()) > 0:
		c.Messagef("consentd: an opt-out still applies to %s, because this consent string was "+
			"already recorded before the person's erasure. To override it, record the string "+
			"of a later day, or a new consent with 'consentd record grant'", joinNames(agreed))
	case request.GetOccurredAt() == nil:
		c.Messagef("consentd: an earlier opt-out still applies to %s. Consent strings have a "+
			"date but no time of day. If the person consented after opting out, run the command "+
			"again with --at set to the time of the consent", joinNames(agreed))
	default:
		c.Messagef("consentd: an opt-out still applies to %s. To override it, record a new "+
			"consent with 'consentd record grant'. Possible causes:\n"+
			"  - the opt-out is newer than --at\n"+
			"  - this consent string was already recorded before the opt-out\n"+
			"  - the opt-out came from Global Privacy Control or \"do not sell\"",
			joinNames(agreed))
	}
	if len(silent) > 0 {
		c.Messagef("consentd: an earlier opt-out still applies to %s, and the consent string "+
			"doesn't override it. If the person lifted the opt-out, run 'consentd record "+
			"lift-objection' with --proof or --at", joinNames(silent))
	}
	return agreed
}
