package server

import (
	"log/slog"
	"net/http"

	"github.com/consentd/consentd/server/callers"
	"github.com/consentd/consentd/server/internal/ops"
	"github.com/prometheus/client_golang/prometheus"
)

// OpsOptions configure OpsHandler.
type OpsOptions struct {
	Gatherer  prometheus.Gatherer
	Ready     func() error   // returns nil while calls can be answered
	Profiling bool           // enables /debug/pprof, which exposes memory and can slow the process
	LogLevel  *slog.LevelVar // the level that /debug/settings changes; nil for none
	Logger    *slog.Logger   // logs changes of the settings; nil for none

	// Callers restricts access: the operate role may access metrics, settings and profiles, and the
	// observe role only metrics. nil disables authentication.
	Callers *callers.File
}

// OpsHandler returns a handler for the operational endpoints:
//   - /metrics serves Prometheus metrics.
//   - /livez returns 200 while the process is running.
//   - /readyz and /healthz return 200 if the server is ready, or 503 with the reason.
//   - /startupz behaves like /readyz for the first 30 seconds, then always returns 200.
//   - /debug/pprof serves profiles.
//   - /debug/settings serves the runtime settings. A PUT temporarily changes the log level or
//     enables profiling. If Callers is nil, only local clients may change settings.
//
// Serve the handler on a separate address. Use a loopback address unless both Callers and TLS are
// configured.
func OpsHandler(o OpsOptions) http.Handler { return ops.NewHandler(ops.Options(o)) }
