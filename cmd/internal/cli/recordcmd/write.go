package recordcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/consentd/consentd/client"
	"github.com/consentd/consentd/cmd/internal/backoffice/people"
	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/cmd/internal/cli/timeflag"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/answerdiff"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/impact"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
)

// Output is the output of record. Answers and changes are nil if unknown.
type Output struct {
	DryRun    bool            `json:"dry_run,omitzero"`
	Revision  string          `json:"revision"`
	Effects   []string        `json:"effects"`
	Uncovered []uncoveredName `json:"uncovered,omitzero"`
	Answers   []answerOutput  `json:"answers,omitzero"`
	Changes   []changeOutput  `json:"changes,omitzero"`
	// Opened counts the ids, including linked ones, for which the write newly allows a permission.
	Opened *impact.People `json:"opened,omitzero"`
	// Receipts is set for erasures, if the caller has the read role.
	Receipts []people.Receipt `json:"receipts,omitzero"`
}

// recordWrite holds the events that a record command writes, and the server's response.
type recordWrite struct {
	// events has one element, except with --consents-only or for multiple links or erasures.
	events []*consentv1.Event
	flags  *recordFlags
	reply  *consentv1.WriteEventsResponse

	receipts []people.Receipt // set for erasures
}

// writeAll writes the events of a command and prints their effects.
func writeAll(
	ctx context.Context, c *cli.Context, flags *recordFlags, events ...*consentv1.Event,
) error {
	id, err := flags.id()
	if err != nil {
		return err
	}

	event := events[0]
	reportInterpretation(c, flags, event)

	w := &recordWrite{events: events, flags: flags}
	if flags.consentsOnly {
		if w.events, err = withdrawConsents(ctx, c, event); err != nil {
			return err
		}
	}

	// The warnings after the write may need a call for each id.
	release := c.ShareConnection()
	defer release()

	request := &consentv1.WriteEventsRequest{
		Tenant:       c.NamedTenant(),
		RequestId:    id,
		Events:       w.events,
		ValidateOnly: flags.dryRun,
		Compare:      true,
		Compared:     flags.unlinks,
		WaitFor:      flags.waitFor(),
	}
	request, ambiguity := resolveDate(ctx, c, flags, request)
	if request == nil {
		return c.DescribePermissionError(ctx, ambiguity, event.GetScope().GetPermissions()...)
	}
	w.events = request.GetEvents()

	err = callWrite(ctx, c, flags, func(ctx context.Context, server *cli.Connection) (err error) {
		if w.erases() {
			w.reply, w.receipts, err = timeflag.PeopleOf(c, server).Erase(ctx, request)
			return err
		}
		w.reply, err = server.Write(ctx, request)
		return err
	})
	if err != nil {
		return c.DescribePermissionError(ctx, err, event.GetScope().GetPermissions()...)
	}

	// A recorded event must be reported as a success, so only a dry run fails here.
	if err := answerdiff.RequireAllChecks(w.reply.GetComparison()); err != nil && flags.dryRun {
		return err
	}
	err = reportWrite(ctx, c, w)
	return cmp.Or(ambiguity, err)
}

// reportInterpretation prints how the event's time and country were interpreted.
func reportInterpretation(c *cli.Context, flags *recordFlags, event *consentv1.Event) {
	flags.times.Report(c)

	// flags.times.Report has already printed the time if it had no time zone.
	isReported := flags.times.ZoneHint() != ""
	if at := event.GetOccurredAt(); at != nil && timeflag.IsDenial(event) && !isReported {
		if text := timeflag.ReplacementNote(at.AsTime()); text != "" {
			c.Messagef("consentd: warning: --at resolves to %s%s", cli.TimeText(at.AsTime()), text)
		}
	}

	country := event.GetAttributes().GetCountry()
	if code := cli.CountryCode(country); !strings.EqualFold(code, country) {
		c.Messagef("consentd: country=%s is read as %s (ISO 3166-1)", country, code)
	}
}

// reportWrite prints the result of a write. Warnings go to standard error.
func reportWrite(ctx context.Context, c *cli.Context, w *recordWrite) error {
	out := Output{
		Revision:  w.reply.GetRevision(),
		Effects:   cli.NamesOf(w.reply.GetEffects()),
		Receipts:  w.receipts,
		Uncovered: w.uncoveredNames(),
		DryRun:    w.flags.dryRun,
	}
	if opened := w.reply.GetComparison().GetOpened(); opened.GetPeople() > 0 {
		out.Opened = cli.PeopleOutput(opened)
	}

	// Unknown names come first, because a misspelled tenant makes every id unknown too.
	denies := slices.ContainsFunc(w.events, timeflag.IsDenial)
	warnUncovered(ctx, c, out.Uncovered, denies)

	reportUnknown(c, w)
	if len(w.reply.GetUnclearConfirmations()) > 0 && len(w.reply.GetIgnoredConsents()) == 0 {
		c.Messagef("consentd: this double opt-in confirmation may be a replay. Use --proof to " +
			"identify the sign-up form, such as --proof forms/8812")
	}
	if len(w.reply.GetRedated()) > 0 {
		c.Messagef("consentd: the event was recorded with a later time than --at, so it also " +
			"cancels consents given in between. Run 'consentd subject history' to see the " +
			"recorded time")
	}
	reportEffects(ctx, c, w)
	reportStillAllowed(ctx, c, w)
	reportMissingProof(c, w)
	reportLinked(c, w)
	reportOpened(c, w)

	out.Answers, out.Changes = w.compare(out.Uncovered)
	if w.reply.GetComparison() == nil && c.Format == cli.FormatTable {
		reportNoAnswers(ctx, c, w)
	}
	if w.flags.all && w.events[0].GetKind() == consentv1.EventKind_EVENT_KIND_WITHDRAWN {
		warnBroadWithdrawal(ctx, c, out.Changes, w.flags.dryRun)
	}
	if w.erases() && w.receipts == nil && c.Format == cli.FormatTable {
		c.Messagef("consentd: erasure receipt unavailable: failed to read the event history, " +
			"which requires the role read")
	}
	if w.flags.dryRun {
		c.Messagef("consentd: nothing was written (--dry-run)")
	}

	err := c.Print(out, func(table io.Writer) {
		effects := strings.Join(slices.Compact(slices.Clone(out.Effects)), ", ")
		fmt.Fprintf(table, "%s at revision %s%s\n", effects, out.Revision, dryRunCell(out.DryRun))
		printAnswers(table, out.Answers, out.DryRun)
		printReceipts(table, out.Receipts)
	})
	if err != nil {
		return err
	}

	isStillRetracted := len(w.reply.GetStillRetracted()) > 0
	missesPolicy := w.isUncovered() && (denies || w.flags.strict)
	missesPerson := slices.ContainsFunc(out.Uncovered, uncoveredName.isID)
	if isStillRetracted || missesPolicy || missesPerson {
		return cli.SilentExit(cli.ExitUncovered)
	}

	// A nightly job may repeat a revocation, which remains a warning.
	isRevocation := len(w.events) > 0 && people.EventOf(w.events[0]).Kind.Lifts()
	if len(w.reply.GetIgnoredConsents()) > 0 && !isRevocation {
		return cli.SilentExit(cli.ExitFailed)
	}
	return nil
}

// dryRunCell returns the end of a line that shows an effect. A dry run adds a last column, which
// leaves the other columns in place for scripts.
func dryRunCell(dryRun bool) string {
	if dryRun {
		return "\t(dry run: nothing was written)"
	}
	return ""
}

// uncoveredNames returns the user-supplied names that the policy doesn't define, and the entry for
// a placeholder id.
func (w *recordWrite) uncoveredNames() (names []uncoveredName) {
	for _, name := range w.reply.GetUncovered() {
		// With --consents-only, the user supplied only the tenant and the id.
		if !w.flags.consentsOnly || name.GetKind() == kindTenant || name.GetKind() == kindID {
			names = append(names, uncoveredName{name.GetKind(), name.GetName(), name.GetMessage()})
		}
	}
	return names
}

// isUncovered reports whether the user supplied a name that the policy doesn't define.
func (w *recordWrite) isUncovered() bool {
	if len(w.uncoveredNames()) > 0 {
		return true
	}

	// An opt-out that covers nothing must not succeed silently, even if the response lists no name.
	return !w.flags.consentsOnly &&
		slices.Contains(w.reply.GetEffects(), consentv1.Effect_EFFECT_UNCOVERED)
}

// reportNoAnswers explains why the answers can't be shown. The message first confirms the write, so
// that it isn't mistaken for a failure.
func reportNoAnswers(ctx context.Context, c *cli.Context, w *recordWrite) {
	prefix := "event recorded, but the answers"
	if w.flags.dryRun {
		prefix = "the answers"
	}
	ids := slices.Clone(w.flags.unlinks)
	for _, event := range w.events {
		ids = append(append(ids, event.GetSubject()), event.GetLinked()...)
	}
	for _, id := range ids {
		if _, fault := consent.CheckableSubject(id, false); fault != "" {
			c.Messagef("consentd: %s can't be shown, because the id %q is invalid for checks: "+
				"it %s", prefix, id, fault)
			return
		}
	}

	if cause := whyChecksFail(ctx, c, w.events[0].GetSubject()); cause != "" {
		c.Messagef("consentd: %s can't be shown, because checks are failing: %s", prefix, cause)
		return
	}
	c.Messagef("consentd: %s can't be shown: permission denied, or the server is outdated or "+
		"overloaded", prefix)
}

// diagnosisTime returns the timeout for diagnosing why a write returned no decisions. It scales
// with --timeout, which users raise for slow servers.
func diagnosisTime(c *cli.Context) time.Duration { return max(time.Second, c.Timeout/10) }

// whyChecksFail returns the server's message if checks are unavailable, for example after a
// migration or lost writes. Otherwise it returns "".
func whyChecksFail(ctx context.Context, c *cli.Context, subject string) string {
	check := func(ctx context.Context, server *cli.Connection) error {
		// Use Explain, because Check requires a permission name. Bypass the SDK, which would retry
		// until the deadline.
		_, err := consentv1.NewPermissionServiceClient(server.Conn()).Explain(ctx,
			&consentv1.ExplainRequest{Tenant: c.NamedTenant(), Subject: subject, OmitSteps: true})
		return err
	}
	refusal := status.Convert(c.CallWithin(cli.ExtraCall(ctx), diagnosisTime(c), check))

	if reason, _ := cli.StatusDetails(refusal); reason != "STALE" && reason != "NOT_READY" {
		return ""
	}
	return cli.StatusText(refusal.Proto())
}

// callWrite performs a write within --timeout, plus the wait of --everywhere. If the outcome is
// unknown, it prints the request id for an idempotent retry.
func callWrite(
	ctx context.Context, c *cli.Context, f *recordFlags,
	write func(context.Context, *cli.Connection) error,
) (err error) {
	if f.everywhere {
		// The SDK adds the wait to its write timeout, but not to a context's deadline.
		c.WriteTimeout = c.Timeout
		err = c.Call(ctx, func(_ context.Context, server *cli.Connection) error {
			return write(ctx, server)
		})
	} else {
		c.WriteTimeout = time.Nanosecond // don't keep retrying after the command has failed
		err = c.Call(ctx, write)
	}

	if failed, is := errors.AsType[*client.WriteError](err); is && failed.Unknown && !f.dryRun {
		repeat := "with --request-id " + failed.RequestID
		// Don't suggest reusing the request id, because a retry may cover different permissions.
		if f.consentsOnly {
			repeat = "unchanged (safe to retry)"
		}
		c.Messagef("consentd: the outcome of the write is unknown: retry the command %s", repeat)
	}
	return err
}

const (
	maxScopeNames  = 64    // per event
	maxWriteEvents = 1_000 // per write
)

// withdrawConsents returns events that withdraw all consents, without affecting permissions that
// have no consent basis. The API has no "all consents" scope, so the events list each permission
// that is consent-based in the newest policy, or given or requested in the subject's record. They
// don't cover a backdated consent that later arrives for any other permission.
//
// If the policy or the record can't be read, it returns one event that withdraws everything, as
// with --all, so that the withdrawal isn't lost.
func withdrawConsents(
	ctx context.Context, c *cli.Context, event *consentv1.Event,
) ([]*consentv1.Event, error) {
	const everything = "so everything is withdrawn, as with --all"
	var names []string
	err := c.CallWithin(ctx, c.Timeout/2, func(ctx context.Context, server *cli.Connection) error {
		// Read the record first. After this fully consistent read, the replica's policy is up to
		// date too.
		held, err := server.Records.GetRecord(ctx, &consentv1.GetRecordRequest{
			Tenant:      c.NamedTenant(),
			Subject:     event.GetSubject(),
			Consistency: cli.FullyConsistent(),
		})
		if err != nil {
			return err
		}
		for _, p := range held.GetRecord().GetPermissions() {
			switch p.GetState() {
			case consentv1.PermissionState_PERMISSION_STATE_GIVEN,
				consentv1.PermissionState_PERMISSION_STATE_REQUESTED:
				names = append(names, p.GetPermission())
			}
		}
		reply, err := server.Policies.GetPolicy(ctx, &consentv1.GetPolicyRequest{
			Tenant: c.NamedTenant(),
		})
		names = append(names, consentBased(reply.GetPolicy())...)
		return err
	})

	slices.Sort(names)
	names = slices.Compact(names)
	switch {
	case err != nil:
		text, _ := c.ErrorText(err)
		c.Messagef("consentd: failed to look up the consent-based permissions, %s: %s",
			everything, text)
		return []*consentv1.Event{event}, nil
	case len(names) == 0:
		return nil, errors.New("no consent to withdraw, nothing was written: the policy has no " +
			"consent-based permissions, and this id has no recorded consent. Use 'consentd " +
			"record object' for permissions on another basis")
	case len(names) > maxScopeNames*maxWriteEvents:
		c.Messagef("consentd: too many permissions for one write (%d), %s", len(names), everything)
		return []*consentv1.Event{event}, nil
	}

	var events []*consentv1.Event
	for chunk := range slices.Chunk(names, maxScopeNames) {
		part := proto.CloneOf(event)
		part.Scope = &consentv1.Scope{Permissions: chunk}
		events = append(events, part)
	}
	return events, nil
}

// consentBased returns the permissions that accept consent as a legal basis. It returns all
// permissions if the policy is from a newer release and can't be parsed.
func consentBased(p *consentv1.Policy) []string {
	policy, err := rules.ParsePolicy([]byte(p.GetDocument()))
	if err != nil {
		return p.GetPermissions()
	}
	var names []string
	for i := range policy.Permissions {
		if policy.Permissions[i].HasBasis(consent.BasisConsent) {
			names = append(names, policy.Permissions[i].Name)
		}
	}
	return names
}
