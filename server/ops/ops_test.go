package ops

import (
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/test/logtest"
	"github.com/consentd/consentd/server/callers"
	"github.com/prometheus/client_golang/prometheus"
)

func must[T any](tb testing.TB) func(T, error) T {
	tb.Helper()
	return func(v T, err error) T {
		tb.Helper()
		if err != nil {
			tb.Fatal(err)
		}
		return v
	}
}

func fetch(t *testing.T, server *httptest.Server, path string) (int, string) {
	t.Helper()
	reply, err := server.Client().Get(server.URL + path)
	if err != nil {
		t.Fatal(err)
	}
	defer reply.Body.Close()
	body := must[[]byte](t)(io.ReadAll(reply.Body))
	server.Client().CloseIdleConnections()
	return reply.StatusCode, string(body)
}

func TestOps(t *testing.T) {
	var ready error
	o := Options{Gatherer: prometheus.NewRegistry(), Ready: func() error { return ready }}
	server := httptest.NewServer(NewHandler(o))
	defer server.Close()
	o.Profiling = true
	profiled := httptest.NewServer(NewHandler(o))
	defer profiled.Close()
	want := func(s *httptest.Server, path string, code int, text string) {
		t.Helper()
		if got, body := fetch(t, s, path); got != code || !strings.Contains(body, text) {
			t.Errorf("GET %s = %d %q, want %d with a body containing %q",
				path, got, body, code, text)
		}
	}
	want(server, "/livez", http.StatusOK, "ok")
	want(server, "/readyz", http.StatusOK, "ok")
	want(server, "/healthz", http.StatusOK, "ok")
	want(server, "/debug/pprof/", http.StatusNotFound, "")
	want(profiled, "/debug/pprof/", http.StatusOK, "goroutine")
	ready = errors.New("no proof of freshness yet")
	want(server, "/healthz", http.StatusServiceUnavailable, "no proof of freshness yet")
	want(server, "/readyz", http.StatusServiceUnavailable, "no proof of freshness yet")
	want(server, "/livez", http.StatusOK, "ok")
}

// TestStartupProbe probes an unready process before and after the startup timeout.
func TestStartupProbe(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		handler := NewHandler(Options{
			Gatherer: prometheus.NewRegistry(), Ready: func() error { return consent.ErrNotReady },
		})
		for _, want := range []int{http.StatusServiceUnavailable, http.StatusOK} {
			reply := httptest.NewRecorder()
			handler.ServeHTTP(reply, httptest.NewRequest(http.MethodGet, "/startupz", nil))
			if reply.Code != want {
				t.Errorf("GET /startupz = %d, want %d", reply.Code, want)
			}
			time.Sleep(startupTimeout)
		}
	})
}

// TestOpsRoles checks which roles can access metrics, profiles and settings.
func TestOpsRoles(t *testing.T) {
	text := "callers:\n"
	for _, role := range callers.RoleNames() {
		hash := callers.HashToken(role)
		text += fmt.Sprintf("  %s: {token_sha256: %s, roles: [%[1]s]}\n", role, hash)
	}
	list := must[*callers.List](t)(callers.Parse([]byte(text), time.Now()))

	s := httptest.NewTLSServer(NewHandler(Options{
		Gatherer: prometheus.NewRegistry(), Ready: func() error { return nil }, Profiling: true,
		Callers: callers.Fixed(list),
	}))
	defer s.Close()
	for _, role := range callers.RoleNames() {
		for path, may := range map[string]callers.Roles{
			"/metrics": callers.Operate | callers.Observe, "/debug/pprof/cmdline": callers.Operate,
			"/debug/settings": callers.Operate,
		} {
			request := must[*http.Request](t)(
				http.NewRequestWithContext(t.Context(), http.MethodGet, s.URL+path, nil))
			request.Header.Set("Authorization", "Bearer "+role)
			reply, err := s.Client().Do(request)
			if err != nil {
				t.Fatal(err)
			}
			reply.Body.Close()
			admitted := reply.StatusCode == http.StatusOK
			if admitted != (callers.RoleOf(role)&may != 0) {
				t.Errorf("GET %s with role %s: allowed = %t (status %d), want %t",
					path, role, admitted, reply.StatusCode, !admitted)
			}
		}
	}
}

// TestTemporarySettingsExpire temporarily changes the log level and enables profiling. Each setting
// must revert independently when its duration expires.
func TestTemporarySettingsExpire(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		level, log := new(slog.LevelVar), new(logtest.Recorder)
		handler := NewHandler(Options{
			Gatherer: prometheus.NewRegistry(), LogLevel: level, Logger: log.Logger(),
		})
		ask := func(method, path, from string, want int) {
			t.Helper()
			request, reply := httptest.NewRequest(method, path, nil), httptest.NewRecorder()
			request.Host = "localhost"
			request.RemoteAddr = from
			if handler.ServeHTTP(reply, request); reply.Code != want {
				t.Errorf("%s %s from %s: status %d, want %d: %s",
					method, path, from, reply.Code, want,
					reply.Body)
			}
		}
		const here, elsewhere, profiles = "127.0.0.1:999", "192.0.2.1:999", "/debug/pprof/cmdline"
		for _, wrong := range []string{"log-level=loud", "pprof=maybe", "for=-1m", "level=debug"} {
			ask(http.MethodPut, "/debug/settings?"+wrong, here, http.StatusBadRequest)
		}
		ask(http.MethodPut, "/debug/settings?pprof=true", elsewhere, http.StatusForbidden)
		ask(http.MethodGet, profiles, here, http.StatusNotFound)
		ask(http.MethodPut, "/debug/settings?log-level=error&pprof=true&for=10m", here,
			http.StatusOK)
		time.Sleep(9 * time.Minute)
		ask(http.MethodPut, "/debug/settings?log-level=debug&for=2s", here, http.StatusOK)
		checkLevel := func(want slog.Level) {
			t.Helper()
			if level.Level() != want {
				t.Errorf("log level = %s, want %s", level.Level(), want)
			}
		}
		time.Sleep(time.Second)
		checkLevel(slog.LevelDebug)
		time.Sleep(2 * time.Second)
		checkLevel(slog.LevelInfo)
		ask(http.MethodGet, profiles, here, http.StatusOK)
		ask(http.MethodPut, "/debug/settings?log-level=debug", here, http.StatusOK)
		time.Sleep(time.Minute)
		ask(http.MethodGet, profiles, here, http.StatusNotFound)
		time.Sleep(58 * time.Minute)
		checkLevel(slog.LevelDebug)
		time.Sleep(2 * time.Minute)
		checkLevel(slog.LevelInfo)
		if lines := log.Lines("setting"); len(lines) != 6 {
			t.Errorf("log lines for setting changes = %q, want 6 lines", lines)
		}
	})
}
