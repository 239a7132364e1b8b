package bench_test

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"runtime"
	"strings"
	"testing"

	"github.com/consentd/consentd/server"
)

// BenchmarkHTTP compares checks over HTTP/1.1 with JSON and over gRPC. Both use the standard Go
// clients and the same server, over Unix sockets. Allocation counts include both client and server.
func BenchmarkHTTP(b *testing.B) {
	listener, dial := listen(b, "unix")
	o := replicaOptions(startNode(b))
	o.HTTP = &server.HTTPOptions{Listener: listener}
	overGRPC := serve(b, "unix", o)
	for _, callers := range []int{1, 64} {
		b.Run(fmt.Sprintf("callers=%d", callers), func(b *testing.B) {
			client := httpClient(b, callers, dial)
			byHTTP := func(_, number int) error {
				return checkOverHTTP(b.Context(), client, overGRPC.ids[number%subjects])
			}
			byGRPC := func(_, number int) error { return overGRPC.check(overGRPC.ids[number%subjects]) }
			pairs(b, side{"http/s", func() float64 { return rate(b, callers, byHTTP) }},
				side{"grpc/s", func() float64 { return rate(b, callers, byGRPC) }})
			b.ReportMetric(allocationsOf(b, byHTTP), "http-allocs")
			b.ReportMetric(allocationsOf(b, byGRPC), "grpc-allocs")
		})
	}
}

// httpClient returns a client that keeps a connection for each caller.
func httpClient(
	b *testing.B, callers int, dial func(context.Context, string) (net.Conn, error),
) *http.Client {
	b.Helper()
	transport := &http.Transport{
		MaxIdleConnsPerHost: callers,
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return dial(ctx, "")
		},
	}
	b.Cleanup(transport.CloseIdleConnections)
	return &http.Client{Transport: transport}
}

func checkOverHTTP(ctx context.Context, client *http.Client, id string) error {
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://consentd/v1/check",
		strings.NewReader(`{"subject": "`+id+`", "permissions": ["`+permission+`"]}`))
	if err != nil {
		return err
	}
	request.Header.Set("Content-Type", "application/json")
	reply, err := client.Do(request)
	if err != nil {
		return err
	}
	defer reply.Body.Close()
	text, err := io.ReadAll(reply.Body)
	if err == nil && !strings.Contains(string(text), "DECISION_") {
		err = fmt.Errorf("got response %s: %s, want a decision", reply.Status, text)
	}
	return err
}

// allocationsOf returns the allocations of one call.
func allocationsOf(b *testing.B, ask func(caller, number int) error) float64 {
	b.Helper()
	const calls = 1000
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	for number := range calls {
		if err := ask(0, number); err != nil {
			b.Fatal(err)
		}
	}
	runtime.ReadMemStats(&after)
	return float64(after.Mallocs-before.Mallocs) / calls
}
