package localserver

import (
	"strings"
	"testing"

	"github.com/consentd/consentd/internal/test/testlong"
)

func TestRestart(t *testing.T) {
	testlong.Skip(t)
	t.Setenv("CONSENTD_ADDR", "for others")
	p := NewConsentd(t.TempDir(), "server", "sh", "-c",
		`echo "{\"ops_listen\": \"$ADDR$CONSENTD_ADDR\"}" >"$2"; exec sleep 60`, "sh")
	p.Env = []string{"ADDR=here"}
	for range 2 {
		if err := p.Start(); err != nil {
			t.Fatal(err)
		}
		if err := p.WaitReady(t.Context()); err != nil || p.OpsListen != "here" {
			t.Errorf("got %q, %v", p.OpsListen, err)
		}
		p.Stop()
		select {
		case <-p.Ended():
		default:
			t.Error("it still runs")
		}
	}
}

func TestEndBeforeReady(t *testing.T) {
	testlong.Skip(t)
	p := New(t.TempDir(), "server", "sh", "-c", "echo no such folder; exit 1")
	if err := p.Start(); err != nil {
		t.Fatal(err)
	}
	err := p.Wait(t.Context(), func() bool { return false })
	if err == nil || !strings.Contains(err.Error(), "server exited: no such folder") {
		t.Errorf("got %v", err)
	}
}
