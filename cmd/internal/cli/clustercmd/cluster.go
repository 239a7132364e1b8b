// Package clustercmd implements the cluster and keys commands.
package clustercmd

import (
	"context"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/consentd/consentd/cmd/internal/cli"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// NewCommand returns the cluster command.
func NewCommand(c *cli.Context) *cobra.Command {
	group := cli.NewGroup("cluster", "Manage a cluster: replicas, backups, restores",
		newClusterStatusCommand(c), newClusterSetCommand(c), newClusterRemoveCommand(c),
		newClusterBackupCommand(c), newClusterRestoreCommand(c), newClusterInspectCommand(c),
		newClusterMergeCommand(c), newClusterForceNewCommand(c),
		newClusterFinalizeUpgradeCommand(c),
		clusterCommand(c, cobra.Command{
			Use:   "join ADDR ...",
			Short: "Join a new replica to a cluster",
			Long: `Join a replica that was started without --join to an existing cluster. Set
--addr to the new replica, and pass the --listen addresses of existing replicas as arguments. One
reachable replica is enough.`,
			Example: "  consentd cluster join 10.0.0.1:7433 10.0.0.2:7433 --addr 10.0.0.4:7433",
			Args: func(_ *cobra.Command, args []string) error {
				if len(args) == 0 {
					return cli.UsageErrorf("expected the --listen addresses of one or more replicas")
				}
				return cli.CheckAddresses("a replica", strings.Split(strings.Join(args, ","), ","))
			},
		}, func(ctx context.Context, s clusterService, args []string) (any, string, error) {
			peers := strings.Split(strings.Join(args, ","), ",")
			reply, err := s.JoinCluster(ctx, &consentv1.JoinClusterRequest{Peers: peers})
			id := reply.GetClusterId()
			return cli.Object{{Name: "cluster_id", Value: id}}, "joined cluster " + id, err
		}),
		clusterCommand(c, cobra.Command{
			Use:   "promote ID",
			Short: "Promote a learner to voter",
			Long: `Promote a learner to voter. The learner must have caught up. Learners are
promoted automatically unless they were started with --learner or demoted manually.`,
			Example: "  consentd cluster promote n4",
			Args:    oneMember,
		}, func(ctx context.Context, s clusterService, args []string) (any, string, error) {
			_, err := s.PromoteMember(ctx, &consentv1.PromoteMemberRequest{Id: args[0]})
			return cli.Object{{Name: "id", Value: args[0]}}, args[0] + " promoted to voter", err
		}),
		clusterCommand(c, cobra.Command{
			Use:     "demote ID",
			Short:   "Demote a voter to learner",
			Example: "  consentd cluster demote n3",
			Args:    oneMember,
		}, func(ctx context.Context, s clusterService, args []string) (any, string, error) {
			_, err := s.DemoteMember(ctx, &consentv1.DemoteMemberRequest{Id: args[0]})
			return cli.Object{{Name: "id", Value: args[0]}},
				args[0] + " demoted to learner", err
		}),
		clusterCommand(c, cobra.Command{
			Use:   "transfer-leader [ID]",
			Short: "Transfer leadership to another voter",
			Example: `  consentd cluster transfer-leader
  consentd cluster transfer-leader n2`,
			Args: func(cmd *cobra.Command, args []string) error {
				if len(args) == 0 { // the leader chooses its successor
					return nil
				}
				return oneMember(cmd, args)
			},
		}, func(ctx context.Context, s clusterService, args []string) (any, string, error) {
			id := strings.Join(args, "")
			reply, err := s.TransferLeadership(ctx, &consentv1.TransferLeadershipRequest{Id: id})
			return cli.Object{{Name: "leader", Value: reply.GetLeader()}},
				"leader: " + reply.GetLeader(), err
		}),
		clusterCommand(c, cobra.Command{
			Use:   "snapshot",
			Short: "Take a Raft snapshot on one replica",
			Long: `Take a Raft snapshot on the replica at --addr, and compact its log. Replicas
also do this automatically. To create a backup, use 'consentd cluster backup' instead.`,
			Example: "  consentd cluster snapshot --addr 10.0.0.2:7433",
			Args:    cli.NoArguments,
		}, func(ctx context.Context, s clusterService, _ []string) (any, string, error) {
			reply, err := s.TakeSnapshot(ctx, &consentv1.TakeSnapshotRequest{})
			return cli.Object{{Name: "index", Value: reply.GetIndex()}},
				fmt.Sprintf("snapshot taken at index %d", reply.GetIndex()), err
		}),
	)
	group.Long = `Manage a cluster's members, backups and restores.

You can point --addr at any replica, because replicas forward changes to the leader. The
exceptions are 'snapshot', which runs on the replica at --addr; 'join', which needs the new
replica's address; and 'inspect' and 'force-new', which run without a server.`
	return group
}

var oneMember = cli.ExactArgs(1, "expected one node id: 'consentd cluster status' lists them")

func newClusterSetCommand(c *cli.Context) *cobra.Command {
	var maxStaleness time.Duration
	cmd := clusterCommand(c, cobra.Command{
		Use:   "set --max-staleness DURATION",
		Short: "Change the cluster's staleness bound",
		Long: `Change the staleness bound of a running cluster. The bound is the maximum time for
a withdrawal to take effect on every replica and sidecar. It is also how long they keep answering
checks after a loss of quorum.

An increase takes effect immediately. After a decrease, writers can rely on the new bound only
once the previous bound has elapsed.`,
		Example: "  consentd cluster set --max-staleness 30s",
		Args:    cli.NoArguments,
	}, func(ctx context.Context, s clusterService, _ []string) (any, string, error) {
		reply, err := s.SetMaxStaleness(ctx, &consentv1.SetMaxStalenessRequest{
			MaxStaleness: durationpb.New(maxStaleness),
		})
		bound, within := reply.GetMaxStaleness(), reply.GetEverywhereWithin()
		text := fmt.Sprintf("staleness bound: %s", cli.DurationText(bound))
		if within.AsDuration() > bound.AsDuration() {
			text += fmt.Sprintf(" (writers must assume %s until the previous bound has elapsed)",
				cli.DurationText(within))
		}
		lower := map[string]string{}
		for _, m := range reply.GetLowerBounds() {
			own := cli.DurationText(m.GetMaxStaleness())
			lower[m.GetId()] = own
			text += fmt.Sprintf("\n%s keeps its own bound of %s: restart it without --max-staleness",
				m.GetId(), own)
		}
		return cli.Object{
			{Name: "max_staleness", Value: cli.DurationText(bound)},
			{Name: "everywhere_within", Value: cli.DurationText(within)},
			{Name: "lower_bounds", Value: lower},
		}, text, err
	})
	cmd.Flags().DurationVar(&maxStaleness, "max-staleness", 0,
		"new staleness bound, such as 30s; must be between 1s and 1h, and at least four times "+
			"the longest --election-timeout")
	cobra.CheckErr(cmd.MarkFlagRequired("max-staleness"))
	return cmd
}

func newClusterFinalizeUpgradeCommand(c *cli.Context) *cobra.Command {
	return clusterCommand(c, cobra.Command{
		Use:   "finalize-upgrade",
		Short: "Finalize an upgrade that --hold-upgrade holds",
		Long: `Finalize an upgrade that is held by 'consentd serve --hold-upgrade'. The cluster
starts to use the new version's rules and policy keys, and can no longer be rolled back in place.

All replicas must be running the new version. The command is idempotent. You can leave
--hold-upgrade set, which holds the next upgrade too. See docs/upgrading.md.`,
		Example: "  consentd cluster finalize-upgrade",
		Args:    cli.NoArguments,
	}, func(ctx context.Context, s clusterService, _ []string) (any, string, error) {
		_, err := s.FinalizeUpgrade(ctx, &consentv1.FinalizeUpgradeRequest{})
		if status.Code(err) == codes.Unimplemented {
			err = fmt.Errorf("%s runs an older version, or is a sidecar: upgrade all replicas, "+
				"and set --addr to a replica", c.Addr)
		}
		return cli.Object{{Name: "finalized", Value: true}}, "the upgrade is finalized", err
	})
}

type clusterService = consentv1.ClusterServiceClient

// clusterCommand returns a command that makes one RPC. call returns the structured output and its
// human-readable form.
func clusterCommand(
	c *cli.Context, cmd cobra.Command, call func(context.Context, clusterService, []string) (any,
		string, error),
) *cobra.Command {
	cmd.RunE = c.WrapRun(func(cmd *cobra.Command, args []string) error {
		var out any
		var sentence string
		err := c.Call(cmd.Context(), func(ctx context.Context, server *cli.Connection) (err error) {
			out, sentence, err = call(ctx, server.Cluster, args)
			return err
		})
		if err != nil {
			return err
		}
		return c.Print(out, func(w io.Writer) { fmt.Fprintln(w, sentence) })
	})
	return &cmd
}
