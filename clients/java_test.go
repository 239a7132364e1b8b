package clients_test

import (
	"bufio"
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/consentd/consentd/client/consenttest"
	"github.com/consentd/consentd/internal/test/testca"
	"github.com/consentd/consentd/internal/test/testexec"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/internal/test/testwait"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

const javaSources = "java/src/main/java/io/github/consentd/"

// javaProject is a temporary copy of clients/java, in which Maven builds the client for all tests.
var javaProject string

func TestMain(m *testing.M) {
	var err error
	if javaProject, err = os.MkdirTemp("", "consentd-java-"); err != nil {
		log.Fatal(err)
	}
	defer os.RemoveAll(javaProject)

	runners["java"] = javaProgram("Cases")
	askers["java"] = javaProgram("Asker")
	if hasJavaTools() {
		lateConsents["java"] = javaProgram("LateConsent")
	}
	m.Run()
}

// javaProgram returns the command for a program in java/src/test, which uses the built jar.
func javaProgram(class string) []string {
	jars := filepath.Join(javaProject, "target", "*")
	programs := filepath.Join(javaProject, "target", "test-classes")
	return []string{
		"java", "-XX:TieredStopAtLevel=1", "-cp", jars + ":" + programs, "io.github.consentd." + class,
	}
}

// hasJavaTools reports whether Debian's packages for an offline build are installed. CI needs them.
func hasJavaTools() bool {
	_, err := exec.LookPath("mvn")
	for _, artifact := range []string{
		"org/junit/jupiter",
		"org/apache/maven/plugins/maven-compiler-plugin/3.10.1",
		"org/apache/maven/plugins/maven-install-plugin/3.1.0",
		"org/apache/maven/plugins/maven-jar-plugin/3.3.0",
		"org/apache/maven/plugins/maven-resources-plugin/3.3.0",
		"org/apache/maven/plugins/maven-surefire-plugin/2.22.3",
	} {
		if err == nil {
			_, err = os.Stat("/usr/share/maven-repo/" + artifact)
		}
	}
	return err == nil || os.Getenv("CI") == "true"
}

func maven(args ...string) error {
	command := testexec.Command("mvn", append([]string{"-B", "-q", "-s", "debian.xml"}, args...)...)
	command.Dir = javaProject
	command.Env = append(os.Environ(), "MAVEN_OPTS=-XX:TieredStopAtLevel=1 -XX:+UseSerialGC")
	if out, err := command.CombinedOutput(); err != nil {
		return fmt.Errorf("mvn %v: %w\n%s", args, err, out)
	}
	return nil
}

var buildJava = sync.OnceValue(func() error {
	copySources := exec.Command("cp", "-R",
		"java/pom.xml", "java/debian.xml", "java/LICENSE", "java/src", javaProject)
	if out, err := copySources.CombinedOutput(); err != nil {
		return fmt.Errorf("failed to copy the Java sources: %w\n%s", err, out)
	}
	return maven("install", "-DskipTests")
})

// installJava builds the jar and the test programs, or skips the test.
func installJava(t *testing.T) {
	t.Helper()
	testlong.SkipUnlessFull(t)
	if !hasJavaTools() {
		t.Skip("Debian 12's Maven plugins aren't installed: .ci/run installs them")
	}
	if err := buildJava(); err != nil {
		t.Fatal(err)
	}
}

// TestJava runs the JUnit tests, including those that need a server.
func TestJava(t *testing.T) {
	t.Parallel()
	installJava(t)
	server := consenttest.Start(t, "purposes: {news: {bases: [consent]}, ads: {bases: [consent]}}")

	// Under the race detector, a list of 50,000 ids can take longer than the default bound.
	_, err := consentv1.NewClusterServiceClient(server.Conn()).SetMaxStaleness(t.Context(),
		&consentv1.SetMaxStalenessRequest{MaxStaleness: durationpb.New(time.Minute)})
	if err != nil {
		t.Fatal(err)
	}

	if err := maven("surefire:test", "-Dconsentd.url="+server.URL); err != nil {
		t.Error(err)
	}
}

// serveTLS starts a server whose certificate is only for localhost, and whose handshakes take at
// least the given time. It returns the URL and the CA file.
func serveTLS(t *testing.T, latency time.Duration, handler http.HandlerFunc) (string, string) {
	t.Helper()
	files := testca.New(t).Issue(t, "api", func(c *x509.Certificate) {
		c.DNSNames, c.IPAddresses = []string{"localhost"}, nil
	})
	certificate, err := tls.LoadX509KeyPair(files.Cert, files.Key)
	if err != nil {
		t.Fatal(err)
	}

	server := httptest.NewUnstartedServer(handler)
	server.TLS = &tls.Config{GetConfigForClient: func(*tls.ClientHelloInfo) (*tls.Config, error) {
		time.Sleep(latency)
		return &tls.Config{Certificates: []tls.Certificate{certificate}}, nil
	}}
	server.Config.ErrorLog = log.New(io.Discard, "", 0) // silence handshake errors
	server.StartTLS()
	t.Cleanup(server.Close)
	return strings.Replace(server.URL, "127.0.0.1", "localhost", 1), files.CA
}

func TestJavaVirtualThreadsShareTLSStream(t *testing.T) {
	t.Parallel()
	lookFor(t, "java", "java21")

	var requests atomic.Int32
	answer := strings.ReplaceAll(yes, "\n", "")
	ids := regexp.MustCompile(`"correlation_id":\d+`)
	url, ca := serveTLS(t, 0, func(w http.ResponseWriter, r *http.Request) {
		requests.Add(1)
		if r.URL.Path == "/v1/check" {
			_, _ = io.WriteString(w, yes)
			return
		}

		w.Header().Set("Connection", "close")
		stream := http.NewResponseController(w)
		_ = stream.EnableFullDuplex()
		fmt.Fprintln(w)
		for lines := bufio.NewScanner(r.Body); lines.Scan(); _ = stream.Flush() {
			for _, id := range ids.FindAllString(lines.Text(), -1) {
				fmt.Fprintf(w, `{"result":{%s,"check":%s}}`+"\n", id, answer)
			}
		}
	})

	java := language{t, slices.Replace(javaProgram("Asker"), 0, 1, "java21")}
	client := java.start(url, "120", ca)
	const checks = 300
	testwait.For(t, "checks without a new request", func() bool {
		before := requests.Load()
		if allowed, _ := client.ask(checks, "virtual"); allowed != checks {
			t.Fatalf("%d checks were allowed, want %d", allowed, checks)
		}
		return requests.Load() == before
	})
}

// TestJavaVerifiesHostName checks that the client rejects a trusted certificate issued for a
// different host. SSLEngine accepts such certificates by default.
func TestJavaVerifiesHostName(t *testing.T) {
	t.Parallel()
	installJava(t)
	var requests atomic.Int32
	byName, ca := serveTLS(t, 0, func(w http.ResponseWriter, _ *http.Request) {
		requests.Add(1)
		_, _ = io.WriteString(w, yes)
	})
	byAddress := strings.Replace(byName, "localhost", "127.0.0.1", 1)

	java := language{t, askers["java"]}
	if allowed, _ := java.start(byAddress, "30", ca).ask(1, "alone"); allowed != 0 {
		t.Error("a certificate for localhost was accepted for 127.0.0.1")
	}
	if got := requests.Load(); got != 0 {
		t.Errorf("server with a mismatched certificate got %d requests, want 0", got)
	}

	if allowed, _ := java.start(byName, "30", ca).ask(1, "alone"); allowed != 1 {
		t.Error("a certificate for localhost was rejected for localhost")
	}
}

// TestJavaDeadlineIncludesDNS checks that the timeout covers DNS lookups. Lookups hang because the
// JVM's hosts file is a FIFO with no writer.
func TestJavaDeadlineIncludesDNS(t *testing.T) {
	t.Parallel()
	installJava(t)
	hosts := filepath.Join(t.TempDir(), "hosts")
	if err := exec.CommandContext(t.Context(), "mkfifo", hosts).Run(); err != nil {
		t.Fatal(err)
	}

	java := language{t, slices.Insert(javaProgram("Asker"), 1, "-Djdk.net.hosts.file="+hosts)}
	if allowed, _ := java.start("http://consentd.test", "0.2", "").ask(2, "in-turn"); allowed != 0 {
		t.Errorf("%d checks were allowed, want 0", allowed)
	}
}

// TestJavaVirtualThreads blocks 400 virtual threads on each of three servers whose checks hang.
// Other virtual threads must still be scheduled and get a connection for their withdrawals.
func TestJavaVirtualThreads(t *testing.T) {
	t.Parallel()
	lookFor(t, "java", "java21")

	const servers = 3
	args := append([]string{"-XX:ActiveProcessorCount=2"}, javaProgram("HungServers")[1:]...)
	for range servers {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			_, _ = io.Copy(io.Discard, r.Body)
			if r.URL.Path != "/v1/events" {
				<-r.Context().Done()
			}
			_, _ = io.WriteString(w, `{"revision": "AQAA", "effects": ["EFFECT_APPLIED"]}`)
		}))
		t.Cleanup(server.Close)
		args = append(args, server.URL)
	}

	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	out, err := testexec.CommandContext(ctx, "java21", args...).CombinedOutput()
	if err != nil {
		t.Fatalf("the withdrawals didn't finish: %v\n%s", err, out)
	}

	var descriptors, threads int
	if _, err := fmt.Sscan(string(out), &descriptors, &threads); err != nil {
		t.Fatalf("failed to parse HungServers output: %v\n%s", err, out)
	}
	if descriptors > 256*servers || threads > 64 {
		t.Errorf("got %d descriptors and %d threads, want at most %d and 64",
			descriptors, threads, 256*servers)
	}
}
