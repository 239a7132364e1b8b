package client

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/internal/test/testnet"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

const (
	firstServer, secondServer = "127.0.0.1:1", "127.0.0.1:2"

	linkTimeout = time.Second
	slowLink    = linkTimeout * 6 / 10
)

// linkTest has a client whose links to two servers can be delayed or frozen. Unlike the latency of
// a poolTest, that affects health checks too.
type linkTest struct {
	*testing.T
	client  *Client
	kind    readKind
	servers [2]*memoryReplica
	links   [2]*testnet.Proxy
	ids     int // the number of ids that were read
}

// splitReads are the reads whose first attempt gets half of the timeout.
var splitReads = map[string]readKind{
	"stream":       {read: checkWith(nil)},
	"unary":        readKinds["unary"],
	"shared list":  readKinds["filter"],
	"segment call": {opts: []Option{WithUnaryCalls()}, read: readKinds["filter"].read},
}

// otherReads have no part in the patience.
var otherReads = map[string]readKind{
	"cache miss": {opts: []Option{WithNearCache(0)}, read: checkWith(nil)},
	"batch": {read: func(ctx context.Context, c *Client, subject string) error {
		_, err := c.BatchCheck(ctx, []Question{{Subject: subject, Permission: newsletter}})
		return err
	}},
	"segment": {read: func(ctx context.Context, c *Client, subject string) (err error) {
		ids := slices.Values([]string{subject})
		for _, err = range c.CheckSegment(ctx, Segment{Permission: newsletter}, ids) {
		}
		return err
	}},
	// A sidecar forwards calls in this way.
	"connection": {read: func(ctx context.Context, c *Client, subject string) error {
		_, err := consentv1.NewPermissionServiceClient(c.Conn()).Check(ctx,
			&consentv1.CheckRequest{Subject: subject, Permissions: []string{newsletter}})
		return err
	}},
}

// withLinks runs a test for each kind of read. If target is firstServer, the second server is its
// fallback. The links begin fast.
func withLinks(
	t *testing.T, kinds map[string]readKind, target string, timeout time.Duration,
	test func(*linkTest),
) {
	t.Helper()
	for name, kind := range kinds {
		t.Run(name, func(t *testing.T) {
			resetCallPool(t)
			synctest.Test(t, func(t *testing.T) {
				l := &linkTest{T: t, kind: kind}
				l.connect(target, timeout)
				test(l)
			})
		})
	}
}

func (l *linkTest) connect(target string, timeout time.Duration) {
	for i := range l.servers {
		l.servers[i], l.links[i] = newMemoryReplica(l.T), testnet.NewLink(l)
		l.servers[i].isComplete = true
	}
	dialer := grpc.WithContextDialer(func(ctx context.Context, to string) (net.Conn, error) {
		i := max(slices.Index([]string{firstServer, secondServer}, to), 0)
		conn, err := l.servers[i].DialContext(ctx)
		if err != nil {
			return nil, err
		}
		return l.links[i].Wrap(conn), nil
	})

	opts := append([]Option{WithDialOptions(dialer), WithTimeout(timeout)}, l.kind.opts...)
	if target == firstServer {
		opts = append(opts, WithFallback(secondServer))
	}
	l.client = dial(l, target, append(opts, quietly)...)
	l.client.o.conn.More = nil // the dialer would keep lists off the shared stream

	time.Sleep(time.Second) // for all connections, and their round-trip times
	l.wantLost(1)
	synctest.Wait() // for the stream that a first list opens
}

func (l *linkTest) setRoundTrip(d time.Duration) {
	for _, link := range l.links {
		link.SetRoundTrip(d)
	}
}

// lost makes n reads of new ids in a row, and returns the positions of the failed ones.
func (l *linkTest) lost(n int) (failed []int) {
	for i := range n {
		l.ids++
		ctx, cancel := context.WithTimeout(l.Context(), l.client.o.timeout)
		if err := l.kind.read(ctx, l.client, fmt.Sprint("visitor-", l.ids)); err != nil {
			l.Logf("read %d failed: %v", i, err)
			failed = append(failed, i)
		}
		cancel()
	}
	return failed
}

// wantLost makes n reads, of which exactly those at the given positions must fail.
func (l *linkTest) wantLost(n int, want ...int) {
	l.Helper()
	if got := l.lost(n); !slices.Equal(got, want) {
		l.Errorf("of %d reads, %v failed, want %v", n, got, want)
	}
}

// slowDown delays both links, which costs one read.
func (l *linkTest) slowDown() {
	l.Helper()
	l.setRoundTrip(slowLink)
	l.wantLost(2, 0)
}

func (l *linkTest) requests() int64 { return l.servers[0].reads.Load() + l.servers[1].reads.Load() }

// forEachDelay runs a test for round trips from under half of the timeout to nearly all of it.
// They begin at different phases of the client's timers.
func forEachDelay(t *testing.T, test func(t *testing.T, roundTrip, timeout, phase time.Duration)) {
	t.Helper()
	const ms = time.Millisecond
	for _, timeout := range []time.Duration{50 * ms, 500 * ms, 1000 * ms, 1900 * ms} {
		for i, percent := range []int{45, 60, 75, 90} {
			roundTrip := timeout * time.Duration(percent) / 100
			t.Run(fmt.Sprint(roundTrip, " of ", timeout), func(t *testing.T) {
				test(t, roundTrip, timeout, time.Duration(i)*37*ms)
			})
		}
	}
}

func TestSlowLinksLoseOneRead(t *testing.T) {
	testlong.Skip(t)
	forEachDelay(t, func(t *testing.T, roundTrip, timeout, phase time.Duration) {
		t.Helper()
		withLinks(t, splitReads, firstServer, timeout, func(l *linkTest) {
			time.Sleep(phase)
			l.setRoundTrip(roundTrip)
			if roundTrip > timeout/2 {
				l.wantLost(60, 0)
			} else {
				l.wantLost(60)
			}
		})
	})
}

// TestSlowLinksLoseOnlyFirstReads covers the reads and clients without patience, which learn from
// false alarms.
func TestSlowLinksLoseOnlyFirstReads(t *testing.T) {
	testlong.Skip(t)
	const bothServers = firstServer + "," + secondServer
	forEachDelay(t, func(t *testing.T, roundTrip, timeout, phase time.Duration) {
		t.Helper()
		test := func(l *linkTest) {
			time.Sleep(phase)
			l.setRoundTrip(roundTrip)

			// Each server has its own false alarms, and the client may reach the second one late.
			const mostFalseAlarms = 2 * 4
			if failed := l.lost(35); len(failed) > mostFalseAlarms {
				l.Errorf("reads %v failed, want at most %d", failed, mostFalseAlarms)
			}
			l.wantLost(35)
		}
		withLinks(t, otherReads, firstServer, timeout, test)
		withLinks(t, otherReads, bothServers, timeout, test)
		withLinks(t, splitReads, bothServers, timeout, test)
	})
}

func TestSlowLinksGetOneRequestPerRead(t *testing.T) {
	withLinks(t, splitReads, firstServer, linkTimeout, func(l *linkTest) {
		wantRequests := func(reads int) {
			before := l.requests()
			l.wantLost(reads)
			if got := l.requests() - before; got != int64(reads) {
				l.Errorf("%d reads made %d requests, want one each", reads, got)
			}
		}

		l.setRoundTrip(linkTimeout * 3 / 10)
		wantRequests(3)
		time.Sleep(time.Second) // for the probes
		l.slowDown()
		wantRequests(20)
	})
}

func TestSlowLinksLoseOneReadToFrozenServer(t *testing.T) {
	withLinks(t, splitReads, firstServer, linkTimeout, func(l *linkTest) {
		l.slowDown()
		l.wantLost(10) // the client returns to the first server

		l.links[0].Freeze()
		l.wantLost(20, 0)
	})
}

// TestListsMakeChecksPatient shows that all reads share the patience.
func TestListsMakeChecksPatient(t *testing.T) {
	withLinks(t, splitReads, firstServer, linkTimeout, func(l *linkTest) {
		own := l.kind
		l.kind = readKinds["filter"]
		l.slowDown()
		l.kind = own
		l.wantLost(5)
	})
}

// TestPatientClientLeavesFrozenServer has calls with enough time for a failover.
func TestPatientClientLeavesFrozenServer(t *testing.T) {
	calls := map[string]readKind{
		"retry": {read: func(ctx context.Context, c *Client, subject string) error {
			return c.Retry(ctx, func(ctx context.Context) error {
				return otherReads["connection"].read(ctx, c, subject)
			})
		}},
		"write": {read: func(ctx context.Context, c *Client, subject string) error {
			return c.Withdraw(ctx, subject, newsletter)
		}},
	}
	withLinks(t, calls, firstServer, linkTimeout, func(l *linkTest) {
		call := l.kind.read
		l.kind = splitReads["stream"]
		l.slowDown()
		time.Sleep(3 * time.Second) // the penalties end, so the call goes to the first server

		l.links[0].Freeze()
		began := time.Now()
		err := call(contextFor(l.T, time.Minute), l.client, anna)
		if took := time.Since(began); err != nil || took < linkTimeout || took > 3*linkTimeout {
			l.Errorf("call() = %v after %v, want success after a failover", err, took)
		}
	})
}

func TestRecoveredLinksLoseNoReadToFrozenServer(t *testing.T) {
	withLinks(t, splitReads, firstServer, linkTimeout, func(l *linkTest) {
		l.slowDown()
		l.wantLost(10)
		l.setRoundTrip(0)
		l.wantLost(8)

		l.links[0].Freeze()
		l.wantLost(2)
	})
}

// TestFullyConsistentChecksKeepFailover delays a check as a wait for the leader does.
func TestFullyConsistentChecksKeepFailover(t *testing.T) {
	withLinks(t, splitReads, firstServer, linkTimeout, func(l *linkTest) {
		l.setRoundTrip(slowLink)
		q := Question{Subject: anna, Permission: newsletter}
		q.Consistency.Full = true
		_, _ = l.client.Check(l.Context(), q)
		l.setRoundTrip(0)
		time.Sleep(3 * time.Second) // the first server's penalty ends, but a patience wouldn't

		l.links[0].Freeze()
		l.wantLost(2)
	})
}

// TestSingleTimeoutsKeepFirstServer resembles a sidecar whose replicas hang. Its cache misses time
// out, and it is the only server that can answer the other checks.
func TestSingleTimeoutsKeepFirstServer(t *testing.T) {
	withLinks(t, splitReads, firstServer, linkTimeout, func(l *linkTest) {
		l.links[1].Freeze()
		for range 2 {
			thaw := l.links[0].Freeze()
			l.wantLost(1, 0)
			thaw()
			l.wantLost(1)
		}
	})
}

// TestPatientStreamAwaitsMiss has a sidecar whose misses take longer than fallbackAnswerTimeout,
// between prompt hits.
func TestPatientStreamAwaitsMiss(t *testing.T) {
	const timeout, miss = 1900 * time.Millisecond, 1500 * time.Millisecond
	withPool(t, nil, func(p *poolTest) {
		for _, server := range p.servers {
			server.delay["miss"] = miss
		}
		for i := range 10 {
			hitErr := checkWith(nil)(contextFor(p.T, timeout), p.clients[0], anna)
			err := checkWith(nil)(contextFor(p.T, timeout), p.clients[0], "miss")
			if hitErr != nil || (err != nil) != (i == 0) {
				p.Errorf("round %d: hit = %v, miss = %v, want only the first miss to fail",
					i, hitErr, err)
			}
		}
	})
}

// TestHealthyServerKeepsItsConnection resembles a sidecar that has lost its replica, but still
// answers from its cache.
func TestHealthyServerKeepsItsConnection(t *testing.T) {
	stream := map[string]readKind{"stream": splitReads["stream"]}
	withLinks(t, stream, oneAddress, linkTimeout, func(l *linkTest) {
		server := l.servers[0]
		notReady := statusWithReason(l.T, codes.Unavailable, "NOT_READY")
		server.write = func(context.Context, *consentv1.WriteEventsRequest) error {
			return notReady
		}
		before := l.client.streams.current.Load()

		if err := l.client.Withdraw(l.Context(), anna, newsletter); err == nil {
			l.Error("Withdraw() = nil, want an error")
		}
		server.stale.Store(status.Convert(notReady))
		if err := l.kind.read(l.Context(), l.client, anna); !errors.Is(err, consent.ErrNotReady) {
			l.Errorf("Check() = %v, want ErrNotReady", err)
		}
		server.stale.Store(nil)

		time.Sleep(time.Second) // the rate limit can postpone a reconnect
		l.wantLost(1)
		isSameStream := l.client.streams.current.Load() == before
		if got := l.links[0].Connections(); got != 1 || !isSameStream {
			l.Errorf("got %d connections and same stream = %t, want 1 and true", got, isSameStream)
		}
	})
}
