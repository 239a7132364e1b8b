package main

import (
	"bufio"
	"bytes"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
)

// machine is an in-memory copy of the host with its own processes, files and hostname. It has a
// fake systemctl, shares the host's network and is destroyed when the test ends.
type machine struct {
	root string
	pid  int
}

// bootScript creates the machine's root file system under $1. The machine runs until its stdin is
// closed.
const bootScript = `
mount --make-rprivate /
mount -t tmpfs tmpfs "$1"
mkdir "$1/upper" "$1/work" "$1/root"
mount -t overlay overlay -o "lowerdir=/,upperdir=$1/upper,workdir=$1/work" "$1/root"
cd "$1/root"
mount -t proc proc proc
mount --rbind /dev dev
mkdir -p run/systemd/system mnt opt
mount --bind "$2" opt
mount --bind "$3" mnt
hostname "$4"
cp "$5/testdata/systemctl" usr/bin/systemctl
rm -rf etc/consentd var/lib/consentd usr/local/bin/consentd
rm -f var/lib/man-db/auto-update # it takes long
echo ready
cat
: # the shell stays, because it has to reap processes whose parents have ended
`

// newMachine boots a machine with the built packages at /opt and the shared directory at /mnt. If
// the host doesn't support this, it skips the test, or fails it in CI.
func newMachine(t *testing.T, name, shared string) *machine {
	t.Helper()
	if os.Getuid() != 0 {
		unavailable(t, "only root can install packages")
	}
	if _, err := exec.LookPath("dpkg"); err != nil {
		unavailable(t, "this system has no dpkg")
	}
	here, err := os.Getwd()
	if err != nil {
		t.Fatal(err)
	}
	m := &machine{root: t.TempDir()}
	var stderr bytes.Buffer
	boot := exec.Command("sh", "-ec", bootScript, "sh", m.root, built, shared, name, here)
	boot.Stderr = &stderr
	boot.SysProcAttr = &syscall.SysProcAttr{
		Cloneflags: syscall.CLONE_NEWNS | syscall.CLONE_NEWPID | syscall.CLONE_NEWUTS,
	}
	stdin, err := boot.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	stdout, err := boot.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := boot.Start(); err != nil {
		unavailable(t, "this system has no namespaces for root: %v", err)
	}
	t.Cleanup(func() {
		stdin.Close()
		_ = boot.Wait() // the kernel kills the machine's remaining processes
	})
	if line, err := bufio.NewReader(stdout).ReadString('\n'); line != "ready\n" {
		_, _ = io.Copy(io.Discard, stdout)
		unavailable(t, "this system can't be copied: %v %s", err, &stderr)
	}
	m.pid = boot.Process.Pid

	// In a container, /etc/hosts is a separate mount, so the overlay doesn't include it.
	m.run(t, "grep -qw localhost /etc/hosts || echo 127.0.0.1 localhost >>/etc/hosts")
	m.run(t, fmt.Sprintf("echo %s %s >>/etc/hosts", m.address(1), name))
	return m
}

// address returns a loopback address that no other test uses.
func (m *machine) address(number int) string {
	return fmt.Sprintf("127.%d.%d.%d", 1+m.pid>>8%250, m.pid%256, number)
}

// try runs a shell script on the machine, as root, and returns all of its output.
func (m *machine) try(t *testing.T, script string) (string, error) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "nsenter", "--target", fmt.Sprint(m.pid),
		"--mount", "--pid", "--uts", "chroot", m.root+"/root", "sh", "-ec", script)
	cmd.Env = []string{
		"PATH=/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin", "HOME=/root", "LC_ALL=C.UTF-8",
		"DEBIAN_FRONTEND=noninteractive",
	}
	out, err := cmd.CombinedOutput()
	return string(out), err
}

// run is like try, but fails the test if the script fails.
func (m *machine) run(t *testing.T, script string) string {
	t.Helper()
	out, err := m.try(t, script)
	if err != nil {
		t.Fatalf("script failed:\n%s\nerror: %v\noutput:\n%s", strings.TrimSpace(script), err, out)
	}
	return out
}
