package benchcmd

import (
	"bytes"
	"errors"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/spf13/cobra"

	"github.com/consentd/consentd/bench"
	"github.com/consentd/consentd/bench/report"
	"github.com/consentd/consentd/client"
	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/testlong"
)

// NewRoot returns the root command. TestMain sets it to avoid an import cycle.
var NewRoot func(*cli.Context) *cobra.Command

// TestBenchVerdict runs "bench verdict" with a one-second load. A busy machine may complete no
// request within such short turns, so TestBenchVerdictRate checks the reported rate.
func TestBenchVerdict(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	settings := clitest.SettingsFor(t, clitest.ShareServer(t))
	for require, code := range map[string]int{"wrong=0": cli.ExitDone,
		"p50<1us": cli.ExitThreshold} {
		var stdout bytes.Buffer
		c := &cli.Context{Process: cli.Process{
			Stdin: strings.NewReader(""), Stdout: &stdout, Stderr: io.Discard,
			Environ: func() []string { return settings },
		}}
		root := NewRoot(c)
		root.RemoveCommand(root.Commands()...)
		root.AddCommand(newBenchVerdictCommand(c, benchLoad{
			subjects: 1e9, limit: time.Minute, require: require,
		}))
		root.SetArgs([]string{
			"verdict", "--addr", clitest.SharedAddr(), "--tenant", "bench_check", "-o", "json",
			"--rate", "1100", "--duration", "1s", "--subjects", "500",
		})
		cmd, err := root.ExecuteContextC(t.Context())
		if got := c.Report(cmd, err); got != code {
			t.Errorf("bench verdict requiring %s: exit code = %d, want %d (err = %v)",
				require, got, code, err)
		}
		out := clitest.Decode[benchVerdict](t, stdout.String())
		if out.Passed != (code == cli.ExitDone) || out.Load != "s" || len(out.Verdicts) != 4 ||
			out.OverallP99 == 0 || out.AddedP99Low >= out.AddedP99High ||
			out.CheckP99 == 0 || out.EmptyP99 == 0 || out.AddedP99 == 0 {
			t.Errorf("bench verdict requiring %s: Passed = %t, want %t with all metrics set: %+v",
				require, out.Passed, code == cli.ExitDone, out)
		}
	}
}

// "bench verdict" should take about 30 seconds. That covers the load, an equally long baseline run
// against the no-op handler, 20% for warm-up, and a few seconds for startup and test data.
func TestBenchVerdictDuration(t *testing.T) {
	load := defaultLoad
	if took := 2 * load.duration * 6 / 5; took > 25*time.Second || load.subjects > 10_000 {
		t.Errorf("default load takes %s with %d subjects, want at most 25s and 10000",
			took, load.subjects)
	}
}

func TestInterruptedVerdict(t *testing.T) {
	t.Parallel()
	verdicts := []report.Verdict{{Threshold: "added-p99<1ms"}}
	out := &benchVerdict{isInterrupted: true, Verdicts: verdicts}
	var text strings.Builder
	out.write(&text, defaultLoad)
	if got := text.String(); got != "UNDECIDED: the test was interrupted\n" {
		t.Errorf("output of an interrupted run = %q, want only the UNDECIDED line", got)
	}
}

func TestVerdictNamesTheNetwork(t *testing.T) {
	t.Parallel()
	for transport, want := range map[string]bool{"tcp": true, "tls": true, "unix": false} {
		run := report.Result{Extra: []report.Figure{
			{Name: "added-p50", Value: 600}, {Name: "added-p99", Value: 1300},
			{Name: "round-trip", Value: 540},
		}}
		r := &report.Report{
			Settings: report.Settings{Transport: transport},
			Runs:     []report.Result{run, run, run, run, run},
		}

		var text strings.Builder
		newVerdict("s", r, defaultLoad.limit).write(&text, defaultLoad)
		for _, words := range []string{"and the network add 1.30 ms", "to the server: 0.54 ms"} {
			if got := strings.Contains(text.String(), words); got != want {
				t.Errorf("output for %s contains %q = %t, want %t:\n%s",
					transport, words, got, want, &text)
			}
		}
	}
}

func TestVerdictOutput(t *testing.T) {
	t.Parallel()
	var (
		fast     = []float64{100, 150, 200, 250, 300}
		slow     = []float64{1100, 1150, 1200, 1250, 1300}
		unsteady = []float64{-2000, -500, 200, 900, 2400}
	)
	for _, test := range []struct {
		name     string
		p50, p99 []float64 // added latency per round, in µs
		missed   string
		want     string // expected output prefix
	}{
		{"a fast server", fast, fast, "", "PASS: consentd adds 0.20 ms to the p99"},
		{"a slow tail", fast, slow, "", "FAIL: consentd adds 1.20 ms to the p99"},
		{"unsent requests", fast, fast, "dropped<1%", "FAIL: the latency is within"},
		{"noise", fast, unsteady, "", "UNDECIDED: consentd adds between -2.00 and 2.40 ms"},
		{"noise and late answers", fast, unsteady, "rate>=490", "UNDECIDED"},
		{"noise and a slow server", slow, unsteady, "", "FAIL: consentd adds 1.20 ms even to"},
		{"noise and errors", fast, unsteady, "errors=0", "FAIL: some requests"},
		{"noise and a wrong answer", fast, unsteady, "wrong=0", "FAIL: some requests"},
	} {
		r := &report.Report{
			Verdicts: []report.Verdict{{Threshold: test.missed, Met: test.missed == ""}},
		}
		for turn := range test.p99 {
			r.Runs = append(r.Runs, report.Result{Extra: []report.Figure{
				{Name: "added-p50", Value: test.p50[turn]},
				{Name: "added-p99", Value: test.p99[turn]},
				{Name: "overall-p99", Value: 3000 + 100*float64(turn)},
			}})
		}

		out := newVerdict("s", r, defaultLoad.limit)
		var text strings.Builder
		out.write(&text, defaultLoad)
		got, _, _ := strings.Cut(text.String(), "\n")
		if !strings.HasPrefix(got, test.want) || !strings.HasSuffix(got, "absolute p99: 3.40 ms") {
			t.Errorf("%s: headline = %q, want %q and the absolute p99", test.name, got, test.want)
		}
		if out.Passed != strings.HasPrefix(got, "PASS") ||
			(out.Undecided != "") != strings.HasPrefix(got, "UNDECIDED") {
			t.Errorf("%s: newVerdict() = %+v, want Passed and Undecided to match headline %q",
				test.name, out, got)
		}
	}
}

func TestVerdictOnOverloadedMachine(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		added  float64 // in µs
		missed string
		want   string
	}{
		{2500, "", "UNDECIDED"},
		{200, "dropped<1%", "UNDECIDED"},
		{2500, "wrong=0", "FAIL"},
		{200, "", "PASS"},
	} {
		turn := report.Result{Extra: []report.Figure{
			{Name: "empty-p50", Value: 3600},
			{Name: "added-p50", Value: test.added},
			{Name: "added-p99", Value: test.added},
		}}
		r := &report.Report{
			Runs:     []report.Result{turn, turn, turn, turn, turn},
			Verdicts: []report.Verdict{{Threshold: test.missed, Met: test.missed == ""}},
		}

		if got := newVerdict("s", r, defaultLoad.limit).headline(); !strings.HasPrefix(got, test.want) {
			t.Errorf("headline(added %v, missed %q) = %q, want %s", test.added, test.missed, got, test.want)
		}
	}
}

func TestVerdictTurns(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		rate     float64
		duration time.Duration
		want     int
	}{
		{500, 10 * time.Second, 19},
		{8000, 10 * time.Second, 20},
		{100, time.Minute, 23},
		{8000, 200 * time.Millisecond, minPairs},
		{500, 24 * time.Hour, 1000},
	} {
		load := benchLoad{rate: test.rate, duration: test.duration}
		pairs, each := load.turns()
		err := bench.Options{Scenario: "mixed", Repeats: pairs, Duration: each}.Validate()
		if pairs != test.want || err != nil {
			t.Errorf("turns(%.0f/s, %s) = %d of %s (%v), want %d", test.rate, test.duration, pairs,
				each, err, test.want)
		}
	}
}

// If even a no-op handler is slow, the machine is overloaded and the server's results are
// meaningless. The no-op handler is measured only if the server is slow.
func TestBusyMachine(t *testing.T) {
	t.Parallel()
	reportOf := func(p50 float64) *report.Report {
		latency := report.Latency{P50: p50, P99: 2 * p50, Max: 3 * p50}
		return &report.Report{Runs: []report.Result{{Seconds: 10, Rate: 100, Latency: latency}}}
	}
	for _, test := range []struct {
		name          string
		server, empty float64 // p50 in µs; empty is 0 if not measured
		busy          bool
	}{
		{"the machine is busy", 628_000, 89_000, true},
		{"the server is slow", 628_000, 300, false},
		{"both are fast", 300, 0, false},
	} {
		r, measured := reportOf(test.server), false
		err := explainBusy(r, func() (*report.Report, error) {
			measured = true
			return reportOf(test.empty), nil
		})
		if errors.Is(err, errBusy) != test.busy || measured != (test.empty > 0) ||
			len(r.Runs[0].Notes) > 0 != test.busy {
			t.Errorf("%s: explainBusy() = %v with baseline measured = %t and notes %q, want "+
				"busy = %t", test.name, err, measured, r.Runs[0].Notes, test.busy)
		}
	}
}

// A server that completes less than 99% of the requests fails the verdict, regardless of latency.
func TestBenchVerdictRate(t *testing.T) {
	t.Parallel()
	load := defaultLoad
	for rate, want := range map[float64]bool{391: false, 480: false, 486: true, 490: true} {
		r := &report.Report{Runs: []report.Result{{
			Seconds: 20, Rate: rate, Requests: 20 * 490, Checked: 9000,
			Latency: report.Latency{P50: 100, P99: 900, Max: 1000},
			Extra:   []report.Figure{{Name: "added-p50"}, {Name: "added-p99"}},
		}}}
		if err := load.judge(r); err != nil || r.Met() != want {
			t.Errorf("judge(%.0f of 490 requests/s) = %v, Met() = %t, want nil, %t; verdicts: %+v",
				rate, err, r.Met(), want, r.Verdicts)
		}
		if got := newVerdict("s", r, load.limit).Rate; got != rate {
			t.Errorf("newVerdict().Rate = %.0f, want %.0f", got, rate)
		}
	}
}

// Like all other commands, bench allows plaintext connections to remote hosts.
func TestBenchRemoteWithoutTLS(t *testing.T) {
	var b benchConfig
	b.setOptions(&cli.Context{}, NewCommand(&cli.Context{}))
	conn, err := client.Connect("192.0.2.1:7433", b.Conn)
	if err != nil {
		t.Fatal(err)
	}
	if err := conn.Close(); err != nil {
		t.Error(err)
	}
}

func TestWarnOfFailedRequests(t *testing.T) {
	for failed, want := range map[uint64]string{0: "", 3: "WARNING: 3 of 20 requests failed"} {
		var stderr bytes.Buffer
		warnOfFailedRequests(&cli.Context{Process: cli.Process{Stderr: &stderr}},
			&report.Report{Runs: []report.Result{{Requests: 10}, {Requests: 10, Errors: failed}}})
		if got, _, _ := strings.Cut(stderr.String(), "."); got != want {
			t.Errorf("warnOfFailedRequests(%d errors) = %q, want %q", failed, got, want)
		}
	}
}
