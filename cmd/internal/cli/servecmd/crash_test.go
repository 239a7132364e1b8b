package servecmd_test

import (
	"context"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/cmd/internal/cli/root"
	"github.com/consentd/consentd/cmd/internal/cli/servecmd"
	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/internal/test/testrace"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

func TestMain(m *testing.M) {
	servecmd.NewRoot = root.NewCommand
	// Set the export timeouts to one hour (in milliseconds) for TestCollectorUnavailable.
	for _, name := range []string{"OTEL_EXPORTER_OTLP_TIMEOUT", "OTEL_BSP_EXPORT_TIMEOUT"} {
		if err := os.Setenv(name, "3600000"); err != nil {
			panic(err)
		}
	}
	clitest.Main(m, root.Main, root.Run)
}

// TestDrain stops the server under load. Every request must succeed or fail with Unavailable or
// Canceled, and no acknowledged write may be lost.
func TestDrain(t *testing.T) {
	t.Parallel()
	data := filepath.Join(t.TempDir(), "data")
	p := clitest.Checked.Replica(t, data)
	load := startLoad(t, p.Addr, "drain")
	load.waitWrites(t, 50)
	p.Stop(t)
	acknowledged := load.stop()
	for _, err := range load.failures {
		if code := status.Code(err); code != codes.Unavailable && code != codes.Canceled {
			t.Errorf("WriteEvents() during shutdown = %v, want Unavailable or Canceled", err)
		}
	}
	p = clitest.Plain.Replica(t, data)
	clitest.CheckWithdrawn(t, p.Addr, acknowledged)
}

// TestKill repeatedly kills the server under load and restarts it on the same data directory. No
// acknowledged write may be lost. Two independent replicas run in parallel, because startup is
// mostly idle time.
func TestKill(t *testing.T) {
	testlong.Skip(t)
	cycles := 12
	if !testlong.Full() {
		cycles = 3
	}
	for _, name := range []string{"one", "two"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			killRepeatedly(t, name, cycles)
		})
	}
}

func killRepeatedly(t *testing.T, name string, cycles int) {
	t.Helper()
	data := filepath.Join(t.TempDir(), "data")
	var acknowledged []string
	began := time.Now()
	for cycle := range cycles {
		p := clitest.Plain.Replica(t, data)
		clitest.CheckWithdrawn(t, p.Addr, acknowledged)
		load := startLoad(t, p.Addr, fmt.Sprintf("%s-%d", name, cycle))
		load.waitWrites(t, 1+cycle*37%100) // vary the kill point per cycle
		p.Kill(t)
		acknowledged = append(acknowledged, load.stop()...)
	}
	p := clitest.Plain.Replica(t, data)
	clitest.CheckWithdrawn(t, p.Addr, acknowledged)
	t.Logf(
		"killed %d times in %s: %d acknowledged writes, none lost", cycles,
		time.Since(began).Round(time.Second), len(acknowledged),
	)
}

// load writes continuously from several goroutines.
type load struct {
	cancel  func()
	callers sync.WaitGroup
	count   chan struct{} // receives one value per acknowledged write

	mutex        sync.Mutex
	acknowledged []string
	failures     []error
}

// startLoad starts eight goroutines that withdraw the consents of new subjects.
func startLoad(t *testing.T, addr, name string) *load {
	t.Helper()
	records := consentv1.NewRecordServiceClient(clitest.Dial(t, addr))
	stop := make(chan struct{})
	l := &load{count: make(chan struct{}, 1<<20)}
	l.cancel = sync.OnceFunc(func() { close(stop) })
	for caller := range 8 {
		l.callers.Go(func() {
			for i := 0; ; i++ {
				select {
				case <-stop:
					return
				default:
				}
				if subject := fmt.Sprintf("%s-%d-%d", name, caller, i); !l.write(
					t.Context(), records, subject,
				) {
					return
				}
			}
		})
	}
	t.Cleanup(func() { l.stop() })
	return l
}

// write records a withdrawal for subject. It returns false once the server has stopped.
func (l *load) write(
	ctx context.Context, records consentv1.RecordServiceClient, subject string,
) bool {
	_, err := records.WriteEvents(ctx,
		&consentv1.WriteEventsRequest{Events: []*consentv1.Event{{
			Subject: subject, Kind: consentv1.EventKind_EVENT_KIND_WITHDRAWN,
			Scope: &consentv1.Scope{Permissions: []string{"newsletter/email"}},
		}}})
	l.mutex.Lock()
	defer l.mutex.Unlock()
	if err != nil {
		l.failures = append(l.failures, err)
		return false
	}
	l.acknowledged = append(l.acknowledged, subject)
	l.count <- struct{}{}
	return true
}

// waitWrites waits for a number of acknowledged writes.
func (l *load) waitWrites(t *testing.T, writes int) {
	t.Helper()
	late := time.After(clitest.Timeout)
	for range writes {
		select {
		case <-l.count:
		case <-late:
			t.Fatalf("timed out waiting for %d acknowledged writes", writes)
		}
	}
}

// stop stops the writers and returns the subjects whose withdrawal was acknowledged.
func (l *load) stop() []string {
	l.cancel()
	l.callers.Wait()
	l.mutex.Lock()
	defer l.mutex.Unlock()
	return l.acknowledged
}

// damages lists ways to corrupt a file. Each function reports whether it changed the file.
var damages = []struct {
	name string
	do   func(path string, contents []byte) (bool, error)
}{
	{"emptied", func(path string, contents []byte) (bool, error) {
		return len(contents) > 0, os.Truncate(path, 0)
	}},
	{"cut", func(path string, contents []byte) (bool, error) {
		return len(contents) > 1, os.Truncate(path, int64(len(contents)/2))
	}},
	{"flipped", func(path string, contents []byte) (bool, error) {
		if len(contents) == 0 {
			return false, nil
		}
		contents[len(contents)/3] ^= 0x10
		return true, os.WriteFile(path, contents, 0o600)
	}},
	{"deleted", func(path string, _ []byte) (bool, error) { return true, os.Remove(path) }},
	{"a directory", func(path string, _ []byte) (bool, error) {
		if err := os.Remove(path); err != nil {
			return false, err
		}
		return true, os.Mkdir(path, 0o700)
	}},
}

// TestStartWithDamagedFiles applies a sample of corruptions to the files of a data directory. The
// replica must either start with all acknowledged data, or report the damaged file and a remedy.
func TestStartWithDamagedFiles(t *testing.T) {
	testrace.Skip(t)
	testlong.Skip(t)
	t.Parallel()
	whole := filepath.Join(t.TempDir(), "data")
	writeTestData(t, whole)
	share := 6 // only 1 in share combinations is tested
	if !testlong.Full() {
		share = 24
	}
	var refused atomic.Int64
	t.Run("each", func(t *testing.T) {
		for i, name := range filesIn(t, whole) {
			for j, damage := range damages {
				if (i+j)%share != 0 {
					continue
				}
				t.Run(name+" "+damage.name, func(t *testing.T) {
					t.Parallel()
					data := filepath.Join(t.TempDir(), "data")
					if err := os.CopyFS(data, os.DirFS(whole)); err != nil {
						t.Fatal(err)
					}
					path := filepath.Join(data, name)
					contents, err := os.ReadFile(path)
					if err != nil {
						t.Fatal(err)
					}
					if changed, err := damage.do(path, contents); err != nil {
						t.Fatal(err)
					} else if changed && !startsOrRefuses(t, data, path) {
						refused.Add(1)
					}
				})
			}
		}
	})
	if refused.Load() < 30/int64(share) {
		t.Errorf("replica refused to start in %d cases, want at least %d", refused.Load(), 30/share)
	}
}

// writeTestData runs a replica that writes before and after a snapshot, and once more after a
// restart.
func writeTestData(t *testing.T, data string) {
	t.Helper()
	p := clitest.Plain.Replica(t, data)
	clitest.GrantSubject(t, p.Addr, "before")
	clitest.Must(t, p.Addr, "cluster", "snapshot")
	clitest.GrantSubject(t, p.Addr, "after")
	p.Stop(t)
	p = clitest.Plain.Replica(t, data)
	clitest.GrantSubject(t, p.Addr, "last")
	p.Stop(t)
}

func filesIn(t *testing.T, dir string) (names []string) {
	t.Helper()
	if err := fs.WalkDir(os.DirFS(dir), ".", func(name string, d fs.DirEntry, err error) error {
		if err == nil && !d.IsDir() {
			names = append(names, name)
		}
		return err
	}); err != nil {
		t.Fatal(err)
	}
	return names
}

func startsOrRefuses(t *testing.T, data, path string) (started bool) {
	t.Helper()
	p := clitest.Plain.StartReplica(t, "unix://"+filepath.Join(clitest.ShortDir(t), "s.sock"), data)
	select {
	case <-p.Log.Ready:
		for _, subject := range []string{"before", "after", "last"} {
			if got := clitest.Run(
				t, "check", subject, "newsletter/email", "--addr", p.Addr,
			); !strings.Contains(got.Stdout, "UNCONFIRMED") {
				t.Errorf("check %s after the restart = %+v, want UNCONFIRMED", subject, got)
			}
		}
		p.Kill(t)
		return true
	case <-p.Log.Done:
	}
	code, text := p.Wait(t), p.Log.Text.String()
	last := text[strings.LastIndex(text, "consentd: ")+1:]
	for fault, is := range map[string]bool{
		fmt.Sprint("ends with exit code ", code): code != cli.ExitFailed,
		"doesn't say where":                      !strings.Contains(last, filepath.Dir(path)),
		"doesn't say what to do": !containsOne(
			last, "cluster restore", "copy it from another replica",
		),
		"says what is for developers": containsOne(
			text, "goroutine", "detail carrier", ".go:",
		),
	} {
		if is {
			t.Errorf("startup failure %s; log:\n%s", fault, text)
		}
	}
	return false
}

func containsOne(text string, parts ...string) bool {
	return slices.ContainsFunc(parts, func(part string) bool {
		return strings.Contains(text, part)
	})
}
