package ops

import (
	"net/http"
	"net/http/httptest"
	"os"
	"runtime"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
)

// checkGuard requests every path with a header, and wants only /debug to respond with debugStatus.
func checkGuard(t *testing.T, adminUsers []int, header http.Header, debugStatus int) {
	t.Helper()
	server := httptest.NewUnstartedServer(NewHandler(Options{
		Gatherer:   prometheus.NewRegistry(),
		Ready:      func() error { return nil },
		Profiling:  true,
		AdminUsers: adminUsers,
	}))
	server.Config.ConnContext = ConnContext
	server.Start()
	defer server.Close()

	for _, route := range []string{
		"GET /metrics", "GET /livez", "GET /readyz", "GET /healthz", "GET /startupz",
		"GET /debug/settings", "PUT /debug/settings?pprof=true", "GET /debug/pprof/",
		"GET /debug/pprof/cmdline", "GET /debug/pprof/heap",
	} {
		method, path, _ := strings.Cut(route, " ")
		request := must[*http.Request](t)(http.NewRequest(method, server.URL+path, http.NoBody))
		request.Header = header
		request.Host = header.Get("Host")
		reply, err := server.Client().Do(request)
		if err != nil {
			t.Fatal(err)
		}
		reply.Body.Close()

		want := http.StatusOK
		if strings.HasPrefix(path, "/debug") {
			want = debugStatus
		}
		if reply.StatusCode != want {
			t.Errorf("%s with %v = %d, want %d", route, header, reply.StatusCode, want)
		}
	}
}

func TestDebugRejectsOtherSites(t *testing.T) {
	checkGuard(t, nil, http.Header{}, http.StatusOK)
	checkGuard(t, nil, http.Header{"Host": {"localhost:7434"}}, http.StatusOK)

	for _, header := range []http.Header{
		{"Host": {"site.example:7434"}},
		{"Host": {"site.example"}, "Origin": {"http://site.example"}},
		{"Origin": {"https://site.example"}},
		{"Origin": {"null"}},
		{"Sec-Fetch-Site": {"cross-site"}},
	} {
		checkGuard(t, nil, header, http.StatusForbidden)
	}
}

func TestDebugRejectsOtherUsers(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("only Linux reports the owner of a TCP connection")
	}
	checkGuard(t, []int{os.Geteuid()}, http.Header{}, http.StatusOK)
	checkGuard(t, []int{os.Geteuid() + 1}, http.Header{}, http.StatusForbidden)
}
