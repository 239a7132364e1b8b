package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"runtime/debug"
	"time"

	"github.com/consentd/consentd/internal/lib/ctxsleep"
	"github.com/consentd/consentd/internal/store"
)

// quietTime is how long the ledger size must be stable before compactions are considered done.
const quietTime = time.Second

// size holds the store's memory and disk usage after a turnover, in which all ids are replaced by
// new ones.
type size struct {
	store.Stats
	resident uint64 // process RSS, or zero if unavailable
	peakDisk uint64 // peak ledger size during the turnover, sampled each simulated day
}

// measureSize returns the store's size after pending compactions finish, as they would during a
// real day.
func measureSize(ctx context.Context, s *store.Store) (size, error) {
	stats := s.Stats()
	for before := uint64(0); stats.DiskBytes != before; stats = s.Stats() {
		before = stats.DiskBytes
		if err := ctxsleep.For(ctx, quietTime); err != nil {
			return size{}, err
		}
	}

	debug.FreeOSMemory()
	return size{Stats: stats, resident: residentBytes()}, nil
}

// residentBytes returns the resident memory of this process on Linux, and zero elsewhere.
func residentBytes() uint64 {
	text, err := os.ReadFile("/proc/self/statm")
	if err != nil {
		return 0
	}

	var mapped, resident uint64
	if _, err := fmt.Sscan(string(text), &mapped, &resident); err != nil {
		return 0
	}
	return resident * uint64(os.Getpagesize())
}

const rowFormat = "%-9v %10v %10v %11v %11v %8v %13v %13v %10v\n"

func printHeader(out io.Writer, o options) {
	_, _ = fmt.Fprintf(out, "%d new ids a day, forget_after: %dd\n\n", o.ids/o.days, o.days)
	_, _ = fmt.Fprintf(out, rowFormat, "turnover", "ids", "deleted", "records MB", "process MB",
		"disk MB", "peak disk MB", "records B/id", "disk B/id")
}

// print writes s as a table row. turnover is the number of times that all ids have been replaced: 0
// after the initial fill.
func (s size) print(out io.Writer, turnover int) {
	megabytes := func(bytes float64) string { return fmt.Sprintf("%.1f", bytes/1e6) }
	perID := func(bytes float64) string { return fmt.Sprintf("%.0f", bytes/float64(s.Subjects)) }

	records, disk := float64(s.RecordBytes), float64(s.DiskBytes)
	_, _ = fmt.Fprintf(out, rowFormat, turnover, s.Subjects, s.Deleted, megabytes(records),
		megabytes(float64(s.resident)), megabytes(disk), megabytes(float64(s.peakDisk)),
		perID(records), perID(disk))
}

// judge prints the growth of each size, and returns errGrowth if any exceeds the limit.
func judge(out io.Writer, first, last size) (err error) {
	_, _ = fmt.Fprintf(out, "\nturnover %d relative to turnover 1 (limit %.1f):\n",
		turnovers, maxGrowth)

	for _, part := range []struct {
		name        string
		first, last float64
	}{
		{"memory of the records", float64(first.RecordBytes), float64(last.RecordBytes)},
		{"memory of the process", float64(first.resident), float64(last.resident)},
		{"disk", float64(first.DiskBytes), float64(last.DiskBytes)},
	} {
		if part.first == 0 {
			continue // metric unavailable on this platform
		}

		growth := part.last / part.first
		_, _ = fmt.Fprintf(out, "  %-22s %.2f\n", part.name, growth)
		if growth > maxGrowth {
			err = errors.Join(err,
				fmt.Errorf("%w: %s has grown by a factor of %.2f", errGrowth, part.name, growth))
		}
	}
	return err
}
