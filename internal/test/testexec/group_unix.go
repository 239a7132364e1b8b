//go:build unix

package testexec

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os/exec"
	"sync"
	"syscall"
)

// watchdogScript reports that it is ready, and kills its own process group at the end of its input.
// It ignores SIGHUP, which the kernel sends to an orphaned group that has a stopped member.
const watchdogScript = `trap '' HUP INT TERM; echo; read -r line; kill -s KILL -- -$$`

// Group is a process group that is killed when the test binary ends.
type Group struct {
	watchdog *exec.Cmd
	input    io.Closer
	err      error // from starting the watchdog
	killOnce sync.Once
}

// NewGroup starts a group, for a test that kills a script together with its children. If that
// fails, the group's commands return the error from Start.
func NewGroup() *Group {
	g := &Group{watchdog: exec.Command("/bin/sh", "-c", watchdogScript)}
	g.watchdog.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	g.err = g.start()
	return g
}

func (g *Group) start() (err error) {
	if g.input, err = g.watchdog.StdinPipe(); err != nil {
		return err
	}
	ready, err := g.watchdog.StdoutPipe()
	if err != nil {
		return err
	}
	if err := g.watchdog.Start(); err != nil {
		return err
	}

	_, err = ready.Read(make([]byte, 1))
	return err
}

// Add makes cmd join the group when it starts.
func (g *Group) Add(cmd *exec.Cmd) {
	switch {
	case g.err == nil:
		cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Pgid: g.watchdog.Process.Pid}
	case !errors.Is(g.err, fs.ErrNotExist): // the quick suite must pass without a shell
		cmd.Err = fmt.Errorf("starting the watchdog: %w", g.err)
	}
}

// Kill kills every process in the group.
func (g *Group) Kill() {
	if g.err != nil {
		return
	}
	g.killOnce.Do(func() {
		_ = g.input.Close()
		_ = g.watchdog.Wait() // always returns an error for a killed process
	})
}
