package e2e

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/internal/test/testrace"
	"github.com/consentd/consentd/internal/test/testwait"
)

// TestRepairAdvice breaks a cluster, runs the commands of the message that the operator sees, and
// counts the opt-outs.
func TestRepairAdvice(t *testing.T) {
	testrace.Skip(t)
	testlong.Skip(t)
	t.Parallel()
	for name, follow := range map[string]func(*repair){
		"started empty":   (*repair).emptyCluster,
		"after force-new": (*repair).returnAfterForceNew,
		"outdated voters": (*repair).outdatedVoters,
		"removed voter":   (*repair).removedVoter,
		"lost writes":     (*repair).lostWrites,
		"divergence":      (*repair).differentRecords,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := newRepair(t, nil)
			follow(r)
			r.wantNothingLost()
		})
	}
}

// advisedCommand matches a command in quotes, or on a line of its own.
var advisedCommand = regexp.MustCompile(`(?m)(?:'|^    )(consentd cluster [^'\n]*)`)

// advisedCommands returns the commands of a message that change something, in order.
func advisedCommands(message string) (commands []string) {
	for _, found := range advisedCommand.FindAllStringSubmatch(message, -1) {
		if found[1] != "consentd cluster status" {
			commands = append(commands, found[1])
		}
	}
	return commands
}

// emptyCluster returns the first volume to a cluster that has started without its volumes.
func (r *repair) emptyCluster() {
	volumes := r.restartWithoutVolumes()
	r.n1.Stop(r.t)
	r.n1.Data = volumes[0]
	r.n1.Launch(r.t)

	_, advice, _ := strings.Cut(r.wantStop(r.n1, "belongs to cluster"), "empty by mistake")
	before, after, _ := strings.Cut(advice, "stop all replicas")
	after, _, _ = strings.Cut(after, "Otherwise")
	r.run(r.n1, r.n1, advisedCommands(before)...)
	r.restartOn(volumes)
	r.run(r.n1, r.n1, advisedCommands(after)...)
}

// returnAfterForceNew starts a voter that has opt-outs which the new cluster lacks.
func (r *repair) returnAfterForceNew() {
	r.n1.Stop(r.t)
	r.optOut(r.n2.Addr, 10)
	r.n2.Kill(r.t)
	r.n3.Kill(r.t)
	r.run(r.n1, r.n1, "consentd cluster force-new --data-dir DIR")
	r.n1.Start(r.t)
	r.optOut(r.n1.Addr, 10)

	r.n2.Launch(r.t)
	_, advice, _ := strings.Cut(r.wantStop(r.n2, "belongs to cluster"), "Otherwise")
	r.run(r.n2, r.n2, advisedCommands(advice)...)
	r.replace(r.n2, r.n3)
}

// outdatedVoters restarts two outdated voters beside the third, and follows the status.
func (r *repair) outdatedVoters() {
	r.runOnOldCopies()
	r.n2.Kill(r.t)
	r.n3.Kill(r.t)
	r.n1.Launch(r.t)
	r.waitStatus(r.n1, "force-new")
	var fatal string
	for _, m := range []*clitest.Member{r.n2, r.n3} {
		m.Launch(r.t)
		fatal = r.wantStop(m, "cluster merge --data-dir")
	}

	_, advice, _ := strings.Cut(r.waitStatus(r.n1, "First stop n1"), "First stop n1")
	commands := advisedCommands(advice)
	r.n1.Stop(r.t)
	output := r.run(r.n1, r.n1, commands[0])
	r.wantSame(commands[1:2], advisedCommands(output))

	r.n1.Start(r.t)
	r.run(r.n2, r.n1, commands[1])
	r.run(r.n3, r.n3, advisedCommands(fatal)[0]) // the replica's own command does the same
	r.replace(r.n2, r.n3)
}

// removedVoter removes the only voter that has some opt-outs while it is down, and then starts it.
func (r *repair) removedVoter() {
	r.runOnOldCopies()
	removal := clitest.Ask(r.t, r.n2.Addr, "cluster", "remove", "n1")
	r.wantSame(advisedCommands(removal.Stderr), []string{
		"consentd cluster merge --data-dir DIR --addr ADDR",
	})

	r.n1.Launch(r.t)
	r.run(r.n1, r.n1, advisedCommands(r.wantStop(r.n1, "may have been removed"))...)
	r.replace(r.n1)
}

// lostWrites follows the error of a check. It has three sidecars: one started before the loss is
// detected, one started afterwards, and one of the last release.
func (r *repair) lostWrites() {
	r.forkWithOldCopy()
	upstream := r.n2.Addr + "," + r.n3.Addr
	older := clitest.LastRelease
	if _, err := older(); err != nil { // unavailable without LONG=1 or Git history
		older = clitest.Plain
	}
	early, released := clitest.Plain.Sidecar(r.t, upstream), older.Sidecar(r.t, upstream)
	for _, addr := range []string{r.n2.Addr, early.Addr, released.Addr} {
		r.waitAnswer(addr, "anna", "ALLOW")
	}

	r.grant(r.n2.Addr, "emil")
	fatal := r.outvote()
	late := clitest.Plain.Sidecar(r.t, upstream)
	for _, addr := range []string{r.n2.Addr, r.n3.Addr, early.Addr, late.Addr} {
		r.waitNoAnswer(addr)
		r.withdraw(addr, "carl")
		clitest.Must(r.t, addr, "subject", "history", "carl")
		r.wantNoDecisions(addr)
	}
	r.waitNoAnswer(released.Addr)
	r.n2.WaitStatus(r.t, "/readyz", 200)
	r.waitStatus(r.n2, "answers no check")

	// The last command of the error is only for a replica without its data.
	check := clitest.Ask(r.t, r.n2.Addr, "check", "anna", repairedPermission)
	commands := advisedCommands(check.Stderr)
	commands = commands[:len(commands)-1]
	r.wantSame(commands, advisedCommands(fatal))
	r.run(r.n1, r.n2, commands...)
	r.replace(r.n1)
	r.waitAnswer(r.n1.Addr, "emil", "ALLOW")
	for _, addr := range []string{r.n1.Addr, r.n3.Addr, early.Addr, late.Addr, released.Addr} {
		for _, subject := range []string{"anna", "bert", "carl"} {
			r.waitAnswer(addr, subject, "WITHDRAWN")
		}
	}
}

// differentRecords follows the commands that the status lists for a divergent replica.
func (r *repair) differentRecords() {
	fatal := r.diverge()
	_, advice, _ := strings.Cut(r.waitStatus(r.n2, "last copy"), "run on that host")
	r.wantSame(advisedCommands(advice), advisedCommands(fatal))
	r.run(r.n1, r.n1, advisedCommands(advice)...)
	r.replace(r.n1)
	r.waitAnswer(r.n1.Addr, "emil", "ALLOW")
}

// diverge gives n1 and the others different records, and returns n1's fatal error. n1 gets the
// databases of a copy that has run as a separate cluster.
//
// The test writes the marker file itself, because a replica writes it only after two failed
// comparisons, which take minutes.
func (r *repair) diverge() (fatal string) {
	r.waitReplicated()
	r.n1.Stop(r.t)
	other := *r.n1
	other.Data = r.copyOf(r.n1.Data)
	r.run(&other, r.n1, "consentd cluster force-new --data-dir DIR")
	alone := clitest.Plain.Replica(r.t, other.Data, "--pseudonym-key-file", r.Key)
	r.optOut(alone.Addr, 10)
	alone.Stop(r.t)

	mark := []byte("the records of this replica differ from those of most voters")
	err := os.WriteFile(filepath.Join(r.n1.Data, "DIFFERS"), mark, 0o600)
	for _, database := range []string{"log", "ledger", "snapshots"} {
		from, to := filepath.Join(other.Data, database), filepath.Join(r.n1.Data, database)
		err = errors.Join(err, os.RemoveAll(to), os.Rename(from, to))
	}
	if err != nil {
		r.t.Fatal(err)
	}

	testwait.For(r.t, "cluster status to report the last copy", func() bool {
		r.n1.Launch(r.t)
		fatal = r.wantStop(r.n1, "differ")
		status := clitest.Ask(r.t, r.n2.Addr, "cluster", "status")
		return strings.Contains(status.Stdout, "last copy")
	})
	r.optOut(r.n2.Addr, 10)
	r.grant(r.n2.Addr, "emil")
	return fatal
}

// runOnOldCopies stops n1, and continues with old copies of n2 and n3. Each side then has opt-outs
// that the other lacks.
func (r *repair) runOnOldCopies() {
	r.waitReplicated()
	for _, m := range r.Members {
		m.Kill(r.t)
	}
	copies := []string{r.copyOf(r.n2.Data), r.copyOf(r.n3.Data)}
	r.restartOn([]string{r.n1.Data, r.n2.Data, r.n3.Data})
	r.waitRestartRecorded(r.n2)
	r.waitRestartRecorded(r.n3)
	r.optOut(r.n1.Addr, 10)
	r.waitReplicated()
	for _, m := range r.Members {
		m.Kill(r.t)
	}

	r.n2.Data, r.n3.Data = copies[0], copies[1]
	r.n2.Launch(r.t)
	r.n3.Start(r.t)
	r.n2.WaitReady(r.t)
	r.optOut(r.n2.Addr, 15)
}

// waitRestartRecorded waits until n1 has stored the second start of m, which is its evidence
// against an older copy. A healthy cluster doesn't imply that: m needs only one witness to become
// ready, and retries the other once per second.
func (r *repair) waitRestartRecorded(m *clitest.Member) {
	r.t.Helper()
	starts, err := os.ReadFile(filepath.Join(m.Data, "starts"))
	if err != nil {
		r.t.Fatal(err)
	}

	testwait.For(r.t, "n1 to record the restart of "+m.ID, func() bool {
		notes, err := os.ReadFile(filepath.Join(r.n1.Data, "members.rules"))
		return err == nil && strings.Contains(string(notes), strconv.Quote(string(starts)))
	})
}

// restartWithoutVolumes starts an empty cluster, and returns the original data directories. Each
// cluster has opt-outs that the other lacks.
func (r *repair) restartWithoutVolumes() (volumes []string) {
	r.optOut(r.n1.Addr, 20)
	for _, m := range r.Members {
		volumes = append(volumes, m.Data)
	}
	r.restartOn([]string{r.t.TempDir(), r.t.TempDir(), r.t.TempDir()})
	r.optOut(r.n1.Addr, 5)
	return volumes
}

// restartOn stops all replicas, and starts them on the given data directories.
func (r *repair) restartOn(dirs []string) {
	for _, m := range r.Members {
		m.Kill(r.t)
	}
	for i, m := range r.Members {
		m.Data = dirs[i]
		m.Launch(r.t)
	}
	for _, m := range r.Members {
		m.WaitReady(r.t)
	}
	r.WaitStatus(r.t, r.n1, "three healthy voters", clitest.Healthy(3, 3))
}

// optOut records the withdrawals of new ids, one by one.
func (r *repair) optOut(addr string, count int) {
	r.t.Helper()
	for range count {
		id := fmt.Sprint("objector-", len(r.optOuts))
		clitest.Must(r.t, addr, "record", "withdraw", id, "newsletter/email")
		r.optOuts = append(r.optOuts, id)
	}
}

// wantNothingLost checks all opt-outs, and a consent from before the failure.
func (r *repair) wantNothingLost() {
	r.t.Helper()
	r.waitAnswer(r.n1.Addr, "dora", "ALLOW")
	clitest.CheckWithdrawn(r.t, r.n1.Addr, r.optOuts)
}

// wantSame checks that two messages advise the same commands.
func (r *repair) wantSame(got, want []string) {
	r.t.Helper()
	if len(got) == 0 || !slices.Equal(got, want) {
		r.t.Fatalf("advised commands = %q, want %q", got, want)
	}
}
