//go:build linux

package bench_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/consentd/consentd/internal/test/testnet"
)

// BenchmarkRedis compares sidecar checks with a Redis GET of a flag, using each language's standard
// Redis client. Go uses Unix sockets, and the other languages use TCP. Each iteration runs one
// round per system. Percentiles cover all calls, and ratios are medians across rounds.
//
// It requires redis-server, Debian's python3-redis, a JDK, and npm install in testdata/languages.
func BenchmarkRedis(b *testing.B) {
	replica := startHTTPReplica(b)
	socket, httpURL := replica.startFilledSidecar(b)
	unixRedis, tcpRedis := startRedisWithFlags(b, replica.ids)
	for _, test := range []struct{ language, way, url, redis string }{
		{"go", "check", socket, unixRedis},
		{"go", "unary", socket, unixRedis},
		{"python", "check", httpURL, tcpRedis},
		{"node", "check", httpURL, tcpRedis},
		{"java", "check", httpURL, tcpRedis},
	} {
		for _, load := range []struct{ callers, calls int }{{1, 1000}, {64, 4000}} {
			name := fmt.Sprintf("%s/%s/callers=%d", test.language, test.way, load.callers)
			b.Run(name, func(b *testing.B) {
				startDriver(b, test.language, replica).compare("redis", load.calls,
					driverCall{Way: test.way, URL: test.url, Callers: load.callers},
					driverCall{Way: "redis", URL: test.redis, Callers: load.callers})
			})
		}
	}
}

// BenchmarkCandidates is like BenchmarkRedis, but compares filtering a list of ids with MGET, using
// a single caller. In the "unknown" lists, 20% of the ids are new, so the sidecar must query the
// replica.
func BenchmarkCandidates(b *testing.B) {
	const idsPerTurn = 30_000
	replica := startHTTPReplica(b)
	unixRedis, tcpRedis := startRedisWithFlags(b, replica.ids)
	for _, language := range []string{"go", "java"} {
		for _, list := range []struct {
			name             string
			length, newEvery int
		}{{"cached", 100, 0}, {"cached", 500, 0}, {"unknown", 100, 5}, {"unknown", 500, 5}} {
			name := fmt.Sprintf("%s/%s/ids=%d", language, list.name, list.length)
			b.Run(name, func(b *testing.B) {
				// Use a large cache, so that new ids don't evict cached ids.
				socket, httpURL := replica.startFilledSidecar(b, "--cache-size", "256MiB")
				filter := driverCall{
					Way: "filter", URL: socket, Callers: 1,
					Length: list.length, NewEvery: list.newEvery,
				}
				mget := filter
				mget.Way, mget.URL = "mget", unixRedis
				if language == "java" {
					filter.URL, mget.URL = httpURL, tcpRedis
				}

				d := startDriver(b, language, replica)
				d.compare("redis", idsPerTurn/list.length, filter, mget)
			})
		}
	}
}

// startFilledSidecar starts a sidecar that has cached all of the replica's ids.
func (r *httpReplica) startFilledSidecar(b *testing.B, flags ...string) (socket, httpURL string) {
	b.Helper()
	httpAddress := testnet.FreeAddress(b)
	sidecar := newSidecar(b, 1, []*process{r.process})
	sidecar.Args = slices.Concat(sidecar.Args, []string{"--http-listen", httpAddress}, flags)
	sidecar.start()
	sidecar.awaitReady()
	fillCache(b, dialSDK(b, sidecar.socket), r.ids)
	return sidecar.socket, "http://" + httpAddress
}

func startRedisWithFlags(b *testing.B, ids []string) (unixURL, tcpURL string) {
	b.Helper()
	return "unix://" + startRedis(b, "unix").withFlags(b, ids).address,
		"redis://" + startRedis(b, "tcp").withFlags(b, ids).address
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

// withFlags stores "1" for the ids at even positions, and "0" for the others.
func (r redis) withFlags(b *testing.B, ids []string) redis {
	b.Helper()
	c := r.dial(b)
	for i, id := range ids {
		if err := c.set(id, fmt.Append(nil, 1-i%2)); err != nil {
			b.Fatal(err)
		}
	}
	return r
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
