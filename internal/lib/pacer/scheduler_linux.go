package pacer

import (
	"os"
	"runtime"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

// systemScheduler implements scheduler for Linux.
type systemScheduler struct {
	mu sync.Mutex
	// The ends of a pipe; nil before its first use. They are closed by the garbage collector.
	reader, writer *os.File
}

func (*systemScheduler) yieldThread() {
	_, _, _ = unix.Syscall(unix.SYS_SCHED_YIELD, 0, 0, 0) // it can't fail
}

func (*systemScheduler) cpuTime() time.Duration {
	var used unix.Timespec
	_ = unix.ClockGettime(unix.CLOCK_PROCESS_CPUTIME_ID, &used) // the arguments are valid
	return time.Duration(used.Nano())
}

// yieldToNetwork forces a network poll, unless another loop is doing so. runtime.Gosched alone
// doesn't poll, and a sleep takes at least a millisecond on Linux.
func (s *systemScheduler) yieldToNetwork() {
	if s.mu.TryLock() {
		_ = s.waitForPoller() // without a pipe, the runtime still polls every 10 ms
		s.mu.Unlock()
	}
	runtime.Gosched()
}

// waitForPoller writes a byte to a pipe, and waits until the network poller reports it. The poller
// reports all sockets with input at the same time.
func (s *systemScheduler) waitForPoller() (err error) {
	if s.reader == nil {
		if s.reader, s.writer, err = os.Pipe(); err != nil {
			return err
		}
	}
	reader, err := s.reader.SyscallConn()
	if err != nil {
		return err
	}

	// The callback returns false after writing the byte, which makes RawConn.Read wait for the
	// poller.
	var message [1]byte
	isWritten := false
	return reader.Read(func(fd uintptr) (isDone bool) {
		if isWritten {
			_, _ = unix.Read(int(fd), message[:])
			return true
		}
		_, err := s.writer.Write(message[:])
		isWritten = err == nil
		return !isWritten
	})
}
