package store

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"github.com/consentd/consentd/internal/lib/ctxsleep"
	"github.com/consentd/consentd/internal/lib/pacer"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/retention"
	"github.com/consentd/consentd/internal/store/internal/recordmem"
)

// The leader scans its memory for the records to delete, outside the log. A pass stores no cursor:
// a new leader starts over, and finds the remaining records.

// These limits bound a command, so that it delays an opt-out by only a few milliseconds.
const (
	// maxKeysPerDeletion is a soft limit on the ledger keys deleted per command. The last subject
	// may exceed it.
	maxKeysPerDeletion = 512
	// maxSlotsPerDeletion is a soft limit on the total number of records in the shards that one
	// command rebuilds. The last shard may exceed it.
	maxSlotsPerDeletion = 8192
)

// Replicas don't throttle these commands, because an opt-out may be queued behind one. Instead, the
// pass sleeps after each command, so that only about 3% of checks overlap with one. A 10% duty
// cycle would affect p90 latency, because followers are still applying after the commit.
const (
	// deletionRestFactor is the pause after a command, as a multiple of its commit latency.
	deletionRestFactor = 30
	// maxDeletionRest caps the pause, for commits that are dominated by network or disk latency.
	maxDeletionRest = 250 * time.Millisecond
)

// Committer commits a command through the log, and returns when this store has applied it.
type Committer func(Command) error

// RetentionPlan describes the retention settings from which the leader schedules its passes.
type RetentionPlan struct {
	// Policies maps the name of each tenant that uses retention to its newest policy version.
	Policies map[string]int64
	Epoch    uint64
	// Shortest is the shortest forget_after in milliseconds, or zero for none.
	Shortest int64
	// Lag is the delay in milliseconds that is applied to retention after a cluster clock jump.
	Lag int64
}

// RetentionPlan returns the current plan. It takes no lock.
func (s *Store) RetentionPlan() RetentionPlan {
	st := s.state.Load()
	head, state := st.head.Load(), st.retention.Load()
	plan := RetentionPlan{Epoch: head.Revision.Epoch}
	if len(state.Tenants) == 0 {
		return plan
	}

	plan.Policies = map[string]int64{}
	for name, tenant := range head.Tenants {
		t, usesRetention := state.Tenants[tenant.Number]
		if !usesRetention || tenant.Policy == nil {
			continue
		}

		plan.Policies[name] = tenant.Policy.Version
		plan.Lag = max(plan.Lag, int64(t.Clock.Lag()))
		period := int64(retention.ShortestPeriod(tenant.Policy))
		if period != 0 && (plan.Shortest == 0 || period < plan.Shortest) {
			plan.Shortest = period
		}
	}
	return plan
}

// DeleteExpired makes one pass over the records, and deletes those that have expired under
// forget_after. It returns the number of proposed deletions. It runs on the leader, and is
// throttled.
func (s *Store) DeleteExpired(ctx context.Context, commit Committer) (deleted int, err error) {
	err = s.withState(func(st *state) error {
		pass := s.newDeletionPass(ctx, st, commit)
		if err := pass.send(retention.Command{Step: retention.Tick}); err != nil {
			return err
		}

		expiry := map[uint32]*retention.Rules{}
		commands := map[uint32]retention.Command{}
		states := st.retention.Load().Tenants
		for _, tenant := range st.tenants() {
			if state, found := states[tenant.Number]; found && retention.IsEnabled(tenant.Policy) {
				expiry[tenant.Number] = retention.NewRules(tenant, state.Clock.Trusted)
				commands[tenant.Number] = retention.Command{
					Step:    retention.DeleteExpired,
					Tenant:  tenant.Number,
					Policy:  tenant.Policy.Version,
					Scanned: st.head.Load().Revision.Index,
				}
			}
		}
		if len(expiry) == 0 {
			return nil
		}

		defer func() { deleted = pass.proposed }()
		return pass.run(commands, func(record rules.Record) bool {
			return expiry[record.Tenant()].Expired(record) != nil
		})
	})
	return deleted, err
}

// deletionPass is one scan over a state that proposes deletion commands.
type deletionPass struct {
	ctx    context.Context
	store  *Store
	state  *state
	commit Committer
	loop   pacer.Loop

	proposed int // subjects in the commands committed so far
}

func (s *Store) newDeletionPass(ctx context.Context, st *state, commit Committer) *deletionPass {
	return &deletionPass{
		ctx:    ctx,
		store:  s,
		state:  st,
		commit: commit,
		loop:   s.options.Pacer.Loop(),
	}
}

// send commits a command, unless the pass was canceled or may have missed records.
func (p *deletionPass) send(command retention.Command) error {
	if err := p.check(); err != nil {
		return err
	}
	command.Epoch = p.state.head.Load().Revision.Epoch
	return p.commit(Command{Retention: &command})
}

// check returns an error if the pass must be aborted.
func (p *deletionPass) check() error {
	switch {
	case p.store.state.Load() != p.state:
		return errRetentionRestored
	case p.ctx.Err() != nil:
		return p.ctx.Err()
	default:
		return p.state.memory.Err()
	}
}

// deletionBatch accumulates a tenant's next command.
type deletionBatch struct {
	command retention.Command
	keys    int // number of ledger keys to delete
	slots   int // number of records in the affected shards
	shard   int // shard of the last subject
}

// run deletes the records for which isChosen returns true. The commands map holds the template for
// each tenant's deletion commands. Tenants without one are skipped.
func (p *deletionPass) run(
	commands map[uint32]retention.Command, isChosen func(rules.Record) bool,
) error {
	batches := map[uint32]*deletionBatch{}
	for number, command := range commands {
		batches[number] = &deletionBatch{command: command}
	}

	scanner := p.state.memory.NewScanner()
	for shard := range recordmem.Shards {
		chosen := map[Key]rules.Record{}
		size := 0
		for key, words := range scanner.Shard(shard) {
			p.loop.Pace()
			size++
			record := rules.Record(words)
			if batches[record.Tenant()] != nil && isChosen(record) {
				chosen[key] = record
			}
		}

		if err := p.check(); err != nil {
			return err
		}
		if err := p.addShard(batches, chosen, shard, size); err != nil {
			return err
		}
	}

	for _, number := range slices.Sorted(maps.Keys(batches)) {
		if err := p.flush(batches[number]); err != nil {
			return err
		}
	}
	return nil
}

// addShard adds a shard's selected records to their tenants' batches, and commits full batches. It
// reads their histories to size the commands, which also warms the block cache for Apply.
func (p *deletionPass) addShard(
	batches map[uint32]*deletionBatch, chosen map[Key]rules.Record, shard, size int,
) error {
	subjects, err := p.read(chosen)
	if err != nil {
		return err
	}

	for _, subject := range subjects {
		batch := batches[subject.record.Tenant()]
		if batch.command.Step == retention.DeleteExpired && subject.isKept {
			continue
		}

		beginsShard := len(batch.command.Subjects) == 0 || batch.shard != shard
		if batch.keys >= maxKeysPerDeletion || (beginsShard && batch.slots >= maxSlotsPerDeletion) {
			if err := p.flush(batch); err != nil {
				return err
			}
			beginsShard = true
		}

		if beginsShard {
			batch.shard = shard
			batch.slots += size
		}
		batch.keys += subject.keys
		batch.command.Subjects = append(batch.command.Subjects, subject.key)
	}
	return nil
}

// chosenSubject is a candidate for deletion. It has only those fields of deletedSubject that a
// deletionPass needs.
type chosenSubject struct {
	key    Key
	record rules.Record
	keys   int
	isKept bool // the history has an event that is exempt from forget_after
}

// read inspects the given records' histories, and returns the deletion candidates in key order.
func (p *deletionPass) read(records map[Key]rules.Record) (list []chosenSubject, err error) {
	if len(records) == 0 {
		return nil, nil
	}
	reader, err := newDeletionReader(p.state.ledger.db)
	if err != nil {
		return nil, err
	}
	defer func() { err = cmp.Or(err, reader.close()) }()

	for _, key := range slices.SortedFunc(maps.Keys(records), compareKeys) {
		p.loop.Pace()
		subject, err := reader.read(key, records[key])
		if err != nil {
			return nil, err
		}
		isKept := !subject.isPlain || subject.hasUndatedConsent
		list = append(list, chosenSubject{key, subject.record, len(subject.keys), isKept})
	}
	return list, nil
}

// flush commits a batch, and empties it.
func (p *deletionPass) flush(batch *deletionBatch) error {
	command := batch.command
	if len(command.Subjects) == 0 {
		return nil
	}
	batch.command.Subjects, batch.keys, batch.slots = nil, 0, 0
	if p.isObsolete(command) {
		return nil
	}

	began := time.Now()
	if err := p.send(command); err != nil {
		return err
	}
	p.proposed += len(command.Subjects)

	if !p.shouldPause(command) {
		return nil
	}
	return ctxsleep.For(p.ctx, min(deletionRestFactor*time.Since(began), maxDeletionRest))
}

// isObsolete reports whether replicas would ignore a command, because its policy was replaced.
func (p *deletionPass) isObsolete(command retention.Command) bool {
	if command.Step != retention.DeleteExpired {
		return false
	}

	for _, tenant := range p.state.tenants() {
		if tenant.Number == command.Tenant {
			return tenant.Policy == nil || tenant.Policy.Version != command.Policy
		}
	}
	return true
}

// shouldPause reports whether the pass should pause after a command.
func (p *deletionPass) shouldPause(command retention.Command) bool {
	switch pacer := p.store.options.Pacer; {
	case pacer == nil:
		return false
	case command.Step == retention.DeleteExpired:
		// Always pause: retention isn't urgent, and the leader can't tell whether followers are
		// serving checks.
		return true
	default:
		// A caller is waiting for the purge. Like an import, it pauses only while checks are being
		// served.
		return pacer.HasChecks()
	}
}
