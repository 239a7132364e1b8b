package clients_test

import (
	"bytes"
	"io"
	"net/http"
	"os"
	"os/exec"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/consentd/consentd/client/consenttest"
	"github.com/consentd/consentd/internal/test/testexec"
	"github.com/consentd/consentd/internal/test/testlong"
)

// TestPython runs the tests of the Python package in Python's development mode, which warns of
// unclosed connections and forgotten awaits.
func TestPython(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	runPython(t, "-m", "unittest", "consentd_test.py", "stream_test.py", "tables_test.py")
}

// TestPythonMemoizesRealResponses fails if a new field makes equal answers differ. Decoding each
// response would slow down every check.
func TestPythonMemoizesRealResponses(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	runPython(t, "-c", `
import sys
from consentd import Consentd, _replies

with Consentd(sys.argv[1], timeout=60) as client:
    for subject in "anna", "ben", "cara":
        client.record(subject, "refused", "news")
        client.check(subject, "news")
decoded = _replies._decode_check.cache_info().misses
assert decoded == 1, f"decoded {decoded} responses, want 1"
`, consenttest.Start(t, timedPolicy).URL)
}

func runPython(t *testing.T, args ...string) {
	t.Helper()
	python := runners["python"][0]
	if _, err := exec.LookPath(python); err != nil && os.Getenv("CI") != "true" {
		t.Skip(err)
	}
	args = append([]string{"-B", "-X", "dev"}, args...)
	command := testexec.CommandContext(t.Context(), python, args...)
	command.Dir = "python"
	out, err := command.CombinedOutput()
	if err != nil || strings.Contains(string(out), "Warning") {
		t.Errorf("python: got error %v, want no error and no warnings; output:\n%s", err, out)
	}
}

// TestPythonHangingConnections checks that a withdrawal succeeds despite 20 hung idle connections,
// such as connections dropped by a firewall.
func TestPythonHangingConnections(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	for name, program := range map[string]string{
		"threads": `
import sys
from concurrent.futures import ThreadPoolExecutor
from consentd import Consentd

names = [f"customer-{number}" for number in range(20)]
with Consentd(sys.argv[1], write_timeout=4) as client, ThreadPoolExecutor(20) as threads:
    list(threads.map(lambda name: client.withdraw(name, "news"), names))
    client.withdraw("anna", "news")
`,
		"asyncio": `
import asyncio, sys
from consentd import AsyncConsentd

async def main():
    async with AsyncConsentd(sys.argv[1], write_timeout=4) as client:
        names = [f"customer-{number}" for number in range(20)]
        await asyncio.gather(*(client.withdraw(name, "news") for name in names))
        await client.withdraw("anna", "news")

asyncio.run(main())
`,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var used sync.Map
			var opened atomic.Int64
			allOpen := make(chan struct{}) // closed once all 20 connections are open
			server := serveConnections(func(w http.ResponseWriter, r *http.Request) {
				_, _ = io.Copy(io.Discard, r.Body)
				if _, again := used.LoadOrStore(connectionOf(r), true); again {
					<-r.Context().Done()
					return
				}
				if opened.Add(1) == 20 {
					close(allOpen)
				}
				select {
				case <-allOpen:
					_, _ = io.WriteString(w, `{"revision": "AQ", "effects": ["EFFECT_APPLIED"]}`)
				case <-r.Context().Done():
				}
			})
			defer server.Close()
			runPython(t, "-c", program, server.URL)
		})
	}
}

// TestPythonLicense checks that the package has a copy of the license, because pip builds from the
// package directory alone.
func TestPythonLicense(t *testing.T) {
	t.Parallel()
	want, err := os.ReadFile("../LICENSE")
	if err != nil {
		t.Fatal(err)
	}
	if got, err := os.ReadFile("python/LICENSE"); err != nil || !bytes.Equal(got, want) {
		t.Errorf("python/LICENSE isn't a copy of the repository's LICENSE (%v)", err)
	}
}
