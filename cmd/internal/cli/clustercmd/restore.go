package clustercmd

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/internal/lib/wording"
	"github.com/consentd/consentd/internal/rules/impact"
	"github.com/consentd/consentd/internal/rules/version"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/spf13/cobra"
)

func newClusterRestoreCommand(c *cli.Context) *cobra.Command {
	first := &consentv1.RestoreRequest{} // the first message carries the options
	cmd := &cobra.Command{
		Use:   "restore FILE",
		Short: "Restore a backup into a cluster",
		Long: `Restore a backup into a running cluster. If FILE is -, the backup is read from
standard input. The cluster must be empty or contain only blocking events, which are preserved.

The cluster must use the same pseudonym key as the backup. Nothing is changed if the keys differ,
if the file is corrupt, or if the backup doesn't fit in a replica's memory or on its disk.

Use --replace to restore into a cluster that has data. Writes made since the backup are lost,
except those that may restrict processing: opt-outs, links, birth dates, countries, ended contracts,
consents with a start or end date, and newer policies. To remove wrong events of any kind, retract
them instead: see 'consentd record retract --help'.

In rare cases, losing a consent turns a DENY into an ALLOW; the output lists the people affected.
Revisions from before the restore are rejected.`,
		Example: `  consentd cluster restore consentd-2026-01-10.backup
  consentd cluster restore consentd-2026-01-10.backup --replace`,
		Args: cli.ExactArgs(1, "expected one backup file, or - for standard input"),
		RunE: c.WrapRun(func(cmd *cobra.Command, args []string) error {
			if first.DropDenials && !first.Replace {
				return cli.UsageErrorf("--drop-denials requires --replace")
			}
			return restore(cmd.Context(), c, args[0], first)
		}),
	}
	cmd.Flags().BoolVar(&first.Replace, "replace", false,
		"replace the data in a non-empty cluster, preserving opt-outs and other restrictions")
	cmd.Flags().BoolVar(&first.DropDenials, "drop-denials", false,
		"with --replace, also discard the opt-outs, other restrictions and policies recorded "+
			"since the backup; people who opted out may then be contacted again")
	return cmd
}

type restoreOutput struct {
	Revision   string  `json:"revision"`
	Subjects   uint64  `json:"subjects"`
	Tenants    uint64  `json:"tenants"`
	BackedUpAt *string `json:"backed_up_at"`
	Kept       uint64  `json:"denials_kept"`
	// See consentv1.RestoreResponse for these fields.
	KeptConsents uint64       `json:"consents_kept"`
	Policies     []cli.Object `json:"policies"`
	allowedOutput
}

// allowedReport is the part of a RestoreResponse or a MergeResponse that says who becomes allowed.
type allowedReport interface {
	GetPeopleAllowed() uint64
	GetPeopleRefused() uint64
	GetAllowed() []*consentv1.AllowedPerson
	GetAllowedWithoutRecord() []*consentv1.AllowedPerson
}

// allowedOutput is the JSON form of an allowedReport.
type allowedOutput struct {
	PeopleAllowed uint64       `json:"people_allowed"`
	PeopleRefused uint64       `json:"people_refused"`
	Allowed       []cli.Object `json:"allowed"`
	WithoutRecord []cli.Object `json:"allowed_without_record"`
}

func newAllowedOutput(reply allowedReport) allowedOutput {
	return allowedOutput{
		PeopleAllowed: reply.GetPeopleAllowed(),
		PeopleRefused: reply.GetPeopleRefused(),
		Allowed:       cli.MessageOutputs(reply.GetAllowed()),
		WithoutRecord: cli.MessageOutputs(reply.GetAllowedWithoutRecord()),
	}
}

func restore(
	ctx context.Context, c *cli.Context, path string, first *consentv1.RestoreRequest,
) error {
	reply, err := restoreFile(ctx, c, path, first)
	switch {
	case errors.Is(err, errNotUploaded):
		return fmt.Errorf("%w: restore again", err)
	case errors.Is(err, errUnknownOutcome):
		return fmt.Errorf("%w: restore again with --replace", err)
	case err != nil && ctx.Err() != nil:
		c.Messagef("consentd: restore interrupted. If it had reached the final step, it may " +
			"still complete: check the replica's log for \"restored a backup\"")
		return err
	case err != nil:
		return err
	}

	out := restoreOutput{
		Revision:      reply.GetRevision(),
		Subjects:      reply.GetSubjects(),
		Tenants:       reply.GetTenants(),
		BackedUpAt:    cli.OutputTime(reply.GetBackedUpAt()),
		Kept:          reply.GetDenialsKept(),
		KeptConsents:  reply.GetConsentsKept(),
		Policies:      cli.MessageOutputs(reply.GetPolicies()),
		allowedOutput: newAllowedOutput(reply),
	}
	return c.Print(out, func(w io.Writer) {
		fmt.Fprintf(w, "restored %s in %s as of %s (revision %s)\n",
			wording.CountOf(out.Subjects, "id"), wording.CountOf(out.Tenants, "tenant"),
			cli.TimeCell(reply.GetBackedUpAt()), out.Revision)
		printKept(w, reply, first.Replace && !first.DropDenials)
		printRestoredPolicies(w, reply)
		printAllowed(w, reply)
	})
}

// printKept prints which of the writes since the backup remain, and which are missing.
// keepsRestrictions is set for --replace without --drop-denials.
func printKept(w io.Writer, reply *consentv1.RestoreResponse, keepsRestrictions bool) {
	const remedy = "record them again before you contact anybody, and repeat the erasures"
	since := cli.TimeCell(reply.GetBackedUpAt())
	kept := wording.CountOf(reply.GetDenialsKept(), "event")

	if !keepsRestrictions {
		missing := "opt-outs"
		if reply.GetDenialsKept() > 0 {
			fmt.Fprintf(w, "kept %s not in the backup (opt-outs and other blocking events, "+
				"including those recorded during the restore)\n", kept)
			missing = "other opt-outs"
		}
		fmt.Fprintf(w, "%s since %s are missing: %s\n", missing, since, remedy)
		return
	}

	fmt.Fprintf(w, "kept %s not in the backup (opt-outs, other restrictions, birth dates, and "+
		"consents with a start or end date), and any newer links and retractions\n", kept)
	if consents := reply.GetConsentsKept(); consents > 0 {
		fmt.Fprintf(w, "these include %s, which may still override earlier opt-outs\n",
			wording.CountOf(consents, "consent"))
	}
	if reply.GetDenialsKept() > 0 {
		fmt.Fprintln(w, "if some of these events are wrong, retract them: see \"Undo a bad "+
			"deploy\" in docs/repair.md")
	}
	fmt.Fprintf(w, "new consents since %s are missing, unless they have a start or end date\n",
		since)

	// The restore keeps only the opt-outs that this cluster had.
	fmt.Fprintf(w, "if the cluster had lost its data, or the backup is from another cluster, "+
		"opt-outs since then are missing too: %s\n", remedy)
}

// restoreFile restores a backup with the options in the first message, and shows the progress.
func restoreFile(
	ctx context.Context, c *cli.Context, path string, first *consentv1.RestoreRequest,
) (*consentv1.RestoreResponse, error) {
	// This call also fails early on bad credentials, so that lostConnection can treat a later
	// UNAVAILABLE as a dropped connection.
	now, err := cli.AskCluster(ctx, c, consentv1.ClusterServiceClient.GetClusterStatus,
		&consentv1.GetClusterStatusRequest{})
	if err != nil {
		return nil, err
	}
	keepsDenials := first.Replace && !first.DropDenials
	if keepsDenials && now.GetRules() < uint32(version.OldestRules) {
		return nil, errors.New("a replica is too old to keep the opt-outs: upgrade all replicas")
	}

	in, size, err := openBackup(c, path)
	if err != nil {
		return nil, err
	}
	defer in.Close() //nolint:errcheck // read-only
	progress := c.NewProgress()
	defer progress.Clear()

	upload := &backupInput{from: in, size: size, progress: progress}
	first.SizeBytes = size

	options := first
	request := func(chunk []byte) *consentv1.RestoreRequest {
		message := options
		message.Chunk = chunk
		options = &consentv1.RestoreRequest{}
		return message
	}
	return sendBackup(ctx, c, upload, progress, consentv1.ClusterServiceClient.Restore, request)
}

// printRestoredPolicies prints the policies that a restore affected.
func printRestoredPolicies(w io.Writer, reply *consentv1.RestoreResponse) {
	for _, p := range reply.GetPolicies() {
		switch {
		case p.GetAfter() == 0:
			fmt.Fprintf(w, "tenant %s: policy removed (was version %d)\n", p.GetTenant(),
				p.GetBefore())
		case p.GetAfter() == p.GetBackup():
			fmt.Fprintf(w, "tenant %s: restored policy version %d (was version %d)\n",
				p.GetTenant(), p.GetAfter(), p.GetBefore())
		case p.GetBackup() == 0:
			fmt.Fprintf(w, "tenant %s: kept the policy (not in the backup)\n", p.GetTenant())
		default:
			fmt.Fprintf(w, "tenant %s: kept policy version %d. To revert to the backup's version: "+
				"consentd policy show --tenant %[1]s --version %[3]d | "+
				"consentd policy apply - --tenant %[1]s\n",
				p.GetTenant(), p.GetAfter(), p.GetBackup())
		}
	}
}

// printAllowed prints the people for whom a restore or a merge turned a DENY into an ALLOW.
func printAllowed(w io.Writer, reply allowedReport) {
	for _, p := range reply.GetAllowedWithoutRecord() {
		fmt.Fprintf(w, "tenant %s: everybody without a record becomes allowed: %s\n", p.GetTenant(),
			p.GetPermission())
	}

	if reply.GetPeopleAllowed() == 0 {
		return
	}
	allowed := impact.People{
		Number:  int64(reply.GetPeopleAllowed()),
		Refused: int64(reply.GetPeopleRefused()),
	}
	fmt.Fprintln(w, allowed.Opening()+". 'consentd subject show ID' prints a person's pseudonym:")
	for _, p := range reply.GetAllowed() {
		fmt.Fprintf(w, "  %s  %s of tenant %s\n", p.GetPseudonym(), p.GetPermission(), p.GetTenant())
	}
	if more := reply.GetPeopleAllowed() - uint64(len(reply.GetAllowed())); more > 0 {
		fmt.Fprintf(w, "  and %d more\n", more)
	}
}
