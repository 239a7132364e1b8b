package server

import (
	"cmp"
	"context"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/answers"
	"github.com/consentd/consentd/internal/stripes"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/grpc-ecosystem/go-grpc-middleware/v2/interceptors"
	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// latencyBuckets begin at 10 µs. The default ones begin at 5 ms, far above a check's duration.
var latencyBuckets = [...]float64{
	10e-6, 25e-6, 50e-6, 100e-6, 250e-6, 500e-6, 1e-3, 2.5e-3, 5e-3, 10e-3, 25e-3, 50e-3, 100e-3,
	250e-3, 1, 5,
}

// callMetrics are the metrics of calls, with the names of go-grpc-middleware, which existing
// dashboards use. The middleware's own collector looks up labels five times per call. Here the
// labels of each method are resolved once, when the server is built.
type callMetrics struct {
	started, handled *prometheus.CounterVec
	received, sent   *prometheus.CounterVec
	seconds          *prometheus.HistogramVec
	methods          map[methodName]*methodMetrics
	unknown          *methodMetrics // for all unknown methods: callers can invent names
	log              *slog.Logger   // for slow calls
	untimed          []string       // services without logging of slow calls
	checks           *checkTimes
	refused          *prometheus.CounterVec
}

type methodName struct{ service, method string }

// slowCall is the duration from which a unary call is logged. Checks take microseconds, and writes
// about as long as a disk sync.
const slowCall = time.Second

func newCounter(name, help string, labels ...string) *prometheus.CounterVec {
	return prometheus.NewCounterVec(prometheus.CounterOpts{Name: name, Help: help}, labels)
}

// newCallMetrics returns metrics that log each slow unary call, except of untimed services.
func newCallMetrics(log *slog.Logger, untimed ...string) *callMetrics {
	refused := newCounter("consentd_writes_refused_total",
		"Total number of failed writes, imports and policy changes, by error reason.", "reason")
	// The series for alerts begin at 0, because Prometheus detects no increase to the first value of
	// a series.
	for _, reason := range []consentv1.ErrorReason{
		consentv1.ErrorReason_STORAGE_FULL, consentv1.ErrorReason_NO_LEADER,
		consentv1.ErrorReason_NOT_WRITTEN, consentv1.ErrorReason_OUTCOME_UNKNOWN,
		consentv1.ErrorReason_OVERLOADED, consentv1.ErrorReason_REQUEST_ID_EXPIRED,
		consentv1.ErrorReason_REQUEST_ID_FUTURE, consentv1.ErrorReason_UPGRADE_REPLICAS,
		consentv1.ErrorReason_INTERNAL,
	} {
		refused.WithLabelValues(reason.String())
	}
	labels := []string{"grpc_type", "grpc_service", "grpc_method"}
	return &callMetrics{
		started: newCounter("grpc_server_started_total",
			"Total number of RPCs started on the server.", labels...),
		handled: newCounter("grpc_server_handled_total", "Total number of RPCs completed on the "+
			"server, by status code.", append([]string{"grpc_code"}, labels...)...),
		received: newCounter("grpc_server_msg_received_total",
			"Total number of messages received on the server.", labels...),
		sent: newCounter("grpc_server_msg_sent_total",
			"Total number of messages sent by the server.", labels...),
		seconds: prometheus.NewHistogramVec(prometheus.HistogramOpts{
			Name: "grpc_server_handling_seconds", Help: "Duration of RPCs in seconds.",
			Buckets: latencyBuckets[:],
		}, labels),
		refused: refused,
		checks:  new(checkTimes),
		log:     log,
		untimed: untimed,
	}
}

// resolve looks up the metrics of every method. It has to be called before the first call.
func (m *callMetrics) resolve(services map[string]grpc.ServiceInfo) {
	m.methods = map[methodName]*methodMetrics{}
	for service, info := range services {
		for _, method := range info.Methods {
			kind := interceptors.Unary
			switch {
			case method.IsClientStream && method.IsServerStream:
				kind = interceptors.BidiStream
			case method.IsClientStream:
				kind = interceptors.ClientStream
			case method.IsServerStream:
				kind = interceptors.ServerStream
			}
			m.methods[methodName{service, method.Name}] = m.newMethod(kind, service, method.Name)
		}
	}
	m.unknown = m.newMethod(interceptors.BidiStream, "unknown", "unknown")
	m.methods[methodName{}] = m.unknown
}

func (m *callMetrics) newMethod(kind interceptors.GRPCType, service, method string) *methodMetrics {
	labels := []string{string(kind), service, method}
	full := "/" + service + "/" + method
	return &methodMetrics{
		all: m, labels: labels, name: service + "/" + method,
		timed:    kind == interceptors.Unary && !slices.Contains(m.untimed, service),
		writes:   methodAccess[full].writes,
		checks:   full == consentv1.PermissionService_Check_FullMethodName,
		streams:  full == consentv1.PermissionService_StreamCheck_FullMethodName,
		started:  m.started.WithLabelValues(labels...),
		received: m.received.WithLabelValues(labels...),
		sent:     m.sent.WithLabelValues(labels...), seconds: m.seconds.WithLabelValues(labels...),
	}
}

// ServerReporter returns the reporter that all calls of a method share.
func (m *callMetrics) ServerReporter(
	ctx context.Context, call interceptors.CallMeta,
) (interceptors.Reporter, context.Context) {
	method := cmp.Or(m.methods[methodName{call.Service, call.Method}], m.unknown)
	method.started.Inc()
	if method.streams {
		return &streamedChecks{methodMetrics: method, times: m.checks}, ctx
	}
	return method, ctx
}

// running returns the number of running calls. It reads the counters of ended calls first, so the
// result is never too low.
func (m *callMetrics) running() int64 {
	var ended, started float64
	for _, method := range m.methods {
		for i := range method.handled {
			if counter := method.handled[i].Load(); counter != nil {
				ended += counterValue(*counter)
			}
		}
	}
	for _, method := range m.methods {
		started += counterValue(method.started)
	}
	return int64(started - ended)
}

func counterValue(c prometheus.Counter) float64 {
	var metric dto.Metric
	if err := c.Write(&metric); err != nil {
		return 0 // impossible for a counter of the library
	}
	return metric.GetCounter().GetValue()
}

func (m *callMetrics) collectors() []prometheus.Collector {
	return []prometheus.Collector{m.started, m.handled, m.received, m.sent, m.seconds}
}

// methodMetrics implements interceptors.Reporter for one method.
type methodMetrics struct {
	all    *callMetrics
	labels []string
	// slow calls are logged; false for streams and membership changes, which may take long
	timed                   bool
	writes                  bool
	checks, streams         bool // it is Check; it is StreamCheck
	name                    string
	started, received, sent prometheus.Counter
	seconds                 prometheus.Observer
	handled                 [codes.Unauthenticated + 1]atomic.Pointer[prometheus.Counter]
}

func (m *methodMetrics) PostCall(err error, took time.Duration) {
	code := status.Code(err)
	if int(code) >= len(m.handled) {
		code = codes.Unknown
	}
	handled := m.handled[code].Load()
	if handled == nil { // the series begins with its first use
		counter := m.all.handled.WithLabelValues(append([]string{code.String()}, m.labels...)...)
		handled = &counter
		m.handled[code].Store(handled)
	}
	(*handled).Inc()
	m.seconds.Observe(took.Seconds())
	if m.checks {
		m.all.checks.observe(1, took)
	}
	if m.writes && err != nil {
		m.all.refused.WithLabelValues(cmp.Or(errorReason(err), status.Code(err).String())).Inc()
	}
	if m.timed && took >= slowCall {
		m.all.log.LogAttrs(context.Background(), slog.LevelWarn, "slow call",
			slog.String("method", m.name), slog.Duration("took", took),
			slog.String("code", code.String()))
	}
}

func (m *methodMetrics) PostMsgSend(_ any, err error, _ time.Duration) {
	if err == nil {
		m.sent.Inc()
	}
}

func (m *methodMetrics) PostMsgReceive(_ any, err error, _ time.Duration) {
	if err == nil {
		m.received.Inc()
	}
}

const (
	maxCountedPermissions = 1024 // with their own series
	// otherPermissions is the label of all further permissions. It isn't a valid permission name.
	otherPermissions = "(other)"
	maxReasons       = 64 // more than exist
)

// decisionCounts counts decisions by permission and reason. The labels come from policies, never
// from callers. Counting takes a lookup in a copy-on-write map and an atomic addition. The metrics
// are built when they are collected.
type decisionCounts struct {
	byPermission atomic.Pointer[map[string]*reasonCounts]
	adding       sync.Mutex
}

// reasonCounts are striped, because all processors may answer for the same permission.
type reasonCounts [1 << countStripeBits][maxReasons]atomic.Uint64

const countStripeBits = 4

// countAll adds a count for each reason. The permission isn't registered if all of them are zero.
func (d *decisionCounts) countAll(permission string, byReason *[maxReasons]uint64) {
	var counts *reasonCounts
	for reason, n := range byReason {
		if n == 0 {
			continue
		}
		if counts == nil {
			counts = d.forPermission(permission)
		}
		counts.add(consent.Reason(reason), n)
	}
}

func (c *reasonCounts) add(r consent.Reason, n uint64) {
	c[stripes.Own(countStripeBits)][int(r)%maxReasons].Add(n)
}

// byReason returns the sums of the stripes.
func (c *reasonCounts) byReason() (sums [maxReasons]uint64) {
	for stripe := range c {
		for reason := range sums {
			sums[reason] += c[stripe][reason].Load()
		}
	}
	return sums
}

func (d *decisionCounts) snapshot() map[string]*reasonCounts {
	if known := d.byPermission.Load(); known != nil {
		return *known
	}
	return nil
}

// forPermission returns the counts of a permission that a policy declares.
func (d *decisionCounts) forPermission(permission string) *reasonCounts {
	if counts := d.snapshot()[permission]; counts != nil {
		return counts
	}
	return d.addPermission(permission)
}

func (d *decisionCounts) addPermission(permission string) *reasonCounts {
	d.adding.Lock()
	defer d.adding.Unlock()
	known := d.snapshot()
	if len(known) >= maxCountedPermissions {
		permission = otherPermissions
	}
	if counts := known[permission]; counts != nil {
		return counts
	}
	grown := make(map[string]*reasonCounts, len(known)+1)
	maps.Copy(grown, known)
	counts := new(reasonCounts)
	grown[strings.Clone(permission)] = counts // it may share memory with a request
	d.byPermission.Store(&grown)
	return counts
}

func (d *decisionCounts) total() (n uint64) {
	for _, counts := range d.snapshot() {
		for _, decisions := range counts.byReason() {
			n += decisions
		}
	}
	return n
}

var decisionsDesc = prometheus.NewDesc("consentd_decisions_total",
	"Total number of decisions, by decision, reason and permission.", []string{
		"decision", "reason", "permission",
	}, nil)

func (d *decisionCounts) Describe(descs chan<- *prometheus.Desc) { descs <- decisionsDesc }

func (d *decisionCounts) Collect(metrics chan<- prometheus.Metric) {
	d.collect(metrics, decisionsDesc)
}

// collect sends a metric with the labels decision, reason and permission, and further ones.
func (d *decisionCounts) collect(
	metrics chan<- prometheus.Metric, desc *prometheus.Desc, further ...string,
) {
	for permission, counts := range d.snapshot() {
		for i, n := range counts.byReason() {
			if n == 0 {
				continue
			}
			reason := consent.Reason(i)
			labels := append([]string{decisionLabel(reason.Allows()), reason.String(), permission},
				further...)
			metrics <- prometheus.MustNewConstMetric(desc, prometheus.CounterValue, float64(n),
				labels...)
		}
	}
}

func decisionLabel(allowed bool) string {
	return strings.TrimPrefix(decisionOf(allowed).String(), "DECISION_")
}

// ignoredCounts counts the answers that ignored a signal of their question.
type ignoredCounts struct{ answers.IgnoredSignals }

var ignoredDesc = prometheus.NewDesc("consentd_ignored_signals_total",
	"Total number of answers that ignored a consent string or Global Privacy Control because the "+
		"policy has no key for it, by tenant, permission and signal.",
	[]string{"tenant", "permission", "signal"}, nil)

func (c *ignoredCounts) Describe(descs chan<- *prometheus.Desc) { descs <- ignoredDesc }

func (c *ignoredCounts) Collect(metrics chan<- prometheus.Metric) {
	for key, n := range c.All() {
		metrics <- prometheus.MustNewConstMetric(ignoredDesc, prometheus.CounterValue, float64(n),
			key.Tenant, key.Permission, key.Signal.String())
	}
}

// comparisonCounts counts the decisions on questions that applications have decided themselves.
type comparisonCounts struct {
	byOwn      map[bool]*decisionCounts // by the application's own decision
	unanswered atomic.Uint64
}

var (
	comparisonsDesc = prometheus.NewDesc("consentd_comparisons_total",
		"Total number of decisions on questions that applications have decided themselves, by "+
			"decision, reason, permission and the application's own decision.", []string{
			"decision", "reason", "permission", "own",
		}, nil)
	unansweredDesc = prometheus.NewDesc("consentd_comparisons_unanswered_total",
		"Total number of own decisions of applications that consentd had no decision for.", nil, nil)
)

func (c *comparisonCounts) Describe(descs chan<- *prometheus.Desc) {
	descs <- comparisonsDesc
	descs <- unansweredDesc
}

func (c *comparisonCounts) Collect(metrics chan<- prometheus.Metric) {
	for own, counts := range c.byOwn {
		counts.collect(metrics, comparisonsDesc, decisionLabel(own))
	}
	metrics <- prometheus.MustNewConstMetric(unansweredDesc, prometheus.CounterValue,
		float64(c.unanswered.Load()))
}
