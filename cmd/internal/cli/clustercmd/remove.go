package clustercmd

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"github.com/consentd/consentd/cluster/repair"
	"github.com/consentd/consentd/cmd/internal/cli"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

func newClusterRemoveCommand(c *cli.Context) *cobra.Command {
	request := new(consentv1.RemoveMemberRequest)
	cmd := &cobra.Command{
		Use:   "remove ID",
		Short: "Remove a replica from the cluster",
		Long: `Remove a replica from the cluster. The replica's process exits, and its data
directory can't be reused. That directory may hold opt-outs that the cluster lacks, so run
'consentd cluster merge' before you delete it. To add the replica back, start it with an empty one.

If a stopped replica is known to hold the only copy of acknowledged writes, the command refuses to
remove it until its data is merged. The error message lists the commands for that.

If that replica's disk is lost, --gone-for-good forces the removal and abandons the writes. A
cluster that stopped answering checks because of them then resumes, so first replay all missing
opt-outs and erasures. 'consentd cluster status' shows the time from which writes are missing.

Such a cluster first starts a new epoch, which resets all caches. That takes as long as a restore,
and only opt-outs are recorded meanwhile. The command waits as long as it makes progress. If it is
interrupted, run it again.`,
		Example: "  consentd cluster remove n3",
		Args:    oneMember,
		RunE: c.WrapRun(func(cmd *cobra.Command, args []string) error {
			request.Id = args[0]
			reply, err := removeMember(cmd.Context(), c, request)
			if err != nil {
				return err
			}
			return printRemoval(c, args[0], reply)
		}),
	}
	cmd.Flags().BoolVar(&request.GoneForGood, "gone-for-good", false,
		"remove the replica even if it may hold the only copy of acknowledged writes")
	return cmd
}

// removeMember calls RemoveMember. --timeout limits the call, unless the replica reports in time
// that it is starting a new epoch.
func removeMember(
	ctx context.Context, c *cli.Context, request *consentv1.RemoveMemberRequest,
) (reply *consentv1.RemoveMemberResponse, err error) {
	if !request.GetGoneForGood() {
		err = c.Call(ctx, func(ctx context.Context, server *cli.Connection) (err error) {
			reply, err = server.Cluster.RemoveMember(ctx, request)
			return err
		})
		return reply, err
	}

	server, err := c.Connect(ctx)
	if err != nil {
		return nil, err
	}
	defer server.Close()

	progress := c.NewProgress()
	defer progress.Clear()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)

	watch := restoreWatch{limit: c.Timeout + restoreStallTimeout, startLimit: c.Timeout}
	stop := watch.start(ctx, cancel, c, server, progress)
	reply, err = server.Cluster.RemoveMember(ctx, request)
	stop()
	if err == nil {
		return reply, nil
	}

	if cause := context.Cause(ctx); cause != nil && !errors.Is(cause, context.Canceled) {
		err = cause // --timeout, or no progress
	}
	if watch.hasStarted {
		progress.Messagef("consentd: the removal didn't finish. If 'consentd cluster status' " +
			"still reports lost writes, run this command again")
	}
	return nil, err
}

// printRemoval prints the result of a removal, and what the operator has to do next.
func printRemoval(c *cli.Context, id string, reply *consentv1.RemoveMemberResponse) error {
	out := cli.Object{{Name: "id", Value: id}}
	text := id + " removed from the cluster"

	if lost := reply.GetLost(); lost != nil {
		since := "an unknown time"
		if lost.GetMissingSince() != nil {
			since = cli.TimeText(lost.GetMissingSince().AsTime())
		}
		out = append(out,
			cli.Member{Name: "writes_missing_since", Value: cli.OutputTime(lost.GetMissingSince())})
		text += "\nwarning: acknowledged writes since " + since + " are missing, including " +
			"opt-outs and erasures: replay them from your application logs before you contact " +
			"anyone"
	} else {
		// The cluster can't know whether a stopped replica has writes that it has lost.
		c.Messagef("note: if %s has readable data that you haven't merged, it may include "+
			"opt-outs that the cluster lacks. %s", id,
			repair.Steps(repair.Merge(repair.AnyDirectory)))
	}

	if reply.GetNewEpoch() {
		out = append(out, cli.Member{Name: "new_epoch", Value: true})
		text += "\nthe cluster has started a new epoch, so sidecars and in-process caches " +
			"recover without a restart, unless you have also run force-new\n" +
			"restart the outbox workers, and retry any writes that were rejected with RESTORING"
	}
	if cause := missingEpochCause(reply); cause != "" {
		out = append(out, cli.Member{Name: "restart_clients", Value: true})
		text += "\nwarning: the caches weren't reset, so " + repair.RestartClients + ". Cause: " +
			cause
	}
	return c.Print(out, func(w io.Writer) { fmt.Fprintln(w, text) })
}

// missingEpochCause returns why a removal that may have abandoned lost writes started no new epoch.
// It returns "" if the clients need no restart.
func missingEpochCause(reply *consentv1.RemoveMemberResponse) string {
	if isOlderReplica := reply.NewEpoch == nil; isOlderReplica && reply.GetLost() != nil {
		return "the replica runs a version that starts no new epoch"
	}
	return reply.GetNewEpochError()
}
