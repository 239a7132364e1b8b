package pacer

import (
	"bytes"
	"os"
	"runtime"
	"testing"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/consentd/consentd/internal/test/testexec"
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

	// With plain runtime.Gosched, each message would take thousands of yields. So does a rare one
	// for which the kernel suspends the reader's thread in its system call.
	const fewYields, wantPrompt = 20, messages * 3 / 4
	s, prompt := new(systemScheduler), 0
	for sent := range messages {
		if _, err := writer.Write([]byte{0}); err != nil {
			t.Fatal(err)
		}
		yields := 0
		for ; len(received) == sent; yields++ {
			s.yieldToNetwork()
		}
		if yields <= fewYields {
			prompt++
		}
	}
	if prompt < wantPrompt {
		t.Errorf("%d of %d messages arrived within %d yields, want at least %d",
			prompt, messages, fewYields, wantPrompt)
	}
}

// TestYieldThread checks that yieldThread offers the CPU to the kernel, in a child process that
// crashes on sched_yield. Whether another thread then runs depends on the kernel and its load.
func TestYieldThread(t *testing.T) {
	const childVariable = "CONSENTD_TEST_TRAP_YIELDS"
	if os.Getenv(childVariable) != "" {
		runtime.LockOSThread()
		if err := trapYields(); err != nil {
			t.Skip(err)
		}
		new(systemScheduler).yieldThread()
		return
	}

	child := testexec.Command(os.Args[0], "-test.run=^TestYieldThread$", "-test.v")
	child.Env = append(os.Environ(), childVariable+"=1", "GOTRACEBACK=single")
	output, err := child.CombinedOutput()

	lacksFilters := bytes.Contains(output, []byte("--- SKIP"))
	if lacksFilters && os.Getenv("CI") == "" {
		t.Skipf("this system has no seccomp filters:\n%s", output)
	}
	if !bytes.Contains(output, []byte("SIGSYS")) {
		t.Errorf("yieldThread() with sched_yield trapped = %v, want SIGSYS:\n%s", err, output)
	}
}

// trapYields makes sched_yield raise SIGSYS in the current thread. It needs no privileges.
func trapYields() error {
	filter := []unix.SockFilter{
		{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS}, // loads the number of the system call
		{Code: unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K, K: unix.SYS_SCHED_YIELD, Jf: 1},
		{Code: unix.BPF_RET | unix.BPF_K, K: unix.SECCOMP_RET_TRAP},
		{Code: unix.BPF_RET | unix.BPF_K, K: unix.SECCOMP_RET_ALLOW},
	}
	program := unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]}

	if err := unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0); err != nil {
		return err
	}
	_, _, errno := unix.Syscall(unix.SYS_PRCTL, unix.PR_SET_SECCOMP, unix.SECCOMP_MODE_FILTER,
		uintptr(unsafe.Pointer(&program)))
	if errno != 0 {
		return errno
	}
	return nil
}
