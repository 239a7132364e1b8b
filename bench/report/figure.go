package report

import (
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"unicode"
)

// Common metric units. Other metrics use "NAME/s" or a scenario-specific unit.
const (
	unitMicros   = "µs"
	unitPercent  = "%"
	unitRequests = "" // a number of requests
)

// Metrics that put the rate in context. They aren't in figureNames, so comparisons leave them out.
const (
	figureOffered = "offered"      // open loop only; includes dropped requests
	figureInTime  = "rate-in-time" // answered within the timeout of the scheduled start
)

// A standardFigure is measured in every scenario.
type standardFigure struct {
	name       string
	label      string // name in reports
	unit       string
	value      float64
	isMeasured bool // false if the run has no value for this metric
}

// standardFigures returns the metrics that every scenario has.
func (r Result) standardFigures() []standardFigure {
	l := r.Latency
	ran := r.Seconds > 0
	asked := r.Requests > 0
	answered := r.Rate > 0
	compared := r.Checked > 0 || r.Wrong > 0

	// Requests that complete after the measurement window count toward latency, but not throughput.
	hasLatency := answered || l.P50 > 0

	var server Usage
	if r.Server != nil {
		server = *r.Server
	}

	return []standardFigure{
		{"rate", "requests answered", "/s", r.Rate, ran},
		{"units", "", "/s", r.Units, ran},
		{"p50", "latency p50", unitMicros, l.P50, hasLatency},
		{"p90", "latency p90", unitMicros, l.P90, hasLatency},
		{"p99", "latency p99", unitMicros, l.P99, hasLatency},
		{"p99.9", "latency p99.9", unitMicros, l.P999, hasLatency},
		{"p99.99", "latency p99.99", unitMicros, l.P9999, hasLatency},
		{"max", "latency max", unitMicros, l.Max, hasLatency || l.Max > 0},
		{"mean", "latency mean", unitMicros, l.Mean, hasLatency},
		{"cpu", "server CPU", unitMicros, server.PerUnit, r.Server != nil && answered},
		{"generator-cpu", "generator CPU", unitMicros, r.Client.PerUnit, answered},
		{"errors", "errors", unitRequests, float64(r.Errors), asked},
		{"dropped", "dropped", unitRequests, float64(r.Dropped), asked},
		{"late", "sent late", unitRequests, float64(r.Late), asked},
		{"wrong", "wrong answers", unitRequests, float64(r.Wrong), compared},
	}
}

// figureNames returns the names of the metrics that thresholds and comparisons accept in every
// scenario.
func figureNames() []string {
	var names []string
	for _, f := range (Result{}).standardFigures() {
		names = append(names, f.name)
	}
	return names
}

func (r Result) standardFigure(name string) (f standardFigure, found bool) {
	for _, f := range r.standardFigures() {
		if f.name == name {
			return f, true
		}
	}
	return f, false
}

// measured returns a metric's value and unit, with times in microseconds. It returns false if the
// run didn't measure the metric.
func (r Result) measured(name string) (value float64, unit string, found bool) {
	if f, found := r.standardFigure(name); found {
		return f.value, f.unit, f.isMeasured
	}

	switch name {
	case figureOffered:
		return r.Offered, "/s", r.Offered > 0
	case figureInTime:
		return r.Rate - r.RateAfterTimeout, "/s", r.Seconds > 0
	}

	at := slices.IndexFunc(r.Extra, func(f Figure) bool { return f.Name == name })
	if at < 0 {
		return 0, "", false
	}

	value, unit = r.Extra[at].Value, r.Extra[at].Unit
	micros := map[string]float64{ // Unicode has two characters that look like µ
		"ns":       1e-3,
		"us":       1,
		"μs":       1,
		unitMicros: 1,
		"ms":       1e3,
		"s":        1e6,
	}
	if factor, isTime := micros[unit]; isTime {
		return value * factor, unitMicros, true
	}
	return value, unit, true
}

// extraNames returns the names of the scenario-specific metrics, in order of first appearance.
func (r *Report) extraNames() []string {
	var names []string
	for _, run := range r.Runs {
		for _, f := range run.Extra {
			if !slices.Contains(names, f.Name) {
				names = append(names, f.Name)
			}
		}
	}
	return names
}

// A Spread summarizes a metric over the runs of a report.
type Spread struct {
	Median float64 `json:"median"` // mean of the middle two for an even number of runs
	Min    float64 `json:"min"`
	Max    float64 `json:"max"`
	Runs   int     `json:"runs"`
}

// Spread returns a metric's spread and its unit, which is "µs" for durations and empty for request
// counts. It returns false if the report has no runs, or if any run didn't measure the metric.
func (r *Report) Spread(figure string) (s Spread, unit string, found bool) {
	var values []float64
	for _, run := range r.Runs {
		value, unitOfRun, found := run.measured(figure)
		hasOtherUnit := len(values) > 0 && unitOfRun != unit
		if !found || hasOtherUnit {
			return Spread{}, unitOfRun, false
		}
		values = append(values, value)
		unit = unitOfRun
	}

	if len(values) == 0 {
		return Spread{}, "", false
	}
	return spreadOf(values), unit, true
}

// spreadOf summarizes values, which must not be empty.
func spreadOf(values []float64) Spread {
	sorted := slices.Sorted(slices.Values(values))
	// Halve first, to avoid overflow.
	median := sorted[(len(sorted)-1)/2]/2 + sorted[len(sorted)/2]/2
	return Spread{Median: median, Min: sorted[0], Max: sorted[len(sorted)-1], Runs: len(sorted)}
}

// relative returns half the range as a fraction of the median: 0.01 means ± 1 %. It returns 0 if
// the median is 0.
func (s Spread) relative() float64 {
	if s.Median == 0 {
		return 0
	}
	return (s.Max - s.Min) / 2 / s.Median
}

// quantityText formats a value to about three digits: 84.3 µs, 9,998/s, 12 %.
func quantityText(value float64, unit string) string {
	switch {
	case unit == unitMicros:
		return FormatMicros(value)
	case unit == "" || strings.HasPrefix(unit, "/"):
		return FormatNumber(value) + sanitize(unit)
	}
	return FormatNumber(value) + " " + sanitize(unit)
}

// FormatMicros formats microseconds in a suitable unit.
func FormatMicros(value float64) string {
	switch {
	case value < 1e3:
		return FormatNumber(value) + " µs"
	case value < 1e6:
		return FormatNumber(value/1e3) + " ms"
	}
	return FormatNumber(value/1e6) + " s"
}

// secondsText formats seconds, switching to minutes or hours from two minutes upward.
func secondsText(seconds float64) string {
	if seconds < 120 || seconds > 1e9 {
		return FormatNumber(seconds) + " s"
	}
	whole := int64(math.Round(seconds))
	if whole < 3600 {
		return fmt.Sprintf("%d min %02d s", whole/60, whole%60)
	}
	return fmt.Sprintf("%d h %02d min", whole/3600, whole/60%60)
}

// FormatNumber formats a number with at least three digits and with thousands separators.
func FormatNumber(value float64) string {
	size := math.Abs(value)
	switch {
	case size >= 1e15:
		return strconv.FormatFloat(value, 'g', 4, 64)
	case size >= 100 || value == math.Trunc(value):
		digits := strconv.FormatFloat(value, 'f', 0, 64)
		first := len(digits) - len(strings.TrimPrefix(digits, "-")) // index of the first digit
		for at := len(digits) - 3; at > first; at -= 3 {
			digits = digits[:at] + "," + digits[at:]
		}
		return digits
	case size >= 10:
		return strconv.FormatFloat(value, 'f', 1, 64)
	case size >= 1:
		return strconv.FormatFloat(value, 'f', 2, 64)
	}
	return strconv.FormatFloat(value, 'g', 3, 64)
}

// shareText formats a fraction as a percentage.
func shareText(share float64) string {
	return FormatNumber(100*share) + " %"
}

// spreadText formats the variation between runs. It is empty for counts, which are too small for a
// meaningful percentage.
func spreadText(s Spread, unit string) string {
	if unit == unitRequests {
		return ""
	}
	if s.Runs == 1 {
		return "one run"
	}
	return "± " + strconv.FormatFloat(100*s.relative(), 'f', 1, 64) + " %"
}

func plural(noun string, n int) string {
	if n == 1 {
		return noun
	}
	return noun + "s"
}

// sanitize replaces control characters and line separators in an untrusted string.
func sanitize(text string) string {
	return strings.Map(func(r rune) rune {
		if unicode.IsControl(r) || r == '\u2028' || r == '\u2029' {
			return ' '
		}
		return r
	}, text)
}

// ifSet formats value, or returns "" if it is the zero value.
func ifSet[T comparable](format string, value T) string {
	var zero T
	if value == zero {
		return ""
	}
	return fmt.Sprintf(format, value)
}

func joinNonEmpty(between string, all ...string) string {
	var nonEmpty []string
	for _, text := range all {
		text = strings.TrimSpace(sanitize(text))
		if text != "" {
			nonEmpty = append(nonEmpty, text)
		}
	}
	return strings.Join(nonEmpty, between)
}
