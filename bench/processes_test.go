package bench_test

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/consentd/consentd/internal/lib/localserver"
	"github.com/consentd/consentd/internal/test/testexec"
	"github.com/consentd/consentd/internal/test/testnet"
	"github.com/consentd/consentd/internal/test/testwait"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// waitTimeout is the maximum time to wait for a condition.
const waitTimeout = time.Minute

// process is a replica or a sidecar that runs the consentd binary.
type process struct {
	*localserver.Process
	tb      testing.TB
	address string
	socket  string // additional unix socket, if any
	checks  consentv1.PermissionServiceClient
	records consentv1.RecordServiceClient
	members consentv1.ClusterServiceClient

	policies consentv1.PolicyServiceClient
}

// startProcesses starts a cluster with the example shop's policy, and waits until all replicas are
// ready.
func startProcesses(tb testing.TB, size int) []*process {
	tb.Helper()
	all := newProcesses(tb, size)
	startShop(all)
	return all
}

// startShop starts the replicas of a cluster, and applies the example shop's policy.
func startShop(all []*process) {
	startAll(all)

	policy, err := os.ReadFile("../examples/shop/policy.yaml")
	if err != nil {
		all[0].tb.Fatal(err)
	}
	applyPolicy(all, string(policy))
}

// newProcesses configures the replicas of startProcesses.
func newProcesses(tb testing.TB, size int) []*process {
	tb.Helper()
	dir := tb.TempDir()
	binary, key := filepath.Join(dir, "consentd"), filepath.Join(dir, "key")
	run(
		tb, "go", "build", "-buildvcs=false", "-o", binary,
		"github.com/consentd/consentd/cmd/consentd",
	)
	run(tb, binary, "keys", "new", key)
	var all []*process
	var addresses []string
	for i := range size {
		id := fmt.Sprintf("n%d", i+1)
		p := newDaemon(
			tb, binary, filepath.Join(dir, id), "serve", "--node-id", id,
			"--data-dir", filepath.Join(dir, id), "--raft-listen", testnet.FreeAddress(tb),
		)
		all, addresses = append(all, p), append(addresses, p.address)
	}
	for _, p := range all {
		p.Args = append(p.Args, "--pseudonym-key-file", key)
		if size > 1 {
			p.Args = append(
				p.Args, "--bootstrap-expect", strconv.Itoa(size), "--join",
				strings.Join(addresses, ","),
			)
		}
	}
	return all
}

// startAll starts the processes, and waits until all are ready.
func startAll(all []*process) {
	for _, p := range all {
		p.start()
	}
	for _, p := range all {
		p.awaitReady()
	}
}

// applyPolicy stores a policy, and waits until all replicas have it.
func applyPolicy(all []*process, document string) {
	tb := all[0].tb
	tb.Helper()
	request := &consentv1.PutPolicyRequest{Document: document}
	if _, err := all[0].policies.PutPolicy(tb.Context(), request); err != nil {
		tb.Fatal(err)
	}

	for _, p := range all {
		testwait.For(tb, p.Name+" to have the policy", func() bool {
			_, err := p.policies.GetPolicy(tb.Context(), &consentv1.GetPolicyRequest{})
			return err == nil
		})
	}
}

// newAlone configures an empty standalone replica that also listens on a Unix socket.
func newAlone(tb testing.TB) *process {
	tb.Helper()
	dir := tb.TempDir()
	binary := filepath.Join(dir, "consentd")
	run(
		tb, "go", "build", "-buildvcs=false", "-o", binary,
		"github.com/consentd/consentd/cmd/consentd",
	)
	path := filepath.Join(shortDir(tb), "alone")
	p := newDaemon(
		tb, binary, path, "serve", "--data-dir", filepath.Join(dir, "data"),
		"--listen", "unix://"+path+".sock",
	)
	p.socket = "unix://" + path + ".sock"
	return p
}

func run(tb testing.TB, name string, args ...string) {
	tb.Helper()
	if out, err := testexec.Command(name, args...).CombinedOutput(); err != nil {
		tb.Fatalf("failed to run %s %s: %v\n%s", name, strings.Join(args, " "), err, out)
	}
}

// newSidecar configures a sidecar for the given replicas. The sidecar also listens on a Unix
// socket.
func newSidecar(tb testing.TB, number int, replicas []*process) *process {
	tb.Helper()
	var upstream []string
	for _, r := range replicas {
		upstream = append(upstream, r.address)
	}
	path := filepath.Join(shortDir(tb), fmt.Sprintf("s%d", number))
	p := newDaemon(
		tb, replicas[0].Program, path, "sidecar", "--upstream", strings.Join(upstream, ","),
		"--listen", "unix://"+path+".sock", "--cache-size", "64MiB",
	)
	p.socket = "unix://" + path + ".sock"
	return p
}

// startSidecarProcess starts a replica with all subjects and a sidecar that has cached their
// records. It returns the sidecar's addresses by network.
func startSidecarProcess(tb testing.TB) map[string]string {
	tb.Helper()
	replicas := startProcesses(tb, 1)
	replicas[0].writeSubjects(subjects)
	sidecar := newSidecar(tb, 1, replicas)
	sidecar.start()
	sidecar.awaitReady()
	for _, id := range subjectIDs() {
		ctx, cancel := context.WithTimeout(tb.Context(), waitTimeout)
		_, err := sidecar.checks.Check(
			ctx, &consentv1.CheckRequest{Subject: id, Permissions: []string{permission}},
		)
		cancel()
		if err != nil {
			tb.Fatal(err)
		}
	}
	return map[string]string{"unix": sidecar.socket, "tcp": sidecar.address}
}

// writeSubjects writes consents for half of the subjects.
func (p *process) writeSubjects(subjects int) {
	p.tb.Helper()
	ctx, cancel := context.WithTimeout(p.tb.Context(), waitTimeout)
	defer cancel()
	const batchSize = 500
	for from := 0; from < subjects; from += batchSize {
		request := &consentv1.WriteEventsRequest{}
		for n := from; n < from+batchSize; n += 2 {
			request.Events = append(request.Events, grantOf(subjectID(n), time.Hour)...)
		}
		if _, err := p.records.WriteEvents(ctx, request); err != nil {
			p.tb.Fatal(err)
		}
	}
}

// grantOf returns a grant of the given age and its confirmation.
func grantOf(subject string, ago time.Duration) []*consentv1.Event {
	at, scope := time.Now().Add(-ago), &consentv1.Scope{Permissions: []string{permission}}
	return []*consentv1.Event{
		{
			Subject: subject, Kind: consentv1.EventKind_EVENT_KIND_GRANTED,
			OccurredAt: timestamppb.New(at), Scope: scope,
			Evidence: &consentv1.Evidence{
				NoticeVersion: 3, Method: consentv1.Method_METHOD_WEB_FORM, Source: "bench",
				Reference: "forms/1",
			},
		},
		{
			Subject: subject, Kind: consentv1.EventKind_EVENT_KIND_CONFIRMED,
			OccurredAt: timestamppb.New(at.Add(ago / 2)), Scope: scope,
		},
	}
}

// newDaemon prepares a process with a free address. path is the prefix of its files.
func newDaemon(tb testing.TB, binary, path string, args ...string) *process {
	tb.Helper()
	address := testnet.FreeAddress(tb)
	p := &process{tb: tb, address: address, Process: localserver.NewConsentd(
		filepath.Dir(path), filepath.Base(path), binary,
		append(args, "--listen", address, "--ops-listen", "127.0.0.1:0")...,
	)}
	conn, err := grpc.NewClient("passthrough:///"+address, grpc.WithTransportCredentials(
		insecure.NewCredentials(),
	),
		grpc.WithConnectParams(grpc.ConnectParams{
			Backoff: backoff.Config{
				BaseDelay: 20 * time.Millisecond, Multiplier: 1.5, MaxDelay: 100 * time.Millisecond,
			}, MinConnectTimeout: time.Second,
		}))
	if err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(func() { _ = conn.Close() })
	p.checks, p.records =
		consentv1.NewPermissionServiceClient(conn), consentv1.NewRecordServiceClient(conn)
	p.members = consentv1.NewClusterServiceClient(conn)
	p.policies = consentv1.NewPolicyServiceClient(conn)
	tb.Cleanup(func() { p.Kill() })
	return p
}

// start starts the process without waiting for it.
func (p *process) start() {
	p.tb.Helper()
	if err := p.Start(); err != nil {
		p.tb.Fatal(err)
	}
}

func (p *process) awaitReady() {
	p.tb.Helper()
	if err := p.WaitReady(p.tb.Context()); err != nil {
		p.tb.Fatal(err)
	}
}

// awaitHealthy waits until every replica reports the same leader and tolerates one failure. It
// returns the leader.
func awaitHealthy(tb testing.TB, all []*process) (leader *process) {
	tb.Helper()
	testwait.For(tb, "the cluster to be healthy", func() bool {
		leader = nil
		for _, p := range all {
			ctx, cancel := context.WithTimeout(context.Background(), time.Second)
			status, err := p.members.GetClusterStatus(ctx, &consentv1.GetClusterStatusRequest{})
			cancel()
			if err != nil || status.GetFailuresTolerated() != 1 ||
				leader != nil && leader.Name != status.GetLeader() {
				return false
			}
			for _, m := range status.GetMembers() {
				if !m.GetHealthy() {
					return false
				}
			}
			for _, one := range all {
				if one.Name == status.GetLeader() {
					leader = one
				}
			}
		}
		return leader != nil
	})
	return leader
}

// usedCPU returns the CPU time of a process. It skips the benchmark on systems other than Linux.
func usedCPU(tb testing.TB, pid int) time.Duration {
	tb.Helper()
	if runtime.GOOS != "linux" {
		tb.Skip("requires Linux: process CPU time is read from /proc")
	}
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	if err != nil {
		tb.Fatal(err)
	}
	// The field indexes start after the process name. The values are in clock ticks, at 100 per
	// second on Linux.
	const user, system, tick = 11, 12, 10 * time.Millisecond
	fields := strings.Fields(string(text[strings.LastIndexByte(string(text), ')')+1:]))
	var total time.Duration
	for _, i := range []int{user, system} {
		ticks, err := strconv.Atoi(fields[i])
		if err != nil {
			tb.Fatal(err)
		}
		total += time.Duration(ticks) * tick
	}
	return total
}
