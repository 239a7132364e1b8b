package report

import (
	"bytes"
	"strings"
	"testing"
)

func TestTable(t *testing.T) {
	judged := sampleReport(3)
	thresholds, err := ParseThresholds("p99<1ms,errors=0,late<1%,first-write<1s")
	if err != nil {
		t.Fatal(err)
	}
	judged.Judge(thresholds)
	closed := sampleReport(1)
	s := &closed.Settings
	s.Loop, s.Rate, s.Arrivals, s.Callers = "closed", 0, "", 64
	s.Scenario, s.Skew, s.Seconds, s.Warmup = "batch-100", 0.99, 600, 0
	s.NewVisitors = 0.8
	closed.Runs[0].Unit, closed.Runs[0].Units = "decisions", 999_800
	closed.Environment, closed.Runs[0].Extra = Environment{}, nil
	closed.Runs[0].Server = nil
	closed.Runs[0].Offered = 0
	short := sampleReport(0)
	short.Settings.Repeats, short.Interrupted = 3, true
	fleet := sampleReport(1)
	s = &fleet.Settings
	s.Scenario, s.Client, s.Caches, s.WriteRate = "fleet", ClientCaches, 1000, 10
	fleet.Runs[0].Extra = []Figure{{"replica-1-cpu", 0.412, "cores"}}
	for name, r := range map[string]*Report{
		"three-runs.table": judged, "closed.table": closed, "interrupted.table": short,
		"fleet.table": fleet,
	} {
		var got bytes.Buffer
		if err := Write(&got, "table", r); err != nil {
			t.Fatal(err)
		}
		compareGolden(t, name, got.String())
	}
}

func TestTargetText(t *testing.T) {
	for target, want := range map[string]string{
		"n1:7433,n2:7433":                        "n1:7433,n2:7433",
		"a replica of its own, GOMAXPROCS 1":     "a replica started by bench, GOMAXPROCS 1",
		"a sidecar beside 3 replicas of its own": "a sidecar and 3 replicas started by bench",
	} {
		if got := (Settings{Target: target}).targetText(); got != want {
			t.Errorf("targetText(%q) = %q, want %q", target, got, want)
		}
	}
}

// Control characters in server-supplied strings must not reach the terminal.
func TestTableHasNoControlCharacters(t *testing.T) {
	r := sampleReport(1)
	const bad = "\x1b[2J\r\n"
	r.Settings.Target, r.Environment.ServerInfo, r.Runs[0].Notes = bad, bad, []string{bad}
	r.Runs[0].ErrorsBy, r.Runs[0].Unit, r.Settings.Scenario = map[string]uint64{bad: 1}, bad, bad
	r.Runs[0].Extra, r.Verdicts = []Figure{{bad, 1, bad}}, []Verdict{{Threshold: bad, Why: bad}}
	var got bytes.Buffer
	if err := writeTable(&got, r); err != nil {
		t.Fatal(err)
	}
	if strings.ContainsAny(got.String(), "\x1b\r") {
		t.Errorf("WriteTable() output = %q, want no control characters", got.String())
	}
}

func TestQuantities(t *testing.T) {
	tests := []struct {
		value float64
		unit  string
		want  string
	}{
		{0, "µs", "0 µs"},
		{84.32, "µs", "84.3 µs"},
		{1_234, "µs", "1.23 ms"},
		{2_500_000, "µs", "2.50 s"},
		{9_998.4, "/s", "9,998/s"},
		{1_234_567, "", "1,234,567"},
		{0.0123, "%", "0.0123 %"},
		{-1_234, "", "-1,234"},
		{123, "", "123"},
		{70, "requests/s", "70 requests/s"},
	}
	for _, test := range tests {
		if got := quantityText(test.value, test.unit); got != test.want {
			t.Errorf("quantityText(%v, %q) = %q, want %q", test.value, test.unit, got, test.want)
		}
	}
	for seconds, want := range map[float64]string{
		0.5: "0.5 s", 30: "30 s", 600: "10 min 00 s", 7_260: "2 h 01 min",
	} {
		if got := secondsText(seconds); got != want {
			t.Errorf("secondsText(%v) = %q, want %q", seconds, got, want)
		}
	}
}

func TestWriteRefusesUnknownFormats(t *testing.T) {
	err := Write(new(bytes.Buffer), "yaml", sampleReport(1))
	if err == nil || !strings.Contains(err.Error(), "use one of table, json") {
		t.Errorf("Write(yaml) = %v, want an error that lists the valid formats", err)
	}
}

func TestOfferedAndAnsweredRates(t *testing.T) {
	for _, test := range []struct {
		name                        string
		offered, rate, afterTimeout float64
		want                        string // the first rows of the table
	}{
		{"closed loop", 0, 900, 0, "requests answered 900/s latency"},
		{"open loop", 900, 900, 0, "requests offered 900/s requests answered 900/s latency"},
		{"outage", 900, 0, 0, "requests offered 900/s requests answered 0/s latency"},
		{
			"backlog", 900, 600, 200,
			"requests offered 900/s requests answered 600/s answered in time 400/s latency",
		},
	} {
		t.Run(test.name, func(t *testing.T) {
			r := sampleReport(1)
			run := &r.Runs[0]
			run.Offered, run.Rate, run.Units = test.offered, test.rate, test.rate
			run.RateAfterTimeout = test.afterTimeout

			got := strings.Join(strings.Fields(strings.Join(r.figureLines(), " ")), " ")
			if !strings.HasPrefix(got, test.want) {
				t.Errorf("figureLines() = %q, want the prefix %q", got, test.want)
			}

			got = ""
			for _, f := range r.headlines() {
				got += f.Label + " " + quantityText(f.Spread.Median, f.Unit) + " "
			}
			if !strings.HasPrefix(got, test.want) {
				t.Errorf("headlines() = %q, want the prefix %q", got, test.want)
			}
		})
	}
}

func TestThresholdOnRateInTime(t *testing.T) {
	r := sampleReport(1)
	r.Runs[0].Rate, r.Runs[0].RateAfterTimeout = 600, 200
	for text, want := range map[string]bool{"rate-in-time>=400": true, "rate-in-time>400": false} {
		thresholds, err := ParseThresholds(text)
		if err != nil {
			t.Fatal(err)
		}
		if r.Judge(thresholds); r.Met() != want {
			t.Errorf("Judge(%s) = %+v, want met = %t", text, r.Verdicts, want)
		}
	}
}
