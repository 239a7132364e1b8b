package logs

import (
	"bytes"
	"errors"
	"io"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func textFormat(output io.Writer, level slog.Leveler) slog.Handler {
	return slog.NewTextHandler(output, &slog.HandlerOptions{Level: level})
}

// output is a writer that can be made to block or fail. It needs no locking, because a Queue never
// writes concurrently.
type output struct {
	bytes.Buffer
	hangs chan struct{} // Write blocks until this is closed, unless nil
	err   error
}

func (o *output) Write(p []byte) (int, error) {
	if o.hangs != nil {
		<-o.hangs
	}
	if o.err != nil {
		n, _ := o.Buffer.Write(p[:1])
		return n, o.err
	}
	return o.Buffer.Write(p)
}

// TestQueueDropsLinesWithoutRoom logs to a blocked output. Writes must not block. Once the output
// unblocks, the accepted lines must be written, followed by a count of the dropped lines.
func TestQueueDropsLinesWithoutRoom(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		out := &output{hangs: make(chan struct{})}
		q := NewQueue(out, textFormat)
		line, accepted := []byte(strings.Repeat("x", 1023)+"\n"), 0
		for range queueBytes/len(line) + 7 {
			if n, err := q.Write(line); err == nil {
				accepted++
			} else if n != 0 || !errors.Is(err, errDropped) {
				t.Fatalf("Write() to a full queue = %d, %v, want 0, errDropped", n, err)
			}
		}
		if accepted != queueBytes/len(line) {
			t.Errorf("queue accepted %d lines, want %d", accepted, queueBytes/len(line))
		}
		began := time.Now()
		if q.Flush(); time.Since(began) != flushTimeout {
			t.Errorf("Flush() with a blocked output took %s, want %s",
				time.Since(began), flushTimeout)
		}
		close(out.hangs)
		q.Flush()
		q.Logger(slog.LevelInfo).With("component", "raft").Info("went on")
		q.Flush()
		lines := strings.Split(strings.TrimSpace(out.String()), "\n")
		if len(lines) != accepted+2 || !strings.Contains(lines[accepted], "lines=7") ||
			!strings.HasSuffix(lines[accepted+1], `msg="went on" component=raft`) {
			t.Errorf("got %d lines ending in %q, want %d ending in the drop count and the new "+
				"message", len(lines), lines[len(lines)-2:], accepted+2)
		}
	})
}

// TestQueueRetriesFailedWrites uses an output that fails temporarily, like a broken pipe or a full
// disk. The failed write is retried. Until it succeeds, new lines are rejected with errDropped.
func TestQueueRetriesFailedWrites(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		out := &output{err: io.ErrClosedPipe}
		q := NewQueue(out, textFormat)
		if _, err := q.Write([]byte("first\n")); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		if _, err := q.Write([]byte("lost\n")); !errors.Is(err, errDropped) {
			t.Errorf("Write() while the output is failing = %v, want errDropped", err)
		}
		out.err = nil
		q.Flush()
		if _, err := q.Write([]byte("last\n")); err != nil {
			t.Error(err)
		}
		q.Flush()
		got := out.String()
		if !strings.HasPrefix(got, "first\n") || !strings.HasSuffix(got, "\nlast\n") ||
			strings.Contains(got, "lost") || strings.Count(got, "lines=1") != 1 {
			t.Errorf("log = %q, want \"first\", a report of one dropped line, and \"last\"", got)
		}
	})
}
