//go:build linux

package main

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime/debug"
	"time"

	"github.com/consentd/consentd/bench/internal/population"
	"github.com/consentd/consentd/client"
	"github.com/consentd/consentd/internal/store"
)

// benchmark holds the cluster under test, its data set and its workload.
type benchmark struct {
	options
	people   population.Population
	key      [16]byte // the pseudonym key
	sockets  string   // socket directory; its path must be short
	members  []*replica
	load     *load
	commands *commands
}

func newBenchmark(o options) (*benchmark, error) {
	sockets, err := os.MkdirTemp("", "scale")
	if err != nil {
		return nil, err
	}

	people := population.Population{Size: o.ids, Sample: o.sample, Now: time.Now()}
	b := &benchmark{
		options:  o,
		people:   people,
		sockets:  sockets,
		load:     newLoad(people),
		commands: &commands{program: o.program},
	}
	_, _ = rand.Read(b.key[:]) // it never fails

	for i := range o.replicas {
		member, err := newReplica(o, fmt.Sprintf("n%d", i+1), sockets)
		if err != nil {
			b.close()
			return nil, err
		}
		b.members = append(b.members, member)
	}
	return b, nil
}

func (b *benchmark) close() {
	for _, member := range b.members {
		b.load.leave(member)
	}
	for _, member := range b.members {
		member.close()
	}
	_ = os.RemoveAll(b.sockets) // contains only sockets
}

func (b *benchmark) path(name string) string { return filepath.Join(b.dir, name) }

// generate populates the first replica's data directory.
func (b *benchmark) generate(ctx context.Context) error {
	err := errors.Join(
		os.WriteFile(b.path(keyFile), []byte(hex.EncodeToString(b.key[:])+"\n"), 0o600),
		os.WriteFile(b.path("policy.yaml"), []byte(population.Policy("13mo")), 0o600))
	if err != nil {
		return err
	}

	first := b.members[0]
	if err := first.launch(b.program); err != nil {
		return err
	}
	if err := first.process.WaitReady(ctx); err != nil {
		return err
	}
	_, err = b.commands.run(ctx, b.atFirst("policy", "apply", b.path("policy.yaml"))...)
	if err != nil {
		return err
	}
	if err := b.importSample(ctx, first); err != nil {
		return err
	}
	if err := first.stop(ctx); err != nil {
		return err
	}

	// Reset the Raft log. Otherwise new members would replay the import from it, and get only the
	// sample instead of the full data set.
	_, err = (&commands{program: b.program}).run(ctx, "cluster", "force-new", "--yes",
		"--data-dir", first.dataDir, "--pseudonym-key-file", b.path(keyFile))
	if err != nil {
		return err
	}

	defer debug.FreeOSMemory() // free memory for the replica processes
	return b.people.Inflate(first.ledgerDir(), store.NewPseudonymizer(b.key))
}

func (b *benchmark) importSample(ctx context.Context, into *replica) error {
	c, err := client.Dial(ctx, into.address, client.WithWriteTimeout(time.Minute))
	if err != nil {
		return err
	}
	defer c.Close()

	for response, err := range c.Import(ctx, b.people.Rows(), client.ImportOptions{}) {
		if err != nil {
			return err
		}
		for _, row := range response.GetResults() {
			if row.GetStatus() != nil {
				return fmt.Errorf("the import rejected a row: %v", row)
			}
		}
	}
	return nil
}

// run measures an operation, and then verifies that no replica has lost a withdrawal.
func (b *benchmark) run(ctx context.Context, op operation) (result, error) {
	if op.prepare != nil {
		if err := op.prepare(ctx); err != nil {
			return result{}, err
		}
	}

	b.load.takeCalls()
	b.commands.takeUsage()
	meter := startMeter(b.members)
	defer meter.stop()

	began := time.Now()
	note, err := op.run(ctx)
	if err != nil {
		return result{}, err
	}
	took := time.Since(began)

	// Wait for any resulting compactions and snapshots, which are part of the operation's cost.
	if err := meter.waitUntilQuiet(ctx); err != nil {
		return result{}, err
	}
	measured := result{
		name:     op.name,
		note:     note,
		took:     took,
		replicas: meter.stop(),
		command:  b.commands.takeUsage(),
		calls:    b.load.takeCalls(),
	}

	measured.calls.lost, err = b.load.countLostWithdrawals(ctx)
	return measured, err
}

// pollInterval is the polling interval of waitUntil.
const pollInterval = 20 * time.Millisecond

// waitUntil polls until holds returns true or an error. It has no timeout, because operations take
// longer as the data set grows.
func waitUntil(ctx context.Context, holds func() (bool, error)) error {
	poll := time.NewTicker(pollInterval)
	defer poll.Stop()

	for {
		if done, err := holds(); done || err != nil {
			return err
		}
		select {
		case <-poll.C:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}
