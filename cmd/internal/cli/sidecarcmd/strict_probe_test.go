package sidecarcmd

import (
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/consentd/consentd/client"
	"github.com/consentd/consentd/internal/test/logtest"
)

func TestRejectionLastsUntilReady(t *testing.T) {
	var log logtest.Recorder
	probe := newStrictProbe(func() error { return client.ErrUnreachable }, nil, log.Logger())
	afterTimeout := probe.wrap(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	wantStatus := func(path string, want int) {
		t.Helper()
		response := httptest.NewRecorder()
		afterTimeout.ServeHTTP(response, httptest.NewRequest(http.MethodGet, path, nil))
		if response.Code != want {
			t.Errorf("GET %s = %d, want %d", path, response.Code, want)
		}
	}
	wantStatus("/startupz?strict", http.StatusOK)

	probe.observe(client.ErrUnauthenticated)
	wantStatus("/startupz?strict", http.StatusServiceUnavailable)
	wantStatus("/startupz?strict=", http.StatusServiceUnavailable)
	wantStatus("/startupz", http.StatusOK)
	if got := log.Lines("misconfigured"); len(got) != 1 {
		t.Errorf("logged %q, want one line", got)
	}

	probe.observe(nil)
	wantStatus("/startupz?strict", http.StatusOK)
}
