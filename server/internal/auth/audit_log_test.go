package auth

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/test/logtest"
)

// fullLog is a log handler that fails while full is set.
type fullLog struct {
	slog.Handler
	full *atomic.Bool
}

func (f fullLog) Handle(ctx context.Context, line slog.Record) error {
	if f.full.Load() {
		return errors.New("no room")
	}
	return f.Handler.Handle(ctx, line)
}

// TestFurtherReadsAreLoggedLater checks that if the log is full when a caller's period ends, the
// count of unlogged reads is written later.
func TestFurtherReadsAreLoggedLater(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log, full := new(logtest.Recorder), new(atomic.Bool)
		l := NewAuditLog(slog.New(fullLog{log.Logger().Handler(), full}))
		read := func(person int) error {
			return l.Read("mara", "shop", event.Pseudonym{uint64(person)})
		}
		for i := range maxLoggedPeople + 5 {
			if err := read(i); err != nil {
				t.Fatal(err)
			}
		}
		full.Store(true)
		time.Sleep(readPeriod + time.Second)
		if err := read(0); !errors.Is(err, consent.ErrNotReady) {
			t.Errorf("Read() while the log is full = %v, want ErrNotReady", err)
		}
		full.Store(false)
		if err := read(0); err != nil {
			t.Error(err)
		}
		l.Close()
		if got := log.Lines("further people"); len(got) != 1 ||
			!strings.Contains(got[0], "reads=5") {
			t.Errorf("summary lines = %q, want one line with reads=5", got)
		}
		if got := len(log.Lines("read a person's record")); got != maxLoggedPeople+1 {
			t.Errorf("got %d audit lines, want %d", got, maxLoggedPeople+1)
		}
	})
}

// TestReadLogIsBounded reads more records than the per-period logging limit, twice each, and then
// reads again in the next period.
func TestReadLogIsBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log := new(logtest.Recorder)
		l := NewAuditLog(log.Logger())
		const people = maxLoggedPeople + 7
		for range 2 {
			for i := range uint64(people) {
				if err := l.Read("mara", "shop", event.Pseudonym{i}); err != nil {
					t.Fatal(err)
				}
			}
		}
		l.Read("ben", "shop", event.Pseudonym{people})
		count := func(text string) int { return strings.Count(log.String(), text) }
		if got := count("read a person's record"); got != maxLoggedPeople+1 {
			t.Errorf("got %d audit lines, want %d for mara plus 1 for ben", got, maxLoggedPeople)
		}
		time.Sleep(readPeriod + time.Second)
		if count("further people") != 1 || count("reads=14") != 1 {
			t.Errorf("want one summary line with reads=14, got log:\n%s", log)
		}
		l.Read("mara", "shop", event.Pseudonym{people})
		if got := count("read a person's record"); got != maxLoggedPeople+2 {
			t.Errorf("got %d audit lines after a read in the next period, want %d",
				got, maxLoggedPeople+2)
		}
		l.Close()
		if len(l.callers) > 0 {
			t.Errorf("got %d caller timers after Close, want 0", len(l.callers))
		}
	})
}
