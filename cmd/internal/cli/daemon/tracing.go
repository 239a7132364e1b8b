package daemon

import (
	"cmp"
	"context"
	"log/slog"
	"math/rand/v2"
	"net/url"
	"os"
	"strings"
	"time"

	"github.com/go-logr/logr"
	"github.com/spf13/cobra"
	"go.opentelemetry.io/contrib/instrumentation/google.golang.org/grpc/otelgrpc"
	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/exporters/otlp/otlptrace/otlptracegrpc"
	"go.opentelemetry.io/otel/metric/noop"
	"go.opentelemetry.io/otel/propagation"
	"go.opentelemetry.io/otel/sdk/resource"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/trace"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/stats"
	"google.golang.org/grpc/status"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/internal/api/writetrace"
	"github.com/consentd/consentd/internal/lib/logs"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

const (
	// defaultSampleRatio yields 5 traces/s at 50,000 checks/s.
	defaultSampleRatio = 0.0001
	// flushTimeout limits how long shutdown waits for an unresponsive collector.
	flushTimeout = 2 * time.Second
	// exportLogInterval is the minimum time between two log lines about failed exports.
	exportLogInterval = 10 * time.Minute
)

// tracingConfig holds the tracing flags. Tracing is disabled if no endpoint is set.
type tracingConfig struct {
	endpoint string
	ratio    float64
	service  string // default service name
}

func (t *tracingConfig) add(cmd *cobra.Command) {
	t.service = "consentd"
	if cmd.Name() == "sidecar" {
		t.service = "consentd-sidecar"
	}
	flags := cmd.Flags()
	flags.StringVar(&t.endpoint, "trace-endpoint", "",
		"`URL` of an OpenTelemetry collector (OTLP over gRPC), such as http://127.0.0.1:4317 "+
			"(default: tracing is off)")
	flags.Float64Var(&t.ratio, "trace-sample-ratio", defaultSampleRatio,
		"fraction of requests to trace, from 0 to 1; a client's sampling decision takes precedence")
}

func (t *tracingConfig) validate() error {
	if !(t.ratio >= 0 && t.ratio <= 1) { // also rejects NaN
		return cli.UsageErrorf("--trace-sample-ratio %v must be between 0 and 1", t.ratio)
	}
	if t.endpoint == "" {
		return nil
	}

	// Omit the URL from the error, because it may contain a password.
	if !isBareHTTPURL(t.endpoint) {
		return cli.UsageErrorf("--trace-endpoint must be an OTLP/gRPC address without a path, " +
			"such as http://HOST:4317, or https://HOST:4317 for TLS")
	}
	return nil
}

// isBareHTTPURL reports whether text is http(s)://HOST:PORT, with an optional trailing slash.
func isBareHTTPURL(text string) bool {
	u, err := url.Parse(text)
	if err != nil {
		return false
	}

	switch {
	case u.Scheme != "http" && u.Scheme != "https":
		return false
	case u.Hostname() == "" || u.Port() == "":
		return false
	case u.Path != "" && u.Path != "/":
		return false
	}

	// Reject any other component, such as user info, a query or a fragment.
	return *u == url.URL{Scheme: u.Scheme, Host: u.Host, Path: u.Path}
}

// tracing exports RPC spans. A nil *tracing disables tracing.
type tracing struct {
	provider *sdktrace.TracerProvider
	ratio    float64
}

// StartTracing starts exporting traces if --trace-endpoint is set. instance is the node id, or a
// sidecar's host name. It succeeds even if the collector is unreachable.
func (f *Endpoints) StartTracing(instance string) {
	config, log := &f.config.tracing, f.Log
	if config.endpoint == "" {
		return
	}

	// OpenTelemetry has two global outputs for its errors. Both default to plain text.
	otelLog := log.With("component", "opentelemetry")
	otel.SetLogger(logr.FromSlogHandler(otelLog.Handler()))
	otel.SetErrorHandler(otel.ErrorHandlerFunc(func(err error) {
		otelLog.Error("tracing error", "error", err)
	}))

	protocol := cmp.Or(os.Getenv("OTEL_EXPORTER_OTLP_TRACES_PROTOCOL"),
		os.Getenv("OTEL_EXPORTER_OTLP_PROTOCOL"), "grpc")
	if !strings.EqualFold(protocol, "grpc") {
		log.Warn("unsupported OTEL_EXPORTER_OTLP_PROTOCOL, using grpc", "protocol", protocol,
			"hint", "point --trace-endpoint at the collector's gRPC port, usually 4317")
	}

	ctx := context.Background()
	exporter, err := otlptracegrpc.New(ctx, otlptracegrpc.WithEndpointURL(config.endpoint))
	if err != nil { // a tracing failure must not stop the server
		log.Error("failed to set up tracing", "hint", "check --trace-endpoint and "+
			"OTEL_EXPORTER_OTLP_*", "error", err)
		return
	}
	described, err := resource.New(ctx, resource.WithTelemetrySDK(), resource.WithAttributes(
		attribute.String("service.name", config.service),
		attribute.String("service.instance.id", instance),
		attribute.String("service.version", f.version),
	), resource.WithFromEnv())
	if err != nil {
		log.Warn("failed to read trace resource attributes", "hint", "check "+
			"OTEL_RESOURCE_ATTRIBUTES", "error", err)
	}
	limiter := logs.NewLimiter(exportLogInterval, time.Now)
	f.tracing = &tracing{
		ratio: config.ratio,
		provider: sdktrace.NewTracerProvider(
			sdktrace.WithBatcher(&loggedExporter{exporter, log, limiter}),
			sdktrace.WithResource(described),
			// callTracer makes the sampling decision for root spans.
			sdktrace.WithSampler(sdktrace.ParentBased(sdktrace.AlwaysSample())),
		),
	}
}

// serverHandler returns the server-side stats handler, or nil if tracing is disabled.
func (t *tracing) serverHandler() stats.Handler {
	if t == nil {
		return nil
	}
	return &callTracer{
		Handler: otelgrpc.NewServerHandler(t.options()...),
		ratio:   t.ratio,
		methods: tracedMethods(),
		steps:   t.provider.Tracer("github.com/consentd/consentd"),
	}
}

// DialOptions returns dial options that propagate the trace context to outgoing calls.
func (f *Endpoints) DialOptions() []grpc.DialOption {
	t := f.tracing
	if t == nil {
		return nil
	}
	return []grpc.DialOption{grpc.WithStatsHandler(&callTracer{
		Handler: otelgrpc.NewClientHandler(t.options()...),
		ratio:   t.ratio,
		methods: tracedMethods(),
	})}
}

func (t *tracing) options() []otelgrpc.Option {
	return []otelgrpc.Option{
		otelgrpc.WithTracerProvider(t.provider), otelgrpc.WithPropagators(injector{}),
		otelgrpc.WithMeterProvider(noop.NewMeterProvider()),
	}
}

// loggedExporter logs failed exports at a limited rate.
type loggedExporter struct {
	sdktrace.SpanExporter
	log     *slog.Logger
	limiter *logs.Limiter
}

// ExportSpans always returns nil, because OpenTelemetry would otherwise log every error.
func (e *loggedExporter) ExportSpans(ctx context.Context, spans []sdktrace.ReadOnlySpan) error {
	err := e.SpanExporter.ExportSpans(ctx, spans)
	if err != nil && e.limiter.Allow("") {
		e.log.Warn("failed to send traces", "hint", "check the collector at --trace-endpoint",
			"error", err)
	}
	return nil
}

// tracedMethods returns the methods to trace. Health checks and Watch would flood the collector. So
// would StreamCheck, where one sampling decision would cover all of a client's checks and the
// upstream calls they cause. Unknown methods are excluded, because their names come from the caller
// and may contain an id.
func tracedMethods() map[string]bool {
	methods := map[string]bool{}
	for _, service := range []*grpc.ServiceDesc{
		&consentv1.PermissionService_ServiceDesc, &consentv1.RecordService_ServiceDesc,
		&consentv1.PolicyService_ServiceDesc, &consentv1.ClusterService_ServiceDesc,
		&consentv1.WatchService_ServiceDesc, &consentv1.CallerService_ServiceDesc,
	} {
		for _, m := range service.Methods {
			methods["/"+service.ServiceName+"/"+m.MethodName] = true
		}
		for _, m := range service.Streams {
			methods["/"+service.ServiceName+"/"+m.StreamName] = true
		}
	}
	delete(methods, consentv1.WatchService_Watch_FullMethodName)
	delete(methods, consentv1.PermissionService_StreamCheck_FullMethodName)
	return methods
}

// callTracer wraps otelgrpc's handler. It makes the sampling decision itself, because otelgrpc
// builds a span before consulting the sampler. It strips error messages, which may contain request
// data.
type callTracer struct {
	stats.Handler
	methods map[string]bool
	ratio   float64
	steps   trace.Tracer // creates spans for write steps; nil on the client side
}

// unsampled is the parent span context for unsampled calls, so that replicas don't sample them
// either.
var unsampled = trace.NewSpanContext(trace.SpanContextConfig{
	TraceID: trace.TraceID{15: 1},
	SpanID:  trace.SpanID{7: 1},
})

// TagRPC implements stats.Handler.
func (t *callTracer) TagRPC(ctx context.Context, info *stats.RPCTagInfo) context.Context {
	if !t.methods[info.FullMethodName] {
		return trace.ContextWithSpanContext(ctx, trace.SpanContext{})
	}
	if t.steps != nil {
		if header := metadata.ValueFromIncomingContext(ctx, traceparent); len(header) > 0 {
			ctx = propagation.TraceContext{}.Extract(ctx,
				propagation.MapCarrier{traceparent: header[0]})
		}
	}
	parent := trace.SpanContextFromContext(ctx)
	if !parent.IsValid() && rand.Float64() >= t.ratio {
		parent = unsampled
		ctx = trace.ContextWithSpanContext(ctx, parent)
	}
	if t.steps == nil {
		return t.Handler.TagRPC(ctx, info)
	}
	if parent.IsValid() && !parent.IsSampled() {
		return ctx
	}
	return writetrace.With(t.Handler.TagRPC(ctx, info), new(writetrace.Recorder))
}

// HandleRPC implements stats.Handler.
func (t *callTracer) HandleRPC(ctx context.Context, event stats.RPCStats) {
	if !trace.SpanFromContext(ctx).IsRecording() {
		return
	}
	if end, ok := event.(*stats.End); ok && end.Error != nil {
		bare := *end
		bare.Error = status.Error(status.Code(end.Error), "")
		event = &bare
	}
	if _, ended := event.(*stats.End); ended && t.steps != nil {
		for _, step := range writetrace.Of(ctx).List() {
			_, span := t.steps.Start(ctx, step.Name, trace.WithTimestamp(step.Began))
			span.End(trace.WithTimestamp(step.Ended))
		}
	}
	t.Handler.HandleRPC(ctx, event)
}

// traceparent is the W3C header that carries the caller's span and sampling decision. The
// tracestate and baggage headers are ignored, because they contain free text.
const traceparent = "traceparent"

// injector is a propagator that only writes trace headers. callTracer parses incoming headers.
type injector struct{ propagation.TraceContext }

// Extract returns the context unchanged.
func (injector) Extract(ctx context.Context, _ propagation.TextMapCarrier) context.Context {
	return ctx
}
