package bench_test

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"runtime"
	"testing"

	"github.com/consentd/consentd/server"
)

// BenchmarkHTTPCost compares the CPU time of a JSON check over HTTP/1.1 with an empty net/http
// handler that processes the same JSON with encoding/json. The requests match those of the client
// libraries. Client CPU time is included in both results, so the clients only read and write raw
// bytes.
func BenchmarkHTTPCost(b *testing.B) {
	listener, dial := listen(b, "unix")
	o := replicaOptions(startNode(b))
	o.HTTP = &server.HTTPOptions{Listener: listener}
	var requests [][]byte
	for _, id := range serve(b, "unix", o).ids {
		requests = append(requests, httpCheck(id))
	}
	reply, err := (&rawClient{dial: dial}).ask(requests[0])
	if err != nil {
		b.Fatal(err)
	}
	var empty float64
	for _, side := range []struct {
		name string
		dial dialer
	}{{"empty", startEmptyHTTP(b, reply)}, {"check", dial}} {
		b.Run(side.name, func(b *testing.B) {
			b.SetParallelism(32)
			var before, after runtime.MemStats
			runtime.ReadMemStats(&before)
			began := usedCPU(b, os.Getpid())
			b.RunParallel(func(pb *testing.PB) {
				client := &rawClient{dial: side.dial}
				for i := 0; pb.Next(); i++ {
					if _, err := client.ask(requests[i%len(requests)]); err != nil {
						b.Error(err)
						return
					}
				}
			})
			took := float64(usedCPU(b, os.Getpid())-began) / float64(b.N)
			runtime.ReadMemStats(&after)
			b.ReportMetric(took, "ns/op")
			b.ReportMetric(float64(after.Mallocs-before.Mallocs)/float64(b.N), "allocs/check")
			b.ReportMetric(float64(after.TotalAlloc-before.TotalAlloc)/float64(b.N), "B/check")
			if side.name == "empty" {
				empty = took
			} else if empty > 0 {
				b.ReportMetric(took/empty, "ratio")
			}
		})
	}
}

// httpCheck returns a raw check request as sent by the Python client.
func httpCheck(id string) []byte {
	body := fmt.Sprintf(`{"subject": %q, "permissions": [%q], "also_known_as": [], "signals": {}, `+
		`"similar_goods": false, "tenant": "", "consistency": {"at_least": ""}}`, id, permission)
	return fmt.Appendf(nil, "POST /v1/check HTTP/1.1\r\nHost: localhost\r\n"+
		"Accept-Encoding: identity\r\nContent-Length: %d\r\nContent-Type: application/json\r\n"+
		"Grpc-Timeout: 5000m\r\n\r\n%s",
		len(body), body)
}

// rawClient sends requests over one connection.
type rawClient struct {
	dial  dialer
	conn  net.Conn
	reply [4096]byte
}

// ask sends request and returns the JSON response body, which is valid until the next call.
func (c *rawClient) ask(request []byte) ([]byte, error) {
	if c.conn == nil {
		conn, err := c.dial(context.Background(), "")
		if err != nil {
			return nil, err
		}
		c.conn = conn
	}
	if _, err := c.conn.Write(request); err != nil {
		return nil, err
	}
	size := 0
	for !bytes.HasSuffix(c.reply[:size], []byte("}\n")) {
		n, err := c.conn.Read(c.reply[size:])
		if err != nil {
			return nil, err
		}
		size += n
	}
	head, body, _ := bytes.Cut(c.reply[:size], []byte("\r\n\r\n"))
	if !bytes.HasPrefix(head, []byte("HTTP/1.1 200 ")) {
		return nil, errors.New(string(c.reply[:size]))
	}
	return body, nil
}

// startEmptyHTTP starts a server that returns a fixed response to every check.
func startEmptyHTTP(b *testing.B, text []byte) dialer {
	b.Helper()
	type question struct {
		Subject     string   `json:"subject"`
		Permissions []string `json:"permissions"`
		AlsoKnownAs []string `json:"also_known_as"`
		Signals     struct {
			TCString string   `json:"tc_string"`
			GPP      string   `json:"gpp"`
			GPPSID   []int32  `json:"gpp_sid"`
			GPC      bool     `json:"gpc"`
			Vendors  []uint32 `json:"vendors"`
		} `json:"signals"`
		SimilarGoods bool   `json:"similar_goods"`
		Tenant       string `json:"tenant"`
		Consistency  struct {
			AtLeast         string `json:"at_least"`
			FullyConsistent bool   `json:"fully_consistent"`
		} `json:"consistency"`
	}
	var reply struct {
		Results []struct {
			Permission string `json:"permission"`
			Answer     struct {
				Allowed        bool     `json:"allowed"`
				Decision       string   `json:"decision"`
				Reason         string   `json:"reason"`
				Basis          string   `json:"basis"`
				Obligations    []string `json:"obligations"`
				CacheFor       string   `json:"cache_for"`
				AllowedVendors []uint32 `json:"allowed_vendors"`
			} `json:"answer"`
		} `json:"results"`
		Revision      string `json:"revision"`
		PolicyVersion string `json:"policy_version"`
		Age           string `json:"age"`
	}
	if err := json.Unmarshal(text, &reply); err != nil {
		b.Fatal(err)
	}
	listener, dial := listen(b, "unix")
	empty := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if err := json.NewDecoder(r.Body).Decode(new(question)); err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
			return
		}
		w.Header().Set("Content-Type", "application/json")
		_ = json.NewEncoder(w).Encode(&reply)
	})}
	go empty.Serve(listener)
	b.Cleanup(func() { _ = empty.Close() })
	return dial
}
