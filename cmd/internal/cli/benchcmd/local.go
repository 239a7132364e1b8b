package benchcmd

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/consentd/consentd/bench"
	"github.com/consentd/consentd/bench/report"
	"github.com/consentd/consentd/cluster"
	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/internal/lib/localserver"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

const (
	maxLocalProcesses  = 9
	scenarioLeaderKill = "leader-kill"
)

// localConfig configures the processes that bench starts without --addr.
type localConfig struct {
	replicas    int
	sidecars    int
	processors  int
	maxInFlight int
	profiles    bool
}

// localCluster manages the processes that bench has started, and their files.
type localCluster struct {
	cli                *cli.Context
	config             localConfig
	dir, program       string
	replicas, sidecars []*localserver.Process
}

// startLocalCluster starts the replicas and sidecars that the scenario needs.
func startLocalCluster(
	ctx context.Context, c *cli.Context, b *benchConfig,
) (_ *localCluster, err error) {
	config := b.local
	config.profiles = b.Profiles != ""
	if config.replicas == 0 {
		config.replicas = 1
		if b.Scenario == scenarioLeaderKill || b.Scenario == bench.ScenarioFleet {
			config.replicas = 3
		}
	}
	if err := config.validate(b.Scenario); err != nil {
		return nil, err
	}

	self, err := os.Executable()
	if err != nil {
		return nil, err
	}
	dir, err := os.MkdirTemp("", "consentd-bench-")
	if err != nil {
		return nil, err
	}
	local := &localCluster{cli: c, config: config, dir: dir, program: self}
	defer func() {
		if err != nil {
			local.stop()
		}
	}()

	if err := local.addProcesses(); err != nil {
		return nil, err
	}
	if err := startProcesses(ctx, local.replicas); err != nil {
		return nil, err
	}
	if err := startProcesses(ctx, local.sidecars); err != nil {
		return nil, err
	}
	return local, nil
}

// validate checks that the configured values are in range and sufficient for the scenario.
func (o localConfig) validate(scenario string) error {
	switch {
	case scenario == scenarioLeaderKill && o.replicas < 3:
		return cli.UsageErrorf("invalid --replicas %d: leader-kill requires at least 3", o.replicas)
	case o.replicas < 1 || o.replicas > maxLocalProcesses:
		return cli.UsageErrorf("invalid --replicas %d: must be between 1 and %d",
			o.replicas, maxLocalProcesses)
	case o.sidecars < 0 || o.sidecars > maxLocalProcesses:
		return cli.UsageErrorf("invalid --sidecars %d: must be between 0 and %d",
			o.sidecars, maxLocalProcesses)
	case o.processors < 0:
		return cli.UsageErrorf("invalid --server-processors %d: must be positive", o.processors)
	case o.maxInFlight < 0:
		return cli.UsageErrorf("invalid --server-max-in-flight %d: must be positive", o.maxInFlight)
	}
	return nil
}

// addProcesses creates the pseudonym key, and the command line of each replica and sidecar.
func (o *localCluster) addProcesses() error {
	key := filepath.Join(o.dir, "key")
	if err := cluster.NewKeyFile(key); err != nil {
		return err
	}

	count := o.config.replicas
	addresses, err := freeAddresses(2 * count)
	if err != nil {
		return err
	}
	api, peers := addresses[:count], addresses[count:]

	var upstream []string
	for i := range count {
		name := fmt.Sprintf("n%d", i+1)
		replica := o.newProcess(name, "serve", "--data-dir", filepath.Join(o.dir, name),
			"--node-id", name, "--pseudonym-key-file", key)
		if count > 1 {
			replica.Args = append(replica.Args, "--listen", api[i], "--raft-listen", peers[i],
				"--join", strings.Join(api, ","), "--bootstrap-expect", strconv.Itoa(count))
		}
		o.replicas = append(o.replicas, replica)
		upstream = append(upstream, o.socket(name))
	}

	for i := range o.config.sidecars {
		name := fmt.Sprintf("s%d", i+1)
		sidecar := o.newProcess(name, "sidecar", "--upstream", strings.Join(upstream, ","))
		o.sidecars = append(o.sidecars, sidecar)
	}
	return nil
}

// startProcesses starts all processes before it waits for any, because a replica isn't ready
// without the other replicas.
func startProcesses(ctx context.Context, group []*localserver.Process) error {
	for _, process := range group {
		if err := process.Start(); err != nil {
			return err
		}
	}

	for _, process := range group {
		if err := process.WaitReady(ctx); err != nil {
			return err
		}
	}
	return nil
}

func (o *localCluster) socket(name string) string {
	return "unix://" + filepath.Join(o.dir, name+".sock")
}

// newProcess returns a process configured to listen on its own Unix socket.
func (o *localCluster) newProcess(name string, args ...string) *localserver.Process {
	args = append(args, "--listen", o.socket(name), "--ops-listen", "127.0.0.1:0")
	if o.config.profiles {
		args = append(args, "--pprof")
	}
	if o.config.maxInFlight > 0 {
		args = append(args, "--max-in-flight", strconv.Itoa(o.config.maxInFlight))
	}
	p := localserver.NewConsentd(o.dir, name, o.program, args...)
	if o.config.processors > 0 {
		p.Env = []string{"GOMAXPROCS=" + strconv.Itoa(o.config.processors)}
	}
	return p
}

// freeAddresses returns n unused TCP addresses.
func freeAddresses(n int) (all []string, err error) {
	for range n {
		listener, err := net.Listen("tcp", "127.0.0.1:0") //nolint:noctx // doesn't block
		if err != nil {
			return nil, err
		}
		//nolint:errcheck,gocritic // keep all listeners open, so that the ports are distinct
		defer listener.Close()
		all = append(all, listener.Addr().String())
	}
	return all, nil
}

// stop stops all processes, sidecars before replicas, and removes their files.
func (o *localCluster) stop() {
	localserver.StopAll(o.sidecars...)
	localserver.StopAll(o.replicas...)
	if err := os.RemoveAll(o.dir); err != nil {
		o.cli.Messagef("failed to remove %s: %v", o.dir, err)
	}
}

// String describes the cluster for reports. It omits socket paths, which differ between runs.
func (o *localCluster) String() string {
	count := func(n int, one, several string) string {
		if n == 1 {
			return one
		}
		return fmt.Sprintf("%d %s", n, several)
	}
	text := count(len(o.replicas), "a replica", "replicas")
	if len(o.sidecars) > 0 {
		text = count(len(o.sidecars), "a sidecar", "sidecars") + " beside " + text
	}
	text += " of its own"
	if o.config.processors > 0 {
		text += fmt.Sprintf(", GOMAXPROCS %d", o.config.processors)
	}
	if o.config.maxInFlight > 0 {
		text += fmt.Sprintf(", --max-in-flight %d", o.config.maxInFlight)
	}
	return text
}

// KillLeader kills the leader, and returns its name and total CPU time.
func (o *localCluster) KillLeader() (string, time.Duration, error) {
	c := *o.cli
	c.Addr, c.Credentials = o.socket(o.replicas[0].Name), cli.ClientCredentials{}
	status, err := cli.AskCluster(context.Background(), &c,
		consentv1.ClusterServiceClient.GetClusterStatus, &consentv1.GetClusterStatusRequest{})
	if err != nil {
		return "", 0, err
	}
	leader := o.replica(status.GetLeader())
	if leader == nil {
		return "", 0, errors.New("the cluster has no leader")
	}
	return leader.Name, leader.Kill(), nil
}

// Restart starts a killed replica again.
func (o *localCluster) Restart(name string) error {
	p := o.replica(name)
	// Keep the same ops address, which the load generator still uses.
	p.Args = append(p.Args, "--ops-listen", p.OpsListen)
	if err := p.Start(); err != nil {
		return err
	}
	return p.WaitReady(context.Background())
}

func (o *localCluster) replica(name string) *localserver.Process {
	for _, p := range o.replicas {
		if p.Name == name {
			return p
		}
	}
	return nil
}

// newBenchEmptyCommand returns the command that withBaselineServer runs as a subprocess.
func newBenchEmptyCommand(c *cli.Context) *cobra.Command {
	return &cobra.Command{
		Use:    "empty-handler SOCKET",
		Hidden: true,
		Args:   cobra.ExactArgs(1),
		Short:  "Serve an empty gRPC handler as a baseline",
		RunE: c.WrapRun(func(cmd *cobra.Command, args []string) error {
			listener, err := (&net.ListenConfig{}).Listen(cmd.Context(), "unix", args[0])
			if err != nil {
				return err
			}
			defer cli.SetMinHeap(cli.MinHeapGrowth)() // match a replica's GC settings
			return bench.ServeEmpty(cmd.Context(), listener)
		}),
	}
}

// withBaselineServer runs a measurement while a separate process serves the baseline, an empty gRPC
// handler, at o.Empty.
func withBaselineServer(
	ctx context.Context, o bench.Options,
	measure func(context.Context, bench.Options) (*report.Report, error),
) (*report.Report, error) {
	self, err := os.Executable()
	if err != nil {
		return nil, err
	}
	dir, err := os.MkdirTemp("", "consentd-bench-")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(dir) //nolint:errcheck // temporary file
	path := filepath.Join(dir, "empty.sock")
	p := localserver.New(dir, "empty-handler", self, "bench", "empty-handler", path)
	if err := p.Start(); err != nil {
		return nil, err
	}
	defer p.Stop()
	if err := p.Wait(context.WithoutCancel(ctx), func() bool {
		_, err := os.Stat(path)
		return err == nil
	}); err != nil {
		return nil, err
	}
	o.Empty = "unix://" + path
	return measure(ctx, o)
}
