package demo

import (
	"context"
	"errors"
	"os"
	"strings"
	"testing"
	"time"
)

func TestFailureComesWithTheLog(t *testing.T) {
	servers, err := NewServers()
	if err != nil {
		t.Fatal(err)
	}
	_, err = servers.StartHTTP(t.Context(), "go", "no-such-command")
	if err == nil || !strings.Contains(err.Error(), "go exited") {
		t.Errorf("StartHTTP(failing command) = %v, want an error containing \"go exited\"", err)
	}
	failure := errors.New("the demo failed")
	err = servers.Close(failure)
	if !errors.Is(err, failure) || !strings.Contains(err.Error(), "no-such-command") {
		t.Errorf("Close(failure) = %v, want it to wrap failure and include the server log", err)
	}
	if _, err := os.Stat(servers.Dir); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("Stat(servers.Dir) after Close = %v, want ErrNotExist", err)
	}
}

func TestClosedOutputEndsTheDemo(t *testing.T) {
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer w.Close()
	r.Close()
	ctx, cancel := context.WithCancelCause(t.Context())
	if _, err := (output{w, cancel}).Write([]byte("a line\n")); err == nil || ctx.Err() == nil {
		t.Errorf("Write() to a closed pipe = %v and ctx.Err() = %v, want both non-nil",
			err, ctx.Err())
	}
}

func TestPercentile(t *testing.T) {
	times := Times{4, 2, 3, 1, 5}
	for percent, want := range map[int]time.Duration{0: 1, 50: 3, 99: 4, 100: 5} {
		if got := times.Percentile(percent); got != want {
			t.Errorf("Percentile(%d) = %d, want %d", percent, got, want)
		}
	}
	if got := Times(nil).Percentile(50); got != 0 {
		t.Errorf("Times(nil).Percentile(50) = %d, want 0", got)
	}
}
