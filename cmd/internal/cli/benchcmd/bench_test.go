package benchcmd_test

import (
	"bytes"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/consentd/consentd/bench/report"
	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/cmd/internal/cli/benchcmd"
	"github.com/consentd/consentd/cmd/internal/cli/root"
	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/internal/test/testnet"
)

func TestMain(m *testing.M) {
	benchcmd.NewRoot = root.NewCommand
	clitest.Main(m, root.Main, root.Run)
}

// runBench runs the bench command with the real binary and verifies that it leaves no temporary
// files behind.
func runBench(t *testing.T, args ...string) clitest.Result {
	t.Helper()
	scratch := clitest.ShortDir(t)
	got := clitest.Plain.Run(t, []string{"TMPDIR=" + scratch},
		append([]string{"bench"}, args...)...)
	left, err := os.ReadDir(scratch)
	if err != nil || len(left) > 0 {
		t.Errorf("ReadDir(TMPDIR) = %v, %v, want no files", left, err)
	}
	return got
}

// shortRun returns the arguments for a short measurement.
func shortRun(args ...string) []string {
	return append(
		[]string{"--duration", "1s", "--warmup", "200ms", "--subjects", "1000", "--no-progress"},
		args...,
	)
}

func readReport(t *testing.T, got clitest.Result) *report.Report {
	t.Helper()
	r, err := report.ReadReport(strings.NewReader(got.Stdout))
	if err != nil {
		t.Fatalf("ReadReport(): %v (exit code %d, stderr %q)", err, got.Code, got.Stderr)
	}
	return r
}

func TestBenchLocalReplica(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	page := filepath.Join(t.TempDir(), "report.html")
	got := runBench(
		t,
		shortRun(
			"--rate", "200", "-o", "json", "--require", "errors<100%,wrong=0,p50<1m", "--html",
			page,
		)...,
	)
	r := readReport(t, got)
	if got.Code != cli.ExitDone || got.Stderr != "" || !r.Met() || len(r.Verdicts) != 3 {
		t.Errorf("bench exit code = %d, stderr = %q, verdicts = %+v, want 0, no stderr, and 3 "+
			"verdicts met", got.Code, got.Stderr, r.Verdicts)
	}
	run := r.Runs[0]
	if run.Requests < 190 || run.Checked == 0 || run.Server == nil || run.Server.CPUSeconds <= 0 ||
		r.Environment.ServerInfo == "" {
		t.Errorf("run = %+v, environment = %+v, want at least 190 requests and server metrics",
			run, r.Environment)
	}
	text, err := os.ReadFile(page)
	if err != nil || !bytes.Contains(text, []byte("<svg")) {
		t.Errorf("ReadFile(HTML report) = %d bytes, %v, want a page with an SVG chart",
			len(text), err)
	}
}

func TestBenchThresholdNotMet(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	got := runBench(t, shortRun("--rate", "100", "--require", "p99<1us")...)
	if got.Code != cli.ExitThreshold || !strings.Contains(got.Stdout, "p99<1us") ||
		!strings.Contains(got.Stderr, "thresholds were not met") {
		t.Errorf("bench exit code = %d, stdout = %q, stderr = %q, want ExitThreshold for p99<1us",
			got.Code, got.Stdout, got.Stderr)
	}
}

func TestBenchRunningServer(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	p := clitest.Plain.Replica(t, filepath.Join(t.TempDir(), "data"), "--pprof")
	profiles := t.TempDir()
	args := shortRun(
		"--addr", p.Addr, "--ops", p.Ops, "--scenario", "mixed", "--rate", "100", "-o", "json",
		"--pprof", profiles,
	)
	first := readReport(t, runBench(t, args...))
	if first.Runs[0].Server == nil || first.Runs[0].Rate == 0 {
		t.Errorf("run = %+v, want server metrics and a non-zero rate", first.Runs[0])
	}
	for _, kind := range []string{"cpu", "heap"} {
		if info, err := os.Stat(filepath.Join(profiles, "mixed-server1."+kind+
			".pprof")); err != nil || info.Size() == 0 {
			t.Errorf("%s profile is missing or empty (err = %v)", kind, err)
		}
	}
	args[len(args)-1] = t.TempDir()
	// Run again with progress output, using a threshold that a busy machine also meets.
	again := runBench(t, append(append(args[:6:6], args[7:]...), "--require", "rate>=0")...)
	if again.Code != cli.ExitDone || strings.Contains(again.Stderr, "writing") {
		t.Errorf("second bench run: exit code = %d, stderr = %q, want 0 and the data set reused",
			again.Code, again.Stderr)
	}
	if got := runBench(
		t, shortRun("--addr", p.Addr, "--tenant", "default")...,
	); got.Code != cli.ExitFailed || !strings.Contains(got.Stderr, "an unused name") {
		t.Errorf("bench --tenant default: exit code = %d, stderr = %q, want the existing tenant "+
			"rejected", got.Code, got.Stderr)
	}
}

func TestBenchLeaderKill(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	got := runBench(
		t,
		shortRun(
			"--duration", "3s", "--scenario", "leader-kill", "--rate", "50", "-o", "json",
			"--require", "first-write<1m",
		)...,
	)
	r := readReport(t, got)
	if got.Code != cli.ExitDone || !r.Met() || r.Settings.Target != "3 replicas of its own" {
		t.Errorf("bench exit code = %d, stderr = %q, report = %+v, want a passing run on 3 local "+
			"replicas", got.Code, got.Stderr, r)
	}
	// Server is nil if the killed replica didn't restart in time.
	if used := r.Runs[0].Server; used != nil && used.CPUSeconds <= 0 {
		t.Errorf("CPUSeconds = %.3f, want > 0", used.CPUSeconds)
	}
}

func TestBenchSidecars(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	got := runBench(t,
		shortRun("--scenario", "withdraw", "--sidecars", "2", "--rate", "50", "-o", "json",
			"--require", "last-allow<1m,withdrawal-count>0")...)
	if r := readReport(t, got); got.Code != cli.ExitDone || !r.Met() {
		t.Errorf("bench exit code = %d, stderr = %q, verdicts = %+v, want 0 and all verdicts met",
			got.Code, got.Stderr, r.Verdicts)
	}
}

func TestBenchFleet(t *testing.T) {
	t.Parallel()
	got := runBench(t,
		shortRun("--scenario", "fleet", "--caches", "5", "--replicas", "1", "--write-rate", "0",
			"--rate", "50", "--duration", "300ms", "-o", "json",
			"--require", "replica-1-followers>0,replica-1-cpu>=0,generator-total-cpu>0")...)
	r := readReport(t, got)
	if got.Code != cli.ExitDone || r.Settings.Caches != 5 || r.Settings.WriteRate != 0 {
		t.Errorf("bench exit code = %d, stderr = %q, settings = %+v, want 0 with 5 caches and no "+
			"writes; verdicts: %+v", got.Code, got.Stderr, r.Settings, r.Verdicts)
	}
}

func TestBenchFindMax(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	got := runBench(
		t,
		shortRun(
			// Run long enough for a busy machine to complete at least one request.
			"--find-max", "--slo", "p99<1us", "--rate", "20", "--duration", "5s", "-o", "json",
		)...,
	)
	r := readReport(t, got)
	if s, _, found := r.Spread("max-rate"); got.Code != cli.ExitThreshold || !found || s.Max != 0 ||
		!strings.Contains(strings.Join(r.Runs[0].Notes, "\n"), "p99 needs 1,000 requests") {
		t.Errorf("bench exit code = %d, run = %+v, want ExitThreshold, max-rate 0, and a sample "+
			"size note", got.Code, r.Runs[0])
	}
}

func TestBenchInterrupted(t *testing.T) {
	t.Parallel()
	scratch := clitest.ShortDir(t)
	cmd := clitest.Plain.Command(
		t, "bench", "--duration", "5m", "--warmup", "0s", "--subjects", "1000", "-o",
		"json", "--pprof", t.TempDir(),
	)
	cmd.Env = append(cmd.Env, "TMPDIR="+scratch)
	var stdout bytes.Buffer
	stderr := &phraseWriter{phrase: "wrote ids", seen: make(chan struct{})}
	cmd.Stdout, cmd.Stderr = &stdout, stderr
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	<-stderr.seen
	interrupted := time.Now()
	if err := cmd.Process.Signal(os.Interrupt); err != nil {
		t.Fatal(err)
	}
	var exit *exec.ExitError
	if err := cmd.Wait(); !errors.As(err, &exit) || exit.ExitCode() != cli.ExitInterrupted {
		t.Errorf("Wait() after SIGINT = %v, want exit code %d", err, cli.ExitInterrupted)
	}
	if took := time.Since(interrupted); took > 2*time.Minute {
		t.Errorf("bench exited %s after SIGINT, want at most 2m", took)
	}
	r, err := report.ReadReport(&stdout)
	if err != nil || !r.Interrupted || len(r.Runs) != 1 {
		t.Errorf("ReadReport() = %+v, %v, want an interrupted report with 1 run", r, err)
	}
	if left, err := os.ReadDir(scratch); err != nil || len(left) > 0 {
		t.Errorf("ReadDir(TMPDIR) = %v, %v, want no files", left, err)
	}
}

// phraseWriter closes seen once its output contains phrase.
type phraseWriter struct {
	text   bytes.Buffer
	phrase string
	seen   chan struct{}
	found  bool
}

func (w *phraseWriter) Write(p []byte) (int, error) {
	n, err := w.text.Write(p)
	if !w.found && strings.Contains(w.text.String(), w.phrase) {
		w.found = true
		close(w.seen)
	}
	return n, err
}

func TestBenchCompare(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	write := func(name string, change func(*report.Report)) string {
		r := &report.Report{Schema: report.Schema,
			Settings: report.Settings{Scenario: "check", Loop: "open", Rate: 100},
			Runs: []report.Result{
				{
					Seconds: 1, Rate: 100, Offered: 100, Requests: 100,
					Latency: report.Latency{P50: 100, P99: 1000, Max: 2000},
				},
			}}
		change(r)
		path := filepath.Join(dir, name)
		file, err := os.Create(path)
		if err != nil {
			t.Fatal(err)
		}
		defer file.Close()
		if err := report.WriteJSON(file, r); err != nil {
			t.Fatal(err)
		}
		return path
	}
	before := write("old.json", func(*report.Report) {})
	slower := write("slower.json", func(r *report.Report) { r.Runs[0].Latency.P99 = 2000 })
	fleet := write("fleet.json", func(r *report.Report) {
		r.Settings.Caches, r.Settings.WriteRate = 100, 10
	})
	other := write("other.json", func(r *report.Report) { r.Settings.Scenario = "write" })
	for _, test := range []struct {
		name  string
		args  []string
		code  int
		words string
	}{
		{"nothing allowed", []string{before, slower}, cli.ExitDone, "p99"},
		{"within", []string{before, slower, "--max-regress", "p99=150%"}, cli.ExitDone, "p99"},
		{"worse", []string{before, slower, "--max-regress", "p99=5%"}, cli.ExitThreshold,
			"regression exceeds --max-regress"},
		{"better", []string{slower, before, "--max-regress", "p99=5%"}, cli.ExitDone, "p99"},
		{"another scenario", []string{before, other}, cli.ExitFailed, "scenario"},
		{"other caches", []string{before, fleet}, cli.ExitFailed, "caches"},
		{"another write rate", []string{before, fleet}, cli.ExitFailed, "write rate"},
		{"one file", []string{before}, cli.ExitUsage, "expected two reports"},
		{"no file", []string{before, dir + "/none"}, cli.ExitFailed, "none"},
		{"no limit", []string{before, slower, "--max-regress", "p99"}, cli.ExitUsage,
			"--max-regress"},
	} {
		got := clitest.Call{Args: append([]string{"bench", "compare"}, test.args...)}.Run(t)
		if got.Code != test.code || !strings.Contains(got.Stdout+got.Stderr, test.words) {
			t.Errorf("%s: bench compare exit code = %d, want %d and output containing %q; "+
				"got:\n%s%s", test.name, got.Code, test.code, test.words, got.Stdout, got.Stderr)
		}
	}
}

// An unwritable output file is reported before the benchmark starts.
func TestBenchUnwritableReport(t *testing.T) {
	t.Parallel()
	got := runBench(
		t, "--duration", "1h", "--html", filepath.Join(t.TempDir(), "none", "report.html"),
	)
	if got.Code != cli.ExitFailed || !strings.Contains(got.Stderr, "--html") || got.Stdout != "" {
		t.Errorf("bench exit code = %d, stdout = %q, stderr = %q, want ExitFailed and an "+
			"--html error", got.Code, got.Stdout, got.Stderr)
	}
}

func TestBenchUsage(t *testing.T) {
	t.Parallel()
	for words, args := range map[string][]string{
		`unknown --scenario "chek"`:        {"--scenario", "chek"},
		"such as --slo 'p99<1ms'":          {"--find-max"},
		"--slo requires --find-max":        {"--slo", "p99<1ms"},
		"mutually exclusive":               {"--closed", "--rate", "5"},
		"--replicas can't be used":         {"--addr", "unix:///s", "--replicas", "3"},
		"--ops and --reach require --addr": {"--ops", "127.0.0.1:1"},
		"--require":                        {"--require", "p99"},
		"invalid percentage":               {"--allowed", "half"},
		"choose one of":                    {"-o", "yaml"},
		"--sidecars":                       {"--sidecars", "-1"},
		"--duration must be greater":       {"--duration", "0s"},
		"--subjects must be greater":       {"--subjects", "0"},
		"--warmup -1s":                     {"--warmup", "-1s"},
		"--rate -1 must be greater":        {"--rate", "-1"},
		"--duration 10ms must be":          {"--duration", "10ms"},
		"--subjects -1 must be":            {"--subjects", "-1"},
		"--repeats 5000 must be":           {"--repeats", "5000"},
		"is a directory":                   {"--html", os.TempDir()},
		`unknown command "chekc"`:          {"chekc"},
		`--load "xl"`:                      {"verdict", "--load", "xl"},
		"--caches requires --scenario":     {"--caches", "10"},
		"--write-rate requires --scenario": {"--scenario", "write", "--write-rate", "0"},
		"--caches must be greater":         {"--scenario", "fleet", "--caches", "0"},
		"--caches -1 must be between":      {"--scenario", "fleet", "--caches", "-1"},
		"--caches 10001 must be":           {"--scenario", "fleet", "--caches", "10001"},
		"invalid --write-rate -1":          {"--scenario", "fleet", "--write-rate", "-1"},
		"--write-rate NaN must be":         {"--scenario", "fleet", "--write-rate", "NaN"},
		"doesn't support --sidecars":       {"--scenario", "fleet", "--sidecars", "2"},
		"doesn't support --reach":          {"--scenario", "fleet", "--reach", "unix:///s"},
		"doesn't support --find-max":       {"--scenario", "fleet", "--find-max", "--slo", "p99<1s"},
		"use --duration 11s":               {"verdict", "--rate", "100", "--duration", "2s"},
	} {
		got := clitest.Call{Args: append([]string{"bench"}, args...)}.Run(t)
		if got.Code != cli.ExitUsage || !strings.Contains(got.Stderr, words) {
			t.Errorf("bench %v: exit code = %d, stderr = %q, want a usage error containing %q",
				args, got.Code, got.Stderr, words)
		}
	}
}

func TestBenchMentionsIgnoredAddr(t *testing.T) {
	t.Parallel()
	addr := "unix://" + testnet.SocketPath(t)
	variable := "CONSENTD_ADDR=" + addr
	config := clitest.WriteFile(t, "consentd.yaml", "addr: "+addr+"\n")

	// Each command fails with a usage error before it starts or contacts a server.
	for _, test := range []struct {
		env, args []string
		want      string // the ignored setting
	}{
		{[]string{variable}, []string{"--ops", "127.0.0.1:1"}, "CONSENTD_ADDR"},
		{[]string{variable}, []string{"--remove"}, "CONSENTD_ADDR"},
		{nil, []string{"--remove", "--config", config}, "addr in " + config},
		{[]string{variable}, []string{"--addr", addr, "--replicas", "3"}, ""},
		{nil, []string{"--remove"}, ""},
	} {
		got := clitest.Plain.Run(t, test.env, append([]string{"bench"}, test.args...)...)
		isMentioned := strings.Contains(got.Stderr, "bench ignores "+test.want)
		if got.Code != cli.ExitUsage || isMentioned != (test.want != "") {
			t.Errorf("env %q: bench %q = %+v, want a usage error with ignored setting %q",
				test.env, test.args, got, test.want)
		}
	}
}

// bench refuses to write a second data set to a tenant, because that would invalidate the expected
// results of both.
func TestBenchRefusesOtherData(t *testing.T) {
	t.Parallel()
	addr := clitest.StartServer(t)
	want := func(code int, more ...string) {
		t.Helper()
		got := clitest.Ask(t, addr, append([]string{
			"bench", "--addr", addr, "--subjects", "200", "--rate", "100", "--duration", "100ms",
			"--no-progress", "--require", "wrong=0",
		}, more...)...)
		isRefused := strings.Contains(got.Stderr, "use another --tenant")
		if got.Code != code || isRefused != (code == cli.ExitFailed) {
			t.Errorf("bench %q = %+v, want exit code %d", more, got, code)
		}
	}

	want(cli.ExitDone)
	want(cli.ExitFailed, "--seed", "2")
	want(cli.ExitFailed, "--allowed", "10%")
	want(cli.ExitDone, "--subjects", "300")

	clitest.Must(t, addr, "bench", "--addr", addr, "--remove")
	want(cli.ExitDone, "--seed", "2")
	want(cli.ExitFailed)
}

// TestBenchAfterRemove runs the benchmark with a token restricted to one tenant, as described in
// the manual.
func TestBenchAfterRemove(t *testing.T) {
	t.Parallel()
	callers := filepath.Join(t.TempDir(), "callers.yaml")
	added := clitest.Run(t, "caller", "add", "bench", "--role", "check,record,policy,erase",
		"--tenants", "bench", "--callers", callers)
	token := clitest.WriteFile(t, "bench.token", added.Stdout)
	addr := clitest.StartServer(t, "--callers", callers)
	run := func(args ...string) string {
		t.Helper()
		command := []string{"bench", "--addr", addr, "--token-file", token}
		return clitest.Must(t, addr, append(command, args...)...)
	}

	for range 3 {
		stdout := run("--subjects", "50", "--rate", "100", "--duration", "100ms", "--no-progress",
			"--require", "wrong=0")
		if strings.Contains(stdout, "PermissionDenied") || !strings.Contains(stdout, "observe") {
			t.Errorf("report = %q, want it to mention the observe role and not PermissionDenied",
				stdout)
		}
		run("--remove")
	}
}

// "bench --remove" erases the benchmark's subjects, but rejects a tenant that has a different
// policy.
func TestBenchRemove(t *testing.T) {
	t.Parallel()
	addr := clitest.StartServer(t)
	clitest.Must(
		t, addr, "bench", "--addr", addr, "--subjects", "500", "--rate", "100", "--duration",
		"100ms", "--no-progress", "--require", "rate>=0",
	)

	// Don't check the exact count. On a slow machine, it omits ids erased by a call that was then
	// retried.
	remove := func() string { return clitest.Must(t, addr, "bench", "--addr", addr, "--remove") }
	const none = "erased 0 ids of tenant bench"
	if first, second := remove(), remove(); strings.Contains(first, none) ||
		!strings.Contains(second, none) {
		t.Errorf("bench --remove printed %q, then %q, want ids erased only by the first run",
			first, second)
	}

	if got := clitest.Ask(
		t, addr, "bench", "--addr", addr, "--remove", "--tenant", "default",
	); got.Code != cli.ExitFailed || !strings.Contains(got.Stderr, "may contain real data") {
		t.Errorf("bench --remove --tenant default = %+v, want ExitFailed and a warning about "+
			"real data", got)
	}
	if got := clitest.Run(t, "bench", "--remove"); got.Code != cli.ExitUsage {
		t.Errorf("bench --remove without --addr = %+v, want ExitUsage", got)
	}
}
