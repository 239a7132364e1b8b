package chaos

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/consentd/consentd/internal/test/released"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/internal/test/testwait"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/google/uuid"
)

// TestMigration kills three replicas running a release older than the latest, and restarts them
// with the current version. The workload runs throughout, and faults are injected during the
// migration. The test runs CHAOSRUNS/10 times.
func TestMigration(t *testing.T) {
	testlong.SkipUnlessFull(t)
	versions := slices.Sorted(maps.Keys(outdatedReleases))
	report := NewReport(t, "migrations")

	for seed := range Seeds(t, max(1, Runs(t, 1)/10)) {
		version := versions[seed%uint64(len(versions))]
		t.Run(fmt.Sprintf("seed %d from %s", seed, version), func(t *testing.T) {
			program := olderProgram(t, outdatedReleases[version])
			if program == "" {
				t.Skip(released.ErrNoHistory)
			}
			rng := rand.New(rand.NewPCG(seed, 7))
			plan := newMigrationPlan(rng)
			result := report.Begin(t, seed, plan)
			report.logf(t, "seed %d: from %s", seed, version)

			m := &migration{run: newRunOf(t, seed, 3, 0, program, program, program), rng: rng}
			result.Ops = m.upgradeUnderLoad(plan)
			if err := errors.Join(m.checkPause(result.Ops), m.checkCrowd()); err != nil {
				t.Error(err)
			}
			if err := m.checkHistory(result.Ops); err != nil {
				t.Error(err)
			}
			result.Refused, result.Took, result.Judged = m.load.Recorder.Refused(), m.effects, true
		})
	}
}

// outdatedReleases maps the version of each release with outdated rules to its build function.
var outdatedReleases = map[string]func() (string, error){
	"0.1.0":     release010,
	"0.2.0":     releaseBuilder("0.2.0"),
	"0.3.0":     releaseBuilder("0.3.0"),
	"0.4.0-pre": releaseBuilder("0.4.0-pre"),
	"0.4.0":     releaseBuilder("0.4.0"),
	"0.5.0":     releaseBuilder("0.5.0"),
}

// migration is a chaos run that starts on an outdated release.
type migration struct {
	*run
	rng      *rand.Rand
	oldEpoch uint64
}

// upgradeUnderLoad upgrades the cluster and returns all writes, plus the checks made after the
// upgrade. The old release's responses aren't under test.
func (m *migration) upgradeUnderLoad(plan Plan) []Op {
	m.t.Helper()
	m.writeCrowd()

	var upgraded time.Duration
	ops := m.underLoad(func() {
		m.crashWithDifferentPrefixes()
		m.oldEpoch = m.load.Recorder.Newest().Epoch
		upgraded = m.load.Recorder.Now()

		for _, o := range m.replicas {
			o.program = ""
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

	return slices.DeleteFunc(slices.Clone(ops), func(o Op) bool {
		return o.Kind == Check && o.Call < upgraded
	})
}

// crashWithDifferentPrefixes kills all replicas. Each replica is first stopped gracefully at a
// different time, which syncs its ledger. The last replica isn't restarted, so its log is also
// shorter.
func (m *migration) crashWithDifferentPrefixes() {
	m.t.Helper()
	for turn, i := range m.rng.Perm(len(m.replicas)) {
		o := m.replicas[i]
		o.signal(syscall.SIGTERM)
		o.reap()
		if turn < len(m.replicas)-1 {
			o.start()
			o.waitReady()
		}

		wanted := m.load.Recorder.Newest().Index + 50
		testwait.For(m.t, "writes on the old release", func() bool {
			return m.load.Recorder.Newest().Index > wanted
		})
	}
	for _, o := range m.replicas {
		o.kill()
	}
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

// The crowd is a set of subjects with one consent each that the workload never touches. It makes
// the migration and state transfer last long enough for a fault to interrupt them.
const (
	crowdSize  = 10_000
	crowdBatch = 500
)

func crowdSubject(number int) string { return fmt.Sprintf("person-%d", number) }

func (m *migration) writeCrowd() {
	m.t.Helper()
	for first := 0; first < crowdSize; first += crowdBatch {
		request := &consentv1.WriteEventsRequest{RequestId: uuid.Must(uuid.NewV7()).String()}
		for i := range crowdBatch {
			grant := Write{Kind: Grant, Subject: crowdSubject(first + i), Reference: "crowd"}
			request.Events = append(request.Events, eventOf(grant))
		}

		testwait.For(m.t, "the bulk write to succeed", func() bool {
			ctx, cancel := context.WithTimeout(m.t.Context(), 10*time.Second)
			defer cancel()
			_, err := m.replicas[0].records.WriteEvents(ctx, request)
			return err == nil
		})
	}
}

// checkCrowd verifies the consents of a sample of the preloaded subjects. It also takes a backup,
// so that checkBackups detects a missing event for any subject.
func (m *migration) checkCrowd() error {
	m.t.Helper()
	testwait.For(m.t, "a backup", func() bool {
		backup, err := m.backUp(m.rng)
		if err != nil {
			return false
		}
		backup.events -= crowdSize
		m.backups = append(m.backups, backup)
		return true
	})

	v := &violations{checker: "crowd"}
	for i := range 100 {
		o := m.replicas[i%len(m.replicas)]
		subject := crowdSubject(m.rng.IntN(crowdSize))
		testwait.For(m.t, "a successful check of "+subject, func() bool {
			ctx, cancel := context.WithTimeout(m.t.Context(), 2*time.Second)
			defer cancel()
			reply, err := o.Check(ctx, Question{Subject: subject})
			if err == nil && !reply.Allowed {
				v.fault("%s has lost the consent of %s", o.id, subject)
			}
			return err == nil
		})
	}
	return v.err()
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
