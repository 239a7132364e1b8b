//go:build linux

package bench_test

import (
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/consentd/consentd/internal/lib/localserver"
	"github.com/consentd/consentd/internal/test/testnet"
	"github.com/consentd/consentd/internal/test/testwait"
)

// BenchmarkEtcdWrites compares writing consents for new ids through the Go SDK with puts through
// the etcd client. Each iteration runs one round per system.
func BenchmarkEtcdWrites(b *testing.B) { compareWrites(b, localDisk) }

// BenchmarkEtcdWritesOnSlowDisks is like BenchmarkEtcdWrites, but each sync of either system takes
// 3 ms longer, as on a network disk.
func BenchmarkEtcdWritesOnSlowDisks(b *testing.B) {
	compareWrites(b, disk{syncDelay: 3 * time.Millisecond})
}

func compareWrites(b *testing.B, d disk) {
	b.Helper()
	etcd := startEtcdCluster(b, d)
	ours := startConsentdCluster(b, d)
	for _, load := range []struct{ writers, calls int }{{1, 100}, {64, 1000}} {
		b.Run(fmt.Sprintf("writers=%d", load.writers), func(b *testing.B) {
			startWriter(b).compare("etcd", load.calls,
				writeCall("grant", ours, load.writers), writeCall("put", etcd, load.writers))
		})
	}
}

// BenchmarkEtcdFailover kills each cluster's leader once per iteration, and measures the time until
// a client's next write is acknowledged. etcd is measured with both its default 1s election timeout
// and consentd's timeout.
func BenchmarkEtcdFailover(b *testing.B) {
	tuned := []string{"--election-timeout", "250", "--heartbeat-interval", "25"}
	sides := []struct {
		prefix, way string
		cluster     raftCluster
	}{
		{"etcd-", "put-failover", startEtcdCluster(b, localDisk)},
		{"etcd-250ms-", "put-failover", startEtcdCluster(b, localDisk, tuned...)},
		{"", "grant", startConsentdCluster(b, localDisk)},
	}

	d := startWriter(b)
	f := figures{}
	for b.Loop() {
		for _, s := range sides {
			f.add(s.prefix+"p50-s", d.failOver(s.way, s.cluster).Seconds())
		}
	}

	for _, s := range sides {
		f.add(s.prefix+"max-s", slices.Max(f[s.prefix+"p50-s"]))
	}
	f.reportMedians(b)
}

// failOver kills the leader with SIGKILL and returns the duration of the write outage. It restarts
// the member before returning.
func (d *driver) failOver(way string, c raftCluster) time.Duration {
	write := writeCall(way, c, 1)
	d.run(write, 20) // opens the connections
	leader := c.awaitLeader(d.b)

	began := time.Now()
	leader.Kill()
	outage := time.Since(began)
	outage += d.runTurn(write, 1).Elapsed

	if err := leader.Start(); err != nil {
		d.b.Fatal(err)
	}
	c.awaitLeader(d.b)
	return outage
}

// startWriter starts the Go driver with a permission that needs no double opt-in. Its ids are
// placeholders, because each write is for a new id.
func startWriter(b *testing.B) *driver {
	b.Helper()
	ids := slices.Repeat([]string{"-"}, languageSubjects)
	d := launchDriver(b, "go", anyCPU, ids, "recommendations/web", "")
	d.warmupTurns = 2
	return d
}

func writeCall(way string, c raftCluster, writers int) driverCall {
	url := strings.Join(c.addresses(), ",")
	return driverCall{Way: way, URL: url, Callers: writers, NewEvery: 1, isWrite: true}
}

// disk is the storage of a cluster's members.
type disk struct {
	syncDelay time.Duration // added to each sync
}

var localDisk = disk{}

// attach makes a process use the disk from its next start.
func (d disk) attach(b *testing.B, p *localserver.Process) {
	b.Helper()
	if d.syncDelay == 0 {
		return
	}
	if _, err := exec.LookPath("strace"); err != nil {
		b.Skip("strace isn't installed: apt-get install strace")
	}

	// With --daemonize, the server remains the child process, so that Kill reaches it. With
	// --seccomp-bpf, its other system calls run at full speed.
	const syncs = "fsync,fdatasync"
	p.Args = append([]string{
		"--daemonize", "--follow-forks", "--seccomp-bpf", "--output=" + os.DevNull,
		"--trace=" + syncs,
		fmt.Sprintf("--inject=%s:delay_exit=%d", syncs, d.syncDelay.Microseconds()),
		p.Program,
	}, p.Args...)
	p.Program = "strace"
}

// raftCluster is a cluster of three processes.
type raftCluster interface {
	addresses() []string
	// awaitLeader waits until all members are healthy.
	awaitLeader(b *testing.B) *localserver.Process
}

type consentdCluster []*process

func startConsentdCluster(b *testing.B, d disk) consentdCluster {
	b.Helper()
	all := newProcesses(b, 3)
	for _, p := range all {
		d.attach(b, p.Process)
	}

	startShop(all)
	awaitHealthy(b, all)
	return all
}

func (c consentdCluster) addresses() (all []string) {
	for _, p := range c {
		all = append(all, p.address)
	}
	return all
}

func (c consentdCluster) awaitLeader(b *testing.B) *localserver.Process {
	return awaitHealthy(b, c).Process
}

type etcdCluster struct {
	members []*localserver.Process
	urls    []string
}

func startEtcdCluster(b *testing.B, d disk, flags ...string) (c etcdCluster) {
	b.Helper()
	if testing.Short() {
		b.Skip("skipping in short mode: starts clusters")
	}
	if _, err := exec.LookPath("etcd"); err != nil {
		b.Skip("etcd isn't installed: apt-get install etcd-server")
	}

	dir := b.TempDir()
	var peers []string
	for _, name := range []string{"e1", "e2", "e3"} {
		url, peer := "http://"+testnet.FreeAddress(b), "http://"+testnet.FreeAddress(b)
		c.members = append(c.members, localserver.New(dir, name, "etcd",
			"--name", name, "--data-dir", filepath.Join(dir, name), "--log-level", "error",
			"--listen-client-urls", url, "--advertise-client-urls", url,
			"--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer))
		c.urls = append(c.urls, url)
		peers = append(peers, name+"="+peer)
	}

	for _, m := range c.members {
		m.Args = append(append(m.Args, flags...), "--initial-cluster", strings.Join(peers, ","))
		d.attach(b, m)
		if err := m.Start(); err != nil {
			b.Fatal(err)
		}
		b.Cleanup(func() { m.Kill() })
	}
	c.awaitLeader(b)
	return c
}

func (c etcdCluster) addresses() []string { return c.urls }

func (c etcdCluster) awaitLeader(b *testing.B) (leader *localserver.Process) {
	testwait.For(b, "etcd to be healthy", func() bool {
		leader = nil
		for i, url := range c.urls {
			if !pageContains(url+"/health", `"health":"true"`) {
				return false
			}
			if pageContains(url+"/metrics", "\netcd_server_is_leader 1\n") {
				leader = c.members[i]
			}
		}
		return leader != nil
	})
	return leader
}

func pageContains(url, text string) bool {
	response, err := (&http.Client{Timeout: time.Second}).Get(url)
	if err != nil {
		return false
	}
	defer response.Body.Close()
	page, err := io.ReadAll(response.Body)
	return err == nil && strings.Contains(string(page), text)
}
