// Package report holds the results of a load test: figures with their spread over several runs,
// thresholds that judge them, comparisons of two reports, and the formats in which they are
// written. Package bench measures them.
package report

import (
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/HdrHistogram/hdrhistogram-go"
)

// Schema is the JSON schema of a Report. Its number changes when a field changes its meaning; new
// fields don't change it.
const Schema = "consentd.bench/1"

// Report holds the results of a measurement, with its settings and environment.
type Report struct {
	Schema      string      `json:"schema"`
	Began       time.Time   `json:"began"`
	Settings    Settings    `json:"settings"`
	Environment Environment `json:"environment"`
	Runs        []Result    `json:"runs"` // one for each repeat
	// The last run is incomplete, or later ones are missing.
	Interrupted bool      `json:"interrupted,omitempty"`
	Verdicts    []Verdict `json:"verdicts,omitempty"` // results of the thresholds
}

// Settings are the options of the measurement.
type Settings struct {
	Scenario  string `json:"scenario"`
	Target    string `json:"target"`    // addresses, or "a replica of its own"
	Transport string `json:"transport"` // "unix", "tcp" or "tls"
	// Client that sent the load: one of the constants such as ClientGRPC.
	Client   string  `json:"client"`
	Loop     string  `json:"loop"`     // "open" or "closed"
	Rate     float64 `json:"rate"`     // requests/s of an open loop
	Arrivals string  `json:"arrivals"` // "even" or "poisson", of an open loop
	// Callers of a closed loop; limit of requests in flight of an open one.
	Callers     int     `json:"callers"`
	Connections int     `json:"connections"` // shared by the callers
	Seconds     float64 `json:"seconds"`
	Warmup      float64 `json:"warmup_seconds"`
	Repeats     int     `json:"repeats"`
	Seed        uint64  `json:"seed"`
	Subjects    int     `json:"subjects"`
	Skew        float64 `json:"skew"`    // of the Zipf distribution; 0: uniform
	Allowed     float64 `json:"allowed"` // share of subjects whose answer is ALLOW

	// Only the scenario fleet has caches and a write rate.
	Caches    int     `json:"caches,omitempty"`
	WriteRate float64 `json:"write_rate,omitempty"` // writes/s
}

// Environment describes the generator's program and machine.
type Environment struct {
	Version    string  `json:"version"`
	Commit     string  `json:"commit"`
	Toolchain  string  `json:"toolchain"`
	Kernel     string  `json:"kernel"`
	Processor  string  `json:"processor"`
	Processors int     `json:"processors"` // available to the generator
	MemoryGiB  float64 `json:"memory_gib"`
	Load       string  `json:"load"`        // load averages before the run
	Limits     string  `json:"limits"`      // of the generator's cgroup, and of open files
	SameHost   bool    `json:"same_host"`   // server and generator share the processors
	ServerInfo string  `json:"server_info"` // the server's description of itself
}

// Result holds the figures of one run, without its warm-up.
type Result struct {
	Seconds  float64           `json:"seconds"`
	Offered  float64           `json:"offered"`  // requests/s of the schedule; 0 in a closed loop
	Rate     float64           `json:"rate"`     // requests/s answered without an error
	Unit     string            `json:"unit"`     // "checks", "decisions" or "events"
	Units    float64           `json:"units"`    // units/s
	Requests uint64            `json:"requests"` // due within the window
	Late     uint64            `json:"late"`     // sent more than a millisecond after they were due
	Dropped  uint64            `json:"dropped"`  // never sent: too many were in flight
	Errors   uint64            `json:"errors"`
	ErrorsBy map[string]uint64 `json:"errors_by,omitempty"` // by code, and reason if there is one
	Wrong    uint64            `json:"wrong"`               // answers that differ from the data set
	Checked  uint64            `json:"checked"`             // answers compared with the data set
	Latency  Latency           `json:"latency"`
	// Latency without short pauses, of a search for the highest rate; nil otherwise. Each
	// percentile is the median of those of short intervals.
	Usual  *Latency `json:"usual_latency,omitempty"`
	Server *Usage   `json:"server,omitempty"` // nil if unknown
	Client Usage    `json:"generator"`
	Series []Moment `json:"series"`
	Extra  []Figure `json:"extra,omitempty"`
	// Remarks on validity, for example that the generator was the bottleneck.
	Notes   []string `json:"notes,omitempty"`
	Encoded string   `json:"histogram"` // in 100 ns: HdrHistogram V2, compressed, base64

	histogram *hdrhistogram.Histogram
}

// Latency is in microseconds, of requests answered without an error. Only the maximum includes the
// others: failed ones until their error, and unsent ones until the end of the run.
type Latency struct {
	Mean  float64 `json:"mean_us"`
	P50   float64 `json:"p50_us"`
	P90   float64 `json:"p90_us"`
	P99   float64 `json:"p99_us"`
	P999  float64 `json:"p999_us"`
	P9999 float64 `json:"p9999_us"`
	Max   float64 `json:"max_us"`
}

// Usage is processor time.
type Usage struct {
	CPUSeconds float64 `json:"cpu_seconds"`
	PerUnit    float64 `json:"cpu_us_per_unit"` // microseconds
	Share      float64 `json:"share"`           // share of the available processors; 0 if unknown
}

// Moment holds the figures of one interval of a run.
type Moment struct {
	At     float64 `json:"at_seconds"` // end of the interval, from the end of the warm-up
	Rate   float64 `json:"rate"`
	P50    float64 `json:"p50_us"`
	P99    float64 `json:"p99_us"`
	Errors uint64  `json:"errors"`
}

// Figure is specific to a scenario.
type Figure struct {
	// Words joined by dashes, such as "last-allow". The dash distinguishes it from a misspelt
	// standard figure.
	Name  string  `json:"name"`
	Value float64 `json:"value"`
	Unit  string  `json:"unit"`
}

// Verdict is the result of one threshold.
type Verdict struct {
	Threshold string  `json:"threshold"`
	Got       float64 `json:"got"` // in the threshold's unit; durations in microseconds
	Met       bool    `json:"met"`
	Why       string  `json:"why,omitempty"` // reason for a missing value
}

// Met reports whether all thresholds that the report was judged by are met.
func (r *Report) Met() bool {
	return !slices.ContainsFunc(r.Verdicts, func(v Verdict) bool { return !v.Met })
}

// Wrong returns the number of wrong answers in all runs.
func (r *Report) Wrong() (n uint64) {
	for i := range r.Runs {
		n += r.Runs[i].Wrong
	}
	return n
}

// Clients that send the load, by Settings.Client.
const (
	ClientGRPC = "grpc" // grpc-go, as in applications
	ClientLean = "lean" // one of version 0.1.0, which took less processor time
	ClientSDK  = "sdk"  // consentd's Go SDK

	ClientCaches = "caches" // near caches, each with its own connections
)

// clientText describes the client.
func (s Settings) clientText() string {
	switch s.Client {
	case ClientGRPC:
		return "grpc-go, as in applications"
	case ClientLean:
		return "lean: it takes less processor time than those of applications, so they get less"
	case ClientSDK:
		return "the Go SDK"
	case ClientCaches:
		return "near caches, each with its own connections like a sidecar"
	}
	return s.Client
}

// severalServers matches the target of a report that names several addresses or own processes.
var severalServers = regexp.MustCompile(`^\d+ |^\S+,\S`)

// setReleasedClient sets the client of a report by version 0.1.0, which didn't record it.
func (s *Settings) setReleasedClient() {
	isUnary := strings.HasPrefix(s.Scenario, "batch-") || s.Scenario == "check" ||
		s.Scenario == "withdraw" || s.Scenario == "overload"
	switch {
	case s.Client != "":
	case s.Scenario == "check-stream":
		s.Client = ClientSDK
	case isUnary && !severalServers.MatchString(s.Target):
		s.Client = ClientLean
	default:
		s.Client = ClientGRPC
	}
}
