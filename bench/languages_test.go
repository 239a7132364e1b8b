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

	"github.com/google/uuid"
	"golang.org/x/sys/unix"

	"github.com/consentd/consentd/internal/test/testca"
	"github.com/consentd/consentd/internal/test/testexec"
	"github.com/consentd/consentd/internal/test/testnet"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// The benchmarks of this file measure the client packages against servers in other processes. A
// driver makes the calls. Its arguments are a file of ids, the permission and the file of the CA.
// It reads a driverTurn from each line of its input, and prints a driverResult.

const (
	languageSubjects = 20_000
	listLength       = 100 // ids of a list, as in the drivers for Python and Node

	// Warm-up turns aren't measured. They let the JIT compilers finish.
	warmupTurns     = 10
	javaWarmupTurns = 40
)

var drivers = map[string][]string{
	"go":     {"go", "run", "-C", "rivals", "./driver"}, // that module has the other clients
	"python": {"/usr/bin/python3", "-B", "testdata/languages/driver.py"},
	"node":   {"node", "testdata/languages/driver.js"},
	"java":   {"java", "testdata/languages/Driver.java"},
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

// driverCall is a kind of call.
type driverCall struct {
	Way string `json:"way"`
	URL string `json:"url"`
	// Callers is the number of concurrent callers. Python uses asyncio for more than one.
	Callers int `json:"callers,omitempty"`
	// Length is the number of consecutive ids in a call. The default is one.
	Length int `json:"length"`
	// NewEvery makes Go and Java replace every nth id of a call, from the first, with a new UUID.
	NewEvery int `json:"new_every"`

	isWrite bool
}

// allowedAt returns the number of allowed ids that a call at a position must report.
func (c driverCall) allowedAt(position int) (allowed int) {
	for i := range max(1, c.Length) {
		isNew := c.NewEvery > 0 && i%c.NewEvery == 0
		if c.isWrite || !isNew && (position+i)%2 == 0 {
			allowed++
		}
	}
	return allowed
}

// driverTurn asks for a call at each position in the file of ids.
type driverTurn struct {
	driverCall
	Positions []int `json:"positions"`
}

// driverResult has the number of allowed ids in a turn, the duration of each call, and that of the
// turn.
type driverResult struct {
	Allowed     int             `json:"allowed"`
	Nanoseconds []time.Duration `json:"nanoseconds"`
	Elapsed     time.Duration   `json:"elapsed"`
}

// driver is a running program of drivers.
type driver struct {
	b           *testing.B
	pids        []int // of the driver and the replica
	warmupTurns int
	turns       *json.Encoder
	results     *json.Decoder
}

func startDriver(b *testing.B, language string, replica *httpReplica) *driver {
	b.Helper()
	d := launchDriver(b, language, replica.ids, permission, replica.ca)
	d.pids = append(d.pids, replica.PID())
	return d
}

func launchDriver(b *testing.B, language string, subjects []string, permission, ca string) *driver {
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
	cmd := testexec.CommandContext(b.Context(), command[0], args...)
	cmd.Env = append(os.Environ(), "PYTHONPATH=../clients/python")
	warmup := warmupTurns
	if language == "java" {
		warmup = javaWarmupTurns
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
	b.Cleanup(func() { _ = cmd.Wait() }) // the end of the context kills it
	return &driver{
		b: b, pids: []int{cmd.Process.Pid}, warmupTurns: warmup,
		turns: json.NewEncoder(input), results: json.NewDecoder(output),
	}
}

// compileJavaClient returns a directory with the classes of clients/java.
func compileJavaClient(b *testing.B) string {
	b.Helper()
	if _, err := exec.LookPath("javac"); err != nil {
		b.Skip(err)
	}

	const sources = "../clients/java/src/main/java"
	classes := b.TempDir()
	javac := exec.CommandContext(b.Context(), "javac", "-XDstringConcat=inline", "-d", classes,
		"-sourcepath", sources, sources+"/io/github/consentd/Consentd.java")
	if out, err := javac.CombinedOutput(); err != nil {
		b.Fatalf("%v\n%s", err, out)
	}
	return classes
}

// run makes calls about random ids, verifies how many are allowed, and returns their durations.
func (d *driver) run(call driverCall, calls int) []time.Duration {
	d.b.Helper()
	return d.runTurn(call, calls).Nanoseconds
}

// runTurn is run with the whole result.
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
		d.b.Fatalf("%+v: %v", call, err)
	}
	if result.Allowed != want {
		d.b.Fatalf("%+v: %d ids are allowed, want %d", call, result.Allowed, want)
	}
	return result
}

// cpuSide warms a call up, and returns a side that measures its CPU time in microseconds.
func (d *driver) cpuSide(unit string, call driverCall, callsPerTurn int) side {
	d.run(call, d.warmupTurns*callsPerTurn)
	return side{unit, func() float64 {
		before := preciseCPU(d.b, d.pids)
		d.run(call, callsPerTurn)
		return float64(preciseCPU(d.b, d.pids)-before) / 1e3 / float64(callsPerTurn)
	}}
}

// preciseCPU returns the CPU time of some processes. It reads their CPU-time clocks, because the
// ticks of /proc are too coarse for a turn.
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
