//go:build unix

package conformance_test

import (
	"cmp"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/testwait"
)

const (
	permission = "recommendations/web"

	// Every replica is seeded with these subjects. Each is paired with its expected check outcome.
	anna, allowed = "anna@example.com", "CONSENT"
	ben, denied   = "ben@example.com", "WITHDRAWN"

	// patient is a timeout in milliseconds that is long enough even on a slow machine.
	patient = 60_000
)

// server is a replica or a sidecar with both APIs on Unix sockets.
type server struct {
	*clitest.ServerProcess
	httpAddr string
}

func newSocket(t *testing.T) string {
	t.Helper()
	return "unix://" + filepath.Join(clitest.ShortDir(t), "http.sock")
}

// startReplica starts a replica seeded with anna and ben.
func startReplica(t *testing.T, program clitest.Program, flags ...string) *server {
	t.Helper()
	s := &server{httpAddr: newSocket(t)}
	flags = append([]string{"--http-listen", s.httpAddr}, flags...)
	s.ServerProcess = program.Replica(t, filepath.Join(t.TempDir(), "data"), flags...)

	s.grant(t, anna)
	s.grant(t, ben)
	clitest.Must(t, s.Addr, "record", "withdraw", ben, permission)
	return s
}

func (s *server) grant(t *testing.T, subject string) {
	t.Helper()
	args := append([]string{"record", "grant", subject, permission}, clitest.ProofArgs...)
	clitest.Must(t, s.Addr, args...)
}

func startSidecar(
	t *testing.T, program clitest.Program, upstream *server, flags ...string,
) *server {
	t.Helper()
	s := &server{httpAddr: newSocket(t)}
	flags = append([]string{"--http-listen", s.httpAddr}, flags...)
	s.ServerProcess = program.Sidecar(t, upstream.Addr, flags...)
	return s
}

// metric returns the sum of the named metric's series that have all the given labels.
func (s *server) metric(t *testing.T, name string, labels ...string) (sum int) {
	t.Helper()
	_, page := s.Get(t, "/metrics")
	for line := range strings.Lines(page) {
		series, value, _ := strings.Cut(strings.TrimSpace(line), " ")
		matches := strings.HasPrefix(series, name+"{")
		for _, label := range labels {
			matches = matches && strings.Contains(series, label)
		}
		if !matches {
			continue
		}

		n, err := strconv.ParseFloat(value, 64)
		if err != nil {
			t.Fatal(err)
		}
		sum += int(n)
	}
	return sum
}

// calls returns the number of started RPCs for a method.
func (s *server) calls(t *testing.T, method string) int {
	t.Helper()
	return s.metric(t, "grpc_server_started_total", `grpc_method="`+method+`"`,
		"PermissionService")
}

// use connects a client to s and waits until its checks use the expected transport. config.URL may
// point to a proxy.
func (p path) use(t *testing.T, s *server, config clientConfig) caller {
	t.Helper()
	config.URL = cmp.Or(config.URL, p.address(s))
	c := p.connect(t, config)
	p.awaitUse(t, s, c)
	return c
}

// awaitUse sends checks until the server has the expected streams, and receives unary requests only
// if the path has no streams. A slow first request can leave a client at its fallback for a while.
func (p path) awaitUse(t *testing.T, s *server, c caller) {
	t.Helper()
	testwait.For(t, "checks to use path "+p.name, func() bool {
		hasStreams := s.calls(t, "StreamCheck") >= p.streams
		requests := s.calls(t, "Check")

		// Retry on errors, because checks may time out on a slow machine.
		allAnswered := true
		for range 40 {
			outcome := c.check(anna)
			if outcome != allowed && !isError(outcome) {
				t.Fatalf("check(anna) = %q, want %q", outcome, allowed)
			}
			allAnswered = allAnswered && outcome == allowed
		}
		gotRequests := s.calls(t, "Check") > requests
		return allAnswered && hasStreams && gotRequests == (p.streams == 0)
	})
}

// awaitCounts waits until the check counters equal before plus more. The server increments a
// counter just after sending the response.
func (s *server) awaitCounts(t *testing.T, before, more counts) {
	t.Helper()
	want := counts{
		before.answered + more.answered, before.rejected + more.rejected,
		before.failed + more.failed,
	}

	var got counts
	testwait.For(t, "the checks to be counted", func() bool {
		got = s.counts(t)
		return got.sum() >= want.sum()
	})
	if got != want {
		t.Errorf("consentd_checks_total = %+v, want %+v", got, want)
	}
}

// counts are the values of consentd_checks_total, by outcome.
type counts struct{ answered, rejected, failed int }

func (c counts) sum() int { return c.answered + c.rejected + c.failed }

func (s *server) counts(t *testing.T) counts {
	t.Helper()
	of := func(outcome string) int {
		return s.metric(t, "consentd_checks_total", `outcome="`+outcome+`"`)
	}
	return counts{of("answered"), of("rejected"), of("failed")}
}

// settledCounts returns the counts once they include all checks that have been answered.
func (s *server) settledCounts(t *testing.T, c caller) counts {
	t.Helper()
	// A check for an unknown permission acts as a barrier. Once it is counted, all earlier checks
	// have been counted too.
	before := s.counts(t).rejected
	c(driverCall{Action: "check", Subject: anna, Permission: "unknown"})
	testwait.For(t, "a check to be counted", func() bool { return s.counts(t).rejected > before })
	return s.counts(t)
}

// callersFile is the callers file of a sidecar.
type callersFile string

func newCallersFile(t *testing.T) callersFile {
	t.Helper()
	f := callersFile(filepath.Join(t.TempDir(), "callers.yaml"))
	f.change(t, "add", "admin", "--role", "operate")
	return f
}

// change runs a subcommand of consentd caller, and returns its output.
func (f callersFile) change(t *testing.T, args ...string) string {
	t.Helper()
	result := clitest.Run(t, append([]string{"caller", "--callers", string(f)}, args...)...)
	if result.Code != 0 {
		t.Fatalf("consentd caller %q = %+v, want success", args, result)
	}
	return result.Stdout
}

// add adds the caller "shop", and returns the file with its token.
func (f callersFile) add(t *testing.T, flags ...string) (tokenFile string) {
	t.Helper()
	token := f.change(t, append([]string{"add", "shop", "--role", "check"}, flags...)...)
	return clitest.WriteFile(t, "token", token)
}
