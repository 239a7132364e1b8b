package clients_test

import (
	"bufio"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/consentd/consentd/internal/test/testca"
	"github.com/consentd/consentd/internal/test/testexec"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/internal/test/testwait"
)

// askers are programs that run permission checks. Their arguments are the URL, the per-check
// timeout in seconds, the CA file and the token file. Each input line specifies a number of checks
// and whether to run them concurrently. The program prints the number allowed and the elapsed
// milliseconds.
var askers = map[string][]string{
	"threads": {runners["python"][0], "-B", "-c", pythonAsker, "threads"},
	"gevent":  {runners["python"][0], "-B", "-c", pythonAsker, "gevent"},
	"asyncio": {runners["python"][0], "-B", "-c", pythonAsker, "asyncio"},
	"uvloop":  {runners["python"][0], "-B", "-c", pythonAsker, "uvloop"},
	"javascript": {"node", "-e", `
const { Consentd } = require('./javascript/consentd.js');
const [, , url, timeout, ca, tokenFile] = process.argv;
const consentd = new Consentd(url, { timeout: timeout * 1000, ca, tokenFile, onError() {} });
const ask = () => consentd.allowed('anna', 'news/email');
(async () => {
  for await (const line of require('readline').createInterface({ input: process.stdin })) {
    const [number, order] = line.split(' ');
    const began = performance.now();
    const answers = [];
    for (let i = 0; i < number; i += 1) {
      answers.push(ask());
      if (order !== 'together') await answers[i];
    }
    const allowed = (await Promise.all(answers)).filter(Boolean).length;
    console.log(allowed, Math.round(performance.now() - began));
  }
  await consentd.close();
})();`, "javascript"},
	"php": {"php", "-d", "error_log=/dev/null", "-r", `
spl_autoload_register(
    fn ($name) => require 'php/src/' . basename(strtr($name, '\\', '/')) . '.php');
[, , $url, $timeout, $ca, $tokenFile] = $argv;
$consentd = new Consentd\Consentd(
    $url, tokenFile: $tokenFile ?: null, ca: $ca ?: null, timeout: (float) $timeout);
while ($line = fgets(STDIN)) {
    $began = hrtime(true);
    for ($i = $allowed = 0; $i < (int) $line; $i++) {
        $allowed += (int) $consentd->allowed('anna', 'news/email');
    }
    printf("%d %d\n", $allowed, (hrtime(true) - $began) / 1e6);
}
$consentd->close();`, "php"},
}

const pythonAsker = `
import sys
way, url, timeout, ca, token_file = sys.argv[1:]
if way == "gevent":
    from gevent import monkey
    monkey.patch_all()
import asyncio, time
from concurrent.futures import ThreadPoolExecutor
sys.path.insert(0, "python")
from consentd import AsyncConsentd, Consentd

options = {
    "timeout": float(timeout), "ca": ca or None, "token_file": token_file or None,
    "on_error": lambda error: None}

async def ask_awaiting(client, number, together):
    if together:
        return sum(await asyncio.gather(
            *(client.allowed("anna", "news/email") for _ in range(number))))
    return sum([await client.allowed("anna", "news/email") for _ in range(number)])

def ask(client, number, together):
    with ThreadPoolExecutor(number if together else 1) as threads:
        return sum(threads.map(lambda _: client.allowed("anna", "news/email"), range(number)))

if way == "uvloop":
    import uvloop
    uvloop.install()
loop = asyncio.new_event_loop() if way in ("asyncio", "uvloop") else None
client = AsyncConsentd(url, **options) if loop else Consentd(url, **options)
for line in sys.stdin:
    number, order = line.split()
    began, question = time.monotonic(), (client, int(number), order == "together")
    allowed = loop.run_until_complete(ask_awaiting(*question)) if loop else ask(*question)
    print(allowed, round(1000 * (time.monotonic() - began)), flush=True)
if loop:
    loop.run_until_complete(client.close())
else:
    client.close()
`

// asker is a running instance of a program in askers.
type asker struct {
	t      *testing.T
	input  io.Writer
	output *bufio.Reader
}

// language pairs a test with the command for one client language.
type language struct {
	*testing.T
	command []string
}

// eachLanguage runs test for each program in askers whose interpreter is installed.
func eachLanguage(t *testing.T, test func(language)) {
	t.Helper()
	testlong.SkipUnlessFull(t)
	for name, command := range askers {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			lookFor(t, name, command[0])
			test(language{t, command})
		})
	}
}

// start starts the program without a token.
func (t language) start(url, timeout, ca string) asker {
	t.Helper()
	return t.startWithToken(url, timeout, ca, "")
}

func (t language) startWithToken(url, timeout, ca, tokenFile string) asker {
	t.Helper()
	program := testexec.Command(t.command[0],
		append(slices.Clone(t.command[1:]), url, timeout, ca, tokenFile)...)
	program.Stderr = t.Output()
	input, err := program.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	output, err := program.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := program.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = input.Close()
		defer time.AfterFunc(10*time.Second, func() { _ = program.Process.Kill() }).Stop()
		if err := program.Wait(); err != nil {
			t.Errorf("client failed to exit cleanly: %v", err)
		}
	})
	return asker{t.T, input, bufio.NewReader(output)}
}

// lookFor skips the test if the interpreter or Python package is missing, except in CI.
func lookFor(t *testing.T, name, command string) {
	t.Helper()
	if name == "java" {
		installJava(t)
	}
	_, err := exec.LookPath(command)
	if err == nil && (name == "gevent" || name == "uvloop") {
		err = testexec.CommandContext(t.Context(), command, "-c", "import "+name).Run()
	}
	if err != nil && os.Getenv("CI") != "true" {
		t.Skip(err)
	}
}

// ask runs the given number of checks and returns the number allowed and the total duration.
func (a asker) ask(questions int, order string) (allowed int, took time.Duration) {
	a.t.Helper()
	fmt.Fprintln(a.input, questions, order)
	var milliseconds int
	if _, err := fmt.Fscanln(a.output, &allowed, &milliseconds); err != nil {
		a.t.Fatal(err)
	}
	return allowed, time.Duration(milliseconds) * time.Millisecond
}

const yes = `{"results": [{"permission": "news/email", "answer": {
	"allowed": true, "decision": "DECISION_ALLOW", "reason": "REASON_CONSENT"}}]}`

// TestSlowHeader checks that the timeout covers the whole response when the server sends its header
// one byte at a time.
func TestSlowHeader(t *testing.T) {
	t.Parallel()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = listener.Close() })
	go func() {
		for {
			connection, err := listener.Accept()
			if err != nil {
				return
			}
			go func() {
				defer connection.Close()
				for _, b := range []byte("HTTP/1.1 200 OK\r\nX: " + fmt.Sprintf("%0500d", 0)) {
					if _, err := connection.Write([]byte{b}); err != nil {
						return
					}
					time.Sleep(10 * time.Millisecond)
				}
			}()
		}
	}()
	eachLanguage(t, func(t language) {
		client := t.start("http://"+listener.Addr().String(), "0.2", "")
		if allowed, took := client.ask(1, "alone"); allowed > 0 || took > 2*time.Second {
			t.Errorf("got %d allowed checks after %s, want 0 after about 0.2s", allowed, took)
		}
	})
}

// TestBlackholedIdleConnections checks that every check succeeds after a firewall starts dropping
// all packets on the client's idle connections.
func TestBlackholedIdleConnections(t *testing.T) {
	t.Parallel()
	eachLanguage(t, func(t language) {
		var forgotten atomic.Bool
		var old sync.Map
		server := serveConnections(func(w http.ResponseWriter, r *http.Request) {
			_, _ = io.Copy(io.Discard, r.Body)
			if !forgotten.Load() {
				old.Store(connectionOf(r), true)
				time.Sleep(50 * time.Millisecond) // force one connection per check
			} else if _, isOld := old.Load(connectionOf(r)); isOld {
				<-r.Context().Done()
				return
			}
			_, _ = io.WriteString(w, yes)
		})
		t.Cleanup(server.CloseClientConnections)
		client := t.start(server.URL, "6", "")

		// The burst exceeds the clients' hedging budgets but doesn't make them open a stream.
		const burst = 28
		if allowed, _ := client.ask(burst, "together"); allowed != burst {
			t.Fatalf("initial burst: %d of %d checks were allowed, want all", allowed, burst)
		}
		forgotten.Store(true)
		for _, order := range []string{"together", "in-turn"} {
			if allowed, took := client.ask(burst, order); allowed != burst {
				t.Errorf("%d of %d checks were allowed within %s, want all", allowed, burst, took)
			}
		}
	})
}

// TestSlowFirstAttempt delays the response on an idle connection for more than half the timeout, so
// the client hedges on a new connection. The client must use the original response however the
// hedged attempt fails.
func TestSlowFirstAttempt(t *testing.T) {
	t.Parallel()
	for _, second := range []string{"hangs", "is closed", "has no handshake"} {
		t.Run(second, func(t *testing.T) {
			t.Parallel()
			eachLanguage(t, func(t language) {
				var requests, handshakes atomic.Int32
				tried, end := make(chan struct{}), make(chan struct{})
				try := sync.OnceFunc(func() { close(tried) })
				server := httptest.NewUnstartedServer(http.HandlerFunc(
					func(w http.ResponseWriter, r *http.Request) {
						_, _ = io.Copy(io.Discard, r.Body)
						switch requests.Add(1) {
						case 1:
						case 2:
							select {
							case <-tried:
								time.Sleep(100 * time.Millisecond) // the server is slow
							case <-end:
							}
						default:
							if try(); second == "hangs" {
								<-end
							}
							panic(http.ErrAbortHandler)
						}
						_, _ = io.WriteString(w, yes)
					}))
				server.TLS = &tls.Config{
					GetConfigForClient: func(*tls.ClientHelloInfo) (*tls.Config, error) {
						switch isHedge := handshakes.Add(1) > 1; {
						case isHedge && second == "has no handshake":
							try()
							<-end
						case isHedge:
							// On a busy machine, the client may give up on this handshake, and
							// never send the hedged request.
							time.AfterFunc(time.Second, try)
						}
						return nil, nil
					},
				}
				file := startTLS(t.T, server)
				client := t.start(server.URL, "6", file)
				defer close(end)
				if allowed, took := client.ask(2, "in-turn"); allowed != 2 {
					t.Errorf("got %d allowed checks in %s, want 2", allowed, took)
				}
			})
		})
	}
}

// TestCheckAfterTimeouts verifies that the first check after several timeouts succeeds. A client
// can't distinguish a server stall from a stall in its own process, so it must not fail fast.
func TestCheckAfterTimeouts(t *testing.T) {
	t.Parallel()
	eachLanguage(t, func(t language) {
		var works atomic.Bool
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			_, _ = io.Copy(io.Discard, r.Body)
			if !works.Load() {
				<-r.Context().Done()
			}
			_, _ = io.WriteString(w, yes)
		}))
		t.Cleanup(server.CloseClientConnections)

		client := t.start(server.URL, "1", "")
		client.ask(3, "together")

		works.Store(true)
		if allowed, _ := client.ask(1, "alone"); allowed != 1 {
			t.Error("the check after three timeouts was denied, want allowed")
		}
	})
}

// TestBurst verifies that 500 concurrent checks all succeed. The server answers none until 32 have
// arrived, so the client must open more connections, and must not drop the checks in its queue.
func TestBurst(t *testing.T) {
	t.Parallel()
	eachLanguage(t, func(t language) {
		if strings.HasSuffix(t.Name(), "/php") {
			t.Skip("PHP makes one check at a time")
		}

		const checks, concurrent = 500, 32
		var arrived atomic.Int32
		gate := make(chan struct{})
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			_, _ = io.Copy(io.Discard, r.Body)
			if arrived.Add(1) == concurrent {
				close(gate)
			}
			select {
			case <-gate:
				_, _ = io.WriteString(w, yes)
			case <-r.Context().Done():
			}
		}))
		t.Cleanup(server.CloseClientConnections)

		client := t.start(server.URL, "30", "")
		if allowed, took := client.ask(checks, "together"); allowed != checks {
			t.Errorf("%d of %d checks were allowed in %s, want all", allowed, checks, took)
		}
	})
}

// TestCARotation checks that clients reconnect after the CA file and the server certificate
// are rotated.
func TestCARotation(t *testing.T) {
	t.Parallel()
	eachLanguage(t, func(t language) {
		var certificate atomic.Pointer[tls.Certificate]
		file := filepath.Join(t.TempDir(), "ca.pem")
		renew := func() {
			authority := testca.New(t)
			files := authority.Issue(t, "api", func(c *x509.Certificate) {
				c.IPAddresses = []net.IP{net.IPv4(127, 0, 0, 1)}
			})
			pair, err := tls.LoadX509KeyPair(files.Cert, files.Key)
			if err != nil {
				t.Fatal(err)
			}
			certificate.Store(&pair)
			authority.WriteCertificate(t, file)
		}
		renew()
		server := httptest.NewUnstartedServer(http.HandlerFunc(
			func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, yes) }))
		server.TLS = &tls.Config{GetConfigForClient: func(*tls.ClientHelloInfo) (*tls.Config, error) {
			pair := []tls.Certificate{*certificate.Load()}
			return &tls.Config{Certificates: pair, SessionTicketsDisabled: true}, nil // simulate a restart
		}}
		server.Config.ErrorLog = log.New(io.Discard, "", 0) // silence certificate errors
		server.StartTLS()
		t.Cleanup(server.Close)
		client := t.start(server.URL, "5", file)
		if allowed, _ := client.ask(1, "alone"); allowed != 1 {
			t.Fatal("check before CA rotation was denied, want allowed")
		}
		renew()
		server.CloseClientConnections()
		if allowed, _ := client.ask(1, "alone"); allowed != 1 {
			t.Error("check after CA rotation was denied, want allowed")
		}
	})
}

// TestHandshakesAreLimited checks that clients limit concurrent TLS handshakes when the server
// accepts connections but never completes a handshake.
func TestHandshakesAreLimited(t *testing.T) {
	t.Parallel()
	eachLanguage(t, func(t language) {
		if strings.HasSuffix(t.Name(), "/php") {
			t.Skip("PHP makes one check at a time")
		}

		var open, peak atomic.Int32
		server := httptest.NewUnstartedServer(nil)
		server.TLS = &tls.Config{GetConfigForClient: func(c *tls.ClientHelloInfo) (*tls.Config, error) {
			peak.Store(max(peak.Load(), open.Add(1)))
			defer open.Add(-1)
			_, err := c.Conn.Read(make([]byte, 1)) // block until the client disconnects
			return nil, err
		}}
		ca := startTLS(t.T, server)

		// While handshakes are stalled, clients start about 20 new handshakes per second.
		const checks, limit = 100, 60
		t.start(server.URL, "1", ca).ask(checks, "together")
		if got := peak.Load(); got > limit {
			t.Errorf("%d checks started %d handshakes at once, want at most %d", checks, got, limit)
		}
	})
}

// TestStalledHandshakesBlockNoOthers simulates a load balancer that routes the first connections to
// a frozen server.
func TestStalledHandshakesBlockNoOthers(t *testing.T) {
	t.Parallel()
	eachLanguage(t, func(t language) {
		name := filepath.Base(t.Name())
		if name == "php" || name == "asyncio" || name == "uvloop" {
			t.Skip("this client opens at most four connections at a time, stalled or not")
		}

		var handshakes atomic.Int32
		end := make(chan struct{})
		defer close(end)
		server := httptest.NewUnstartedServer(http.HandlerFunc(
			func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, yes) }))
		server.TLS = &tls.Config{GetConfigForClient: func(*tls.ClientHelloInfo) (*tls.Config, error) {
			if handshakes.Add(1) <= 4 {
				<-end
			}
			return nil, nil
		}}

		ca := startTLS(t.T, server)
		if allowed, _ := t.start(server.URL, "8", ca).ask(12, "together"); allowed == 0 {
			t.Error("0 of 12 checks were allowed, want at least 1 despite the stalled handshakes")
		}
	})
}

// A TLS handshake continues after its check has timed out, and a later check uses the connection.
// Otherwise a busy client with a short timeout would never reach its fallback.
func TestHandshakeOutlastsTimeout(t *testing.T) {
	t.Parallel()
	eachLanguage(t, func(t language) {
		if strings.HasSuffix(t.Name(), "/php") {
			t.Skip("PHP does no I/O between calls")
		}

		url, ca := serveTLS(t.T, 300*time.Millisecond, func(w http.ResponseWriter, _ *http.Request) {
			_, _ = io.WriteString(w, yes)
		})
		client := t.start(url, "0.25", ca)
		testwait.For(t.T, "an answer", func() bool {
			allowed, _ := client.ask(1, "alone")
			return allowed == 1
		})
	})
}

// startTLS starts the server and returns the path of its certificate file.
func startTLS(t *testing.T, server *httptest.Server) string {
	t.Helper()
	server.Config.ErrorLog = log.New(io.Discard, "", 0) // silence handshake errors
	server.StartTLS()
	t.Cleanup(server.Close)

	file := filepath.Join(t.TempDir(), "ca.pem")
	ca := &pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw}
	if err := os.WriteFile(file, pem.EncodeToMemory(ca), 0o600); err != nil {
		t.Fatal(err)
	}
	return file
}
