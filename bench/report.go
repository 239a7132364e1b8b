package bench

import (
	"context"
	"fmt"
	"io"
	"os"
	"path"
	"runtime"
	"strconv"
	"strings"

	"github.com/consentd/consentd/bench/report"
	"github.com/consentd/consentd/internal/api/apierrors"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
)

// Results of a measurement.
type (
	// Report holds the results of a measurement, with its settings and environment.
	Report = report.Report
	// Settings are the options of the measurement.
	Settings = report.Settings
	// Environment describes the load generator's build and machine.
	Environment = report.Environment
	// Result holds the metrics of one run, excluding the warm-up.
	Result = report.Result
	// Latency summarizes the latency of successful requests, in microseconds.
	Latency = report.Latency
	// Usage is the CPU time that was used during a run.
	Usage = report.Usage
	// Moment holds the metrics of one interval of a run.
	Moment = report.Moment
	// Figure is a scenario-specific metric.
	Figure = report.Figure
	// A Spread summarizes a metric over the runs of a report.
	Spread = report.Spread
)

// Thresholds and comparisons.
type (
	// A Threshold is a pass/fail condition on a metric, such as p99<1ms.
	Threshold = report.Threshold
	// Verdict is the result of one threshold.
	Verdict = report.Verdict
	// A Regress is the largest tolerated regression of a metric.
	Regress = report.Regress
	// A Comparison holds the change in each metric between two reports.
	Comparison = report.Comparison
	// A Change is the change in one metric between two reports.
	Change = report.Change
)

// JSON schemas of a Report and of a Comparison.
const (
	Schema           = report.Schema
	ComparisonSchema = report.ComparisonSchema
)

var (
	// ErrSchema is returned when a report has an unsupported schema version.
	ErrSchema = report.ErrSchema
	// ErrIncomparable is returned by Compare when the reports have different loads or no results.
	ErrIncomparable = report.ErrIncomparable
)

// Figures returns the names of the metrics that thresholds and comparisons accept in every
// scenario.
func Figures() []string { return report.Figures() }

// ParseThresholds parses a list such as "p99<1ms,errors=0,late<1%", as report.ParseThresholds does.
func ParseThresholds(list string) ([]Threshold, error) { return report.ParseThresholds(list) }

// ParseRegress parses a list such as "p99=5%,rate=3%", as report.ParseRegress does.
func ParseRegress(list string) ([]Regress, error) { return report.ParseRegress(list) }

// Compare returns the change in each metric that both reports have, as report.Compare does.
func Compare(before, after *Report, limits []Regress) (*Comparison, error) {
	return report.Compare(before, after, limits)
}

// Formats returns the names of the formats that Write accepts.
func Formats() []string { return report.Formats() }

// Write writes a report in one of Formats. It returns an error for an unknown format, or if w
// fails.
func Write(w io.Writer, format string, r *Report) error { return report.Write(w, format, r) }

// WriteTable writes a report as a text table.
func WriteTable(w io.Writer, r *Report) error { return report.WriteTable(w, r) }

// WriteJSON writes a report in the form that ReadReport reads.
func WriteJSON(w io.Writer, r *Report) error { return report.WriteJSON(w, r) }

// WriteHTML writes a report as a self-contained HTML page without scripts.
func WriteHTML(w io.Writer, r *Report) error { return report.WriteHTML(w, r) }

// ReadReport reads the output of WriteJSON, or returns ErrSchema for another major version of the
// schema.
func ReadReport(from io.Reader) (*Report, error) { return report.ReadReport(from) }

// Progress displays the progress of a run. It isn't safe for concurrent use.
type Progress = report.Progress

// A ProgressStyle is a way to display progress.
type ProgressStyle = report.ProgressStyle

// Progress styles.
const (
	NoProgress    = report.NoProgress    // displays nothing
	LiveProgress  = report.LiveProgress  // overwrites one line of a terminal
	PlainProgress = report.PlainProgress // writes a line every few seconds, for logs
)

// NewProgress returns a Progress that writes to w, as report.NewProgress does.
func NewProgress(w io.Writer, style ProgressStyle, width func() int) *Progress {
	return report.NewProgress(w, style, width)
}

// environmentOf describes the generator's machine. Values unknown to the system are empty.
func environmentOf(o *Options) Environment {
	e := Environment{
		Version:    o.Version,
		Commit:     o.Commit,
		Toolchain:  runtime.Version(),
		Kernel:     runtime.GOOS + " " + runtime.GOARCH,
		Processors: runtime.GOMAXPROCS(0),
		SameHost:   o.local(),
		Processor:  fileField("/proc/cpuinfo", "model name"),
		Load:       firstWords("/proc/loadavg", 3),
	}
	if release := firstWords("/proc/sys/kernel/osrelease", 1); release != "" {
		e.Kernel = "Linux " + release + " " + runtime.GOARCH
	}
	memory := strings.TrimSuffix(fileField("/proc/meminfo", "MemTotal"), " kB")
	if kib, err := strconv.ParseFloat(memory, 64); err == nil {
		e.MemoryGiB = kib / (1 << 20)
	}
	limits := []string{fmt.Sprintf("GOMAXPROCS %d", e.Processors)}
	if files := openFileLimit(); files != 0 {
		limits = append(limits, fmt.Sprintf("open files %d", files))
	}
	_, group, _ := strings.Cut(firstWords("/proc/self/cgroup", 1), "::")
	for _, name := range []string{"cpu.max", "memory.max"} {
		if value := firstWords(path.Join("/sys/fs/cgroup", group, name), 2); value != "" {
			limits = append(limits, name+" "+value)
		}
	}
	e.Limits = strings.Join(limits, ", ")
	return e
}

// fileField returns the value of the first "name: value" line of a file.
func fileField(file, name string) string {
	text, _ := os.ReadFile(file) // empty on error
	for line := range strings.Lines(string(text)) {
		if key, value, _ := strings.Cut(line, ":"); strings.TrimSpace(key) == name {
			return strings.TrimSpace(value)
		}
	}
	return ""
}

func firstWords(file string, n int) string {
	text, _ := os.ReadFile(file) // empty on error
	words := strings.Fields(string(text))
	return strings.Join(words[:min(n, len(words))], " ")
}

// serverInfo describes the server's version, cluster size and staleness bound. For a sidecar, it
// describes the upstream cluster.
func (l *load) serverInfo(ctx context.Context) string {
	ctx, cancel := context.WithTimeout(ctx, l.o.Timeout)
	defer cancel()

	// Mark the call as optional, so that the server doesn't log its rejection.
	ctx = metadata.AppendToOutgoingContext(ctx, apierrors.OptionalCallHeader, "1")
	cluster, err := consentv1.NewClusterServiceClient(l.conns[0]).GetClusterStatus(
		ctx, &consentv1.GetClusterStatusRequest{},
	)
	if status.Code(err) == codes.PermissionDenied {
		// This is expected for a tenant-scoped token, which can't have the observe role.
		return "version not shown (requires the observe role)"
	}
	if err != nil {
		return "version unknown: " + errorKind(err)
	}

	version := "unknown"
	for _, m := range cluster.GetMembers() {
		if m.GetId() == cluster.GetNodeId() {
			version = m.GetVersion()
		}
	}
	return fmt.Sprintf(
		"version %s, cluster size %d, staleness bound %s", version, len(cluster.GetMembers()),
		cluster.GetMaxStaleness().AsDuration(),
	)
}
