package bench_test

import (
	"context"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/consentd/consentd/cache/nearcache"
	"github.com/consentd/consentd/client"
	"github.com/consentd/consentd/cluster"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/test/testwait"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
)

const (
	changesPerSecond = 10_000 // subjects changed per second
	measuredTime     = time.Second
)

// BenchmarkChangeStream measures a near cache's network traffic per changed subject, in both
// directions. Each one-second iteration changes 10,000 subjects, either one per write or 256 per
// write as in an import. The traffic includes all HTTP/2 frames. The TCP estimate adds the headers
// of one packet and one ACK per read.
func BenchmarkChangeStream(b *testing.B) {
	for _, perWrite := range []int{1, 256} {
		b.Run(fmt.Sprintf("subjects=%d", perWrite), func(b *testing.B) {
			node, carried := startWatched(b)
			var bytes, packets, rates []float64
			changed := 0
			for b.Loop() {
				before, began, first := carried.now(), time.Now(), changed
				changed = writePaced(b, node, first, perWrite)
				testwait.For(b, "the changes to be delivered", carried.reached)
				after, changes := carried.now(), float64(changed-first)
				sent := after.bytes - before.bytes
				bytes = append(bytes, float64(sent)/changes)
				headers := 2 * packetHeaders * (after.reads - before.reads)
				packets = append(packets, float64(sent+headers)/changes)
				rates = append(rates, changes/time.Since(began).Seconds())
			}
			b.ReportMetric(0, "ns/op")
			b.ReportMetric(median(bytes), "B/change")
			b.ReportMetric(median(packets), "B/change-TCP")
			b.ReportMetric(median(rates), "changes/s")
		})
	}
}

// packetHeaders is the size of the Ethernet, IPv4 and TCP headers, with timestamps.
const packetHeaders = 14 + 20 + 32

// startWatched starts a replica and a near cache connected over a Unix socket. It returns the
// replica and the connection's traffic counters.
func startWatched(b *testing.B) (*cluster.Node, *traffic) {
	b.Helper()
	node := startNode(b)
	carried := &traffic{}
	listener, dial := listen(b, "unix")
	startServer(b, listener, replicaOptions(node))
	conn, err := grpc.NewClient("passthrough:///bench", grpc.WithTransportCredentials(
		insecure.NewCredentials(),
	),
		grpc.WithContextDialer(func(ctx context.Context, address string) (net.Conn, error) {
			conn, err := dial(ctx, address)
			return countingConn{conn, carried}, err
		}))
	if err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() { _ = conn.Close() })
	near, err := client.NewNearCache(nearcache.Options{Conn: conn, MaxBytes: 16 << 20})
	if err != nil {
		b.Fatal(err)
	}
	b.Cleanup(near.Close)
	testwait.For(b, "the near cache to be ready", func() bool { return near.Ready() == nil })
	carried.reached = func() bool {
		at, err := node.View(b.Context(), consent.Consistency{})
		reached, _ := near.Reached()
		return err == nil && reached.Index >= at.Revision.Index
	}
	return node, carried
}

// traffic counts the bytes and reads of a connection.
type traffic struct {
	bytes, reads atomic.Int64
	reached      func() bool // reports whether the near cache has received all changes
}

type trafficCounts struct{ bytes, reads int64 }

func (t *traffic) now() trafficCounts { return trafficCounts{t.bytes.Load(), t.reads.Load()} }

// countingConn counts the traffic of a connection.
type countingConn struct {
	net.Conn
	traffic *traffic
}

func (c countingConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	c.traffic.bytes.Add(int64(n))
	c.traffic.reads.Add(1)
	return n, err
}

func (c countingConn) Write(p []byte) (int, error) {
	n, err := c.Conn.Write(p)
	c.traffic.bytes.Add(int64(n))
	return n, err
}

// writePaced writes at a constant rate for one second, with perWrite subjects per command. It
// returns the next unused subject number.
func writePaced(b *testing.B, node *cluster.Node, first, perWrite int) (next int) {
	b.Helper()
	const writers = 64
	began, commands := time.Now(), int64(changesPerSecond/perWrite)
	var begun atomic.Int64
	var all sync.WaitGroup
	for range writers {
		all.Go(func() {
			for {
				n := begun.Add(1) - 1
				if n >= commands {
					return
				}
				due := began.Add(time.Duration(n) * measuredTime / time.Duration(commands))
				<-time.After(time.Until(due))
				write := grants(first+int(n)*perWrite, perWrite)
				if _, err := node.Write(context.Background(), write); err != nil {
					b.Error(err)
					return
				}
			}
		})
	}
	all.Wait()
	return first + int(commands)*perWrite
}

// grants returns a write with one grant for each of several subjects.
func grants(first, perWrite int) backend.Write {
	w := backend.Write{Tenant: tenant, RequestID: newRequestID()}
	for n := range perWrite {
		w.Events = append(w.Events, event.SubjectEvent{Subject: subjectID(first +
			n), Event: event.Event{
			Kind: event.Granted, OccurredAt: consent.TimeOf(time.Now().Add(-time.Hour)),
			Scope: event.Scope{Permissions: []string{permission}},
			Evidence: event.Evidence{
				NoticeVersion: 3, Method: event.MethodWebForm, Source: "bench",
				Reference: "forms/1",
			},
		}})
	}
	return w
}
