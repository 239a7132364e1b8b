// Package released builds released versions of consentd for compatibility tests.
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

// Release commits.
const (
	First      = "dedfb0e"
	Second     = "2dcdb85"
	Third      = "d1179e6f"
	Fourth     = "ea9690f1"
	Fifth      = "216d0fa3"
	Sixth      = "3b83cd23"
	Seventh    = "3ba410aa"
	Eighth     = "28c8488a"
	Ninth      = "7b8b8713"
	Tenth      = "8183d46b"
	Eleventh   = "147b2e37"
	Twelfth    = "53c03285"
	Thirteenth = "ac8d4abd"
	Last       = Thirteenth // the baseline of make bench-guard
)

// ErrNoHistory is returned in -short mode, or when the commit is unavailable, as in a source
// archive or a shallow clone.
var ErrNoHistory = errors.New("released versions are unavailable: run the test in a full clone, " +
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

// Build builds consentd at commit, without the race detector, and returns the binary's path. It
// writes the sources and the binary to dir, which the caller must remove. Repeated builds use Go's
// build cache.
func Build(ctx context.Context, commit, dir string) (program string, err error) {
	sources, err := Sources(ctx, commit, dir)
	if err != nil {
		return "", err
	}
	program = filepath.Join(dir, "consentd-"+commit)
	// With -trimpath, builds in different directories share the build cache.
	_, err = run(ctx, sources, "go", "build", "-trimpath", "-buildvcs=false",
		"-ldflags=-w -X main.version="+commit, "-o", program, "./cmd/consentd")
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
