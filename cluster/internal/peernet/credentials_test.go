package peernet

import (
	"context"
	"crypto/x509"
	"net"
	"os"
	"sync/atomic"
	"testing"
	"time"

	"github.com/consentd/consentd/internal/test/logtest"
)

// fakeClock is a clock with an adjustable offset.
type fakeClock struct{ offset atomic.Int64 }

func (c *fakeClock) now() time.Time {
	return time.Now().Add(time.Duration(c.offset.Load()))
}
func (c *fakeClock) advance(by time.Duration) { c.offset.Add(int64(by)) }
func validFor(d time.Duration) func(*x509.Certificate) {
	return func(c *x509.Certificate) { c.NotAfter = time.Now().Add(d) }
}

// muxPair holds two TLS muxes with one gRPC connection and one Raft connection between them.
type muxPair struct {
	clock        fakeClock
	a, b         *Mux
	filesA       *TLSFiles
	filesB       *TLSFiles
	bookA        *logtest.Recorder
	peers, rafts net.Conn
}

func newMuxPair(t *testing.T, ca *testCA, lifeA, lifeB time.Duration) *muxPair {
	t.Helper()
	p := &muxPair{
		filesA: ca.issue(t, "a", validFor(lifeA)), filesB: ca.issue(t, "b", validFor(lifeB)),
		bookA: &logtest.Recorder{},
	}
	p.a = openMuxAs(t, "a", Options{
		TLS: p.filesA, Logger: p.bookA.Logger(), now: p.clock.now,
	})
	p.b = openMuxAs(t, "b", Options{TLS: p.filesB, now: p.clock.now})
	echo(t, p.b.PeerListener())
	echo(t, streamLayer{p.b.raft})
	t.Cleanup(func() { p.b.Close() })
	p.peers, p.rafts = p.connect(t, p.a.DialPeer), p.connect(t, p.a.dialRaft)
	return p
}

// connect dials from a to b and verifies the connection with a round trip.
func (p *muxPair) connect(
	t *testing.T, dial func(context.Context, string, string) (net.Conn, error),
) net.Conn {
	t.Helper()
	conn, err := dial(t.Context(), "b", p.b.Address())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	if err := roundTrip(conn, "hello"); err != nil {
		t.Fatal(err)
	}
	return conn
}

// wantAlive triggers certificate reverification on one mux, and checks whether the connections are
// still open.
func (p *muxPair) wantAlive(t *testing.T, by *Mux, alive bool) {
	t.Helper()
	by.reverify()
	for kind, conn := range map[string]net.Conn{"gRPC": p.peers, "Raft": p.rafts} {
		if err := roundTrip(conn, "still there"); (err == nil) != alive {
			t.Errorf("roundTrip(%s) = %v, want error: %t", kind, err, !alive)
		}
	}
}

// TestExpiredCertificateClosesConnections checks that each side closes its connections when either
// side's certificate expires.
func TestExpiredCertificateClosesConnections(t *testing.T) {
	short, long := 20*time.Minute, 50*time.Minute
	tests := []struct {
		name         string
		lifeA, lifeB time.Duration
		by           func(*muxPair) *Mux
	}{
		{"client certificate, on the client", short, long, func(p *muxPair) *Mux { return p.a }},
		{"client certificate, on the server", short, long, func(p *muxPair) *Mux { return p.b }},
		{"server certificate, on the server", long, short, func(p *muxPair) *Mux { return p.b }},
		{"server certificate, on the client", long, short, func(p *muxPair) *Mux {
			return p.a
		}},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			p := newMuxPair(t, newCA(t), tt.lifeA, tt.lifeB)
			p.clock.advance(short - time.Minute)
			p.wantAlive(t, tt.by(p), true)
			p.clock.advance(2 * time.Minute)
			p.wantAlive(t, tt.by(p), false)
			if conn, err := p.a.DialPeer(t.Context(), "b", p.b.Address()); err == nil {
				conn.Close()
				t.Error("DialPeer() with an expired certificate succeeded, want an error")
			}
		})
	}
}

// TestCertificateRotation rotates the certificates and then the CA without a restart, following the
// two-step procedure in the manual.
func TestCertificateRotation(t *testing.T) {
	ca, next := newCA(t), newCA(t)
	p := newMuxPair(t, ca, 20*time.Minute, 20*time.Minute)
	both := func(do func(files *TLSFiles, id string)) {
		do(p.filesA, "a")
		do(p.filesB, "b")
		p.a.reverify()
		p.b.reverify()
	}
	both(func(files *TLSFiles, id string) { ca.issueInto(t, files, id, validFor(50*time.Minute)) })
	p.wantAlive(t, p.a, true) // still using the old certificate
	p.clock.advance(30 * time.Minute)
	p.wantAlive(t, p.a, false)
	p.peers, p.rafts = p.connect(t, p.a.DialPeer), p.connect(t, p.a.dialRaft)

	both(func(files *TLSFiles, _ string) { writeCAs(t, files, ca, next) })
	p.wantAlive(t, p.a, true)
	both(func(files *TLSFiles, id string) {
		next.issueInto(t, files, id)
		writeCAs(t, files, ca, next)
	})
	p.wantAlive(t, p.a, true)
	both(func(files *TLSFiles, _ string) {
		next.WriteCertificate(t, files.CA)
	})
	p.wantAlive(t, p.a, false) // these connections used the removed CA
	p.peers, p.rafts = p.connect(t, p.a.DialPeer), p.connect(t, p.a.dialRaft)
	p.wantAlive(t, p.b, true)
}

// writeCAs writes a CA file with several CAs.
func writeCAs(t *testing.T, files *TLSFiles, cas ...*testCA) {
	t.Helper()
	var pem []byte
	for _, ca := range cas {
		ca.WriteCertificate(t, files.CA)
		one, err := os.ReadFile(files.CA)
		if err != nil {
			t.Fatal(err)
		}
		pem = append(pem, one...)
	}
	if err := os.WriteFile(files.CA, pem, 0o600); err != nil {
		t.Fatal(err)
	}
}

// TestWarnsOfExpiry checks the log output as a certificate nears expiry, expires and is renewed.
func TestWarnsOfExpiry(t *testing.T) {
	ca := newCA(t, validFor(24*time.Hour))
	// The certificate's total lifetime is 100 minutes, so warnings start 25 minutes before expiry.
	p := newMuxPair(t, ca, 40*time.Minute, 50*time.Minute)
	count := func(level string) int { return len(p.bookA.Lines(level)) }
	wantLogged := func(when string, warnings, complaints int) {
		t.Helper()
		p.a.reverify()
		p.a.reverify()
		if w, e := count("expires soon"), count("level=ERROR"); w != warnings || e != complaints {
			t.Errorf("%s: logged %d warnings and %d errors, want %d and %d",
				when, w, e, warnings, complaints)
		}
	}
	p.clock.advance(10 * time.Minute) // just past cert-manager's renewal time
	wantLogged("before it is due", 0, 0)
	p.clock.advance(10 * time.Minute)
	wantLogged("due", 1, 0)
	p.clock.advance(21 * time.Minute)
	wantLogged("expired", 1, 1)
	ca.issueInto(t, p.filesA, "a", validFor(23*time.Hour))
	wantLogged("exchanged", 1, 1)
	if got := p.a.CertificateExpires(); time.Until(got) < 22*time.Hour {
		t.Errorf("CertificateExpires() after renewal = %s, want at least 22h from now", got)
	}
}

// TestExpiryOfChain checks that a certificate's effective expiry is capped by its CA's expiry.
func TestExpiryOfChain(t *testing.T) {
	m := openMuxAs(t, "a", Options{
		TLS: newCA(t).issue(t, "a", validFor(30*24*time.Hour)),
	})
	if left := time.Until(m.CertificateExpires()); left < 50*time.Minute || left > time.Hour {
		t.Errorf("time until CertificateExpires() = %s, want about 1h (the CA's expiry)", left)
	}
}
