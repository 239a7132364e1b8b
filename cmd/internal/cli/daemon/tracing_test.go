package daemon

import (
	"log/slog"
	"strings"
	"testing"
)

func TestTracingFlags(t *testing.T) {
	for _, tt := range []struct {
		endpoint string
		ratio    float64
		words    string // expected error substring; empty for no error
	}{
		{"", 1, ""},
		{"http://127.0.0.1:4317", 0, ""},
		{"https://[::1]:4317/", 0.5, ""},
		{"127.0.0.1:4317", 0, "http://HOST:4317"},
		{"http://127.0.0.1", 0, "http://HOST:4317"},
		{"http://127.0.0.1:4318/v1/traces", 0, "without a path"},
		{"http://anna:secret@127.0.0.1:4317", 0, "http://HOST:4317"},
		{"", 1.1, "between 0 and 1"},
		{"", -0.1, "between 0 and 1"},
	} {
		err := (&tracingConfig{endpoint: tt.endpoint, ratio: tt.ratio}).validate()
		if (err == nil) != (tt.words == "") ||
			err != nil && (!strings.Contains(err.Error(), tt.words) ||
				strings.Contains(err.Error(), "secret")) {
			t.Errorf("validate(%q, %v) = %v, want error text %q and no leaked password",
				tt.endpoint, tt.ratio, err, tt.words)
		}
	}
	f := &Endpoints{config: new(EndpointConfig)}
	f.StartTracing("n1")
	if f.tracing.serverHandler() != nil {
		t.Error("serverHandler() without a trace endpoint is non-nil, want nil")
	}
}

func TestUnsupportedTraceProtocol(t *testing.T) {
	for _, tt := range []struct {
		general, traces string
		warns           bool
	}{
		{"", "", false},
		{"grpc", "", false},
		{"http/protobuf", "", true},
		{"http/protobuf", "grpc", false},
		{"grpc", "http/json", true},
	} {
		t.Setenv("OTEL_EXPORTER_OTLP_PROTOCOL", tt.general)
		t.Setenv("OTEL_EXPORTER_OTLP_TRACES_PROTOCOL", tt.traces)
		var log strings.Builder
		f := &Endpoints{config: new(EndpointConfig), Log: slog.New(slog.NewTextHandler(&log, nil))}
		f.config.tracing.endpoint = "http://127.0.0.1:4317" // never dialed, as there are no spans

		f.StartTracing("n1")
		f.tracing.provider.Shutdown(t.Context())
		if got := strings.Contains(log.String(), "unsupported"); got != tt.warns {
			t.Errorf("StartTracing(%q, %q) warned = %t, want %t",
				tt.general, tt.traces, got, tt.warns)
		}
	}
}

func TestOpenTelemetryErrorsAreLogged(t *testing.T) {
	const token = "token-4711"
	for _, tt := range []struct{ variable, value, want string }{
		{"OTEL_EXPORTER_OTLP_HEADERS", "Authorization: Bearer " + token, "parse headers"},
		{"OTEL_EXPORTER_OTLP_TIMEOUT", "soon", "parse duration"},
		{"OTEL_TRACES_SAMPLER", "sometimes", "unsupported sampler"},
	} {
		t.Run(tt.variable, func(t *testing.T) {
			t.Setenv(tt.variable, tt.value)
			var log strings.Builder
			handler := slog.NewJSONHandler(&log, &slog.HandlerOptions{Level: slog.LevelDebug})
			f := &Endpoints{config: new(EndpointConfig), Log: slog.New(handler)}
			f.config.tracing.endpoint = "http://127.0.0.1:4317" // never dialed without spans

			f.StartTracing("n1")
			f.tracing.provider.Shutdown(t.Context())
			got := log.String()
			if !strings.Contains(got, tt.want) || strings.Contains(got, token) {
				t.Errorf("StartTracing() logged %q, want %q and no token", got, tt.want)
			}
		})
	}
}
