//go:build linux

package bench_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/consentd/consentd/internal/test/testnet"
)

// BenchmarkRedis compares checks at a sidecar with a GET of a flag, from the usual Redis client of
// each language. Go uses Unix sockets, and the other languages TCP. An iteration is one turn of
// each side. Percentiles cover all calls, and a ratio is the median over the turns.
//
// It needs redis-server, Debian's python3-redis, a JDK, and npm install in testdata/languages. Java
// sends its GET over a bare socket.
func BenchmarkRedis(b *testing.B) {
	replica := startHTTPReplica(b)
	httpAddress := testnet.FreeAddress(b)
	sidecar := newSidecar(b, 1, []*process{replica.process})
	sidecar.Args = append(sidecar.Args, "--http-listen", httpAddress)
	sidecar.start()
	sidecar.awaitReady()
	fillCache(b, dialSDK(b, sidecar.socket), replica.ids)

	unixRedis := "unix://" + startRedis(b, "unix").withFlags(b, replica.ids).address
	tcpRedis := "redis://" + startRedis(b, "tcp").withFlags(b, replica.ids).address
	for _, test := range []struct{ language, way, url, redis string }{
		{"go", "check", sidecar.socket, unixRedis},
		{"go", "unary", sidecar.socket, unixRedis},
		{"python", "check", "http://" + httpAddress, tcpRedis},
		{"node", "check", "http://" + httpAddress, tcpRedis},
		{"java", "check", "http://" + httpAddress, tcpRedis},
	} {
		for _, callers := range []int{1, 64} {
			name := fmt.Sprintf("%s/%s/callers=%d", test.language, test.way, callers)
			b.Run(name, func(b *testing.B) {
				startDriver(b, test.language, replica).compare(
					driverCall{Way: test.way, URL: test.url, Callers: callers},
					driverCall{Way: "redis", URL: test.redis, Callers: callers})
			})
		}
	}
}

// fillCache checks each id, so that a sidecar has its record.
func fillCache(b *testing.B, s sdk, ids []string) {
	b.Helper()
	for _, id := range ids {
		s.Allowed(b.Context(), id, permission)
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

// compare measures checks and GETs in alternating turns.
func (d *driver) compare(check, get driverCall) {
	calls := 1000
	if check.Callers > 1 {
		calls = 4000
	}
	for range warmupTurns {
		d.run(check, calls)
		d.run(get, calls)
	}

	f := figures{}
	took := map[string][]time.Duration{}
	measure := func(prefix string, call driverCall) (p50, rate float64) {
		result := d.runTurn(call, calls)
		took[prefix] = append(took[prefix], result.Nanoseconds...)
		rate = float64(calls) / result.Elapsed.Seconds()
		f.add(prefix+"calls/s", rate)
		return percentile(result.Nanoseconds, .5), rate
	}
	for d.b.Loop() {
		p50, rate := measure("", check)
		redisP50, redisRate := measure("redis-", get)
		f.add("p50-ratio", p50/redisP50)
		f.add("rate-ratio", rate/redisRate)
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
