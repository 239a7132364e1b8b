package auth

import (
	"runtime"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/proto/wire"
	"github.com/consentd/consentd/server/callers"
)

// TestCallersShareCapacity checks that busy callers get equal shares of the capacity, and that a
// new caller is still admitted.
func TestCallersShareCapacity(t *testing.T) {
	for busy, least := range map[int]int64{1: 500, 2: 333, 9: 100} {
		loads, admitted := newCallerLoads(), admission{capacity: 1000}
		for range 1000 {
			for i := range busy {
				by := loads.of(&callers.Caller{Name: strings.Repeat("x", i+1)})
				_, _ = admitted.acquire(by) // fails once the share is used up
			}
		}
		for name, load := range loads.byName.Range {
			if n := load.(*callerLoad).running.Load(); n < least || n > least+1 {
				t.Errorf("with %d callers, %s holds %d of 1000 slots, want about %d",
					busy, name, n, least)
			}
		}
		held, err := admitted.acquire(loads.of(&callers.Caller{Name: "shop"}))
		if err != nil {
			t.Errorf("acquire(new caller) with %d busy callers = %v, want nil", busy, err)
		}
		held.Release()
	}
}

// TestCallerLoadAllocations checks that the memory allocated for load tracking grows
// linearly with the number of callers, and that looking up a caller doesn't allocate.
func TestCallerLoadAllocations(t *testing.T) {
	bytesFor := func(n int) uint64 {
		loads := newCallerLoads()
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		for i := range n {
			loads.of(&callers.Caller{Name: strconv.Itoa(i)})
		}
		runtime.ReadMemStats(&after)
		return after.TotalAlloc - before.TotalAlloc
	}
	if few, many := bytesFor(500), bytesFor(5000); many > 20*few {
		t.Errorf("allocated %d bytes for 500 callers and %d for 5000, want at most 20x growth",
			few, many)
	}
	loads, caller := newCallerLoads(), &callers.Caller{Name: "shop"}
	if n := testing.AllocsPerRun(100, func() { loads.of(caller) }); n > 0 {
		t.Errorf("caller lookup allocations = %.0f, want 0", n)
	}
}

// TestCheckRate checks that a caller's rate limit rejects excess single checks and throttles bulk
// jobs.
func TestCheckRate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		gate := newGate(Options{})
		loads := gate.loads
		limited := &callers.Caller{Name: "job", MaxChecksPerSecond: 100}
		load, began := loads.of(limited), time.Now()
		answered := 0
		for time.Since(began) < 10*time.Second {
			if load.delay(time.Now(), 1) == 0 {
				answered++
			}
			time.Sleep(time.Millisecond)
		}
		if answered < 1000 || answered > 1101 {
			t.Errorf("admitted %d checks in 10s, want 1000 to 1101", answered)
		}
		time.Sleep(time.Minute)
		began = time.Now()
		const segment = consentv1.PermissionService_CheckSegment_FullMethodName
		job := Stream{call: gate.newCall(segment, limited), ctx: t.Context()}
		for range 10 {
			if err := job.countRequests(&wire.Chunk{Lengths: make([]uint32, 1000)}); err != nil {
				t.Fatal(err)
			}
		}
		if took := time.Since(began); took < 85*time.Second || took > 95*time.Second {
			t.Errorf("a segment of 10,000 people took %s, want 89 s", took)
		}
		for load.delay(time.Now(), 100_000) == 0 { // exhaust the rate limit
		}
		limited.MaxChecksPerSecond = 200
		if wait := loads.of(limited).delay(time.Now(), 1); wait > 0 {
			t.Errorf("delay() after raising the limit = %s, want 0", wait)
		}
		limited.MaxChecksPerSecond = 0
		if wait := loads.of(limited).delay(time.Now(), 1); wait != 0 {
			t.Errorf("delay() after removing the limit = %s, want 0", wait)
		}
	})
}

// TestListsFitBetweenJobsAndChecks fills the capacity with each kind of call in turn.
func TestListsFitBetweenJobsAndChecks(t *testing.T) {
	admitted := admission{capacity: 1000}
	for _, tt := range []struct {
		name    string
		acquire func() (Reservation, error)
		want    int64
	}{
		{"jobs", func() (Reservation, error) { return admitted.acquireLarge(nil, 1) }, 500},
		{"lists", func() (Reservation, error) { return admitted.acquireList(nil, 500) }, 750},
		{"checks", func() (Reservation, error) { return admitted.acquire(nil) }, 1000},
	} {
		for range 1000 {
			_, _ = tt.acquire() // fails once the limit is reached
		}
		if got := admitted.running.Load(); got != tt.want {
			t.Errorf("weight after the %s = %d, want %d", tt.name, got, tt.want)
		}
	}
}
