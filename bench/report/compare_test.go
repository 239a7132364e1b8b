package report

import (
	"bytes"
	"encoding/json"
	"errors"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// reportWithP99 returns a report with one run for each p99.
func reportWithP99(values ...float64) *Report {
	r := sampleReport(len(values))
	for n, value := range values {
		r.Runs[n].Latency.P99 = value
	}
	return r
}

func TestCompareJudges(t *testing.T) {
	rates := func(values ...float64) *Report {
		r := sampleReport(len(values))
		for n, value := range values {
			r.Runs[n].Rate = value
		}
		return r
	}
	failing := reportWithP99(100, 100, 100)
	failing.Runs[0].Rate, failing.Runs[0].Latency = 0, Latency{}
	unanswered := func(errors, dropped uint64) *Report {
		r := reportWithP99(100, 100, 100)
		for n := range r.Runs {
			r.Runs[n].Errors, r.Runs[n].Dropped = errors, dropped
		}
		return r
	}
	tests := []struct {
		name      string
		old, new  *Report
		limits    string
		regressed bool
		summary   string
	}{
		{
			"the same", reportWithP99(100, 100, 100), reportWithP99(100, 100, 100), "p99=5%", false,
			"PASS: the limit is met.",
		},
		{
			"worse, within the limit", reportWithP99(100, 100, 100), reportWithP99(105, 105, 105),
			"p99=5%", false, "PASS",
		},
		{
			"worse, outside the spread", reportWithP99(99, 100, 101),
			reportWithP99(106, 107, 108), "p99=5%", true,
			"FAIL: regressed: p99 from 100 µs to 107 µs (+7.0 %, limit 5 %)",
		},
		{
			"worse, within the old spread", reportWithP99(90, 100, 120),
			reportWithP99(106, 107, 108), "p99=5%", false, "PASS",
		},
		{
			"worse, too few old runs to know a spread", reportWithP99(90, 120),
			reportWithP99(118, 118, 118), "p99=5%", true, "FAIL",
		},
		{
			"worse, too few new runs to know a spread", reportWithP99(90, 100, 120),
			reportWithP99(118, 118), "p99=5%", true, "FAIL",
		},
		{
			"better", reportWithP99(100, 100, 100), reportWithP99(10, 10, 10), "p99=0%", false,
			"PASS",
		},
		{
			"lower rate", rates(100, 101, 102), rates(90, 91, 92), "rate=3%", true,
			"FAIL: regressed: rate from 101/s to 91/s (-9.9 %, limit 3 %)",
		},
		{
			"lower rate, within the old spread", rates(80, 101, 102), rates(90, 91, 92), "rate=3%",
			false, "PASS",
		},
		{"higher rate", rates(100, 101, 102), rates(200, 200, 200), "rate=3%", false, "PASS"},
		{
			"errors where there were none", sampleReport(1), reportWithErrors(1), "errors=1000%",
			true, "FAIL: regressed: errors from 0 to 7 (limit 1,000 %)",
		},
		{"no limit", reportWithP99(100), reportWithP99(1000), "", false, "No verdict"},
		{
			"two limits", reportWithP99(100), reportWithP99(100), "p99=5%,rate=3%", false,
			"PASS: 2 of 2 limits are met.",
		},
		{
			"no longer measured", reportWithP99(100, 100, 100), failing, "p99=5%", true,
			"FAIL: regressed: p99 (not measured in the new report)",
		},
		{
			"failed requests", reportWithP99(100, 100, 100), unanswered(114_000, 0), "p99=2000%", true,
			"FAIL: regressed: p99 (38 % of requests failed or were dropped",
		},
		{
			"unsent requests", reportWithP99(100, 100, 100), unanswered(0, 6000), "p99=2000%", true,
			"FAIL: regressed: p99 (2 % of requests failed or were dropped",
		},
		{
			"fewer failed than the percentile leaves out", reportWithP99(100, 100, 100),
			unanswered(1500, 1500), "p99=5%,errors=1e9%", false, "PASS",
		},
		{
			"the same share failed before", unanswered(6000, 0), unanswered(6000, 0), "p99=5%", true,
			"FAIL",
		},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			limits, err := ParseRegress(test.limits)
			if err != nil {
				t.Fatal(err)
			}
			got, err := Compare(test.old, test.new, limits)
			if err != nil {
				t.Fatal(err)
			}
			if got.Regressed() != test.regressed ||
				!strings.HasPrefix(got.Summary(), test.summary) {
				t.Errorf("Compare(): Regressed() = %v, Summary() = %q, want %v and prefix %q",
					got.Regressed(), got.Summary(), test.regressed, test.summary)
			}
		})
	}
}

func reportWithErrors(runs int) *Report {
	r := sampleReport(runs)
	for n := range r.Runs {
		r.Runs[n].Errors = 7
	}
	return r
}

func TestCompareRefuses(t *testing.T) {
	tests := []struct {
		name   string
		change func(*Report)
		want   string
	}{
		{"another scenario", func(r *Report) {
			r.Settings.Scenario = "write"
		}, "scenario (check, then write)"},
		{"another loop", func(r *Report) {
			r.Settings.Loop = "closed"
		}, "loop (open, then closed)"},
		{"another rate", func(r *Report) { r.Settings.Rate = 20_000 }, "rate (10000, then 20000)"},
		{"other arrivals", func(r *Report) { r.Settings.Arrivals = "poisson" }, "arrivals"},
		{"more subjects", func(r *Report) { r.Settings.Subjects = 7 }, "subjects"},
		{"another client", func(r *Report) {
			r.Settings.Client = clientLean
		}, "client (grpc, then lean): rerun with the same settings and version"},
		{"skewed", func(r *Report) { r.Settings.Skew = 0.99 }, "skew"},
		{"all allowed", func(r *Report) { r.Settings.Allowed = 1 }, "share of allowed ids"},
		{"new visitors", func(r *Report) { r.Settings.NewVisitors = 0.8 }, "new visitors"},
		{"two at once", func(r *Report) {
			r.Settings.Allowed, r.Settings.Rate = 1, 1
		}, "rate (10000, then 1), share of allowed ids (0.5, then 1)"},
		{"no run", func(r *Report) { r.Runs = nil }, "no run"},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			other := sampleReport(1)
			test.change(other)
			got, err := Compare(sampleReport(1), other, nil)
			if !errors.Is(err, errIncomparable) || got != nil ||
				!strings.Contains(err.Error(), test.want) {
				t.Errorf("Compare() = %v, %v, want errIncomparable containing %q",
					got, err, test.want)
			}
		})
	}
	missing := []Regress{{"first-write", 0.05}}
	_, err := Compare(sampleReport(1), sampleReport(1), missing)
	if !errors.Is(err, errIncomparable) {
		t.Errorf("Compare(limit on a missing metric) = %v, want errIncomparable", err)
	}
	closed, busier := sampleReport(1), sampleReport(1)
	closed.Settings.Loop, busier.Settings.Loop, busier.Settings.Callers = "closed", "closed", 64
	if _, err := Compare(closed, busier, nil); !errors.Is(err, errIncomparable) ||
		!strings.Contains(err.Error(), "callers (256, then 64)") {
		t.Errorf("Compare(different caller counts) = %v, want errIncomparable naming both counts",
			err)
	}
}

func TestCompareWarns(t *testing.T) {
	other := sampleReport(2)
	other.Environment.Processor, other.Environment.SameHost, other.Settings.Seed =
		"Another 1", false, 8
	other.Interrupted, other.Runs[1].Wrong, other.Settings.Callers = true, 1, 64
	other.Runs[0].Notes = []string{"the machine is busy"}
	other.Runs[1].Notes = other.Runs[0].Notes
	got, err := Compare(sampleReport(2), other, nil)
	if err != nil {
		t.Fatal(err)
	}
	want := []string{
		"CPU model changed from Example 9000 @ 3.00GHz to Another 1",
		"load generator placement changed from the server's host to a separate host",
		"seed changed from 7 to 8",
		"in-flight limit changed from 256 to 64",
		"old report: the load of the machine rose meanwhile (run 2)",
		"the new report was interrupted",
		"run 2 of the new report has wrong answers, so its results are invalid",
		"new report: the machine is busy",
	}
	if diff := cmp.Diff(want, got.Warnings); diff != "" {
		t.Errorf("Compare() warnings mismatch (-want +got):\n%s", diff)
	}
}

func TestComparisonIsWritten(t *testing.T) {
	slower := reportWithP99(300, 301, 302)
	slower.Environment.Kernel, slower.Runs[2].Server = "Linux 6.12.0", nil
	slower.Environment.ServerInfo = "version 0.6.0, cluster size 3, staleness bound 2s"
	for n := range slower.Runs {
		slower.Runs[n].Latency.P50 = 88
	}
	limits, err := ParseRegress("p99=5%, p50=1%,rate=3%,cpu=10%")
	if err != nil {
		t.Fatal(err)
	}
	c, err := Compare(sampleReport(3), slower, limits)
	if err != nil {
		t.Fatal(err)
	}
	var table, text bytes.Buffer
	if err := c.WriteTable(&table); err != nil {
		t.Fatal(err)
	}
	compareGolden(t, "comparison.table", table.String())
	if err := json.NewEncoder(&text).Encode(c); err != nil {
		t.Fatal(err)
	}
	var got Comparison
	if err := json.Unmarshal(text.Bytes(), &got); err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(c, &got); diff != "" {
		t.Errorf("JSON round trip mismatch (-want +got):\n%s", diff)
	}
}

func TestParseRegress(t *testing.T) {
	got, err := ParseRegress("p99=5%, rate = 2.5%,last-allow=0%")
	if err != nil {
		t.Fatal(err)
	}
	want := []Regress{{"p99", 0.05}, {"rate", 0.025}, {"last-allow", 0}}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("ParseRegress() mismatch (-want +got):\n%s", diff)
	}
	for list, want := range map[string]string{
		"p99":           `invalid limit "p99": expected METRIC=PERCENT%, such as p99=5%`,
		"p99=5":         "expected METRIC=PERCENT%",
		"p99<5%":        "expected METRIC=PERCENT%",
		"p99=5%,":       "expected METRIC=PERCENT%",
		"p98=5%":        `unknown metric "p98"`,
		"p99=-5%":       "invalid percentage",
		"p99=NaN%":      "invalid percentage",
		"p99=5%,p99=6%": "duplicate limit for p99",
	} {
		if got, err := ParseRegress(list); err == nil || got != nil ||
			!strings.Contains(err.Error(), want) {
			t.Errorf("ParseRegress(%q) = %v, %v, want an error containing %q", list, got, err, want)
		}
	}
}

func FuzzParseRegress(f *testing.F) {
	for _, list := range []string{"p99=5%,rate=3%", "last-allow = 1e3%", "p99=%", ","} {
		f.Add(list)
	}
	f.Fuzz(func(t *testing.T, list string) {
		limits, err := ParseRegress(list)
		if err != nil {
			if limits != nil {
				t.Errorf("ParseRegress(%q) = %v, %v, want nil limits on error", list, limits, err)
			}
			return
		}
		for _, limit := range limits {
			if !(limit.Limit >= 0) || checkFigure(limit.Figure) != nil {
				t.Errorf("ParseRegress(%q) = %+v, want a known metric and a non-negative limit",
					list, limit)
			}
		}
	})
}

func TestCompareNeverPassesWrongAnswers(t *testing.T) {
	limits := []Regress{{Figure: "p99", Limit: 0.05}}
	correct, wrong := reportWithP99(100, 100, 100), reportWithP99(100, 100, 100)
	wrong.Runs[1].Wrong = 1

	for name, pair := range map[string][2]*Report{"old": {wrong, correct}, "new": {correct, wrong}} {
		if _, err := Compare(pair[0], pair[1], limits); !errors.Is(err, errIncomparable) {
			t.Errorf("Compare(wrong answer in the %s report) = %v, want errIncomparable", name, err)
		}
	}
	if got, err := Compare(reportWithP99(50, 50, 50), wrong, limits); err != nil || !got.Regressed() {
		t.Errorf("Compare(slower and wrong) = %+v, %v, want a regression", got, err)
	}
}
