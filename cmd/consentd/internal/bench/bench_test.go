package bench_test

import (
	"bytes"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/consentd/consentd/bench"
	command "github.com/consentd/consentd/cmd/consentd/internal/bench"
	"github.com/consentd/consentd/cmd/consentd/internal/root"
	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/testlong"
)

func TestMain(m *testing.M) {
	command.NewRoot = root.NewCommand
	clitest.Main(m, root.Main, root.Run)
}

// runBench runs bench with the real binary. The directory for its temporary files must be empty
// afterwards.
func runBench(t *testing.T, args ...string) clitest.Result {
	t.Helper()
	scratch := clitest.ShortDir(t)
	got := clitest.Plain.Run(t, []string{"TMPDIR=" + scratch},
		append([]string{"bench"}, args...)...)
	left, err := os.ReadDir(scratch)
	if err != nil || len(left) > 0 {
		t.Errorf("left behind: %v, %v", left, err)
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

func readReport(t *testing.T, got clitest.Result) *bench.Report {
	t.Helper()
	r, err := bench.ReadReport(strings.NewReader(got.Stdout))
	if err != nil {
		t.Fatalf("%v: exit code %d, %s", err, got.Code, got.Stderr)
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
		t.Errorf("exit code %d, %q, verdicts %+v", got.Code, got.Stderr, r.Verdicts)
	}
	run := r.Runs[0]
	if run.Requests < 190 || run.Checked == 0 || run.Server == nil || run.Server.CPUSeconds <= 0 ||
		r.Environment.ServerInfo == "" {
		t.Errorf("%+v, %+v", run, r.Environment)
	}
	text, err := os.ReadFile(page)
	if err != nil || !bytes.Contains(text, []byte("<svg")) {
		t.Errorf("the page has %d bytes and no picture: %v", len(text), err)
	}
}

func TestBenchThresholdNotMet(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	got := runBench(t, shortRun("--rate", "100", "--require", "p99<1us")...)
	if got.Code != cli.ExitThreshold || !strings.Contains(got.Stdout, "p99<1us") ||
		!strings.Contains(got.Stderr, "thresholds were not met") {
		t.Errorf("exit code %d, %q, %q", got.Code, got.Stdout, got.Stderr)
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
		t.Errorf("%+v", first.Runs[0])
	}
	for _, kind := range []string{"cpu", "heap"} {
		if info, err := os.Stat(filepath.Join(profiles, "mixed-server1."+kind+
			".pprof")); err != nil || info.Size() == 0 {
			t.Errorf("no %s profile: %v", kind, err)
		}
	}
	args[len(args)-1] = t.TempDir()
	// With progress. The requirement is met on a busy machine, too.
	again := runBench(t, append(append(args[:6:6], args[7:]...), "--require", "rate>=0")...)
	if again.Code != cli.ExitDone || strings.Contains(again.Stderr, "writing") {
		t.Errorf("the data set wasn't found again: exit code %d, %q", again.Code, again.Stderr)
	}
	if got := runBench(
		t, shortRun("--addr", p.Addr, "--tenant", "default")...,
	); got.Code != cli.ExitFailed || !strings.Contains(got.Stderr, "an unused name") {
		t.Errorf("a tenant of others was measured: exit code %d, %q", got.Code, got.Stderr)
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
		t.Errorf("exit code %d, %s, %+v", got.Code, got.Stderr, r)
	}
	// Nil if the killed replica didn't restart in time.
	if used := r.Runs[0].Server; used != nil && used.CPUSeconds <= 0 {
		t.Errorf("the replicas used %.3f s of the processors", used.CPUSeconds)
	}
}

func TestBenchSidecars(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	got := runBench(t,
		shortRun("--scenario", "withdraw", "--sidecars", "2", "--rate", "50", "-o", "json",
			"--require", "last-allow<1m,withdrawal-count>0")...)
	if r := readReport(t, got); got.Code != cli.ExitDone || !r.Met() {
		t.Errorf("exit code %d, %s, %+v", got.Code, got.Stderr, r.Verdicts)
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
		t.Errorf("exit code %d, %s, %+v, %+v", got.Code, got.Stderr, r.Settings, r.Verdicts)
	}
}

func TestBenchFindMax(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	got := runBench(
		t,
		shortRun(
			// long enough that a busy machine answers a request
			"--find-max", "--slo", "p99<1us", "--rate", "20", "--duration", "5s", "-o", "json",
		)...,
	)
	r := readReport(t, got)
	if s, _, found := r.Spread("max-rate"); got.Code != cli.ExitThreshold || !found || s.Max != 0 ||
		!strings.Contains(strings.Join(r.Runs[0].Notes, "\n"), "p99 needs 1,000 requests") {
		t.Errorf("exit code %d, %+v", got.Code, r.Runs[0])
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
		t.Errorf("%v, want exit code %d", err, cli.ExitInterrupted)
	}
	if took := time.Since(interrupted); took > 2*time.Minute {
		t.Errorf("it went on for %s, until the profile was complete", took)
	}
	r, err := bench.ReadReport(&stdout)
	if err != nil || !r.Interrupted || len(r.Runs) != 1 {
		t.Errorf("%v, %+v", err, r)
	}
	if left, err := os.ReadDir(scratch); err != nil || len(left) > 0 {
		t.Errorf("left behind: %v, %v", left, err)
	}
}

// phraseWriter closes seen once a phrase was written.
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
	write := func(name string, change func(*bench.Report)) string {
		r := &bench.Report{Schema: bench.Schema,
			Settings: bench.Settings{Scenario: "check", Loop: "open", Rate: 100},
			Runs: []bench.Result{
				{
					Seconds: 1, Rate: 100, Offered: 100, Requests: 100,
					Latency: bench.Latency{P50: 100, P99: 1000, Max: 2000},
				},
			}}
		change(r)
		path := filepath.Join(dir, name)
		file, err := os.Create(path)
		if err != nil {
			t.Fatal(err)
		}
		defer file.Close()
		if err := bench.WriteJSON(file, r); err != nil {
			t.Fatal(err)
		}
		return path
	}
	before := write("old.json", func(*bench.Report) {})
	slower := write("slower.json", func(r *bench.Report) { r.Runs[0].Latency.P99 = 2000 })
	fleet := write("fleet.json", func(r *bench.Report) {
		r.Settings.Caches, r.Settings.WriteRate = 100, 10
	})
	other := write("other.json", func(r *bench.Report) { r.Settings.Scenario = "write" })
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
			t.Errorf(
				"%s: exit code %d, want %d with the words %q: %s%s", test.name, got.Code, test.code,
				test.words, got.Stdout, got.Stderr,
			)
		}
	}
}

// An unwritable output file is an error before the measurement.
func TestBenchUnwritableReport(t *testing.T) {
	t.Parallel()
	got := runBench(
		t, "--duration", "1h", "--html", filepath.Join(t.TempDir(), "none", "report.html"),
	)
	if got.Code != cli.ExitFailed || !strings.Contains(got.Stderr, "--html") || got.Stdout != "" {
		t.Errorf("exit code %d, %q, %q", got.Code, got.Stdout, got.Stderr)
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
		`--load "xl"`:                      {"check", "--load", "xl"},
		"use 'consentd bench verdict'":     {"check", "--load", "xl"},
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
			t.Errorf("%v: exit code %d, %q, want the words %q", args, got.Code, got.Stderr, words)
		}
	}
}

func TestBenchMentionsIgnoredAddr(t *testing.T) {
	t.Parallel()
	addr := "unix://" + filepath.Join(t.TempDir(), "s")
	variable := "CONSENTD_ADDR=" + addr
	config := clitest.WriteFile(t, "consentd.yaml", "addr: "+addr+"\n")

	// Each command ends with a usage error, before it starts or contacts a server.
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
			t.Errorf("%q bench %q = %+v, want the ignored setting %q", test.env, test.args, got,
				test.want)
		}
	}
}

// TestBenchRefusesOtherData: a second data set would make the answers for both of them wrong.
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
			t.Errorf("%q: %+v", more, got)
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

// TestBenchAfterRemove measures with the manual's token, which is limited to one tenant.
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
		report := run("--subjects", "50", "--rate", "100", "--duration", "100ms", "--no-progress",
			"--require", "wrong=0")
		if strings.Contains(report, "PermissionDenied") || !strings.Contains(report, "observe") {
			t.Errorf("the report doesn't say what the version needs:\n%s", report)
		}
		run("--remove")
	}
}

// TestBenchRemove removes the subjects of a benchmark, but refuses a tenant with another policy.
func TestBenchRemove(t *testing.T) {
	t.Parallel()
	addr := clitest.StartServer(t)
	clitest.Must(
		t, addr, "bench", "--addr", addr, "--subjects", "500", "--rate", "100", "--duration",
		"100ms", "--no-progress", "--require", "rate>=0",
	)

	// The first number may be too low on a slow machine: it lacks the ids of a call that was
	// repeated.
	remove := func() string { return clitest.Must(t, addr, "bench", "--addr", addr, "--remove") }
	const none = "erased 0 ids of tenant bench"
	if first, second := remove(), remove(); strings.Contains(first, none) ||
		!strings.Contains(second, none) {
		t.Errorf("first %q, then %q", first, second)
	}

	if got := clitest.Ask(
		t, addr, "bench", "--addr", addr, "--remove", "--tenant", "default",
	); got.Code != cli.ExitFailed || !strings.Contains(got.Stderr, "may contain real data") {
		t.Errorf("a shop: %+v", got)
	}
	if got := clitest.Run(t, "bench", "--remove"); got.Code != cli.ExitUsage {
		t.Errorf("without --addr: %+v", got)
	}
}
