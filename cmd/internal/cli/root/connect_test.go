package root

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/metadata"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/testca"
	"github.com/consentd/consentd/internal/test/testnet"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// TestServerUnreachable connects to unused addresses: the message explains how to start a server.
func TestServerUnreachable(t *testing.T) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	listener.Close()
	for _, addr := range []string{
		listener.Addr().String(), "unix://" + testnet.SocketPath(t),
	} {
		got := clitest.Run(t, "check", "anna", "newsletter/email", "--addr", addr)
		if got.Code != cli.ExitFailed ||
			!strings.Contains(got.Stderr, "can't reach consentd at "+addr) ||
			!strings.Contains(got.Stderr, "consentd serve --data-dir") ||
			strings.Contains(got.Stderr, "rpc error") {
			t.Errorf("check --addr %s: exit code = %d, want ExitFailed and a hint to start a "+
				"server:\n%s", addr, got.Code, got.Stderr)
		}
	}
}

// TestAddressParsingIsConsistent checks that all client commands parse server addresses the same
// way.
func TestAddressParsingIsConsistent(t *testing.T) {
	t.Parallel()
	list := clitest.WriteFile(t, "list.csv", "email\nanna@example.com\n")
	nowhere := filepath.Join(t.TempDir(), "none", "file")
	commands := [][]string{
		{"check", "anna", "a/b"},
		{"segment", "a/b", "--in", list},
		{"audit", list, "--permission", "a/b"},
		{"import", list, "--permission", "a/b", "--all-rows", "withdrawn"},
		{"import", "--undo", "7"},
		{"record", "withdraw", "anna", "--all"},
		{"record", "signal", "anna", "--gpp", "D"},
		{"subject", "show", "anna"},
		{"policy", "show"},
		{"policy", "apply", clitest.ShopPolicy},
		{"tenant", "remove", "shop", "--yes"},
		{"cluster", "status"},
		{"cluster", "join", "127.0.0.1:1"},
		{"cluster", "transfer-leader"},
		{"cluster", "backup", filepath.Join(t.TempDir(), "backup")},
		{"bench", "--duration", "100ms", "--timeout", "100ms"}, // bench waits for a server
		{"sidecar", "--listen", "unix://" + nowhere, "--ops-listen", "127.0.0.1:0"},
	}
	for _, tt := range []struct{ addr, fault string }{
		{"n2", `"n2" is not an address: use host:port, unix:///path,`},
		{"127.0.0.1:1,n2", `"n2" is not an address: use host:port, unix:///path,`},
		{"127.0.0.1:65536", `"127.0.0.1:65536" has no valid port: use a number up to 65535`},
		{"unix://", `"unix://" has no socket path: use host:port, unix:///path,`},
		{"unix://none.sock", ""},
		{"unix:none.sock", ""},
		{"unix:///none.sock, 127.0.0.1:1", ""},
	} {
		for _, command := range commands {
			t.Run(strings.Join(command[:2], " ")+" "+tt.addr, func(t *testing.T) {
				flag := "--addr"
				if command[0] == "sidecar" {
					flag = "--upstream"
				}
				got := clitest.Run(t, append(slices.Clone(command), flag, tt.addr)...)
				code := cli.ExitUsage
				if tt.fault == "" {
					code = cli.ExitFailed
				}
				if got.Code != code || !strings.Contains(got.Stderr, tt.fault) {
					t.Errorf("consentd %v = %+v, want exit code %d and %q",
						command, got, code, tt.fault)
				}
			})
		}
	}
}

// TestUnknownHostsAreNamed checks that a misspelled host is reported, even though the other
// replicas would mask the error.
func TestUnknownHostsAreNamed(t *testing.T) {
	t.Parallel()
	addr := clitest.StartServer(t)
	misspelt := addr + ",misspelt.invalid:7433"
	if got := clitest.Run(t, "check", "anna", "newsletter/email", "--addr", misspelt); got.Code !=
		cli.ExitDenied || strings.Count(got.Stderr, "misspelt.invalid") != 1 {
		t.Errorf("check = %+v, want ExitDenied and 1 warning about misspelt.invalid", got)
	}
	sidecar := clitest.Checked.StartSidecar(t, misspelt, "--allow-plaintext-upstream")
	sidecar.Log.WaitMessage(t, "failed to resolve an --upstream address")
}

// TestWrongPort connects to a port that serves a different protocol, such as the --raft-listen
// port.
func TestWrongPort(t *testing.T) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	go func() {
		for {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			fmt.Fprint(conn, "\x20something else than HTTP/2")
			io.Copy(io.Discard, conn) // until the client disconnects
			conn.Close()
		}
	}()
	got := clitest.Run(t, "cluster", "status", "--addr", listener.Addr().String())
	if got.Code != cli.ExitFailed || !strings.Contains(got.Stderr, "isn't the consentd API") ||
		!strings.Contains(got.Stderr, "--raft-listen") {
		t.Errorf("cluster status on a non-API port = %+v, want an error that mentions "+
			"--raft-listen", got)
	}
}

// TestProxySettingsAreIgnored checks that HTTPS_PROXY has no effect. It uses the machine's
// hostname, because Go never proxies connections to localhost.
func TestProxySettingsAreIgnored(t *testing.T) {
	t.Parallel()
	name, err := os.Hostname()
	if err != nil {
		t.Fatal(err)
	}
	addresses, err := net.DefaultResolver.LookupHost(t.Context(), name)
	if err != nil || len(addresses) != 1 || !net.ParseIP(addresses[0]).IsLoopback() {
		t.Skipf("hostname %s doesn't resolve to a single loopback address: %v, %v",
			name, addresses, err)
	}
	proxy, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer proxy.Close()
	caught := make(chan struct{}, 1)
	go func() {
		if conn, err := proxy.Accept(); err == nil {
			conn.Close()
			caught <- struct{}{}
		}
	}()
	replica, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer replica.Close()
	_, port, _ := net.SplitHostPort(replica.Addr().String())
	addr := net.JoinHostPort(name, port)
	for command, args := range map[string][]string{
		"check": {"check", clitest.Subject, "newsletter/email", "--addr", addr, "--timeout", "1m"},
		"sidecar": {
			"sidecar", "--upstream", addr, "--allow-plaintext-upstream", "--listen", "127.0.0.1:0",
			"--ops-listen", "127.0.0.1:0",
		},
	} {
		t.Run(command, func(t *testing.T) {
			cmd := clitest.Plain.Command(t, args...)
			cmd.Env = append(cmd.Env, "HTTPS_PROXY=http://"+proxy.Addr().String(), "NO_PROXY=")
			if err := cmd.Start(); err != nil {
				t.Fatal(err)
			}
			defer func() {
				_ = cmd.Process.Kill()
				_ = cmd.Wait()
			}()
			asked := make(chan error, 1)
			go func() {
				conn, err := replica.Accept()
				if err == nil {
					conn.Close()
				}
				asked <- err
			}()
			select {
			case err := <-asked:
				if err != nil {
					t.Error(err)
				}
			case <-caught:
				t.Error("the command connected to the proxy, want a direct connection")
			case <-time.After(clitest.Timeout):
				t.Error("timed out waiting for the command to connect")
			}
		})
	}
}

// securedServer returns ALLOW to callers with a valid token.
type securedServer struct {
	consentv1.UnimplementedPermissionServiceServer
	t *testing.T
}

const securedToken = "cd_secured"

func (s securedServer) Check(
	ctx context.Context, r *consentv1.CheckRequest,
) (*consentv1.CheckResponse, error) {
	tokens := metadata.ValueFromIncomingContext(ctx, "authorization")
	if len(tokens) != 1 || tokens[0] != "Bearer "+securedToken {
		return nil, clitest.StatusError(s.t, codes.Unauthenticated, "UNAUTHENTICATED",
			"who is there?")
	}
	return &consentv1.CheckResponse{Results: []*consentv1.CheckResult{{
		Permission: r.GetPermissions()[0],
		Result: &consentv1.CheckResult_Answer{
			Answer: &consentv1.Answer{Decision: consentv1.Decision_DECISION_ALLOW},
		},
	}}}, nil
}

// startSecured starts a securedServer on a loopback address, with TLS if a configuration is given.
func startSecured(t *testing.T, secured *tls.Config) (addr string) {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	var options []grpc.ServerOption
	if secured != nil {
		options = append(options, grpc.Creds(credentials.NewTLS(secured)))
	}
	s := grpc.NewServer(options...)
	consentv1.RegisterPermissionServiceServer(s, securedServer{t: t})
	go s.Serve(listener)
	t.Cleanup(s.Stop)
	return listener.Addr().String()
}

func serverTLS(t *testing.T, files *testca.Files) *tls.Config {
	t.Helper()
	pair, err := tls.LoadX509KeyPair(files.Cert, files.Key)
	if err != nil {
		t.Fatal(err)
	}
	return &tls.Config{Certificates: []tls.Certificate{pair}, MinVersion: tls.VersionTLS13}
}

// TestCredentials connects to plaintext and TLS servers with valid and invalid credentials. Each
// error must state the cause and how to fix it.
func TestCredentials(t *testing.T) {
	t.Parallel()
	ca, otherCA := testca.New(t), testca.New(t)
	files := ca.Issue(t, "consentd.example")
	demanding := serverTLS(t, files)
	demanding.ClientAuth, demanding.ClientCAs = tls.RequireAndVerifyClientCert, x509.NewCertPool()
	demanding.ClientCAs.AddCert(ca.Certificate)
	own, foreign := ca.Issue(t, "shop.example"), otherCA.Issue(t, "shop.example")
	plainAddr, tlsAddr := startSecured(t, nil), startSecured(t, serverTLS(t, files))
	mutualAddr := startSecured(t, demanding)
	readable := ca.Issue(t, "shop.example")
	if err := os.Chmod(readable.Key, 0o644); err != nil {
		t.Fatal(err)
	}
	token := clitest.WriteFile(t, "token", securedToken+"\n")
	named := []string{"--ca", files.CA, "--server-name", "consentd.example", "--token-file", token}
	tests := []struct {
		name, addr string
		args       []string
		code       int
		want       string // substring of stderr
	}{
		{"plaintext", plainAddr, []string{"--token-file", token}, cli.ExitDone, ""},
		{"TLS", tlsAddr, named, cli.ExitDone, ""},
		{
			"a certificate", mutualAddr, append(named, "--cert", own.Cert, "--cert-key", own.Key),
			cli.ExitDone, "",
		},
		{"no token", plainAddr, nil, cli.ExitFailed, "who is there? (UNAUTHENTICATED)"},
		{
			"no token file", plainAddr, []string{"--token-file", "nowhere"}, cli.ExitFailed,
			"can't load the token file: stat nowhere",
		},
		{"TLS asked in plaintext", tlsAddr, nil, cli.ExitFailed, "set its CA with --ca"},
		{"plaintext asked over TLS", plainAddr, named, cli.ExitFailed, "doesn't use TLS"},
		{
			"another CA", tlsAddr, append(named, "--ca", foreign.CA), cli.ExitFailed,
			"set --ca to the file with that CA's certificate",
		},
		{
			"another name", tlsAddr, append(named, "--server-name", "other.example"),
			cli.ExitFailed, "certificate is valid for consentd.example, not other.example",
		},
		{"no name", tlsAddr, []string{"--ca", files.CA}, cli.ExitFailed,
			"or set --server-name"},
		{"no certificate", mutualAddr, named, cli.ExitFailed, "set --cert and --cert-key"},
		{
			"a certificate of another CA", mutualAddr,
			append(named, "--cert", foreign.Cert, "--cert-key", foreign.Key), cli.ExitFailed,
			"a valid client certificate from a CA that it trusts",
		},
		{
			"a key that everybody can read", mutualAddr,
			append(named, "--cert", readable.Cert, "--cert-key", readable.Key), cli.ExitUsage,
			"chmod o=",
		},
		{"half a certificate", tlsAddr, []string{"--cert", own.Cert}, cli.ExitUsage,
			"must be set together"},
		{"a CA without a certificate", tlsAddr, []string{"--ca", token}, cli.ExitUsage, "in PEM"},
		{"no CA file", tlsAddr, []string{"--ca", "nowhere.pem"}, cli.ExitFailed, "nowhere.pem"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			args := append([]string{"check", "anna", "a/b", "--addr", tt.addr}, tt.args...)
			got := clitest.Run(t, args...)
			if got.Code != tt.code || !strings.Contains(got.Stderr, tt.want) {
				t.Errorf("check exit code = %d, want %d and %q on stderr:\n%s",
					got.Code, tt.code, tt.want, got.Stderr)
			}
		})
	}
}

// TestCredentialsAreSettings passes all credentials through environment variables.
func TestCredentialsAreSettings(t *testing.T) {
	t.Parallel()
	ca := testca.New(t)
	files := ca.Issue(t, "consentd.example")
	secured := serverTLS(t, files)
	secured.ClientAuth, secured.ClientCAs = tls.RequireAndVerifyClientCert, x509.NewCertPool()
	secured.ClientCAs.AddCert(ca.Certificate)
	got := clitest.Call{
		Args: []string{"check", "anna", "a/b"},
		Env: []string{
			"CONSENTD_ADDR=" + startSecured(t, secured), "CONSENTD_CA=" + files.CA,
			"CONSENTD_CERT=" + files.Cert, "CONSENTD_CERT_KEY=" + files.Key,
			"CONSENTD_SERVER_NAME=consentd.example",
			"CONSENTD_TOKEN_FILE=" + clitest.WriteFile(t, "token", securedToken),
		},
	}.Run(t)
	if got.Code != cli.ExitDone {
		t.Errorf("check with credentials from the environment = %+v, want success", got)
	}
}

// TestTwoClusters checks that a command given the addresses of two different clusters fails without
// modifying either.
func TestTwoClusters(t *testing.T) {
	t.Parallel()
	first, second := clitest.StartServer(t), clitest.StartServer(t)
	backup := filepath.Join(t.TempDir(), "empty.backup")
	clitest.Must(t, first, "cluster", "backup", backup)
	histories := func() (of [2]string) {
		for i, server := range []string{first, second} {
			of[i] = clitest.Ask(t, server, "subject", "history", "anna").Stdout
		}
		return of
	}

	for _, args := range [][]string{
		{"check", "anna", "newsletter/email"},
		{"record", "withdraw", "anna", "newsletter/email"},
		{"cluster", "restore", backup, "--replace", "--drop-denials"},
	} {
		clitest.GrantSubject(t, first, "anna")
		before := histories()

		// A command waits only 200 ms for the second server. The bubble's clock stands still while
		// a goroutine reads a socket, so a busy machine can't exceed that wait.
		var got clitest.Result
		synctest.Test(t, func(t *testing.T) { got = clitest.Ask(t, first+","+second, args...) })

		if got.Code != cli.ExitFailed || got.Stdout != "" ||
			!strings.Contains(got.Stderr, "request not sent") ||
			!strings.Contains(got.Stderr, filepath.Dir(first[7:])) ||
			!strings.Contains(got.Stderr, filepath.Dir(second[7:])) {
			t.Errorf("consentd %s = %+v, want a refusal that lists both addresses", args, got)
		}
		if after := histories(); after != before || before[0] == before[1] {
			t.Errorf("histories after %s = %q, want %q (unchanged and distinct)",
				args, after, before)
		}
	}
}
