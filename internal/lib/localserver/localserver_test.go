package localserver

import (
	"context"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"
)

// TestMain lets the test binary act as the server.
func TestMain(m *testing.M) {
	switch {
	case slices.Contains(os.Args, "serve"):
		addr := os.Getenv("ADDR") + os.Getenv("CONSENTD_ADDR")
		readyFile := os.Args[len(os.Args)-1]
		os.WriteFile(readyFile, fmt.Appendf(nil, `{"ops_listen": %q}`, addr), 0o600)
		time.Sleep(time.Minute)
	case slices.Contains(os.Args, "fail"):
		fmt.Println("no such folder")
		os.Exit(1)
	default:
		m.Run()
	}
}

func TestRestart(t *testing.T) {
	t.Setenv("CONSENTD_ADDR", "for others")
	p := NewConsentd(t.TempDir(), "server", os.Args[0], "serve")
	p.Env = []string{"ADDR=here"}
	for range 2 {
		if err := p.Start(); err != nil {
			t.Fatal(err)
		}
		if err := p.WaitReady(t.Context()); err != nil || p.OpsListen != "here" {
			t.Errorf("WaitReady() = %v with OpsListen %q, want nil and \"here\"", err, p.OpsListen)
		}
		p.Stop()
		select {
		case <-p.Ended():
		default:
			t.Error("process is still running after Stop()")
		}
	}
}

func TestEndBeforeReady(t *testing.T) {
	p := New(t.TempDir(), "server", os.Args[0], "fail")
	if err := p.Start(); err != nil {
		t.Fatal(err)
	}
	err := p.Wait(t.Context(), func() bool { return false })
	if err == nil || !strings.Contains(err.Error(), "server exited: no such folder") {
		t.Errorf("Wait() = %v, want an error containing \"server exited: no such folder\"", err)
	}
}

func TestWaitReportsExitAfterCancel(t *testing.T) {
	p := New(t.TempDir(), "server", os.Args[0], "fail")
	if err := p.Start(); err != nil {
		t.Fatal(err)
	}
	<-p.Ended()
	ctx, cancel := context.WithCancel(t.Context())
	cancel()

	for range 50 { // select chooses randomly among its ready cases
		err := p.Wait(ctx, func() bool { return false })
		if err == nil || !strings.HasPrefix(err.Error(), "server exited") {
			t.Fatalf("Wait() = %v, want \"server exited\"", err)
		}
	}
}
