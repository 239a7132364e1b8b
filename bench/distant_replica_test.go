//go:build linux

package bench_test

import (
	"bytes"
	"fmt"
	"io"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/consentd/consentd/bench"
	"github.com/consentd/consentd/internal/test/testnet"
)

// BenchmarkDistantReplica compares a sidecar with direct calls when a network adds 0.5 ms to the
// round trip to the replica. One caller of the Go SDK checks a single id, and a miss is a new id.
func BenchmarkDistantReplica(b *testing.B) {
	const (
		roundTrip = 500 * time.Microsecond
		calls     = 300
	)
	replica := startHTTPReplica(b)
	redis := startRedis(b, anyCPU, replica.ids)
	d := launchDriver(b, "go", anyCPU, replica.ids, permission, replica.ca)

	// addedBy returns the time that a relay with this delay adds to the median GET.
	addedBy := func(d *driver, delay time.Duration) time.Duration {
		near := driverCall{Way: "redis", URL: redis.tcp, Callers: 1}
		far := near
		far.URL = "redis://" + startDelay(d.b, strings.TrimPrefix(redis.tcp, "redis://"), delay)

		var added []float64
		for range 9 {
			added = append(added, percentile(d.run(far, 100), .5)-percentile(d.run(near, 100), .5))
		}
		return time.Duration(median(added) * 1e3)
	}

	// The relay needs time of its own, so it must wait for less than the round trip.
	overhead := addedBy(d, roundTrip) - roundTrip
	delay := roundTrip - overhead

	relayed := *replica.process
	relayed.address = startDelay(b, replica.address, delay)
	distant := httpReplica{process: &relayed, ids: replica.ids}

	// Use a large cache, so that new ids don't evict cached ids.
	sidecar := distant.startFilledSidecar(b, anyCPU, "--cache-size", "256MiB")

	for _, hits := range []int{0, 30, 85} {
		b.Run(fmt.Sprintf("hits=%d", hits), func(b *testing.B) {
			cached := sidecar.call("go", "check", 1)
			cached.NewPercent = 100 - hits
			direct := cached
			direct.URL = relayed.address

			d.in(b).compare("direct", calls, cached, direct)
			b.ReportMetric(float64(addedBy(d.in(b), delay))/1e3, "added-round-trip-µs")
		})
	}
}

// startDelay returns the address of a TCP relay that delays the bytes from its clients. The runtime
// timers of testnet.Proxy are too coarse for a delay below a millisecond.
func startDelay(b *testing.B, target string, delay time.Duration) string {
	b.Helper()
	listener, err := net.Listen("tcp", testnet.FreeAddress(b))
	if err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() { listener.Close() })

	go func() {
		for {
			client, err := listener.Accept()
			if err != nil {
				return
			}
			go forwardLate(client, target, delay)
		}
	}()
	return listener.Addr().String()
}

// forwardLate forwards a connection until either side closes it.
func forwardLate(client net.Conn, target string, delay time.Duration) {
	defer client.Close()
	server, err := net.Dial("tcp", target)
	if err != nil {
		return
	}
	defer server.Close()
	go func() {
		defer client.Close()
		io.Copy(client, server)
	}()

	// Reading continues during a delay, so that the delays of consecutive messages don't add up.
	type chunk struct {
		data []byte
		due  time.Time
	}
	chunks := make(chan chunk, 1024)
	go func() {
		defer close(chunks)
		buffer := make([]byte, 32<<10)
		for {
			n, err := client.Read(buffer)
			if err != nil {
				return
			}
			chunks <- chunk{bytes.Clone(buffer[:n]), time.Now().Add(delay)}
		}
	}()

	sleep, release := bench.NewPreciseSleep()
	defer release()
	for c := range chunks {
		if wait := time.Until(c.due); wait > 0 {
			sleep(wait)
		}
		server.Write(c.data) // after a failure, the copy above closes the client
	}
}
