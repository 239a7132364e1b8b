package ops_test

import (
	"fmt"
	"net/http"
	"net/http/httptest"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/server/ops"
	"github.com/prometheus/client_golang/prometheus"
)

// The readiness probe returns the reason why a process isn't ready.
func ExampleNewHandler() {
	handler := ops.NewHandler(ops.Options{
		Gatherer: prometheus.NewRegistry(),
		Ready:    func() error { return consent.ErrNotReady },
	})
	reply := httptest.NewRecorder()
	handler.ServeHTTP(reply, httptest.NewRequest(http.MethodGet, "/readyz", http.NoBody))
	fmt.Println(reply.Code, reply.Body)
	// Output: 503 not ready yet: try again
}
