//go:build linux

package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/consentd/consentd/bench/internal/population"
	"github.com/consentd/consentd/internal/lib/ctxsleep"
)

const (
	restoreName  = "restore"
	mergeName    = "merge"
	canceledName = "canceled restore"

	backupFile = "backup"
	// cancelAtPercent is the progress at which a restore is interrupted.
	cancelAtPercent = 70
)

// operation is a step of the benchmark.
type operation struct {
	name    string
	prepare func(context.Context) error                    // optional setup, not measured
	run     func(context.Context) (note string, err error) // the work to measure
}

// operations returns the selected operations and their prerequisites, in execution order.
func (b *benchmark) operations() []operation {
	var list []operation
	add := func(op operation, isNeeded bool) {
		if isNeeded || b.only.MatchString(op.name) {
			list = append(list, op)
		}
	}

	add(operation{name: "start alone", run: b.startFirst}, true)
	for _, member := range b.members[1:] {
		join := func(ctx context.Context) (string, error) { return "", b.addReplica(ctx, member) }
		add(operation{name: "add a replica", run: join}, true)
	}

	add(operation{name: "load only", run: b.idle}, true)
	if len(b.members) > 1 {
		add(operation{name: "start", prepare: b.stopLast, run: b.startLast}, false)
	}

	add(operation{name: "backup", run: b.backUp}, b.hasRestore())
	add(operation{name: "policy change", run: b.changePolicy}, false)
	add(operation{name: canceledName, run: b.cancelRestore}, false)
	add(operation{name: restoreName, run: b.restore}, false)
	add(operation{name: mergeName, run: b.merge}, false)
	return list
}

func (b *benchmark) first() *replica { return b.members[0] }
func (b *benchmark) last() *replica  { return b.members[len(b.members)-1] }

// serve starts a replica, and sends it load as soon as it is ready.
func (b *benchmark) serve(ctx context.Context, member *replica, flags ...string) error {
	if err := member.start(ctx, b.program, flags...); err != nil {
		return err
	}
	b.load.join(ctx, member)
	return nil
}

func (b *benchmark) startFirst(ctx context.Context) (string, error) {
	return "", b.serve(ctx, b.first())
}

func (b *benchmark) addReplica(ctx context.Context, member *replica) error {
	return b.serve(ctx, member, "--join", b.first().address)
}

// idle runs only the background load, as a baseline for the other operations.
func (b *benchmark) idle(ctx context.Context) (string, error) {
	ledger := diskUsage(b.first().ledgerDir())
	return "ledger size: " + megabytes(ledger) + " MB", ctxsleep.For(ctx, b.baseline)
}

func (b *benchmark) stopLast(ctx context.Context) error {
	b.load.leave(b.last())
	return b.last().stop(ctx)
}

func (b *benchmark) startLast(ctx context.Context) (string, error) {
	return "", b.serve(ctx, b.last())
}

// atFirst returns CLI arguments that target the first replica.
func (b *benchmark) atFirst(args ...string) []string {
	return slices.Concat(args, []string{"--addr", b.first().address})
}

func (b *benchmark) backUp(ctx context.Context) (string, error) {
	_, err := b.commands.run(ctx, b.atFirst("cluster", "backup", b.path(backupFile))...)
	return "file size: " + megabytes(diskUsage(b.path(backupFile))) + " MB", err
}

// changePolicy previews and applies a policy that expires most consents for the measurement
// purpose.
func (b *benchmark) changePolicy(ctx context.Context) (string, error) {
	path := b.path("changed.yaml")
	if err := os.WriteFile(path, []byte(population.Policy("3mo")), 0o600); err != nil {
		return "", err
	}

	preview, err := b.commands.run(ctx, b.atFirst("policy", "apply", path, "--dry-run")...)
	if err != nil {
		return "", err
	}
	_, err = b.commands.run(ctx, b.atFirst("policy", "apply", path)...)

	if strings.Contains(strings.ToLower(preview), "estimate") {
		return "a dry run with an estimate, then the change", err
	}
	return "a dry run with an exact count, then the change", err
}

func (b *benchmark) restoreArgs() []string {
	return b.atFirst("cluster", "restore", b.path(backupFile), "--replace")
}

func (b *benchmark) restore(ctx context.Context) (string, error) {
	_, err := b.commands.run(ctx, b.restoreArgs()...)
	return "", err
}

// merge merges the cluster's own backup, and measures how long consents are rejected.
func (b *benchmark) merge(ctx context.Context) (string, error) {
	args := b.atFirst("cluster", "merge", b.path(backupFile), "--work-dir", b.path(""), "--yes")
	command, err := b.commands.start(ctx, args...)
	if err != nil {
		return "", err
	}

	var began, ended time.Time
	err = waitUntil(ctx, func() (bool, error) {
		if b.first().hasPendingRestore(ctx) {
			ended = time.Now()
			began = cmp.Or(began, ended)
		}
		return command.hasEnded(), nil
	})
	_, outcome := command.wait()

	rejected := ended.Sub(began).Round(100 * time.Millisecond)
	return "consents were rejected for " + rejected.String(), errors.Join(err, outcome)
}

// cancelRestore interrupts a restore as Ctrl-C does, and waits until no replica has it pending.
func (b *benchmark) cancelRestore(ctx context.Context) (string, error) {
	command, err := b.commands.start(ctx, b.restoreArgs()...)
	if err != nil {
		return "", err
	}

	var percent uint32
	err = waitUntil(ctx, func() (bool, error) {
		percent = b.first().status(ctx).GetRestorePercent()
		return percent >= cancelAtPercent || command.hasEnded(), nil
	})
	wasRunning := command.interrupt()
	_, outcome := command.wait()
	switch {
	case err != nil:
		return "", errors.Join(err, outcome)
	case outcome == nil:
		return "the restore finished before it could be canceled: use more ids", nil
	case !wasRunning:
		return "", outcome
	}

	isPending := func(member *replica) bool { return member.hasPendingRestore(ctx) }
	return fmt.Sprintf("interrupted at %d %%", percent), waitUntil(ctx, func() (bool, error) {
		return !slices.ContainsFunc(b.members, isPending), b.first().err()
	})
}
