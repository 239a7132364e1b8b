package bench_test

import (
	"bufio"
	"bytes"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"uuid"

	"golang.org/x/sync/errgroup"

	"github.com/consentd/consentd/bench"
	"github.com/consentd/consentd/cache/nearcache"
	"github.com/consentd/consentd/client"
	"github.com/consentd/consentd/internal/test/testwait"
	"github.com/consentd/consentd/server"
)

// BenchmarkSidecarPaths measures the CPU time of a check on each fast path of a sidecar, for
// bench/guard. Clients and servers share the process. The baseline is a round trip of the same size
// over a bare Unix socket.
func BenchmarkSidecarPaths(b *testing.B) {
	target, dialHTTP := serveSidecar(b)
	c := dialSDK(b, target)
	check := func(id string) error {
		_, err := c.Check(b.Context(), client.Question{Subject: id, Permission: permission})
		return err
	}

	runCalls(b, "socket", startEcho(b))

	// A single Go SDK caller uses a direct connection.
	runCalls(b, "direct", func() error { return check(c.ids[0]) })

	// Send batched lines to /v1/checks:stream, as the Node and asyncio clients do under load.
	const checksPerLine = 16
	sendLine := openJSONStream(b, dialHTTP, c.ids[:checksPerLine])
	runConcurrently(b, "json-stream", 1, checksPerLine, sendLine)

	// Many concurrent Go SDK callers send checks that all miss the cache.
	runConcurrently(b, "misses", 64, 1, func() error { return check(uuid.New().String()) })
}

// runConcurrently is like runCalls, but supports concurrent callers and multiple checks per call.
func runConcurrently(b *testing.B, name string, callers, checksPerCall int, call func() error) {
	b.Helper()
	b.Run(name, func(b *testing.B) {
		var checks atomic.Int64
		var all errgroup.Group
		began := bench.ProcessCPU()
		for range callers {
			all.Go(func() (err error) {
				for err == nil && checks.Add(int64(checksPerCall)) <= int64(b.N) {
					err = call()
				}
				return err
			})
		}
		if err := all.Wait(); err != nil {
			b.Fatal(err)
		}

		b.ReportMetric(float64(bench.ProcessCPU()-began)/float64(b.N), "ns/op")
		b.ReportMetric(0, "allocs/op")
		b.ReportMetric(0, "B/op")
	})
}

// serveSidecar starts a replica and a sidecar. It returns the sidecar's target, and a dialer for
// its HTTP API.
func serveSidecar(b *testing.B) (target string, dialHTTP dialer) {
	b.Helper()
	conn, err := client.Connect(serveNode(b, openNodeIn(b, true)), client.ConnOptions{})
	if err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() { _ = conn.Close() })
	near, err := client.NewNearCache(nearcache.Options{Conn: conn, MaxBytes: 64 << 20})
	if err != nil {
		b.Fatal(err)
	}
	b.Cleanup(near.Close)
	testwait.For(b, "the sidecar to be ready", func() bool { return near.Ready() == nil })

	listener, _ := listen(b, "unix")
	httpListener, dialHTTP := listen(b, "unix")
	startServer(b, listener, server.Options{
		State: near, Upstream: conn, Ready: near.Ready, Logger: slog.New(slog.DiscardHandler),
		HTTP: &server.HTTPOptions{Listener: httpListener},
	})
	return "unix://" + listener.Addr().String(), dialHTTP
}

func mustDial(b *testing.B, dial dialer) net.Conn {
	b.Helper()
	conn, err := dial(b.Context(), "")
	if err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() { _ = conn.Close() })
	return conn
}

// startEcho starts an echo server, and returns a function that makes one round trip.
func startEcho(b *testing.B) (roundTrip func() error) {
	b.Helper()
	listener, dial := listen(b, "unix")
	defer listener.Close()
	conn := mustDial(b, dial)
	peer, err := listener.Accept()
	if err != nil {
		b.Fatal(err)
	}

	go func() {
		defer peer.Close()
		// The wrappers prevent io.Copy from using splice, which a real server couldn't use.
		_, _ = io.Copy(struct{ io.Writer }{peer}, struct{ io.Reader }{peer})
	}()

	message := make([]byte, 100)
	return func() error {
		if _, err := conn.Write(message); err != nil {
			return err
		}
		_, err := io.ReadFull(conn, message)
		return err
	}
}

// openJSONStream returns a function that sends one line with a check for each id and waits for all
// responses.
func openJSONStream(b *testing.B, dial dialer, ids []string) (sendLine func() error) {
	b.Helper()
	var checks []string
	for i, id := range ids {
		checks = append(checks, fmt.Sprintf(
			`"correlation_id":%d,"check":{"subject":%q,"permissions":[%q]}`, i+1, id, permission))
	}
	line := fmt.Sprintf(`{%s,"also":[{%s}]}`+"\n", checks[0], strings.Join(checks[1:], "},{"))
	chunk := fmt.Appendf(nil, "%x\r\n%s\r\n", len(line), line)

	conn := mustDial(b, dial)
	_, err := io.WriteString(conn, "POST /v1/checks:stream HTTP/1.1\r\nHost: localhost\r\n"+
		"Content-Type: application/json\r\nTransfer-Encoding: chunked\r\n\r\n")
	if err != nil {
		b.Fatal(err)
	}

	var lines *bufio.Reader
	return func() error {
		if _, err := conn.Write(chunk); err != nil {
			return err
		}
		if lines == nil {
			//nolint:bodyclose // the connection is closed
			response, err := http.ReadResponse(bufio.NewReader(conn), nil)
			if err != nil {
				return err
			}
			lines = bufio.NewReaderSize(response.Body, 64<<10)
		}

		for answered := 0; answered < len(ids); {
			part, err := lines.ReadSlice('\n')
			if err != nil || bytes.Contains(part, []byte(`"status"`)) {
				return fmt.Errorf("unexpected response line %q: %w", part, err)
			}
			answered += bytes.Count(part, []byte(`"revision"`))
		}
		return nil
	}
}
