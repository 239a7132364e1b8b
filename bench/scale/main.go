//go:build linux

// Scale benchmarks cluster operations at production size: adding a replica, startup, backup, policy
// change, canceled restore and restore. Each runs under a steady load of checks and withdrawals.
// The replicas are local processes, whose resource usage is read from /proc.
//
// The exit status is 1 if a check or withdrawal failed or a decision was wrong, and 2 if an
// operation itself failed. bench/README.md describes the method.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"path/filepath"
	"regexp"
	"slices"
	"syscall"
	"time"

	"github.com/consentd/consentd/bench/internal/population"
)

const (
	// sampleIDs is the number of ids that are really imported. The rest of the data set is cloned
	// from them. Far fewer ids fit in a ledger block, so the clones don't inflate the compression
	// ratio.
	sampleIDs = 30_000
	// diskPerID is the free disk space in bytes that a run needs for each id and replica.
	diskPerID = 900
)

// options describe a run.
type options struct {
	program  string // the binary to measure
	dir      string // an empty directory for all data
	ids      int
	sample   int
	replicas int
	only     *regexp.Regexp // matches the names of the operations to run
	baseline time.Duration  // how long to measure the load with no operation running
}

// hasRestore reports whether a selected operation restores or merges a backup.
func (o options) hasRestore() bool {
	return slices.ContainsFunc([]string{restoreName, canceledName, mergeName}, o.only.MatchString)
}

func main() {
	isClean, err := run()
	switch {
	case err != nil:
		fmt.Fprintln(os.Stderr, "bench-scale:", err)
		os.Exit(2)
	case !isClean:
		fmt.Fprintln(os.Stderr, "bench-scale: some checks or withdrawals failed: see above")
		os.Exit(1)
	}
}

// run reports whether all checks and withdrawals have succeeded.
func run() (isClean bool, err error) {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()

	o, parent, err := parseFlags()
	if err != nil {
		return false, err
	}
	if o.dir, err = os.MkdirTemp(parent, "scale"); err != nil {
		return false, err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(o.dir)) }()
	if err := checkDisk(o); err != nil {
		return false, err
	}

	return measure(ctx, o, os.Stdout, os.Stderr)
}

// parseFlags returns the options, and the directory in which to create the run's data directory.
func parseFlags() (o options, parent string, err error) {
	flag.StringVar(&o.program, "program", "bin/consentd", "the `binary` to measure")
	flag.StringVar(&parent, "dir", "", "`directory` for the data (default: the temporary one)")
	flag.IntVar(&o.ids, "ids", 1_000_000, "number of ids")
	flag.IntVar(&o.replicas, "replicas", 3, "number of replicas")
	only := flag.String("only", ".", "`regexp` that selects operations by name")
	flag.Parse()

	if o.ids < population.GroupSize {
		return o, "", fmt.Errorf("invalid IDS %d: must be at least %d", o.ids, population.GroupSize)
	}
	if o.replicas < 1 {
		return o, "", fmt.Errorf("invalid REPLICAS %d: must be at least 1", o.replicas)
	}
	if o.only, err = regexp.Compile(*only); err != nil {
		return o, "", fmt.Errorf("ONLY must be a regular expression, such as start|backup: %w", err)
	}

	o.ids += (population.GroupSize - o.ids%population.GroupSize) % population.GroupSize
	o.sample = min(o.ids, sampleIDs)
	o.baseline = 10 * time.Second
	o.program, err = filepath.Abs(o.program)
	return o, parent, err
}

// checkDisk fails before the data is generated if the run would fill the disk.
func checkDisk(o options) error {
	var disk syscall.Statfs_t
	if err := syscall.Statfs(o.dir, &disk); err != nil {
		return err
	}

	// diskPerID is sized for a restore. The other operations need far less space.
	needed := float64(diskPerID) * float64(o.ids) * float64(o.replicas)
	if !o.hasRestore() {
		needed /= 2
	}
	if free := float64(disk.Bavail) * float64(disk.Bsize); free < needed {
		return fmt.Errorf("not enough disk space in %s (%.0f GB free, %.0f GB needed): "+
			"set DIR to another disk, or lower IDS or REPLICAS",
			filepath.Dir(o.dir), free/1e9, needed/1e9)
	}
	return nil
}

// measure generates the data and runs the operations, printing each result as it completes.
func measure(ctx context.Context, o options, out, progress io.Writer) (isClean bool, err error) {
	b, err := newBenchmark(o)
	if err != nil {
		return false, err
	}
	defer b.close()

	_, _ = fmt.Fprintf(progress, "generating %d ids in %s\n", o.ids, o.dir)
	if err := b.generate(ctx); err != nil {
		return false, fmt.Errorf("generating the data: %w", err)
	}

	table := &report{out: out}
	table.printHeader(o)
	isClean = true
	for _, op := range b.operations() {
		result, err := b.run(ctx, op)
		if err != nil {
			return false, fmt.Errorf("%s: %w", op.name, err)
		}
		table.printResult(result)
		isClean = isClean && result.calls.isClean()
	}
	return isClean, table.err
}
