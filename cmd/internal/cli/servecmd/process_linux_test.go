package servecmd

import (
	"bufio"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/internal/lib/fileowner"
	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/internal/test/testwait"
)

// startWithLog starts a server with stderr redirected to log, and waits for its ready file.
func startWithLog(t *testing.T, log *os.File, args ...string) *exec.Cmd {
	t.Helper()
	ready := filepath.Join(t.TempDir(), "ready")
	cmd := clitest.Checked.Command(t, append(args, "--ready-file", ready,
		"--ops-listen", "127.0.0.1:0")...)
	cmd.Stderr = log
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = cmd.Process.Kill() }) // the process may have exited already
	testwait.For(t, args[0]+" to be ready", func() bool {
		_, err := os.Stat(ready)
		return err == nil
	})
	return cmd
}

// fullPipe returns a pipe whose buffer is full.
func fullPipe(t *testing.T) (reader, writer *os.File) {
	t.Helper()
	var ends [2]int
	if err := unix.Pipe2(ends[:], unix.O_CLOEXEC); err != nil {
		t.Fatal(err)
	}
	fill(t, ends[1])
	return os.NewFile(uintptr(ends[0]), "reader"), os.NewFile(uintptr(ends[1]), "writer")
}

// fill writes to fd until a write would block.
func fill(t *testing.T, fd int) {
	t.Helper()
	if err := unix.SetNonblock(fd, true); err != nil {
		t.Fatal(err)
	}
	for filler := make([]byte, 4096); ; {
		if _, err := unix.Write(fd, filler); errors.Is(err, unix.EAGAIN) {
			break
		} else if err != nil {
			t.Fatal(err)
		}
	}
	if err := unix.SetNonblock(fd, false); err != nil { // supervisors pass blocking fds
		t.Fatal(err)
	}
}

// TestServersOutliveTheirLog runs a replica and a sidecar whose log pipes are full. It then closes
// the pipes and sends SIGHUP, as after a certificate renewal. Both servers must keep serving and
// shut down cleanly.
func TestServersOutliveTheirLog(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	dir := clitest.ShortDir(t)
	addrs := []string{
		"unix://" + filepath.Join(dir, "r.sock"), "unix://" + filepath.Join(dir, "c.sock"),
	}
	replicaLog, replicaStderr := fullPipe(t)
	sidecarLog, sidecarStderr := fullPipe(t)
	servers := []*exec.Cmd{
		startWithLog(t, replicaStderr, "serve", "--listen", addrs[0], "--data-dir",
			filepath.Join(dir, "data"), "--policy", clitest.ShopPolicy),
		startWithLog(t, sidecarStderr, "sidecar", "--listen", addrs[1], "--upstream", addrs[0]),
	}
	use := func(when string) {
		t.Helper()
		policy, err := os.ReadFile(clitest.ShopPolicy)
		if err != nil {
			t.Fatal(err)
		}
		for _, addr := range addrs { // both servers log policy changes
			changed := clitest.WriteFile(t, "policy.yaml", fmt.Sprintf("%s\n# %s %s\n", policy, when, addr))
			clitest.Must(t, addr, "policy", "apply", changed)
			clitest.Must(t, addr, "record", "withdraw", "anna", "newsletter/email")
		}
	}
	use("unread")
	for _, file := range []*os.File{replicaLog, replicaStderr, sidecarLog, sidecarStderr} {
		if err := file.Close(); err != nil {
			t.Fatal(err)
		}
	}
	use("closed")
	for _, server := range servers {
		if err := server.Process.Signal(syscall.SIGHUP); err != nil {
			t.Fatal(err)
		}
	}
	use("after SIGHUP")
	for i := range servers {
		server := servers[len(servers)-1-i]
		if err := server.Process.Signal(syscall.SIGTERM); err != nil {
			t.Fatal(err)
		}
		if err := server.Wait(); err != nil {
			t.Errorf("%s exited with %v after SIGTERM, want success", server.Args[1], err)
		}
	}
}

// TestCrashAbortsWithoutCoreDump crashes a server with SIGQUIT and expects it to die from a signal.
// It must not dump core even though the ulimit allows it, because the dump would contain records.
func TestCrashAbortsWithoutCoreDump(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	p := clitest.Checked.Command(t, "serve", "--dev", "-o", "json")
	p.Path, p.Args = "/bin/sh", append(
		[]string{"sh", "-c", `ulimit -c "$(ulimit -Hc)" && exec "$0" "$@"`, p.Path}, p.Args[1:]...)
	p.Dir = t.TempDir()
	var log strings.Builder
	p.Stderr = &log
	output, err := p.StdoutPipe()
	if err == nil {
		err = p.Start()
	}
	if err != nil {
		t.Fatal(err)
	}
	if _, err := bufio.NewReader(output).ReadString('\n'); err != nil { // wait until ready
		t.Fatal(err)
	}
	if err := p.Process.Signal(syscall.SIGQUIT); err != nil {
		t.Fatal(err)
	}
	_ = p.Wait() // an error is expected
	wantCrash(t, p.ProcessState)
	if !strings.Contains(log.String(), "\ngoroutine ") {
		t.Errorf("log is missing the goroutine stack traces:\n%s", log.String())
	}
}

// wantCrash checks that a process was terminated by a signal without dumping core. The signal is
// normally SIGABRT, but Go's signal handler occasionally segfaults while printing stack traces.
func wantCrash(t *testing.T, state *os.ProcessState) {
	t.Helper()
	ended, ok := state.Sys().(syscall.WaitStatus)
	if !ok || ended.CoreDump() ||
		ended.Signal() != syscall.SIGABRT && ended.Signal() != syscall.SIGSEGV {
		t.Errorf("process state = %v, want SIGABRT or SIGSEGV without a core dump", state)
	}
}

// TestCrashDoesntWaitForTheLog crashes a replica whose stderr is blocked. It covers both a full
// pipe and a full socket, which is what systemd uses.
func TestCrashDoesntWaitForTheLog(t *testing.T) {
	t.Parallel()
	pipeReader, pipe := fullPipe(t)
	ends, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		t.Fatal(err)
	}
	socketReader := os.NewFile(uintptr(ends[0]), "reader")
	socket := os.NewFile(uintptr(ends[1]), "socket")
	defer func() { _ = errors.Join(pipeReader.Close(), socketReader.Close()) }() // errors don't matter
	fill(t, ends[1])
	for name, log := range map[string]*os.File{"pipe": pipe, "socket": socket} {
		t.Run(name, func(t *testing.T) {
			server := startWithLog(t, log, "serve", "--data-dir", t.TempDir(), "--listen",
				"unix://"+filepath.Join(clitest.ShortDir(t), "r.sock"))
			if err := server.Process.Signal(syscall.SIGQUIT); err != nil {
				t.Fatal(err)
			}
			late := time.AfterFunc(time.Minute, func() { _ = server.Process.Kill() })
			defer late.Stop()
			_ = server.Wait() // an error is expected
			wantCrash(t, server.ProcessState)
		})
	}
}

// TestClosedTerminalStops checks that a server stops when its controlling terminal is closed, even
// though it logs to a file.
func TestClosedTerminalStops(t *testing.T) {
	t.Parallel()
	master, err := os.OpenFile("/dev/ptmx", os.O_RDWR|syscall.O_NOCTTY, 0)
	if err != nil {
		t.Skip(err)
	}
	number, err := unix.IoctlGetInt(int(master.Fd()), unix.TIOCGPTN)
	if err == nil {
		err = unix.IoctlSetPointerInt(int(master.Fd()), unix.TIOCSPTLCK, 0)
	}
	if err != nil {
		t.Fatal(err)
	}
	terminal, err := os.OpenFile(fmt.Sprintf("/dev/pts/%d", number), os.O_RDWR|syscall.O_NOCTTY, 0)
	if err != nil {
		t.Fatal(err)
	}
	log, err := os.Create(filepath.Join(t.TempDir(), "log"))
	if err != nil {
		t.Fatal(err)
	}
	cmd := clitest.Checked.Command(t, "serve", "--dev", "--log-level", "info")
	cmd.Stdin, cmd.Stderr = terminal, log
	// A new session can't join the process group of testexec. Pdeathsig fires when the starting
	// thread exits, so the test keeps that thread.
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Setctty: true, Pdeathsig: syscall.SIGKILL}
	// Under nohup, SIGHUP is ignored, and the server would inherit that disposition. Catching the
	// signal here resets it to the default in the child process.
	hangUps := make(chan os.Signal, 1)
	signal.Notify(hangUps, syscall.SIGHUP)
	defer signal.Stop(hangUps)
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	late := time.AfterFunc(time.Minute, func() { _ = cmd.Process.Kill() })
	defer late.Stop()
	logged := func(message string) func() bool {
		return func() bool {
			text, err := os.ReadFile(log.Name())
			return err == nil && strings.Contains(string(text), message)
		}
	}
	testwait.For(t, "the server to be ready", logged(`"ready"`))
	if err := errors.Join(cmd.Process.Signal(syscall.SIGHUP), terminal.Close()); err != nil {
		t.Fatal(err)
	}
	if err := master.Close(); err != nil {
		t.Fatal(err)
	}
	if err := cmd.Wait(); err != nil || !logged(`"stopped"`)() {
		t.Errorf("Wait() after closing the terminal = %v, want nil and \"stopped\" in the log", err)
	}
}

// TestRootPreservesFileOwnership runs a replica and offline commands as root in another user's
// directory. That user must own the new files, because their server has to open them later.
func TestRootPreservesFileOwnership(t *testing.T) {
	t.Parallel()
	if os.Geteuid() != 0 {
		t.Skip("changing file ownership requires root")
	}
	const user = 65534
	home := t.TempDir()
	if err := os.Chown(home, user, user); err != nil {
		t.Fatal(err)
	}
	data := filepath.Join(home, "new", "data")
	p := clitest.Checked.Replica(t, data, "--pseudonym-key-file", filepath.Join(home, "key"))
	clitest.Must(t, p.Addr, "record", "withdraw", "anna", "newsletter/email")
	p.Stop(t)
	for _, args := range [][]string{
		{"cluster", "backup", filepath.Join(t.TempDir(), "backup"), "--data-dir", data},
		{"cluster", "force-new", "--yes", "--data-dir", data},
		{"keys", "new", filepath.Join(home, "other.key")},
		{"caller", "add", "shop", "--role", "check", "--callers", filepath.Join(home, "callers")},
	} {
		if got := clitest.Run(t, args...); got.Code != cli.ExitDone {
			t.Errorf("consentd %v = %+v, want success", args, got)
		}
	}
	files := 0
	if err := filepath.WalkDir(home, func(path string, _ fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		info, err := os.Lstat(path)
		if err != nil {
			return err
		}
		files++
		if owned, group := fileowner.Of(info); owned != user || group != user {
			t.Errorf("owner of %s = %d:%d, want %d:%d", path, owned, group, user, user)
		}
		return nil
	}); err != nil || files < 20 {
		t.Errorf("WalkDir() visited %d files, error %v; want at least 20 and no error", files, err)
	}
}
