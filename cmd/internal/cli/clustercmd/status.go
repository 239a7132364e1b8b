package clustercmd

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"github.com/consentd/consentd/cluster/repair"
	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/internal/api/serveraddr"
	"github.com/consentd/consentd/internal/rules/version"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

func newClusterStatusCommand(c *cli.Context) *cobra.Command {
	var waits bool
	var wait time.Duration
	cmd := &cobra.Command{
		Use:   "status",
		Short: "Show replicas and their health",
		Long: `Show the cluster's replicas and their health, as seen by the replica at --addr. A
replica that this one can't reach is shown as unhealthy, with no last contact.

If you pass several comma-separated replicas to --addr, the output also lists those that don't
respond or that have a different view of the cluster.

By default, the exit code is 0 regardless of the replicas' health. With --wait-healthy, which is
useful between the steps of a rolling upgrade, the command exits with 0 once there is a leader, all
replicas are healthy, and every new replica votes, unless it is meant to stay a learner. It exits
with 1 after --wait-timeout or, if that isn't set, after a minute in which no replica has made
progress starting up or catching up.`,
		Example: `  consentd cluster status
  consentd cluster status --addr 10.0.0.1:7433,10.0.0.2:7433,10.0.0.3:7433
  consentd cluster status --wait-healthy --wait-timeout 2m && echo "the next replica may be restarted"
  consentd cluster status -o json | jq .failures_tolerated`,
		Args: cli.NoArguments,
		RunE: c.WrapRun(func(cmd *cobra.Command, _ []string) error {
			switch {
			case !waits && cmd.Flags().Changed("wait-timeout"):
				return cli.UsageErrorf("--wait-timeout requires --wait-healthy")
			case !waits:
				return showStatus(cmd.Context(), c)
			case wait == 0 && !cmd.Flags().Changed("wait-timeout"):
				return waitHealthy(cmd.Context(), c, waitLimit{time: maxStall, isRenewed: true})
			case wait <= 0:
				return cli.UsageErrorf("invalid --wait-timeout %s: must be positive", wait)
			}
			return waitHealthy(cmd.Context(), c, waitLimit{time: wait})
		}),
	}
	cmd.Flags().BoolVar(&waits, "wait-healthy", false,
		"wait until all replicas are healthy, and exit with 1 on timeout")
	cmd.Flags().DurationVar(&wait, "wait-timeout", 0,
		"timeout for --wait-healthy (default: 1m without progress on any replica)")
	return cmd
}

type clusterOutput struct {
	ClusterID         string         `json:"cluster_id"`
	Leader            string         `json:"leader"` // empty while there is none
	Term              uint64         `json:"term"`
	Members           []memberOutput `json:"members"`
	FailuresTolerated uint32         `json:"failures_tolerated"`
	NodeID            string         `json:"node_id"` // the responding replica
	MaxStaleness      *string        `json:"max_staleness"`
	EverywhereWithin  *string        `json:"everywhere_within"`
	LeadsSince        *string        `json:"leads_since"`     // null if the leader didn't answer
	LastBackup        *string        `json:"last_backup"`     // null if there is none
	RestorePercent    *uint32        `json:"restore_percent"` // null if no restore is running
	Warnings          []string       `json:"warnings"`
	UpgradeHolders    []string       `json:"upgrade_holders"` // the members with --hold-upgrade
	UpgradeHeld       bool           `json:"upgrade_held"`    // an upgrade isn't finalized yet
	// The next three fields are local to the responding replica. Loads cover the last minute.
	ExpiringCallers []expiringOutput `json:"expiring_callers"`
	CallerLoads     []loadOutput     `json:"caller_loads"`
	CheckP99MS      *float64         `json:"check_p99_ms"` // null if there were no checks
	// Views has one entry per address, if --addr lists several.
	Views []viewOutput `json:"views,omitempty"`

	differences []string // messages about replicas with a different view
}

type expiringOutput struct {
	Name    string `json:"name"`
	Expires string `json:"expires"`
}

type loadOutput struct {
	Name              string  `json:"name"`
	RequestsPerSecond float64 `json:"requests_per_second"`
}

type memberOutput struct {
	ID      string  `json:"id"`
	Address string  `json:"address"`
	Role    string  `json:"role"`
	Applied *uint64 `json:"applied"` // null if the member didn't answer
	// Position of the member's last log entry. Null if the member or the server doesn't report it.
	LastTerm  *uint64 `json:"last_term"`
	LastIndex *uint64 `json:"last_index"`
	// Replication lag in log entries. Null if the member or the leader didn't answer.
	TrailsLeaderBy *uint64 `json:"trails_leader_by"`
	// Time since the member last heard from a leader. Null if it didn't answer or never had a
	// leader.
	LastContactMS *int64   `json:"last_contact_ms"`
	Version       string   `json:"version"`
	Healthy       bool     `json:"healthy"`
	Because       string   `json:"unhealthy_because"`
	Listen        []string `json:"listen"`
	// Expiry times of the API and peer certificates. Null without TLS.
	CertificateExpires     *string `json:"certificate_expires"`
	PeerCertificateExpires *string `json:"peer_certificate_expires"`
	// Memory usage and limit of the member's process. Null if unknown.
	MemoryBytes      *int64 `json:"memory_bytes"`
	MemoryLimitBytes *int64 `json:"memory_limit_bytes"`
	// Stopped explains why the member shut itself down. Null if it is running or gave no notice.
	Stopped *stopOutput `json:"stopped"`

	diskIOBytes     uint64 // bytes read and written since startup; 0 if unknown
	awaitsPromotion bool
}

type stopOutput struct {
	Time        string   `json:"time"`
	Error       string   `json:"error"`
	Commands    []string `json:"commands"` // recovery commands to run on the member's host
	HasLastCopy bool     `json:"has_last_copy"`
	// Time from which the cluster may lack this member's writes. Null if unknown, or if HasLastCopy
	// is false.
	MissingSince *string `json:"writes_missing_since"`
}

func (s *stopOutput) text(w io.Writer, id string, hasLeader bool) {
	fmt.Fprintf(w, "%s stopped at %s: %s\n", id, s.Time, s.Error)
	if s.HasLastCopy {
		since := ""
		if s.MissingSince != nil {
			since = " since " + *s.MissingSince
		}
		fmt.Fprintf(w, "%s may have the last copy of acknowledged writes%s, including "+
			"withdrawals\n", id, since)
	}
	if len(s.Commands) == 0 {
		return
	}
	when := "Then"
	if !hasLeader {
		when = "Once there is a leader,"
	}
	fmt.Fprintf(w, "Stop the service on %s. %s run on that host:\n", id, when)
	for _, command := range s.Commands {
		fmt.Fprintf(w, "    %s\n", command)
	}
	fmt.Fprintf(w, "Then start %s %s\n", id, repair.StartEmpty)
}

func newClusterOutput(reply *consentv1.GetClusterStatusResponse) clusterOutput {
	out := clusterOutput{
		ClusterID:         reply.GetClusterId(),
		Leader:            reply.GetLeader(),
		Term:              reply.GetTerm(),
		Members:           []memberOutput{},
		FailuresTolerated: reply.GetFailuresTolerated(),
		NodeID:            reply.GetNodeId(),
		LeadsSince:        cli.OutputTime(reply.GetLeadsSince()),
		LastBackup:        cli.OutputTime(reply.GetLastBackup()),
		RestorePercent:    reply.RestorePercent,
		Warnings:          append([]string{}, reply.GetWarnings()...),
		ExpiringCallers:   []expiringOutput{},
		MaxStaleness: known(reply.GetMaxStaleness() != nil,
			cli.DurationText(reply.GetMaxStaleness())),
		EverywhereWithin: known(reply.GetEverywhereWithin().AsDuration() > 0,
			cli.DurationText(reply.GetEverywhereWithin())),
		CheckP99MS: known(reply.GetCheckP99() != nil,
			reply.GetCheckP99().AsDuration().Seconds()*1000),
		CallerLoads:    []loadOutput{},
		UpgradeHolders: append([]string{}, reply.GetUpgradeHolders()...),
		UpgradeHeld:    isUpgradeHeld(reply),
	}
	for _, load := range reply.GetCallerLoads() {
		out.CallerLoads = append(out.CallerLoads,
			loadOutput{load.GetName(), load.GetRequestsPerSecond()})
	}
	for _, caller := range reply.GetExpiringCallers() {
		out.ExpiringCallers = append(out.ExpiringCallers,
			expiringOutput{caller.GetName(), cli.TimeText(caller.GetExpires().AsTime())})
	}
	leaderAnswered := slices.ContainsFunc(reply.GetMembers(), func(m *consentv1.Member) bool {
		return m.GetId() == out.Leader && m.GetAnswered()
	})
	for _, m := range reply.GetMembers() {
		hasMemory, stop := m.GetMemoryBytes() > 0 && m.GetMemoryLimitBytes() > 0, m.GetStopped()
		out.Members = append(out.Members, memberOutput{
			ID:             m.GetId(),
			Address:        m.GetAddress(),
			Role:           cli.NameOf(m.GetRole()),
			Applied:        known(m.GetAnswered(), m.GetApplied()),
			LastTerm:       known(m.GetLastIndex() > 0, m.GetLastTerm()),
			LastIndex:      known(m.GetLastIndex() > 0, m.GetLastIndex()),
			TrailsLeaderBy: known(m.GetAnswered() && leaderAnswered, m.GetTrailsLeaderBy()),
			LastContactMS: known(m.GetLastContact() != nil,
				m.GetLastContact().AsDuration().Milliseconds()),
			Version:                m.GetVersion(),
			Healthy:                m.GetHealthy(),
			Because:                m.GetUnhealthyBecause(),
			Listen:                 append([]string{}, m.GetListen()...),
			CertificateExpires:     cli.OutputTime(m.GetCertificateExpires()),
			PeerCertificateExpires: cli.OutputTime(m.GetPeerCertificateExpires()),
			MemoryBytes:            known(hasMemory, m.GetMemoryBytes()),
			MemoryLimitBytes:       known(hasMemory, m.GetMemoryLimitBytes()),
			Stopped: known(stop != nil, stopOutput{
				Time:         cli.TimeText(stop.GetTime().AsTime()),
				Error:        stop.GetError(),
				Commands:     append([]string{}, stop.GetCommands()...),
				HasLastCopy:  stop.GetHasLastCopy(),
				MissingSince: cli.OutputTime(stop.GetMissingSince()),
			}),
			diskIOBytes:     m.GetDiskIoBytes(),
			awaitsPromotion: m.GetAwaitsPromotion(),
		})
	}
	return out
}

// known returns a pointer to value, or nil (null in JSON) if the value is unknown.
func known[T any](isKnown bool, value T) *T {
	if !isKnown {
		return nil
	}
	return &value
}

// table prints the human-readable status.
func (out *clusterOutput) table(w io.Writer) {
	out.memberTable(w)
	out.printSummary(w)

	var notes strings.Builder
	out.printProblems(&notes)
	out.printUpgrade(&notes)
	for _, difference := range out.differences {
		fmt.Fprintln(&notes, difference)
	}
	if notes.Len() > 0 {
		fmt.Fprintf(w, "\n%s", &notes)
	}

	out.loadTable(w)
	out.expiryTable(w)
}

// memberTable prints a row for each member.
func (out *clusterOutput) memberTable(w io.Writer) {
	fmt.Fprintln(w, "ID\tROLE\tHEALTHY\tAPPLIED\tTRAILS BY\tLAST CONTACT\tMEMORY\tVERSION\tADDRESS"+
		"\tLAST TERM\tLAST INDEX")
	for _, m := range out.Members {
		healthy := "no"
		if m.Healthy {
			healthy = "yes"
		}
		contact := "-"
		if m.LastContactMS != nil {
			contact = (time.Duration(*m.LastContactMS) * time.Millisecond).String()
		}
		memory := "-"
		if m.MemoryBytes != nil {
			memory = cli.BytesText(*m.MemoryBytes) + " of " + cli.BytesText(*m.MemoryLimitBytes)
		}

		fmt.Fprintf(w, "%s\t%s\t%s\t%s\t%s\t%s\t%s\t%s\t%s\t%s\t%s\n", m.ID, m.Role, healthy,
			cli.ValueOrDash(m.Applied), cli.ValueOrDash(m.TrailsLeaderBy), contact, memory,
			cli.OrDash(m.Version), m.Address, cli.ValueOrDash(m.LastTerm),
			cli.ValueOrDash(m.LastIndex))
	}
}

// printSummary prints the cluster's state as "label: value" lines, omitting unknown values.
func (out *clusterOutput) printSummary(w io.Writer) {
	fmt.Fprintf(w, "\ncluster:\t%s\n", out.ClusterID)
	fmt.Fprintf(w, "leader:\t%s\n", out.leaderText())
	if out.Leader != "" {
		fmt.Fprintf(w, "failures tolerated:\t%d\n", out.FailuresTolerated)
	}
	if out.RestorePercent != nil {
		fmt.Fprintf(w, "restore:\t%d %% (only blocking events are accepted)\n", *out.RestorePercent)
	}

	// Name the responding replica, because its staleness bound may be lower than the cluster's.
	if out.MaxStaleness != nil {
		fmt.Fprintf(w, "staleness bound:\t%s on %s\n", *out.MaxStaleness, out.NodeID)
	}
	if out.EverywhereWithin != nil && *out.EverywhereWithin != *out.MaxStaleness {
		fmt.Fprintf(w, "previous bound:\t%s (checks may be this stale until the new bound takes "+
			"effect)\n", *out.EverywhereWithin)
	}

	if out.LastBackup != nil {
		fmt.Fprintf(w, "last backup:\t%s\n", *out.LastBackup)
	}
	if out.CheckP99MS != nil {
		fmt.Fprintf(w, "check p99 (1m):\t%vms on %s\n", *out.CheckP99MS, out.NodeID)
	}
}

func (out *clusterOutput) leaderText() string {
	switch {
	case out.Leader == "":
		return "none (writes are unavailable)"
	case out.LeadsSince == nil:
		return fmt.Sprintf("%s (term %d)", out.Leader, out.Term)
	default:
		return fmt.Sprintf("%s (term %d, since %s)", out.Leader, out.Term, *out.LeadsSince)
	}
}

// printProblems prints warnings and the reasons for unhealthy members. Stopped members come last,
// because their recovery commands may require a leader.
func (out *clusterOutput) printProblems(w io.Writer) {
	for _, m := range out.Members {
		if m.Stopped == nil && m.Because != "" {
			fmt.Fprintf(w, "%s %s\n", m.ID, m.Because)
		}
	}

	for _, warning := range out.Warnings {
		fmt.Fprintln(w, warning)
	}

	for _, m := range out.Members {
		if m.Stopped != nil {
			m.Stopped.text(w, m.ID, out.Leader != "")
		}
	}
}

// isUpgradeHeld reports whether an upgrade is held. A replica that isn't upgraded yet knows no
// newer rules, so it sees only the versions of the others.
func isUpgradeHeld(status *consentv1.GetClusterStatusResponse) bool {
	versions := map[string]bool{}
	for _, m := range status.GetMembers() {
		if m.GetVersion() != "" {
			versions[m.GetVersion()] = true
		}
	}

	hasOlderRules := version.Rules(status.GetRules()) < version.NewestRules
	isUnderway := hasOlderRules && len(versions) > 1 && len(status.GetUpgradeHolders()) > 0
	return status.GetUpgradeHeld() || isUnderway
}

// printUpgrade prints the state of --hold-upgrade, if any member sets it.
func (out *clusterOutput) printUpgrade(w io.Writer) {
	switch holders := strings.Join(out.UpgradeHolders, ", "); {
	case out.UpgradeHeld:
		fmt.Fprintf(w, "upgrade: held by %s (rollback is still possible). To complete the "+
			"upgrade, run 'consentd cluster finalize-upgrade'\n", holders)
	case holders != "":
		fmt.Fprintf(w, "upgrade: finalized. --hold-upgrade is still set on %s, and applies to "+
			"the next upgrade\n", holders)
	}
}

// loadTable prints the requests per second of each caller.
func (out *clusterOutput) loadTable(w io.Writer) {
	if len(out.CallerLoads) > 0 {
		fmt.Fprintf(w, "\nREQUESTS/S\tCALLER OF %s\n", out.NodeID)
	}
	for _, load := range out.CallerLoads {
		fmt.Fprintf(w, "%.1f\t%s\n", load.RequestsPerSecond, load.Name)
	}
}

// expiryTable prints the expiry times of certificates and callers, earliest first.
func (out *clusterOutput) expiryTable(w io.Writer) {
	rows := slices.Clone(out.ExpiringCallers)
	for i := range rows {
		rows[i].Name = "caller " + rows[i].Name
	}

	for _, m := range out.Members {
		own, peer := m.CertificateExpires, m.PeerCertificateExpires
		if expireTogether := own != nil && peer != nil && *own == *peer; expireTogether {
			rows = append(rows, expiringOutput{"certificate of " + m.ID, *own})
			continue
		}
		if own != nil {
			rows = append(rows, expiringOutput{"certificate of " + m.ID + " for callers", *own})
		}
		if peer != nil {
			rows = append(rows, expiringOutput{"certificate of " + m.ID + " for replicas", *peer})
		}
	}
	if len(rows) == 0 {
		return
	}

	slices.SortStableFunc(rows, func(a, b expiringOutput) int {
		return cmp.Compare(a.Expires, b.Expires)
	})
	fmt.Fprintln(w, "\nEXPIRES\tWHAT")
	for _, row := range rows {
		fmt.Fprintf(w, "%s\t%s\n", row.Expires, row.Name)
	}
}

// viewOutput is one replica's view of the cluster.
type viewOutput struct {
	Addr      string `json:"addr"`
	NodeID    string `json:"node_id"`
	ClusterID string `json:"cluster_id"`
	Leader    string `json:"leader"`
	Term      uint64 `json:"term"`
	Error     string `json:"error"` // set if the request failed

	reply *consentv1.GetClusterStatusResponse
	err   error
}

// difference describes how v differs from another view, or returns v's error. It returns "" if the
// views agree.
func (v *viewOutput) difference(from *viewOutput) string {
	switch {
	case v.err != nil:
		return v.Error
	case v.ClusterID != from.ClusterID:
		return fmt.Sprintf("%s at %s belongs to another cluster, %s", v.NodeID, v.Addr, v.ClusterID)
	case v.Leader == from.Leader && v.Term == from.Term:
		return ""
	case v.Leader == "":
		return fmt.Sprintf("%s at %s has no leader (term %d): it may be partitioned from the "+
			"others", v.NodeID, v.Addr, v.Term)
	default:
		return fmt.Sprintf(
			"%s at %s reports leader %s (term %d)", v.NodeID, v.Addr, v.Leader, v.Term,
		)
	}
}

// problems returns the reasons why the cluster is unhealthy, if any.
func (out *clusterOutput) problems() (problems []string) {
	if out.Leader == "" {
		problems = append(problems, "no leader")
	}

	// A new replica hears from the leader before it has received the list of members.
	isSelf := func(m memberOutput) bool { return m.ID == out.NodeID }
	if out.Leader != "" && !slices.ContainsFunc(out.Members, isSelf) {
		problems = append(problems, out.NodeID+" isn't a member yet")
	}

	for _, m := range out.Members {
		switch {
		case !m.Healthy:
			problems = append(problems, m.ID+" "+cmp.Or(m.Because, "isn't healthy"))
		case m.awaitsPromotion:
			problems = append(problems, m.ID+" is a learner, and hasn't been promoted yet")
		}
	}
	return append(problems, out.differences...)
}

func showStatus(ctx context.Context, c *cli.Context) error {
	servers, err := c.Servers()
	if err != nil {
		return err
	}

	out, err := readClusterStatus(ctx, c, servers)
	if err != nil {
		return err
	}
	return c.Print(out, out.table)
}

// readClusterStatus queries all servers concurrently. It returns the view with a leader in the
// highest term, which is the majority side of a partition, and lists how the other views differ. It
// fails if no server responds.
func readClusterStatus(
	ctx context.Context, c *cli.Context, servers []serveraddr.Address,
) (*clusterOutput, error) {
	views := askForViews(ctx, c, servers)
	best, err := bestView(views)
	if err != nil {
		return nil, err
	}

	out := newClusterOutput(best.reply)
	if len(views) > 1 {
		out.Views = views
	}
	for i := range views {
		view := &views[i]
		if text := view.difference(best); text != "" {
			out.differences = append(out.differences, text)
		}

		// Merge the warnings of all replicas, because the selected replica may not reach them all.
		for _, warning := range view.reply.GetWarnings() {
			if view.ClusterID == best.ClusterID && !slices.Contains(out.Warnings, warning) {
				out.Warnings = append(out.Warnings, warning)
			}
		}
	}
	return &out, nil
}

// askForViews queries all servers concurrently, and returns their views in the same order.
func askForViews(ctx context.Context, c *cli.Context, servers []serveraddr.Address) []viewOutput {
	views := make([]viewOutput, len(servers))
	var asked sync.WaitGroup
	for i, server := range servers {
		asked.Go(func() {
			single := *c
			single.Addr = server.String()
			reply, err := cli.AskCluster(ctx, &single,
				consentv1.ClusterServiceClient.GetClusterStatus,
				&consentv1.GetClusterStatusRequest{})

			views[i] = viewOutput{
				Addr:      single.Addr,
				NodeID:    reply.GetNodeId(),
				ClusterID: reply.GetClusterId(),
				Leader:    reply.GetLeader(),
				Term:      reply.GetTerm(),
				reply:     reply,
				err:       err,
			}
			if err != nil {
				text, _ := single.ErrorText(err)
				views[i].Error, _, _ = strings.Cut(text, "\n") // drop the hint lines
			}
		})
	}
	asked.Wait()
	return views
}

// bestView returns the first view that no other view outranks, or an error if no server answered.
func bestView(views []viewOutput) (*viewOutput, error) {
	var best *viewOutput
	problems := ""
	for i := range views {
		switch view := &views[i]; {
		case view.err != nil:
			problems += "\n  " + view.Error
		case best == nil || view.outranks(best):
			best = view
		}
	}

	switch {
	case best != nil:
		return best, nil
	case len(views) == 1:
		return nil, views[0].err
	default:
		return nil, fmt.Errorf("all %d addresses failed:%s", len(views), problems)
	}
}

// outranks reports whether v is more likely than other to be the majority's view. Having a leader
// takes precedence over the term, because a partitioned replica may also have a high term.
func (v *viewOutput) outranks(other *viewOutput) bool {
	if hasLeader := v.Leader != ""; hasLeader != (other.Leader != "") {
		return hasLeader
	}
	return v.Term > other.Term
}
