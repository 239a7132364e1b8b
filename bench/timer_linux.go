package bench

import (
	"os"
	"time"

	"golang.org/x/sys/unix"
)

// preciseTimer is a timer that is accurate to a few microseconds. Go's timers fire up to a
// millisecond late on an idle machine, and that delay would be counted as server latency.
//
// It uses a timerfd, which goes through the netpoller. Sleeping in a system call would hold the
// goroutine's P, so every request would first have to wake another thread.
type preciseTimer struct {
	fd   int
	file *os.File // nil if timerfd is unavailable
}

func newPreciseTimer() *preciseTimer {
	fd, err := unix.TimerfdCreate(unix.CLOCK_MONOTONIC, unix.TFD_NONBLOCK|unix.TFD_CLOEXEC)
	if err != nil {
		return &preciseTimer{}
	}
	return &preciseTimer{fd: fd, file: os.NewFile(uintptr(fd), "timer")}
}

// sleep waits for d, which must be positive. If the timerfd fails, it falls back to a runtime
// timer, and the resulting lag appears in the report.
func (t *preciseTimer) sleep(d time.Duration) {
	if t.file == nil || t.wait(d) != nil {
		time.Sleep(d)
	}
}

func (t *preciseTimer) wait(d time.Duration) error {
	once := unix.ItimerSpec{Value: unix.NsecToTimespec(int64(d))}
	if err := unix.TimerfdSettime(t.fd, 0, &once, nil); err != nil {
		return err
	}

	var expirations [8]byte
	_, err := t.file.Read(expirations[:])
	return err
}

func (t *preciseTimer) close() {
	if t.file != nil {
		_ = t.file.Close() // read-only, so the error doesn't matter
	}
}
