package checkcmd

import (
	"bufio"
	"bytes"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/consentd/consentd/cache/nearcache"
	"github.com/consentd/consentd/client"
	"github.com/consentd/consentd/client/consenttest"
	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/test/clitest"
)

const watchPolicy = `
purposes:
  newsletter: {direct_marketing: true, bases: [consent], expires_after: 1d, channels: {email: }}
`

// runningWatch is a "watch -o ndjson" command running in the test process.
type runningWatch struct {
	lines chan watchLine
	end   func() clitest.Result
}

// startWatch runs the command until end is called, or the test ends.
func startWatch(t *testing.T, addr string, args ...string) *runningWatch {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	stdout, in := io.Pipe()
	w := &runningWatch{lines: make(chan watchLine, 100)}
	var stderr bytes.Buffer
	ended := make(chan int, 1)
	go func() {
		ended <- clitest.RunCommand(
			ctx, append([]string{"watch", "-o", "ndjson"}, args...), strings.NewReader("anna\n"), in,
			&stderr, func() []string { return clitest.SettingsFor(t, addr) },
		)
		in.Close()
	}()
	go func() {
		defer close(w.lines)
		for scanner := bufio.NewScanner(stdout); scanner.Scan(); {
			var line watchLine
			if err := json.Unmarshal(scanner.Bytes(), &line); err != nil || line.Time == "" {
				t.Errorf("Unmarshal(%q) = %v, want a valid line with a timestamp",
					scanner.Text(), err)
			}
			line.Time = ""
			w.lines <- line
		}
	}()
	w.end = sync.OnceValue(func() clitest.Result {
		cancel()
		for range w.lines { // drain so that the command doesn't block
		}
		return clitest.Result{Code: <-ended, Stderr: stderr.String()}
	})
	return w
}

// next returns the next line as "type subject reason cause".
func (w *runningWatch) next(t *testing.T) string {
	t.Helper()
	select {
	case line, open := <-w.lines:
		if !open {
			t.Fatalf("watch exited unexpectedly: %+v", w.end())
		}
		allowed := line.Reason == "CONSENT" || line.Reason == "LEGITIMATE_INTEREST"
		if line.Subject != "" && *line.Allowed != allowed {
			t.Errorf("allowed = %t for reason %s, want %t", *line.Allowed, line.Reason, allowed)
		}
		return strings.TrimSpace(strings.Join(
			[]string{line.Type, line.Subject, line.Reason, string(line.Cause)}, " "))
	case <-time.After(clitest.Timeout):
		t.Fatal("timed out waiting for watch output")
		return ""
	}
}

func (w *runningWatch) want(t *testing.T, lines ...string) {
	t.Helper()
	for _, want := range lines {
		got := w.next(t)
		for got == "current" && want != got { // skip heartbeats
			got = w.next(t)
		}
		if got != want {
			t.Fatalf("watch line = %q, want %q", got, want)
		}
	}
}

// waitFor reads output until it sees one of the given lines.
func (w *runningWatch) waitFor(t *testing.T, lines ...string) {
	t.Helper()
	for !slices.Contains(lines, w.next(t)) {
	}
}

// TestWatch checks that watch reports changes caused by events, expiry, policy updates and edits to
// the id list.
func TestWatch(t *testing.T) {
	t.Parallel()
	addr := clitest.ShareServer(t) // allows stale reads, so load can't interrupt watch
	clitest.Must(t, addr, "policy", "apply", clitest.WriteFile(t, "policy.yaml", watchPolicy))
	grant := func(subject string, age time.Duration) {
		t.Helper()
		clitest.Must(t, addr, "record", "grant", subject, "newsletter/email", "--notice-version",
			"1", "--method", "web_form", "--source", "shop", "--proof", "forms/"+rand.Text(),
			"--at", time.Now().Add(-age).Format(time.RFC3339Nano))
	}
	grant("anna@example.com", time.Hour)
	ids := clitest.WriteFile(t, "ids.txt",
		"anna@example.com\nben\n\nben\ncustomer-undefined\nAnna@Example.com\n")
	w := startWatch(t, addr, "newsletter/email", "--ids", ids)
	w.want(t, "answer anna@example.com CONSENT", "answer ben NO_CONSENT",
		"answer Anna@Example.com CONSENT", "current")

	clitest.Must(t, addr, "record", "withdraw", "anna@example.com", "newsletter/email")
	w.want(t, "change anna@example.com WITHDRAWN event", "change Anna@Example.com WITHDRAWN event")

	for _, left := range []time.Duration{2 * time.Second, clitest.Timeout / 2} {
		grant("ben", 24*time.Hour-left)
		got := w.next(t)
		for got == "current" {
			got = w.next(t)
		}
		if got == "change ben CONSENT event" {
			w.want(t, "change ben EXPIRED time")
			break
		}
		if got != "change ben EXPIRED event" || left == clitest.Timeout/2 { // already expired
			t.Fatalf("watch output = %q, want a grant to take effect before it expires", got)
		}
	}

	policy := clitest.WriteFile(t, "policy.yaml", strings.Replace(watchPolicy, "1d", "2d", 1))
	clitest.Must(t, addr, "policy", "apply", policy)
	w.want(t, "change ben CONSENT policy")

	if err := os.Remove(ids); err != nil { // watch keeps using the previous list
		t.Fatal(err)
	}
	clitest.Must(t, addr, "record", "withdraw", "ben", "newsletter/email")
	w.want(t, "change ben WITHDRAWN event")
	if err := os.WriteFile(ids, []byte("ben\nclara\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	w.want(t, "answer ben WITHDRAWN", "answer clara NO_CONSENT", "current")

	if got := w.end(); got.Code != cli.ExitDone || !strings.Contains(got.Stderr, "unset variable") {
		t.Errorf("watch = %+v, want success with an \"unset variable\" warning", got)
	}
}

// TestWatchRequiresBuckets checks that watch fails if the replica returns no buckets, because it
// would miss every opt-out.
func TestWatchRequiresBuckets(t *testing.T) {
	t.Parallel()
	s := consenttest.Start(t, watchPolicy)
	near, err := client.NewNearCache(nearcache.Options{Conn: s.Conn(), MaxBytes: watchCacheBytes})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(near.Close)
	var out bytes.Buffer
	w := &watcher{
		server: s.Client, near: near, tenantName: cli.DefaultTenant,
		list:     &watchList{subjects: []string{"anna", "ben"}},
		question: client.Segment{Permission: "newsletter/email"},
		out: newWatchOutput(&cli.Context{Process: cli.Process{Stdout: &out},
			Format: cli.FormatNDJSON}),
	}
	if err := w.waitReady(t.Context(), clitest.Timeout); err != nil {
		t.Fatal(err)
	}
	if err := w.begin(t.Context()); !errors.Is(err, consent.ErrUpgrade) {
		t.Errorf("begin() = %v, want ErrUpgrade", err)
	}
}

// TestWatchInterruption kills and restarts the only replica during a watch. A busy machine may
// cause additional interruptions.
func TestWatchInterruption(t *testing.T) {
	t.Parallel()
	data := filepath.Join(t.TempDir(), "data")
	p := clitest.Plain.Replica(t, data)
	w := startWatch(t, p.Addr, "newsletter/post", "--ids", "-")
	w.waitFor(t, "answer anna NO_RELATIONSHIP")
	p.Kill(t)
	w.waitFor(t, "interrupted")
	p = clitest.Plain.ReplicaAt(t, p.Addr, data)
	w.waitFor(t, "answer anna NO_RELATIONSHIP")
	clitest.Must(t, p.Addr, "record", "set", "anna", "relationship=customer")
	w.waitFor(t, "change anna LEGITIMATE_INTEREST event", "answer anna LEGITIMATE_INTEREST")
	if got := w.end(); got.Code != cli.ExitDone {
		t.Errorf("watch = %+v, want success", got)
	}
}

func TestWatchErrors(t *testing.T) {
	t.Parallel()
	s := consenttest.Start(t, watchPolicy)
	ids := clitest.WriteFile(t, "ids.txt", "anna\n")
	for _, tt := range []struct {
		args []string
		code int
		want string
	}{
		{[]string{"newsletter/email"}, cli.ExitUsage, "missing --ids"},
		{[]string{"newsletter/email", "--ids", "nowhere.txt"}, cli.ExitFailed, "nowhere.txt"},
		{[]string{"newsletter/mail", "--ids", ids}, cli.ExitFailed, "newsletter/email"},
		{[]string{"newsletter/email", "--ids", ids, "-o", "yaml"}, cli.ExitUsage, "ndjson"},
		{[]string{"newsletter/email", "--ids", ids, "--tenant", "other"}, cli.ExitFailed,
			"UNKNOWN_TENANT"},
	} {
		got := clitest.Ask(t, s.Addr, slices.Concat([]string{"watch"}, tt.args)...)
		if got.Code != tt.code || !strings.Contains(got.Stderr, tt.want) {
			t.Errorf("watch %q = %+v, want exit code %d and %q on stderr",
				tt.args, got, tt.code, tt.want)
		}
	}
}
