package stopnotice

import (
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/consentd/consentd/cluster/internal/datadir"
	"github.com/consentd/consentd/cluster/internal/membership"
	"github.com/consentd/consentd/cluster/internal/membership/clonecheck"
	"github.com/consentd/consentd/cluster/internal/raftfix"
	"github.com/consentd/consentd/cluster/internal/raftlog"
	"github.com/consentd/consentd/internal/lib/logs"
)

func TestCommandsWorkElsewhere(t *testing.T) {
	for i, test := range []struct {
		listen, join []string
		want         string
	}{
		{nil, nil, "consentd cluster remove n1"},
		{
			[]string{"0.0.0.0:7433"}, []string{"a:7433", "b:7433"},
			"consentd cluster remove n1 --addr a:7433,b:7433",
		},
		{
			[]string{"unix:///run/consentd.sock", "0.0.0.0:7433"},
			[]string{"127.0.0.1:7433", "127.0.0.1:7434", "b:7433"},
			"consentd cluster remove n1 --addr 127.0.0.1:7434,b:7433",
		},
	} {
		t.Run(fmt.Sprint(i), func(t *testing.T) {
			n := New(Options{Listen: test.listen, Join: test.join, Address: "127.0.0.1:7435"})
			if got := n.addressed("consentd cluster remove n1"); got != test.want {
				t.Errorf("addressed() = %q, want %q", got, test.want)
			}
		})
	}
}

// TestStopErrorSurvivesRestart checks that a permanently stopped replica returns the same error on
// its next start, along with the applied index of its data.
func TestStopErrorSurvivesRestart(t *testing.T) {
	for name, tt := range map[string]struct {
		stop    func(*Notifier, *raftlog.Store) error
		want    error
		applied uint64
	}{
		"lost writes": {func(n *Notifier, log *raftlog.Store) error {
			return n.MarkLastCopy(n.LastCopy(raftfix.ErrCommittedLost, time.Time{}), log, 7)
		}, datadir.ErrUnusable, 7},
		"an old copy": {func(n *Notifier, _ *raftlog.Store) error {
			return n.RefuseCopy(clonecheck.ErrOldCopy)
		}, clonecheck.ErrOldCopy, 0},
		"a clone": {func(n *Notifier, _ *raftlog.Store) error {
			return n.RefuseCopy(membership.ErrRemoved)
		}, membership.ErrRemoved, 0},
	} {
		t.Run(name, func(t *testing.T) {
			n, log := newTestNotifier(t)
			if err := n.CheckLastCopy(); err != nil {
				t.Fatalf("CheckLastCopy() before the stop = %v, want nil", err)
			}
			first := tt.stop(n, log)

			again := n.CheckLastCopy()
			if !errors.Is(again, tt.want) || !strings.HasSuffix(again.Error(), first.Error()) {
				t.Errorf("CheckLastCopy() after the stop = %q, want %v ending in %q",
					again, tt.want, first)
			}
			if applied := n.stopNote(again).GetApplied(); applied != tt.applied {
				t.Errorf("stopNote().Applied = %d, want %d", applied, tt.applied)
			}
		})
	}
}

func newTestNotifier(t *testing.T) (*Notifier, *raftlog.Store) {
	t.Helper()
	dir, err := datadir.Open(vfs.NewMem(), "data", "n1")
	if err != nil {
		t.Fatal(err)
	}
	log, err := raftlog.Open(raftlog.Options{
		FS: vfs.NewMem(), Dir: "log", Logger: logs.Pebble{Log: slog.New(slog.DiscardHandler)},
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { log.Close() })
	return New(Options{Dir: dir, Now: time.Now}), log
}
