//go:build linux

package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"syscall"
)

// commands runs the consentd CLI with its default timeouts, and accumulates its resource usage.
type commands struct {
	program string
	used    usage
}

// command is a running command.
type command struct {
	owner  *commands
	cmd    *exec.Cmd
	output strings.Builder
	ended  chan struct{}
	err    error // valid after ended is closed
}

func (c *commands) start(ctx context.Context, args ...string) (*command, error) {
	cmd := exec.CommandContext(ctx, c.program, args...)
	started := &command{owner: c, cmd: cmd, ended: make(chan struct{})}
	cmd.Stdout, cmd.Stderr = &started.output, &started.output

	// Remove the CONSENTD_ variables, which may point to another cluster.
	cmd.Env = slices.DeleteFunc(os.Environ(), func(setting string) bool {
		return strings.HasPrefix(setting, "CONSENTD_")
	})
	if err := cmd.Start(); err != nil {
		return nil, err
	}

	go func() {
		defer close(started.ended)
		started.err = cmd.Wait()
	}()
	return started, nil
}

// run runs a command to completion, and returns its output.
func (c *commands) run(ctx context.Context, args ...string) (string, error) {
	started, err := c.start(ctx, args...)
	if err != nil {
		return "", err
	}
	return started.wait()
}

// takeUsage returns and resets the accumulated usage.
func (c *commands) takeUsage() usage {
	used := c.used
	c.used = usage{}
	return used
}

func (c *command) hasEnded() bool {
	select {
	case <-c.ended:
		return true
	default:
		return false
	}
}

// interrupt sends SIGINT, and reports whether the command was still running.
func (c *command) interrupt() bool { return c.cmd.Process.Signal(syscall.SIGINT) == nil }

// wait waits for the command to exit, and returns its output.
func (c *command) wait() (string, error) {
	<-c.ended
	c.owner.used.cpu += c.cmd.ProcessState.UserTime() + c.cmd.ProcessState.SystemTime()

	if c.err != nil {
		return "", fmt.Errorf("%s: %w: %s", strings.Join(c.cmd.Args[1:3], " "), c.err, &c.output)
	}
	return c.output.String(), nil
}
