package cli

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/consentd/consentd/client"
	"github.com/consentd/consentd/internal/address"
	"github.com/consentd/consentd/internal/apierrors"
	"github.com/consentd/consentd/internal/certs"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// Connection is a client of the servers at --addr, with the services of which the SDK lacks RPCs.
type Connection struct {
	*client.Client
	Records  consentv1.RecordServiceClient
	Policies consentv1.PolicyServiceClient
	Cluster  consentv1.ClusterServiceClient
}

// readyTimeout is how long several servers may take to say whether any is ready.
const readyTimeout = 2 * time.Second

var errMixed = errors.New("the request wasn't sent: correct --addr, and repeat the command")

// Connect returns a client of the servers at --addr that are ready. If none is, or there is only
// one, it asks regardless: the answer says why, and a new replica has to be told to join a cluster.
// It returns an error if no server answers, because retries would hide a wrong address.
func (c *Context) Connect(ctx context.Context) (*Connection, error) {
	servers, err := c.Servers()
	if err != nil {
		return nil, err
	}

	ctx, cancel := context.WithTimeout(ctx, c.Timeout)
	defer cancel()

	// The first attempt reaches only servers that are ready.
	if len(servers) > 1 {
		ready, stop := context.WithTimeout(ctx, min(c.Timeout/2, readyTimeout))
		defer stop()
		if server, err := c.dialAndProbe(ready, servers); err == nil || errors.Is(err, errMixed) {
			return server, err
		}
	}
	return c.dialAndProbe(ctx, servers, grpc.WithDisableHealthCheck())
}

// dialAndProbe returns a connection if a server answers a health check, whatever the answer is.
func (c *Context) dialAndProbe(
	ctx context.Context, servers []address.Address, more ...grpc.DialOption,
) (*Connection, error) {
	server, err := c.Dial(ctx, "", append(more, grpc.WithNoProxy(),
		grpc.WithUserAgent("consentd-cli/"+c.Version.Version))...)
	if err != nil {
		return nil, err
	}

	err = checkHealth(ctx, server)
	if code := status.Code(err); code == codes.Unavailable || code == codes.DeadlineExceeded {
		server.Close()
		return nil, err
	}
	if len(servers) > 1 && c.mixed.Load() {
		server.Close()
		return nil, errMixed
	}

	return &Connection{
		Client: server, Records: consentv1.NewRecordServiceClient(server.Conn()),
		Policies: consentv1.NewPolicyServiceClient(server.Conn()),
		Cluster:  consentv1.NewClusterServiceClient(server.Conn()),
	}, nil
}

// checkHealth sends a health check. The SDK closes a connection that is silent for half a second,
// which a busy server may be. So the check is repeated on a new connection until the context ends.
func checkHealth(ctx context.Context, server *client.Client) error {
	health := healthpb.NewHealthClient(server.Conn())
	for {
		_, err := health.Check(ctx, &healthpb.HealthCheckRequest{})
		if !errors.Is(err, apierrors.ErrSilent) || ctx.Err() != nil {
			return err
		}
	}
}

// Dial returns a client that acts for the caller with a token, or for the caller of --token-file.
func (c *Context) Dial(
	ctx context.Context, token string, more ...grpc.DialOption,
) (*client.Client, error) {
	servers, err := c.Servers()
	if err != nil {
		return nil, err
	}
	credentials := c.Credentials
	if token != "" {
		credentials.Token = "signed in" // no file, but makes connections to other machines use TLS
	}
	secured, err := credentials.TLS(servers)
	if err != nil {
		return nil, err
	}
	return client.Dial(ctx, c.Addr, client.WithoutWaiting(), client.WithUnaryCalls(),
		client.WithTenant(c.NamedTenant()), client.WithTimeout(c.Timeout), client.WithTLS(secured),
		client.WithPlaintext(), client.WithTokenFile(c.Credentials.Token), client.WithToken(token),
		client.WithWriteTimeout(c.WriteTimeout), client.WithDialOptions(more...),
		client.WithLogger(slog.New(clusterWarnings{slog.DiscardHandler, c})))
}

// clusterWarnings prints a client's warnings about other clusters in --addr. Commands and pages
// report the other mistakes themselves.
type clusterWarnings struct {
	slog.Handler
	to *Context
}

func (clusterWarnings) Enabled(context.Context, slog.Level) bool { return true }

func (w clusterWarnings) Handle(_ context.Context, r slog.Record) error {
	for attr := range r.Attrs {
		if err, ok := attr.Value.Any().(error); ok && errors.Is(err, apierrors.ErrForeignServer) {
			w.to.Messagef("consentd: warning: %s: %v", r.Message, err)
			w.to.mixed.Store(true)
		}
	}
	return nil
}

// lookupTimeout limits the time that a command waits for the addresses of hosts.
const lookupTimeout = time.Second

// Servers returns the addresses in --addr. The first call warns of unknown hosts among several,
// because the others would hide a misspelt one.
func (c *Context) Servers() ([]address.Address, error) {
	servers, err := address.ParseList(c.Addr)
	if err != nil {
		return nil, UsageErrorf("--addr: %w", err)
	}
	if len(servers) > 1 && !c.hostsChecked {
		c.hostsChecked = true
		ctx, cancel := context.WithTimeout(context.Background(), lookupTimeout)
		defer cancel()
		for _, err := range UnknownHosts(ctx, servers) {
			c.Messagef("consentd: warning: a host in --addr is unknown, check its name: %v", err)
		}
	}
	return servers, nil
}

// UnknownHosts returns an error with the name of each host that has no IP address.
func UnknownHosts(ctx context.Context, servers []address.Address) []error {
	failures := make([]error, len(servers))
	var lookups sync.WaitGroup
	for i, server := range servers {
		if server.Host != "" { // or else it is a socket, or this machine
			lookups.Go(func() { _, failures[i] = net.DefaultResolver.LookupHost(ctx, server.Host) })
		}
	}
	lookups.Wait()
	return slices.DeleteFunc(failures, func(err error) bool { return err == nil })
}

// Call connects and runs f within --timeout.
func (c *Context) Call(ctx context.Context, f func(context.Context, *Connection) error) error {
	return c.CallWithin(ctx, c.Timeout, f)
}

// CallWithin is Call with another time limit than --timeout.
func (c *Context) CallWithin(
	ctx context.Context, timeout time.Duration, f func(context.Context, *Connection) error,
) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	server, err := c.Connect(ctx)
	if err != nil {
		return err
	}
	defer server.Close()
	return f(ctx, server)
}

// ClientCredentials identify a command, and the server that it asks.
type ClientCredentials struct {
	files client.TLSFiles
	Token string // a file
}

// usesTLS reports whether any of the servers is asked over TLS. Unix sockets need none.
func (f *ClientCredentials) usesTLS(servers []address.Address) bool {
	hasTLSFiles := f.files != client.TLSFiles{}
	return slices.ContainsFunc(servers, func(a address.Address) bool {
		tokenLeavesMachine := f.Token != "" && !a.IsLocal()
		return a.Socket == "" && (hasTLSFiles || tokenLeavesMachine)
	})
}

// TLS returns the configuration for some servers, or nil if none of them is asked over TLS.
func (f *ClientCredentials) TLS(servers []address.Address) (*tls.Config, error) {
	switch {
	case !f.usesTLS(servers):
		return nil, nil //nolint:nilnil // no TLS is no error
	case (f.files.Cert == "") != (f.files.Key == ""):
		return nil, UsageErrorf("--cert and --cert-key must be set together")
	}
	if f.files.Key != "" {
		if err := certs.CheckPrivate(f.files.Key); err != nil {
			return nil, UsageErrorf("--cert-key: %w", err)
		}
	}
	config, err := f.files.Config()
	return config, TLSFilesError("--ca or --cert", f.files, err)
}

// TLSFilesError returns the error for files that can't be used. Flags names those with the files. A
// CA's file that can't be read is no wrong usage: the command may succeed later.
func TLSFilesError(flags string, files client.TLSFiles, err error) error {
	if err == nil {
		return nil
	}
	if file, found := errors.AsType[*fs.PathError](err); found && file.Path == files.CA {
		return fmt.Errorf("%s: %w", flags, err)
	}
	return UsageErrorf("%s: %w", flags, err)
}

// RefuseClientFlags returns an error for a given client flag. remedies has these flags by name.
func RefuseClientFlags(cmd *cobra.Command, remedies map[string]string) (err error) {
	cmd.Flags().Visit(func(flag *pflag.Flag) {
		if remedy, found := remedies[flag.Name]; found && err == nil {
			err = UsageErrorf("%s has no --%s: %s", cmd.Name(), flag.Name, remedy)
		}
	})
	return err
}

// ExtraCall returns the context for calls that a command can do without. A server doesn't report it
// if the caller's roles don't cover them.
func ExtraCall(ctx context.Context) context.Context {
	return metadata.AppendToOutgoingContext(ctx, "consentd-extra", "1")
}

// IsDenied reports whether the caller's roles or tenants don't cover a call.
func IsDenied(err error) bool { return status.Code(err) == codes.PermissionDenied }

// tlsFailures are the parts of messages about failed handshakes, with the cause and the remedy.
var tlsFailures = []struct{ part, text string }{
	{
		"first record does not look like a TLS handshake",
		"the server doesn't use TLS: omit --ca, --cert and --server-name, or use another address",
	},
	{
		"certificate signed by unknown authority",
		"its certificate is from an unknown CA: set --ca to the file with that CA's certificate",
	},
	{
		"certificate has expired or is not yet valid",
		"its certificate has expired, or this machine's clock is wrong: renew it",
	},
	{"certificate is valid for", serverNameRemedy},
	{"certificate is not valid for any names", serverNameRemedy},
	{"doesn't contain any IP SANs", serverNameRemedy},
	{"remote error: tls:", certificateRemedy},
}

const (
	serverNameRemedy = "its certificate is for another name: use that name in --addr, or set " +
		"--server-name"
	certificateRemedy = "it requires a valid client certificate from a CA that it trusts: set " +
		"--cert and --cert-key, and renew the certificate if it has expired"
)

// closedConnections are the parts of messages about a connection that was closed. With TLS 1.3, a
// server refuses a certificate after the client's handshake, so that its reason may get lost.
var closedConnections = []string{"broken pipe", "connection reset", "error reading server preface"}

// unreachableText returns the message for a failed connection. Most often, no server was started.
func (c *Context) unreachableText(message string) string {
	has := func(part string) bool { return strings.Contains(message, part) }
	from := func(at int) string { return strings.TrimRight(message[max(at, 0):], `"`) }
	noHandshake := func(remedy string) string {
		cause := from(strings.Index(message, "tls: "))
		return fmt.Sprintf("no connection to %s: %s (%s)", c.Addr, remedy, cause)
	}
	servers, _ := c.Servers()
	for _, failure := range tlsFailures {
		if has(failure.part) {
			return noHandshake(failure.text)
		}
	}
	switch {
	case c.Credentials.usesTLS(servers) && slices.ContainsFunc(closedConnections, has):
		return noHandshake(certificateRemedy)
	case has("server preface") || has("broken pipe"):
		return fmt.Sprintf("the server at %s isn't the API of consentd: set --addr or "+
			"CONSENTD_ADDR to a --listen address, not one of --raft-listen or --ops-listen. If "+
			"the server uses TLS, set its CA with --ca. If its log says \"refusing "+
			"connections\", follow the hint there", c.Addr)
	}

	// Several addresses are a cluster, and one of its replicas may be running without a quorum.
	remedy := "Start one with 'consentd serve --data-dir DIR', or name another with --addr or " +
		"CONSENTD_ADDR"
	if len(servers) > 1 {
		remedy = "The replicas are unreachable or have lost their quorum: check --addr, and see " +
			"docs/repair.md"
	}
	cause := from(strings.LastIndex(message, "dial "))
	return fmt.Sprintf("no consentd answers at %s (%s).\n%s", c.Addr, cause, remedy)
}

// AskCluster makes one call to the cluster service.
func AskCluster[Request, Reply any](
	ctx context.Context, c *Context,
	ask func(
		consentv1.ClusterServiceClient, context.Context, *Request, ...grpc.CallOption,
	) (*Reply, error), request *Request,
) (reply *Reply, err error) {
	err = c.Call(ctx, func(ctx context.Context, server *Connection) (err error) {
		reply, err = ask(server.Cluster, ctx, request)
		return err
	})
	return reply, err
}
