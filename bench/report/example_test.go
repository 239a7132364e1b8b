package report_test

import (
	"fmt"
	"os"

	"github.com/consentd/consentd/bench/report"
)

// measured returns a fixed report, so that the examples don't need to call Run.
func measured(p99 float64) *report.Report {
	return &report.Report{
		Schema: report.Schema,
		Environment: report.Environment{
			Toolchain: "go1.26.8 linux/amd64", Processor: "Example 9000",
		},
		Settings: report.Settings{
			Scenario: "check", Target: "unix:///run/consentd.sock", Transport: "unix",
			Loop: "closed", Callers: 64, Seconds: 10,
		},
		Runs: []report.Result{
			{
				Seconds: 10, Rate: 50_000, Requests: 500_000,
				Latency: report.Latency{P50: 80, P90: 120, P99: p99, P999: 1_500, Max: 2_000},
			},
		},
	}
}

func ExampleWrite() {
	r := measured(812)
	if err := report.Write(os.Stdout, "gobench", r); err != nil {
		fmt.Println(err)
	}
	if err := report.Write(os.Stdout, "yaml", r); err != nil {
		fmt.Println(err)
	}
	// Output:
	// goos: linux
	// goarch: amd64
	// pkg: github.com/consentd/consentd/bench
	// cpu: Example 9000
	// BenchmarkConsentd/check/closed	  500000	80 p50-µs	120 p90-µs	812 p99-µs	1500 p99.9-µs	2000 max-µs	50000 requests/s
	// unknown report format "yaml": use one of table, json, csv, gobench, hgrm
}

func ExampleParseThresholds() {
	thresholds, err := report.ParseThresholds("p99<1ms,errors=0,cpu<5us")
	if err != nil {
		fmt.Println(err)
		return
	}
	r := measured(812)
	fmt.Println(r.Judge(thresholds))
	for _, verdict := range r.Verdicts {
		fmt.Printf("%s: %t %v %q\n", verdict.Threshold, verdict.Met, verdict.Got, verdict.Why)
	}
	_, err = report.ParseThresholds("p99<1")
	fmt.Println(err)
	// Output:
	// false
	// p99<1ms: true 812 ""
	// errors=0: true 0 ""
	// cpu<5us: false 0 "not measured"
	// threshold "p99<1": invalid value "1": expected a duration such as 1ms or 200us
}

func ExampleCompare() {
	limits, err := report.ParseRegress("p99=5%,rate=3%")
	if err != nil {
		fmt.Println(err)
		return
	}
	comparison, err := report.Compare(measured(812), measured(1_020), limits)
	if err != nil {
		fmt.Println(err)
		return
	}
	fmt.Println(comparison.Regressed())
	fmt.Println(comparison.Summary())
	// Output:
	// true
	// FAIL: regressed: p99 from 812 µs to 1.02 ms (+25.6 %, limit 5 %)
}
