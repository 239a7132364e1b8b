// Package released gives compatibility tests the sources and the binary of the last release, and
// the recorded data of every release. No test builds an earlier release.
package released

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// Last is the commit of the last release. Scripts read this line.
const Last = "59487ebc"

// ErrNoHistory is returned in -short mode, or when the commit is unavailable, as in a source
// archive or a shallow clone.
var ErrNoHistory = errors.New("the last release is unavailable: run the test in a full clone, " +
	"without -short")

// Sources extracts a commit into a subdirectory of dir, and returns its path. The caller must
// remove dir.
func Sources(ctx context.Context, commit, dir string) (string, error) {
	if testing.Testing() && testing.Short() {
		return "", ErrNoHistory
	}

	top, err := run(ctx, "", "git", "rev-parse", "--show-toplevel")
	if err != nil {
		return "", fmt.Errorf("%w (%w)", ErrNoHistory, err)
	}

	archive := filepath.Join(dir, commit+".tar")
	sources := filepath.Join(dir, commit)
	if _, err := run(ctx, top, "git", "archive", "--output", archive, commit); err != nil {
		return "", fmt.Errorf("%w (%w)", ErrNoHistory, err)
	}

	if err := os.MkdirAll(sources, 0o755); err != nil {
		return "", err
	}
	_, err = run(ctx, sources, "tar", "-xf", archive)
	return sources, err
}

// Build builds the last release, without the race detector, and returns the binary's path. It
// writes the sources and the binary to dir, which the caller must remove. Repeated builds use Go's
// build cache.
func Build(ctx context.Context, dir string) (program string, err error) {
	sources, err := Sources(ctx, Last, dir)
	if err != nil {
		return "", err
	}

	// With -trimpath, builds in different directories share the build cache.
	program = filepath.Join(dir, "consentd-"+Last)
	_, err = run(ctx, sources, "go", "build", "-trimpath", "-buildvcs=false",
		"-ldflags=-w -X main.version="+Last, "-o", program, "./cmd/consentd")
	return program, err
}

// run returns the output of a command, or an error with its stderr.
func run(ctx context.Context, dir, name string, args ...string) (string, error) {
	c := exec.CommandContext(ctx, name, args...)
	c.Dir = dir
	c.Env = append(os.Environ(), "GOWORK=off")
	var stderr strings.Builder
	c.Stderr = &stderr

	out, err := c.Output()
	if err != nil {
		return "", fmt.Errorf("%s %s: %w: %s", name, args[0], err,
			strings.TrimSpace(stderr.String()))
	}
	return strings.TrimSpace(string(out)), nil
}
