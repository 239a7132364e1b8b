// Package localserver runs servers as child processes for benchmarks, demos and tests. It isn't
// used in production.
package localserver

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"
)

// Process is a restartable child server. On Linux, it is killed when its parent exits.
type Process struct {
	Name    string // used in error messages
	Program string // path of the binary
	Args    []string
	// Env is added to the parent's environment. The parent's CONSENTD_ variables aren't inherited,
	// because they are meant for other servers.
	Env       []string
	LogFile   string   // file to which the output is appended
	Output    *os.File // if set, receives the output instead of LogFile
	OpsListen string   // consentd's metrics address, set by WaitReady

	readyFile string // empty for a program other than consentd
	cmd       *exec.Cmd
	ended     chan struct{}
}

// New returns an unstarted process that logs to a file in dir.
func New(dir, name, program string, args ...string) *Process {
	return &Process{
		Name:    name,
		Program: program,
		Args:    args,
		LogFile: filepath.Join(dir, name+".log"),
	}
}

// NewConsentd is like New, for a consentd server. The result supports WaitReady.
func NewConsentd(dir, name, program string, args ...string) *Process {
	p := New(dir, name, program, args...)
	p.readyFile = filepath.Join(dir, name+".ready")
	p.Args = slices.Concat(args, []string{"--ready-file", p.readyFile})
	return p
}

// Start starts the process, without waiting until it is ready. An interrupt from the terminal
// doesn't reach it.
func (p *Process) Start() error {
	log, err := os.OpenFile(p.LogFile, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	defer log.Close() //nolint:errcheck // the process has its own descriptor
	_ = os.Remove(p.readyFile)

	// make test reruns the tests that read PATH, because Go's cache misses a child's inputs.
	_ = os.Getenv("PATH")
	cmd := exec.Command(p.Program, p.Args...) //nolint:noctx // Stop ends it
	output := cmp.Or(p.Output, log)
	cmd.Stdout, cmd.Stderr = output, output
	cmd.SysProcAttr = attributes()

	cmd.Env = slices.DeleteFunc(os.Environ(), func(setting string) bool {
		return strings.HasPrefix(setting, "CONSENTD_")
	})
	cmd.Env = append(cmd.Env, p.Env...)
	if err := cmd.Start(); err != nil {
		return fmt.Errorf("starting %s: %w", p.Name, err)
	}

	ended := make(chan struct{})
	p.cmd = cmd
	p.ended = ended
	go func() {
		defer close(ended)
		_ = cmd.Wait() // always returns an error for a killed process
	}()
	return nil
}

// WaitReady waits up to a minute for a consentd server to become ready, and sets OpsListen.
func (p *Process) WaitReady(ctx context.Context) error {
	var ready struct {
		OpsListen string `json:"ops_listen"`
	}
	err := p.Wait(ctx, func() bool {
		text, err := os.ReadFile(p.readyFile)
		return err == nil && json.Unmarshal(text, &ready) == nil
	})
	p.OpsListen = ready.OpsListen
	return err
}

// Wait waits up to a minute for isReady to return true. If the process exits first, the error
// includes the tail of its log.
func (p *Process) Wait(ctx context.Context, isReady func() bool) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	ticker := time.NewTicker(5 * time.Millisecond)
	defer ticker.Stop()
	for !isReady() {
		select {
		case <-ticker.C:
			continue
		case <-p.ended:
		case <-ctx.Done():
		}

		// The exit takes precedence, because a caller may cancel the context in response to it.
		select {
		case <-p.ended:
			return fmt.Errorf("%s exited: %s", p.Name, p.Log())
		default:
			return fmt.Errorf("%s isn't ready: %w: %s", p.Name, context.Cause(ctx), p.Log())
		}
	}
	return nil
}

// Log returns the end of the log.
func (p *Process) Log() string {
	text, _ := os.ReadFile(p.LogFile)
	const longest = 4000
	return cmp.Or(strings.TrimSpace(string(text[max(0, len(text)-longest):])), "no log output")
}

// PID returns the process id.
func (p *Process) PID() int { return p.cmd.Process.Pid }

// Ended returns a channel that is closed when the process exits.
func (p *Process) Ended() <-chan struct{} { return p.ended }

// Signal sends s to the process if it is running.
func (p *Process) Signal(s os.Signal) {
	if p.cmd != nil {
		_ = p.cmd.Process.Signal(s)
	}
}

// Kill kills the process, and returns the CPU time that it used.
func (p *Process) Kill() time.Duration {
	if p.cmd == nil {
		return 0
	}
	_ = p.cmd.Process.Kill()
	<-p.ended
	return p.cmd.ProcessState.UserTime() + p.cmd.ProcessState.SystemTime()
}

// Stop shuts the process down gracefully.
func (p *Process) Stop() { StopAll(p) }

// StopAll shuts the processes down gracefully, and kills any still running after five seconds.
func StopAll(all ...*Process) {
	for _, p := range all {
		p.Signal(syscall.SIGTERM)
	}
	patience, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	for _, p := range all {
		if p.cmd == nil {
			continue
		}
		select {
		case <-p.ended:
		case <-patience.Done():
			p.Kill()
		}
	}
}
