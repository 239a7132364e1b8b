package report

import (
	"bytes"
	"encoding/csv"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"regexp"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode"

	"github.com/HdrHistogram/hdrhistogram-go"
)

// A format is a report output format.
type format struct {
	name  string
	write func(io.Writer, *Report) error
}

var formats = []format{
	{"table", writeTable},
	{"json", WriteJSON},
	{"csv", writeCSV},
	{"gobench", writeGobench},
	{"hgrm", writeHgrm},
}

// Formats returns the names of the formats that Write accepts.
func Formats() []string {
	var names []string
	for _, f := range formats {
		names = append(names, f.name)
	}
	return names
}

// Write writes a report in one of Formats. It returns an error for an unknown format, or if w
// fails.
func Write(w io.Writer, format string, r *Report) error {
	for _, f := range formats {
		if f.name == format {
			return f.write(w, r)
		}
	}
	return fmt.Errorf(
		"unknown report format %q: use one of %s", format, strings.Join(Formats(), ", "),
	)
}

// csvCell is a CSV value and its column name.
type csvCell struct {
	column string
	value  any
}

// csvRow returns the cells of a run. Columns keep their order; new ones are appended. Figures that
// the run didn't measure are empty.
func (r *Report) csvRow(number int, run Result) []csvCell {
	e, s := r.Environment, r.Settings
	figure := func(name string) any {
		if value, _, found := run.measured(name); found {
			return value
		}
		return ""
	}

	var extra []string
	for _, f := range run.Extra {
		extra = append(extra, strings.TrimSpace(f.Name+"="+cellNumber(f.Value)+" "+f.Unit))
	}

	return []csvCell{
		{"began", r.Began.UTC().Format(time.RFC3339)},
		{"version", e.Version}, {"commit", e.Commit}, {"processor", e.Processor},
		{"processors", e.Processors},
		{"scenario", s.Scenario}, {"target", s.Target}, {"transport", s.Transport},
		{"loop", s.Loop}, {"arrivals", s.Arrivals}, {"callers", s.Callers},
		{"warmup_seconds", s.Warmup}, {"seed", s.Seed}, {"subjects", s.Subjects},
		{"skew", s.Skew}, {"allowed", s.Allowed},
		{"run", number}, {"seconds", run.Seconds}, {"offered", run.Offered}, {"rate", run.Rate},
		{"unit", run.Unit}, {"units", run.Units},
		{"requests", run.Requests}, {"late", run.Late}, {"dropped", run.Dropped},
		{"errors", run.Errors}, {"wrong", run.Wrong}, {"checked", run.Checked},
		{"mean_us", figure("mean")}, {"p50_us", figure("p50")}, {"p90_us", figure("p90")},
		{"p99_us", figure("p99")}, {"p999_us", figure("p99.9")}, {"p9999_us", figure("p99.99")},
		{"max_us", figure("max")},
		{"server_cpu_us_per_unit", figure("cpu")},
		{"generator_cpu_us_per_unit", figure("generator-cpu")},
		{"extra", strings.Join(extra, "; ")}, {"notes", strings.Join(run.Notes, "; ")},
		{"client", s.Client}, {"new_visitors", s.NewVisitors},
	}
}

// formulaPrefixes make a spreadsheet evaluate a cell as a formula (OWASP, CSV Injection). The
// full-width characters do so in some locales.
const formulaPrefixes = "=+-@＝＋－＠"

// writeCSV writes one row per run. It prefixes formula-like text with an apostrophe to prevent CSV
// injection.
func writeCSV(w io.Writer, r *Report) error {
	out := csv.NewWriter(w)
	var header []string
	for _, cell := range r.csvRow(0, Result{}) {
		header = append(header, cell.column)
	}
	_ = out.Write(header) // reported later by out.Error
	for n, run := range r.Runs {
		var row []string
		for _, cell := range r.csvRow(n+1, run) {
			text := fmt.Sprint(cell.value)
			switch value := cell.value.(type) {
			case float64:
				text = cellNumber(value)
			case string:
				text = sanitize(value)
				if strings.IndexAny(strings.TrimSpace(text), formulaPrefixes) == 0 {
					text = "'" + text
				}
			}
			row = append(row, text)
		}
		_ = out.Write(row)
	}
	out.Flush()
	return out.Error()
}

func cellNumber(value float64) string { return strconv.FormatFloat(value, 'f', -1, 64) }

// platformPattern matches "linux/amd64" in a report's toolchain.
var platformPattern = regexp.MustCompile(`\b([a-z0-9]+)/([a-z0-9]+)$`)

// writeGobench writes a line for each run in Go's benchmark format
// (golang.org/design/14313-benchmark-format) for benchstat. The header has only Go's own keys,
// because benchstat doesn't compare results with different headers.
func writeGobench(w io.Writer, r *Report) error {
	var text bytes.Buffer
	env := r.Environment
	goos, goarch := runtime.GOOS, runtime.GOARCH
	if parts := platformPattern.FindStringSubmatch(env.Toolchain); parts != nil {
		goos, goarch = parts[1], parts[2]
	}
	fmt.Fprintf(
		&text, "goos: %s\ngoarch: %s\npkg: github.com/consentd/consentd/bench\n", goos, goarch,
	)
	if cpu := joinNonEmpty(" ", env.Processor); cpu != "" {
		fmt.Fprintf(&text, "cpu: %s\n", cpu)
	}

	name := r.gobenchName()
	for _, run := range r.Runs {
		if metrics := run.gobenchMetrics(); metrics != "" {
			fmt.Fprintf(&text, "%s\t%8d%s\n", name, run.Requests, metrics)
		}
	}

	_, err := w.Write(text.Bytes())
	return err
}

// gobenchName returns the name of the benchmark. It includes the client, because benchstat compares
// all results with equal names.
func (r *Report) gobenchName() string {
	s := r.Settings
	name := "BenchmarkConsentd/" + oneWord(s.Scenario) + "/" + oneWord(s.Loop)
	if s.Client != "" {
		name += "/client=" + oneWord(s.Client)
	}
	if s.Caches > 0 {
		name += fmt.Sprintf("/caches=%d/writes=%s", s.Caches, cellNumber(s.WriteRate))
	}
	if r.Environment.Processors > 1 {
		name += fmt.Sprintf("-%d", r.Environment.Processors)
	}
	return name
}

// gobenchMetrics returns the run's tab-prefixed metrics, in the units of this project's benchmarks.
func (r Result) gobenchMetrics() (metrics string) {
	add := func(value float64, unit string) {
		metrics += "\t" + cellNumber(value) + " " + oneWord(unit)
	}

	for _, m := range []struct{ figure, unit string }{
		{"p50", "p50-µs"}, {"p90", "p90-µs"}, {"p99", "p99-µs"}, {"p99.9", "p99.9-µs"},
		{"max", "max-µs"}, {"rate", "requests/s"}, {"units", r.Unit + "/s"},
	} {
		repeatsRate := m.figure == "units" && (r.Unit == "" || r.Unit == "requests")
		if value, _, found := r.measured(m.figure); found && !repeatsRate {
			add(value, m.unit)
		}
	}

	// Report CPU time per request, even if a request contains several checks or events.
	if answered := r.Rate * r.Seconds; r.Server != nil && answered > 0 {
		add(math.Round(r.Server.CPUSeconds/answered*1e9)/1e3, "server-cpu-µs/op")
	}

	for _, f := range r.Extra {
		add(f.Value, f.Name+"-"+f.Unit)
	}
	return metrics
}

// oneWord replaces whitespace and unprintable characters with dashes, so that text is parsed as a
// single field.
func oneWord(text string) string {
	return strings.Map(func(r rune) rune {
		if unicode.IsSpace(r) || !unicode.IsPrint(r) {
			return '-'
		}
		return r
	}, text)
}

// errSchema is returned when a report has an unsupported schema version.
var errSchema = errors.New("unsupported report schema")

// WriteJSON writes a report as JSON, with durations in microseconds. It adds a summary of each
// metric across the runs. ReadReport parses the output and ignores that summary.
func WriteJSON(w io.Writer, r *Report) error {
	summary := map[string]Spread{}
	names := append(figureNames(), figureOffered, figureInTime)
	for _, name := range append(names, r.extraNames()...) {
		if s, _, found := r.Spread(name); found {
			summary[name] = s
		}
	}
	text, err := json.MarshalIndent(struct {
		*Report
		Summary map[string]Spread `json:"summary,omitempty"`
	}{r, summary}, "", "  ")
	if err != nil {
		return fmt.Errorf("writing the report as JSON: %w", err)
	}
	_, err = w.Write(append(text, '\n'))
	return err
}

// ReadReport reads the output of WriteJSON and ignores unknown fields. It returns errSchema for
// another major version of the schema, in which fields have other meanings.
func ReadReport(from io.Reader) (*Report, error) {
	text, err := io.ReadAll(from)
	if err != nil {
		return nil, fmt.Errorf("reading the report: %w", err)
	}
	if err := checkSchema(text); err != nil {
		return nil, err
	}

	r := new(Report)
	if err := json.Unmarshal(text, r); err != nil {
		return nil, fmt.Errorf("invalid field in the report: %w", err)
	}

	r.Settings.setReleasedClient()

	for n := range r.Runs {
		run := &r.Runs[n]
		if run.Encoded == "" {
			continue
		}
		if run.histogram, err = hdrhistogram.Decode([]byte(run.Encoded)); err != nil {
			return nil, fmt.Errorf("run %d: corrupt latency histogram (%w): use the original file",
				n+1, err)
		}
	}
	return r, nil
}

// checkSchema returns an error unless text is a report with a supported major schema version.
func checkSchema(text []byte) error {
	var head struct {
		Schema string `json:"schema"`
	}
	if err := json.Unmarshal(text, &head); err != nil {
		return fmt.Errorf("not a consentd bench report (%w): create one with -o json", err)
	}

	name, ours, _ := strings.Cut(Schema, "/")
	want, _ := strconv.ParseUint(ours, 10, 32)
	version, hasName := strings.CutPrefix(head.Schema, name+"/")
	major, _, _ := strings.Cut(version, ".")
	got, err := strconv.ParseUint(major, 10, 32)

	switch {
	case !hasName || err != nil:
		return fmt.Errorf("%w: got %q, want %s: create a report with consentd bench -o json",
			errSchema, head.Schema, Schema)
	case got > want:
		return fmt.Errorf("%w: %q is from a newer consentd (expected %s): upgrade consentd",
			errSchema, head.Schema, Schema)
	case got < want:
		return fmt.Errorf("%w: %q is from an older consentd (expected %s): rerun the benchmark, "+
			"or use the older version", errSchema, head.Schema, Schema)
	default:
		return nil
	}
}

// perMicro is the number of histogram units, each 100 ns, in a microsecond.
const perMicro = 10

// SetLatencies sets Latency and Encoded from a histogram in units of 100 ns. It keeps the histogram
// for the charts and the percentile distribution.
func (r *Result) SetLatencies(h *hdrhistogram.Histogram) error {
	encoded, err := h.Encode(hdrhistogram.V2CompressedEncodingCookieBase)
	if err != nil {
		return fmt.Errorf("encoding the latencies: %w", err)
	}

	r.histogram = h
	r.Encoded = string(encoded)
	r.Latency = latencyOf(h)
	return nil
}

// latencyOf summarizes a histogram. All values are zero if it is empty.
func latencyOf(h *hdrhistogram.Histogram) Latency {
	at := func(percentile float64) float64 {
		return inMicroseconds(h.ValueAtPercentile(percentile))
	}
	return Latency{
		Mean:  math.Round(h.Mean()) / perMicro,
		Max:   inMicroseconds(h.Max()),
		P50:   at(50),
		P90:   at(90),
		P99:   at(99),
		P999:  at(99.9),
		P9999: at(99.99),
	}
}

func inMicroseconds(value int64) float64 { return float64(value) / perMicro }

const (
	perMilli = 1000 * perMicro
	// ticksPerHalfLife is HdrHistogram's "ticks per half distance": the number of percentiles
	// reported each time the distance to 100 % halves.
	ticksPerHalfLife = 5
)

// writeHgrm writes the percentile distribution of all runs together in milliseconds, in the format
// of HdrHistogram's plotters.
func writeHgrm(w io.Writer, r *Report) error {
	lacksOne := func(run Result) bool { return run.histogram == nil }
	if len(r.Runs) == 0 || slices.ContainsFunc(r.Runs, lacksOne) {
		return errors.New("the report has no latency histogram: rerun the benchmark")
	}

	first := r.Runs[0].histogram
	h := hdrhistogram.New(1, first.HighestTrackableValue(), int(first.SignificantFigures()))
	for _, run := range r.Runs {
		h.Merge(run.histogram)
	}

	var text bytes.Buffer
	fmt.Fprintf(
		&text, "%12s %14s %10s %14s\n\n", "Value", "Percentile", "TotalCount", "1/(1-Percentile)",
	)
	for _, b := range h.CumulativeDistributionWithTicks(ticksPerHalfLife) {
		share := b.Quantile / 100
		fmt.Fprintf(&text, "%12.4f %2.12f %10d", float64(b.ValueAt)/perMilli, share, b.Count)
		if share < 1 {
			fmt.Fprintf(&text, " %14.2f", 1/(1-share))
		}
		text.WriteByte('\n')
	}

	if len(r.Runs) > 1 {
		fmt.Fprintf(&text, "#[%d runs together: -o json has each of them]\n", len(r.Runs))
	}
	fmt.Fprintf(
		&text, "#[Mean    = %12.4f, StdDeviation   = %12.4f]\n", h.Mean()/perMilli,
		h.StdDev()/perMilli,
	)
	fmt.Fprintf(
		&text, "#[Max     = %12.4f, Total count    = %12d]\n", float64(h.Max())/perMilli,
		h.TotalCount(),
	)
	_, err := w.Write(text.Bytes())
	return err
}
