package report

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
)

// A Threshold is a pass/fail condition on a metric, such as p99<1ms.
type Threshold struct {
	Figure  string
	Compare string  // "<", "<=", ">", ">=" or "="
	Value   float64 // in microseconds if Unit is "µs"
	// Unit is "µs", "%" or empty. Percentages are relative to all requests, except for the "wrong"
	// metric, where they are relative to verified answers.
	Unit string

	text string
}

// String returns the threshold as it was written.
func (t Threshold) String() string { return t.text }

// thresholdPattern matches a metric, an operator and a value. Longer operators come first.
var thresholdPattern = regexp.MustCompile(`^([a-z][a-z0-9.-]*)\s*(<=|>=|<|>|=)\s*(\S+)$`)

// ParseThresholds parses a list such as "p99<1ms,errors=0,late<1%,last-allow<20ms". Each metric is
// one of figureNames, or a scenario-specific metric, whose name contains a dash. Durations need a
// unit, as in 1ms or 200us. Request counts are numbers or percentages of all requests, and rates
// are per second. A blank list has no thresholds. An error names the invalid part and the expected
// form.
func ParseThresholds(list string) ([]Threshold, error) {
	return parseList(list, parseThreshold)
}

// parseList parses a comma-separated list.
func parseList[T any](list string, parse func(string) (T, error)) ([]T, error) {
	if strings.TrimSpace(list) == "" {
		return nil, nil
	}
	var all []T
	for part := range strings.SplitSeq(list, ",") {
		one, err := parse(strings.TrimSpace(part))
		if err != nil {
			return nil, err
		}
		all = append(all, one)
	}
	return all, nil
}

func parseThreshold(text string) (Threshold, error) {
	parts := thresholdPattern.FindStringSubmatch(text)
	if parts == nil {
		return Threshold{}, fmt.Errorf("invalid threshold %q: expected a metric, an operator "+
			"(< <= > >= =) and a value, such as p99<1ms or errors=0", text)
	}

	t := Threshold{Figure: parts[1], Compare: parts[2], text: text}
	if err := t.setValue(parts[3]); err != nil {
		return Threshold{}, fmt.Errorf("threshold %q: %w", text, err)
	}
	return t, nil
}

// setValue parses the threshold's value, and checks that it suits the metric and the operator.
func (t *Threshold) setValue(text string) (err error) {
	if err := checkFigure(t.Figure); err != nil {
		return err
	}
	if t.Value, t.Unit, err = parseValue(text, t.Figure); err != nil {
		return err
	}
	if t.Compare == "=" && t.Unit == unitMicros {
		return errors.New("durations can't be compared with =: use < instead")
	}
	return nil
}

// checkFigure rejects misspelled metric names before anything is measured.
func checkFigure(name string) error {
	if _, found := (Result{}).standardFigure(name); found || strings.Contains(name, "-") {
		return nil
	}
	return fmt.Errorf("unknown metric %q: use one of %s, or a scenario's metric such as "+
		"last-allow", name, strings.Join(figureNames(), " "))
}

// parseValue parses a value in a form that the metric accepts. Durations become microseconds.
func parseValue(text, figure string) (value float64, unit string, err error) {
	// The unit of a scenario-specific metric isn't known yet, so any form is accepted.
	f, isStandard := (Result{}).standardFigure(figure)
	var forms []string

	if !isStandard || f.unit == unitMicros {
		took, err := time.ParseDuration(text)
		if err == nil && took >= 0 && strings.Trim(text, "+-") != "0" {
			return float64(took) / float64(time.Microsecond), unitMicros, nil
		}
		forms = append(forms, "a duration such as 1ms or 200us")
	}

	if !isStandard || f.unit != unitMicros {
		if value, valid := parseNumber(text); valid {
			return value, "", nil
		}
		forms = append(forms, "a number such as 0, 9900 or 1e6")
	}

	if !isStandard || f.unit == unitRequests {
		digits, found := strings.CutSuffix(text, "%")
		if value, valid := parseNumber(digits); found && valid {
			return value, unitPercent, nil
		}
		forms = append(forms, "a percentage such as 1%")
	}

	return 0, "", fmt.Errorf("invalid value %q: expected %s", text, strings.Join(forms, ", or "))
}

// parseNumber parses a finite number that isn't negative.
func parseNumber(text string) (value float64, valid bool) {
	value, err := strconv.ParseFloat(text, 64)
	return value, err == nil && value >= 0 && !math.IsInf(value, 0)
}

// Judge replaces the report's verdicts with one per threshold, in order, and reports whether all
// are met. Request counts are judged by the worst run, and other metrics by the median of the runs.
//
// A threshold fails if any run didn't measure its metric. A threshold on a percentile also fails
// if, in any run, more requests failed or were dropped than the percentile excludes: over 1 % for
// p99. Thresholds on max and mean tolerate no such requests.
func (r *Report) Judge(thresholds []Threshold) bool {
	r.Verdicts = nil
	for _, t := range thresholds {
		r.Verdicts = append(r.Verdicts, t.judge(r.Runs))
	}
	return r.Met()
}

// judge returns the threshold's verdict on the runs of a report.
func (t Threshold) judge(runs []Result) Verdict {
	verdict := Verdict{Threshold: t.String()}
	if len(runs) == 0 {
		verdict.Why = "no run completed"
		return verdict
	}

	var values []float64
	for _, run := range runs {
		value, err := t.valueOf(run)
		if err != nil {
			verdict.Why = err.Error()
			return verdict
		}
		values = append(values, value)
	}

	if t.isCount() {
		verdict.Got = t.worstOf(values)
	} else {
		verdict.Got = spreadOf(values).Median
	}
	verdict.Met = t.IsMetBy(verdict.Got)
	return verdict
}

// worstOf returns the value that is most likely to miss the threshold.
func (t Threshold) worstOf(values []float64) float64 {
	switch {
	case strings.HasPrefix(t.Compare, "<"):
		return slices.Max(values)
	case strings.HasPrefix(t.Compare, ">"):
		return slices.Min(values)
	default:
		return slices.MaxFunc(values, func(a, b float64) int {
			return cmp.Compare(math.Abs(a-t.Value), math.Abs(b-t.Value))
		})
	}
}

// valueOf returns a run's metric in the threshold's unit.
func (t Threshold) valueOf(run Result) (float64, error) {
	value, unit, found := run.measured(t.Figure)
	total := run.Requests // denominator for percentages
	if t.Figure == "wrong" {
		total = run.Checked
	}
	switch failed := run.failedPercent(); {
	case !found:
		return 0, errors.New("not measured")
	case failed > t.toleratedPercent():
		return 0, fmt.Errorf("%.3g %% of requests failed or were dropped, and this threshold "+
			"tolerates %.3g %%", failed, t.toleratedPercent())
	case t.Unit == unitPercent && unit == unitRequests && t.isCount():
		return 100 * value / float64(max(1, total)), nil
	case t.Unit == unit, t.Unit == "" && unit != unitMicros:
		return value, nil
	}
	unit = cmp.Or(unit, "plain numbers")
	return 0, fmt.Errorf("measured in %s: use that unit in the threshold", unit)
}

// failedPercent returns the share of the requests that failed or were never sent.
func (r Result) failedPercent() float64 {
	return 100 * float64(r.Errors+r.Dropped) / float64(max(1, r.Requests))
}

// Percentile returns the latency percentile that the threshold limits, such as 99.9. It returns
// false for other metrics.
func (t Threshold) Percentile() (percentile float64, found bool) {
	digits, found := strings.CutPrefix(t.Figure, "p")
	percentile, err := strconv.ParseFloat(digits, 64)
	return percentile, found && err == nil
}

// MinRequests returns the sample size needed to evaluate the threshold. A percentile needs ten
// samples above it, so p99 needs 1,000 requests. Other metrics need 1.
func (t Threshold) MinRequests() int {
	if percentile, found := t.Percentile(); found {
		return int(math.Round(10 * 100 / (100 - percentile)))
	}
	return 1
}

// toleratedPercent returns the share of requests, in percent, that may fail or be dropped before
// the threshold fails. Without this limit, a server could pass by rejecting its slow requests.
func (t Threshold) toleratedPercent() float64 {
	if percentile, found := t.Percentile(); found {
		return 100 - percentile + 1e-9 // 99.9 has no exact representation
	}
	if t.Figure == "max" || t.Figure == "mean" {
		return 0
	}
	return 100
}

func (t Threshold) isCount() bool {
	f, found := (Result{}).standardFigure(t.Figure)
	return found && f.unit == unitRequests
}

// IsMetBy reports whether a value in the threshold's unit meets it.
func (t Threshold) IsMetBy(got float64) bool {
	switch t.Compare {
	case "<":
		return got < t.Value
	case "<=":
		return got <= t.Value
	case ">":
		return got > t.Value
	case ">=":
		return got >= t.Value
	}
	return got == t.Value
}
