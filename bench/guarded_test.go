package bench_test

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/csv"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strconv"
	"testing"
	"time"

	"github.com/consentd/consentd/bench"
	"github.com/consentd/consentd/internal/table"
	"github.com/consentd/consentd/internal/test/testads"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/server"
)

// The benchmarks in this file are run by bench/guard, which compares each result with a baseline.

// BenchmarkWrite measures sequential writes to a replica: a consent for a new id, a Global Privacy
// Control signal for a new id, and a repeated signal. The replica runs in memory, so disk speed has
// no effect. The baseline is a call to an empty handler.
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

// runCalls benchmarks sequential calls. It reports process CPU time instead of wall time, because a
// write also waits for a timer.
func runCalls(b *testing.B, name string, call func() error) {
	b.Helper()
	b.Run(name, func(b *testing.B) {
		b.ReportMetric(float64(repeat(b, call))/float64(b.N), "ns/op")
	})
}

// repeat runs the benchmark loop and returns its CPU time. It omits allocations, which are noisy
// and mostly come from background work.
func repeat(b *testing.B, call func() error) time.Duration {
	b.Helper()
	if err := call(); err != nil {
		b.Fatal(err)
	}

	began := bench.ProcessCPU()
	for b.Loop() {
		if err := call(); err != nil {
			b.Fatal(err)
		}
	}
	b.ReportMetric(0, "allocs/op")
	b.ReportMetric(0, "B/op")
	return bench.ProcessCPU() - began
}

// BenchmarkHTTPList measures a segment of 100 ids over HTTPS. The baseline is a single check.
func BenchmarkHTTPList(b *testing.B) {
	certified := httptest.NewTLSServer(nil) // provides a certificate and a client that trusts it
	b.Cleanup(certified.Close)
	listener, dial := listen(b, "unix")
	o := replicaOptions(openNode(b))
	o.HTTP = &server.HTTPOptions{Listener: tls.NewListener(listener, certified.TLS)}
	serve(b, "memory", o)

	client := certified.Client()
	transport := client.Transport.(*http.Transport)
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

	const site = "https://example.com" // the name in the certificate
	runCalls(b, "check", func() error { return post(client, site+"/v1/check", check) })
	runCalls(b, "list", func() error { return post(client, site+"/v1/segments", segment) })
}

func post(client *http.Client, url string, body []byte) error {
	request, err := http.NewRequestWithContext(
		context.Background(), http.MethodPost, url, bytes.NewReader(body))
	if err != nil {
		return err
	}
	request.Header.Set("Content-Type", "application/json")

	response, err := client.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	if err == nil && !bytes.Contains(text, []byte(`"revision"`)) {
		return fmt.Errorf("got response %s: %s, want a body with a revision", response.Status, text)
	}
	return err
}

// BenchmarkSegmentPath measures a segment through a sidecar that has cached all ids but the last of
// each chunk. The baseline is the same segment at a replica.
func BenchmarkSegmentPath(b *testing.B) {
	const chunks = 10
	list := new(consentv1.SubjectList)
	for _, id := range append(subjectIDs(), "stranger") {
		list.Packed = append(list.Packed, id...)
		list.Lengths = append(list.Lengths, uint32(len(id)))
	}
	chunk := encoded(b, &consentv1.CheckSegmentRequest{
		Message: &consentv1.CheckSegmentRequest_Subjects{Subjects: list},
	})
	question := encoded(b, &consentv1.CheckSegmentRequest{
		Message: &consentv1.CheckSegmentRequest_Segment{
			Segment: &consentv1.Segment{Permission: permission},
		},
	})

	const method = consentv1.PermissionService_CheckSegment_FullMethodName
	for name, s := range map[string]service{
		"replica": startReplica(b, "unix"), "sidecar": startSidecar(b, "unix"),
	} {
		stream := s.openRaw(b, method, rawCodec{})
		if err := stream.SendMsg(question); err != nil {
			b.Fatal(err)
		}
		runCalls(b, name, func() error {
			for range chunks {
				_ = stream.SendMsg(chunk) // RecvMsg reports any error
			}
			for range chunks {
				if err := stream.RecvMsg(nil); err != nil {
					return err
				}
			}
			return nil
		})
	}
}

// BenchmarkReadIDs measures reading ids from a CSV file, as "consentd segment" does. The baseline
// is encoding/csv, which only splits the rows.
// The guard pairs benchmarks with the last release by name, which calls the reader "lists".
func BenchmarkReadIDs(b *testing.B) {
	const rows = 20_000
	text := []byte("user_id,city,score,seen\n")
	for i, id := range testads.IDFormats[0].IDs(rows) {
		text = fmt.Appendf(text, "%s,Hamburg,0.%d,2026-03-01\n", id, i)
	}
	path := filepath.Join(b.TempDir(), "audience.csv")
	if err := os.WriteFile(path, text, 0o600); err != nil {
		b.Fatal(err)
	}

	options := table.Options{Column: "user_id"}
	runCalls(b, "csv", func() error {
		_, err := csv.NewReader(bytes.NewReader(text)).ReadAll()
		return err
	})
	runCalls(b, "lists", func() error {
		list, err := table.Open([]string{path}, options)
		if err != nil {
			return err
		}
		defer list.Close()

		for range rows {
			if row, err := list.Next(); err != nil || row.Err != nil {
				return errors.Join(err, row.Err)
			}
		}
		return nil
	})
}
