package consolecmd_test

import (
	"bytes"
	"context"
	"io"
	"net/http"
	"net/http/cookiejar"
	"regexp"
	"strings"
	"sync"
	"testing"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/cmd/internal/cli/root"
	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/testca"
	"github.com/consentd/consentd/internal/test/testnet"
	"github.com/consentd/consentd/internal/test/testwait"
)

func TestMain(m *testing.M) { clitest.Main(m, root.Main, root.Run) }

// lockedBuffer is a buffer that a test reads while a command writes to it.
type lockedBuffer struct {
	mutex sync.Mutex
	text  bytes.Buffer
}

func (b *lockedBuffer) Write(p []byte) (int, error) {
	b.mutex.Lock()
	defer b.mutex.Unlock()
	return b.text.Write(p)
}

func (b *lockedBuffer) String() string {
	b.mutex.Lock()
	defer b.mutex.Unlock()
	return b.text.String()
}

// start runs the console until the test ends or stop is called, and returns the printed link. stop
// returns the exit code.
func start(t *testing.T, args ...string) (link string, messages *lockedBuffer, stop func() int) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	messages = &lockedBuffer{}
	ended := make(chan int, 1)
	go func() {
		ended <- clitest.RunCommand(
			ctx, append([]string{"console"}, args...), strings.NewReader(""), io.Discard, messages,
			func() []string { return nil },
		)
	}()
	stop = sync.OnceValue(func() int {
		cancel()
		return <-ended
	})
	t.Cleanup(func() { stop() })
	testwait.For(t, "the console URL", func() bool {
		link = regexp.MustCompile(`https?://\S+`).FindString(messages.String())
		return link != "" && strings.Contains(messages.String(), "Ctrl-C")
	})
	return link, messages, stop
}

// TestDeployedSettings starts the console with the config file of its systemd unit, overriding the
// file paths.
func TestDeployedSettings(t *testing.T) {
	t.Parallel()
	files := testca.New(t).Issue(t, "console.example.net")
	link, _, _ := start(t, "--config", "../../../../deploy/systemd/console.yaml", "--no-browser",
		"--addr", "unix://"+testnet.SocketPath(t), "--listen", "127.0.0.1:0",
		"--ca", files.CA, "--tls-cert", files.Cert, "--tls-key", files.Key)
	if !strings.HasPrefix(link, "https://console.example.net:") {
		t.Errorf("console link = %s, want prefix https://console.example.net:", link)
	}
}

func TestConsoleServesItsLink(t *testing.T) {
	t.Parallel()
	link, messages, stop := start(t, "--addr", "unix://"+testnet.SocketPath(t))
	jar, _ := cookiejar.New(nil)
	browser := http.Client{Jar: jar}
	address, _, _ := strings.Cut(link, "/open")
	for _, address := range []string{link, address + "/people"} {
		reply, err := browser.Get(address)
		if err != nil {
			t.Fatal(err)
		}
		reply.Body.Close()
		if reply.StatusCode != http.StatusOK {
			t.Errorf("GET %s: status = %d, want 200", address, reply.StatusCode)
		}
	}
	if !strings.Contains(messages.String(), "sign-in links are single-use") {
		t.Errorf("console output = %q, want a new single-use sign-in link", messages.String())
	}
	if code := stop(); code != 0 {
		t.Errorf("console exit code = %d, want 0:\n%s", code, messages.String())
	}
}

func TestConsoleRefusesNetworkWithoutTLS(t *testing.T) {
	t.Parallel()
	for _, address := range []string{"0.0.0.0:0", ":0", "192.0.2.1:0"} { // never bound
		got := clitest.Run(t, "console", "--listen", address)
		if got.Code != cli.ExitUsage || !strings.Contains(got.Stderr, "--tls-cert") {
			t.Errorf("console --listen %s: exit code = %d, want a usage error that suggests "+
				"--tls-cert:\n%s", address, got.Code, got.Stderr)
		}
	}
}

func TestConsoleRefusesUnknownCountry(t *testing.T) {
	t.Parallel()
	got := clitest.Run(t, "console", "--country", "XX")
	if got.Code != cli.ExitUsage || !strings.Contains(got.Stderr, "use two letters, such as DE") {
		t.Errorf("console --country XX: exit code = %d, want a usage error about the country "+
			"code:\n%s", got.Code, got.Stderr)
	}
}
