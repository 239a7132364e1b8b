// Package testexec starts servers and scripts that don't outlive the test binary, even if it
// panics, times out or is killed, and runs no cleanup function.
//
// The commands join the process group of a watchdog. The watchdog reads from a pipe that the kernel
// closes when the test binary ends, and then kills the group. Unlike Pdeathsig, this reaches the
// children of a script, works on macOS, and doesn't depend on the lifetime of a thread. A process
// that leaves the group isn't killed, and systems without /bin/sh have no watchdog.
//
// Go's test cache doesn't see the files that a child process reads. The commands therefore make the
// test's result depend on PATH, which make test changes in each run.
package testexec

import (
	"context"
	"os"
	"os/exec"
	"sync"
)

var sharedGroup = sync.OnceValue(NewGroup)

// Command is like [exec.Command]. The caller may modify SysProcAttr, but must not replace it.
func Command(name string, args ...string) *exec.Cmd {
	return CommandContext(context.Background(), name, args...)
}

// CommandContext is like [Command], but also kills the process when ctx is done.
func CommandContext(ctx context.Context, name string, args ...string) *exec.Cmd {
	_ = os.Getenv("PATH") // package exec reads it only for a name without a slash
	cmd := exec.CommandContext(ctx, name, args...)
	sharedGroup().Add(cmd)
	return cmd
}
