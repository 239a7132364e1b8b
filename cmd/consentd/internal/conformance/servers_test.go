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

	// The people of each replica, and the outcomes of their checks.
	anna, allowed = "anna@example.com", "CONSENT"
	ben, denied   = "ben@example.com", "WITHDRAWN"

	// patient is a timeout in milliseconds that no check reaches on a slow machine.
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

// startReplica starts a replica with anna and ben. By default, its staleness bound is so long that
// a slow machine makes no check fail.
func startReplica(t *testing.T, program clitest.Program, flags ...string) *server {
	t.Helper()
	s := &server{httpAddr: newSocket(t)}
	flags = append([]string{"--http-listen", s.httpAddr, "--max-staleness", "30s"}, flags...)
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

// metric returns the sum of the series of a metric that have all of some labels.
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

// calls returns the number of calls of a method that have started.
func (s *server) calls(t *testing.T, method string) int {
	t.Helper()
	return s.metric(t, "grpc_server_started_total", `grpc_method="`+method+`"`,
		"PermissionService")
}

// use returns a client of a server, once its checks take the path. config.URL may name a proxy.
func (p path) use(t *testing.T, s *server, config clientConfig) caller {
	t.Helper()
	config.URL = cmp.Or(config.URL, p.address(s))
	c := p.connect(t, config)
	p.awaitUse(t, s, c)
	return c
}

// awaitUse makes checks until the server has the streams of the path, and gets no single requests.
func (p path) awaitUse(t *testing.T, s *server, c caller) {
	t.Helper()
	testwait.For(t, "the use of "+p.name, func() bool {
		hasStreams := s.calls(t, "StreamCheck") >= p.streams
		requests := s.calls(t, "Check")

		// A short timeout may be too short for a slow machine.
		allAnswered := true
		for range 40 {
			outcome := c.check(anna)
			if outcome != allowed && !isError(outcome) {
				t.Fatalf("the outcome is %q, want %q", outcome, allowed)
			}
			allAnswered = allAnswered && outcome == allowed
		}
		isInUse := p.streams == 0 || hasStreams && s.calls(t, "Check") == requests
		return allAnswered && isInUse
	})
}

// awaitCounts waits for the numbers of checks with each outcome, on top of earlier ones. A server
// counts an answer just after it has sent it.
func (s *server) awaitCounts(t *testing.T, before, more counts) {
	t.Helper()
	want := counts{
		before.answered + more.answered, before.rejected + more.rejected,
		before.failed + more.failed,
	}

	var got counts
	testwait.For(t, "the counts of the checks", func() bool {
		got = s.counts(t)
		return got.sum() >= want.sum()
	})
	if got != want {
		t.Errorf("the server has counted %+v, want %+v", got, want)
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
	// An unknown permission is the marker: the checks before it were counted when it is.
	before := s.counts(t).rejected
	c(driverCall{Action: "check", Subject: anna, Permission: "unknown"})
	testwait.For(t, "the count of a check", func() bool { return s.counts(t).rejected > before })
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
		t.Fatalf("%+v", result)
	}
	return result.Stdout
}

// add adds the caller "shop", and returns the file with its token.
func (f callersFile) add(t *testing.T, flags ...string) (tokenFile string) {
	t.Helper()
	token := f.change(t, append([]string{"add", "shop", "--role", "check"}, flags...)...)
	return clitest.WriteFile(t, "token", token)
}
