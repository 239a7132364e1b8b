package daemon

import (
	"math"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/consentd/consentd/internal/lib/certs"
)

// Metric is a metric and its value at scrape time. Names that end in _total are counters.
type Metric = struct {
	Name, Help string
	// Value is a number, a bool, a time.Duration or time.Time (exported in seconds), or a
	// Histogram. Labeled series use callerTimes, a ClusterID, a map[string]bool by member, or a
	// []string of warning topics. Nil and the zero time are omitted.
	Value any
}

// Histogram is a latency histogram with cumulative buckets.
type Histogram struct {
	Count  uint64
	Sum    time.Duration
	AtMost map[time.Duration]uint64
}

// ClusterID is exported as a constant 1 with the label "cluster_id". An empty id is omitted.
type ClusterID string

// callerTimes holds a timestamp per caller, exported with the label "caller".
type callerTimes map[string]time.Time

func describe(m Metric) *prometheus.Desc {
	var labels []string
	switch m.Value.(type) {
	case callerTimes:
		labels = []string{"caller"}
	case ClusterID:
		labels = []string{"cluster_id"}
	case map[string]bool:
		labels = []string{"member"}
	case []string:
		labels = []string{"about"}
	}
	return prometheus.NewDesc("consentd_"+m.Name, m.Help, labels, nil)
}

// Export registers a metrics callback. It is called once per scrape, so its values are mutually
// consistent.
func (f *Endpoints) Export(metrics func() []Metric) { f.Metrics.MustRegister(collectorFunc(metrics)) }

type collectorFunc func() []Metric

// Describe implements prometheus.Collector.
func (c collectorFunc) Describe(descs chan<- *prometheus.Desc) {
	for _, m := range c() {
		descs <- describe(m)
	}
}

// Collect implements prometheus.Collector.
func (c collectorFunc) Collect(metrics chan<- prometheus.Metric) {
	for _, metric := range c() {
		collect(metric, metrics)
	}
}

// collect sends m's samples, one per label value. It sends nothing if m has no value.
func collect(m Metric, metrics chan<- prometheus.Metric) {
	kind := prometheus.GaugeValue
	if strings.HasSuffix(m.Name, "_total") {
		kind = prometheus.CounterValue
	}

	switch value := m.Value.(type) {
	case Histogram:
		buckets := map[float64]uint64{}
		for bound, count := range value.AtMost {
			buckets[bound.Seconds()] = count
		}
		metrics <- prometheus.MustNewConstHistogram(
			describe(m), value.Count, value.Sum.Seconds(), buckets)
	case callerTimes:
		for caller, at := range value {
			metrics <- prometheus.MustNewConstMetric(describe(m), kind, number(at), caller)
		}
	case ClusterID:
		if value != "" {
			metrics <- prometheus.MustNewConstMetric(describe(m), kind, 1, string(value))
		}
	case map[string]bool:
		for member, is := range value {
			metrics <- prometheus.MustNewConstMetric(describe(m), kind, number(is), member)
		}
	case []string:
		for _, topic := range value {
			metrics <- prometheus.MustNewConstMetric(describe(m), kind, 1, topic)
		}
	default:
		if n := number(value); !math.IsNaN(n) {
			metrics <- prometheus.MustNewConstMetric(describe(m), kind, n)
		}
	}
}

// number returns the value of a metric, or NaN if it has none.
func number(value any) float64 {
	switch value := value.(type) {
	case bool:
		if value {
			return 1
		}
		return 0
	case int:
		return float64(value)
	case int64:
		return float64(value)
	case uint64:
		return float64(value)
	case time.Duration:
		return value.Seconds()
	case time.Time:
		if !value.IsZero() {
			return float64(value.UnixMilli()) / 1000
		}
	}
	return math.NaN()
}

// metrics returns the authentication and TLS metrics, omitting features that aren't configured.
func (s Security) metrics() []Metric {
	var callersCurrent, filesCurrent any
	var expires, upstreamExpires time.Time
	callerExpiry := callerTimes{}

	if s.Callers != nil {
		callersCurrent = s.Callers.Err() == nil
		for _, caller := range s.Callers.List().All() {
			if !caller.Expires.IsZero() {
				callerExpiry[caller.Name] = caller.Expires
			}
		}
	}

	if s.TLS != nil {
		expires = s.TLS.CertificateExpires()
		if !expires.IsZero() {
			filesCurrent = s.TLS.Err() == nil
		}
	}
	if s.Upstream != nil {
		upstreamExpires = s.Upstream.Current().Expires()
	}

	return []Metric{
		{"callers_file_current", "Whether the latest version of the callers file is loaded (1 " +
			"for yes, 0 if it is unusable).", callersCurrent},
		{"caller_expiry_timestamp_seconds", "Unix time in seconds at which a caller expires. " +
			"Absent for callers without an expiry date.", callerExpiry},
		{"tls_files_current", "Whether the latest versions of the TLS files are loaded (1 for " +
			"yes, 0 if they are unusable).", filesCurrent},
		{"tls_certificate_expiry_timestamp_seconds", "Unix time in seconds at which the " +
			"certificate that this server presents to callers expires. Absent without " +
			"TLS.", expires},
		{"upstream_certificate_expiry_timestamp_seconds", "Unix time in seconds at which this " +
			"sidecar's upstream client certificate expires. Absent if it has " +
			"none.", upstreamExpires},
	}
}

// lifetimeMetrics returns the total lifetime of each certificate, so that alerts can tell a
// short-lived certificate from an overdue renewal. peers may be nil.
func (s Security) lifetimeMetrics(peers PeerTLS) []Metric {
	var own, peer *certs.Store
	if s.TLS != nil {
		own = s.TLS.Certs()
	}
	if peers != nil {
		peer = peers.Certs()
	}

	lifetime := func(prefix string, store *certs.Store) Metric {
		m := Metric{
			Name: prefix + "_certificate_lifetime_seconds",
			Help: "Total validity period in seconds of the certificate that determines consentd_" +
				prefix + "_certificate_expiry_timestamp_seconds.",
		}
		if store != nil {
			m.Value = store.Current().Lifetime()
		}
		return m
	}
	return []Metric{
		lifetime("tls", own),
		lifetime("peer", peer),
		lifetime("upstream", s.Upstream),
	}
}
