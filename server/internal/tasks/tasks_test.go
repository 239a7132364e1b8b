package tasks

import (
	"errors"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/consentd/consentd/internal/api/apierrors"
	"github.com/consentd/consentd/internal/test/logtest"
	"github.com/consentd/consentd/server/internal/rpcerror"
)

func TestDrainEndsBlockedHandlers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := NewGroup(slog.New(slog.DiscardHandler))
		unblock := make(chan error)
		result := make(chan error, 1)
		go func() { result <- g.UntilDrained(func() error { return <-unblock }) }()
		synctest.Wait()

		g.Drain()
		if err := <-result; !errors.Is(err, rpcerror.ErrDraining) || g.Draining().Err() == nil {
			t.Errorf("UntilDrained() after Drain = %v, want ErrDraining", err)
		}

		go func() { g.Wait(); result <- nil }()
		synctest.Wait()
		if len(result) > 0 {
			t.Error("Wait() returned while a handler was still running, want it to block")
		}
		close(unblock)
		<-result
	})
}

// revocableGuard is a guard whose Recheck succeeds once and then returns errRevoked.
type revocableGuard struct {
	changed chan struct{}
	checks  int
}

var errRevoked = errors.New("revoked")

func (g *revocableGuard) Recheck() (<-chan struct{}, error) {
	g.checks++
	if g.checks > 1 {
		return nil, errRevoked
	}
	return g.changed, nil
}

func TestGuardEndsHandlerAfterChange(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := NewGroup(slog.New(slog.DiscardHandler))
		guard := &revocableGuard{changed: make(chan struct{})}
		unblock := make(chan error)
		defer close(unblock)

		began := time.Now()
		time.AfterFunc(time.Minute, func() { close(guard.changed) })
		err := g.WhileAllowed(guard, func() error { return <-unblock })
		if took := time.Since(began); !errors.Is(err, errRevoked) || took != time.Minute {
			t.Errorf("WhileAllowed() = %v after %s, want errRevoked after 1m", err, took)
		}
	})
}

func TestPanicBecomesError(t *testing.T) {
	log := new(logtest.Recorder)
	err := NewGroup(log.Logger()).Try(t.Context(), func() error { panic("out of range") })

	if !errors.Is(err, apierrors.ErrInternal) {
		t.Errorf("Try(panicking func) = %v, want ErrInternal", err)
	}
	lines := log.Lines("out of range")
	if len(lines) != 1 || !strings.Contains(lines[0], t.Name()) {
		t.Errorf("want the panic logged once with its stack trace, got log:\n%s", log)
	}
}
