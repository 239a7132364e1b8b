package cli

import (
	"os"

	"golang.org/x/sys/unix"
)

// makeCrashOutputNonblocking makes file descriptor 2 non-blocking, and returns a duplicate for the
// log. Otherwise, a stalled log reader would block the stack dump of a panic, and the process would
// never exit and be restarted. The trade-off is that long dumps may be truncated.
func makeCrashOutputNonblocking(stderr *os.File) *os.File {
	fd := int(stderr.Fd())
	var status unix.Stat_t
	if fd != unix.Stderr || unix.Fstat(fd, &status) != nil {
		return stderr
	}
	kind := status.Mode & unix.S_IFMT
	if kind != unix.S_IFIFO && kind != unix.S_IFSOCK { // a file or a terminal
		return stderr
	}
	log, err := unix.FcntlInt(uintptr(fd), unix.F_DUPFD_CLOEXEC, 0)
	if err != nil {
		return stderr
	}
	// This is best effort: on failure, a crash may block.
	if kind == unix.S_IFSOCK {
		_ = unix.SetNonblock(fd, true)
	} else if crashes, err := unix.Open( // reopen it: other processes may share the pipe
		"/proc/self/fd/2", unix.O_WRONLY|unix.O_NONBLOCK|unix.O_CLOEXEC, 0,
	); err == nil {
		_ = unix.Dup3(crashes, fd, 0)
		_ = unix.Close(crashes)
	}
	return os.NewFile(uintptr(log), stderr.Name())
}
