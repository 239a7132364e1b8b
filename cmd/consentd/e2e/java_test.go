package e2e

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/testexec"
	"github.com/consentd/consentd/internal/test/testnet"
	"github.com/consentd/consentd/internal/test/testrace"
	"github.com/consentd/consentd/internal/test/testwait"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// interestPolicy allows every subject who hasn't objected, so a mangled ID shows up as a wrong
// ALLOW.
const interestPolicy = "purposes: {offers: {bases: [legitimate_interest], assessment: LIA-1, " +
	"notice_at_collection: true}}"

// javaCalls is a handle to a running testdata/Calls.java process.
type javaCalls struct {
	in  io.Writer
	out *bufio.Scanner
}

func startJavaCalls(t *testing.T) *javaCalls {
	t.Helper()
	cmd := javaCommand(t, "testdata/Calls.java")
	cmd.Stderr = t.Output()
	in, err := cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}

	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = cmd.Wait() }) // killed by the test context
	return &javaCalls{in: in, out: bufio.NewScanner(out)}
}

func (j *javaCalls) call(t *testing.T, line string) string {
	t.Helper()
	fmt.Fprintln(j.in, line)
	if !j.out.Scan() {
		t.Fatalf("Calls.java exited before responding to %q", line)
	}
	return j.out.Text()
}

func (j *javaCalls) expect(t *testing.T, line, want string) {
	t.Helper()
	if got := j.call(t, line); !strings.Contains(got, want) {
		t.Errorf("call(%q) = %q, want it to contain %q", line, got, want)
	}
}

func startWithInterestPolicy(t *testing.T, flags ...string) *clitest.ServerProcess {
	t.Helper()
	policy := clitest.WriteFile(t, "policy.yaml", interestPolicy)
	return clitest.Plain.Replica(t, filepath.Join(t.TempDir(), "data"),
		append(flags, "--policy", policy)...)
}

// staleServer allows every check, but reports a data age that exceeds the staleness bound.
type staleServer struct {
	consentv1.UnimplementedPermissionServiceServer
}

func (staleServer) Check(
	context.Context, *consentv1.CheckRequest,
) (*consentv1.CheckResponse, error) {
	allowed := &consentv1.CheckResult_Answer{Answer: &consentv1.Answer{Allowed: true}}
	return &consentv1.CheckResponse{
		Results: []*consentv1.CheckResult{{Result: allowed}},
		Age:     durationpb.New(time.Minute), StalenessBoundMs: 2000,
	}, nil
}

func TestJavaExampleFailsClosed(t *testing.T) {
	t.Parallel()
	java := startJavaCalls(t)

	t.Run("another machine needs TLS", func(t *testing.T) {
		java.expect(t, "connect 127.0.0.1.invalid:7433", "needs TLS")
	})

	t.Run("a withdrawal outlives its caller", func(t *testing.T) {
		addr := testnet.FreeAddress(t)
		startWithInterestPolicy(t, "--listen", addr)
		java.expect(t, "connect "+addr, "connected")
		java.expect(t, "check anna offers", "allowed=true")

		java.expect(t, "withdraw-cancelled anna offers", "revision")
		java.expect(t, "check anna offers", "allowed=false")
		java.expect(t, "withdraw-interrupted ben offers", "interrupted=true")
		java.expect(t, "check ben offers", "allowed=false")
		java.expect(t, "withdraw cara misspelt", "check its spelling")
	})

	t.Run("a response beyond the staleness bound allows nothing", func(t *testing.T) {
		addr := strings.Replace(serveMock(t, staleServer{}), "127.0.0.1", "localhost", 1)
		java.expect(t, "connect "+addr, "connected")
		java.expect(t, "check anna offers", "the answer is stale")
	})

	// With its default backoff, grpc-java needs over five minutes for twelve connection attempts.
	t.Run("attempts to connect don't become rare", func(t *testing.T) {
		broken, attempts := startBrokenServer(t)
		java.expect(t, "connect "+broken, "connected")
		testwait.For(t, "twelve attempts", func() bool {
			java.call(t, "check anna offers")
			return attempts.Load() >= 12
		})
	})
}

// startBrokenServer starts a server that counts incoming connections and closes them immediately.
func startBrokenServer(t *testing.T) (addr string, connections *atomic.Int32) {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { listener.Close() })

	connections = new(atomic.Int32)
	go func() {
		for {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			connections.Add(1)
			conn.Close()
		}
	}()
	return listener.Addr().String(), connections
}

// TestForwardAuthRecipe runs examples/clients/java/ForwardAuth.java. Jürgen has objected. By
// default, Java would mangle his non-ASCII id into an unknown one.
func TestForwardAuthRecipe(t *testing.T) {
	testrace.Skip(t)
	t.Parallel()
	java := lookRuntime(t, "java")
	api := testnet.FreeAddress(t)
	replica := startWithInterestPolicy(t, "--http-listen", api)
	for _, subject := range []string{"jürgen@example.com", "ben@example.com"} {
		clitest.Must(t, replica.Addr, "record", "object", subject, "offers")
	}

	folder := t.TempDir()
	example := readCheckout(t, "examples/clients/java/ForwardAuth.java")
	local := strings.NewReplacer("127.0.0.1:7436", api, "TIMEOUT_MS = 50", "TIMEOUT_MS = 30_000")
	writeProgram(t, folder, "ForwardAuth.java", local.Replace(example))
	writeProgram(t, folder, "Recipe.java", `class Recipe {
		public static void main(String[] args) {
			String[] ids = {"anna", "ben@example.com", "j\u00fcrgen@example.com", "a\nb", "", null};
			for (String id : ids) if (ForwardAuth.allowed(id, "offers")) System.out.println(id);
			if (ForwardAuth.allowed("anna", "misspelt")) System.out.println("misspelt");
		}
	}`)
	mustRun(t, folder, lookRuntime(t, "javac"), "ForwardAuth.java", "Recipe.java")

	expectAllowed := func(want string) {
		t.Helper()
		out, err := testexec.CommandContext(t.Context(), java, "-cp", folder, "Recipe").Output()
		if err != nil || string(out) != want {
			t.Errorf("Recipe.java output = %q, %v, want %q", out, err, want)
		}
	}
	expectAllowed("anna\n")
	replica.Kill(t)
	expectAllowed("")
}
