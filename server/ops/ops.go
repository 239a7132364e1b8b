// Package ops serves the HTTP endpoints for operators: metrics, health probes, profiles, and the
// settings that can be changed without a restart.
//
// The probes require no authentication. Setting changes revert automatically after a timeout.
package ops

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/http/pprof"
	"net/netip"
	"time"

	"github.com/consentd/consentd/server/callers"
	"github.com/consentd/consentd/server/internal/auth"
	"github.com/consentd/consentd/server/internal/gateway"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
)

// startupTimeout is the time after which the startup probe succeeds even if the server isn't ready.
// It bounds how long an application waits for its sidecar.
const startupTimeout = 30 * time.Second

// Options configure NewHandler.
type Options struct {
	Gatherer  prometheus.Gatherer
	Ready     func() error   // returns nil while calls can be answered
	Profiling bool           // enables /debug/pprof, which exposes memory and can slow the process
	LogLevel  *slog.LevelVar // the level that /debug/settings changes; nil for none
	Logger    *slog.Logger   // logs changes of the settings; nil for none

	// Callers restricts access: the operate role may access metrics, settings and profiles, and the
	// observe role only metrics. nil disables authentication.
	Callers *callers.File
	// AdminUsers lists the ids of the local users who may access settings and profiles. nil admits
	// all users.
	AdminUsers []int
}

// ConnContext is the http.Server.ConnContext that the handler requires.
func ConnContext(ctx context.Context, conn net.Conn) context.Context {
	return gateway.WithPeer(ctx, conn)
}

// NewHandler returns a handler for the operational endpoints:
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
func NewHandler(o Options) http.Handler {
	mux := http.NewServeMux()

	metrics := promhttp.HandlerFor(o.Gatherer, promhttp.HandlerOpts{})
	const readsMetrics = callers.Operate | callers.Observe
	mux.Handle("GET /metrics", auth.RequireRole(readsMetrics, o.Callers, metrics))

	handleProbes(mux, o.Ready)
	handleDebugPages(mux, o)
	return mux
}

// handleProbes adds the health probes, which need no role.
func handleProbes(mux *http.ServeMux, ready func() error) {
	began := time.Now()
	hasStarted := func() error {
		if time.Since(began) >= startupTimeout {
			return nil
		}
		return ready()
	}

	mux.Handle("GET /livez", probeHandler(func() error { return nil }))
	mux.Handle("GET /readyz", probeHandler(ready))
	mux.Handle("GET /healthz", probeHandler(ready))
	mux.Handle("GET /startupz", probeHandler(hasStarted))
}

// probeHandler responds with 200 if probe succeeds, or with 503 and its error.
func probeHandler(probe func() error) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "text/plain; charset=utf-8")
		w.Header().Set("Cache-Control", "no-store")

		if err := probe(); err != nil {
			w.WriteHeader(http.StatusServiceUnavailable)
			fmt.Fprintln(w, err)
			return
		}
		fmt.Fprintln(w, "ok")
	}
}

// handleDebugPages registers the settings and pprof endpoints, which require the operate role.
// Only they reject other sites, because scrapers and probes may use any name for the server.
func handleDebugPages(mux *http.ServeMux, o Options) {
	handle := func(pattern string, handler http.Handler) {
		handler = auth.RequireRole(callers.Operate, o.Callers, handler)
		handler = auth.RequireAdmin(o.AdminUsers, handler)
		mux.Handle(pattern, gateway.GuardSite(o.Callers != nil, handler))
	}

	level := cmp.Or(o.LogLevel, new(slog.LevelVar))
	log := cmp.Or(o.Logger, slog.New(slog.DiscardHandler))
	settings := newLiveSettings(log, level, o.Profiling)

	var changeSettings http.Handler = settings
	if o.Callers == nil {
		changeSettings = onlyFromThisMachine(settings)
	}
	handle("GET /debug/settings", settings)
	handle("PUT /debug/settings", changeSettings)

	handle("GET /debug/pprof/", settings.profiles(pprof.Index))
	handle("GET /debug/pprof/cmdline", settings.profiles(pprof.Cmdline))
	handle("GET /debug/pprof/profile", settings.profiles(pprof.Profile))
	handle("GET /debug/pprof/symbol", settings.profiles(pprof.Symbol))
	handle("GET /debug/pprof/trace", settings.profiles(pprof.Trace))
}

// onlyFromThisMachine rejects setting changes from remote clients.
func onlyFromThisMachine(changeSettings http.Handler) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		// A client on a unix socket has no IP address, and is on this machine.
		from, err := netip.ParseAddrPort(r.RemoteAddr)
		if err == nil && !from.Addr().IsLoopback() {
			http.Error(w, "settings can only be changed from localhost when authentication is "+
				"disabled", http.StatusForbidden)
			return
		}
		changeSettings.ServeHTTP(w, r)
	}
}
