package policycmd

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"uuid"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/internal/api/apierrors"
	"github.com/consentd/consentd/internal/lib/wording"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/impact"
	"github.com/consentd/consentd/internal/rules/policy"
	"github.com/consentd/consentd/internal/rules/policydiff"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/spf13/cobra"
)

type policyFlags struct {
	cli.CheckFlags
	dryRun        bool
	allowOptedOut bool
	etag          string
	reason        string
}

func newPolicyApplyCommand(c *cli.Context) *cobra.Command {
	var f policyFlags
	cmd := &cobra.Command{
		Use:   "apply FILE",
		Short: "Apply a policy",
		Long: `Apply a policy to the tenant, effective immediately. The command is idempotent:
reapplying the current policy changes nothing.

The server refuses a policy that would allow people who have opted out, for example by renaming a
purpose. It also refuses to stop honoring a signal, and to change keep_case in a tenant with
records. Confirm a deliberate change with --allow-opted-out.

The output lists the changed settings, and counts the stored ids that get a different decision
today. It warns if one of them, or a person without a record, changes from DENY to ALLOW. The counts
are stored with the policy version. Use --dry-run for a preview.

If --timeout is too short to examine every id, the counts are estimated from a random sample and
labeled as estimates. A sample can miss a change that affects only a few people. The refusal never
rests on a sample.`,
		Example: `  consentd policy apply policy.yaml --dry-run
  consentd policy apply policy.yaml`,
		Args: cli.ExactArgs(1, "expected one file, or - for standard input"),
		RunE: c.WrapRun(func(cmd *cobra.Command, args []string) error {
			return applyPolicy(cmd.Context(), c, &f, args[0])
		}),
	}
	cmd.Flags().BoolVar(&f.dryRun, "dry-run", false,
		"show what would change, without applying the policy")
	cmd.Flags().BoolVar(&f.allowOptedOut, "allow-opted-out", false,
		"apply the policy even if it allows people who have opted out")
	// A setting in the environment or a file would confirm every future change.
	cobra.CheckErr(cmd.Flags().SetAnnotation("allow-opted-out", cli.FlagOnly, []string{}))
	cmd.Flags().StringVar(&f.etag, "etag", "",
		"apply only if the newest version has this `ETAG`, or with \"none\", only if there is no "+
			"policy yet")
	cmd.Flags().StringVar(&f.reason, "reason", "",
		"reason for the change, stored with the policy version")
	f.AddSubject(cmd)
	return cmd
}

type applyOutput struct {
	Tenant   string       `json:"tenant"`
	Version  int64        `json:"version"`
	ETag     string       `json:"etag"`
	Revision string       `json:"revision"`
	Changed  bool         `json:"changed"`
	DryRun   bool         `json:"dry_run"`
	Subjects int64        `json:"subjects"` // number of ids examined
	Flips    []flipOutput `json:"flips"`
	// Opened counts the people whom the policy newly allows. It is null if the policy is unchanged
	// or they weren't counted.
	Opened   *impact.People   `json:"opened"`
	Retitled []retitledOutput `json:"retitled"`
	Added    []string         `json:"added"`   // permissions that the policy would add
	Removed  []string         `json:"removed"` // permissions that the policy would remove

	Warnings []cli.FaultOutput `json:"warnings"` // valid, but probably unintended

	// Refusal is set in a dry run if the server would refuse the policy.
	Refusal string `json:"refusal,omitzero"`
	// Unrelated names, in a dry run, the permissions that don't count as replacing a removed one.
	Unrelated []string `json:"unrelated,omitzero"`

	Estimate *estimateOutput `json:"estimate,omitzero"` // set if all counts are estimates

	Retention *retentionOutput `json:"retention,omitzero"` // set if the policy has forget_after

	// Changes is null if the policy is unchanged, or the previous version can't be read.
	Changes *policydiff.Diff `json:"changes"`
	// AllParametersCompared is false if the counts are missing or incomplete.
	AllParametersCompared bool `json:"all_parameters_compared"`
}

// retentionOutput mirrors consentv1.RetentionEffects.
type retentionOutput struct {
	DeletedSubjects int64 `json:"deleted_subjects"`
	KeptSubjects    int64 `json:"kept_subjects"`
}

// estimateOutput describes the random sample from which the counts are scaled up.
type estimateOutput struct {
	SampledSubjects int64   `json:"sampled_subjects"`
	SampledFraction float64 `json:"sampled_fraction"`
	// MayMiss is how many ids a change may affect without showing up in the sample.
	MayMiss int64 `json:"may_miss"`
}

// retitledOutput is a permission whose title changed without a new notice version.
type retitledOutput struct {
	Permission string `json:"permission"`
	// People is the number of people who consented under the old title and are still allowed.
	People int64 `json:"people"`
}

// flipOutput counts the subjects whose decision changes in the same way. From or To is null if that
// policy doesn't define the permission.
type flipOutput struct {
	Permission string  `json:"permission"`
	From       *string `json:"from_decision"`
	FromReason *string `json:"from_reason"`
	To         *string `json:"to_decision"`
	ToReason   *string `json:"to_reason"`
	Subjects   int64   `json:"subjects"`
	Refused    int64   `json:"refused"` // subset of Subjects with a blocking event
}

// applyPolicy sends a policy file to the server, and prints what the policy changes.
func applyPolicy(ctx context.Context, c *cli.Context, f *policyFlags, path string) error {
	if !f.dryRun && (f.Business || f.SimilarGoods) {
		return cli.UsageErrorf("--business and --similar-goods require --dry-run")
	}

	document, err := c.ReadPolicy(path)
	if err != nil {
		return err
	}
	pol, err := cli.CheckPolicy(path, document)
	if err != nil {
		return err
	}

	reply, err := putPolicy(ctx, c, f, document)
	if err != nil {
		return err
	}

	// Outside a dry run, the policy has already been applied, so partial counts aren't fatal.
	if hasCounts := reply.GetOpened() != nil; hasCounts && !reply.GetAllParametersCompared() {
		if f.dryRun {
			return apierrors.ErrOldServer
		}
		c.Messagef("warning: more decisions may have changed: %v", apierrors.ErrOldServer)
	}

	out := newApplyOutput(reply, f.dryRun)
	out.Warnings = cli.FaultOutputs(slices.Concat(pol.Warnings, deadBasisWarnings(pol, document)))
	for _, warning := range out.Warnings {
		c.Messagef("warning: %s", warning.Format(path))
	}
	warnUnclassified(c, path, pol)

	if out.Changed {
		if err := out.compare(ctx, c, pol, reply.GetPolicy().GetPermissions()); err != nil {
			return err
		}
		out.warnOfEffects(c, reply)
		if f.allowOptedOut {
			out.warnOfOptOuts(c, reply.GetOpened())
		}
	}

	if f.reason != "" && !f.dryRun {
		if stored, err := c.Policy(ctx, out.Version); err == nil && stored.GetReason() != f.reason {
			c.Messagef("warning: --reason wasn't stored: the policy is unchanged")
		}
	}
	return c.Print(out, out.table)
}

// putPolicy sends a policy with retries, because the server may just have started.
func putPolicy(
	ctx context.Context, c *cli.Context, f *policyFlags, document []byte,
) (*consentv1.PutPolicyResponse, error) {
	id := uuid.NewV7()

	var reply *consentv1.PutPolicyResponse
	err := c.Call(ctx, func(ctx context.Context, server *cli.Connection) error {
		request := &consentv1.PutPolicyRequest{
			Tenant:        c.NamedTenant(),
			Document:      string(document),
			Etag:          f.etag,
			RequestId:     id.String(),
			ValidateOnly:  f.dryRun,
			SubjectType:   f.SubjectType(),
			SimilarGoods:  f.SimilarGoods,
			Reason:        f.reason,
			AllowEstimate: true,
			AllowOptedOut: f.allowOptedOut,
		}
		return server.Retry(ctx, func(ctx context.Context) (err error) {
			reply, err = server.Policies.PutPolicy(ctx, request)
			return err
		})
	})
	return reply, err
}

// warnOfEffects warns about potentially unintended effects of the policy change.
func (out *applyOutput) warnOfEffects(c *cli.Context, reply *consentv1.PutPolicyResponse) {
	for _, warning := range append(out.Changes.Warnings(), out.Changes.CountWarnings(reply)...) {
		c.Messagef("warning: %s", warning)
	}
	for _, text := range out.Unrelated {
		c.Messagef("note: %s", text)
	}
	if out.Refusal != "" {
		c.Messagef("warning: this change would be refused: %s", out.Refusal)
	}
	if out.Opened == nil {
		c.Messagef("warning: failed to count changes from DENY to ALLOW: --timeout is too short")
	}

	if out.Retention != nil && out.DryRun {
		c.Messagef("warning: once forget_after deletes a record, replay detection no longer " +
			"covers its events. You also can't add a legal basis to the affected permissions. " +
			"See docs/retention.md")
	}
}

// warnOfOptOuts reports the opt-outs that a confirmed change may override. The server's guard has
// the exact count, but doesn't run for such a change.
func (out *applyOutput) warnOfOptOuts(c *cli.Context, opened *consentv1.PeopleCount) {
	if opened.GetRefused() > 0 {
		c.Messagef("warning: --allow-opted-out may override the opt-outs of %s: %s",
			out.countText(opened.GetRefused(), "id"), strings.Join(opened.GetRefusedNames(), ", "))
	}
}

// countText returns a count with its noun, and a label if it is an estimate.
func (out *applyOutput) countText(count int64, noun string) string {
	if out.Estimate != nil {
		return "an estimated " + wording.CountOf(count, noun)
	}
	return wording.CountOf(count, noun)
}

// printRetention prints how many ids forget_after deletes immediately.
func (out *applyOutput) printRetention(w io.Writer) {
	r := out.Retention
	if r == nil {
		return
	}

	verb := "deletes"
	if out.DryRun {
		verb = "would delete"
	}
	fmt.Fprintf(w, "retention: forget_after %s %s "+
		"immediately\n", verb, out.countText(r.DeletedSubjects, "id"))

	if r.KeptSubjects > 0 {
		fmt.Fprintf(w, "retention: forget_after keeps %s whose deletion would change a decision: "+
			"see docs/retention.md\n",
			out.countText(r.KeptSubjects, "old id"))
	}
}

// compare compares the new policy with the version before it. That version is immutable, and is the
// one that the server compared, even if somebody has applied another policy since.
func (out *applyOutput) compare(
	ctx context.Context, c *cli.Context, pol *policy.Policy, permissions []string,
) error {
	var stored *consentv1.Policy
	var err error
	if out.Version > 1 {
		stored, err = c.Policy(ctx, out.Version-1)
	}
	// Outside a dry run, the policy has already been applied, so this error isn't fatal.
	if err != nil && out.DryRun {
		return err
	}

	var before *policy.Policy
	if stored != nil {
		before, err = rules.ParsePolicy([]byte(stored.GetDocument()))
	}
	if err == nil {
		out.Changes = policydiff.Compare(before, pol)
	} else {
		c.Messagef("warning: failed to list the changed settings: compare the file with "+
			"'consentd policy show --tenant %s --version %d'. Reading that version failed: %v",
			out.Tenant, out.Version-1, err)
	}

	// The server's lists of permissions are valid even if only a newer release can parse a policy.
	removed := cli.Without(stored.GetPermissions(), permissions)
	if out.DryRun {
		out.Added = cli.Without(permissions, stored.GetPermissions())
		out.Removed = removed
	}
	if len(removed) > 0 && (!out.DryRun || out.Changes == nil) {
		c.Messagef("removed permissions (checks for them will fail): %s",
			strings.Join(removed, ", "))
	}
	return nil
}

func newApplyOutput(reply *consentv1.PutPolicyResponse, dryRun bool) applyOutput {
	pol := reply.GetPolicy()
	out := applyOutput{
		Tenant:                pol.GetTenant(),
		Version:               pol.GetVersion(),
		ETag:                  pol.GetEtag(),
		Revision:              pol.GetRevision(),
		Changed:               reply.GetChanged(),
		DryRun:                dryRun,
		Subjects:              reply.GetSubjects(),
		Flips:                 []flipOutput{},
		Added:                 []string{},
		Removed:               []string{},
		Opened:                cli.PeopleOutput(reply.GetOpened()),
		Retitled:              []retitledOutput{},
		Refusal:               reply.GetRefusal(),
		Unrelated:             reply.GetUnrelated(),
		AllParametersCompared: reply.GetAllParametersCompared(),
	}
	if e := reply.GetEstimate(); e != nil {
		out.Estimate = &estimateOutput{
			SampledSubjects: e.GetSampledSubjects(),
			SampledFraction: e.GetSampledFraction(),
			MayMiss:         e.GetMayMiss(),
		}
	}
	if r := reply.GetRetention(); r != nil {
		out.Retention = &retentionOutput{
			DeletedSubjects: r.GetDeletedSubjects(),
			KeptSubjects:    r.GetKeptSubjects(),
		}
	}
	for _, r := range reply.GetRetitled() {
		out.Retitled = append(out.Retitled, retitledOutput{r.GetPermission(), r.GetPeople()})
	}
	for _, flip := range reply.GetFlips() {
		shown := flipOutput{
			Permission: flip.GetPermission(),
			Subjects:   flip.GetSubjects(),
			Refused:    flip.GetRefused(),
		}
		shown.From, shown.FromReason = flipSide(flip.GetFromDecision(), flip.GetFromReason())
		shown.To, shown.ToReason = flipSide(flip.GetToDecision(), flip.GetToReason())
		out.Flips = append(out.Flips, shown)
	}
	return out
}

func flipSide(decision consentv1.Decision, reason consentv1.Reason) (decided, why *string) {
	if decision == consentv1.Decision_DECISION_UNSPECIFIED {
		return nil, nil
	}
	return new(cli.DecisionName(decision)), new(cli.NameOf(reason))
}

func (out *applyOutput) table(w io.Writer) {
	switch {
	case !out.Changed:
		fmt.Fprintf(w, "policy version %d of tenant %s unchanged (etag %s)\n",
			out.Version, out.Tenant, out.ETag)
		return
	case out.Refusal != "":
		fmt.Fprintf(w, "dry run: policy version %d of tenant %s would be refused; nothing was "+
			"written\n", out.Version, out.Tenant)
	case out.DryRun:
		fmt.Fprintf(w,
			"dry run: would create policy version %d of tenant %s; nothing was written\n",
			out.Version, out.Tenant)
	default:
		fmt.Fprintf(w, "policy version %d of tenant %s applies from now on (etag %s, revision %s)\n",
			out.Version, out.Tenant, out.ETag, out.Revision)
	}

	// A first policy has only new permissions, so they are of interest only in a preview.
	if out.Changes != nil && (out.DryRun || !out.Changes.IsFirst()) {
		fmt.Fprintln(w, strings.Join(out.Changes.Lines(), "\n"))
	}
	out.printRetention(w)

	subjects := wording.CountOf(out.Subjects, "id")
	switch {
	case out.Estimate != nil:
		out.printGaps(w)
		out.printEstimate(w)
	case len(out.Flips) > 0:
		out.printGaps(w)
		fmt.Fprintf(w, "changed decisions (%s examined):\n", subjects)
		out.flipTable(w, "")
	case out.DryRun:
		out.printGaps(w)
		fmt.Fprintf(w, "no stored id would change between ALLOW and DENY today (%s examined)\n",
			subjects)
		out.printReminder(w)
	}
}

// printReminder keeps a comparison without changed decisions from reading as an all-clear.
func (out *applyOutput) printReminder(w io.Writer) {
	changes := out.Changes
	if changes == nil || changes.IsFirst() {
		return
	}
	if len(changes.Settings)+len(changes.Added)+len(changes.Removed) > 0 {
		fmt.Fprintln(w, "the changes listed above may still have other effects: review them")
	}
}

// printGaps says which effects of the changed settings the counts leave out.
func (out *applyOutput) printGaps(w io.Writer) {
	changes := out.Changes
	if changes != nil && changes.IsFirst() {
		return
	}

	gaps := "later dates, checks with aliases or signals"
	if changes != nil && changes.ChangesIDs() {
		gaps += ", the effect of keep_case"
	}
	fmt.Fprintf(w, "not examined: %s\n", gaps)
}

// printEstimate prints the sample size and the estimated decision changes.
func (out *applyOutput) printEstimate(w io.Writer) {
	e := out.Estimate
	fmt.Fprintf(w, "estimated from a random sample of %s (%.3g %%). Changes that affect up to %s "+
		"may be missed. Increase --timeout for exact counts\n",
		wording.CountOf(e.SampledSubjects, "id"),
		100*e.SampledFraction, wording.CountOf(e.MayMiss, "id"))

	if len(out.Flips) == 0 {
		fmt.Fprintln(w, "no decision changes in the sample today")
		out.printReminder(w)
		return
	}
	fmt.Fprintf(w, "changed decisions (estimated for about %s):\n",
		wording.CountOf(out.Subjects, "id"))
	out.flipTable(w, "~")
}

// flipTable prints a row for each kind of decision change. mark is a prefix for the counts.
func (out *applyOutput) flipTable(w io.Writer, mark string) {
	fmt.Fprint(w, "\nPERMISSION\tFROM\tTO\tIDS\tWITH AN OPT-OUT\n")
	for _, flip := range out.Flips {
		fmt.Fprintf(w, "%s\t%s\t%s\t%s%d\t%s%d\n", flip.Permission,
			decisionText(flip.From, flip.FromReason), decisionText(flip.To, flip.ToReason),
			mark, flip.Subjects, mark, flip.Refused)
	}
}

func decisionText(decision, reason *string) string {
	if decision == nil {
		return "(no such permission)"
	}
	return *decision + " " + *reason
}
