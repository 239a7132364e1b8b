package servecmd

import (
	"context"
	"errors"
	"fmt"
	"net"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/consentd/consentd/client"
	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/testlong"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// TestTakenPort checks that the "already in use" error includes the flag and its address.
func TestTakenPort(t *testing.T) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	taken := listener.Addr().String()
	for flag, flags := range map[string][]string{
		"--listen ":     {"--listen", taken, "--ops-listen", "127.0.0.1:0"},
		"--ops-listen ": {"--listen", "127.0.0.1:0", "--ops-listen", taken},
	} {
		got := clitest.Run(t, append([]string{"serve", "--data-dir", t.TempDir()}, flags...)...)
		if got.Code != cli.ExitFailed ||
			!strings.Contains(got.Stderr, flag+taken+" is already in use") {
			t.Errorf("serve %s%s = %+v, want an \"already in use\" error", flag, taken, got)
		}
	}
}

// countingDialer counts the connections of a client.
type countingDialer struct{ conns atomic.Int64 }

func (d *countingDialer) option() grpc.DialOption {
	return grpc.WithContextDialer(func(ctx context.Context, addr string) (net.Conn, error) {
		var dialer net.Dialer
		conn, err := dialer.DialContext(ctx, "tcp", addr)
		if err == nil {
			d.conns.Add(1)
		}
		return conn, err
	})
}

// dialChecks connects a client, and returns a function that makes one check.
type dialChecks func(
	ctx context.Context, t *testing.T, addr string, o grpc.DialOption,
) (ask func(context.Context) error)

// TestConnectionsAreRenewed runs checks with each kind of client until the client has reconnected
// several times. No request or stream may fail.
func TestConnectionsAreRenewed(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	p := clitest.Checked.Replica(t, filepath.Join(t.TempDir(), "data"),
		"--max-connection-age", "1s", "--listen", "127.0.0.1:0")
	for name, dial := range map[string]dialChecks{
		"SDK": sdkChecks, "near cache": nearChecks, "unary": unaryChecks,
		"one stream": streamedChecks,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			dialer := new(countingDialer)
			ctx, cancel := context.WithTimeout(t.Context(), clitest.Timeout)
			defer cancel()
			ask := dial(ctx, t, p.Addrs[1], dialer.option())
			for calls := 0; dialer.conns.Load() < 4; calls++ {
				if err := ask(ctx); err != nil {
					t.Fatalf("check %d on connection %d failed: %v",
						calls, dialer.conns.Load(), err)
				}
			}
		})
	}
}

func sdkChecks(
	ctx context.Context, t *testing.T, addr string, o grpc.DialOption,
) func(context.Context) error {
	t.Helper()
	c, err := client.Dial(ctx, addr, client.WithDialOptions(o))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	return func(ctx context.Context) error {
		_, err := c.Check(ctx, client.Question{Subject: "anna", Permission: "newsletter/email"})
		return err
	}
}

// nearChecks uses a new subject for every tenth check, so that the near cache fetches it.
func nearChecks(
	ctx context.Context, t *testing.T, addr string, o grpc.DialOption,
) func(context.Context) error {
	t.Helper()
	c, err := client.Dial(ctx, addr, client.WithNearCache(16<<20), client.WithDialOptions(o))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	calls := 0
	return func(ctx context.Context) error {
		calls++
		_, err := c.Check(
			ctx, client.Question{Subject: fmt.Sprint(1 + calls/10), Permission: "newsletter/email"},
		)
		return err
	}
}

// plainConn returns a generated gRPC client that connects without TLS.
func plainConn(t *testing.T, addr string, o grpc.DialOption) consentv1.PermissionServiceClient {
	t.Helper()
	conn, err := grpc.NewClient(addr, grpc.WithTransportCredentials(insecure.NewCredentials()), o)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	return consentv1.NewPermissionServiceClient(conn)
}

func unaryChecks(
	_ context.Context, t *testing.T, addr string, o grpc.DialOption,
) func(context.Context) error {
	t.Helper()
	permissions := plainConn(t, addr, o)
	return func(ctx context.Context) error {
		_, err := permissions.Check(
			ctx,
			&consentv1.CheckRequest{Subject: "anna", Permissions: []string{"newsletter/email"}},
		)
		return err
	}
}

// streamedChecks uses one stream for all checks. It also makes unary calls, which move to the newer
// connections.
func streamedChecks(
	ctx context.Context, t *testing.T, addr string, o grpc.DialOption,
) func(context.Context) error {
	t.Helper()
	permissions := plainConn(t, addr, o)
	stream, err := permissions.StreamCheck(ctx)
	if err != nil {
		t.Fatal(err)
	}
	question := &consentv1.CheckRequest{Subject: "anna", Permissions: []string{"newsletter/email"}}
	return func(ctx context.Context) error {
		sent := stream.Send(&consentv1.StreamCheckRequest{CorrelationId: 1, Check: question})
		_, received := stream.Recv()
		_, asked := permissions.Check(ctx, question)
		return errors.Join(sent, received, asked)
	}
}
