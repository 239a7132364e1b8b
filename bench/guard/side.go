package main

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/consentd/consentd/cluster/chaos/released"
)

// side is a source tree with its test binaries and results.
type side struct {
	name           string // for an earlier commit
	tree, binaries string
	outcomes       []outcome
}

// link builds the test binaries of suites. Each layout but 0 places the functions in another random
// order. At an unlucky address, some processors run the same instructions at half the speed.
func (s *side) link(ctx context.Context, suites []suite, layout int) error {
	args := []string{
		"test", "-buildvcs=false", "-trimpath", "-ldflags=-randlayout=" + strconv.Itoa(layout),
		"-c", "-o", s.binaries + "/",
	}
	for _, suite := range suites {
		arg := "./" + suite.pkg
		if !slices.Contains(args, arg) && exists(filepath.Join(s.tree, suite.pkg)) {
			args = append(args, arg)
		}
	}
	_, err := output(ctx, s.tree, cmp.Or(os.Getenv("GO"), "go"), args...)
	return err
}

// buildEarlier builds the test binaries of the commits to compare with: the base and the last
// release. It logs a message for a commit that is missing or can't be built.
func buildEarlier(ctx context.Context, w io.Writer, against, scratch string) []*side {
	var sides []*side
	var commits []string
	skip := func(name string, err error) {
		fmt.Fprintf(w, "bench-guard: not compared with %s: %v\n", name, err)
	}

	for _, earlier := range []struct {
		name   string
		commit func() (string, error)
	}{
		{"commit", func() (string, error) { return baseCommit(ctx, against) }},
		{"the last release,", func() (string, error) { return resolve(ctx, released.Last) }},
	} {
		commit, err := earlier.commit()
		if err != nil {
			skip(earlier.name, err)
			continue
		}
		if slices.Contains(commits, commit) {
			continue
		}

		s, err := buildCommit(ctx, earlier.name, commit, scratch)
		if err != nil {
			skip(earlier.name, err)
			continue
		}
		sides = append(sides, s)
		commits = append(commits, commit)
	}
	return sides
}

// buildCommit builds the test binaries of a commit from a copy of its sources. Unlike a worktree,
// the copy leaves no trace in the repository.
func buildCommit(ctx context.Context, name, commit, scratch string) (*side, error) {
	tree, err := released.Sources(ctx, commit, scratch)
	if err != nil {
		return nil, err
	}

	s := &side{
		name:     fmt.Sprintf("%s %.12s", name, commit),
		tree:     tree,
		binaries: filepath.Join(scratch, "binaries-"+commit),
	}
	if err := s.link(ctx, speedSuites, 0); err != nil {
		return nil, err
	}
	return s, nil
}

// baseCommit returns the commit to compare with: the given one, or the merge base of HEAD and main.
// On main itself it is HEAD if the tree has changes, and otherwise the commit before.
func baseCommit(ctx context.Context, against string) (string, error) {
	if against != "" {
		return resolve(ctx, against)
	}
	head, err := resolve(ctx, "HEAD")
	if err != nil {
		return "", err
	}
	for _, main := range []string{"origin/main", "main"} {
		if base, err := git(ctx, "merge-base", "HEAD", main); err == nil && base != head {
			return base, nil
		}
	}
	changed, err := git(ctx, "status", "--porcelain", "--untracked-files=no")
	if err != nil || changed != "" {
		return head, err
	}
	return resolve(ctx, "HEAD~1")
}

// resolve returns the full name of a commit.
func resolve(ctx context.Context, commit string) (string, error) {
	return git(ctx, "rev-parse", "--verify", commit+"^{commit}")
}

// outcome has the results of one run by benchmark, such as store.Get/hit, and unit.
type outcome map[string]map[string]float64

// run runs suites once on a number of processors, and skips those that the tree lacks. The garbage
// collector is off, because the time of its runs depends on other allocations; the bytes show its
// cost.
func (s *side) run(ctx context.Context, suites []suite, processors int) (outcome, error) {
	o := outcome{}
	for _, suite := range suites {
		binary := filepath.Join(s.binaries, path.Base(suite.pkg)+".test")
		if !exists(binary) {
			continue
		}

		printed, err := output(ctx, filepath.Join(s.tree, suite.pkg),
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

// processors matches the suffix of a benchmark's name.
var processors = regexp.MustCompile(`-\d+$`)

// add parses the output of a package's test binary. Of several results of a benchmark it keeps the
// smallest figures. It returns an error for a malformed result.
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

		// The name and the number of iterations are followed by pairs of a value and its unit.
		for i := 2; i+1 < len(words); i += 2 {
			value, err := strconv.ParseFloat(words[i], 64)
			if err != nil {
				return fmt.Errorf("%s: %q is no result of a benchmark: %w", pkg, words, err)
			}
			unit := words[i+1]
			if before, known := o[name][unit]; !known || value < before {
				o[name][unit] = value
			}
		}
	}
	return nil
}

func git(ctx context.Context, args ...string) (string, error) {
	return output(ctx, ".", "git", args...)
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
