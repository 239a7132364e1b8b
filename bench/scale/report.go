//go:build linux

package main

import (
	"fmt"
	"io"
	"runtime"
	"strconv"
	"strings"
	"time"
)

// result holds the duration and resource usage of one benchmarked operation.
type result struct {
	name     string
	note     string
	took     time.Duration
	replicas []usage
	command  usage
	calls    calls
}

// report prints a table row by row, because a run may take an hour. It keeps the first error.
type report struct {
	out io.Writer
	err error
}

const rowFormat = "%-18s %7s %7s  %-17s %-17s %9s %14s  %s\n"

func (r *report) printf(format string, args ...any) {
	if r.err == nil {
		_, r.err = fmt.Fprintf(r.out, format, args...)
	}
}

func (r *report) printHeader(o options) {
	r.printf("ids: %d, replicas: %d, cores: %d. Load per replica: %d checks/s, %d withdrawals/s.\n",
		o.ids, o.replicas, runtime.NumCPU(),
		time.Second/checkInterval, time.Second/withdrawalInterval)
	r.printf("CPU time covers all replicas and the command. Peaks are per replica. CHECK and " +
		"WITHDRAWAL are the longest calls.\n\n")
	r.printf(rowFormat, "OPERATION", "TIME s", "CPU s", "PEAK MEMORY MB", "PEAK DISK MB",
		"CHECK ms", "WITHDRAWAL ms", "FAILED CALLS")
}

func (r *report) printResult(measured result) {
	cpu := measured.command.cpu
	var memory, disk []string
	for _, used := range measured.replicas {
		cpu += used.cpu
		if isRunning := used.peakMemory > 0; isRunning {
			memory = append(memory, megabytes(used.peakMemory))
			disk = append(disk, megabytes(used.peakDisk))
		}
	}

	checks, withdrawals := measured.calls.checks, measured.calls.withdrawals
	failed := fmt.Sprintf("%d of %d",
		checks.failed+withdrawals.failed, checks.count+withdrawals.count)
	if measured.note != "" {
		failed += "  (" + measured.note + ")"
	}
	r.printf(rowFormat, measured.name, seconds(measured.took), seconds(cpu),
		strings.Join(memory, "/"), strings.Join(disk, "/"),
		milliseconds(checks.longest), milliseconds(withdrawals.longest), failed)

	r.printFailures(measured.calls)
}

func (r *report) printFailures(c calls) {
	if c.checks.failed > 0 {
		r.printf("  %d checks failed, first on %v\n", c.checks.failed, c.checks.firstErr)
	}
	if c.withdrawals.failed > 0 {
		r.printf("  %d withdrawals failed, first on %v\n",
			c.withdrawals.failed, c.withdrawals.firstErr)
	}
	if c.wrong > 0 {
		r.printf("  %d checks had a wrong answer\n", c.wrong)
	}
	if c.lost > 0 {
		r.printf("  replicas have lost %d acknowledged withdrawals\n", c.lost)
	}
}

func seconds(d time.Duration) string      { return fmt.Sprintf("%.1f", d.Seconds()) }
func milliseconds(d time.Duration) string { return strconv.FormatInt(d.Milliseconds(), 10) }
func megabytes(bytes int64) string        { return fmt.Sprintf("%.0f", float64(bytes)/1e6) }
