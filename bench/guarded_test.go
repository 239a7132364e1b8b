package bench_test

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strconv"
	"testing"

	"github.com/consentd/consentd/internal/test/testads"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/server"
)

// The benchmarks of this file are for bench/guard, which compares each result with a baseline.

// BenchmarkWrite measures writes of one caller to a replica without a disk, whose speed would
// decide otherwise: a consent and Global Privacy Control for new ids, and that signal again. The
// baseline is a call of an empty handler.
func BenchmarkWrite(b *testing.B) {
	node := openNodeIn(b, true)
	putPolicy(b, node, "ads", testads.Policy)
	records := consentv1.NewRecordServiceClient(serve(b, "memory", replicaOptions(node)).conn)
	empty := startEmpty(b, "memory")

	ctx := context.Background()
	sendGPC := func(id string) error {
		_, err := records.RecordSignal(ctx, &consentv1.RecordSignalRequest{
			Tenant: "ads", Subject: id, Signals: &consentv1.Signals{Gpc: true},
		})
		return err
	}
	people := 0
	newID := func() string {
		people++
		return "customer-" + strconv.Itoa(people)
	}

	runCalls(b, "empty", func() error { return empty.check("customer-1") })
	runCalls(b, "grant", func() error {
		request := &consentv1.WriteEventsRequest{Events: grantOf(newID(), 0)[:1]}
		_, err := records.WriteEvents(ctx, request)
		return err
	})
	runCalls(b, "signal", func() error { return sendGPC(newID()) })
	runCalls(b, "repeated-signal", func() error { return sendGPC("cookie-1") })
}

// runCalls runs a benchmark of one call after another. It reports no allocations, because most are
// of background work, and vary.
func runCalls(b *testing.B, name string, call func() error) {
	b.Helper()
	b.Run(name, func(b *testing.B) {
		if err := call(); err != nil {
			b.Fatal(err)
		}
		for b.Loop() {
			if err := call(); err != nil {
				b.Fatal(err)
			}
		}
		b.ReportMetric(0, "allocs/op")
		b.ReportMetric(0, "B/op")
	})
}

// BenchmarkHTTPList measures a segment of 100 ids over HTTPS. The baseline is a single check.
func BenchmarkHTTPList(b *testing.B) {
	certified := httptest.NewTLSServer(nil) // it lends its certificate, and a client that trusts it
	b.Cleanup(certified.Close)
	listener, dial := listen(b, "unix")
	o := replicaOptions(openNode(b))
	o.HTTP = &server.HTTPOptions{Listener: tls.NewListener(listener, certified.TLS)}
	serve(b, "memory", o)

	client := certified.Client()
	transport := client.Transport.(*http.Transport) //nolint:errcheck // as httptest documents
	transport.DialContext = func(ctx context.Context, _, address string) (net.Conn, error) {
		return dial(ctx, address)
	}

	ids := testads.IDFormats[0].IDs(100)
	list, err := json.Marshal(ids)
	if err != nil {
		b.Fatal(err)
	}
	check := fmt.Appendf(nil, `{"subject": %q, "permissions": [%q]}`, ids[0], permission)
	segment := fmt.Appendf(nil, `{"segment": {"permission": %q}}`+"\n"+`{"subjects": {"ids": %s}}`,
		permission, list)

	runCalls(b, "check", func() error { return post(client, "/v1/check", check) })
	runCalls(b, "list", func() error { return post(client, "/v1/segments", segment) })
}

func post(client *http.Client, path string, body []byte) error {
	request, err := http.NewRequestWithContext(
		context.Background(), http.MethodPost, "https://example.com"+path, bytes.NewReader(body))
	if err != nil {
		return err
	}
	request.Header.Set("Content-Type", "application/json")

	response, err := client.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close() //nolint:errcheck // it was only read
	text, err := io.ReadAll(response.Body)
	if err == nil && !bytes.Contains(text, []byte(`"revision"`)) {
		return fmt.Errorf("%s: %s", response.Status, text)
	}
	return err
}
