// Package checkcmd implements the check, segment and watch commands.
package checkcmd

import (
	"cmp"
	"context"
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
	"github.com/consentd/consentd/internal/api/ignoredsignals"
	"github.com/consentd/consentd/internal/rules"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/proto/wire"
	"github.com/spf13/cobra"
	statuspb "google.golang.org/genproto/googleapis/rpc/status"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"
)

// Output is the output of check.
type Output struct {
	Subject       string `json:"subject"`
	Revision      string `json:"revision"`
	PolicyVersion int64  `json:"policy_version"`
	// At and Release are set only for a historical check (--at).
	At      string `json:"at,omitempty"`
	Release string `json:"release,omitempty"`
	// ByNewestPolicy is set if --at predates the tenant's first policy, so the newest was used.
	ByNewestPolicy bool             `json:"by_newest_policy,omitempty"`
	Decisions      []decisionOutput `json:"decisions"`

	age *durationpb.Duration
	// --explain shows the deciding facts. --steps adds all events and conditions.
	explain, steps bool
	// --wide adds each decision's timestamps and the revision.
	wide bool
}

// decisionOutput is the answer for one permission. On failure, Decision is nil and Error is set.
type decisionOutput struct {
	Permission  string   `json:"permission"`
	Allowed     bool     `json:"allowed"` // for scripts, where the string "DENY" is truthy
	Decision    *string  `json:"decision"`
	Reason      string   `json:"reason"`
	Basis       string   `json:"basis"`
	Obligations []string `json:"obligations"`
	// AllowedVendors is the allowed subset of --vendor.
	AllowedVendors []uint32 `json:"allowed_vendors,omitempty"`
	// IgnoredSignals lists the signals that the policy doesn't enable for the permission.
	IgnoredSignals []string `json:"ignored_signals,omitempty"`
	NextChange     *string  `json:"next_change"`
	// MayAskFrom is the earliest time at which the person may be asked for consent during a visit.
	MayAskFrom *string      `json:"may_ask_from,omitempty"`
	CacheFor   string       `json:"cache_for"`
	Error      *errorOutput `json:"error,omitempty"`
	Steps      []cli.Object `json:"steps,omitempty"`
	Failed     []cli.Object `json:"failed,omitempty"`
	DeniedBy   []string     `json:"denied_by,omitempty"`
	// DeniedByLinked is set if the opt-out is recorded under a linked id.
	DeniedByLinked bool `json:"denied_by_linked,omitempty"`
	// AllowedLinked are the linked ids under which a denied permission is allowed.
	AllowedLinked []linkedOutput `json:"allowed_linked,omitempty"`
	// Events are the deciding events, with their evidence.
	Events []cli.Object `json:"events,omitempty"`
	// InHindsight is the historical answer given all events known today, or nil if it is the same.
	InHindsight *hindsightOutput `json:"in_hindsight,omitempty"`
	// RecordedLater lists the events that had occurred by --at but were recorded after it. It also
	// lists the events of other ids that make InHindsight differ.
	RecordedLater []cli.Object `json:"recorded_later,omitempty"`

	later    []*consentv1.RecordedEvent // the events in RecordedLater that belong to this id
	details  *consentv1.Explanation     // used for table output
	byOthers []*consentv1.PersonEvent   // deciding events of other ids
}

type errorOutput struct {
	Reason  string `json:"reason"`
	Message string `json:"message"`
}

// NewCommand returns the check command.
func NewCommand(c *cli.Context) *cobra.Command {
	var q cli.CheckFlags
	var signals cli.SignalFlags
	var at timeflag.Instant
	var times timeflag.TimeParser
	out := &Output{Decisions: []decisionOutput{}}

	cmd := &cobra.Command{
		Use:   "check SUBJECT [PERMISSION ...]",
		Short: "Check a person's permissions",
		Long: `Check a person's permissions, and print each decision with its reason. SUBJECT is
the person's id, such as a user id or an email address. If you omit PERMISSION, every permission
in the policy is checked. A check records nothing.

Use --also to pass the person's aliases. An opt-out applies if it was recorded under any of the
ids, but a consent applies only if it was recorded under SUBJECT.

A TC string applies to purposes that have tcf in the policy. A string that refuses device access
also denies purposes that have terminal_equipment. Global Privacy Control and the opt-outs in a GPP
string deny purposes that have gpc: objection, which is the default with profiling_for_marketing. If
you pass several vendors, the answer is ALLOW only if all of them are allowed.

Use --at to see the answer that a check would have returned at a past time. Backdated events that
were recorded after that time are listed separately. If the tenant had no policy yet, the newest
policy is applied to everything that is now known about that time.

The exit code is 0 if every answer is ALLOW, 3 if any is DENY, 1 on an error, and 2 for invalid
arguments. To fail closed, treat every nonzero code as a denial.`,
		Example: `  consentd check user-42 recommendations/web
  consentd check user-42 --explain
  consentd check user-42 recommendations/web statistics -o json
  consentd check user-42 recommendations/web --also anna@example.com --also +491713920001
  consentd check user-42 recommendations/web --at "2026-03-15 10:00" --timezone Europe/Berlin`,
		Args: cli.RequireSubject,
		RunE: c.WrapRun(func(cmd *cobra.Command, args []string) (err error) {
			if err := cli.CheckFurtherIDs(q.Also); err != nil {
				return err
			}
			if q.Signals, err = signals.Signals(c, cmd); err != nil {
				return err
			}

			if !at.IsZero() {
				past := times.Parse("--at ", at, timeflag.StartTime)
				if past.After(time.Now()) {
					return cli.UsageErrorf("--at %s is in the future%s: omit it for the current "+
						"answer",
						cli.TimeText(past), times.ZoneHint())
				}
				times.Report(c)
				q.At = timestamppb.New(past)
			}

			out.Subject = args[0]
			out.explain = out.explain || out.steps
			if !cmd.Flags().Changed("wide") {
				out.wide = isWideByDefault(c, &q)
			}
			err = check(cmd.Context(), c, &q, args[1:], out)
			return suggestAuthorizedCheck(cmd, c, err)
		}),
	}

	cmd.Flags().BoolVar(&out.explain, "explain", false,
		"explain each decision, with its date, source and proof")
	cmd.Flags().BoolVar(&out.steps, "steps", false,
		"like --explain, but also show the events and every evaluated condition")
	cmd.Flags().BoolVar(&out.wide, "wide", false,
		"also show when each answer may change, how long it may be cached, and the revision "+
			"(default: on unless the output is a terminal or --vendor is set)")

	q.AddConsistency(cmd)
	q.AddSubject(cmd)
	cmd.Flags().StringArrayVar(&q.Also, "also", nil, fmt.Sprintf(
		"alias `ID` of the person, whose opt-outs also apply; repeatable up to %d times",
		checkcore.MaxAliases))
	signals.Add(cmd)

	cmd.Flags().Func("at",
		"show the answer as of this past `time`, such as \"2026-03-15 10:00\"; a date means the "+
			"start of that day (default: now)", at.Set)
	times.AddFlag(cmd.Flags(), "UTC")
	return cmd
}

// isWideByDefault reports whether --wide is implied. Piped output includes all columns, because
// scripts read them by position. The exception is --vendor, where the extra columns would shift the
// vendor column.
func isWideByDefault(c *cli.Context, q *cli.CheckFlags) bool {
	return !cli.IsTerminal(c.Stdout) && len(q.Signals.GetVendors()) == 0
}

// check checks a person's permissions and prints the answers. The error carries the exit code.
func check(
	ctx context.Context, c *cli.Context, q *cli.CheckFlags, permissions []string, out *Output,
) error {
	if len(permissions) == 0 && q.At == nil {
		var err error
		if permissions, err = allPermissions(ctx, c, out.Subject); err != nil {
			return err
		}
	}

	if err := askServer(ctx, c, q, permissions, out); err != nil {
		return err
	}

	if q.At != nil {
		// Best effort: without read access to the history, omit the events recorded after --at.
		history, _, err := timeflag.History(cli.ExtraCall(ctx), c, out.Subject,
			cli.AtLeast(out.Revision), false)
		if err == nil {
			out.addLater(history, q.At.AsTime())
		}
	} else {
		out.describeUnknownPermissions(ctx, c)
		if out.explain && q.Signals == nil && slices.ContainsFunc(out.Decisions, lacksEvent) {
			c.Messagef("consentd: deciding event not found: the event was removed, or the id " +
				"has more than 10,000 events")
		}
	}

	if err := c.Print(out, out.table); err != nil {
		return err
	}
	// The --explain output already lists the ignored signals.
	if c.Format == cli.FormatTable && !out.explain {
		out.reportIgnored(c)
	}
	wantsDetails := out.wide || out.explain
	if c.Format == cli.FormatTable && q.At == nil && wantsDetails {
		c.Messagef("policy version %d, revision %s, staleness %s", out.PolicyVersion, out.Revision,
			out.age.AsDuration().Round(time.Millisecond))
	}
	return out.exitStatus(c)
}

// allPermissions returns all permissions in the current policy. It is used if none are specified.
func allPermissions(ctx context.Context, c *cli.Context, subject string) ([]string, error) {
	permissions, err := c.Permissions(cli.ExtraCall(ctx), 0)
	if cli.IsDenied(err) {
		text, _ := c.ErrorText(err)
		return nil, fmt.Errorf(
			"no permissions specified, and the policy can't be read: %s", text)
	}
	if err != nil {
		return nil, err
	}

	// Reject an id that is a permission name. This happens when a script passes an unset variable
	// as the id, which shifts the arguments.
	if slices.Contains(permissions, subject) {
		return nil, cli.UsageErrorf("missing person id (%s is a permission): use "+
			"'consentd check ID %[1]s'", subject)
	}
	return permissions, nil
}

// askServer checks the permissions in chunks, and appends the answers to out.
func askServer(
	ctx context.Context, c *cli.Context, q *cli.CheckFlags, permissions []string, out *Output,
) error {
	ask := checkPermissions
	if out.explain || q.At != nil {
		ask = explain
	}

	return c.Call(ctx, func(ctx context.Context, server *cli.Connection) error {
		// For a historical check, let the server list the permissions that existed at that time.
		if q.At != nil && len(permissions) == 0 {
			return ask(ctx, c, server, q, nil, out)
		}

		for chunk := range slices.Chunk(permissions, checkcore.MaxPermissions) {
			if err := ask(ctx, c, server, q, chunk, out); err != nil {
				return err
			}
		}
		return nil
	})
}

// describeUnknownPermissions adds the list of valid permissions to each unknown-permission error.
func (out *Output) describeUnknownPermissions(ctx context.Context, c *cli.Context) {
	for _, decision := range out.Decisions {
		if decision.Error == nil || decision.Error.Reason != "UNKNOWN_PERMISSION" {
			continue
		}
		err := apierrors.WithText(client.ErrUnknownPermission, decision.Error.Message)
		decision.Error.Message = c.DescribePermissionError(ctx, err, decision.Permission).Error()
	}
}

// lacksEvent reports whether d's reason implies that an event, such as a withdrawal, caused the
// decision, but the server returned no such event.
func lacksEvent(d decisionOutput) bool {
	reason := consent.Reason(d.details.GetAnswer().GetReason())
	needsEvent := rules.ReasonEvents(reason) != nil && reason != consent.ReasonNoConsent
	return needsEvent && len(d.details.GetDecidedBy()) == 0
}

// reportIgnored prints the signals that had no effect on an answer.
func (out *Output) reportIgnored(c *cli.Context) {
	for _, d := range out.Decisions {
		if ignored := wire.SignalSetOf(d.IgnoredSignals...); ignored != 0 {
			c.Messagef("consentd: %s ignores %s: the policy doesn't set %s", d.Permission,
				cli.SignalFlagNames(ignored), ignoredsignals.MissingKey(ignored))
		}
	}
}

func checkPermissions(
	ctx context.Context, _ *cli.Context, server *cli.Connection, q *cli.CheckFlags,
	permissions []string, out *Output,
) error {
	question, err := q.Question(out.Subject)
	if err != nil {
		return err
	}
	results, err := server.CheckAll(ctx, question, permissions...)
	if err != nil {
		return err
	}
	for i, r := range results {
		out.add(r.Revision.String(), r.PolicyVersion, durationpb.New(r.Age))
		decision := newDecision(permissions[i], cli.AnswerMessage(&r.Answer), nil)
		if r.Err != nil {
			decision = newDecision(permissions[i], nil, status.Convert(r.Err).Proto())
		}
		out.Decisions = append(out.Decisions, decision)
	}
	return nil
}

// add stores the common fields of a response. It keeps the first response's revision, since later
// responses are at least as new.
func (out *Output) add(revision string, policy int64, age *durationpb.Duration) {
	out.Revision = cmp.Or(out.Revision, revision)
	out.PolicyVersion, out.age = policy, age
}

// newDecision converts an answer to its output form. A missing answer becomes an error, and an
// unrecognized decision becomes DENY.
func newDecision(
	permission string, answer *consentv1.Answer, failure *statuspb.Status,
) decisionOutput {
	out := decisionOutput{
		Permission:     permission,
		Reason:         cli.NameOf(answer.GetReason()),
		Basis:          cli.NameOf(answer.GetBasis()),
		Obligations:    cli.NamesOf(answer.GetObligations()),
		AllowedVendors: answer.GetAllowedVendors(),
		IgnoredSignals: answer.GetIgnoredSignals(),
		NextChange:     cli.OutputTime(answer.GetNextChange()),
		MayAskFrom:     cli.OutputTime(answer.GetMayAskFrom()),
		CacheFor:       answer.GetCacheFor().AsDuration().Truncate(time.Millisecond).String(),
	}
	switch {
	case failure != nil:
		out.Error = &errorOutput{Reason: cli.ReasonOf(failure), Message: cli.StatusText(failure)}
	case answer == nil:
		out.Error = &errorOutput{Reason: "UNANSWERED", Message: "the server returned no answer"}
	default:
		out.Allowed = answer.GetDecision() == consentv1.Decision_DECISION_ALLOW
		out.Decision = new(cli.AllowText(out.Allowed))
	}
	return out
}

// exitStatus returns an error that carries the exit code. A missing answer takes precedence over a
// denial, so that an error is never mistaken for a denial.
func (out *Output) exitStatus(c *cli.Context) error {
	isMissing := false
	for _, decision := range out.Decisions {
		switch {
		case decision.Error == nil:
			continue
		case strings.Contains(decision.Error.Message, apierrors.SwappedText):
			// The permission may be a person's id.
			c.Messagef("consentd: check failed: %s", decision.Error.Message)
		default:
			c.Messagef("consentd: check failed for %s: %s", decision.Permission,
				decision.Error.Message)
		}
		isMissing = true
	}
	switch {
	case isMissing:
		return cli.SilentExit(cli.ExitFailed)
	case len(out.Decisions) == 0:
		return fmt.Errorf("the policy of tenant %s has no permissions", c.Tenant())
	case slices.ContainsFunc(out.Decisions, func(d decisionOutput) bool { return !d.Allowed }):
		return cli.SilentExit(cli.ExitDenied)
	}
	return nil
}

func (out *Output) table(w io.Writer) {
	if out.At != "" {
		fmt.Fprintf(w, "%s:\n\n", out.pastHeading())
	}

	if out.explain {
		for _, decision := range out.Decisions {
			decision.printExplanation(w, out.steps, out.At != "")
		}
		return
	}

	out.printAnswers(w)
	for i := range out.Decisions {
		if d := &out.Decisions[i]; d.InHindsight != nil || len(d.later) > 0 {
			fmt.Fprintf(w, "\n%s:\n", d.Permission)
			d.printHindsight(w)
		}
	}
}

// printAnswers prints a header, and a row for each permission.
func (out *Output) printAnswers(w io.Writer) {
	fmt.Fprint(w, "PERMISSION\tDECISION\tREASON\tBASIS\tOBLIGATIONS")
	if out.wide {
		fmt.Fprint(w, "\tNEXT CHANGE\tCACHE FOR")
	}
	hasVendors := slices.ContainsFunc(out.Decisions, func(d decisionOutput) bool {
		return len(d.AllowedVendors) > 0
	})
	if hasVendors {
		fmt.Fprint(w, "\tALLOWED VENDORS")
	}
	fmt.Fprintln(w)

	for _, d := range out.Decisions {
		decision, reason, cacheFor := cli.ValueOrDash(d.Decision), d.Reason, d.CacheFor
		if d.Error != nil {
			reason, cacheFor = d.Error.Reason, "-"
		}

		fmt.Fprintf(w, "%s\t%s\t%s\t%s\t%s", d.Permission, decision, reason,
			cli.OrDash(d.Basis), cli.OrDash(strings.Join(d.Obligations, ", ")))
		if out.wide {
			fmt.Fprintf(w, "\t%s\t%s", cli.ValueOrDash(d.NextChange), cacheFor)
		}
		if hasVendors {
			fmt.Fprintf(w, "\t%s", cli.OrDash(joinIDs(d.AllowedVendors)))
		}
		fmt.Fprintln(w)
	}
}

func joinIDs(ids []uint32) string {
	return strings.ReplaceAll(strings.Trim(fmt.Sprint(ids), "[]"), " ", ", ")
}
