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
// Redis client. Each iteration runs one turn per system. See compare for the results.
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

// BenchmarkCandidates is like BenchmarkRedis, but compares filtering a list of ids with MGET, using
// a single caller. In the "unknown" lists, 20% of the ids are new, so the sidecar must query the
// replica. The "replica" case sends such lists to the replica instead. In that case, all clients
// use TCP, as they would with a remote server.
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
	measure := func(b *testing.B, server, redis endpoints, newEvery int) {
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
	b.Run("cached", func(b *testing.B) { measure(b, sidecar, redis, 0) })

	// The other cases involve a third process, for which a placement has no CPU.
	if p == unpinned {
		b.Run("unknown", func(b *testing.B) { measure(b, sidecar, redis, 5) })
		b.Run("replica", func(b *testing.B) {
			remote := endpoints{replica.address, replica.url("http")}
			measure(b, remote, endpoints{redis.tcp, redis.tcp}, 5)
		})
	}
}

// endpoints holds the URLs of a server. Go normally uses a Unix socket, and the other languages
// always use TCP.
type endpoints struct{ forGo, tcp string }

// call returns a call to the server.
func (e endpoints) call(language, way string, callers int) driverCall {
	if language == "go" {
		return driverCall{Way: way, URL: e.forGo, Callers: callers}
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
func startRedis(b *testing.B, cpus cpuList, ids []string, flags ...string) endpoints {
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
	interleave.Start(b, "unix", socket, program, append(args, flags...)...)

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
// The results cover all calls of a side, and each ratio is the quotient of two reported values.
func (d *driver) compare(rival string, calls int, ours, theirs driverCall) {
	for range d.warmupTurns {
		d.run(ours, calls)
		d.run(theirs, calls)
	}

	var own, other driverResult
	for d.b.Loop() {
		own.add(d.runTurn(ours, calls))
		other.add(d.runTurn(theirs, calls))
	}

	report := func(name, unit string, value, baseline float64) {
		d.b.ReportMetric(value, unit)
		d.b.ReportMetric(baseline, rival+"-"+unit)
		d.b.ReportMetric(value/baseline, name+"-ratio")
	}
	d.b.ReportMetric(0, "ns/op") // the iteration time is meaningless
	report("rate", "calls/s", own.rate(), other.rate())
	report("mean", "mean-µs", own.mean(), other.mean())
	report("p50", "p50-µs", percentile(own.Nanoseconds, .5), percentile(other.Nanoseconds, .5))
	report("p99", "p99-µs", percentile(own.Nanoseconds, .99), percentile(other.Nanoseconds, .99))
}

// add adds the calls of another turn.
func (r *driverResult) add(turn driverResult) {
	r.Nanoseconds = append(r.Nanoseconds, turn.Nanoseconds...)
	r.Elapsed += turn.Elapsed
}

func (r *driverResult) rate() float64 { return float64(len(r.Nanoseconds)) / r.Elapsed.Seconds() }

// mean returns the mean latency in microseconds.
func (r *driverResult) mean() float64 {
	var sum time.Duration
	for _, took := range r.Nanoseconds {
		sum += took
	}
	return float64(sum) / 1e3 / float64(len(r.Nanoseconds))
}

// percentile returns a percentile in microseconds. It sorts the durations.
func percentile(took []time.Duration, share float64) float64 {
	slices.Sort(took)
	return float64(took[int(share*float64(len(took)))]) / 1e3
}
