package transport

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"io"
	"log"
	"net"
	"net/http"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/consentd/consentd/internal/test/logtest"
	"github.com/consentd/consentd/internal/test/testca"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/health"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
)

// tlsRig is a gRPC server with a TLS. It records what connections tell about their other ends.
type tlsRig struct {
	*TLS
	t            *testing.T
	ca, clientCA *testca.CA
	files        *testca.Files // of the server; CA is that of the callers
	log          *logtest.Recorder
	clock        atomic.Int64 // the offset of the server's clock
	seen         chan *ConnInfo
	near, far    string // the address for callers on this machine, and for others
}

// serverCredentials are the credentials of a gRPC server, which uses only the handshake.
type serverCredentials struct {
	credentials.TransportCredentials
	tls *TLS
}

func (c serverCredentials) ServerHandshake(raw net.Conn) (net.Conn, credentials.AuthInfo, error) {
	return c.tls.Handshake(raw)
}

// farListener accepts connections that seem to come from another machine.
type farListener struct{ net.Listener }

type farConn struct{ net.Conn }

func (l farListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	return farConn{conn}, err
}

func (farConn) RemoteAddr() net.Addr { return &net.TCPAddr{IP: net.IPv4(192, 0, 2, 1), Port: 1} }

func newTLSRig(t *testing.T) *tlsRig {
	t.Helper()
	long := func(c *x509.Certificate) { c.NotAfter = time.Now().Add(100 * time.Hour) }
	r := &tlsRig{
		t: t, ca: testca.New(t, long), clientCA: testca.New(t), log: &logtest.Recorder{},
		seen: make(chan *ConnInfo, 1),
	}
	r.files = r.ca.Issue(t, "api.example.org", long)
	r.clientCA.WriteCertificate(t, r.files.CA)
	r.TLS = must[*TLS](t)(NewTLS(TLSOptions{
		Cert: r.files.Cert, Key: r.files.Key, ClientCA: r.files.CA, Logger: r.log.Logger(),
		Now: func() time.Time { return time.Now().Add(time.Duration(r.clock.Load())) },
	}))
	t.Cleanup(r.Close)
	server := grpc.NewServer(grpc.Creds(serverCredentials{tls: r.TLS}), grpc.UnaryInterceptor(func(
		ctx context.Context, request any, _ *grpc.UnaryServerInfo, handler grpc.UnaryHandler,
	) (any, error) {
		info, _ := ConnInfoOf(ctx)
		r.seen <- info
		return handler(ctx, request)
	}))
	healthpb.RegisterHealthServer(server, health.NewServer())
	near := must[net.Listener](t)(Listen(t.Context(), "127.0.0.1:0", ListenOptions{}))
	far := must[net.Listener](t)(Listen(t.Context(), "127.0.0.1:0", ListenOptions{}))
	r.near, r.far = near.Addr().String(), far.Addr().String()
	go server.Serve(near)
	go server.Serve(farListener{far})
	t.Cleanup(server.Stop)
	return r
}

// clientTLS returns the configuration of a caller, with a certificate if files are given.
func (r *tlsRig) clientTLS(files *testca.Files) *tls.Config {
	r.t.Helper()
	trusted := x509.NewCertPool()
	trusted.AddCert(r.ca.Certificate)
	config := &tls.Config{RootCAs: trusted, ServerName: "api.example.org"}
	if files != nil {
		pair := must[tls.Certificate](r.t)(tls.LoadX509KeyPair(files.Cert, files.Key))
		// sent even if the server names other CAs
		config.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
			return &pair, nil
		}
	}
	return config
}

// connectHealth returns a client; without TLS if the configuration is nil.
func connectHealth(t *testing.T, address string, config *tls.Config) healthpb.HealthClient {
	t.Helper()
	by := insecure.NewCredentials()
	if config != nil {
		by = credentials.NewTLS(config)
	}
	conn := must[*grpc.ClientConn](t)(grpc.NewClient("passthrough:///"+address,
		grpc.WithTransportCredentials(by)))
	t.Cleanup(func() { conn.Close() })
	return healthpb.NewHealthClient(conn)
}

// TestTLSConnections connects in every way, from this machine and from another.
func TestTLSConnections(t *testing.T) {
	plain := func(*tlsRig) *tls.Config { return nil }
	nameless := func(r *tlsRig) *tls.Config { return r.clientTLS(nil) }
	named := func(r *tlsRig) *tls.Config {
		return r.clientTLS(r.clientCA.Issue(r.t, "crm"))
	}
	tests := []struct {
		name    string
		far     bool
		config  func(*tlsRig) *tls.Config
		refused string // the reason in the log; empty if the call succeeds
		caller  string // the name in the certificate
	}{
		{name: "plaintext of this machine", config: plain},
		{name: "plaintext of another", far: true, config: plain, refused: "doesn't use TLS"},
		{name: "TLS of this machine", config: nameless},
		{name: "TLS of another", far: true, config: nameless},
		{name: "a certificate on this machine", config: named, caller: "crm"},
		{name: "a certificate of another", far: true, config: named, caller: "crm"},
		{name: "a foreign certificate", far: true,
			config: func(r *tlsRig) *tls.Config {
				return r.clientTLS(r.ca.Issue(r.t, "crm"))
			}, refused: "unknown authority"},
		{name: "an expired certificate", far: true,
			config: func(r *tlsRig) *tls.Config {
				return r.clientTLS(r.clientCA.Issue(r.t, "crm", func(c *x509.Certificate) {
					c.NotAfter = time.Now().Add(-time.Minute)
				}))
			}, refused: "expired"},
		{name: "TLS 1.2, as nginx 1.22", far: true, config: func(r *tlsRig) *tls.Config {
			config := named(r)
			config.MaxVersion = tls.VersionTLS12
			return config
		}, caller: "crm"},
		{name: "TLS 1.2 with a weak cipher", far: true, config: func(r *tlsRig) *tls.Config {
			config := r.clientTLS(nil)
			config.MaxVersion = tls.VersionTLS12
			config.CipherSuites = []uint16{tls.TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA}
			return config
		}, refused: "no cipher suite"},
		{name: "TLS 1.1", far: true, config: func(r *tlsRig) *tls.Config {
			config := r.clientTLS(nil)
			config.MinVersion, config.MaxVersion = tls.VersionTLS11, tls.VersionTLS11
			return config
		}, refused: "unsupported versions"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			r := newTLSRig(t)
			address, config := r.near, tt.config(r)
			if tt.far {
				address = r.far
			}
			_, err := connectHealth(t, address, config).Check(t.Context(),
				&healthpb.HealthCheckRequest{})
			if tt.refused != "" {
				if err == nil {
					t.Error("the connection isn't refused")
				}
				r.log.WaitWarning(t, tt.refused)
				return
			}
			if err != nil {
				t.Fatal(err)
			}
			info := <-r.seen
			caller := strings.Join(info.CertificateNames(), " ")
			if info.IsEncrypted() != (config != nil) || info.IsReplica() || caller != tt.caller {
				t.Errorf("the connection tells %+v of the caller %q, want %q", info, caller,
					tt.caller)
			}
		})
	}
}

// TestCertificateEndsConnection: a connection ends once its certificate couldn't begin another one.
// Connections without a certificate continue.
func TestCertificateEndsConnection(t *testing.T) {
	tests := []struct {
		name   string
		change func(*tlsRig) error
	}{
		{"expired", func(r *tlsRig) error {
			r.clock.Store(int64(30 * time.Minute))
			return nil
		}},
		{"of a removed CA", func(r *tlsRig) error {
			testca.New(r.t).WriteCertificate(r.t, r.files.CA)
			later := time.Now().Add(time.Minute) // the clock of the file system may be coarse
			return os.Chtimes(r.files.CA, later, later)
		}},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			r := newTLSRig(t)
			dial := func(files *testca.Files) *tls.Conn {
				config := r.clientTLS(files)
				config.NextProtos = []string{"h2"}
				conn := must[*tls.Conn](t)(tls.Dial("tcp", r.far, config))
				t.Cleanup(func() { conn.Close() })
				// the server's first frame proves that it has accepted the certificate
				if _, err := conn.Write([]byte("PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\x00\x00\x00" +
					"\x04\x00\x00\x00\x00\x00")); err != nil {
					t.Fatal(err)
				}
				if _, err := io.ReadFull(conn, make([]byte, 9)); err != nil {
					t.Fatal(err)
				}
				return conn
			}
			short := r.clientCA.Issue(t, "crm", func(c *x509.Certificate) {
				c.NotAfter = time.Now().Add(20 * time.Minute)
			})
			named, nameless := dial(short), dial(nil)
			r.refresh()
			if got := r.log.Warnings(); len(got) != 0 {
				t.Errorf("a valid certificate ends its connection: %s", got)
			}
			if err := tt.change(r); err != nil {
				t.Fatal(err)
			}
			r.refresh()
			if err := named.SetReadDeadline(time.Now().Add(10 * time.Second)); err != nil {
				t.Fatal(err)
			}
			if _, err := io.Copy(io.Discard, named); os.IsTimeout(err) {
				t.Error("the connection outlives its certificate")
			}
			r.log.WaitWarning(t, "caller's certificate is no longer valid")
			r.mu.Lock()
			if len(r.conns) != 0 {
				t.Errorf("%d ended connections are remembered", len(r.conns))
			}
			r.mu.Unlock()
			if _, err := nameless.Write([]byte{0}); err != nil {
				t.Errorf("a connection without a certificate ended: %v", err)
			}
		})
	}
}

// TestTLSRenewal: new connections get the newest certificate.
func TestTLSRenewal(t *testing.T) {
	r := newTLSRig(t)
	before := r.CertificateExpires()
	r.ca.IssueInto(t, r.files, "api.example.org", func(c *x509.Certificate) {
		c.NotAfter = time.Now().Add(30 * time.Minute)
	})
	r.refresh()
	if r.Err() != nil || !r.CertificateExpires().Before(before) {
		t.Errorf("expires at %s, before at %s: %v", r.CertificateExpires(), before, r.Err())
	}
	conn := must[*tls.Conn](t)(tls.Dial("tcp", r.far, r.clientTLS(nil)))
	defer conn.Close()
	served := conn.ConnectionState().PeerCertificates[0].NotAfter
	if !served.Equal(r.CertificateExpires()) {
		t.Errorf("a new connection gets a certificate until %s", served)
	}
}

// TestNewTLSRefuses names file, cause and remedy.
func TestNewTLSRefuses(t *testing.T) {
	files := testca.New(t).Issue(t, "api", func(c *x509.Certificate) {
		c.NotAfter = time.Now().Add(-time.Minute)
	})
	_, err := NewTLS(TLSOptions{Cert: files.Cert, Key: files.Key})
	if err == nil || !strings.Contains(err.Error(), files.Cert+" expired at") ||
		!strings.Contains(err.Error(), "renew it") {
		t.Errorf("an expired certificate: %v", err)
	}
}

// TestTLSListener serves HTTP over TLS, with the same certificates.
func TestTLSListener(t *testing.T) {
	r := newTLSRig(t)
	caller := make(chan []*x509.Certificate, 1)
	web := &http.Server{
		ErrorLog: log.New(io.Discard, "", 0),
		Handler: http.HandlerFunc(func(_ http.ResponseWriter, q *http.Request) {
			if q.TLS == nil {
				caller <- nil
				return
			}
			caller <- q.TLS.PeerCertificates
		}),
	}
	listener := must[net.Listener](t)(Listen(t.Context(), "127.0.0.1:0", ListenOptions{}))
	go web.Serve(r.Listener(listener))
	defer web.Close()
	silent := must[net.Conn](t)(net.Dial("tcp", listener.Addr().String()))
	defer silent.Close() // others don't wait for it
	transport := &http.Transport{
		TLSClientConfig:   r.clientTLS(r.clientCA.Issue(t, "crm")),
		ForceAttemptHTTP2: true,
	}
	defer transport.CloseIdleConnections()
	client := &http.Client{Transport: transport}
	reply, err := client.Get("https://" + listener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	reply.Body.Close()
	if got := <-caller; len(got) != 1 || got[0].DNSNames[0] != "crm" || reply.ProtoMajor != 2 {
		t.Errorf("HTTP/%d, certificates %v", reply.ProtoMajor, got)
	}
	reply, err = http.Get("http://" + listener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	reply.Body.Close()
	if got := <-caller; reply.StatusCode != http.StatusOK || got != nil {
		t.Errorf("plaintext of this machine gets status %d, certificates %v", reply.StatusCode, got)
	}
	http.DefaultClient.CloseIdleConnections()
}
