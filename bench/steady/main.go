// Steady shows that forget_after keeps a replica at a steady size. It writes new cookie ids to a
// store on disk, with an injected clock, and deletes the expired ones every day.
//
// The exit status is 1 if memory or disk usage grew beyond the limit, and 2 on error.
// bench/README.md describes the method.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"syscall"
)

const (
	// turnovers is the number of times that all ids are replaced after the store is filled.
	turnovers = 5
	// maxGrowth is the factor by which memory and disk usage may grow between the first and the
	// last turnover.
	maxGrowth = 1.3
)

// errGrowth is returned when a size exceeds maxGrowth.
var errGrowth = errors.New("growth limit exceeded")

// options describe a run.
type options struct {
	dir  string // an empty directory for the store
	ids  int    // number of new ids per retention period
	days int    // forget_after in days; one expiry pass runs per day
}

func main() {
	err := run()
	if err == nil {
		return
	}

	fmt.Fprintln(os.Stderr, "bench-steady:", err)
	if errors.Is(err, errGrowth) {
		os.Exit(1)
	}
	os.Exit(2)
}

func run() (err error) {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()

	var o options
	parent := flag.String("dir", "", "`directory` for the data (default: the temporary one)")
	flag.IntVar(&o.ids, "ids", 1_000_000, "number of ids in a turnover")
	flag.IntVar(&o.days, "days", 25, "forget_after in days, with one pass a day")
	flag.Parse()
	if o.days < 2 || o.ids < o.days {
		return fmt.Errorf("invalid IDS %d or DAYS %d: use at least 2 days, and one id per day",
			o.ids, o.days)
	}

	if o.dir, err = os.MkdirTemp(*parent, "steady"); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(o.dir)) }()

	return measure(ctx, o, os.Stdout)
}

// measure fills a store, and then replaces all its ids several times. It prints the sizes after
// each turnover.
func measure(ctx context.Context, o options, out io.Writer) (err error) {
	site, err := openPublisher(o)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, site.store.Close()) }()

	printHeader(out, o)
	var sizes []size
	for turnover := range turnovers + 1 {
		var peakDisk uint64
		for range o.days {
			if err := site.runDay(ctx); err != nil {
				return err
			}
			peakDisk = max(peakDisk, site.store.Stats().DiskBytes)
		}

		measured, err := measureSize(ctx, site.store)
		if err != nil {
			return err
		}
		measured.peakDisk = max(peakDisk, measured.DiskBytes)
		measured.print(out, turnover)
		sizes = append(sizes, measured)
	}
	return judge(out, sizes[1], sizes[turnovers])
}
