package client

import (
	"bufio"
	"crypto/tls"
	"encoding/base64"
	"errors"
	"io"
	"net"
	"net/http"
	"os"
	"sync"
	"testing"

	"github.com/consentd/consentd/internal/test/testca"
	"github.com/consentd/consentd/internal/test/testexec"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/internal/test/testnet"
	"google.golang.org/grpc/attributes"
	"google.golang.org/grpc/resolver"
)

// startProxy starts a CONNECT proxy with basic authentication, and sets HTTPS_PROXY. Only the proxy
// can resolve the hosts in routes, and it rejects all other hosts.
func startProxy(t *testing.T, routes map[string]string) {
	t.Helper()
	listener, err := (&net.ListenConfig{}).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Setenv("HTTPS_PROXY", "http://shop:secret@"+listener.Addr().String())

	var running sync.WaitGroup
	running.Go(func() {
		for {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			running.Go(func() { tunnel(conn, routes) })
		}
	})
	t.Cleanup(func() {
		_ = listener.Close()
		running.Wait()
	})
}

// tunnel serves one CONNECT request.
func tunnel(client net.Conn, routes map[string]string) {
	defer client.Close()
	request, err := http.ReadRequest(bufio.NewReader(client))
	if err != nil {
		return
	}

	login := "Basic " + base64.StdEncoding.EncodeToString([]byte("shop:secret"))
	address, isKnown := routes[request.Host]
	if !isKnown || request.Header.Get("Proxy-Authorization") != login {
		_, _ = io.WriteString(client, "HTTP/1.1 502 Bad Gateway\r\nContent-Length: 0\r\n\r\n")
		return
	}
	server, err := net.Dial("tcp", address)
	if err != nil {
		return
	}

	_, _ = io.WriteString(client, "HTTP/1.1 200 OK\r\n\r\n")
	go func() {
		defer server.Close()
		_, _ = io.Copy(server, client)
	}()
	_, _ = io.Copy(client, server)
}

// TestHTTPSProxy runs in a subprocess, because net/http reads the environment only once.
func TestHTTPSProxy(t *testing.T) {
	testlong.Skip(t)
	const isChild = "CONSENTD_TEST_PROXY"
	if os.Getenv(isChild) == "" {
		child := testexec.CommandContext(t.Context(), os.Args[0], "-test.run=^TestHTTPSProxy$")
		child.Env = append(os.Environ(), isChild+"=1", "NO_PROXY=", "no_proxy=")
		if output, err := child.CombinedOutput(); err != nil {
			t.Fatalf("test subprocess failed: %v\n%s", err, output)
		}
		return
	}

	const down, up = "n1.test:7433", "n2.test:7433"
	files := testca.New(t).Issue(t, "n2.test")
	pair, err := tls.LoadX509KeyPair(files.Cert, files.Key)
	if err != nil {
		t.Fatal(err)
	}
	secured, err := TLSFiles{CA: files.CA}.Config()
	if err != nil {
		t.Fatal(err)
	}
	_, replica := startTokenServer(t, "second", &tls.Config{
		Certificates: []tls.Certificate{pair}, MinVersion: tls.VersionTLS13,
	})
	startProxy(t, map[string]string{up: replica})

	remote := []Option{WithTLS(secured), WithToken("second")}
	behindSidecar := []Option{WithToken("first"), WithFallback(down+","+up, remote...)}
	socket := "unix://" + testnet.SocketPath(t)
	for name, tt := range map[string]struct {
		target  string
		options []Option
	}{
		"one name":            {up, remote},
		"failover":            {down + "," + up, remote},
		"a fallback with TLS": {socket, behindSidecar},
	} {
		t.Run(name, func(t *testing.T) {
			c := dial(t, tt.target, append(tt.options, WithUnaryCalls())...)
			question := Question{Subject: anna, Permission: newsletter}
			if _, err := c.Check(t.Context(), question); err != nil {
				t.Error(err)
			}
		})
	}

	t.Run("direct connections to the sidecar", func(t *testing.T) {
		newFixture(t, 0).serve(t, socket)
		c := dial(t, socket, behindSidecar...)
		awaitNil(t, func() error {
			c.Allowed(t.Context(), anna, newsletter)
			if !hasDirectConnection(c) {
				return errors.New("no direct connection")
			}
			return nil
		})
	})
}

func hasDirectConnection(c *Client) bool {
	s := c.streams.current.Load()
	if s == nil {
		return false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.direct.idle) > 0
}

// TestProxyWithoutAddress uses the empty endpoints that gRPC produces when the proxy's hostname
// doesn't resolve.
func TestProxyWithoutAddress(t *testing.T) {
	socket := resolver.Address{Addr: "unix:///s", ServerName: "localhost"}
	listed := []resolver.Address{socket, {Addr: "n1.test:7433", ServerName: "n1.test:7433"}}
	got, err := restoreListed(resolver.State{
		Endpoints:  []resolver.Endpoint{{Addresses: listed[:1]}, {}},
		Attributes: attributes.New(listedKey{}, &listed),
	})
	if err != nil || len(got) != 1 {
		t.Errorf("restoreListed(socket, replica) = %v, %v, want the socket", got, err)
	}

	_, err = restoreListed(resolver.State{Endpoints: make([]resolver.Endpoint, 1)})
	if !errors.Is(err, errProxyUnresolved) {
		t.Errorf("restoreListed(replica) = %v, want %v", err, errProxyUnresolved)
	}
}
