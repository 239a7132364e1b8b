package peers

import (
	"context"
	"fmt"
	"os"
	"strconv"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/consentd/consentd/bench/internal/interleave"
)

// active is the number of people that the benchmark checks. SpiceDB's documentation recommends a
// sample as large as the number of concurrent users:
// https://authzed.com/docs/spicedb/ops/load-testing#spicedb-check-sample-size
const active = 10_000

// batch is the number of checks per batch. It is the default limit of both Cerbos and OpenFGA.
const batch = 50

// peer is a running server loaded with the data set, and its clients.
type peer struct {
	name  string
	pid   int
	sides map[string]interleave.Side // keyed by the entries of ways
}

// ways lists the client modes: unary and batch calls through the generated gRPC client, and the
// server's official client library.
var ways = []string{"check", "batch", "client"}

// limit is the timeout for all server processes and calls, so that a hang fails the benchmark.
const limit = time.Hour

// BenchmarkPeers measures all servers in interleaved rounds. The PEOPLE environment variable sets
// the data set size.
func BenchmarkPeers(b *testing.B) {
	ctx, cancel := context.WithTimeout(b.Context(), limit)
	defer cancel()
	population, err := populationOf(os.Getenv("PEOPLE"))
	if err != nil {
		b.Fatal(err)
	}
	people := interleave.NewPeople(population, active)
	starts := []func(context.Context, *testing.B, *interleave.People) peer{
		startConsentd, startOpenFGA, startCerbos,
	}
	if population <= mostInSpiceDB {
		starts = append(starts, startSpiceDB)
	}
	var all []peer
	for _, start := range starts {
		p := start(ctx, b, people)
		askAll(b, people, p)
		all = append(all, p)
	}
	for _, way := range ways {
		for _, callers := range []int{1, 64} {
			name := fmt.Sprintf("people=%d/%s/callers=%d", len(people.IDs), way, callers)
			b.Run(name, func(b *testing.B) {
				var servers []interleave.Server
				for _, p := range all {
					servers = append(
						servers, interleave.Server{Name: p.name, PID: p.pid, Side: p.sides[way]},
					)
				}
				people.Rounds(b, callers, servers)
			})
		}
	}
}

// populationOf parses the data set size from the value of PEOPLE.
func populationOf(text string) (int, error) {
	if text == "" {
		return active, nil
	}
	n, err := strconv.Atoi(text)
	if err != nil || n < active || n > 1_000_000 {
		return 0, fmt.Errorf("PEOPLE is %q: choose a number from %d to 1000000", text, active)
	}
	return n, nil
}

func TestPopulation(t *testing.T) {
	for text, want := range map[string]int{
		"": active, "10000": 10_000, "1000000": 1_000_000, "9999": 0, "1000001": 0, "1e6": 0,
	} {
		if n, err := populationOf(text); n != want || (err == nil) != (want > 0) {
			t.Errorf("populationOf(%q) = %d, %v, want %d", text, n, err, want)
		}
	}
}

// askAll warms the server's caches by checking each active person once.
func askAll(b *testing.B, people *interleave.People, p peer) {
	b.Helper()
	allowed := make([]bool, batch)
	for from := 0; from < active; from += batch {
		about := people.Order[from : from+batch]
		err := p.sides["batch"].Ask(0, about, allowed)
		if err == nil {
			err = interleave.Verify(about, allowed)
		}
		if err != nil {
			b.Fatalf("failed to warm up %s: %v", p.name, err)
		}
	}
}

func startConsentd(_ context.Context, b *testing.B, people *interleave.People) peer {
	b.Helper()
	c := interleave.StartConsentd(b, people)
	checks := interleave.Dial(b, c.Address, people)
	return peer{"consentd", c.PID, map[string]interleave.Side{
		"check": checks.Unary(), "batch": checks.Batch(batch), "client": c.SDK(b, c.Address),
	}}
}

// dial returns a connection that all callers share.
func dial(b *testing.B, address string) *grpc.ClientConn {
	b.Helper()
	conn, err := grpc.NewClient(address, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() { _ = conn.Close() })
	return conn
}
