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

// tlsRig is a gRPC server with TLS that records the ConnInfo of each call.
type tlsRig struct {
	*TLS
	t            *testing.T
	ca, clientCA *testca.CA
	files        *testca.Files // the server's files; CA is the client CA
	log          *logtest.Recorder
	clock        atomic.Int64 // the offset of the server's clock
	seen         chan *ConnInfo
	near, far    string // addresses for local and remote clients
}

// farListener makes accepted connections appear to come from a remote host.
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
	server := grpc.NewServer(grpc.Creds(r.TLS), grpc.UnaryInterceptor(func(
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

// clientTLS returns a client TLS config, with a client certificate if files is not nil.
func (r *tlsRig) clientTLS(files *testca.Files) *tls.Config {
	r.t.Helper()
	trusted := x509.NewCertPool()
	trusted.AddCert(r.ca.Certificate)
	config := &tls.Config{RootCAs: trusted, ServerName: "api.example.org"}
	if files != nil {
		pair := must[tls.Certificate](r.t)(tls.LoadX509KeyPair(files.Cert, files.Key))
		// Send the certificate even if the server requests a different CA.
		config.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
			return &pair, nil
		}
	}
	return config
}

// connectHealth returns a health check client. It uses plaintext if config is nil.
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

// TestTLSConnections tests plaintext, TLS and mutual TLS connections from local and remote clients.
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
		refused string // logged reason; empty if the call succeeds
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
					t.Error("Check() succeeded, want the connection to be rejected")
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
				t.Errorf("got caller %q, IsEncrypted() = %t, IsReplica() = %t, want %q, %t, false",
					caller, info.IsEncrypted(), info.IsReplica(), tt.caller, config != nil)
			}
		})
	}
}

// TestCertificateEndsConnection checks that a connection is closed once its client certificate is
// no longer valid. Connections without a certificate stay open.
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
			later := time.Now().Add(time.Minute) // mtime resolution may be coarse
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
				// The server's first frame shows that it has accepted the certificate.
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
				t.Errorf("refresh() with a valid certificate logged %s, want no warnings", got)
			}
			if err := tt.change(r); err != nil {
				t.Fatal(err)
			}
			r.refresh()
			if err := named.SetReadDeadline(time.Now().Add(10 * time.Second)); err != nil {
				t.Fatal(err)
			}
			if _, err := io.Copy(io.Discard, named); os.IsTimeout(err) {
				t.Error("connection is still open after its certificate became invalid, want " +
					"it closed")
			}
			r.log.WaitWarning(t, "caller's certificate is no longer valid")
			r.mu.Lock()
			if len(r.conns) != 0 {
				t.Errorf("got %d tracked connections after the close, want 0", len(r.conns))
			}
			r.mu.Unlock()
			if _, err := nameless.Write([]byte{0}); err != nil {
				t.Errorf("Write() on the connection without a certificate = %v, want nil", err)
			}
		})
	}
}

// TestTLSRenewal checks that new connections use the renewed certificate.
func TestTLSRenewal(t *testing.T) {
	r := newTLSRig(t)
	before := r.CertificateExpires()
	r.ca.IssueInto(t, r.files, "api.example.org", func(c *x509.Certificate) {
		c.NotAfter = time.Now().Add(30 * time.Minute)
	})
	r.refresh()
	if r.Err() != nil || !r.CertificateExpires().Before(before) {
		t.Errorf("after renewal: CertificateExpires() = %s, Err() = %v, want before %s and nil",
			r.CertificateExpires(), r.Err(), before)
	}
	conn := must[*tls.Conn](t)(tls.Dial("tcp", r.far, r.clientTLS(nil)))
	defer conn.Close()
	served := conn.ConnectionState().PeerCertificates[0].NotAfter
	if !served.Equal(r.CertificateExpires()) {
		t.Errorf("served certificate NotAfter = %s, want %s", served, r.CertificateExpires())
	}
}

// TestNewTLSRefuses checks that the error for an expired certificate includes the file, the cause
// and the fix.
func TestNewTLSRefuses(t *testing.T) {
	files := testca.New(t).Issue(t, "api", func(c *x509.Certificate) {
		c.NotAfter = time.Now().Add(-time.Minute)
	})
	_, err := NewTLS(TLSOptions{Cert: files.Cert, Key: files.Key})
	if err == nil || !strings.Contains(err.Error(), files.Cert+" expired at") ||
		!strings.Contains(err.Error(), "renew it") {
		t.Errorf("NewTLS(expired certificate) = %v, want an error with the file, expiry time "+
			"and fix", err)
	}
}

// TestTLSListener serves HTTPS with the same certificates as the gRPC server.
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
	defer silent.Close() // an idle connection must not block others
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
		t.Errorf("got HTTP/%d with client certificates %v, want HTTP/2 with crm's certificate",
			reply.ProtoMajor, got)
	}
	reply, err = http.Get("http://" + listener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	reply.Body.Close()
	if got := <-caller; reply.StatusCode != http.StatusOK || got != nil {
		t.Errorf("local plaintext GET = %d with certificates %v, want 200 and no certificates",
			reply.StatusCode, got)
	}
	http.DefaultClient.CloseIdleConnections()
}
