package listcmd

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/consentd/consentd/client"
	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/cmd/internal/cli/timeflag"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/internal/test/testwait"
	"github.com/consentd/consentd/lists"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// runningFollow is an "import - --follow" command running in the test process.
type runningFollow struct {
	in        *io.PipeWriter
	positions chan string
	stderr    lockedBuffer
	stop      context.CancelFunc
	ended     chan int
}

type lockedBuffer struct {
	mu   sync.Mutex
	text bytes.Buffer
}

func (b *lockedBuffer) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.text.Write(p)
}

func (b *lockedBuffer) String() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.text.String()
}

func startFollow(t *testing.T, addr string, args ...string) *runningFollow {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	stdin, in := io.Pipe()
	stdout, out := io.Pipe()
	f := &runningFollow{
		in: in, positions: make(chan string, 10_000), stop: cancel, ended: make(chan int, 1),
	}
	env := clitest.SettingsFor(t, addr)
	go func() {
		code := clitest.RunCommand(
			ctx, append([]string{"import", "-", "--follow"}, args...), stdin, out, &f.stderr,
			func() []string { return env },
		)
		out.Close()
		stdin.Close()
		f.ended <- code
	}()
	go func() {
		defer close(f.positions)
		for lines := bufio.NewScanner(stdout); lines.Scan(); {
			f.positions <- lines.Text()
		}
	}()
	return f
}

func (f *runningFollow) send(t *testing.T, lines ...string) {
	t.Helper()
	if _, err := io.WriteString(f.in, strings.Join(lines, "\n")+"\n"); err != nil {
		t.Fatalf("failed to write to the command's stdin: %v; stderr:\n%s", err, f.stderr.String())
	}
}

func (f *runningFollow) want(t *testing.T, positions ...string) {
	t.Helper()
	for _, want := range positions {
		select {
		case got := <-f.positions:
			if got != want {
				t.Fatalf("acknowledged position = %q, want %q; stderr:\n%s",
					got, want, f.stderr.String())
			}
		case <-time.After(clitest.Timeout):
			t.Fatalf("timed out waiting for position %q; stderr:\n%s", want, f.stderr.String())
		}
	}
}

// finish closes the input stream and returns the exit code and stderr.
func (f *runningFollow) finish() (code int, stderr string) {
	f.in.Close()
	return <-f.ended, f.stderr.String()
}

const noTime time.Duration = -1 // age of an event without a timestamp

// eventLine returns an NDJSON line with a stream position and an event for clitest.Subject.
func eventLine(position, kind string, age time.Duration) string {
	at := ""
	if age != noTime {
		at = `"occurred_at": "` + time.Now().Add(-age).Format(time.RFC3339Nano) + `", `
	}
	return fmt.Sprintf(`{"position": %q, "event": {"subject": %q, "kind": %q, %s"scope": `+
		`{"permissions": ["newsletter/phone"]}, "evidence": {"notice_version": 3, `+
		`"method": "WEB_FORM", "source": "shop", "reference": %[1]q}}}`,
		position, clitest.Subject, kind, at)
}

func wantAnswer(t *testing.T, addr, reason string) {
	t.Helper()
	got := clitest.Ask(t, addr, "check", clitest.Subject, "newsletter/phone", "--fully-consistent")
	if !slices.Contains(strings.Fields(got.Stdout), reason) {
		t.Errorf("check output = %q, want it to contain %s", got.Stdout, reason)
	}
}

// TestFollow checks that events are recorded while the pipe stays open, and that replaying the
// stream is idempotent.
func TestFollow(t *testing.T) {
	t.Parallel()
	addr := clitest.ShareServer(t)
	f := startFollow(t, addr)
	yes, no := eventLine("1", "GRANTED", time.Hour), eventLine("2", "WITHDRAWN", 10*time.Minute)
	again := eventLine("3", "GRANTED", 10*time.Second)
	f.send(t, "\ufeff"+yes)
	f.want(t, "1")
	wantAnswer(t, addr, "CONSENT")
	f.send(t, no)
	f.want(t, "2")
	wantAnswer(t, addr, "WITHDRAWN")
	f.send(t, yes, `{"position": {"offset": 7, "partition": 0}}`)
	f.want(t, "1", `{"offset":7,"partition":0}`)
	wantAnswer(t, addr, "WITHDRAWN")
	f.send(t, again, "", yes, no)
	f.want(t, "3", "1", "2")
	wantAnswer(t, addr, "CONSENT")

	// An opt-out without a timestamp is always a new event, even if it is identical to the previous
	// one.
	for _, proof := range []string{"forms/1", "forms/2"} {
		f.send(t, eventLine("4", "WITHDRAWN", noTime))
		f.want(t, "4")
		wantAnswer(t, addr, "WITHDRAWN")
		clitest.Must(t, addr, slices.Concat(
			[]string{"record", "grant", clitest.Subject, "newsletter/phone"}, clitest.ProofArgs,
			[]string{"--at", time.Now().Format(time.RFC3339Nano), "--proof", proof})...)
		wantAnswer(t, addr, "CONSENT")
	}
	code, stderr := f.finish()
	if code != cli.ExitDone ||
		!strings.Contains(stderr, "8 events recorded, 0 rejected (to undo it: ") {
		t.Errorf("import --follow exit code = %d, want 0 with 8 events recorded:\n%s", code, stderr)
	}
	_, number, _ := strings.Cut(stderr, "--undo ")
	number, _, _ = strings.Cut(number, ")")

	const withdrawal = "WITHDRAWN"
	before := clitest.Must(t, addr, "subject", "history", clitest.Subject)
	clitest.Must(t, addr, "import", "--undo", number)
	after := clitest.Must(t, addr, "subject", "history", clitest.Subject)
	if !strings.Contains(before, withdrawal) || strings.Contains(after, withdrawal) {
		t.Errorf("history = %q before the undo and %q after, want %s only before",
			before, after, withdrawal)
	}
}

// TestFollowUnusableLines sends lines that can't be recorded. The import continues only if the bad
// line is definitely a consent.
func TestFollowUnusableLines(t *testing.T) {
	t.Parallel()
	addr := clitest.ShareServer(t)
	first, last := eventLine("a", "WITHDRAWN", time.Hour), eventLine("c", "WITHDRAWN", 0)
	unreadable := []string{
		`may be an opt-out, and can't be recorded: `, "restart after position a",
	}
	tests := []struct {
		name, line string
		goesOn     bool
		want       []string
	}{
		{"a consent without a time", eventLine("b", "GRANTED", noTime), true, []string{"(NO_TIME)"}},
		{"a consent from tomorrow", eventLine("b", "GRANTED", -24*time.Hour), true, []string{"(FUTURE_TIME)"}},
		{
			"an unknown permission", strings.Replace(eventLine("b", "GRANTED", 0), "/phone", "/x", 1),
			true, []string{"(UNKNOWN_PERMISSION)"},
		},
		{"an unknown kind", eventLine("b", "WITHDRAW", 0), false, unreadable},
		{"no kind", eventLine("b", "", 0), false, unreadable},
		{"a fact without a time", eventLine("b", "ATTRIBUTES_SET", noTime), false, unreadable},
		{"a refused fact", eventLine("b", "ATTRIBUTES_SET", time.Second), false, unreadable},
		{"a line that is cut off", eventLine("b", "WITHDRAWN", 0)[:90], false, unreadable},
		{"a deleted row", `{"position": "b", "event": null}`, false, unreadable},
		{"no JSON", "anna@example.com", false, unreadable},
		{"another key", `{"position": "b", "Event": {}}`, false, unreadable},
		{"a long line", strings.Repeat("x", maxStreamLine), false, append(unreadable, "256 KiB")},
		{
			"a message that the source can't read", `{"position": "b", "error": "no key"}`, false,
			append(unreadable, "(position b) may be", "recorded: no key.", "start after it"),
		},
		{
			"a failed source", `{"error": "no database"}`, false,
			[]string{"the event producer reported an error: no database. Restart after position a"},
		},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			f := startFollow(t, addr)
			go io.WriteString(f.in, first+"\n"+tt.line+"\n"+last+"\n")
			f.want(t, "a")
			wantCode := cli.ExitFailed
			if tt.goesOn {
				f.want(t, "b", "c")
				f.in.Close()
				wantCode = cli.ExitDone
			}
			code := <-f.ended
			if _, more := <-f.positions; more || code != wantCode {
				t.Errorf("exit code = %d, extra positions = %t, want %d, false",
					code, more, wantCode)
			}
			for _, want := range tt.want {
				if !strings.Contains(f.stderr.String(), want) {
					t.Errorf("stderr = %q, want it to contain %q", f.stderr.String(), want)
				}
			}
		})
	}
}

// TestFollowUnusableLineDuringOutage checks that the error doesn't advise skipping a line while an
// earlier opt-out isn't recorded.
func TestFollowUnusableLineDuringOutage(t *testing.T) {
	t.Parallel()
	f := startFollow(t, "unix://"+filepath.Join(clitest.ShortDir(t), "s.sock"))
	go io.WriteString(f.in, eventLine("a", "WITHDRAWN", 0)+"\n"+eventLine("b", "", 0)+"\n")

	code := <-f.ended
	stderr := f.stderr.String()
	if code != cli.ExitFailed || !strings.Contains(stderr, "Don't skip it yet") ||
		strings.Contains(stderr, "start after it") {
		t.Errorf("import --follow exit code = %d, want ExitFailed and a warning not to skip the "+
			"line:\n%s", code, stderr)
	}
}

// TestFollowThroughOutage kills and restarts the server during an import. On a signal, the command
// exits after recording every line that it has read.
func TestFollowThroughOutage(t *testing.T) {
	t.Parallel()
	data, addr := t.TempDir(), "unix://"+filepath.Join(clitest.ShortDir(t), "s.sock")
	f := startFollow(t, addr)
	f.send(t, eventLine("1", "GRANTED", time.Minute))
	waiting := func() bool { return strings.Contains(f.stderr.String(), "waiting") }
	testwait.For(t, "a message about the server", waiting)
	server := clitest.Plain.ReplicaAt(t, addr, data)
	f.want(t, "1")
	server.Kill(t)
	f.stderr.mu.Lock()
	f.stderr.text.Reset()
	f.stderr.mu.Unlock()
	f.send(t, eventLine("2", "WITHDRAWN", time.Second))
	testwait.For(t, "a message about the outage", func() bool {
		return strings.Contains(f.stderr.String(),
			"waiting to retry (no events lost): lost the connection to "+addr)
	})
	clitest.Plain.ReplicaAt(t, addr, data)
	f.want(t, "2")
	wantAnswer(t, addr, "WITHDRAWN")
	f.stop()
	if code := <-f.ended; code != cli.ExitDone ||
		!strings.Contains(f.stderr.String(), "writes resumed") {
		t.Errorf("import --follow exit code = %d, want 0 and \"writes resumed\":\n%s",
			code, f.stderr.String())
	}
}

// TestFollowClockAhead sends consents with slightly future timestamps. Each consent is delayed
// until its timestamp and then recorded, unless an opt-out arrives first.
func TestFollowClockAhead(t *testing.T) {
	t.Parallel()
	addr := clitest.ShareServer(t)
	f := startFollow(t, addr)
	const lead = -500 * time.Millisecond
	f.send(t, eventLine("1", "GRANTED", lead))
	f.want(t, "1")
	wantAnswer(t, addr, "CONSENT")
	f.send(t, eventLine("2", "GRANTED", 2*lead))
	clitest.Must(t, addr, "record", "withdraw", clitest.Subject, "newsletter/phone")
	f.want(t, "2")
	wantAnswer(t, addr, "WITHDRAWN")
	f.send(t, eventLine("3", "GRANTED", lead)) // delayed, so the opt-out is recorded first
	f.send(t, eventLine("4", "WITHDRAWN", lead-time.Millisecond))
	f.want(t, "3", "4")
	wantAnswer(t, addr, "WITHDRAWN")
	if code, stderr := f.finish(); code != cli.ExitDone || strings.Contains(stderr, "waiting") ||
		strings.Contains(stderr, "restored") {
		t.Errorf("import --follow exit code = %d, want 0 without retry or restore warnings:\n%s",
			code, stderr)
	}
}

// TestFollowUncoveredDenial sends opt-outs for a permission and a tenant that no policy covers.
// Such an opt-out stops the command on every run until a policy covers the name. A consent is
// retried until the policy exists.
func TestFollowUncoveredDenial(t *testing.T) {
	t.Parallel()
	addr := clitest.ShareServer(t)
	ends := func(f *runningFollow, wants ...string) {
		t.Helper()
		code := <-f.ended
		for _, want := range wants {
			if _, more := <-f.positions; more || code != cli.ExitUncovered ||
				!strings.Contains(f.stderr.String(), want) {
				t.Errorf("import --follow exit code = %d, want ExitUncovered, no more positions, "+
					"and %q:\n%s", code, want, f.stderr.String())
			}
		}
	}
	misspelt := strings.Replace(eventLine("b", "WITHDRAWN", time.Minute), "newsletter/", "newsleter/", 1)
	for range 2 {
		f := startFollow(t, addr)
		f.send(t, eventLine("a", "WITHDRAWN", time.Hour))
		f.want(t, "a")
		go io.WriteString(f.in, misspelt+"\n"+eventLine("c", "WITHDRAWN", 0)+"\n")
		ends(f, `line 2 (position b): no policy covers the permission "newsleter/phone"`,
			"restart after position a")
	}

	yes, no := eventLine("1", "GRANTED", time.Hour), eventLine("2", "WITHDRAWN", time.Minute)
	tenant := fmt.Sprint("no_policy_yet_", time.Now().UnixNano()) // the server is shared
	f := startFollow(t, addr, "--tenant", tenant)
	f.send(t, yes)
	testwait.For(t, "a message about the policy", func() bool {
		return strings.Contains(f.stderr.String(), "retry (no events lost): unknown tenant")
	})
	f.send(t, no)
	ends(f, `line 2 (position 2): tenant "`+tenant+`" has no policy`,
		"restart from the same position")
	f = startFollow(t, addr, "--tenant", tenant)
	f.send(t, yes)
	testwait.For(t, "a message about the policy of a tenant with a denial", func() bool {
		return strings.Contains(f.stderr.String(), `retry (no events lost): tenant "`+tenant)
	})
	clitest.Must(t, addr, "policy", "apply", clitest.ShopPolicy, "--tenant", tenant)
	f.want(t, "1")
	f.send(t, no)
	f.want(t, "2")
	if code, stderr := f.finish(); !strings.Contains(stderr, "2 events recorded, 0 rejected") {
		t.Errorf("import --follow = exit code %d, stderr %q, want 2 events recorded, 0 rejected",
			code, stderr)
	}
}

// denialServer accepts only blocking events while isFull is set, like a replica with a full disk.
type denialServer struct {
	importServer
	refusal error
	mu      sync.Mutex
	isFull  bool
	epoch   uint64
	rows    []uint64 // accepted row numbers
	refused []uint64 // rejected row numbers
}

func (s *denialServer) ImportEvents(stream consentv1.RecordService_ImportEventsServer) error {
	if _, err := stream.Recv(); err != nil {
		return err
	}
	var refused error
	for {
		message, err := stream.Recv()
		if errors.Is(err, io.EOF) {
			return refused
		}
		if err != nil {
			return err
		}
		s.mu.Lock()
		reply := &consentv1.ImportEventsResponse{
			Revision: consent.Revision{Epoch: 1 + s.epoch, Index: 1}.String(),
		}
		for _, row := range message.GetRows().GetRows() {
			result := &consentv1.ImportRowResult{Row: row.GetRow()}
			if s.isFull && !timeflag.IsDenial(row.GetEvents()[0]) {
				refused = s.refusal
				s.refused = append(s.refused, row.GetRow())
				result.Status = status.Convert(refused).Proto()
			} else {
				result.Effects = []consentv1.Effect{consentv1.Effect_EFFECT_APPLIED}
				s.rows = append(s.rows, row.GetRow())
			}
			reply.Results = append(reply.Results, result)
			reply.AcknowledgedRow = row.GetRow()
		}
		s.mu.Unlock()
		if err := stream.Send(reply); err != nil {
			return err
		}
	}
}

// TestFollowRecordsDenialsFirst sends a consent and a withdrawal while the server accepts only
// blocking events. The positions are printed only after both events are recorded.
func TestFollowRecordsDenialsFirst(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	for reason, code := range map[string]codes.Code{
		"STORAGE_FULL": codes.ResourceExhausted, "RESTORING": codes.Unavailable,
		"UPGRADE_REPLICAS": codes.FailedPrecondition,
	} {
		t.Run(reason, func(t *testing.T) {
			t.Parallel()
			s := &denialServer{refusal: clitest.StatusError(t, code, reason, "only denials"), isFull: true}
			f := startFollow(t, clitest.StartFake(t, func(g *grpc.Server) {
				consentv1.RegisterRecordServiceServer(g, s)
			}), "--timeout", "1s")
			f.send(t, eventLine("1", "GRANTED", time.Hour))
			testwait.For(t, "a message", func() bool {
				return strings.Contains(f.stderr.String(), "only denials")
			})
			f.send(t, eventLine("2", "WITHDRAWN", time.Minute))
			testwait.For(t, "the withdrawal", func() bool {
				s.mu.Lock()
				defer s.mu.Unlock()
				return len(s.rows) > 0 && s.rows[0] == 2
			})
			if len(f.positions) > 0 {
				t.Errorf("the position %s was printed before its event was recorded", <-f.positions)
			}
			s.mu.Lock()
			s.isFull, s.epoch = false, 1
			s.mu.Unlock()
			f.want(t, "1", "2")
			if code, stderr := f.finish(); code != cli.ExitDone ||
				!strings.Contains(stderr, "a backup was restored") {
				t.Errorf("import --follow exit code = %d, want 0 and \"a backup was "+
					"restored\":\n%s", code, stderr)
			}
		})
	}
}

// TestFollowDropsFullBacklog checks that a withdrawal is recorded even if the preceding lines
// overflow the backlog.
func TestFollowDropsFullBacklog(t *testing.T) {
	t.Parallel()
	s := &denialServer{
		refusal: clitest.StatusError(t, codes.ResourceExhausted, "STORAGE_FULL", "only denials"),
	}
	setFull := func(isFull bool) {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.isFull = isFull
	}
	f := startFollow(t, clitest.StartFake(t, func(g *grpc.Server) {
		consentv1.RegisterRecordServiceServer(g, s)
	}))
	f.send(t, eventLine("1", "GRANTED", 2*time.Hour))
	f.want(t, "1")

	setFull(true)
	f.send(t, eventLine("2", "GRANTED", time.Hour))
	testwait.For(t, "a message", func() bool {
		return strings.Contains(f.stderr.String(), "only denials")
	})

	// Line 3 comes from a slow clock, so it must be resent after the consent in line 2.
	const filler, last = 120_000, 120_005
	go fmt.Fprintf(f.in, "%s\n%s\n%s%s\n", eventLine("3", "WITHDRAWN", time.Hour+time.Minute),
		eventLine("4", "GRANTED", time.Minute), strings.Repeat(`{"position": "x"}`+"\n", filler),
		eventLine("last", "WITHDRAWN", time.Second))
	testwait.For(t, "the last withdrawal", func() bool {
		s.mu.Lock()
		defer s.mu.Unlock()
		return slices.Contains(s.rows, last)
	})

	setFull(false)
	code, stderr := <-f.ended, f.stderr.String()
	_, afterDrop, _ := strings.Cut(stderr, "the backlog of 100000 lines is full")
	if code != 1 || !strings.HasSuffix(afterDrop, "restart after position 1\n") ||
		strings.Contains(afterDrop, "no events lost") {
		t.Errorf("import --follow exit code = %d, want 1 and the resume position:\n%s",
			code, stderr)
	}
	if position, found := <-f.positions; found {
		t.Errorf("got position %s, want no acknowledgement after an unwritten line", position)
	}
	if want := []uint64{1, 3, last, 2, 2, 3}; !slices.Equal(s.rows, want) {
		t.Errorf("recorded lines = %v, want %v", s.rows, want)
	}
	if slices.Contains(s.refused, 4) {
		t.Errorf("consent lines sent to the full server = %v, want only the probe (line 2)",
			s.refused)
	}
}

// TestFollowStaysInItsCluster checks that a running import fails if a different cluster takes over
// the server's address.
func TestFollowStaysInItsCluster(t *testing.T) {
	t.Parallel()
	addr := "unix://" + filepath.Join(clitest.ShortDir(t), "s.sock")
	serve := func(t *testing.T) {
		t.Helper()
		clitest.LaunchServer(addr, "--data-dir", t.TempDir(), "--policy", clitest.ShopPolicy).
			StopAfter(t).Log.WaitReady(t)
	}
	f := startFollow(t, addr)
	t.Run("own cluster", func(t *testing.T) {
		serve(t)
		f.send(t, eventLine("1", "GRANTED", time.Hour))
		f.want(t, "1")
	})
	serve(t)
	f.send(t, eventLine("2", "WITHDRAWN", time.Minute))
	code, stderr := f.finish()
	if code == cli.ExitDone || !strings.Contains(stderr, "but this client uses cluster") ||
		strings.Contains(stderr, "restored") {
		t.Errorf("import --follow exit code = %d, want a cluster mismatch error:\n%s", code, stderr)
	}
	if position, found := <-f.positions; found {
		t.Errorf("got position %s, want no acknowledgement from a different cluster", position)
	}
	wantAnswer(t, addr, "NO_CONSENT")
}

func TestFollowRefusesOtherInput(t *testing.T) {
	for _, args := range [][]string{
		{}, {"events.ndjson"}, {"-", "--dry-run"}, {"-", "--permission", "newsletter/email"},
		{"-", "--format", "csv"}, {"-", "--at", "2026-01-02"},
	} {
		got := clitest.Run(t, append([]string{"import", "--follow"}, args...)...)
		want := "--follow requires standard input"
		if len(args) > 1 {
			want = args[1] + " can't be combined with --follow"
		}
		if got.Code != cli.ExitUsage || !strings.Contains(got.Stderr, want) {
			t.Errorf("import --follow %q = %+v, want a usage error containing %q", args, got, want)
		}
	}
}

// FuzzStreamLine checks that a successfully parsed line contains either an event with a subject,
// kind and time, or only a position.
func FuzzStreamLine(f *testing.F) {
	for _, seed := range []string{
		eventLine("1", "GRANTED", 0), eventLine("1", "WITHDRAWN", noTime), `{"position": "1"}`, `{}`, `[]`,
		`{"subject": "a", "kind": "SUPPRESSED"}`, `{"position": [1, 2], "event": null}`, `{"event": {}`,
		`{"event": {"subject": "a", "kind": "ERASED"}, "event": {}}`, `{"position": "a\nb"} {}`,
	} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		line := parseStreamLine([]byte(text), lists.Options{Format: lists.NDJSON})
		if strings.ContainsAny(line.position, "\r\n") {
			t.Errorf("position = %q, want no line breaks", line.position)
		}
		event := line.event
		switch {
		case line.err != nil:
		case event == nil && !strings.Contains(text, "position"),
			event != nil && (event.GetSubject() == "" || event.GetKind() == 0 || event.OccurredAt == nil):
			t.Errorf("parseStreamLine(%q) = %v, want an error for an incomplete event", text, event)
		}
	})
}

// TestFollowClockBehind sends a consent and an opt-out with an earlier timestamp, in both orders.
func TestFollowClockBehind(t *testing.T) {
	t.Parallel()
	const old = 48 * time.Hour
	line := func(kind string, age time.Duration) string { return eventLine("p", kind, age) }
	yes, no := line("GRANTED", old), line("WITHDRAWN", old+time.Second)
	later := line("GRANTED", old-6*time.Minute)
	otherID := strings.Replace(no, "anna@", "hanna@", 1)
	behind := line("WITHDRAWN", old+time.Minute)
	otherBehind := strings.Replace(behind, "anna@", "hanna@", 1)
	link := fmt.Sprintf(`{"subject": %q, "kind": "LINKED", "linked": ["h%[1]s"], "occurred_at": %q}`,
		clitest.Subject, time.Now().Add(-2*old).Format(time.RFC3339))
	kind := func(kind string) string { return strings.Replace(no, "WITHDRAWN", kind, 1) }
	erased := strings.Replace(kind("ERASED"), `"permissions": ["newsletter/phone"]`, "", 1)
	var others []string // more lines than fit in one message
	for i := range 1200 {
		others = append(others, strings.Replace(yes, clitest.Subject, fmt.Sprint("other-", i), 1))
	}
	// Prepend filler lines, because the first lines of a stream may be sent unbatched.
	batch := func(lines ...string) []string { return slices.Concat(others[:20], lines) }
	addr := clitest.ShareServer(t)
	tests := []struct {
		name string
		runs [][]string // input lines for each run
		want string
	}{
		{"at once", [][]string{{yes, no}}, "WITHDRAWN"},
		{"a minute behind", [][]string{batch(yes, behind)}, "WITHDRAWN"},
		{"a linked id, a minute behind", [][]string{{link}, batch(yes, otherBehind)}, "WITHDRAWN"},
		{"between two consents", [][]string{batch(yes, behind, line("GRANTED", old-time.Minute))},
			"CONSENT"},
		{"far apart", [][]string{slices.Concat([]string{yes}, others, []string{no})}, "WITHDRAWN"},
		{"after a restart", [][]string{{yes}, {no}}, "WITHDRAWN"},
		{"sent again", [][]string{{yes, no}, {yes, others[0]}}, "WITHDRAWN"},
		{"another spelling", [][]string{{strings.Replace(yes, "anna@", "Anna@", 1), no}}, "WITHDRAWN"},
		{"an old opt-out", [][]string{{yes, line("WITHDRAWN", old+6*time.Minute)}}, "CONSENT"},
		{"an old opt-out later", [][]string{{yes}, {line("WITHDRAWN", old+6*time.Minute)}}, "CONSENT"},
		{"the opt-out first", [][]string{{no, yes}}, "WITHDRAWN"},
		{"the opt-out far ahead", [][]string{slices.Concat([]string{no}, others, []string{yes})}, "WITHDRAWN"},
		{"only the opt-out was recorded", [][]string{{no}, {yes, no}}, "WITHDRAWN"},
		{"a refusal first", [][]string{{kind("REFUSED"), yes}}, "REFUSED"},
		{"an erasure first", [][]string{{erased, yes}}, "DENY"},
		{"an invalid consent first", [][]string{{kind("INVALIDATED"), yes}}, "CONSENT"},
		{"another permission", [][]string{{strings.Replace(no, "/phone", "/email", 1), yes}}, "CONSENT"},
		{"a linked id", [][]string{{link}, {yes, otherID}}, "WITHDRAWN"},
		{"a linked id first", [][]string{{link, otherID}, {link, yes}}, "WITHDRAWN"},
		{"a new link", [][]string{{yes}, {link, otherID}}, "WITHDRAWN"},
		{"a sign-up that is confirmed soon", [][]string{{no, line("GRANTED", old-15*time.Second)}},
			"CONSENT"},
		{"a consent from far ahead, sent again", [][]string{{no},
			{line("GRANTED", old-30*time.Second)}, {no}}, "WITHDRAWN"},
		{"a new consent", [][]string{{no, later}}, "CONSENT"},
		{"a new consent, sent again", [][]string{{no, yes, later}, {no}, {no, yes, later}}, "CONSENT"},
	}
	for i, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			own := fmt.Sprintf("nna-%d@", i) // the cases share a tenant
			for _, lines := range tt.runs {
				f := startFollow(t, addr)
				f.send(t, strings.ReplaceAll(strings.Join(lines, "\n"), "nna@", own))
				if code, stderr := f.finish(); code != cli.ExitDone {
					t.Fatalf("import --follow exit code = %d, want 0:\n%s", code, stderr)
				}
			}
			got := clitest.Ask(t, addr, "check", strings.Replace(clitest.Subject, "nna@", own, 1),
				"newsletter/phone", "--fully-consistent")
			if !strings.Contains(got.Stdout, " "+tt.want) {
				t.Errorf("check output = %q, want it to contain %s", got.Stdout, tt.want)
			}
		})
	}
}

// TestLinkLaterInSameMessage sends a consent, an opt-out dated a minute earlier under another id,
// and then a link between the two ids. The server writes a message's links first. The test uses the
// SDK because batching in --follow depends on timing.
func TestLinkLaterInSameMessage(t *testing.T) {
	t.Parallel()
	const old = 48 * time.Hour
	addr := clitest.StartServer(t)
	importLive(t, addr, []string{
		eventLine("1", "GRANTED", old),
		strings.Replace(eventLine("2", "WITHDRAWN", old+time.Minute), "anna@", "hanna@", 1),
		fmt.Sprintf(`{"subject": %q, "kind": "LINKED", "linked": ["h%[1]s"], "occurred_at": %q}`,
			clitest.Subject, time.Now().Add(-2*old).Format(time.RFC3339)),
	})
	wantAnswer(t, addr, "WITHDRAWN")
}

// TestLinkAfterSlowClock sends a consent and an opt-out under two ids, in one message or in two.
// The opt-out is dated a minute before the consent, and the ids are linked afterwards.
func TestLinkAfterSlowClock(t *testing.T) {
	t.Parallel()
	const old = 48 * time.Hour
	grant := eventLine("1", "GRANTED", old)
	optOut := strings.Replace(eventLine("2", "WITHDRAWN", old+time.Minute), "anna@", "hanna@", 1)

	for name, tt := range map[string]struct {
		imports [][]string
		want    string
	}{
		"one message":       {[][]string{{grant, optOut}}, "WITHDRAWN"},
		"two messages":      {[][]string{{grant}, {optOut}}, "WITHDRAWN"},
		"the opt-out first": {[][]string{{optOut, grant}}, "CONSENT"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			addr := clitest.StartServer(t)
			for _, texts := range tt.imports {
				importLive(t, addr, texts)
			}
			clitest.Must(t, addr, "record", "link", clitest.Subject, "h"+clitest.Subject)
			wantAnswer(t, addr, tt.want)
		})
	}
}

// importLive sends lines as one message of a live import.
func importLive(t *testing.T, addr string, texts []string) {
	t.Helper()
	sdk := clitest.SDK(t, addr, client.WithTimeout(clitest.Timeout))

	var lines []*streamLine
	for i, text := range texts {
		line := parseStreamLine([]byte(text), lists.Options{Format: lists.NDJSON, Now: time.Now()})
		if line.err != nil {
			t.Fatal(line.err)
		}
		line.number = uint64(i + 1)
		lines = append(lines, &line)
	}

	for _, err := range sdk.Import(t.Context(), importRows(lines), client.ImportOptions{Live: true}) {
		if err != nil {
			t.Fatal(err)
		}
	}
}

// TestFollowClockBehindOtherSource streams an opt-out under a linked id, dated just before a
// consent from another source. The opt-out wins with --follow, whereas a plain import orders events
// by timestamp.
func TestFollowClockBehindOtherSource(t *testing.T) {
	t.Parallel()
	addr := clitest.ShareServer(t)
	clitest.Must(t, addr, "record", "link", "customer-1", clitest.Subject)
	clitest.Must(t, addr, append([]string{"record", "grant", clitest.Subject, "newsletter/phone"},
		clitest.ProofArgs...)...)
	file := filepath.Join(t.TempDir(), "events.ndjson")
	if err := os.WriteFile(file, fmt.Appendf(nil, `{"subject": %q, "kind": "WITHDRAWN", "occurred_at": %q}`,
		clitest.Subject, time.Now().Add(-time.Minute).Format(time.RFC3339)), 0o600); err != nil {
		t.Fatal(err)
	}
	clitest.Must(t, addr, "import", file, "--format", "ndjson")
	wantAnswer(t, addr, "CONSENT")
	f := startFollow(t, addr)
	f.send(t, strings.Replace(eventLine("1", "WITHDRAWN", time.Minute), clitest.Subject, "customer-1", 1))
	f.want(t, "1")
	wantAnswer(t, addr, "WITHDRAWN")
	f.send(t, eventLine("2", "WITHDRAWN", 0), eventLine("3", "GRANTED", -time.Second))
	f.want(t, "2", "3")
	f.send(t, `{"subject": "anna", "kind": "GRANTED"}`)
	if _, stderr := f.finish(); !strings.Contains(stderr, "(position 3): rejected: ") ||
		!strings.Contains(stderr, "line 4 (after position 3): rejected: ") ||
		!strings.Contains(stderr, "less than ten seconds after an opt-out") {
		t.Errorf("stderr = %q, want both consents reported as rejected", stderr)
	}
}
