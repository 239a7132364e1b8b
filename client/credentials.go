package client

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/consentd/consentd/internal/api/apierrors"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/metadata"
)

// TLSFiles names the PEM files for a TLS connection. The zero value trusts the system's CAs, and
// presents no client certificate.
type TLSFiles struct {
	CA         string // CA certificates to trust instead of the system's
	Cert, Key  string // client certificate and its private key
	ServerName string // the name in the server's certificate; empty for the target's name
}

// Config returns a TLS 1.3 configuration for WithTLS. All files are reloaded for each connection,
// so they can be rotated without a restart. If the configuration is used outside this package, the
// CA file is read only once.
func (f TLSFiles) Config() (*tls.Config, error) {
	config := &tls.Config{ServerName: f.ServerName, MinVersion: tls.VersionTLS13}
	if f.CA != "" {
		authorities, err := readAuthorities(f.CA)
		if err != nil {
			return nil, err
		}
		config.RootCAs = authorities
		config.ClientSessionCache = &caFile{path: f.CA, first: authorities}
	}

	if f.Cert == "" && f.Key == "" {
		return config, nil
	}

	read := func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
		pair, err := tls.LoadX509KeyPair(f.Cert, f.Key)
		if err != nil {
			return nil, fmt.Errorf("invalid certificate %q or key %q: %w", f.Cert, f.Key, err)
		}
		return &pair, nil
	}
	// Load the pair once now, to report a bad file before the first handshake.
	if _, err := read(nil); err != nil {
		return nil, err
	}
	config.GetClientCertificate = read
	return config, nil
}

func readAuthorities(path string) (*x509.CertPool, error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return nil, fmt.Errorf("failed to read the CA certificate: %w", err)
	}

	authorities := x509.NewCertPool()
	if !authorities.AppendCertsFromPEM(text) {
		return nil, fmt.Errorf("%s has no certificate in PEM format", path)
	}
	return authorities, nil
}

// caFile is a reloadable CA file. tls.Config can't reload RootCAs, and its verification hooks
// aren't given the server's address. As a workaround, caFile implements a no-op session cache, so
// that it can be passed to trackedCredentials inside the tls.Config.
type caFile struct {
	path  string
	first *x509.CertPool // the CAs that Config loaded
	last  atomic.Pointer[x509.CertPool]
}

// Get implements tls.ClientSessionCache.
func (*caFile) Get(string) (*tls.ClientSessionState, bool) { return nil, false }

// Put implements tls.ClientSessionCache.
func (*caFile) Put(string, *tls.ClientSessionState) {}

// trackedCredentials wraps a target's transport credentials, so that each connection counts its
// reads (see trackedConn).
type trackedCredentials struct {
	credentials.TransportCredentials
	client     *shared // the client that uses these credentials
	serverName string  // name to verify in certificates; defaults to the endpoint's

	// The TLS config and its CA file, which is reloaded for each connection. Both are nil if the
	// application set RootCAs itself.
	config *tls.Config
	ca     *caFile

	// hasSockets is set if the address list includes Unix sockets, which skip TLS. Otherwise TLS
	// applies even over a Unix socket, which a custom dialer may use to reach a TLS server.
	hasSockets bool
}

// ClientHandshake returns a *trackedConn.
func (c trackedCredentials) ClientHandshake(
	ctx context.Context, authority string, raw net.Conn,
) (net.Conn, credentials.AuthInfo, error) {
	// A connection to a fallback target uses that target's credentials.
	attributes := credentials.ClientHandshakeInfoFromContext(ctx).Attributes
	fallback := fallbackOf(attributes)
	if fallback != nil {
		c = fallback.transport
	}

	// For an address list, gRPC passes the endpoint's name. Override it with the configured server
	// name.
	authority = cmp.Or(c.serverName, authority)
	conn, info, err := c.transportFor(raw).ClientHandshake(ctx, authority, raw)
	if err != nil {
		return nil, nil, err
	}

	if fallback != nil {
		info = fallbackAuth{info, fallback}
	}

	tracked := &trackedConn{Conn: conn}
	if r, found := attributes.Value(replicaKey{}).(*replica); found {
		r.conn.Store(tracked)
	}
	return tracked, info, nil
}

// transportFor returns the credentials for the handshake on a new connection.
func (c trackedCredentials) transportFor(raw net.Conn) credentials.TransportCredentials {
	if c.hasSockets && raw.RemoteAddr().Network() == "unix" {
		return insecure.NewCredentials()
	}
	if c.ca == nil {
		return c.TransportCredentials
	}

	// Keep the last valid CAs while the file is unreadable.
	if authorities, err := readAuthorities(c.ca.path); err == nil {
		c.ca.last.Store(authorities)
	}
	config := c.config.Clone()
	config.RootCAs = cmp.Or(c.ca.last.Load(), c.ca.first)
	return credentials.NewTLS(config)
}

// Clone returns a copy.
func (c trackedCredentials) Clone() credentials.TransportCredentials {
	c.TransportCredentials = c.TransportCredentials.Clone()
	return c
}

// ErrTokenPlaintext is returned if a token would be sent to a remote target without TLS, where it
// could be intercepted.
var ErrTokenPlaintext = errors.New("the target is on another machine, and tokens are sent only " +
	"over TLS: use TLS, or omit the token")

const (
	tokenHeader = "authorization"
	// forwardedHeader marks calls that a sidecar proxies. They carry the original caller's token,
	// so the sidecar's token must not be added.
	forwardedHeader = "consentd-forwarded"

	maxTokenBytes = 1 << 10 // guards against reading the wrong file; tokens are 46 bytes
	// tokenInterval is how often the token file is checked for changes.
	tokenInterval = 100 * time.Millisecond
	// fileTick covers the timestamp granularity of file systems. A file that was modified less than
	// fileTick ago may change again without a new mtime.
	fileTick = 2 * time.Second
)

// TokenCredentials returns credentials that attach the token stored at path to every call except
// health checks. The file is reloaded when it changes. If it is unreadable or invalid, the last
// valid token is used. If there is none, calls fail with ErrUnauthenticated.
//
// Connect and Dial use these credentials for ConnOptions.TokenFile, and refuse to send a token to
// another machine in plaintext. Callers that dial their own connection must enforce that
// themselves.
func TokenCredentials(path string) credentials.PerRPCCredentials {
	return &tokenCredentials{path: path}
}

type tokenCredentials struct {
	path string // empty for a static token

	mu        sync.Mutex
	checkedAt time.Time         // when the file was last checked for changes
	read      os.FileInfo       // file metadata at the last read; nil forces a reread
	header    map[string]string // the header with the token; nil before the first token
}

// RequireTransportSecurity returns false to allow tokens on local plaintext connections.
func (*tokenCredentials) RequireTransportSecurity() bool { return false }

// GetRequestMetadata returns the header with the token.
func (c *tokenCredentials) GetRequestMetadata(
	ctx context.Context, _ ...string,
) (map[string]string, error) {
	call, _ := credentials.RequestInfoFromContext(ctx)
	sent, _ := metadata.FromOutgoingContext(ctx)
	isHealthCheck := call.Method == healthpb.Health_Check_FullMethodName ||
		call.Method == healthpb.Health_Watch_FullMethodName
	if isHealthCheck || len(sent.Get(forwardedHeader)) > 0 {
		return nil, nil
	}

	header, err := c.currentHeader()
	if token, isWanted := ctx.Value(sentTokenKey{}).(*sentToken); isWanted {
		*token = sentToken{source: c, value: header[tokenHeader]}
	}
	return header, err
}

// currentHeader returns the header with the token, after reloading the file if that is due.
func (c *tokenCredentials) currentHeader() (map[string]string, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.path != "" && (c.header == nil || time.Since(c.checkedAt) >= tokenInterval) {
		c.checkedAt = time.Now()
		// Keep the last token if the read fails, because the file may be in the middle of a
		// rotation.
		err := c.readChanged()
		if c.header == nil {
			return nil, newError(ErrUnauthenticated, apierrors.WithText(
				errors.Join(ErrUnauthenticated, err), "can't load the token file: "+err.Error()))
		}
	}
	return c.header, nil
}

// readChanged reloads the token if its file has changed. Errors never include the file's contents.
func (c *tokenCredentials) readChanged() error {
	file, err := os.Stat(c.path)
	if err != nil {
		return fmt.Errorf("%w: create a token with 'consentd caller add' or 'consentd "+
			"caller rotate'", err)
	}
	if c.read != nil && isUnchanged(c.read, file) {
		return nil
	}

	c.read = nil
	if file.Size() > maxTokenBytes {
		return fmt.Errorf("%s is too large for a token (%d bytes)", c.path, file.Size())
	}
	text, err := os.ReadFile(c.path)
	if err != nil {
		return err
	}

	// Strip the byte order mark that some editors add.
	token := strings.TrimSpace(strings.TrimPrefix(string(text), "\ufeff"))
	if token == "" {
		return fmt.Errorf("%s is empty", c.path)
	}
	if strings.ContainsFunc(token, func(c rune) bool { return c <= ' ' || c > '~' }) {
		return fmt.Errorf("%s must contain only the token, in one line of UTF-8", c.path)
	}

	// Cache the file's metadata only once its mtime is old enough to reveal further changes (see
	// fileTick). Until then, reread the file every time.
	if time.Since(file.ModTime()) > fileTick {
		c.read = file
	}
	c.header = tokenHeaders(token)
	return nil
}

func isUnchanged(before, now os.FileInfo) bool {
	return os.SameFile(before, now) && before.ModTime().Equal(now.ModTime()) &&
		before.Size() == now.Size()
}

func tokenHeaders(token string) map[string]string {
	return map[string]string{tokenHeader: "Bearer " + token}
}

// sentToken is the token that opened a stream. The server authorizes all of the stream's requests
// with it. The zero value stands for a stream without a token.
type sentToken struct {
	source *tokenCredentials
	value  string
}

// sentTokenKey is the context key of a *sentToken, which the credentials of a call fill in.
type sentTokenKey struct{}

// isReplaced reports whether a new call would send another token.
func (t sentToken) isReplaced() bool {
	if t.source == nil {
		return false
	}
	header, _ := t.source.currentHeader() // fails only before the first token
	return header[tokenHeader] != t.value
}
