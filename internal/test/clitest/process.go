package clitest

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/consentd/consentd/internal/test/released"
	"github.com/consentd/consentd/internal/test/testexec"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/internal/test/testnet"
	"github.com/consentd/consentd/internal/test/testrace"
	"github.com/consentd/consentd/internal/test/testwait"
)

// runAsConsentd is the environment variable that makes this test binary run as consentd.
const runAsConsentd = "RUN_AS_CONSENTD"

// Program returns the path to a consentd binary, building it on first use.
type Program func() (path string, err error)

// The binaries under test.
var (
	// Checked runs the test binary itself as consentd, so go test -race also checks it for races.
	Checked Program = os.Executable
	// Plain is built without the race detector, for tests of output and data rather than
	// concurrency.
	Plain Program = sync.OnceValues(buildPlain)
	// LastRelease is the last release, built without the race detector.
	LastRelease Program = sync.OnceValues(buildLastRelease)
)

func buildLastRelease() (string, error) {
	if !testlong.Full() {
		return "", fmt.Errorf("%w, and with LONG=1", released.ErrNoHistory)
	}
	return released.Build(context.Background(), Dir)
}

// buildPlain uses the flags of released.Build, so that both share Go's build cache.
func buildPlain() (string, error) {
	if !testrace.Enabled() {
		return Checked()
	}
	path := filepath.Join(Dir, "consentd")
	out, err := exec.Command(
		"go", "build", "-trimpath", "-buildvcs=false", "-ldflags=-w", "-o", path,
		"github.com/consentd/consentd/cmd/consentd",
	).CombinedOutput()
	if err != nil {
		err = fmt.Errorf("%w: %s", err, out)
	}
	return path, err
}

// Command returns an exec.Cmd for the binary. It skips the test if the last release can't be built
// because the Git history is missing.
func (p Program) Command(t *testing.T, args ...string) *exec.Cmd {
	t.Helper()
	path, err := p()
	if errors.Is(err, released.ErrNoHistory) {
		t.Skip(err)
	}
	if err != nil {
		t.Fatal(err)
	}

	// RUN_AS_SIDECAR substitutes the consentd-sidecar binary for the sidecar command.
	if small := os.Getenv("RUN_AS_SIDECAR"); small != "" && slices.Index(args, "sidecar") == 0 {
		path = small
		args = args[1:]
	}

	cmd := testexec.Command(path, args...)
	cmd.Env = append(os.Environ(), runAsConsentd+"=1", "GOCOVERDIR="+Dir)
	return cmd
}

// Run runs one command.
func (p Program) Run(t *testing.T, env []string, args ...string) Result {
	t.Helper()
	var stdout, stderr bytes.Buffer
	cmd := p.Command(t, args...)
	cmd.Env = append(cmd.Env, env...)
	cmd.Stdout, cmd.Stderr = &stdout, &stderr
	err := cmd.Run()
	if _, hasExited := errors.AsType[*exec.ExitError](err); err != nil && !hasExited {
		t.Fatal(err)
	}
	return Result{
		Code:   cmd.ProcessState.ExitCode(),
		Stdout: stdout.String(),
		Stderr: stderr.String(),
	}
}

// ServerProcess is a running replica or sidecar.
type ServerProcess struct {
	Cmd   *exec.Cmd
	Log   *LogFollower
	Addr  string
	Addrs []string // all addresses, starting with addr
	Ops   string
}

// Start launches a replica or sidecar without waiting for readiness. addr is one of its listen
// addresses.
func (p Program) Start(t *testing.T, addr string, args ...string) *ServerProcess {
	t.Helper()
	s := &ServerProcess{Addr: addr, Cmd: p.Command(t, withTimers(args)...)}
	logs, err := s.Cmd.StderrPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := s.Cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { s.Kill(t) })
	s.Log = followLog(logs)
	return s
}

// StartReplica starts a single replica without waiting.
func (p Program) StartReplica(t *testing.T, addr, dataDir string, more ...string) *ServerProcess {
	t.Helper()
	args := []string{"serve", "--listen", addr, "--ops-listen", "127.0.0.1:0"}
	return p.Start(t, addr, append(args, shopFlags(dataDir, more...)...)...)
}

// Replica starts a single replica, and waits until it is ready.
func (p Program) Replica(t *testing.T, dataDir string, more ...string) *ServerProcess {
	t.Helper()
	return p.ReplicaAt(t, "unix://"+filepath.Join(ShortDir(t), "s.sock"), dataDir, more...)
}

// ReplicaAt is like Replica, but listens on addr.
func (p Program) ReplicaAt(t *testing.T, addr, dataDir string, more ...string) *ServerProcess {
	t.Helper()
	s := p.StartReplica(t, addr, dataDir, more...)
	s.WaitReady(t)
	return s
}

// StartSidecar starts a sidecar without waiting.
func (p Program) StartSidecar(t *testing.T, upstream string, more ...string) *ServerProcess {
	t.Helper()
	addr := "unix://" + filepath.Join(ShortDir(t), "c.sock")
	return p.Start(t, addr, append([]string{
		"sidecar", "--upstream", upstream, "--listen", addr, "--ops-listen", "127.0.0.1:0",
		"--cache-size", "16MiB",
	}, more...)...)
}

// Sidecar starts a sidecar and waits until it is ready.
func (p Program) Sidecar(t *testing.T, upstream string, more ...string) *ServerProcess {
	t.Helper()
	s := p.StartSidecar(t, upstream, more...)
	s.WaitReady(t)
	return s
}

// WaitReady waits until the server is ready. If a new cluster has ignored its --policy file because
// the key existed, WaitReady applies that file, as an operator would.
func (p *ServerProcess) WaitReady(t *testing.T) {
	t.Helper()
	p.WaitListening(t)
	p.Log.ApplyIgnoredPolicy(t, p.Addr)
}

// ApplyIgnoredPolicy applies the --policy file that a ready replica has ignored, if any, unless the
// tenant has got a policy since.
func (f *LogFollower) ApplyIgnoredPolicy(t *testing.T, addr string) {
	t.Helper()
	for _, line := range f.Text.Lines("ignored --policy") {
		ignored := Decode[struct{ File, Tenant string }](t, line)
		got := Ask(t, addr, "policy", "apply", ignored.File, "--tenant", ignored.Tenant,
			"--etag", "none")
		if got.Code != 0 && !strings.Contains(got.Stderr, "ETAG_MISMATCH") {
			t.Fatalf("policy apply %s = %+v, want success", ignored.File, got)
		}
	}
}

// WaitListening waits for the log line with the addresses.
func (p *ServerProcess) WaitListening(t *testing.T) {
	t.Helper()
	ready := p.Log.WaitReady(t)
	p.Addrs = ready.Listen
	p.Ops = ready.OpsListen
}

// Kill kills the process to simulate a crash.
func (p *ServerProcess) Kill(t *testing.T) {
	t.Helper()
	if p.Cmd.ProcessState != nil { // Wait has returned
		return
	}
	if err := p.Cmd.Process.Kill(); err != nil {
		t.Error(err)
	}
	p.Wait(t)
}

// Wait returns the exit code, which is -1 after a signal.
func (p *ServerProcess) Wait(t *testing.T) int {
	t.Helper()
	<-p.Log.Done // the log must be read completely before Wait closes it
	var exit *exec.ExitError
	if err := p.Cmd.Wait(); err != nil && !errors.As(err, &exit) {
		t.Fatal(err)
	}
	if strings.Contains(p.Log.Text.String(), "DATA RACE") {
		t.Errorf("data race in the server process; log:\n%s", p.Log.Text.String())
	}
	return p.Cmd.ProcessState.ExitCode()
}

// Signal sends a signal to the process.
func (p *ServerProcess) Signal(t *testing.T, s os.Signal) {
	t.Helper()
	if err := p.Cmd.Process.Signal(s); err != nil {
		t.Fatal(err)
	}
}

// Stop shuts the process down gracefully.
func (p *ServerProcess) Stop(t *testing.T) {
	t.Helper()
	p.Signal(t, syscall.SIGTERM)
	if code := p.Wait(t); code != 0 {
		t.Fatalf("exit code after SIGTERM = %d, want 0; log:\n%s", code, p.Log.Text.String())
	}
}

// Get fetches a path from the ops listener.
func (p *ServerProcess) Get(t *testing.T, path string) (status int, body string) {
	t.Helper()
	reply, err := http.Get("http://" + p.Ops + path)
	if err != nil {
		t.Fatal(err)
	}
	defer reply.Body.Close()
	text, err := io.ReadAll(reply.Body)
	if err != nil {
		t.Fatal(err)
	}
	return reply.StatusCode, string(text)
}

// WaitStatus polls path on the ops listener until it returns the given HTTP status, and returns the
// body.
func (p *ServerProcess) WaitStatus(t *testing.T, path string, want int) (body string) {
	t.Helper()
	testwait.For(t, fmt.Sprintf("%s to return status %d", path, want), func() bool {
		var status int
		status, body = p.Get(t, path)
		return status == want
	})
	return body
}

// WaitMetric waits until the metrics contain a line.
func (p *ServerProcess) WaitMetric(t *testing.T, line string) {
	t.Helper()
	testwait.For(t, "the metric "+line, func() bool {
		_, metrics := p.Get(t, "/metrics")
		return strings.Contains(metrics, line+"\n")
	})
}

// NewKey creates a pseudonym key with 'keys new'.
func NewKey(t *testing.T, dir string) (path string) {
	t.Helper()
	path = filepath.Join(dir, "pseudonym.key")
	if got := Run(t, "keys", "new", path); got.Code != 0 {
		t.Fatalf("keys new = %+v, want exit code 0", got)
	}
	return path
}

// Member is a member of a cluster. It can be restarted with the same flags.
type Member struct {
	*ServerProcess
	Program        Program
	ID, Addr, Data string
	Flags          []string
}

// Cluster is a set of local replica processes. They connect to each other over TCP, and serve
// clients on Unix sockets.
type Cluster struct {
	program  Program // binary for new members
	Dir, Key string
	Members  []*Member
}

// Cluster starts a cluster of the given size, passing flags to every replica.
func (p Program) Cluster(t *testing.T, size int, flags ...string) *Cluster {
	t.Helper()
	c := p.NewCluster(t)
	for range size {
		c.Add(t, append([]string{"--bootstrap-expect", fmt.Sprint(size)}, flags...)...)
	}
	join := strings.Join(c.Addrs(), ",")
	for _, m := range c.Members {
		m.Flags = append(m.Flags, "--join", join)
		m.Launch(t)
	}
	for _, m := range c.Members {
		m.WaitReady(t)
	}
	return c
}

// NewCluster returns a cluster without members.
func (p Program) NewCluster(t *testing.T) *Cluster {
	t.Helper()
	dir := ShortDir(t)
	return &Cluster{program: p, Dir: dir, Key: NewKey(t, dir)}
}

// RecordedCluster prepares replicas on the data directories data/n1, data/n2 and so on, without
// starting them. The replicas get new addresses, and keep their stored policies.
func (p Program) RecordedCluster(t *testing.T, data, key string, size int) *Cluster {
	t.Helper()
	c := &Cluster{program: p, Dir: ShortDir(t), Key: key}
	for range size {
		c.Add(t)
	}

	for _, m := range c.Members {
		m.Data = filepath.Join(data, m.ID)
		m.Flags = []string{"--node-id", m.ID, "--pseudonym-key-file", key}
		if size > 1 {
			m.Flags = append(m.Flags, "--raft-listen", testnet.FreeAddress(t),
				"--bootstrap-expect", fmt.Sprint(size), "--join", strings.Join(c.Addrs(), ","))
		}
	}
	return c
}

// Add prepares a replica without starting it.
func (c *Cluster) Add(t *testing.T, flags ...string) *Member {
	t.Helper()
	id := fmt.Sprintf("n%d", len(c.Members)+1)
	m := &Member{
		Program: c.program,
		ID:      id,
		Addr:    "unix://" + filepath.Join(c.Dir, id+".sock"),
		Data:    filepath.Join(c.Dir, id),
		Flags: append([]string{
			"--node-id", id, "--raft-listen", testnet.FreeAddress(t), "--pseudonym-key-file", c.Key,
			"--policy", ShopPolicy,
		}, flags...),
	}
	c.Members = append(c.Members, m)
	return m
}

// Launch starts the process without waiting.
func (m *Member) Launch(t *testing.T) {
	t.Helper()
	args := []string{
		"serve", "--data-dir", m.Data, "--listen", m.Addr, "--ops-listen", "127.0.0.1:0",
	}
	m.ServerProcess = m.Program.Start(t, m.Addr, append(args, m.Flags...)...)
}

// Start starts the process and waits until it is ready.
func (m *Member) Start(t *testing.T) {
	t.Helper()
	m.Launch(t)
	m.WaitReady(t)
}

// Addrs returns the addresses for clients.
func (c *Cluster) Addrs() []string {
	var addrs []string
	for _, m := range c.Members {
		addrs = append(addrs, m.Addr)
	}
	return addrs
}

// ClusterState is the part of the output of cluster status that several packages test.
type ClusterState struct {
	ClusterID         string `json:"cluster_id"`
	Leader            string
	Term              uint64
	FailuresTolerated uint32  `json:"failures_tolerated"`
	MaxStaleness      *string `json:"max_staleness"`
	Members           []MemberState
}

// MemberState is the status of one cluster member.
type MemberState struct {
	ID, Role      string
	Healthy       bool
	Applied       *uint64
	LastContactMS *int64 `json:"last_contact_ms"`

	MemoryBytes      *int64 `json:"memory_bytes"`
	MemoryLimitBytes *int64 `json:"memory_limit_bytes"`
}

// WaitStatus polls the cluster status on m until it satisfies the predicate, and returns it.
func (c *Cluster) WaitStatus(
	t *testing.T, m *Member, what string, as func(ClusterState) bool,
) (out ClusterState) {
	t.Helper()
	testwait.For(t, what, func() bool {
		got := Run(t, "cluster", "status", "--addr", m.Addr, "-o", "json")
		if got.Code != 0 {
			return false
		}
		out = Decode[ClusterState](t, got.Stdout)
		return as(out)
	})
	return out
}

// Healthy returns a predicate for a healthy cluster with the given member and voter counts.
func Healthy(members, voters int) func(ClusterState) bool {
	return func(out ClusterState) bool {
		voting := 0
		for _, m := range out.Members {
			if !m.Healthy {
				return false
			}
			if m.Role != "LEARNER" {
				voting++
			}
		}
		return out.Leader != "" && len(out.Members) == members && voting == voters
	}
}

// Member returns a member by its id.
func (c *Cluster) Member(t *testing.T, id string) *Member {
	t.Helper()
	i := slices.IndexFunc(c.Members, func(m *Member) bool { return m.ID == id })
	if i < 0 {
		t.Fatalf("Member(%q): no such cluster member", id)
	}
	return c.Members[i]
}

// Except returns all members but one.
func (c *Cluster) Except(id string) []*Member {
	return slices.DeleteFunc(slices.Clone(c.Members), func(m *Member) bool {
		return m.ID == id
	})
}
