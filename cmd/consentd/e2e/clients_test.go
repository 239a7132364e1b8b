package e2e

import (
	"bytes"
	"context"
	"crypto/sha256"
	"crypto/x509"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"google.golang.org/grpc"

	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/testca"
	"github.com/consentd/consentd/internal/test/testexec"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/internal/test/testnet"
	"github.com/consentd/consentd/internal/test/testrace"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// Expected output of the Java client before and after the withdrawal.
const (
	javaAllowed = "Permission[allowed=true, reason=REASON_CONSENT]\n"
	javaDenied  = "Permission[allowed=false, reason=REASON_WITHDRAWN]\n"
)

// buildJava compiles the Java client only once, because compiling takes seconds of CPU time.
var buildJava = sync.OnceValues(func() (dir string, err error) {
	dir = filepath.Join(clitest.Dir, "java")
	out, err := testexec.Command("../../../examples/clients/java/build.sh", dir).CombinedOutput()
	if err != nil {
		err = fmt.Errorf("%w: %s", err, out)
	}
	return dir, err
})

// javaCommand returns the command for a class or source file that uses the client.
func javaCommand(t *testing.T, program string) *exec.Cmd {
	t.Helper()
	for _, name := range []string{"javac", "protoc", "grpc_java_plugin"} {
		lookRuntime(t, name)
	}
	built, err := buildJava()
	if err != nil {
		t.Fatal(err)
	}
	return testexec.CommandContext(t.Context(), "java", "-XX:TieredStopAtLevel=1",
		"-cp", built+":"+built+"/lib/*", program)
}

// runJava runs the client in examples/clients/java and returns its output. The client checks a
// permission, withdraws it, checks it again, and then checks an undeclared permission.
func runJava(t *testing.T, env ...string) (stdout, stderr string, err error) {
	t.Helper()
	cmd := javaCommand(t, "Check")
	cmd.Env = append(os.Environ(), env...)
	var out, errs bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &errs
	err = cmd.Run()
	return out.String(), errs.String(), err
}

// TestJavaClient runs the Java example client against the real binary.
func TestJavaClient(t *testing.T) {
	testrace.Skip(t)
	t.Parallel()
	server := clitest.Plain.Replica(t, filepath.Join(t.TempDir(), "data"), "--listen",
		"127.0.0.1:0")
	clitest.Must(t, server.Addr, "record", "grant", "anna@example.com", "recommendations/web",
		"--notice-version", "3", "--method", "web_form", "--source", "account",
		"--proof", "forms/1")
	stdout, stderr, err := runJava(t, "CONSENTD_ADDR="+server.Addrs[1])
	if err != nil {
		t.Fatalf("Java client failed: %v\n%s%s", err, stdout, stderr)
	}
	failure, ok := strings.CutPrefix(stdout, javaAllowed+javaDenied)
	if !ok || !strings.Contains(failure, "UNKNOWN_PERMISSION") {
		t.Errorf("Java client output = %q, want %q followed by UNKNOWN_PERMISSION",
			stdout, javaAllowed+javaDenied)
	}
}

// TestExampleClientsAuthenticate runs the example clients against a server with TLS and
// authentication. The Java client is also run without a token.
func TestExampleClientsAuthenticate(t *testing.T) {
	testrace.Skip(t)
	testlong.Skip(t)
	t.Parallel()
	api := testnet.FreeAddress(t)
	files := testca.New(t).Issue(t, "api", func(c *x509.Certificate) {
		host, _, _ := net.SplitHostPort(api)
		c.IPAddresses = []net.IP{net.ParseIP(host)}
	})
	const token = "cd_example"
	callers := fmt.Sprintf("callers: {shop: {token_sha256: %x, roles: [check, record]}}\n",
		sha256.Sum256([]byte(token)))
	clitest.Plain.Replica(t, filepath.Join(t.TempDir(), "data"), "--listen", api,
		"--tls-cert", files.Cert, "--tls-key", files.Key,
		"--callers", clitest.WriteFile(t, "callers.yaml", callers))
	tokenFile := clitest.WriteFile(t, "token", token+"\n")

	t.Run("java", func(t *testing.T) { // No TLS, because Debian's grpc-java lacks TLS 1.3.
		t.Parallel()
		stdout, stderr, err := runJava(t, "CONSENTD_ADDR="+api)
		if err == nil || !strings.Contains(stdout+stderr, "UNAUTHENTICATED") {
			t.Errorf("runJava() without a token = %v, want UNAUTHENTICATED; output:\n%s%s",
				err, stdout, stderr)
		}
		stdout, stderr, err = runJava(t, "CONSENTD_ADDR="+api, "CONSENTD_TOKEN_FILE="+tokenFile)
		if err != nil || !strings.Contains(stdout, javaDenied) {
			t.Errorf("runJava() with a token = %v, want success and REASON_WITHDRAWN; "+
				"output:\n%s%s", err, stdout, stderr)
		}
	})
	t.Run("node", func(t *testing.T) {
		t.Parallel()
		out, err := runNode(t, "newsletter/email",
			"CONSENTD_ADDR="+api, "CONSENTD_CA="+files.CA, "CONSENTD_TOKEN_FILE="+tokenFile)
		if err != nil || !strings.Contains(out, `"allowed":false`) {
			t.Errorf("runNode() with a token = %q, %v, want a denial", out, err)
		}

		other := testnet.FreeAddress(t)
		wrong := testca.New(t).Issue(t, "api", func(c *x509.Certificate) {
			c.IPAddresses = []net.IP{net.ParseIP("192.0.2.1")}
		})
		clitest.Plain.Replica(t, filepath.Join(t.TempDir(), "data"), "--listen", other,
			"--tls-cert", wrong.Cert, "--tls-key", wrong.Key)
		out, err = runNode(t, "newsletter/email", "CONSENTD_ADDR="+other, "CONSENTD_CA="+wrong.CA)
		if err == nil || !strings.Contains(out, "does not match certificate") {
			t.Errorf("runNode() with another host's certificate = %q, %v, want an error", out, err)
		}
	})
}

// vagueServer first returns ALLOW without setting the allowed field, as older servers do. Later
// results have no answer field at all.
type vagueServer struct {
	consentv1.UnimplementedPermissionServiceServer
	consentv1.UnimplementedRecordServiceServer

	checks atomic.Int32
}

func (s *vagueServer) Check(
	context.Context, *consentv1.CheckRequest,
) (*consentv1.CheckResponse, error) {
	result := &consentv1.CheckResult{Permission: "recommendations/web"}
	if s.checks.Add(1) == 1 {
		result.Result = &consentv1.CheckResult_Answer{Answer: &consentv1.Answer{
			Decision: consentv1.Decision_DECISION_ALLOW, Reason: consentv1.Reason_REASON_CONSENT,
		}}
	}
	return &consentv1.CheckResponse{Results: []*consentv1.CheckResult{result}}, nil
}

func (*vagueServer) WriteEvents(
	context.Context, *consentv1.WriteEventsRequest,
) (*consentv1.WriteEventsResponse, error) {
	return &consentv1.WriteEventsResponse{Revision: "1"}, nil
}

// serveMock serves a mock until the test ends, and returns its address.
func serveMock(t *testing.T, mock consentv1.PermissionServiceServer) string {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}

	server := grpc.NewServer()
	consentv1.RegisterPermissionServiceServer(server, mock)
	if records, ok := mock.(consentv1.RecordServiceServer); ok {
		consentv1.RegisterRecordServiceServer(server, records)
	}
	go server.Serve(listener)
	t.Cleanup(server.Stop)
	return listener.Addr().String()
}

// The Java client allows a request only if the allowed field is true, and treats a result without
// an answer field as an error.
func TestJavaClientFailsClosed(t *testing.T) {
	t.Parallel()
	stdout, stderr, err := runJava(t, "CONSENTD_ADDR="+serveMock(t, new(vagueServer)))
	want := strings.Replace(javaDenied, "WITHDRAWN", "CONSENT", 1)
	if err == nil || stdout != want {
		t.Errorf("runJava() = %q, %q, %v, want stdout %q and an error", stdout, stderr, err, want)
	}
}

// TestProtosGenerateCode verifies that protoc compiles the published proto files for languages that
// have no generated client in this repository.
func TestProtosGenerateCode(t *testing.T) {
	t.Parallel()
	protoc := lookRuntime(t, "protoc")
	files, err := filepath.Glob("../../../proto/*/*/*.proto")
	if err != nil || len(files) < 10 {
		t.Fatalf("Glob() found %d proto files (err = %v), want at least 10", len(files), err)
	}
	for _, language := range []string{"csharp", "php", "python", "ruby"} {
		args := append([]string{"-I../../../proto", "--" + language + "_out=" + t.TempDir()},
			files...)
		out, err := testexec.CommandContext(t.Context(), protoc, args...).CombinedOutput()
		if err != nil || len(out) > 0 {
			t.Errorf("protoc --%s_out = %v, want success with no output; got:\n%s",
				language, err, out)
		}
	}
}

// TestClientsOverSocket records a withdrawal and runs a check over a Unix socket. Clients must fail
// closed if the socket doesn't exist.
func TestClientsOverSocket(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	socket := "unix://" + filepath.Join(clitest.ShortDir(t), "http.sock")
	clitest.Plain.Replica(t, filepath.Join(t.TempDir(), "data"), "--http-listen", socket,
		"--policy", clitest.ShopPolicy)
	clients, err := filepath.Abs("../../../clients")
	if err != nil {
		t.Fatal(err)
	}
	for name, program := range map[string][]string{
		"python": {"/usr/bin/python3", "-X", "dev", "-c", `
import sys
sys.path.insert(0, sys.argv[1] + "/python")
from consentd import Consentd
with Consentd(sys.argv[2]) as client, Consentd(sys.argv[2] + "-away") as away:
    client.withdraw("python", "newsletter/email")
    print(client.check("python", "newsletter/email").reason, away.allowed("python", "newsletter/email"))`},
		"asyncio": {"/usr/bin/python3", "-X", "dev", "-c", `
import asyncio, sys
sys.path.insert(0, sys.argv[1] + "/python")
from consentd import AsyncConsentd
async def main():
    async with AsyncConsentd(sys.argv[2]) as client, AsyncConsentd(sys.argv[2] + "-away") as away:
        await client.withdraw("asyncio", "newsletter/email")
        print((await client.check("asyncio", "newsletter/email")).reason,
              await away.allowed("asyncio", "newsletter/email"))
asyncio.run(main())`},
		"javascript": {"node", "-e", `
const { Consentd } = require(process.argv[1] + '/javascript');
const [client, away] = ['', '-away'].map((end) => new Consentd(process.argv[2] + end));
client.withdraw('javascript', 'newsletter/email')
  .then(() => client.check('javascript', 'newsletter/email'))
  .catch(async ({ reason }) => console.log(reason, await away.allowed('javascript', 'newsletter/email')));`},
		"php": {"php", "-r", `
spl_autoload_register(fn ($class) => require "$argv[1]/php/src/" . substr($class, 9) . '.php');
$client = new Consentd\Consentd($argv[2]);
$client->withdraw('php', 'newsletter/email');
try {
    $client->check('php', 'newsletter/email');
} catch (Consentd\Denied $denied) {
    $away = new Consentd\Consentd("$argv[2]-away");
    echo $denied->reason, ' ', var_export($away->allowed('php', 'newsletter/email'), true);
}`},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			command := testexec.CommandContext(
				t.Context(), lookRuntime(t, program[0]), append(program[1:], clients, socket)...,
			)
			var stderr strings.Builder
			command.Stderr = &stderr
			out, err := command.Output()
			got := strings.ToLower(strings.TrimSpace(string(out)))
			if err != nil || got != "withdrawn false" || strings.Contains(stderr.String(), "Warning") {
				t.Errorf("client output = %q, %v, want %q and no warnings; stderr:\n%s",
					got, err, "withdrawn false", &stderr)
			}
		})
	}
}

func checkPythonTypes(t *testing.T, paths ...string) {
	t.Helper()
	mypy := lookRuntime(t, "mypy")
	cmd := testexec.CommandContext(t.Context(), mypy, "--strict", "--cache-dir", os.DevNull)
	cmd.Args = append(cmd.Args, paths...)
	cmd.Env = append(os.Environ(), "MYPYPATH=../../../clients/python")
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Errorf("mypy --strict failed: %v\n%s", err, out)
	}
}

// TestNodeClient runs the Node.js example client, which only uses the proto files, against the real
// binary.
func TestNodeClient(t *testing.T) {
	t.Parallel()
	p := clitest.Plain.Replica(t, filepath.Join(t.TempDir(), "data"), "--listen", "127.0.0.1:0")
	clitest.Must(t, p.Addr, "record", "grant", "anna@example.com", "recommendations/web",
		"--notice-version", "3", "--method", "web_form", "--source", "account",
		"--proof", "forms/1")
	sidecar := clitest.Plain.Sidecar(t, p.Addr)

	for _, test := range []struct {
		addr, permission, want string
		fails                  bool
	}{
		{p.Addr, "recommendations/web", `{"allowed":true,"reason":"REASON_CONSENT"}`, false},
		{p.Addrs[1], "newsletter/email", `"allowed":false`, false},
		{sidecar.Addr, "recommendations/web", `"allowed":true`, false},
		{serveMock(t, staleServer{}), "recommendations/web", "the answer is stale", true},
		{serveMock(t, new(vagueServer)), "recommendations/web", `"allowed":false`, false},
		{p.Addr + "-away", "recommendations/web", "CONSENTD_ADDR", true},
		{p.Addr, "recommendations/fax", "recommendations/fax", true},
		{"consentd.invalid:7433", "recommendations/web", "needs TLS", true},
	} {
		out, err := runNode(t, test.permission, "CONSENTD_ADDR="+test.addr)
		if (err != nil) != test.fails || !strings.Contains(out, test.want) {
			t.Errorf("runNode(%s) at %s = %q, %v, want %q and failure %t",
				test.permission, test.addr, out, err, test.want, test.fails)
		}
	}
}

// runNode checks a permission with the example in examples/clients/node, and returns its output.
func runNode(t *testing.T, permission string, env ...string) (string, error) {
	t.Helper()
	const client = "../../../examples/clients/node"
	node := lookRuntime(t, "node")
	if _, err := os.Stat(filepath.Join(client, "node_modules")); err != nil {
		missing(t, "the client's packages aren't installed: run npm ci in %s", client)
	}

	cmd := testexec.CommandContext(t.Context(), node, "check.js", "anna@example.com", permission)
	cmd.Dir, cmd.Env = client, append(os.Environ(), env...)
	out, err := cmd.CombinedOutput()
	return string(out), err
}

// missing skips the test because an external tool isn't installed. In CI, it fails the test
// instead.
func missing(t *testing.T, format string, args ...any) {
	t.Helper()
	if os.Getenv("CI") == "true" {
		t.Fatalf(format, args...)
	}
	t.Skipf(format, args...)
}

// lookRuntime returns the path of a tool needed to build or run a client. It skips the test in
// short mode.
func lookRuntime(t *testing.T, name string) string {
	t.Helper()
	testlong.SkipUnlessFull(t)
	path, err := exec.LookPath(name)
	if err != nil {
		missing(t, "%s isn't installed: .ci/run installs it", name)
	}
	return path
}
