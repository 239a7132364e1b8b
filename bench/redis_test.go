//go:build linux

package bench_test

import (
	"bytes"
	"fmt"
	"net"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/consentd/consentd/bench/internal/interleave"
	"github.com/consentd/consentd/internal/test/testexec"
	"github.com/consentd/consentd/internal/test/testnet"
)

// BenchmarkRedis compares sidecar checks with a Redis GET of a flag, using each language's standard
// Redis client. Each iteration runs one turn per system. Percentiles cover all calls, and ratios
// are medians across turns.
//
// It requires redis-server, Debian's python3-redis, a JDK, and npm install in testdata/languages.
func BenchmarkRedis(b *testing.B) {
	replica := startHTTPReplica(b)
	forEachPlacement(b, func(b *testing.B, p placement) {
		redis := startRedis(b, p.server, replica.ids)
		sidecar := replica.startFilledSidecar(b, p.server)

		for _, test := range []struct{ language, way string }{
			{"go", "check"}, {"go", "unary"},
			{"python", "check"}, {"node", "check"}, {"java", "check"},
		} {
			b.Run(test.language+"/"+test.way, func(b *testing.B) {
				d := launchDriver(b, test.language, p.client, replica.ids, permission, replica.ca)
				measure := func(callers, calls int) {
					b.Run(fmt.Sprintf("callers=%d", callers), func(b *testing.B) {
						d.in(b).compare("redis", calls,
							sidecar.call(test.language, test.way, callers),
							redis.call(test.language, "redis", callers))
					})
				}

				measure(1, 500)
				if p == unpinned {
					measure(64, 4000)
				}
			})
		}
	})
}

// BenchmarkUncached is like BenchmarkRedis, but no check is a cache hit, and Redis is on TCP. The
// Go SDK calls a replica over TCP, or a sidecar on its Unix socket. "Known" ids are in the data
// set, and "new" ids are never repeated.
func BenchmarkUncached(b *testing.B) {
	replica := startHTTPReplica(b)
	redis := startRedis(b, anyCPU, replica.ids)
	sidecar := replica.startFilledSidecar(b, anyCPU)
	d := launchDriver(b, "go", anyCPU, replica.ids, permission, replica.ca)

	for _, test := range []struct {
		name, url string
		newEvery  int
	}{
		{"replica/known", replica.address, 0},
		{"replica/new", replica.address, 1},
		{"sidecar/new", sidecar.socket, 1},
	} {
		measure := func(callers, calls int) {
			b.Run(fmt.Sprintf("%s/callers=%d", test.name, callers), func(b *testing.B) {
				check := driverCall{
					Way: "check", URL: test.url, Callers: callers, NewEvery: test.newEvery,
				}
				get := check
				get.Way, get.URL = "redis", redis.tcp
				d.in(b).compare("redis", calls, check, get)
			})
		}
		measure(1, 500)
		measure(64, 4000)
	}
}

// BenchmarkCandidates is like BenchmarkRedis, but compares filtering a list of ids with MGET, using
// a single caller. In the "unknown" lists, 20% of the ids are new, so the sidecar must query the
// replica. The "learner" case sends such lists to a learner instead, which has all records.
func BenchmarkCandidates(b *testing.B) {
	replica := startHTTPReplica(b)
	forEachPlacement(b, func(b *testing.B, p placement) {
		for _, language := range []string{"go", "java"} {
			b.Run(language, func(b *testing.B) { compareLists(b, replica, p, language) })
		}
	})
}

func compareLists(b *testing.B, replica *httpReplica, p placement, language string) {
	const idsPerTurn = 15_000
	redis := startRedis(b, p.server, replica.ids)
	d := launchDriver(b, language, p.client, replica.ids, permission, replica.ca)
	measure := func(b *testing.B, server endpoints, newEvery int) {
		for _, length := range []int{100, 500} {
			b.Run(fmt.Sprintf("ids=%d", length), func(b *testing.B) {
				filter := server.call(language, "filter", 1)
				filter.Length, filter.NewEvery = length, newEvery
				mget := redis.call(language, "mget", 1)
				mget.Length, mget.NewEvery = length, newEvery
				d.in(b).compare("redis", idsPerTurn/length, filter, mget)

				// All lists run the same client code, which the JIT has now compiled.
				d.warmupTurns = warmupTurns["go"]
			})
		}
	}

	// Use a large cache, so that new ids don't evict cached ids.
	sidecar := replica.startFilledSidecar(b, p.server, "--cache-size", "256MiB")
	b.Run("cached", func(b *testing.B) { measure(b, sidecar, 0) })

	// The other cases involve a third process, for which a placement has no CPU.
	if p == unpinned {
		b.Run("unknown", func(b *testing.B) { measure(b, sidecar, 5) })
		b.Run("learner", func(b *testing.B) {
			measure(b, startLearner(b, replica.Program, replica.ids), 5)
		})
	}
}

// endpoints holds the URLs of a server.
type endpoints struct{ socket, tcp string }

// call returns a call to the server. Go uses the Unix socket, and the other languages use TCP.
func (e endpoints) call(language, way string, callers int) driverCall {
	if language == "go" {
		return driverCall{Way: way, URL: e.socket, Callers: callers}
	}
	return driverCall{Way: way, URL: e.tcp, Callers: callers}
}

// startWithHTTP starts the process with an HTTP listener, and waits until it is ready.
func (p *process) startWithHTTP(flags ...string) endpoints {
	p.tb.Helper()
	address := testnet.FreeAddress(p.tb)
	p.Args = slices.Concat(p.Args, []string{"--http-listen", address}, flags)
	p.start()
	p.awaitReady()
	return endpoints{p.socket, "http://" + address}
}

// startFilledSidecar starts a sidecar that has cached all of the replica's ids.
func (r *httpReplica) startFilledSidecar(b *testing.B, cpus cpuList, flags ...string) endpoints {
	b.Helper()
	sidecar := newSidecar(b, 1, []*process{r.process})
	sidecar.Program, sidecar.Args = cpus.pin(sidecar.Program, sidecar.Args)
	urls := sidecar.startWithHTTP(flags...)
	fillCache(b, dialSDK(b, sidecar.socket), r.ids)
	return urls
}

// startLearner starts a leader that allows the ids at even indexes, and returns its learner. The
// cluster is separate from the sidecar's, so that its heartbeats don't disturb other measurements.
func startLearner(b *testing.B, program string, ids []string) endpoints {
	b.Helper()
	dir := shortDir(b)
	key := filepath.Join(dir, "key")
	run(b, program, "keys", "new", key)
	newMember := func(name string) *process {
		path := filepath.Join(dir, name)
		return newDaemon(b, program, path, "serve", "--node-id", name, "--data-dir", path,
			"--raft-listen", testnet.FreeAddress(b), "--pseudonym-key-file", key)
	}

	leader := newMember("leader")
	leader.startWithHTTP("--policy", "../examples/shop/policy.yaml")
	leader.allowEven(b, ids)

	learner := newMember("learner")
	learner.socket = "unix://" + filepath.Join(dir, "s")
	return learner.startWithHTTP("--learner", "--join", leader.address, "--listen", learner.socket)
}

// fillCache warms the sidecar's cache by checking every id.
func fillCache(b *testing.B, s sdk, ids []string) {
	b.Helper()
	for list := range slices.Chunk(ids, listLength) {
		if _, err := s.Filter(b.Context(), permission, list); err != nil {
			b.Fatal(err)
		}
	}
}

// startRedis starts a server without persistence, or skips the benchmark if Redis isn't installed.
// It stores "1" for the ids at even indexes, and "0" for the others.
func startRedis(b *testing.B, cpus cpuList, ids []string) endpoints {
	b.Helper()
	if _, err := exec.LookPath("redis-server"); err != nil {
		b.Skip(err)
	}
	address := testnet.FreeAddress(b)
	host, port, err := net.SplitHostPort(address)
	if err != nil {
		b.Fatal(err)
	}

	dir := shortDir(b)
	socket := filepath.Join(dir, "s")
	program, args := cpus.pin("redis-server", []string{
		"--bind", host, "--port", port, "--unixsocket", socket, "--save", "", "--dir", dir,
	})
	interleave.Start(b, "unix", socket, program, args...)

	var commands bytes.Buffer
	for i, id := range ids {
		fmt.Fprintf(&commands, "SET %s %d\r\n", id, 1-i%2)
	}
	load := testexec.Command("redis-cli", "-s", socket, "--pipe")
	load.Stdin = &commands
	if out, err := load.CombinedOutput(); err != nil {
		b.Fatalf("redis-cli failed: %v\n%s", err, out)
	}
	return endpoints{"unix://" + socket, "redis://" + address}
}

// compare measures consentd and a rival in alternating turns, each with the given number of calls.
func (d *driver) compare(rival string, calls int, ours, theirs driverCall) {
	for range d.warmupTurns {
		d.run(ours, calls)
		d.run(theirs, calls)
	}

	f := figures{}
	took := map[string][]time.Duration{}
	measure := func(prefix string, call driverCall) (p50, p99, rate float64) {
		result := d.runTurn(call, calls)
		took[prefix] = append(took[prefix], result.Nanoseconds...)
		rate = float64(calls) / result.Elapsed.Seconds()
		f.add(prefix+"calls/s", rate)
		return percentile(result.Nanoseconds, .5), percentile(result.Nanoseconds, .99), rate
	}
	for d.b.Loop() {
		p50, p99, rate := measure("", ours)
		rivalP50, rivalP99, rivalRate := measure(rival+"-", theirs)
		f.add("p50-ratio", p50/rivalP50)
		f.add("p99-ratio", p99/rivalP99)
		f.add("rate-ratio", rate/rivalRate)
	}

	for prefix, all := range took {
		f.add(prefix+"p50-µs", percentile(all, .5))
		f.add(prefix+"p99-µs", percentile(all, .99))
	}
	f.reportMedians(d.b)
}

// percentile returns a percentile in microseconds. It sorts the durations.
func percentile(took []time.Duration, share float64) float64 {
	slices.Sort(took)
	return float64(took[int(share*float64(len(took)))]) / 1e3
}
