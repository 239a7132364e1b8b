package console_test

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

	"github.com/consentd/consentd/cmd/consentd/internal/root"
	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/testca"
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

// start runs the command until the test ends, or until stop, which returns its exit code. It
// returns the link that the command prints.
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
	testwait.For(t, "the link", func() bool {
		link = regexp.MustCompile(`https?://\S+`).FindString(messages.String())
		return link != "" && strings.Contains(messages.String(), "Ctrl-C")
	})
	return link, messages, stop
}

// TestDeployedSettings starts the console with the settings of its unit, and other files.
func TestDeployedSettings(t *testing.T) {
	t.Parallel()
	files := testca.New(t).Issue(t, "console.example.net")
	link, _, _ := start(t, "--config", "../../../../deploy/systemd/console.yaml", "--no-browser",
		"--addr", "unix://"+t.TempDir()+"/none", "--listen", "127.0.0.1:0",
		"--ca", files.CA, "--tls-cert", files.Cert, "--tls-key", files.Key)
	if !strings.HasPrefix(link, "https://console.example.net:") {
		t.Errorf("the link is %s", link)
	}
}

func TestConsoleServesItsLink(t *testing.T) {
	t.Parallel()
	link, messages, stop := start(t, "--addr", "unix://"+t.TempDir()+"/none")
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
			t.Errorf("%s: status %d", address, reply.StatusCode)
		}
	}
	if !strings.Contains(messages.String(), "sign-in links are single-use") {
		t.Errorf("there is no next link:\n%s", messages.String())
	}
	if code := stop(); code != 0 {
		t.Errorf("exit code %d, want 0:\n%s", code, messages.String())
	}
}

func TestConsoleRefusesNetworkWithoutTLS(t *testing.T) {
	t.Parallel()
	for _, address := range []string{"0.0.0.0:0", ":0", "192.0.2.1:0"} { // refused before it listens
		got := clitest.Run(t, "console", "--listen", address)
		if got.Code != cli.ExitUsage || !strings.Contains(got.Stderr, "--tls-cert") {
			t.Errorf("--listen %s: exit code %d:\n%s", address, got.Code, got.Stderr)
		}
	}
}

func TestConsoleRefusesUnknownCountry(t *testing.T) {
	t.Parallel()
	got := clitest.Run(t, "console", "--country", "XX")
	if got.Code != cli.ExitUsage || !strings.Contains(got.Stderr, "use two letters, such as DE") {
		t.Errorf("exit code %d:\n%s", got.Code, got.Stderr)
	}
}
