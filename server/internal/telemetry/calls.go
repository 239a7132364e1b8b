// Package telemetry provides the Prometheus metrics for calls and decisions, and the load that a
// replica reports in the cluster status.
//
// These metrics are on the check path, so updates avoid contended locks and allocations. The
// decision and latency counters are striped by CPU, and are converted to metrics only when
// collected.
//
// Label values come from policies, registered services and the callers file, never from requests,
// so callers can't create series and no label contains a person's id.
package telemetry

import (
	"cmp"
	"context"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/server/internal/auth"
	"github.com/consentd/consentd/server/internal/rpcerror"
	"github.com/grpc-ecosystem/go-grpc-middleware/v2/interceptors"
	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// latencyBuckets begin at 10 µs. The default buckets begin at 5 ms, far above a check's duration.
var latencyBuckets = [...]float64{
	10e-6, 25e-6, 50e-6, 100e-6, 250e-6, 500e-6, 1e-3, 2.5e-3, 5e-3, 10e-3, 25e-3, 50e-3, 100e-3,
	250e-3, 1, 5,
}

// Calls holds the RPC metrics of one gRPC server. It uses go-grpc-middleware's metric names, so
// that existing dashboards work. That library's collector looks up labels five times per call,
// whereas Calls resolves each series once. It does so on first use, because a method has over 20
// series, and a sidecar sees few methods.
type Calls struct {
	started, handled *prometheus.CounterVec
	received, sent   *prometheus.CounterVec
	seconds          *prometheus.HistogramVec
	methods          map[methodName]*methodMetrics
	unknown          *methodMetrics // shared by all unknown methods, to bound cardinality
	log              *slog.Logger   // logs slow calls
	untimed          []string       // services whose slow calls aren't logged
	checks           *checkTimes
	refused          *prometheus.CounterVec // failed writes, by reason
}

type methodName struct{ service, method string }

// slowCall is the latency threshold for logging a unary call. Checks take microseconds, and writes
// about as long as a disk sync.
const slowCall = time.Second

func newCounter(name, help string, labels ...string) *prometheus.CounterVec {
	return prometheus.NewCounterVec(prometheus.CounterOpts{Name: name, Help: help}, labels)
}

// NewCalls returns the RPC metrics for a server. Slow unary calls are also logged, except for the
// services listed in untimed.
func NewCalls(log *slog.Logger, untimed ...string) *Calls {
	refused := newCounter("consentd_writes_refused_total",
		"Total number of failed writes, imports and policy changes, by error reason.", "reason")

	// Series used in alerts start at 0, because Prometheus doesn't treat a series' first sample as
	// an increase.
	for _, reason := range []consentv1.ErrorReason{
		consentv1.ErrorReason_STORAGE_FULL, consentv1.ErrorReason_NO_LEADER,
		consentv1.ErrorReason_NOT_WRITTEN, consentv1.ErrorReason_OUTCOME_UNKNOWN,
		consentv1.ErrorReason_OVERLOADED, consentv1.ErrorReason_REQUEST_ID_EXPIRED,
		consentv1.ErrorReason_REQUEST_ID_FUTURE, consentv1.ErrorReason_UPGRADE_REPLICAS,
		consentv1.ErrorReason_INTERNAL, consentv1.ErrorReason_UNAUTHENTICATED,
		consentv1.ErrorReason_PERMISSION_DENIED,
	} {
		refused.WithLabelValues(reason.String())
	}

	labels := []string{"grpc_type", "grpc_service", "grpc_method"}
	return &Calls{
		started: newCounter("grpc_server_started_total",
			"Total number of RPCs started on the server.", labels...),
		handled: newCounter("grpc_server_handled_total", "Total number of RPCs completed on the "+
			"server, by status code.", append([]string{"grpc_code"}, labels...)...),
		received: newCounter("grpc_server_msg_received_total",
			"Total number of messages received on the server.", labels...),
		sent: newCounter("grpc_server_msg_sent_total",
			"Total number of messages sent by the server.", labels...),
		seconds: prometheus.NewHistogramVec(prometheus.HistogramOpts{
			Name:    "grpc_server_handling_seconds",
			Help:    "Duration of RPCs in seconds.",
			Buckets: latencyBuckets[:],
		}, labels),
		refused: refused,
		checks:  new(checkTimes),
		log:     log,
		untimed: untimed,
	}
}

// Resolve sets up the per-method metrics. It must be called before any RPC is served.
func (m *Calls) Resolve(services map[string]grpc.ServiceInfo) {
	m.methods = map[methodName]*methodMetrics{}
	for service, info := range services {
		for _, method := range info.Methods {
			name := methodName{service, method.Name}
			m.methods[name] = m.newMethod(grpcTypeOf(method), service, method.Name)
		}
	}

	// Add an entry for unknown methods, so that Running includes their calls.
	m.unknown = m.newMethod(interceptors.BidiStream, "unknown", "unknown")
	m.methods[methodName{}] = m.unknown
}

// grpcTypeOf returns the grpc_type label for a method.
func grpcTypeOf(method grpc.MethodInfo) interceptors.GRPCType {
	switch {
	case method.IsClientStream && method.IsServerStream:
		return interceptors.BidiStream
	case method.IsClientStream:
		return interceptors.ClientStream
	case method.IsServerStream:
		return interceptors.ServerStream
	default:
		return interceptors.Unary
	}
}

func (m *Calls) newMethod(kind interceptors.GRPCType, service, method string) *methodMetrics {
	labels := []string{string(kind), service, method}
	fullName := "/" + service + "/" + method
	return &methodMetrics{
		all:    m,
		name:   service + "/" + method,
		labels: labels,

		logsSlowCalls: kind == interceptors.Unary && !slices.Contains(m.untimed, service),
		writes:        auth.IsWrite(fullName),
		isCheck:       fullName == consentv1.PermissionService_Check_FullMethodName,
		isStreamCheck: fullName == consentv1.PermissionService_StreamCheck_FullMethodName,
	}
}

// ServerReporter implements interceptors.ServerReportable. It counts a call as started and returns
// its reporter. Calls to a method share one reporter, except that each StreamCheck call has its own
// to track its pending checks.
func (m *Calls) ServerReporter(
	ctx context.Context, call interceptors.CallMeta,
) (interceptors.Reporter, context.Context) {
	method := cmp.Or(m.methods[methodName{call.Service, call.Method}], m.unknown)
	method.started.getOrCreate(m.started, method.labels).Inc()

	if method.isStreamCheck {
		return &streamedChecks{methodMetrics: method, times: m.checks}, ctx
	}
	return method, ctx
}

// Running returns the number of running calls. It reads the counters of ended calls first, so the
// result is never too low.
func (m *Calls) Running() int64 {
	var ended, started float64
	for _, method := range m.methods {
		for i := range method.handled {
			if counter := method.handled[i].Load(); counter != nil {
				ended += counterValue(*counter)
			}
		}
	}

	for _, method := range m.methods {
		if counter := method.started.Load(); counter != nil {
			started += counterValue(*counter)
		}
	}
	return int64(started - ended)
}

func counterValue(c prometheus.Counter) float64 {
	var metric dto.Metric
	if err := c.Write(&metric); err != nil {
		return 0 // can't happen for a Prometheus counter
	}
	return metric.GetCounter().GetValue()
}

// CheckTimes returns the check latency histogram.
func (m *Calls) CheckTimes() prometheus.Collector { return m.checks }

// RefusedWrites returns the counter of failed writes.
func (m *Calls) RefusedWrites() prometheus.Collector { return m.refused }

// Collectors returns the metrics that every gRPC server has.
func (m *Calls) Collectors() []prometheus.Collector {
	return []prometheus.Collector{m.started, m.handled, m.received, m.sent, m.seconds}
}

// methodMetrics implements interceptors.Reporter for one method.
type methodMetrics struct {
	all    *Calls
	name   string
	labels []string

	logsSlowCalls bool // false for streams and membership changes, which may take long
	writes        bool
	isCheck       bool
	isStreamCheck bool

	started, received, sent lazySeries[prometheus.Counter]
	seconds                 lazySeries[prometheus.Observer]

	// handled contains one counter per status code, created on first use.
	handled [codes.Unauthenticated + 1]atomic.Pointer[prometheus.Counter]
}

// lazySeries is a series that is created on first use.
type lazySeries[S any] struct{ atomic.Pointer[S] }

// getOrCreate returns the vector's series for the given labels and caches it. Every call must pass
// the same arguments.
func (l *lazySeries[S]) getOrCreate(
	vector interface{ WithLabelValues(...string) S }, labels []string,
) S {
	if series := l.Load(); series != nil {
		return *series
	}

	// A race here is harmless, because WithLabelValues returns the same series to every caller.
	series := vector.WithLabelValues(labels...)
	l.Store(&series)
	return series
}

// PostCall records the metrics for a completed call, and logs the call if it was slow.
func (m *methodMetrics) PostCall(err error, took time.Duration) {
	code := status.Code(err)
	if int(code) >= len(m.handled) {
		code = codes.Unknown
	}

	// The series for a code is created on first use.
	handled := m.handled[code].Load()
	if handled == nil {
		counter := m.all.handled.WithLabelValues(append([]string{code.String()}, m.labels...)...)
		handled = &counter
		m.handled[code].Store(handled)
	}
	(*handled).Inc()

	m.seconds.getOrCreate(m.all.seconds, m.labels).Observe(took.Seconds())
	if m.isCheck {
		m.all.checks.observe(1, took)
	}
	if m.writes && err != nil {
		reason := cmp.Or(rpcerror.ReasonOf(err), status.Code(err).String())
		m.all.refused.WithLabelValues(reason).Inc()
	}

	if m.logsSlowCalls && took >= slowCall {
		m.all.log.LogAttrs(context.Background(), slog.LevelWarn, "slow call",
			slog.String("method", m.name), slog.Duration("took", took),
			slog.String("code", code.String()))
	}
}

func (m *methodMetrics) PostMsgSend(_ any, err error, _ time.Duration) {
	if err == nil {
		m.sent.getOrCreate(m.all.sent, m.labels).Inc()
	}
}

func (m *methodMetrics) PostMsgReceive(_ any, err error, _ time.Duration) {
	if err == nil {
		m.received.getOrCreate(m.all.received, m.labels).Inc()
	}
}
