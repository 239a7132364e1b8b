//go:build linux

package bench_test

import (
	"crypto/x509"
	"encoding/json"
	"math/rand/v2"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"
	"uuid"

	"golang.org/x/sys/unix"

	"github.com/consentd/consentd/internal/test/testca"
	"github.com/consentd/consentd/internal/test/testexec"
	"github.com/consentd/consentd/internal/test/testnet"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// The benchmarks in this file measure the client libraries against servers in other processes. A
// driver program makes the calls. Its arguments are an id file, the permission and a CA file. For
// each driverTurn line on stdin, it prints a driverResult.

const (
	languageSubjects = 20_000
	listLength       = 100 // ids per list; matches the Python and Node drivers
)

// warmupTurns is the number of unmeasured turns. They give the JIT compilers time to finish.
var warmupTurns = map[string]int{"go": 5, "python": 5, "node": 20, "java": 60}

var drivers = map[string][]string{
	"go":     {"go", "run", "-C", "rivals", "./driver"}, // the module with third-party clients
	"python": {"/usr/bin/python3", "-B", "testdata/languages/driver.py"},
	"node":   {"node", "testdata/languages/driver.js"},
	"java":   {"java", "Driver"},
}

// BenchmarkListCost compares the combined client and server CPU time for a list of 100 ids and for
// a single check.
func BenchmarkListCost(b *testing.B) {
	replica := startHTTPReplica(b)
	for _, test := range []struct{ language, way string }{
		{"python", "segment"}, {"python", "reasons"}, {"node", "segment"}, {"node", "filter"},
	} {
		for _, scheme := range []string{"http", "https"} {
			b.Run(test.language+"/"+test.way+"/"+scheme, func(b *testing.B) {
				d := startDriver(b, test.language, replica)
				list := driverCall{Way: test.way, URL: replica.url(scheme), Length: listLength}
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

// httpReplica is a replica that serves HTTP to local callers with and without TLS. Its ids are
// random UUIDs. Ids at even indexes are allowed, and the rest have no record.
type httpReplica struct {
	*process
	httpAddress string
	ca          string
	ids         []string
}

func startHTTPReplica(b *testing.B) *httpReplica {
	b.Helper()
	if testing.Short() {
		b.Skip("skipping in short mode: starts long-running processes")
	}
	return startHTTPReplicaEvenIfShort(b)
}

func startHTTPReplicaEvenIfShort(b *testing.B) *httpReplica {
	b.Helper()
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
		r.ids = append(r.ids, uuid.New().String())
	}
	r.allowEven(b, r.ids)
	return r
}

// allowEven writes consents for the ids at even indexes.
func (p *process) allowEven(b *testing.B, ids []string) {
	b.Helper()
	for batch := range slices.Chunk(ids, 500) {
		request := new(consentv1.WriteEventsRequest)
		for i := 0; i < len(batch); i += 2 {
			request.Events = append(request.Events, grantOf(batch[i], time.Hour)...)
		}
		if _, err := p.records.WriteEvents(b.Context(), request); err != nil {
			b.Fatal(err)
		}
	}
}

func (r *httpReplica) url(scheme string) string { return scheme + "://" + r.httpAddress }

// driverCall describes the call that a driver should make.
type driverCall struct {
	Way string `json:"way"`
	URL string `json:"url"`
	// Callers is the number of concurrent callers. Python uses asyncio for more than one.
	Callers int `json:"callers,omitempty"`
	// Length is the number of consecutive ids in a call. The default is one.
	Length int `json:"length"`
	// NewEvery makes the Go and Java drivers replace every nth id in a call with a new UUID,
	// starting with the first id.
	NewEvery int `json:"new_every"`
	// NewPercent makes the Go driver replace the id with a new UUID in this share of the calls.
	NewPercent int `json:"new_percent,omitempty"`
	// TokenFile makes the client send a token. The Go SDK then uses TLS too.
	TokenFile string `json:"token_file,omitempty"`
	// BidFile has the bid requests for the Java and Node drivers: see writeBids.
	BidFile string `json:"bid_file,omitempty"`

	isWrite bool
}

// allowedAt returns the expected number of allowed ids for a call that starts at position.
func (c driverCall) allowedAt(position int) (allowed int) {
	if position%100 < c.NewPercent {
		return 0
	}
	for i := range max(1, c.Length) {
		isNew := c.NewEvery > 0 && i%c.NewEvery == 0
		if c.isWrite || !isNew && (position+i)%2 == 0 {
			allowed++
		}
	}
	return allowed
}

// driverTurn tells a driver to make one call for each listed position in the id file.
type driverTurn struct {
	driverCall
	Positions []int `json:"positions"`
}

// driverResult holds a round's number of allowed ids, per-call latencies and total duration.
type driverResult struct {
	Allowed     int             `json:"allowed"`
	Nanoseconds []time.Duration `json:"nanoseconds"`
	Elapsed     time.Duration   `json:"elapsed"`
}

// driver is a running driver process.
type driver struct {
	b           *testing.B
	pids        []int // the driver's and the replica's PIDs
	warmupTurns int
	turns       *json.Encoder
	results     *json.Decoder
}

func startDriver(b *testing.B, language string, replica *httpReplica) *driver {
	b.Helper()
	d := launchDriver(b, language, anyCPU, replica.ids, permission, replica.ca)
	d.pids = append(d.pids, replica.PID())
	return d
}

func launchDriver(
	b *testing.B, language string, cpus cpuList, subjects []string, permission, ca string,
) *driver {
	b.Helper()
	command := drivers[language]
	if _, err := exec.LookPath(command[0]); err != nil {
		b.Skip(err)
	}

	ids := filepath.Join(b.TempDir(), "ids")
	if err := os.WriteFile(ids, []byte(strings.Join(subjects, "\n")), 0o600); err != nil {
		b.Fatal(err)
	}

	args := slices.Concat(command[1:], []string{ids, permission, ca})
	program, args := cpus.pin(command[0], args)
	cmd := testexec.CommandContext(b.Context(), program, args...)
	cmd.Env = append(os.Environ(), "PYTHONPATH=../clients/python")
	if language == "java" {
		cmd.Env = append(cmd.Env, "CLASSPATH="+compileJavaClient(b))
	}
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
	b.Cleanup(func() { _ = cmd.Wait() }) // canceling the context kills the process
	return &driver{
		b: b, pids: []int{cmd.Process.Pid}, warmupTurns: warmupTurns[language],
		turns: json.NewEncoder(input), results: json.NewDecoder(output),
	}
}

// in returns the same driver for use in a sub-benchmark.
func (d *driver) in(b *testing.B) *driver {
	shared := *d
	shared.b = b
	return &shared
}

// compileJavaClient returns a directory with the classes of clients/java and the driver.
func compileJavaClient(b *testing.B) string {
	b.Helper()
	if _, err := exec.LookPath("javac"); err != nil {
		b.Skip(err)
	}

	const sources = "../clients/java/src/main/java"
	classes := b.TempDir()
	javac := exec.CommandContext(b.Context(), "javac", "-J-XX:TieredStopAtLevel=1",
		"-XDstringConcat=inline", "-d", classes,
		"-sourcepath", sources, sources+"/io/github/consentd/Consentd.java",
		"testdata/languages/Driver.java")
	if out, err := javac.CombinedOutput(); err != nil {
		b.Fatalf("javac failed: %v\n%s", err, out)
	}
	return classes
}

// run makes calls for random ids, verifies the number of allowed ids, and returns the call
// latencies.
func (d *driver) run(call driverCall, calls int) []time.Duration {
	d.b.Helper()
	return d.runTurn(call, calls).Nanoseconds
}

// runTurn is like run, but returns the full result.
func (d *driver) runTurn(call driverCall, calls int) driverResult {
	d.b.Helper()
	turn := driverTurn{driverCall: call}
	want := 0
	for range calls {
		position := rand.IntN(languageSubjects - call.Length)
		turn.Positions = append(turn.Positions, position)
		want += call.allowedAt(position)
	}

	if err := d.turns.Encode(turn); err != nil {
		d.b.Fatal(err)
	}
	var result driverResult
	if err := d.results.Decode(&result); err != nil {
		d.b.Fatalf("failed to read the driver's result for %+v: %v", call, err)
	}
	if result.Allowed != want {
		d.b.Fatalf("call %+v allowed %d ids, want %d", call, result.Allowed, want)
	}
	return result
}

// cpuSide warms up the call, and returns a benchmark side that measures its CPU time in
// microseconds.
func (d *driver) cpuSide(unit string, call driverCall, callsPerTurn int) side {
	d.run(call, d.warmupTurns*callsPerTurn)
	return side{unit, func() float64 {
		before := preciseCPU(d.b, d.pids)
		d.run(call, callsPerTurn)
		return float64(preciseCPU(d.b, d.pids)-before) / 1e3 / float64(callsPerTurn)
	}}
}

// preciseCPU returns the total CPU time of the given processes. It reads their CPU-time clocks,
// because the tick counts in /proc are too coarse for one round.
func preciseCPU(b *testing.B, pids []int) (total time.Duration) {
	for _, pid := range pids {
		clock := int32(^pid<<3 | 2) // as clock_getcpuclockid(3) computes it
		var used unix.Timespec
		if err := unix.ClockGettime(clock, &used); err != nil {
			b.Fatal(err)
		}
		total += time.Duration(used.Nano())
	}
	return total
}
