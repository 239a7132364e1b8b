package main

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/uuid"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/testnet"
	"github.com/consentd/consentd/internal/test/testwait"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// interestPolicy allows everybody who hasn't objected, and so shows an id that was changed.
const interestPolicy = "purposes: {offers: {bases: [legitimate_interest], assessment: LIA-1, " +
	"notice_at_collection: true}}"

// javaCalls is a running testdata/Calls.java.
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
	t.Cleanup(func() { _ = cmd.Wait() }) // the test's context kills it
	return &javaCalls{in: in, out: bufio.NewScanner(out)}
}

func (j *javaCalls) call(t *testing.T, line string) string {
	t.Helper()
	fmt.Fprintln(j.in, line)
	if !j.out.Scan() {
		t.Fatalf("%s: the program has ended", line)
	}
	return j.out.Text()
}

func (j *javaCalls) expect(t *testing.T, line, want string) {
	t.Helper()
	if got := j.call(t, line); !strings.Contains(got, want) {
		t.Errorf("%s: %s, want %s", line, got, want)
	}
}

func (j *javaCalls) awaitAllowed(t *testing.T, subject string) {
	t.Helper()
	testwait.For(t, subject+" to be allowed", func() bool {
		return j.call(t, "allowed "+subject+" offers 1s") == "true"
	})
}

func startWithInterestPolicy(t *testing.T, flags ...string) *clitest.ServerProcess {
	t.Helper()
	policy := clitest.WriteFile(t, "policy.yaml", interestPolicy)
	return clitest.Plain.Replica(t, filepath.Join(t.TempDir(), "data"),
		append(flags, "--policy", policy)...)
}

// TestJavaClientInOutages kills the sidecar, and then its fallback.
func TestJavaClientInOutages(t *testing.T) {
	t.Parallel()
	java := startJavaCalls(t)
	first, fallback := testnet.FreeAddress(t), testnet.FreeAddress(t)
	replica := startWithInterestPolicy(t, "--listen", fallback)
	sidecar := clitest.Plain.Sidecar(t, replica.Addr, "--listen", first)

	java.expect(t, "connect "+first+","+fallback, "connected")
	java.expect(t, "allowed null offers", "false")
	java.expect(t, "allowed anna misspelt 30s", "false")
	java.expect(t, "unanswered", "1")
	java.expect(t, "withdraw ben misspelt", "check its spelling")
	java.awaitAllowed(t, "jürgen")

	sidecar.Kill(t)
	java.awaitAllowed(t, "anna")
	java.expect(t, "withdraw jürgen offers", "revision")
	java.expect(t, "allowed jürgen offers 30s", "false")

	replica.Kill(t)
	java.expect(t, "allowed anna offers", "false")

	startWithInterestPolicy(t, "--listen", fallback)
	java.awaitAllowed(t, "anna")
}

// unreliableServer allows everybody, but may hang, reply with old data, or fail its first writes.
type unreliableServer struct {
	consentv1.UnimplementedPermissionServiceServer
	consentv1.UnimplementedRecordServiceServer

	hangs      bool
	age        time.Duration
	lostWrites atomic.Int32
	requestIDs chan string
}

func (s *unreliableServer) start(t *testing.T) (addr string) {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}

	server := grpc.NewServer()
	consentv1.RegisterPermissionServiceServer(server, s)
	consentv1.RegisterRecordServiceServer(server, s)
	go server.Serve(listener)
	t.Cleanup(server.Stop)
	return strings.Replace(listener.Addr().String(), "127.0.0.1", "localhost", 1)
}

func (s *unreliableServer) Check(
	ctx context.Context, question *consentv1.CheckRequest,
) (*consentv1.CheckResponse, error) {
	if question.GetSubject() == "" {
		return nil, status.Error(codes.InvalidArgument, "no id")
	}
	if s.hangs {
		<-ctx.Done()
		return nil, ctx.Err()
	}

	allowed := &consentv1.CheckResult_Answer{Answer: &consentv1.Answer{Allowed: true}}
	return &consentv1.CheckResponse{
		Results: []*consentv1.CheckResult{{Result: allowed}},
		Age:     durationpb.New(s.age), StalenessBoundMs: 2000,
	}, nil
}

func (s *unreliableServer) WriteEvents(
	_ context.Context, write *consentv1.WriteEventsRequest,
) (*consentv1.WriteEventsResponse, error) {
	s.requestIDs <- write.GetRequestId()
	if s.lostWrites.Add(-1) >= 0 {
		return nil, status.Error(codes.Unavailable, "the outcome is unknown")
	}
	return &consentv1.WriteEventsResponse{Revision: "7"}, nil
}

func TestJavaClientWithUnreliableServers(t *testing.T) {
	t.Parallel()
	java := startJavaCalls(t)

	t.Run("unusable addresses are refused", func(t *testing.T) {
		java.expect(t, "connect unix:///run/consentd.sock", "write it like localhost:7433")
		java.expect(t, "connect localhost", "write it like localhost:7433")
		java.expect(t, "connect 127.0.0.1.invalid:7433", "needs TLS")
	})

	t.Run("a server that hangs leaves time for the fallback", func(t *testing.T) {
		hanging := (&unreliableServer{hangs: true}).start(t)
		java.expect(t, "connect "+hanging, "connected")
		java.expect(t, "allowed anna offers", "false")

		java.expect(t, "connect "+hanging+","+new(unreliableServer).start(t), "connected")
		java.awaitAllowed(t, "anna")
		java.awaitAllowed(t, "ben") // by now, both are connected
	})

	t.Run("a caller's channel is used, and never closed", func(t *testing.T) {
		server := &unreliableServer{requestIDs: make(chan string, 100)}
		java.expect(t, "wrap "+server.start(t), "true")
		java.expect(t, "check anna offers", "allowed=true")
		java.expect(t, "withdraw anna offers", "revision 7")

		java.expect(t, "wrap "+(&unreliableServer{hangs: true}).start(t), "true")
		java.expect(t, "allowed anna offers", "false")
		java.expect(t, "unanswered", "1")
	})

	t.Run("a reply beyond the staleness bound allows nothing", func(t *testing.T) {
		java.expect(t, "connect "+(&unreliableServer{age: time.Minute}).start(t), "connected")
		java.expect(t, "allowed anna offers 0.3s", "false")
	})

	t.Run("a withdrawal is repeated with its request id", func(t *testing.T) {
		server := &unreliableServer{requestIDs: make(chan string, 100)}
		server.lostWrites.Store(1)
		java.expect(t, "connect "+server.start(t), "connected")
		if got := java.call(t, "withdraw anna offers"); got != "revision 7" {
			t.Fatal(got)
		}

		first, second := <-server.requestIDs, <-server.requestIDs
		if id, err := uuid.Parse(first); err != nil || id.Version() != 7 || second != first {
			t.Errorf("the request ids are %q and %q, want one UUID of version 7", first, second)
		}
	})

	// grpc-java by itself takes more than five minutes for twelve attempts.
	t.Run("attempts to connect don't become rare", func(t *testing.T) {
		broken, attempts := startBrokenServer(t)
		java.expect(t, "connect "+broken+","+new(unreliableServer).start(t), "connected")
		testwait.For(t, "twelve attempts", func() bool { return attempts.Load() >= 12 })
	})
}

// startBrokenServer closes each connection at once, and counts them.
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

// TestForwardAuthRecipe runs the function of docs/http.md. Java would send the id of Jürgen, who
// has objected, as that of a stranger.
func TestForwardAuthRecipe(t *testing.T) {
	t.Parallel()
	java := lookRuntime(t, "java")
	api := testnet.FreeAddress(t)
	replica := startWithInterestPolicy(t, "--http-listen", api, "--max-staleness", "30s")
	for _, subject := range []string{"jürgen@example.com", "ben@example.com"} {
		clitest.Must(t, replica.Addr, "record", "object", subject, "offers")
	}

	page, err := os.ReadFile("../../docs/http.md")
	if err != nil {
		t.Fatal(err)
	}
	recipe := regexp.MustCompile("(?s)```java\n(.*?)```").FindStringSubmatch(string(page))[1]
	recipe = strings.NewReplacer("127.0.0.1:7436", api, "(50)", "(30_000)").Replace(recipe)
	program := clitest.WriteFile(t, "Recipe.java", `import java.io.*; import java.net.*;
		class Recipe {`+recipe+`
			public static void main(String[] args) {
				String[] ids = {"anna", "ben@example.com", "j\u00fcrgen@example.com", "a\nb", "", null};
				for (String id : ids) if (allowed(id, "offers")) System.out.println(id);
				if (allowed("anna", "misspelt")) System.out.println("misspelt");
			}
		}`)

	expectAllowed := func(want string) {
		t.Helper()
		out, err := exec.CommandContext(t.Context(), java, program).Output()
		if err != nil || string(out) != want {
			t.Errorf("%v, and allowed %q, want %q", err, out, want)
		}
	}
	expectAllowed("anna\n")
	replica.Kill(t)
	expectAllowed("")
}
