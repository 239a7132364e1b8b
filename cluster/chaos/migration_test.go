package chaos

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/consentd/consentd/internal/store"
	"github.com/consentd/consentd/internal/test/released"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/internal/test/testwait"
)

// migratedRelease recorded the data that TestMigration upgrades.
const migratedRelease = "0.1.0"

// TestMigration starts the current version on the recorded data of three replicas, which were
// killed with different prefixes of the log in their ledgers. The workload runs throughout, and
// faults are injected during the migration. The test runs CHAOSRUNS/10 times.
func TestMigration(t *testing.T) {
	testlong.SkipUnlessFull(t)
	report := NewReport(t, "migrations")
	if _, err := binary(); err != nil { // the build takes longer than a run
		t.Fatal(err)
	}

	for seed := range Seeds(t, max(1, Runs(t, 1)/10)) {
		t.Run(fmt.Sprintf("seed %d", seed), func(t *testing.T) {
			rng := rand.New(rand.NewPCG(seed, 7))
			plan := newMigrationPlan(rng)
			result := report.Begin(t, seed, plan)

			m := newMigration(t, seed, rng)
			result.Ops = m.upgradeUnderLoad(plan)
			if err := errors.Join(m.checkPause(result.Ops), m.checkOldData()); err != nil {
				t.Error(err)
			}
			if err := m.checkHistory(result.Ops); err != nil {
				t.Error(err)
			}
			result.Refused, result.Took, result.Judged = m.load.Recorder.Refused(), m.effects, true
		})
	}
}

// migration is a chaos run that starts on the data of an outdated release.
type migration struct {
	*run
	rng      *rand.Rand
	oldEpoch uint64
}

// newMigration prepares three replicas on the recorded data, without starting them.
func newMigration(t *testing.T, seed uint64, rng *rand.Rand) *migration {
	t.Helper()
	dir := released.Unpack(t, migratedRelease, "crowd.tar.xz")
	p := prepareVoters(t, dir, 3, "--pseudonym-key-file", filepath.Join(dir, "pseudonym.key"))
	for _, o := range p.replicas {
		err := os.Rename(filepath.Join(dir, "three", o.id), filepath.Join(o.dir, "data"))
		if err != nil {
			t.Fatal(err)
		}
	}

	oldEpoch := epochOnDisk(t, filepath.Join(p.replicas[0].dir, "data", "ledger"))
	return &migration{run: prepareRun(seed, p, true), rng: rng, oldEpoch: oldEpoch}
}

// epochOnDisk returns the epoch of a ledger. It opens a copy, because opening modifies a ledger.
func epochOnDisk(t *testing.T, ledger string) uint64 {
	t.Helper()
	copied := t.TempDir()
	if err := os.CopyFS(copied, os.DirFS(ledger)); err != nil {
		t.Fatal(err)
	}

	s, err := store.Open(store.Options{Dir: copied, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	epoch := s.Head().Revision.Epoch
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	return epoch
}

// upgradeUnderLoad starts the replicas, injects the faults, and returns the recorded operations.
func (m *migration) upgradeUnderLoad(plan Plan) []Op {
	m.t.Helper()
	return m.underLoad(func() {
		for _, o := range m.replicas {
			o.start()
		}
		m.playInTurn(plan)

		// A quorum must serve checks without waiting for the late replica.
		for _, o := range m.running() {
			testwait.For(m.t, o.id+" to answer checks again", o.answersChecks)
		}
		m.endFaults()
		m.waitCalls("calls after the migration")
	})
}

// playInTurn injects the faults sequentially. A fault that waits for a trigger delays the remaining
// faults.
func (m *migration) playInTurn(plan Plan) {
	faults := maps.Clone(nemeses)
	maps.Copy(faults, sendingFaults)
	faults[returnsLate] = (*run).keepDown
	faults[killedMigrating] = (*run).killMigrating

	var played time.Duration
	for _, step := range plan {
		<-time.After(step.At - played)
		m.step = step.Fault
		if end := faults[step.Fault](m.run, step.Random()); end != nil {
			<-time.After(step.For)
			end()
		}
		played = step.At + step.For
	}
}

// checkPause returns an error if any check was served before the replicas converged on one state.
func (m *migration) checkPause(ops []Op) error {
	v := &violations{checker: "migration"}
	for i := range ops {
		if o := &ops[i]; o.Kind == Check && o.Revision.Epoch == m.oldEpoch {
			v.fault("%s has the old release's epoch", o)
		}
	}
	return v.err()
}

// crowdSize is the number of recorded subjects with one consent each. They make the migration and
// the state transfer last long enough for a fault to interrupt them.
const crowdSize = 10_000

// checkOldData verifies the decisions for the recorded histories and for a sample of the crowd. It
// also takes a backup, so that checkBackups detects a missing event for any subject.
func (m *migration) checkOldData() error {
	m.t.Helper()
	isAllowed, events := readRecordedHistories(m.t)
	for range 100 {
		isAllowed[fmt.Sprintf("person-%d", m.rng.IntN(crowdSize))] = true
	}

	testwait.For(m.t, "a backup", func() bool {
		backup, err := m.backUp(m.rng)
		if err != nil {
			return false
		}
		backup.events -= crowdSize + events
		m.backups = append(m.backups, backup)
		return true
	})

	v := &violations{checker: "old data"}
	for i, subject := range slices.Sorted(maps.Keys(isAllowed)) {
		o := m.replicas[i%len(m.replicas)]
		testwait.For(m.t, "a successful check of "+subject, func() bool {
			ctx, cancel := context.WithTimeout(m.t.Context(), 2*time.Second)
			defer cancel()
			reply, err := o.Check(ctx, Question{Subject: subject})
			if err == nil && reply.Allowed != isAllowed[subject] {
				v.fault("%s answers allowed = %t for %s", o.id, reply.Allowed, subject)
			}
			return err == nil
		})
	}
	return v.err()
}

// readRecordedHistories returns the expected decision for each recorded subject outside the crowd,
// and the number of their events.
func readRecordedHistories(t *testing.T) (isAllowed map[string]bool, events int) {
	t.Helper()
	text, err := os.ReadFile(released.File(t, migratedRelease, "three.txt"))
	if err != nil {
		t.Fatal(err)
	}

	isAllowed = map[string]bool{}
	for line := range strings.Lines(string(text)) {
		switch fields := strings.Fields(line); {
		case fields[1] == "event":
			events++
		case fields[2] == "newsletter/email":
			isAllowed[fields[0]] = fields[3] == "ALLOW"
		}
	}
	return isAllowed, events
}

// Fault names for keepDown and killMigrating.
const (
	returnsLate     = "replica returns late"
	killedMigrating = "kill -9 while migrating"
)

// sendingFaults are injected during a state transfer.
var sendingFaults = map[string]func(*run, *rand.Rand) func(){
	"kill -9 of the sender": func(r *run, d *rand.Rand) func() {
		return r.kill(r.waitSender(d))
	},
	"sender cut off": func(r *run, d *rand.Rand) func() {
		return r.isolate(d, r.waitSender(d))
	},
	"kill -9 of a receiver": func(r *run, d *rand.Rand) func() {
		sender := r.waitSender(d)
		if sender == nil {
			return nil
		}
		others := slices.DeleteFunc(r.running(), func(o *replica) bool { return o == sender })
		return r.kill(others[d.IntN(len(others))])
	},
}

// newMigrationPlan schedules faults during the migration, during the state transfer and at random
// times. Faults don't overlap, except that a late replica stays down throughout.
func newMigrationPlan(rng *rand.Rand) Plan {
	var plan Plan
	var end time.Duration
	upTo := func(most time.Duration) time.Duration {
		return time.Duration(rng.Int64N(int64(most) + 1))
	}
	add := func(pause, duration time.Duration, oneOf ...string) {
		plan = append(plan, Step{
			Fault: oneOf[rng.IntN(len(oneOf))], At: end + pause, For: duration, Dice: rng.Uint64(),
		})
		end += pause + duration
	}

	if rng.IntN(3) == 0 {
		add(0, 0, returnsLate)
	}
	add(0, 0, killedMigrating)
	if rng.IntN(2) == 0 {
		add(upTo(time.Second), 0, "kill -9 of all")
	}
	add(0, upTo(2*time.Second), slices.Sorted(maps.Keys(sendingFaults))...)
	for range 2 {
		add(upTo(2*time.Second), upTo(time.Second),
			"kill -9 of the leader", "kill -9 of a follower", "kill -9 of all",
			"leader cut off", "follower cut off", "snapshots")
	}
	return plan
}

// keepDown kills a replica and leaves it down until endFaults.
func (r *run) keepDown(d *rand.Rand) func() {
	r.kill(r.replicas[d.IntN(len(r.replicas))])
	return nil
}

// A replica logs these lines when it migrates its records.
const (
	logMigrating = "migrating records of an older version"
	logMigrated  = "migrated records of an older version"
)

// killMigrating kills the first replica that starts migrating. The fault counts as effective if it
// interrupted the migration.
func (r *run) killMigrating(d *rand.Rand) func() {
	target := r.waitLogged(d, logMigrating)
	target.kill()
	if !strings.Contains(target.log(), logMigrated) {
		r.countEffect()
	}
	return target.start
}

// waitSender returns the first replica to start a state transfer, or nil if the transfer has
// already finished.
func (r *run) waitSender(d *rand.Rand) *replica {
	sender := r.waitLogged(d, logSending)
	if strings.Contains(sender.log(), logSent) {
		return nil
	}
	return sender
}

// waitLogged returns the first running replica to log text. It adds a random delay so that faults
// hit different phases of the operation.
func (r *run) waitLogged(d *rand.Rand, text string) *replica {
	r.t.Helper()
	running := r.running()
	found := -1
	testwait.For(r.t, fmt.Sprintf("a replica to log %q", text), func() bool {
		found = slices.IndexFunc(running, func(o *replica) bool {
			return strings.Contains(o.log(), text)
		})
		return found >= 0
	})

	<-time.After(time.Duration(d.IntN(100)) * time.Millisecond)
	return running[found]
}
