package raftlog

import (
	"runtime"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// The term can't advance while a heartbeat is being handled. Once it advances, heartbeats for the
// old term are no longer handled.
func TestTermWaitsForHeartbeats(t *testing.T) {
	var g TermGuard
	if known, err := g.Advance(5); known || err != nil {
		t.Fatalf("Advance(5) = %t, %v, want false, nil", known, err)
	}
	raised := make(chan error, 1)
	if !g.RunInTerm(5, func() bool {
		raising := make(chan struct{})
		go func() {
			close(raising)
			_, err := g.Advance(6)
			raised <- err
		}()
		<-raising
		for range 1000 { // Give the other goroutine time to run.
			runtime.Gosched()
		}
		if len(raised) > 0 {
			t.Error("Advance(6) returned during RunInTerm(5), want it to block")
		}
		if known, err := g.Advance(5); !known || err != nil { // A heartbeat may do this.
			t.Errorf("Advance(5) during RunInTerm(5) = %t, %v, want true, nil", known, err)
		}
		return true
	}) {
		t.Error("RunInTerm(5) in term 5 = false, want true")
	}
	if err := <-raised; err != nil {
		t.Error(err)
	}
	if g.RunInTerm(5, func() bool { return true }) {
		t.Error("RunInTerm(5) in term 6 = true, want false")
	}
}

// The persisted term never decreases, even after the log is reopened.
func TestTermNeverGoesBackOnDisk(t *testing.T) {
	fs := vfs.NewMem()
	open := func() *Store {
		t.Helper()
		s, err := openLog(fs, func(err error) { t.Error(err) })
		if err != nil {
			t.Fatal(err)
		}
		return s
	}
	s := open()
	if err := s.SetUint64(CurrentTermKey, 7); err != nil {
		t.Fatal(err)
	}
	for _, when := range []string{"at once", "after a restart"} {
		for _, lower := range []uint64{6, 0} {
			if err := s.SetUint64(CurrentTermKey, lower); err == nil {
				t.Errorf("%s: SetUint64(term %d) in term 7 succeeded, want an error", when, lower)
			}
		}
		if err := s.SetUint64(CurrentTermKey, 7); err != nil {
			t.Errorf("%s: SetUint64(term 7) in term 7 = %v, want nil", when, err)
		}
		if term, err := s.GetUint64(CurrentTermKey); err != nil || term != 7 {
			t.Errorf("%s: GetUint64(term) = %d, %v, want 7", when, term, err)
		}
		if err := s.Close(); err != nil {
			t.Fatal(err)
		}
		s = open()
	}
	if err := s.SetUint64(CurrentTermKey, 8); err != nil {
		t.Errorf("SetUint64(term 8) in term 7 = %v, want nil", err)
	}
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
}
