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
		t.Errorf("error %v of a program that ended", err)
	}
	failure := errors.New("the demo failed")
	err = servers.Close(failure)
	if !errors.Is(err, failure) || !strings.Contains(err.Error(), "no-such-command") {
		t.Errorf("the error lacks the failure or the log: %v", err)
	}
	if _, err := os.Stat(servers.Dir); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("the folder is left: %v", err)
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
		t.Errorf("error %v, and the context's %v", err, ctx.Err())
	}
}

func TestPercentile(t *testing.T) {
	times := Times{4, 2, 3, 1, 5}
	for percent, want := range map[int]time.Duration{0: 1, 50: 3, 99: 4, 100: 5} {
		if got := times.Percentile(percent); got != want {
			t.Errorf("percentile %d is %d, want %d", percent, got, want)
		}
	}
	if got := Times(nil).Percentile(50); got != 0 {
		t.Errorf("the percentile of nothing is %d", got)
	}
}
