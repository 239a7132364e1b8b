package logs

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"slices"
	"strings"
	"sync"
	"time"
)

const (
	queueBytes    = 1 << 20                // capacity of a Queue, about 5,000 lines
	retryInterval = 100 * time.Millisecond // delay after a failed write
	flushTimeout  = time.Second            // how long Flush waits
)

// errDropped is returned for a dropped line.
var errDropped = errors.New("log line dropped: the log output is blocked or failing")

// Queue writes lines asynchronously to an output that may block or fail, such as a pipe or a file
// on a full disk. Only Flush waits for the output.
//
// When the queue is full, new lines are dropped, and replaced by a count. Dropping the oldest would
// lose the start of an incident, and break the guarantee that an accepted line is written unless
// the process exits first. Audit logging relies on that: it logs before acting, and aborts on an
// error.
type Queue struct {
	output io.Writer
	format Format

	mu      sync.Mutex
	entries []queueEntry
	size    int           // bytes not yet written
	failing bool          // the output has returned an error, and no line was written since
	written chan struct{} // closed once all entries are written; nil if there are none
}

// Format creates the slog handler for a log format.
type Format func(output io.Writer, level slog.Leveler) slog.Handler

// queueEntry holds either a log line or a count of dropped lines.
type queueEntry struct {
	line    []byte
	dropped int
}

// NewQueue returns a Queue that writes to output.
func NewQueue(output io.Writer, format Format) *Queue {
	return &Queue{output: output, format: format}
}

// Output returns the underlying writer.
func (q *Queue) Output() io.Writer { return q.output }

// Logger returns a logger that writes to the queue. Its handler returns errDropped for a line that
// was dropped.
func (q *Queue) Logger(level slog.Leveler) *slog.Logger {
	return slog.New(queueHandler{q.format(q, level), q})
}

// Write implements io.Writer for whole lines. It returns errDropped if the line is dropped.
func (q *Queue) Write(line []byte) (int, error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if !q.failing && q.size+len(line) <= queueBytes {
		q.size += len(line)
		q.add(queueEntry{line: slices.Clone(line)})
		return len(line), nil
	}
	if last := len(q.entries) - 1; last >= 0 && q.entries[last].dropped > 0 {
		q.entries[last].dropped++
	} else {
		q.add(queueEntry{dropped: 1})
	}
	return 0, errDropped
}

// add appends an entry, and starts the writer if necessary. The caller holds the lock.
func (q *Queue) add(e queueEntry) {
	q.entries = append(q.entries, e)
	if q.written == nil {
		q.written = make(chan struct{})
		go q.writeAll()
	}
}

// writeAll writes entries until none is left.
func (q *Queue) writeAll() {
	q.mu.Lock()
	defer q.mu.Unlock()
	for len(q.entries) > 0 {
		next := q.entries[0]
		q.entries = q.entries[1:]
		q.mu.Unlock()
		n, err := q.writeEntry(next)
		q.mu.Lock()
		q.size -= n
		if q.failing = err != nil; q.failing {
			next.line = next.line[n:]
			q.entries = slices.Insert(q.entries, 0, next)
			q.mu.Unlock()
			time.Sleep(retryInterval)
			q.mu.Lock()
		}
	}
	close(q.written)
	q.written = nil
}

// writeEntry writes e, and returns the number of bytes of its line that were written.
func (q *Queue) writeEntry(e queueEntry) (int, error) {
	if e.dropped == 0 {
		return q.output.Write(e.line)
	}
	record := slog.NewRecord(time.Now(), slog.LevelWarn, "dropped log lines", 0)
	record.Add("lines", e.dropped, "hint", "check the log collector")
	return 0, q.format(q.output, nil).Handle(context.Background(), record)
}

// Flush waits until all lines are written, for up to a second.
func (q *Queue) Flush() {
	q.mu.Lock()
	written := q.written
	q.mu.Unlock()
	if written == nil {
		return
	}
	select {
	case <-written:
	case <-time.After(flushTimeout):
	}
}

// queueHandler lets Exit find the queue of a logger.
type queueHandler struct {
	slog.Handler
	queue *Queue
}

func (h queueHandler) WithAttrs(attrs []slog.Attr) slog.Handler {
	return queueHandler{h.Handler.WithAttrs(attrs), h.queue}
}

func (h queueHandler) WithGroup(name string) slog.Handler {
	return queueHandler{h.Handler.WithGroup(name), h.queue}
}

// Exit flushes the logger's queue, if it has one, and exits the process.
func Exit(log *slog.Logger, code int) {
	if h, ok := log.Handler().(queueHandler); ok {
		h.queue.Flush()
	}
	os.Exit(code)
}

// Pebble adapts slog to pebble.Logger. Informational messages are logged at debug level.
type Pebble struct {
	Log    *slog.Logger
	Prefix string // prepended to each message
	// Failed is called with a fatal error before the process exits. If it is nil, the error is
	// logged.
	Failed func(error)
}

// Infof implements pebble.Logger.
func (p Pebble) Infof(format string, args ...any) {
	p.Log.Debug(p.Prefix + fmt.Sprintf(format, args...))
}

// Errorf implements pebble.Logger.
func (p Pebble) Errorf(format string, args ...any) {
	p.Log.Error(p.Prefix + fmt.Sprintf(format, args...))
}

// Fatalf implements pebble.Logger. It ends the process, as Pebble requires: a commit or the
// manifest couldn't be written, so the state on disk is unknown.
func (p Pebble) Fatalf(format string, args ...any) {
	format = strings.ReplaceAll(format, "%+v", "%v") // %+v would print the stack
	err := fmt.Errorf(format, args...)
	if p.Failed != nil {
		p.Failed(err)
	} else {
		p.Log.Error("disk write failed, exiting: " + err.Error())
	}
	Exit(p.Log, 1)
}
