package policycmd

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/internal/lib/fileowner"
	"github.com/consentd/consentd/internal/lib/wording"
	"github.com/consentd/consentd/internal/rules/gvl"
	"github.com/consentd/consentd/internal/rules/policy"
	"github.com/consentd/consentd/internal/rules/vendorlines"
	"github.com/consentd/consentd/tcf"
	"github.com/spf13/cobra"
)

const downloadAdvice = "download https://vendor-list.consensu.org/v3/vendor-list.json"

type vendorsFlags struct {
	ids    []uint32
	listed bool
	dryRun bool
}

func newPolicyVendorsCommand(c *cli.Context) *cobra.Command {
	var f vendorsFlags
	cmd := &cobra.Command{
		Use:   "vendors POLICY LIST",
		Short: "Update a policy file from the IAB Global Vendor List",
		Long: `Add or update tcf.vendors in the file POLICY, and show what changed.
LIST is the IAB Global Vendor List, which is updated weekly. To get it,
` + downloadAdvice + `

With tcf.vendors, a vendor is allowed only the purposes that it has registered, on the legal basis
that it has registered. Unlisted and deleted vendors are denied.

All vendors are copied unless you select some with --vendor or --listed. A selected vendor that is
missing from LIST is removed from the policy. A LIST that is older than the one last used is
rejected. If POLICY is -, the updated policy is written to standard output.

The command doesn't contact a server, so run 'consentd policy apply' afterward.`,
		Example: `  consentd policy vendors policy.yaml vendor-list.json
  consentd policy vendors policy.yaml vendor-list.json --vendor 32,52
  consentd policy vendors policy.yaml vendor-list.json --listed --dry-run`,
		Args: cli.ExactArgs(2, "expected a policy file and vendor-list.json"),
		RunE: c.WrapRun(func(_ *cobra.Command, args []string) error {
			return updateVendors(c, &f, args[0], args[1])
		}),
	}
	cli.AddVendorFlag(cmd, &f.ids, "add or update only these `VENDORS`, such as 32,52; repeatable")
	cmd.Flags().BoolVar(&f.listed, "listed", false,
		"update only the vendors already in the policy, plus those in --vendor")
	cmd.Flags().BoolVar(&f.dryRun, "dry-run", false, "show the changes without writing them")
	return cmd
}

type vendorsOutput struct {
	File        string               `json:"file"`
	ListVersion int                  `json:"list_version"` // 0 if the list has no version
	DryRun      bool                 `json:"dry_run"`
	Vendors     int                  `json:"vendors"` // number of vendors after the update
	Changes     []vendorChangeOutput `json:"changes"`
	Warnings    []cli.FaultOutput    `json:"warnings"`

	changes []gvl.Change
}

type vendorChangeOutput struct {
	Vendor int                 `json:"vendor"`
	Name   string              `json:"name"`
	Change string              `json:"change"`
	Before *registrationOutput `json:"before"`
	After  *registrationOutput `json:"after"`
}

type registrationOutput struct {
	Consent  []int   `json:"consent"`
	Interest []int   `json:"interest"`
	Flexible []int   `json:"flexible"`
	Deleted  *string `json:"deleted"`
}

// updateVendors copies registrations from a vendor list into a policy file.
func updateVendors(c *cli.Context, f *vendorsFlags, policyPath, listPath string) error {
	if policyPath == "-" && listPath == "-" {
		return cli.UsageErrorf("only one of the two files can be standard input")
	}
	list, err := readVendorList(c, listPath)
	if err != nil {
		return err
	}
	document, err := c.ReadPolicy(policyPath)
	if err != nil {
		return err
	}

	selection := gvl.Selection{InPolicy: f.listed}
	for _, id := range f.ids {
		selection.IDs = append(selection.IDs, int(id))
	}
	result, err := list.Update(document, selection)
	if err != nil {
		return describeUpdateError(policyPath, err)
	}
	if result.Policy.Vendors == nil {
		return cli.UsageErrorf("--listed: %s lists no vendors yet: select vendors with --vendor, "+
			"or omit --listed to add all vendors", policyPath)
	}

	out := newVendorsOutput(policyPath, list, result, f.dryRun)
	for _, warning := range out.Warnings {
		c.Messagef("warning: %s", warning.Format(policyPath))
	}
	isChanged := func(change gvl.Change) bool { return change.Before != nil && change.After != nil }
	if list.Version == 0 && slices.ContainsFunc(result.Changes, isChanged) {
		c.Messagef("warning: the vendor list has no vendorListVersion, so existing consent " +
			"strings will also allow purposes that vendors registered later. Use the unmodified " +
			"file from the IAB")
	}
	if result.Outdated > 0 {
		c.Messagef("warning: the policy has outdated entries for %s not selected with --vendor: "+
			"add --listed to update them", wording.CountOf(result.Outdated, "vendor"))
	}

	switch {
	case f.dryRun:
	case policyPath == "-":
		// Print the changes to standard error, because the policy is written to standard output.
		if err := cli.Tabulate(c.Stderr, out.table); err != nil {
			return err
		}
		return c.Write(result.Document, nil)
	case len(result.Changes) > 0:
		if err := replaceFile(policyPath, result.Document); err != nil {
			return err
		}
	}
	return c.Print(out, out.table)
}

func readVendorList(c *cli.Context, path string) (*gvl.List, error) {
	in, _, err := c.OpenInput(path)
	if err != nil {
		return nil, fmt.Errorf("%w: %s", err, downloadAdvice)
	}
	defer in.Close() //nolint:errcheck // read-only

	list, err := gvl.Read(in)
	if err != nil {
		return nil, fmt.Errorf("invalid Global Vendor List %s: %w. Pass the policy "+
			"first and the list second, or %s", path, err, downloadAdvice)
	}
	return list, nil
}

func describeUpdateError(path string, err error) error {
	if errors.Is(err, gvl.ErrNoTCF) {
		return fmt.Errorf("%s wasn't changed: %w: add it with your own registration, such as "+
			"tcf: {vendor: 755, consent: [1, 3, 4]}, or tcf: {publisher: true}", path, err)
	}

	invalid, found := errors.AsType[*policy.Error](err)
	if !found {
		return fmt.Errorf("%s wasn't changed: %w", path, err)
	}
	text := path + " is invalid, and wasn't changed:"
	for _, fault := range cli.FaultOutputs(invalid.Faults) {
		text += "\n  " + fault.Format(path)
	}
	return errors.New(text)
}

// replaceFile atomically replaces a file. It preserves the owner and mode, because the server may
// run as a different user.
func replaceFile(path string, content []byte) error {
	target, err := cli.ResolveOutput(path)
	if err != nil {
		return err
	}
	if target.IsStream || target.Info == nil {
		return fmt.Errorf("%s is not a regular file: use - to read standard input", path)
	}

	file, err := target.Create()
	if err != nil {
		return err
	}
	defer file.Discard()

	// Only root can change the owner. For other users, preserving the mode has to suffice.
	_ = fileowner.Keep(file.File, target.Info)
	_, err = file.Write(content)
	if err := errors.Join(err, file.Chmod(target.Info.Mode().Perm()), file.Sync()); err != nil {
		return fmt.Errorf("failed to write %s: %w", path, err)
	}
	return file.Commit()
}

func newVendorsOutput(path string, list *gvl.List, result *gvl.Result, dryRun bool) vendorsOutput {
	out := vendorsOutput{
		File:        path,
		ListVersion: list.Version,
		DryRun:      dryRun,
		Vendors:     result.Vendors,
		Changes:     []vendorChangeOutput{},
		Warnings:    cli.FaultOutputs(result.Policy.Warnings),
		changes:     result.Changes,
	}
	for _, change := range result.Changes {
		out.Changes = append(out.Changes, vendorChangeOutput{
			Vendor: change.ID,
			Name:   change.Name,
			Change: kindOfChange(change),
			Before: newRegistrationOutput(change.Before),
			After:  newRegistrationOutput(change.After),
		})
	}
	return out
}

func kindOfChange(change gvl.Change) string {
	switch {
	case change.Before == nil:
		return "added"
	case change.After == nil:
		return "removed"
	default:
		return "changed"
	}
}

func newRegistrationOutput(r *tcf.Registration) *registrationOutput {
	if r == nil {
		return nil
	}

	ids := func(purposes tcf.Purposes) []int { return slices.AppendSeq([]int{}, purposes.All) }
	out := &registrationOutput{
		Consent:  ids(r.Consent),
		Interest: ids(r.Interest),
		Flexible: ids(r.Flexible),
	}
	if !r.Deleted.IsZero() {
		out.Deleted = new(r.Deleted.Format(time.DateOnly))
	}
	return out
}

// table prints the changed entries like a diff, and a summary.
func (out *vendorsOutput) table(w io.Writer) {
	counts := map[string]int{}
	for _, change := range out.changes {
		counts[kindOfChange(change)]++
		for i, r := range []*tcf.Registration{change.Before, change.After} {
			if r != nil {
				fmt.Fprintf(w, "%c %d: %s%s\n", "-+"[i], change.ID, vendorlines.Format(*r),
					nameComment(change.Name))
			}
		}
	}

	source := "the list"
	if out.ListVersion != 0 {
		source = fmt.Sprintf("version %d of the list", out.ListVersion)
	}
	vendors := wording.CountOf(out.Vendors, "vendor")
	if len(out.changes) == 0 {
		fmt.Fprintf(w, "already up to date with %s (%s)\n", source, vendors)
		return
	}

	fmt.Fprintf(w, "%d added, %d changed, %d removed (source: %s)\n", counts["added"],
		counts["changed"], counts["removed"], source)
	switch {
	case out.DryRun:
		fmt.Fprintf(w, "%s in total (dry run, nothing was written)\n", vendors)
	case out.File == "-":
		fmt.Fprintf(w, "%s in total\n", vendors)
	default:
		fmt.Fprintf(w, "%s in total. To apply the changes, run: consentd policy apply %s\n",
			vendors, out.File)
	}
}

func nameComment(name string) string {
	if name == "" {
		return ""
	}
	return " # " + name
}
