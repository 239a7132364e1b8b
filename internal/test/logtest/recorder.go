// Package logtest records the log lines of tests.
package logtest

import (
	"bytes"
	"log/slog"
	"strings"
	"sync"
	"testing"

	"github.com/consentd/consentd/internal/test/testwait"
)

// Recorder records log lines. Its zero value is ready to use.
type Recorder struct {
	mu   sync.Mutex
	text bytes.Buffer
}

func (r *Recorder) Write(p []byte) (int, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.text.Write(p)
}

// Logger returns a logger that writes to the recorder.
func (r *Recorder) Logger() *slog.Logger { return slog.New(slog.NewTextHandler(r, nil)) }

// Warnings returns the lines with warnings.
func (r *Recorder) Warnings() []string { return r.Lines("level=WARN") }

// Lines returns the lines that contain a string.
func (r *Recorder) Lines(with string) []string {
	var lines []string
	for line := range strings.Lines(r.String()) {
		if strings.Contains(line, with) {
			lines = append(lines, line)
		}
	}
	return lines
}

// WaitWarning waits for the first warning, which has to contain want.
func (r *Recorder) WaitWarning(tb testing.TB, want string) {
	tb.Helper()
	testwait.For(tb, "a warning", func() bool { return len(r.Warnings()) > 0 })
	if line := r.Warnings()[0]; !strings.Contains(line, want) {
		tb.Errorf("first warning = %q, want it to contain %q", line, want)
	}
}

// String returns all lines.
func (r *Recorder) String() string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.text.String()
}
