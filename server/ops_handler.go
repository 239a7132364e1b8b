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

// OpsHandler serves /metrics, /livez (200 while the process runs), /readyz (200 if it can answer,
// otherwise 503 with the reason), /startupz (as /readyz for 30 s, and then 200), /debug/pprof and
// /debug/settings. A PUT there changes the log level or enables profiles for a while. Without
// Callers, only clients on this machine may do that. The handler belongs on a separate address: a
// loopback address, unless there are Callers and TLS.
func OpsHandler(o OpsOptions) http.Handler { return ops.NewHandler(ops.Options(o)) }
