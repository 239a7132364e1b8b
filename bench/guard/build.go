package main

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/consentd/consentd/internal/test/released"
)

// side is one of the source trees being compared, with its test binaries and benchmark results.
type side struct {
	name           string // set only if the tree is a copy of an earlier commit
	isRelease      bool   // the commit is the last release
	tree, binaries string
	outcomes       []outcome
}

// dirOf returns the directory that holds a package of the working tree in this tree, or "" if an
// earlier commit lacks the package.
func (s *side) dirOf(pkg string) string {
	if s.name == "" {
		return pkg
	}

	for _, dir := range []string{pkg, formerDirs[pkg]} {
		if dir != "" && exists(filepath.Join(s.tree, dir)) {
			return dir
		}
	}
	return ""
}

// link builds the suites' test binaries. A nonzero layout seeds a random function order, because
// some CPUs run the same code at half the speed if it is badly aligned.
func (s *side) link(ctx context.Context, suites []suite, layout int) error {
	args := []string{
		"test", "-buildvcs=false", "-trimpath", "-vet=off",
		"-ldflags=-s -w -randlayout=" + strconv.Itoa(layout), "-c", "-o", s.binaries + "/",
	}
	for _, suite := range suites {
		if dir := s.dirOf(suite.pkg); dir != "" && !slices.Contains(args, "./"+dir) {
			args = append(args, "./"+dir)
		}
	}
	_, err := output(ctx, s.tree, cmp.Or(os.Getenv("GO"), "go"), args...)
	return err
}

// buildEarlier builds the test binaries for a release and, optionally, for another commit.
func buildEarlier(ctx context.Context, release, against, scratch string) ([]*side, error) {
	releaseCommit, err := resolve(ctx, release)
	if err != nil {
		return nil, fmt.Errorf("release %s is not in this clone: run git fetch --unshallow: %w",
			release, err)
	}

	commits := []string{releaseCommit}
	if against != "" {
		commit, err := resolve(ctx, against)
		if err != nil {
			return nil, fmt.Errorf("unknown commit %q: %w", against, err)
		}
		commits = slices.Compact(append(commits, commit))
	}

	var sides []*side
	for _, commit := range commits {
		s, err := buildCommit(ctx, commit, scratch)
		if err != nil {
			return nil, fmt.Errorf("can't build the benchmarks of commit %.12s: %w", commit, err)
		}
		s.isRelease = commit == releaseCommit
		sides = append(sides, s)
	}
	return sides, nil
}

// buildCommit builds the test binaries of a commit from a copy of its sources. Unlike a worktree,
// the copy leaves no trace in the repository.
func buildCommit(ctx context.Context, commit, scratch string) (*side, error) {
	tree, err := released.Sources(ctx, commit, scratch)
	if err != nil {
		return nil, err
	}

	s := &side{
		name:     fmt.Sprintf("commit %.12s", commit),
		tree:     tree,
		binaries: filepath.Join(scratch, "binaries-"+commit),
	}
	if err := s.link(ctx, speedSuites, 0); err != nil {
		return nil, err
	}
	return s, nil
}

// resolve returns a commit's full hash.
func resolve(ctx context.Context, commit string) (string, error) {
	return output(ctx, ".", "git", "rev-parse", "--verify", commit+"^{commit}")
}

// outcome holds one run's results, keyed by benchmark name (such as store.Get/hit) and then by
// unit.
type outcome map[string]map[string]float64

// run runs the suites once with the given GOMAXPROCS. GC is off, because its timing depends on
// unrelated allocations. The allocated bytes reflect its cost.
//
// A suite that the tree lacks has no results, which judge and checkPairs report.
func (s *side) run(ctx context.Context, suites []suite, processors int) (outcome, error) {
	o := outcome{}
	for _, suite := range suites {
		dir := s.dirOf(suite.pkg)
		binary := filepath.Join(s.binaries, path.Base(dir)+".test")
		if dir == "" || !exists(binary) {
			continue
		}

		printed, err := output(ctx, filepath.Join(s.tree, dir),
			"env", "GOGC=off", "GOMEMLIMIT=2GiB", binary, "-test.run=^$", "-test.short",
			"-test.benchmem", "-test.timeout=5m", "-test.cpu="+strconv.Itoa(processors),
			"-test.bench="+suite.pattern, "-test.benchtime="+suite.times,
			"-test.count="+suite.count)
		if err != nil {
			return nil, err
		}
		if err := o.add(suite.pkg, printed); err != nil {
			return nil, err
		}
	}
	return o, nil
}

// processors matches the GOMAXPROCS suffix of a benchmark's name.
var processors = regexp.MustCompile(`-\d+$`)

// add parses a test binary's output, and keeps the minimum of repeated results. It returns an error
// for a malformed result.
func (o outcome) add(pkg, printed string) error {
	for line := range strings.Lines(printed) {
		words := strings.Fields(line)
		if len(words) < 4 || !strings.HasPrefix(words[0], "Benchmark") {
			continue
		}

		name := strings.TrimPrefix(processors.ReplaceAllString(words[0], ""), "Benchmark")
		name = path.Base(pkg) + "." + name
		if o[name] == nil {
			o[name] = map[string]float64{}
		}

		// Parse the value-unit pairs that follow the name and the iteration count.
		for i := 2; i+1 < len(words); i += 2 {
			value, err := strconv.ParseFloat(words[i], 64)
			if err != nil {
				return fmt.Errorf("%s: invalid benchmark result %q: %w", pkg, words, err)
			}
			unit := words[i+1]
			if before, known := o[name][unit]; !known || value < before {
				o[name][unit] = value
			}
		}
	}
	return nil
}

func output(ctx context.Context, dir, name string, args ...string) (string, error) {
	cmd := exec.CommandContext(ctx, name, args...)
	cmd.Dir = dir
	out, err := cmd.Output()
	if err != nil {
		if exit, ok := errors.AsType[*exec.ExitError](err); ok {
			err = fmt.Errorf("%w\n%s", err, bytes.TrimSpace(append(exit.Stderr, out...)))
		}
		return "", fmt.Errorf("%s %s: %w", name, strings.Join(args, " "), err)
	}
	return strings.TrimSpace(string(out)), nil
}

func exists(name string) bool {
	_, err := os.Stat(name)
	return err == nil
}
