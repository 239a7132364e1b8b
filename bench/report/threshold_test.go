package report

import (
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
)

func TestParseThresholds(t *testing.T) {
	tests := []struct {
		list string
		want []Threshold
	}{
		{"", nil},
		{"  ", nil},
		{"p99<1ms", []Threshold{{Figure: "p99", Compare: "<", Value: 1000, Unit: "µs"}}},
		{"p50<=200us", []Threshold{{Figure: "p50", Compare: "<=", Value: 200, Unit: "µs"}}},
		{"p99.99 < 1m30s", []Threshold{{Figure: "p99.99", Compare: "<", Value: 90e6, Unit: "µs"}}},
		{
			"errors=0, rate>=9900",
			[]Threshold{
				{Figure: "errors", Compare: "="}, {Figure: "rate", Compare: ">=", Value: 9900},
			},
		},
		{"late<1%", []Threshold{{Figure: "late", Compare: "<", Value: 1, Unit: "%"}}},
		{"units>1e6", []Threshold{{Figure: "units", Compare: ">", Value: 1e6}}},
		{"cpu<5us", []Threshold{{Figure: "cpu", Compare: "<", Value: 5, Unit: "µs"}}},
		{
			"last-allow<20ms",
			[]Threshold{{Figure: "last-allow", Compare: "<", Value: 20_000, Unit: "µs"}},
		},
		{"hit-ratio>90%", []Threshold{{Figure: "hit-ratio", Compare: ">", Value: 90, Unit: "%"}}},
		{"max-rate>100", []Threshold{{Figure: "max-rate", Compare: ">", Value: 100}}},
	}
	for _, test := range tests {
		got, err := ParseThresholds(test.list)
		if err != nil {
			t.Errorf("ParseThresholds(%q): %v", test.list, err)
		}
		if diff := cmp.Diff(test.want, got, cmpopts.IgnoreUnexported(Threshold{})); diff != "" {
			t.Errorf("ParseThresholds(%q) mismatch (-want +got):\n%s", test.list, diff)
		}
	}
}

func TestParseThresholdsErrors(t *testing.T) {
	tests := []struct{ list, want string }{
		{"p99", `invalid threshold "p99"`},
		{"p99<1ms,", `invalid threshold ""`},
		{"p99==1ms", `expected a duration`},
		{"p95<1ms", `unknown metric "p95": use one of rate units p50`},
		{"eror=0", `unknown metric "eror"`},
		{"p99<1", `invalid value "1": expected a duration such as 1ms or 200us`},
		{"p99<0", `expected a duration`},
		{"p99<-1ms", `expected a duration`},
		{"errors<1ms", `expected a number such as 0, 9900 or 1e6, or a percentage`},
		{"errors<-1", `expected a number`},
		{"rate>=99%", `expected a number`},
		{"rate>NaN", `expected a number`},
		{"rate<Inf", `expected a number`},
		{"P99<1ms", `invalid threshold`},
	}
	for _, test := range tests {
		got, err := ParseThresholds(test.list)
		if err == nil || !strings.Contains(err.Error(), test.want) {
			t.Errorf("ParseThresholds(%q) = %v, %v, want an error containing %q",
				test.list, got, err, test.want)
		}
	}
}

func TestJudge(t *testing.T) {
	runs := func(change ...func(*Result)) []Result {
		all := make([]Result, len(change))
		for n := range all {
			all[n] = Result{
				Seconds: 10, Offered: 100, Rate: 100, Units: 200, Requests: 1000, Checked: 10,
				Latency: Latency{P99: 900}, Server: &Usage{PerUnit: 4},
				Extra: []Figure{{"last-allow", 19, "ms"}, {"max-rate", 70, "requests/s"}},
			}
			change[n](&all[n])
		}
		return all
	}
	as := func(*Result) {}
	tests := []struct {
		name, threshold string
		runs            []Result
		want            Verdict
	}{
		{"below", "p99<1ms", runs(as), Verdict{Got: 900, Met: true}},
		{"< excludes the limit", "p99<900us", runs(as), Verdict{Got: 900}},
		{"<= includes the limit", "p99<=900us", runs(as), Verdict{Got: 900, Met: true}},
		{"above", "rate>=100", runs(as), Verdict{Got: 100, Met: true}},
		{"> excludes the limit", "rate>100", runs(as), Verdict{Got: 100}},
		{"server's processor time", "cpu<5us", runs(as), Verdict{Got: 4, Met: true}},
		{
			"scenario duration metric", "last-allow<20ms", runs(as),
			Verdict{Got: 19_000, Met: true},
		},
		{"scenario rate metric", "max-rate>71", runs(as), Verdict{Got: 70}},
		{"a time isn't a number", "last-allow<20", runs(as), Verdict{Why: "measured in " +
			"µs: use that unit in the threshold"}},
		{"uses the median", "p99<1ms", runs(as, func(r *Result) {
			r.Latency.P99 = 2000
		}, func(r *Result) { r.Latency.P99 = 950 }), Verdict{Got: 950, Met: true}},
		{"uses the worst count", "errors=0", runs(as, func(r *Result) {
			r.Errors = 1
		}), Verdict{Got: 1}},
		{"uses the worst ratio", "late<1%", runs(as, func(r *Result) {
			r.Late = 9
		}), Verdict{Got: 0.9, Met: true}},
		{"a share of the answers that were compared", "wrong<1%", runs(func(r *Result) {
			r.Wrong = 1
		}), Verdict{Got: 10}},
		{"minimum count", "errors>1", runs(func(r *Result) {
			r.Errors = 5
		}, as), Verdict{Got: 0}},
		{"no run", "errors=0", nil, Verdict{Why: "no run completed"}},
		{"no request", "errors=0", runs(func(r *Result) {
			r.Requests = 0
		}), Verdict{Why: "not measured"}},
		{"no answer", "p99<1ms", runs(func(r *Result) {
			r.Rate, r.Latency.P99 = 0, 0
		}), Verdict{Why: "not measured"}},
		{"no answer compared", "wrong=0", runs(func(r *Result) {
			r.Checked = 0
		}), Verdict{Why: "not measured"}},
		{"no server asked", "cpu<5us", runs(as, func(r *Result) {
			r.Server = nil
		}), Verdict{Why: "not measured"}},
		{"unknown to the scenario", "first-write<1s", runs(as), Verdict{Why: "not measured"}},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			thresholds, err := ParseThresholds(test.threshold)
			if err != nil {
				t.Fatal(err)
			}
			r := &Report{Runs: test.runs, Verdicts: []Verdict{{Threshold: "stale"}}}
			if got := r.Judge(thresholds); got != test.want.Met {
				t.Errorf("Judge() = %v, want %v", got, test.want.Met)
			}
			test.want.Threshold = test.threshold
			if diff := cmp.Diff([]Verdict{test.want}, r.Verdicts); diff != "" {
				t.Errorf("Verdicts mismatch (-want +got):\n%s", diff)
			}
		})
	}
}

func FuzzParseThresholds(f *testing.F) {
	for _, list := range []string{
		"p99<1ms,errors=0", "late<1%", "last-allow<=20ms , rate>=1e4", "p99.9>", "=", "a-b=0x1p4",
	} {
		f.Add(list)
	}
	f.Fuzz(func(t *testing.T, list string) {
		got, err := ParseThresholds(list)
		if err != nil {
			if got != nil {
				t.Errorf("ParseThresholds(%q) = %v, %v, want a nil result on error", list, got, err)
			}
			return
		}
		for _, threshold := range got {
			again, err := ParseThresholds(threshold.String())
			if err != nil || len(again) != 1 || again[0] != threshold || !(threshold.Value >= 0) {
				t.Errorf("round trip of %+v = %+v, %v, want the same non-negative threshold",
					threshold, again, err)
			}
		}
	})
}

// Too many failed or dropped requests fail a latency threshold, so a server that crashes during a
// run can't pass on its earlier responses.
func TestFailuresExceedThresholds(t *testing.T) {
	for _, test := range []struct {
		threshold       string
		errors, dropped uint64 // out of 1,000 requests
		met             bool
	}{
		{"p99<1s", 0, 0, true},
		{"p99<1s", 5, 5, true},
		{"p99<1s", 6, 5, false},
		{"p50<1s", 400, 0, true},
		{"p99.9<1s", 1, 0, true},
		{"p99.9<1s", 1, 1, false},
		{"max<1s", 1, 0, false},
		{"rate>0", 900, 0, true},
	} {
		r := sampleReport(1)
		r.Runs[0].Requests, r.Runs[0].Errors, r.Runs[0].Dropped = 1000, test.errors, test.dropped
		thresholds, err := ParseThresholds(test.threshold)
		if err != nil {
			t.Fatal(err)
		}
		if got := r.Judge(thresholds); got != test.met {
			t.Errorf("Judge(%s) with %d errors and %d dropped requests = %t, want %t; "+
				"verdicts: %+v",
				test.threshold, test.errors, test.dropped, got, test.met, r.Verdicts)
		}
	}
}

func TestParseThresholdsRefusesEqualTimes(t *testing.T) {
	if _, err := ParseThresholds("p99=5ms"); err == nil || !strings.Contains(err.Error(), "use <") {
		t.Errorf("ParseThresholds(p99=5ms) = %v, want an error that suggests the < operator", err)
	}
}
