//go:build linux

package bench_test

import (
	"context"
	"crypto/x509"
	"encoding/json"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	"golang.org/x/sys/unix"

	"github.com/consentd/consentd/client"
	"github.com/consentd/consentd/internal/test/testca"
	"github.com/consentd/consentd/internal/test/testnet"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// The benchmarks of this file measure the client packages with one caller, against a replica in a
// process of its own. For Python and Node, a driver in testdata/languages makes the calls. Its
// arguments are a file of ids, the permission and the file of the CA. It reads a driverTurn from
// each line of its input, and prints a driverResult.

const (
	languageSubjects = 20_000
	listLength       = 100 // ids of a list, as in the drivers

	// Each side of BenchmarkLanguages gets latencyTurns * latencyCalls samples in an iteration.
	latencyTurns = 40
	latencyCalls = 500

	// warmupTurns aren't measured. They let the JIT compiler of Node finish.
	warmupTurns = 10
)

var drivers = map[string][]string{
	"python": {"python3", "-B", "testdata/languages/driver.py"},
	"node":   {"node", "testdata/languages/driver.js"},
}

// BenchmarkLanguages reports whole-run percentiles of a single check. The baseline is the same
// client with an empty handler, which returns a canned response. Go uses gRPC over a unix socket,
// and the other languages use HTTP over TCP.
func BenchmarkLanguages(b *testing.B) {
	replica := startHTTPReplica(b)
	b.Run("go", func(b *testing.B) {
		checks, empty := dialSDK(b, replica.socket), dialSDK(b, startEmptyProcess(b))
		reportPercentiles(b, checks.timed(b, replica.ids, false), empty.timed(b, replica.ids, true))
	})

	checks := driverCall{Way: "check", URL: replica.url("http")}
	empty := driverCall{Way: "check", URL: startCannedHTTP(b, replica), allowsAll: true}
	for _, language := range []string{"python", "node"} {
		b.Run(language, func(b *testing.B) {
			d := startDriver(b, language, replica)
			reportPercentiles(b, func() []time.Duration { return d.run(checks, latencyCalls) },
				func() []time.Duration { return d.run(empty, latencyCalls) })
		})
	}
}

// timedTurn makes latencyCalls calls, and returns their durations.
type timedTurn func() []time.Duration

// reportPercentiles measures two sides in turns, and reports the percentiles of all their calls.
func reportPercentiles(b *testing.B, checks, empty timedTurn) {
	b.Helper()
	for range warmupTurns {
		checks()
		empty()
	}

	var own, baseline []time.Duration
	for b.Loop() {
		for range latencyTurns {
			own = append(own, checks()...)
			baseline = append(baseline, empty()...)
		}
	}

	b.ReportMetric(0, "ns/op")
	b.ReportMetric(float64(len(own)), "samples")
	for prefix, took := range map[string][]time.Duration{"": own, "empty-": baseline} {
		slices.Sort(took)
		for name, share := range map[string]float64{"p50": .5, "p99": .99, "p99.9": .999} {
			percentile := took[int(share*float64(len(took)))]
			b.ReportMetric(float64(percentile)/1e3, prefix+name+"-µs")
		}
	}
}

// timed returns turns of checks of random ids, of which those at even positions are allowed.
func (s sdk) timed(b *testing.B, ids []string, allowsAll bool) timedTurn {
	return func() []time.Duration {
		took := make([]time.Duration, latencyCalls)
		for i := range took {
			position := rand.IntN(len(ids))
			q := client.Question{Subject: ids[position], Permission: permission}

			began := time.Now()
			answer, err := s.Check(context.Background(), q)
			took[i] = time.Since(began)
			if want := allowsAll || position%2 == 0; err != nil || answer.Allowed != want {
				b.Fatalf("%+v, %v, want allowed: %t", answer, err, want)
			}
		}
		return took
	}
}

// BenchmarkListCost compares the CPU time of a list of 100 ids with that of a single check, by
// client and server together.
func BenchmarkListCost(b *testing.B) {
	replica := startHTTPReplica(b)
	for _, test := range []struct{ language, way string }{
		{"python", "segment"}, {"python", "reasons"}, {"node", "segment"},
	} {
		for _, scheme := range []string{"http", "https"} {
			b.Run(test.language+"/"+test.way+"/"+scheme, func(b *testing.B) {
				d := startDriver(b, test.language, replica)
				list := driverCall{Way: test.way, URL: replica.url(scheme), isList: true}
				check := driverCall{Way: "check", URL: replica.url(scheme)}
				pairs(b, d.cpuSide("list-cpu-µs", list, 100),
					d.cpuSide("check-cpu-µs", check, 300))
			})
		}
	}
}

// BenchmarkPythonCost compares the CPU time of a single check with that of a bare socket, which
// encodes the same request and decodes the response. Both include the server's CPU time.
func BenchmarkPythonCost(b *testing.B) {
	replica := startHTTPReplica(b)
	d := startDriver(b, "python", replica)
	check := driverCall{Way: "check", URL: replica.url("http")}
	bare := driverCall{Way: "bare", URL: replica.url("http")}
	pairs(b, d.cpuSide("check-cpu-µs", check, 500), d.cpuSide("socket-cpu-µs", bare, 500))
}

// httpReplica is a replica whose HTTP address serves local callers with and without TLS. Its ids
// are random UUIDs. Those at even positions are allowed, and the others have no record.
type httpReplica struct {
	*process
	httpAddress string
	ca          string
	ids         []string
}

func startHTTPReplica(b *testing.B) *httpReplica {
	b.Helper()
	if testing.Short() {
		b.Skip("processes, for long")
	}

	address := testnet.FreeAddress(b)
	files := testca.New(b).Issue(b, "api", func(c *x509.Certificate) {
		c.IPAddresses = []net.IP{netip.MustParseAddrPort(address).Addr().AsSlice()}
	})
	r := &httpReplica{process: newAlone(b), httpAddress: address, ca: files.CA}
	r.Args = append(r.Args, "--policy", "../examples/shop/policy.yaml",
		"--http-listen", r.httpAddress, "--tls-cert", files.Cert, "--tls-key", files.Key)
	r.start()
	r.awaitReady()

	for range languageSubjects {
		r.ids = append(r.ids, uuid.NewString())
	}
	for batch := range slices.Chunk(r.ids, 500) {
		request := new(consentv1.WriteEventsRequest)
		for i := 0; i < len(batch); i += 2 {
			request.Events = append(request.Events, grantOf(batch[i], time.Hour)...)
		}
		if _, err := r.records.WriteEvents(b.Context(), request); err != nil {
			b.Fatal(err)
		}
	}
	return r
}

func (r *httpReplica) url(scheme string) string { return scheme + "://" + r.httpAddress }

// startCannedHTTP returns the URL of a handler that repeats the replica's response about an
// allowed id.
func startCannedHTTP(b *testing.B, replica *httpReplica) string {
	b.Helper()
	conn, err := new(net.Dialer).DialContext(b.Context(), "tcp", replica.httpAddress)
	if err != nil {
		b.Fatal(err)
	}
	defer conn.Close()
	response, err := (&rawClient{conn: conn}).ask(httpCheck(replica.ids[0]))
	if err != nil {
		b.Fatal(err)
	}

	empty := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body)
		w.Header().Set("Content-Type", "application/json")
		_, _ = w.Write(response)
	}))
	b.Cleanup(empty.Close)
	return empty.URL
}

// driverCall is a kind of call.
type driverCall struct {
	Way string `json:"way"`
	URL string `json:"url"`

	isList    bool
	allowsAll bool
}

// driverTurn asks for a call at each position in the file of ids.
type driverTurn struct {
	driverCall
	Positions []int `json:"positions"`
}

// driverResult has the number of allowed ids in a turn, and the duration of each call.
type driverResult struct {
	Allowed     int             `json:"allowed"`
	Nanoseconds []time.Duration `json:"nanoseconds"`
}

// driver is a running program of drivers.
type driver struct {
	b       *testing.B
	pids    []int // of the driver and the replica
	turns   *json.Encoder
	results *json.Decoder
}

func startDriver(b *testing.B, language string, replica *httpReplica) *driver {
	b.Helper()
	command := drivers[language]
	if _, err := exec.LookPath(command[0]); err != nil {
		b.Skip(err)
	}

	ids := filepath.Join(b.TempDir(), "ids")
	if err := os.WriteFile(ids, []byte(strings.Join(replica.ids, "\n")), 0o600); err != nil {
		b.Fatal(err)
	}

	args := slices.Concat(command[1:], []string{ids, permission, replica.ca})
	cmd := exec.CommandContext(b.Context(), command[0], args...)
	cmd.Env = append(os.Environ(), "PYTHONPATH=../clients/python")
	cmd.Stderr = os.Stderr
	input, err := cmd.StdinPipe()
	if err != nil {
		b.Fatal(err)
	}
	output, err := cmd.StdoutPipe()
	if err != nil {
		b.Fatal(err)
	}

	if err := cmd.Start(); err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() { _ = cmd.Wait() }) // the end of the context kills it
	return &driver{
		b: b, pids: []int{cmd.Process.Pid, replica.PID()},
		turns: json.NewEncoder(input), results: json.NewDecoder(output),
	}
}

// run makes calls about random ids, verifies how many are allowed, and returns their durations.
func (d *driver) run(call driverCall, calls int) []time.Duration {
	d.b.Helper()
	turn := driverTurn{driverCall: call}
	want := 0
	for range calls {
		position := rand.IntN(languageSubjects - listLength)
		turn.Positions = append(turn.Positions, position)

		switch {
		case call.isList:
			want += listLength / 2
		case call.allowsAll || position%2 == 0:
			want++
		}
	}

	if err := d.turns.Encode(turn); err != nil {
		d.b.Fatal(err)
	}
	var result driverResult
	if err := d.results.Decode(&result); err != nil {
		d.b.Fatalf("%+v: %v", call, err)
	}
	if result.Allowed != want {
		d.b.Fatalf("%+v: %d ids are allowed, want %d", call, result.Allowed, want)
	}
	return result.Nanoseconds
}

// cpuSide warms a call up, and returns a side that measures its CPU time in microseconds.
func (d *driver) cpuSide(unit string, call driverCall, callsPerTurn int) side {
	d.run(call, warmupTurns*callsPerTurn)
	return side{unit, func() float64 {
		before := d.usedCPU()
		d.run(call, callsPerTurn)
		return float64(d.usedCPU()-before) / 1e3 / float64(callsPerTurn)
	}}
}

// usedCPU returns the CPU time of the driver and the replica. It reads their CPU-time clocks,
// because the ticks of /proc are too coarse for a turn.
func (d *driver) usedCPU() (total time.Duration) {
	for _, pid := range d.pids {
		clock := int32(^pid<<3 | 2) // as clock_getcpuclockid(3) computes it
		var used unix.Timespec
		if err := unix.ClockGettime(clock, &used); err != nil {
			d.b.Fatal(err)
		}
		total += time.Duration(used.Nano())
	}
	return total
}
