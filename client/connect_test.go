package client

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/consentd/consentd/internal/test/logtest"
	"github.com/consentd/consentd/internal/test/testnet"
	"google.golang.org/grpc"
	"google.golang.org/grpc/health"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
)

func TestTargets(t *testing.T) {
	tests := []struct {
		target string
		name   string // gRPC's target; empty if the target is invalid
		local  bool
	}{
		{"127.0.0.1:7433", "dns:///127.0.0.1:7433", true},
		{"[::1]:7433", "dns:///[::1]:7433", true},
		{"localhost:7433", "dns:///localhost:7433", true},
		{":7433", "dns:///localhost:7433", true},
		{"dns:///consentd:7433", "dns:///consentd:7433", false},
		{"consentd.shop.svc:7433", "dns:///consentd.shop.svc:7433", false},
		{"unix:///run/consentd.sock", "unix:///run/consentd.sock", true},
		{"unix:/run/consentd.sock", "unix:///run/consentd.sock", true},
		{"a:7433,b:7433, c:7433", "consentd:///list", false},
		{"127.0.0.1:1,unix:///run/a.sock", "consentd:///list", true},
		{"127.0.0.1:1,b:2", "consentd:///list", false},
		{"", "", false},
		{"a:1,", "dns:///a:1", false},
		{"a:1,,b:2", "", false},
		{"consentd", "", false},
		{"a:", "", false},
		{"unix://", "", false},
		{"http://a:80", "", false},
		{"dns://8.8.8.8/a:80", "", false},
	}
	for _, tt := range tests {
		t.Run(tt.target, func(t *testing.T) {
			parsed, err := parseTarget(tt.target)
			if tt.name == "" {
				if !errors.Is(err, ErrTarget) {
					t.Errorf("parseTarget(%q) = %v, want ErrTarget", tt.target, err)
				}
				return
			}
			if err != nil {
				t.Fatal(err)
			}
			if _, remote := parsed.remote(); parsed.name() != tt.name || remote == tt.local {
				t.Errorf("parseTarget() = name %q, remote %t, want %q, %t",
					parsed.name(), remote, tt.name, !tt.local)
			}
		})
	}
}

// TestPlaintextOnlyLocally checks that remote connections require TLS unless plaintext is
// explicitly enabled.
func TestPlaintextOnlyLocally(t *testing.T) {
	const far = "127.0.0.1:7433,consentd.example:7433"
	tests := []struct {
		name   string
		target string
		o      ConnOptions
		want   error
	}{
		{"on this machine", "127.0.0.1:7433", ConnOptions{}, nil},
		{"one of several elsewhere", far, ConnOptions{}, ErrPlaintext},
		{"with TLS", far, ConnOptions{TLS: &tls.Config{MinVersion: tls.VersionTLS13}}, nil},
		{"allowed", far, ConnOptions{Plaintext: true}, nil},
		{
			"a token without TLS", far, ConnOptions{Plaintext: true, TokenFile: "token"},
			ErrTokenPlaintext,
		},
		{"a token on this machine", "127.0.0.1:7433", ConnOptions{TokenFile: "token"}, nil},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			conn, err := Connect(tt.target, tt.o)
			if !errors.Is(err, tt.want) {
				t.Fatalf("Connect() = %v, want %v", err, tt.want)
			}
			if err == nil && conn.Close() != nil {
				t.Error("failed to close the connection")
			}
		})
	}
}

// TestRedialInterval checks how often the client redials a disconnected replica. Local replicas are
// redialed more often.
func TestRedialInterval(t *testing.T) {
	for target, most := range map[string]time.Duration{
		"unix:///run/a.sock":             maxLocalDialBackoff,
		"127.0.0.1:1,unix:///run/a.sock": maxLocalDialBackoff,
		"b.example:1,c.example:1":        maxDialBackoff,
	} {
		t.Run(target, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var tries atomic.Int64
				dial := func(context.Context, string) (net.Conn, error) {
					tries.Add(1)
					return nil, errors.New("nobody listens")
				}
				conn, err := Connect(target,
					ConnOptions{
						Plaintext: true, More: []grpc.DialOption{grpc.WithContextDialer(dial)},
					})
				if err != nil {
					t.Fatal(err)
				}
				defer conn.Close()
				conn.Connect()
				time.Sleep(time.Minute)
				before := tries.Load()
				time.Sleep(time.Minute)
				// Allow for gRPC's backoff jitter of up to 20%.
				if got, want := tries.Load()-before, int64(time.Minute*10/(most*12)); got < want {
					t.Errorf("got %d dial attempts per minute, want at least %d", got, want)
				}
			})
		})
	}
}

// TestUnixSocketSkipsTLS checks that a Unix socket uses plaintext even if another address in the
// target list uses TLS.
func TestUnixSocketSkipsTLS(t *testing.T) {
	t.Parallel()
	socket := testnet.SocketPath(t)
	listener, err := (&net.ListenConfig{}).Listen(t.Context(), "unix", socket)
	if err != nil {
		t.Fatal(err)
	}
	serveOn(t, listener, health.NewServer(), func(*grpc.Server) {})
	conn, err := Connect("unix://"+socket+","+testnet.FreeAddress(t),
		ConnOptions{TLS: &tls.Config{MinVersion: tls.VersionTLS13}})
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	_, err = healthpb.NewHealthClient(conn).Check(
		ctx, &healthpb.HealthCheckRequest{}, grpc.WaitForReady(true))
	if err != nil {
		t.Error(err)
	}
}

// TestDialHasItsOwnTimeout checks that WithTimeout applies to requests, but not to Dial or Ready.
func TestDialHasItsOwnTimeout(t *testing.T) {
	resetCallPool(t)
	synctest.Test(t, func(t *testing.T) {
		c, n := dialNetwork(t, oneAddress, WithTimeout(time.Millisecond), WithoutWaiting())
		for away, isReady := range map[time.Duration]bool{
			defaultTimeout / 2: true, 2 * defaultTimeout: false,
		} {
			n.setDown(true, 0)
			time.AfterFunc(away, func() { n.setDown(false, 0) })
			began := time.Now()
			err := c.Ready(t.Context())
			if (err == nil) != isReady || time.Since(began) > defaultTimeout {
				t.Errorf("Ready() during a %s outage = %v after %s (limit %s), want error: %t",
					away, err, time.Since(began), defaultTimeout, !isReady)
			}
			time.Sleep(time.Minute)
		}
	})
}

// TestDialHTTPPort checks that Dial returns a specific error when given the HTTP API's address.
func TestDialHTTPPort(t *testing.T) {
	t.Parallel()
	web := httptest.NewUnstartedServer(http.NotFoundHandler())
	web.Config.Protocols = new(http.Protocols)
	web.Config.Protocols.SetUnencryptedHTTP2(true)
	web.Start()
	defer web.Close()
	address := web.Listener.Addr().String()
	if _, err := Dial(t.Context(), address); !errors.Is(err, errHTTPPort) {
		t.Errorf("Dial(HTTP address) = %v, want errHTTPPort", err)
	}
	log := new(logtest.Recorder)
	c := dial(t, address, WithoutWaiting(), WithLogger(log.Logger()))
	if c.Allowed(t.Context(), anna, newsletter) || len(log.Lines("not gRPC")) != 1 {
		t.Errorf("Allowed() on an HTTP address logged %q, want a denial and one \"not gRPC\" line",
			log)
	}
}
