package pacer

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// TestListsLeaveAProcessor calls BeginList until it blocks, while jobs hold all job slots. Lists
// must leave one CPU free if there are several.
func TestListsLeaveAProcessor(t *testing.T) {
	for processors, want := range map[int]int{1: 1, 2: 1, 4: 3} {
		synctest.Test(t, func(t *testing.T) {
			p := unlimitedPacer(processors, new(fakeScheduler))
			var running []Loop
			for range processors {
				job, _ := p.Begin(t.Context())
				running = append(running, job)
			}

			ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
			defer cancel()
			for range processors + 1 {
				if list, err := p.BeginList(ctx); err == nil {
					running = append(running, list)
				}
			}
			if got := len(running) - processors; got != want || !p.HasChecks() {
				t.Errorf("GOMAXPROCS=%d: got %d concurrent lists and HasChecks() = %t, want %d "+
					"and true", processors, got, p.HasChecks(), want)
			}

			for i := range running {
				running[i].End()
				running[i].End() // callers call End both before and after a fetch
			}
			if !p.lists.free.TryAcquire(int64(want)) || p.lists.free.TryAcquire(1) {
				t.Errorf("GOMAXPROCS=%d: wrong number of free list slots after End(), want %d",
					processors, want)
			}
			time.Sleep(3 * window) // let the pacer become idle
		})
	}
}

func TestLongQueueOfListsIsPaced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const processors, surplus = 2, 3
		p := unlimitedPacer(processors, new(fakeScheduler))
		first, _ := p.BeginList(t.Context())

		var paced atomic.Int64
		for range processors*shortQueue + surplus {
			go func() {
				list, _ := p.BeginList(t.Context())
				defer list.End()
				if list.IsPaced() {
					paced.Add(1)
				}
			}()
		}
		synctest.Wait()
		first.End()

		time.Sleep(3 * window) // let the pacer become idle
		if got := paced.Load(); got != surplus {
			t.Errorf("got %d paced lists, want %d", got, surplus)
		}
	})
}

func TestListsYieldOnlyIfTheyDelayChecks(t *testing.T) {
	for _, test := range []struct {
		name              string
		hasChecks         bool
		pause, yieldTakes time.Duration
		want              int64
	}{
		{name: "many lists alone"},
		{name: "few lists and checks", hasChecks: true, pause: window / 10},
		{name: "many lists and checks", hasChecks: true, want: 30},
		{name: "busy machine", hasChecks: true, yieldTakes: 3 * time.Millisecond, want: 3},
	} {
		synctest.Test(t, func(t *testing.T) {
			s := &fakeScheduler{yieldTakes: test.yieldTakes}
			p := unlimitedPacer(2, s)
			job, _ := p.Begin(t.Context()) // takes the only job slot available during checks
			defer job.End()

			for began := time.Now(); time.Since(began) < 3*window; time.Sleep(test.pause) {
				if test.hasChecks {
					p.NoteCheck()
				}
				s.threadYields.Store(0)

				decoding := p.BeginListDecoding(t.Context())
				work(&decoding, 10*step)
				decoding.End()
				list, _ := p.BeginList(t.Context())
				work(&list, 10*step)
				list.End()
				encoding := list.NextPhase()
				work(&encoding, 10*step)
			}

			if got := s.threadYields.Load(); got != test.want {
				t.Errorf("%s: the last list yielded %d times, want %d", test.name, got, test.want)
			}
			time.Sleep(3 * window) // let the pacer become idle
		})
	}
}
