package client

import (
	"context"
	"crypto/tls"
	"errors"
	"log/slog"
	"net"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/test/logtest"
	"github.com/consentd/consentd/internal/test/testca"
	"github.com/consentd/consentd/internal/test/testnet"
	"github.com/consentd/consentd/internal/test/testwait"
	"github.com/consentd/consentd/server"
	"github.com/consentd/consentd/server/callers"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

const (
	sidecar     = "127.0.0.1:1"
	itsReplicas = "127.0.0.1:2,127.0.0.1:3"
)

// dialSidecar returns a client connected to a sidecar, with two replicas as the fallback.
func dialSidecar(t *testing.T, opts ...Option) (*Client, *testNetwork) {
	t.Helper()
	c, n := dialNetwork(t, sidecar, append(opts, WithFallback(itsReplicas))...)
	synctest.Wait() // wait for all servers to connect
	return c, n
}

// TestFallbackWhileSidecarIsAway checks that all calls immediately fail over to a replica while the
// sidecar is down or frozen, and fail back once it recovers.
func TestFallbackWhileSidecarIsAway(t *testing.T) {
	for name, setAway := range map[string]func(*testNetwork, bool){
		"down":   func(n *testNetwork, away bool) { n.setDown(away, 0) },
		"frozen": func(n *testNetwork, away bool) { n.replicas[0].freeze(away) },
	} {
		for way, opts := range map[string][]Option{"stream": nil, "unary": {WithUnaryCalls()}} {
			t.Run(name+"/"+way, func(t *testing.T) {
				resetCallPool(t)
				synctest.Test(t, func(t *testing.T) {
					c, n := dialSidecar(t, append(opts, WithTimeout(100*time.Millisecond))...)
					askAll := func() {
						t.Helper()
						if !c.Allowed(t.Context(), anna, newsletter) {
							t.Error("Allowed() = false, want true")
						}
						for chunk, err := range c.CheckSegment(t.Context(),
							Segment{Permission: newsletter}, slices.Values([]string{anna})) {
							if err != nil || !chunk.Allowed(0) {
								t.Errorf("CheckSegment() denied the subject (error %v), want ALLOW",
									err)
							}
						}
						if err := c.Withdraw(t.Context(), anna, newsletter); err != nil {
							t.Error(err)
						}
					}
					askAll()
					for range 3 {
						direct := callCount(n.replicas[1:])
						setAway(n, true)
						askAll()
						time.Sleep(time.Minute)
						askAll()
						if callCount(n.replicas[1:]) == direct {
							t.Error("fallback replicas got no calls while the sidecar was " +
								"unavailable")
						}
						setAway(n, false)
						time.Sleep(5 * time.Second)
						c.Allowed(t.Context(), anna, newsletter)
						if s := c.streams.current.Load(); s != nil && s.replica.order > 0 {
							t.Error("check stream still uses a fallback replica after the sidecar " +
								"recovered")
						}
						direct = callCount(n.replicas[1:])
						for range 50 {
							askAll()
							time.Sleep(4 * time.Second)
						}
						if more := callCount(n.replicas[1:]) - direct; more > 0 {
							t.Errorf("fallback replicas got %d calls while the sidecar was "+
								"healthy, want 0", more)
						}
					}
				})
			})
		}
	}
}

// TestFallbackKeepsMonotonicReads checks monotonic reads: after a failover, the client requires at
// least the revision of its last response.
func TestFallbackKeepsMonotonicReads(t *testing.T) {
	resetCallPool(t)
	synctest.Test(t, func(t *testing.T) {
		c, n := dialSidecar(t, WithUnaryCalls())
		for range 2 { // the second check goes to a fallback
			if !c.Allowed(t.Context(), anna, newsletter) {
				t.Fatal("Allowed() = false, want true")
			}
			n.setDown(true, 0)
		}
		for _, r := range n.replicas[1:] {
			if got := r.required.Load(); got != nil && *got == memoryRevision {
				return
			}
		}
		t.Errorf("no fallback request required revision %s", memoryRevision)
	})
}

// TestNoFallbackOnPermanentError checks that the client doesn't fail over on an error that every
// server would return.
func TestNoFallbackOnPermanentError(t *testing.T) {
	resetCallPool(t)
	synctest.Test(t, func(t *testing.T) {
		c, n := dialSidecar(t, WithUnaryCalls())
		n.replicas[0].stale.Store(
			status.Convert(statusWithReason(t, codes.NotFound, "UNKNOWN_TENANT")))
		_, err := c.Check(t.Context(), Question{Subject: anna, Permission: newsletter})
		if asked := callCount(n.replicas); !errors.Is(err, consent.ErrUnknownTenant) || asked != 1 {
			t.Errorf("Check() = %v after %d attempts, want ErrUnknownTenant after 1", err, asked)
		}
	})
}

// TestFallbackAdmitsRefusedCaller checks that every call fails over when a server rejects the
// caller's credentials, and returns the auth error if all servers reject them.
func TestFallbackAdmitsRefusedCaller(t *testing.T) {
	known, r := callers.NewToken(), newFixture(t, 0)
	serve := func(roles ...string) (address string) {
		text, err := callers.Add(nil, callers.Entry{Name: "shop", Token: known, Roles: roles},
			time.Now())
		if err != nil {
			t.Fatal(err)
		}
		list, err := callers.Parse(text, time.Now())
		if err != nil {
			t.Fatal(err)
		}
		return r.serve(t, "127.0.0.1:0", func(o *server.Options) {
			o.Callers = callers.Fixed(list)
		}).address
	}
	first, second, useful := serve("follow"), serve("follow"), serve("check", "read", "record")
	for name, token := range map[string]string{
		"unknown": callers.NewToken(), "without the role": known,
	} {
		for way, opts := range map[string][]Option{"stream": nil, "unary": {WithUnaryCalls()}} {
			opts = append(opts, WithLogger(slog.New(slog.DiscardHandler)), WithToken(token),
				WithFallback(second, WithToken("third")))
			refused := dial(t, first, opts...)
			admitted := dial(t, first, append(opts, WithFallback(useful, WithToken(known)))...)
			calls := func(c *Client) map[string]func(context.Context) error {
				all := callsOf(c)
				all["Import"] = func(ctx context.Context) error {
					_, err := importAll(ctx, c, withdrawals(1, nil), ImportOptions{ValidateOnly: true})
					return err
				}
				return all
			}
			for call, do := range calls(admitted) {
				if err := do(t.Context()); err != nil {
					t.Errorf("token %q, %s: %s() with an authorized fallback = %v, want nil",
						name, way, call, err)
				}
			}
			for call, do := range calls(refused) {
				err := do(t.Context())
				if !isAuthError(err) || errors.Is(err, ErrUnreachable) {
					t.Errorf("token %q, %s: %s() rejected by all servers = %v, want an auth error",
						name, way, call, err)
				}
			}
		}
	}
}

// TestFallbackOfHTTPPort checks that dialing the HTTP port by mistake is logged even if the
// fallback works.
func TestFallbackOfHTTPPort(t *testing.T) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	address := newFixture(t, 0).serve(t, "127.0.0.1:0", func(o *server.Options) {
		o.HTTP = &server.HTTPOptions{Listener: listener}
	}).address
	log := new(logtest.Recorder)
	c := dial(t, listener.Addr().String(), WithFallback(address), WithLogger(log.Logger()))
	testwait.For(t, "the protocol error to be logged", func() bool {
		return len(log.Lines("not gRPC")) > 0
	})
	if !c.Allowed(t.Context(), anna, newsletter) ||
		len(log.Lines(listener.Addr().String())) != 1 ||
		len(log.Lines("use the --listen address")) != 1 {
		t.Errorf("Allowed() logged %q, want ALLOW from the fallback and one line about the HTTP "+
			"address", log)
	}
}

// TestFallbackHasItsOwnCredentials checks that a plaintext sidecar and a TLS replica each receive
// the token configured for them.
func TestFallbackHasItsOwnCredentials(t *testing.T) {
	t.Parallel()
	server := testca.New(t).Issue(t, "consentd.example")
	pair, err := tls.LoadX509KeyPair(server.Cert, server.Key)
	if err != nil {
		t.Fatal(err)
	}
	_, sidecar := startTokenServer(t, "first", nil)
	_, replica := startTokenServer(t, "second", &tls.Config{
		Certificates: []tls.Certificate{pair}, MinVersion: tls.VersionTLS13,
	})
	secured, err := TLSFiles{CA: server.CA, ServerName: "consentd.example"}.Config()
	if err != nil {
		t.Fatal(err)
	}
	nobodyThere := testnet.FreeAddress(t)
	for name, c := range map[string]*Client{
		"the sidecar": dial(t, sidecar, WithUnaryCalls(), WithToken("first"),
			WithFallback(replica, WithToken("second"), WithTLS(secured))),
		"the fallback": dial(t, nobodyThere, WithUnaryCalls(), WithToken("first"),
			WithFallback(replica, WithToken("second"), WithTLS(secured))),
		"the first of two with TLS": dial(t, replica, WithUnaryCalls(), WithToken("second"),
			WithTLS(secured), WithFallback(nobodyThere)),
	} {
		if _, err := c.Check(t.Context(),
			Question{Subject: anna, Permission: newsletter}); err != nil {
			t.Errorf("Check() via %s = %v, want nil", name, err)
		}
	}
}

// TestInvalidFallbacks checks that a misconfigured fallback fails in Dial, not later during an
// outage.
func TestInvalidFallbacks(t *testing.T) {
	for name, tt := range map[string]struct {
		option Option
		want   string
	}{
		"no target":           {WithFallback(""), "fallback"},
		"no TLS":              {WithFallback("n1:7433"), ErrPlaintext.Error()},
		"a token without TLS": {WithFallback("n1:7433", WithToken("t")), ErrTokenPlaintext.Error()},
		"call option": {
			WithFallback(sidecar, WithTimeout(time.Second)), "pass other options to Dial",
		},
		"nested fallback": {
			WithFallback(sidecar, WithFallback(sidecar)), "pass other options to Dial",
		},
	} {
		_, err := Dial(t.Context(), sidecar, tt.option)
		if err == nil || !strings.Contains(err.Error(), tt.want) {
			t.Errorf("%s: Dial() = %v, want an error containing %q", name, err, tt.want)
		}
	}
}
