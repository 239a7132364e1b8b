package cli

import (
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"testing"

	"github.com/consentd/consentd/internal/test/testwait"
)

// TestMinHeapFollowsLiveHeap checks GOGC, which determines heap growth, with a large and a small
// live heap. Counting GC cycles instead would depend on the CPUs, because the heap keeps growing
// during a slow cycle.
func TestMinHeapFollowsLiveHeap(t *testing.T) {
	defer debug.SetGCPercent(debug.SetGCPercent(100))
	gogc := func() uint64 {
		sample := []metrics.Sample{{Name: "/gc/gogc:percent"}}
		metrics.Read(sample)
		return sample[0].Value.Uint64()
	}
	const growth = 256 << 20
	undo := SetMinHeap(growth)
	if got := gogc(); got <= 200 {
		t.Errorf("GOGC with a small heap = %d, want > 200", got)
	}
	held := make([]byte, growth)
	testwait.For(t, "the usual GOGC for a large heap", func() bool {
		runtime.GC()
		return gogc() == 100
	})
	runtime.KeepAlive(held)
	testwait.For(t, "a high GOGC for a small heap", func() bool {
		runtime.GC()
		return gogc() > 200
	})
	undo()
	if got := gogc(); got != 100 {
		t.Errorf("GOGC after undo() = %d, want 100", got)
	}
}

func TestGOGCOverridesMinHeap(t *testing.T) {
	t.Setenv("GOGC", "50")
	defer debug.SetGCPercent(debug.SetGCPercent(50))
	defer SetMinHeap(1 << 40)()
	if got := debug.SetGCPercent(50); got != 50 {
		t.Errorf("GOGC after SetMinHeap() = %d, want 50", got)
	}
}

// TestGCPercent checks that GOGC is capped for small heaps, because the runtime's 4 MiB minimum
// heap size scales with GOGC.
func TestGCPercent(t *testing.T) {
	for live, want := range map[uint64]int{0: 1600, 1 << 20: 1600, 16 << 20: 400, 1 << 30: 100} {
		if got := gcPercent(64<<20, live); got != want {
			t.Errorf("gcPercent(64 MiB, %d) = %d, want %d", live, got, want)
		}
	}
}
