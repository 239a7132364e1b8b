// Package peernet implements the peer port: one TCP listener for Raft and gRPC, with mutual TLS.
package peernet

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"github.com/consentd/consentd/internal/lib/certs"
	"github.com/consentd/consentd/internal/lib/ctxsleep"
	"github.com/consentd/consentd/internal/lib/logs"
)

// ErrPlaintext is returned for connections to other machines without TLS, unless plaintext is
// allowed explicitly.
var ErrPlaintext = errors.New("without TLS, replicas connect only to loopback addresses: set " +
	"--peer-tls-cert, --peer-tls-key and --peer-tls-ca, or allow plaintext explicitly, which " +
	"lets anyone with network access read and replace all data")

// Options configure a Mux.
type Options struct {
	// Listen is the host:port to listen on. Port 0 selects a free port.
	Listen string
	// Advertise is the host:port at which other replicas reach this replica, as recorded in the
	// cluster's configuration. It defaults to the listener's address, so it is required if Listen
	// has no host.
	Advertise string
	// TLS enables mutual TLS on every connection. Without it, anyone who can connect can read and
	// replace all data.
	TLS *TLSFiles
	// AllowPlaintext permits non-loopback connections without TLS.
	AllowPlaintext bool
	// Logger receives log messages. If nil, they are discarded.
	Logger *slog.Logger

	// Test hooks for the handshake timeout and the clock used to validate certificates.
	handshakeTimeout time.Duration
	now              func() time.Time
}

// TLSFiles holds the paths of the PEM files for peer TLS: this replica's certificate and private
// key, and the peer CA certificates. The replica's certificate contains its node id.
type TLSFiles = certs.Files

// Limits on the duration of a handshake (TLS and preface), and on concurrent handshakes.
const (
	defaultHandshakeTimeout = 5 * time.Second
	maxHandshakes           = 128
)

// grpcAckTimeout is how long data on a gRPC connection may stay unacknowledged by the remote
// machine. Raft's connections have no such limit: its requests have deadlines, and its snapshots
// may wait for a disk.
const grpcAckTimeout = 3 * time.Second

// keepAlive configures TCP keep-alive, which detects lost machines on idle connections.
var keepAlive = net.KeepAliveConfig{
	Enable:   true,
	Idle:     10 * time.Second,
	Interval: 5 * time.Second,
	Count:    3,
}

// Mux multiplexes Raft and peer gRPC connections on one port. Every connection starts with a
// preface that contains the cluster id, both node ids and the protocol. Connections addressed to
// another replica are rejected.
type Mux struct {
	options  Options
	log      *slog.Logger
	warnings *logs.Remote
	certs    *certs.Store // nil without TLS
	listener net.Listener
	address  string
	identity atomic.Pointer[identity]
	raft     *muxListener
	peers    *muxListener

	ctx     context.Context // canceled by Close
	cancel  context.CancelFunc
	workers sync.WaitGroup

	mu         sync.Mutex
	conns      map[net.Conn]*connInfo // all connections
	handshakes []net.Conn             // connections with an incomplete handshake, oldest first
	redirects  map[endpoint]string    // address overrides set by Redirect
}

// endpoint is a node and its address in the cluster's configuration.
type endpoint struct{ id, address string }

// connInfo is the state of an open connection.
type connInfo struct {
	kind  byte       // kindRaft or kindGRPC; 0 before the preface
	certs *peerCerts // nil until the TLS handshake completes, or if TLS is disabled
}

// identity names this replica and its cluster in handshakes.
type identity struct {
	clusterID, nodeID string
	onlyDials         bool // the mux may dial out, but doesn't accept connections yet
}

// Open listens for peer connections, which are rejected until SetIdentity is called. Without TLS,
// it returns ErrPlaintext for a non-loopback address unless AllowPlaintext is set.
func Open(ctx context.Context, o Options) (*Mux, error) {
	log := cmp.Or(o.Logger, slog.New(slog.DiscardHandler)).With("component", "peernet")
	o.handshakeTimeout = cmp.Or(o.handshakeTimeout, defaultHandshakeTimeout)
	if o.now == nil {
		o.now = time.Now
	}
	m := &Mux{
		options:   o,
		log:       log,
		warnings:  logs.NewRemote(log),
		conns:     map[net.Conn]*connInfo{},
		redirects: map[endpoint]string{},
	}

	var err error
	if o.TLS != nil {
		if m.certs, err = openCerts(*o.TLS, log, o.now); err != nil {
			return nil, err
		}
	}

	config := net.ListenConfig{KeepAliveConfig: keepAlive}
	if m.listener, err = config.Listen(ctx, "tcp", o.Listen); err != nil {
		return nil, fmt.Errorf("listening for replicas on %q: %w", o.Listen, err)
	}
	if m.address, err = m.advertisedAddress(); err != nil {
		return nil, errors.Join(err, m.listener.Close())
	}

	m.ctx, m.cancel = context.WithCancel(context.Background())
	m.raft, m.peers = newMuxListener(m), newMuxListener(m)
	m.workers.Go(m.accept)
	if m.certs != nil {
		m.workers.Go(m.watchCerts)
	}
	return m, nil
}

// openCerts loads the files for TLS between replicas. All three are required.
func openCerts(files TLSFiles, log *slog.Logger, now func() time.Time) (*certs.Store, error) {
	required := map[string]string{"certificate": files.Cert, "key": files.Key, "CA": files.CA}
	for option, file := range required {
		if file == "" {
			return nil, fmt.Errorf("missing peer TLS %s: set --peer-tls-cert, --peer-tls-key and "+
				"--peer-tls-ca", option)
		}
	}

	opened, err := certs.Open(certs.Options{Files: files, Logger: log, Now: now, Mutual: true})
	if err != nil {
		return nil, fmt.Errorf("TLS between replicas: %w", err)
	}
	return opened, nil
}

// watchCerts verifies the certificates of all connections at intervals, until the mux is closed.
func (m *Mux) watchCerts() {
	m.reverify()
	for ctxsleep.For(m.ctx, certs.RefreshInterval) == nil {
		m.reverify()
	}
}

// advertisedAddress returns the address for the cluster's configuration, or an error if other
// replicas couldn't connect to it.
func (m *Mux) advertisedAddress() (string, error) {
	bound := m.listener.Addr().String()
	if !m.mayConnect(m.listener.Addr()) {
		return "", fmt.Errorf("listening for replicas on %s: %w", bound, ErrPlaintext)
	}

	address := cmp.Or(m.options.Advertise, bound)
	host, port, err := net.SplitHostPort(address)
	if err != nil || host == "" || port == "" || port == "0" {
		return "", fmt.Errorf("invalid address %q for other replicas: use host:port", address)
	}
	if ip, err := netip.ParseAddr(host); err == nil && ip.IsUnspecified() {
		return "", fmt.Errorf("other replicas can't reach the address %q: set --advertise to an "+
			"address of this machine", address)
	}
	return address, nil
}

// mayConnect reports whether the TLS settings permit connections with an address.
func (m *Mux) mayConnect(address net.Addr) bool {
	tcp, isTCP := address.(*net.TCPAddr)
	isLoopback := isTCP && tcp.IP.IsLoopback()
	return m.certs != nil || m.options.AllowPlaintext || isLoopback
}

// Address returns the host:port at which other replicas reach this replica.
func (m *Mux) Address() string { return m.address }

// SetIdentity sets the cluster and node of this replica, after which the mux accepts connections.
// It returns an error if the certificate isn't valid for the node.
func (m *Mux) SetIdentity(clusterID, nodeID string) error {
	if err := m.CheckNodeID(nodeID); err != nil {
		return err
	}
	m.identity.Store(&identity{clusterID: clusterID, nodeID: nodeID})
	return nil
}

// PeerListener returns the listener for the peers' gRPC connections.
func (m *Mux) PeerListener() net.Listener { return m.peers }

// Close closes all connections, and waits for the mux's goroutines to exit.
func (m *Mux) Close() error {
	// Cancel while holding the lock, so that track can't add connections afterwards.
	m.mu.Lock()
	isOpen := m.ctx.Err() == nil
	m.cancel()
	m.mu.Unlock()
	if !isOpen {
		return nil
	}

	err := m.listener.Close()
	m.closeAll(func(*connInfo) bool { return true })
	m.workers.Wait()
	return err
}

// track registers a connection, so that Close can close it, or updates its kind. If the mux is
// closed already, track closes the connection and returns false.
func (m *Mux) track(conn net.Conn, kind byte) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.ctx.Err() != nil {
		_ = conn.Close()
		return false
	}

	if known := m.conns[conn]; known != nil {
		known.kind = kind
	} else {
		m.conns[conn] = &connInfo{kind: kind}
	}
	return true
}

// drop closes and unregisters a connection.
func (m *Mux) drop(conn net.Conn) error {
	m.mu.Lock()
	delete(m.conns, conn)
	m.mu.Unlock()
	return conn.Close()
}

// closeAll closes and unregisters all matching connections.
func (m *Mux) closeAll(matches func(*connInfo) bool) {
	m.mu.Lock()
	defer m.mu.Unlock()

	for conn, info := range m.conns {
		if matches(info) {
			_ = conn.Close()
			delete(m.conns, conn)
		}
	}
}

// configureConn prepares a connection for its protocol after the handshake.
func configureConn(raw net.Conn, kind byte) error {
	if tcp, ok := raw.(*net.TCPConn); ok && kind == kindGRPC {
		if err := setAckTimeout(tcp, grpcAckTimeout); err != nil {
			return err
		}
	}

	// The deadline was only for the handshake.
	return raw.SetDeadline(time.Time{})
}

// muxConn is a connection after its handshake.
type muxConn struct {
	net.Conn
	mux *Mux
	raw net.Conn // the TCP connection below TLS
}

// Close closes the TCP connection directly. Closing the TLS connection would first send an alert,
// which can block on a hung peer.
func (c *muxConn) Close() error { return c.mux.drop(c.raw) }

// muxListener is a net.Listener for one of the multiplexed protocols.
type muxListener struct {
	mux   *Mux
	conns chan net.Conn
	ctx   context.Context // canceled when the listener or the mux is closed
	close context.CancelFunc
}

func newMuxListener(m *Mux) *muxListener {
	ctx, cancel := context.WithCancel(m.ctx)
	return &muxListener{mux: m, conns: make(chan net.Conn), ctx: ctx, close: cancel}
}

func (l *muxListener) Accept() (net.Conn, error) {
	select {
	case conn := <-l.conns:
		return conn, nil
	case <-l.ctx.Done():
		return nil, net.ErrClosed
	}
}

// Close implements net.Listener. Accepted connections stay open.
func (l *muxListener) Close() error {
	l.close()
	return nil
}

// Addr implements net.Listener. It returns the advertised address.
func (l *muxListener) Addr() net.Addr { return advertised(l.mux.address) }

// advertised is a net.Addr whose host may be a DNS name.
type advertised string

func (advertised) Network() string { return "tcp" }

func (a advertised) String() string { return string(a) }
