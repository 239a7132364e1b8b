package pacer

import (
	"os"
	"runtime"
	"testing"

	"golang.org/x/sys/unix"
)

// TestYieldToNetwork checks that with GOMAXPROCS=1, a busy goroutine's yields let another goroutine
// receive its I/O promptly.
func TestYieldToNetwork(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	reader, writer, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer reader.Close()
	defer writer.Close()

	const messages = 100
	received := make(chan struct{}, messages)
	go func() {
		for range messages {
			if _, err := reader.Read(make([]byte, 1)); err != nil {
				return
			}
			received <- struct{}{}
		}
	}()

	s, yields := new(systemScheduler), 0
	for sent := range messages {
		if _, err := writer.Write([]byte{0}); err != nil {
			t.Fatal(err)
		}
		for ; len(received) == sent; yields++ {
			s.yieldToNetwork()
		}
	}
	// With plain runtime.Gosched, each message would take thousands of yields.
	if yields > 20*messages {
		t.Errorf("receiving %d messages took %d yields, want at most 20 per message",
			messages, yields)
	}
}

// TestYieldThread checks that yieldThread gives up the CPU to a busy thread pinned to the same CPU.
func TestYieldThread(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(3))
	processor := oneProcessor(t)
	pin := func() {
		runtime.LockOSThread() // the thread exits with the goroutine
		if err := unix.SchedSetaffinity(0, processor); err != nil {
			t.Error(err)
		}
	}

	pinned, done := make(chan struct{}), make(chan struct{})
	defer close(done)
	go func() {
		pin()
		for close(pinned); ; {
			select {
			case <-done:
				return
			default:
			}
		}
	}()
	<-pinned

	// Now and then the kernel has no other eligible thread for the CPU, and yields return at once.
	// Such a phase can outlast a round, so each round has a new thread.
	const rounds, yields, wantSwitches = 10, 20, 3
	successes := 0
	for range rounds {
		switches := make(chan int64)
		go func() {
			pin()
			before := preemptions()
			for i := 0; i < yields && preemptions()-before < wantSwitches; i++ {
				new(systemScheduler).yieldThread()
			}
			switches <- preemptions() - before
		}()
		if <-switches >= wantSwitches {
			successes++
		}
	}
	if successes < rounds/2 {
		t.Errorf("%d yieldThread() calls caused %d context switches in %d of %d rounds, want half",
			yields, wantSwitches, successes, rounds)
	}
}

// oneProcessor returns a CPU set with a single CPU from this process's affinity mask.
func oneProcessor(t *testing.T) *unix.CPUSet {
	t.Helper()
	var allowed, one unix.CPUSet
	if err := unix.SchedGetaffinity(0, &allowed); err != nil {
		t.Fatal(err)
	}
	first := 0
	for !allowed.IsSet(first) {
		first++
	}
	one.Set(first)
	return &one
}

// preemptions returns the current thread's number of involuntary context switches.
func preemptions() int64 {
	var usage unix.Rusage
	_ = unix.Getrusage(unix.RUSAGE_THREAD, &usage) // can't fail with these arguments
	return int64(usage.Nivcsw)                     //nolint:unconvert // 32 bits on some systems
}
