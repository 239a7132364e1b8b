package chaos

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/consentd/consentd/internal/lib/localserver"
	"github.com/consentd/consentd/internal/test/released"
	"github.com/consentd/consentd/internal/test/testexec"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/internal/test/testnet"
	"github.com/consentd/consentd/internal/test/testrace"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// waitTimeout bounds the wait for a condition. It allows for a machine that is loaded by other
// tests.
const waitTimeout = 60 * time.Second

var buildDir string

func TestMain(m *testing.M) {
	dir, err := os.MkdirTemp("", "consentd-chaos")
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	buildDir = dir
	code := m.Run()
	if err := os.RemoveAll(dir); err != nil {
		fmt.Fprintln(os.Stderr, err)
	}
	os.Exit(code)
}

// binary builds consentd once, with the race detector if the tests run with it.
var binary = sync.OnceValues(func() (string, error) {
	path := filepath.Join(buildDir, "consentd")
	// Omitting debug symbols halves the link time.
	build := exec.Command("go", "build", "-buildvcs=false", "-ldflags=-s -w", "-o", path)
	if testrace.Enabled() {
		build.Args = append(build.Args, "-race")
		build.Env = append(os.Environ(), "CGO_ENABLED=1")
	}
	build.Args = append(build.Args, "github.com/consentd/consentd/cmd/consentd")

	out, err := build.CombinedOutput()
	if err != nil {
		err = fmt.Errorf("go build: %w: %s", err, out)
	}
	return path, err
})

// lastRelease builds the last release once. The Git clone must contain its commit.
var lastRelease = sync.OnceValues(func() (string, error) {
	if !testlong.Full() {
		return "", fmt.Errorf("%w, and with LONG=1", released.ErrNoHistory)
	}
	return released.Build(context.Background(), buildDir)
})

// replica manages one cluster process, which may or may not be running.
type replica struct {
	t           *testing.T
	program     string // binary path; empty for the current version
	id          string
	dir         string
	args        []string
	api         string
	peerAddress string // address for peers, behind the proxy
	proxy       *linkProxy
	conn        *grpc.ClientConn
	records     consentv1.RecordServiceClient
	checks      consentv1.PermissionServiceClient
	policies    consentv1.PolicyServiceClient
	members     consentv1.ClusterServiceClient
	unexpected  *unexpectedErrors

	output *os.File // if set, overrides the log file on the next start
	// logsElsewhere is true if the current process doesn't write to the log file.
	logsElsewhere bool
	process       *localserver.Process // nil before start and after reap
	stopped       bool                 // suspended by SIGSTOP
}

// newReplica prepares a replica that isn't started yet. Its peers can only reach it through a
// proxy.
func newReplica(t *testing.T, links *linkSet, unexpected *unexpectedErrors, id,
	dir string) *replica {
	t.Helper()
	r := newProcess(t, unexpected, id, dir)
	r.peerAddress = testnet.FreeAddress(t)
	r.proxy = newPeerProxy(t, links, r.peerAddress)
	r.args = []string{
		"serve", "--node-id", id, "--data-dir", filepath.Join(r.dir, "data"),
		"--listen", r.api, "--ops-listen", "127.0.0.1:0",
		"--raft-listen", r.peerAddress, "--advertise", r.proxy.Address(),
	}
	return r
}

func newPeerProxy(t *testing.T, links *linkSet, port string) *linkProxy {
	t.Helper()
	proxy, err := startProxy(t.Context(), links, port)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { proxy.Close() })
	return proxy
}

// advertise sets the proxy whose address a stopped replica advertises on its next start.
func (r *replica) advertise(proxy *linkProxy) {
	at := slices.Index(r.args, "--advertise") + 1
	r.proxy, r.args[at] = proxy, proxy.Address()
	proxy.setTarget(r.peerAddress)
}

// newProcess prepares a replica or a sidecar. The caller has to set its arguments.
func newProcess(t *testing.T, unexpected *unexpectedErrors, id, dir string) *replica {
	t.Helper()
	r := &replica{
		t: t, id: id, dir: filepath.Join(dir, id), api: testnet.FreeAddress(t),
		unexpected: unexpected,
	}
	t.Cleanup(r.cleanUp)
	var err error
	retry := grpc.ConnectParams{
		Backoff: backoff.Config{
			BaseDelay: 20 * time.Millisecond, Multiplier: 1.5, MaxDelay: 100 * time.Millisecond,
		},
		MinConnectTimeout: time.Second,
	}
	if r.conn, err = grpc.NewClient(
		r.api, grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithConnectParams(retry),
	); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { r.conn.Close() })
	r.records = consentv1.NewRecordServiceClient(r.conn)
	r.checks = consentv1.NewPermissionServiceClient(r.conn)
	r.policies = consentv1.NewPolicyServiceClient(r.conn)
	r.members = consentv1.NewClusterServiceClient(r.conn)
	if err := os.MkdirAll(r.dir, 0o755); err != nil {
		t.Fatal(err)
	}
	return r
}

// start starts the process, without waiting until it is ready.
func (r *replica) start() {
	r.t.Helper()
	path, err := binary()
	if err != nil {
		r.t.Fatal(err)
	}
	r.process = localserver.NewConsentd(r.dir, r.id, cmp.Or(r.program, path), r.args...)
	// Keep the Raft log short so that a replica needs a snapshot after any downtime.
	r.process.Env = []string{"CONSENTD_RAFT_LOG_RETENTION=1KiB"}
	r.process.Output, r.output, r.logsElsewhere = r.output, nil, r.output != nil
	if err := r.process.Start(); err != nil {
		r.t.Fatal(err)
	}
}

// kill kills the process to simulate a crash.
func (r *replica) kill() {
	if r.process != nil {
		r.process.Kill()
		r.reap()
	}
}

func (r *replica) reap() {
	<-r.process.Ended()
	r.process, r.stopped = nil, false
}

// cleanUp kills the process and reports any data races. If the test failed, it also prints the log
// tail.
func (r *replica) cleanUp() {
	r.kill()
	if strings.Contains(r.log(), "DATA RACE") {
		r.t.Errorf("data race detected in %s:\n%s", r.id, r.logTail())
	}
	if r.t.Failed() && testing.Verbose() {
		r.t.Logf("log tail of %s:\n%s", r.id, r.logTail())
	}
}

// ended reports whether the process has exited on its own.
func (r *replica) ended() bool {
	if r.process == nil {
		return false
	}
	select {
	case <-r.process.Ended():
		return true
	default:
		return false
	}
}

func (r *replica) signal(s syscall.Signal) {
	if r.process != nil {
		r.process.Signal(s)
		r.stopped = s == syscall.SIGSTOP
	}
}

// waitReady waits until the process is ready.
func (r *replica) waitReady() {
	r.t.Helper()
	if err := r.process.WaitReady(r.t.Context()); err != nil {
		r.t.Fatal(err)
	}
}

// log returns the replica's log output across all restarts.
func (r *replica) log() string {
	text, err := os.ReadFile(filepath.Join(r.dir, r.id+".log"))
	if err != nil {
		return err.Error()
	}
	return string(text)
}

// logTail returns the end of the log.
func (r *replica) logTail() string {
	text := r.log()
	return text[max(0, len(text)-4000):]
}

// runBinary runs a consentd command and fails the test on error.
func runBinary(t *testing.T, args ...string) {
	t.Helper()
	path, err := binary()
	if err != nil {
		t.Fatal(err)
	}
	if out, err := testexec.Command(path, args...).CombinedOutput(); err != nil {
		t.Fatalf("consentd %s: %v\n%s", strings.Join(args, " "), err, out)
	}
}

// realCluster is a cluster of real processes.
type realCluster struct {
	t          *testing.T
	dir        string
	links      *linkSet
	unexpected *unexpectedErrors
	replicas   []*replica
	common     []string
	bound      time.Duration
}

const chaosPolicy = "purposes: {newsletter: {channels: {email: {bases: [consent]}}}}\n"

// newProcesses starts voters and learners, and waits until all are ready. The last voters use the
// binaries in older.
func newProcesses(t *testing.T, voters, learners int, older []string) *realCluster {
	t.Helper()
	dir := t.TempDir()
	key, policy := filepath.Join(dir, "key"), filepath.Join(dir, "policy.yaml")
	runBinary(t, "keys", "new", key)
	if err := os.WriteFile(policy, []byte(chaosPolicy), 0o644); err != nil {
		t.Fatal(err)
	}

	p := prepareVoters(t, dir, voters, "--pseudonym-key-file", key)
	for i, program := range older {
		p.replicas[voters-1-i].program = program
	}
	for _, r := range p.replicas {
		r.start()
	}
	p.waitReady()
	runBinary(t, "policy", "apply", policy, "--addr", p.addresses(), "--timeout", "1m")

	for i := range learners {
		p.add(fmt.Sprintf("l%d", i+1), "--learner")
	}
	return p
}

// prepareVoters prepares the voters of a cluster in dir, without starting them. Every replica of
// the cluster gets the flags.
func prepareVoters(t *testing.T, dir string, voters int, flags ...string) *realCluster {
	t.Helper()
	p := &realCluster{
		t: t, dir: dir, links: newLinkSet(), unexpected: &unexpectedErrors{}, bound: time.Second,
	}
	p.common = append([]string{"--max-staleness", p.bound.String()}, flags...)
	for i := range voters {
		id := fmt.Sprintf("n%d", i+1)
		p.replicas = append(p.replicas, newReplica(t, p.links, p.unexpected, id, dir))
	}

	founding := []string{"--bootstrap-expect", fmt.Sprint(voters), "--join", p.addresses()}
	for _, r := range p.replicas {
		r.args = slices.Concat(r.args, p.common, founding)
	}
	return p
}

func (p *realCluster) addresses() string {
	var all []string
	for _, r := range p.replicas {
		all = append(all, r.api)
	}
	return strings.Join(all, ",")
}

// add starts a new replica that joins the cluster, and waits until it is ready.
func (p *realCluster) add(id string, more ...string) *replica {
	p.t.Helper()
	r := newReplica(p.t, p.links, p.unexpected, id, p.dir)
	r.args = append(append(append(r.args, p.common...), "--join", p.addresses()), more...)
	p.replicas = append(p.replicas, r)
	r.start()
	r.waitReady()
	return r
}

func (p *realCluster) waitReady() {
	p.t.Helper()
	for _, r := range p.replicas {
		r.waitReady()
	}
}

func (p *realCluster) running() []*replica {
	var running []*replica
	for _, r := range p.replicas {
		if r.process != nil && !r.stopped {
			running = append(running, r)
		}
	}
	return running
}

// status returns the cluster status from the first replica that reports a leader. A replica takes
// 500 ms to respond if any member is unreachable.
func (p *realCluster) status() *consentv1.GetClusterStatusResponse {
	for _, r := range p.running() {
		ctx, cancel := context.WithTimeout(context.Background(), 1500*time.Millisecond)
		status, err := r.members.GetClusterStatus(ctx, &consentv1.GetClusterStatusRequest{})
		cancel()
		if err == nil && status.GetLeader() != "" {
			return status
		}
	}
	return nil
}

// knownLeader returns the leader, or nil if no replica knows it.
func (p *realCluster) knownLeader() *replica {
	status := p.status()
	for _, r := range p.running() {
		if r.id == status.GetLeader() {
			return r
		}
	}
	return nil
}

// leaderOrAny returns the leader, or any running replica if the leader isn't known, or nil.
func (p *realCluster) leaderOrAny() *replica {
	if r := p.knownLeader(); r != nil {
		return r
	}
	for _, r := range p.running() {
		return r
	}
	return nil
}

// unexpectedErrors collects errors that can't be attributed to an injected fault.
type unexpectedErrors struct {
	epochMayChange atomic.Bool // after a restore, or with mixed versions

	mu  sync.Mutex
	all []error
}

func (u *unexpectedErrors) add(err error) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if len(u.all) < maxFaults {
		u.all = append(u.all, err)
	}
}

func (u *unexpectedErrors) err() error {
	u.mu.Lock()
	defer u.mu.Unlock()
	return errors.Join(u.all...)
}
