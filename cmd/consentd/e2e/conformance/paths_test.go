//go:build unix

// Package conformance_test runs the same tests for every client and transport (a "path") against
// real server processes. A test begins once the server's metrics show that the transport is in use.
// Together with package clients, it tests the contract in clients/DESIGN.md.
package conformance_test

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"io"
	"log/slog"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/consentd/consentd/client"
	"github.com/consentd/consentd/cmd/internal/cli/root"
	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/testexec"
	"github.com/consentd/consentd/internal/test/testlong"
)

func TestMain(m *testing.M) { clitest.Main(m, root.Main, root.Run) }

// path is a combination of a client and a transport.
type path struct {
	name string
	// streams is the number of streams that the server sees once the transport is in use. It is 0
	// for a client that sends only unary requests.
	streams int
	options []client.Option // Go SDK options
	driver  []string        // driver command for a non-Go client
}

var paths = []path{
	{name: "gRPC", streams: 1, options: []client.Option{client.WithoutDirectConnections()}},
	{name: "direct", streams: 2},
	{name: "Node", streams: 1, driver: []string{"node", "testdata/driver.js"}},
	{name: "Python", streams: 1, driver: python("threads")},
	{name: "asyncio", streams: 1, driver: python("asyncio")},
	{name: "Java", streams: 1, driver: java("stream")},
	{name: "JavaRequests", driver: java("requests")},
	{name: "PHP", driver: []string{"php", "testdata/driver.php"}},
}

func java(transport string) []string {
	return []string{
		"java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "io.github.consentd.Driver", transport,
	}
}

func python(concurrency string) []string {
	return []string{"python3", "-B", "testdata/driver.py", concurrency}
}

// forEachPath runs a subtest for each client and transport.
func forEachPath(t *testing.T, test func(*testing.T, path)) {
	t.Helper()
	for _, p := range paths {
		t.Run(p.name, func(t *testing.T) {
			t.Parallel()
			if p.driver != nil {
				requireProgram(t, p.driver[0])
			}
			test(t, p)
		})
	}
}

// forEachTCPPath runs a subtest for each client and transport that supports TCP.
func forEachTCPPath(t *testing.T, test func(*testing.T, path)) {
	t.Helper()
	forEachPath(t, func(t *testing.T, p path) { //nolint:thelper // a subtest
		if p.name == "direct" {
			t.Skip("direct connections need a Unix socket")
		}
		test(t, p)
	})
}

// wantHalf requires a scenario to succeed in two of four attempts. It omits the attempts that can't
// change the result.
//
// It is only for the JavaScript, Python, Java and PHP clients, in scenarios that depend on their
// timers. They run in other processes and wait on real sockets, so testing/synctest can't simulate
// their time, and a busy machine can exceed their timeouts. The Go SDK gets one attempt.
func wantHalf(t *testing.T, want string, succeeds func() bool) {
	t.Helper()
	const attempts = 4
	for successes, failures := 0, 0; successes < attempts/2; {
		if succeeds() {
			successes++
			continue
		}

		failures++
		t.Logf("attempt %d failed", successes+failures)
		if failures > attempts/2 {
			t.Fatalf("%d of %d attempts failed, want %s in at least half", failures, attempts, want)
		}
	}
}

// compileJava compiles the Java client and its driver into clitest.Dir.
var compileJava = sync.OnceValues(func() ([]byte, error) {
	return exec.Command("javac", "-J-XX:TieredStopAtLevel=1", "-d", clitest.Dir, "-sourcepath",
		"../../../../clients/java/src/main/java", "testdata/Driver.java").CombinedOutput()
})

func requireProgram(t *testing.T, name string) {
	t.Helper()
	testlong.SkipUnlessFull(t)
	if _, err := exec.LookPath(name); err != nil && os.Getenv("CI") != "true" {
		t.Skip(err)
	}

	if name == "java" {
		requireProgram(t, "javac")
		if out, err := compileJava(); err != nil {
			t.Fatalf("javac: %v\n%s", err, out)
		}
	}
}

// clientConfig configures a test client.
type clientConfig struct {
	URL       string `json:"url"`
	Fallback  string `json:"fallback,omitempty"`
	TokenFile string `json:"tokenFile,omitempty"`
	Timeout   int    `json:"timeout"` // in milliseconds

	WriteTimeout int `json:"writeTimeout"` // in milliseconds; default: patient
}

// driverCall describes a call for the client under test to make.
type driverCall struct {
	ID          int    `json:"id"`
	Action      string `json:"action"` // "check", "vendors", "filter", "withdraw" or "pid"
	Subject     string `json:"subject"`
	Permission  string `json:"permission"`
	CancelAfter int    `json:"cancelAfter,omitempty"` // in milliseconds

	FullyConsistent bool `json:"fullyConsistent"` // for Python, Java and JavaScript

	Signals json.RawMessage `json:"signals,omitempty"` // for "vendors"
}

// driverResult is the outcome of a call: the decision reason for a check, the allowed vendors, the
// allowed ids for a filter, "done" for a write, "canceled", or "error " and the error reason.
type driverResult struct {
	ID      int    `json:"id"`
	Outcome string `json:"outcome"`
}

// caller makes a call, and returns its outcome. It is safe for concurrent use.
type caller func(driverCall) string

func (c caller) check(subject string) string {
	return c(driverCall{Action: "check", Subject: subject, Permission: permission})
}

func (c caller) filter(subject string) string {
	return c(driverCall{Action: "filter", Subject: subject, Permission: permission})
}

func (c caller) withdraw(subject string) string {
	return c(driverCall{Action: "withdraw", Subject: subject, Permission: permission})
}

// url formats a TCP address as the client expects it.
func (p path) url(address string) string {
	if p.driver != nil {
		return "http://" + address
	}
	return address
}

// address returns the server's HTTP or gRPC address, depending on the client.
func (p path) address(s *server) string {
	if p.driver != nil {
		return s.httpAddr
	}
	return s.Addr
}

// connect returns a client that is closed when the test ends.
func (p path) connect(t *testing.T, config clientConfig) caller {
	t.Helper()
	config.WriteTimeout = cmp.Or(config.WriteTimeout, patient)
	if p.driver != nil {
		return startDriver(t, p.driver, config)
	}

	token := client.WithTokenFile(config.TokenFile)
	options := append([]client.Option{
		token, client.WithoutWaiting(), client.WithLogger(slog.New(slog.DiscardHandler)),
		client.WithTimeout(time.Duration(config.Timeout) * time.Millisecond),
		client.WithWriteTimeout(time.Duration(config.WriteTimeout) * time.Millisecond),
	}, p.options...)
	if config.Fallback != "" {
		options = append(options, client.WithFallback(config.Fallback, token))
	}

	c := clitest.SDK(t, config.URL, options...)
	return func(call driverCall) string { return callSDK(t.Context(), c, call) }
}

func callSDK(ctx context.Context, c *client.Client, call driverCall) (outcome string) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	if call.CancelAfter > 0 {
		time.AfterFunc(time.Duration(call.CancelAfter)*time.Millisecond, cancel)
	}

	var err error
	switch call.Action {
	case "filter":
		ids, _ := c.Filter(ctx, call.Permission, []string{call.Subject})
		return strings.Join(ids, ",")
	case "vendors":
		outcome, err = allowedVendors(ctx, c, call)
	case "withdraw":
		outcome, err = "done", c.Withdraw(ctx, call.Subject, call.Permission)
	default:
		var answer client.Answer
		question := client.Question{Subject: call.Subject, Permission: call.Permission}
		question.Consistency.Full = call.FullyConsistent
		answer, err = c.Check(ctx, question)
		outcome = answer.Reason.String()
	}

	switch failure, hasReason := errors.AsType[*client.Error](err); {
	case err == nil:
		return outcome
	case errors.Is(err, context.Canceled):
		return "canceled"
	case hasReason:
		return "error " + failure.Reason
	default:
		return "error "
	}
}

// driver is a program in testdata that makes calls through a non-Go client.
type driver struct {
	mu      sync.Mutex
	calls   *json.Encoder
	waiting []chan string // indexed by call id
	ended   chan struct{}
}

func startDriver(t *testing.T, command []string, config clientConfig) caller {
	t.Helper()
	encoded, err := json.Marshal(config)
	if err != nil {
		t.Fatal(err)
	}
	args := slices.Concat(command[1:], []string{string(encoded)})
	cmd := testexec.CommandContext(t.Context(), command[0], args...)
	cmd.Env = append(os.Environ(), "PYTHONPATH=../../../../clients/python", "CLASSPATH="+clitest.Dir)
	cmd.Stderr = t.Output()

	input, inputErr := cmd.StdinPipe()
	output, outputErr := cmd.StdoutPipe()
	if err := errors.Join(inputErr, outputErr, cmd.Start()); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = cmd.Wait() }) // killed when the context is canceled

	d := &driver{calls: json.NewEncoder(input), ended: make(chan struct{})}
	go d.readResults(output)
	return func(call driverCall) string {
		if call.Action == "pid" {
			return strconv.Itoa(cmd.Process.Pid)
		}
		return d.call(call)
	}
}

func (d *driver) readResults(output io.Reader) {
	defer close(d.ended)
	results := json.NewDecoder(output)
	for {
		var result driverResult
		if results.Decode(&result) != nil {
			return
		}
		d.mu.Lock()
		d.waiting[result.ID] <- result.Outcome
		d.mu.Unlock()
	}
}

func (d *driver) call(call driverCall) string {
	outcome := make(chan string, 1)
	d.mu.Lock()
	call.ID = len(d.waiting)
	d.waiting = append(d.waiting, outcome)
	_ = d.calls.Encode(call) // fails only if the driver has exited
	d.mu.Unlock()

	select {
	case result := <-outcome:
		return result
	case <-d.ended:
		return "the driver has ended"
	case <-time.After(2 * time.Minute):
		return "the call hangs"
	}
}
