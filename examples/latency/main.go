// Latency repeats one check against a running consentd, and prints the latency percentiles.
//
// It also shows minimal SDK usage: dial, check, and treat everything but ALLOW as a denial.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/consentd/consentd/client"
)

const step = 10 * time.Nanosecond // resolution of the output

func main() {
	if err := run(os.Args[1:], os.Stdout); err != nil {
		fmt.Fprintln(os.Stderr, "latency:", err)
		os.Exit(1)
	}
}

type options struct {
	addr, tenant, subject, permission string
	checks, callers                   int
	unary                             bool
	near                              int64
}

// parseOptions reads the command line. It returns flag.ErrHelp if help was asked for.
func parseOptions(args []string) (options, error) {
	flags := flag.NewFlagSet("latency", flag.ContinueOnError)
	var o options
	flags.StringVar(&o.addr, "addr", "127.0.0.1:7433",
		"consentd address: host:port or unix:///path, or a comma-separated list")
	flags.StringVar(&o.tenant, "tenant", "default", "the tenant")
	flags.StringVar(&o.subject, "subject", "anna@example.com", "id to check")
	flags.StringVar(&o.permission, "permission", "newsletter/email", "permission to check")
	flags.IntVar(&o.checks, "checks", 10_000, "number of checks")
	flags.IntVar(&o.callers, "callers", 1,
		"number of concurrent closed-loop callers")
	flags.BoolVar(&o.unary, "unary", false,
		"use unary calls instead of the shared stream")
	flags.Int64Var(&o.near, "near-cache", 0,
		"size of the in-process cache in bytes, at least 16777216")
	if err := flags.Parse(args); err != nil {
		return o, err
	}

	if o.checks < 1 || o.callers < 1 {
		return o, fmt.Errorf("%d checks by %d callers: both must be at least 1", o.checks,
			o.callers)
	}
	return o, nil
}

func run(args []string, out io.Writer) error {
	o, err := parseOptions(args)
	switch {
	case errors.Is(err, flag.ErrHelp):
		return nil
	case err != nil:
		return err
	}

	opts := []client.Option{client.WithTenant(o.tenant)}
	if o.unary {
		opts = append(opts, client.WithUnaryCalls())
	}
	if o.near > 0 {
		opts = append(opts, client.WithNearCache(o.near))
	}
	c, err := client.Dial(context.Background(), o.addr, opts...)
	if err != nil {
		return err
	}
	defer c.Close()

	allowed := c.Allowed(context.Background(), o.subject, o.permission)
	_, err = fmt.Fprintf(out, "%s for %s allowed: %t\n", o.permission, o.subject, allowed)
	if err != nil {
		return err
	}

	// Warm up the connection with an extra 10 % of checks, which aren't measured.
	if _, err := ask(c, o, (o.checks+9)/10); err != nil {
		return err
	}

	began := time.Now()
	took, err := ask(c, o, o.checks)
	if err != nil {
		return err
	}
	elapsed := time.Since(began)

	slices.Sort(took)
	at := func(perMille int) time.Duration { return took[(len(took)*perMille-1)/1000].Round(step) }
	_, err = fmt.Fprintf(out,
		"%d checks, callers: %d, in %v: %.0f/s, p50 %v, p99 %v, p99.9 %v, slowest %v\n",
		o.checks, o.callers, elapsed.Round(time.Millisecond), float64(o.checks)/elapsed.Seconds(),
		at(500), at(990), at(999), at(1000))
	return err
}

// ask splits the checks among the callers, and returns their latencies or the first error.
func ask(c *client.Client, o options, checks int) ([]time.Duration, error) {
	ctx, cancel := context.WithCancelCause(context.Background())
	defer cancel(nil)
	question := client.Question{Subject: o.subject, Permission: o.permission}
	took := make([]time.Duration, checks)
	var callers sync.WaitGroup
	for caller := range o.callers {
		callers.Go(func() {
			for i := checks * caller / o.callers; i < checks*(caller+1)/o.callers; i++ {
				began := time.Now()
				if _, err := c.Check(ctx, question); err != nil {
					cancel(fmt.Errorf("%s can't be decided: %w", o.permission, err))
					return
				}
				took[i] = time.Since(began)
			}
		})
	}
	callers.Wait()
	return took, context.Cause(ctx)
}
