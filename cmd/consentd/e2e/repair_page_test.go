package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/internal/test/testnet"
	"github.com/consentd/consentd/internal/test/testrace"
	"github.com/consentd/consentd/internal/test/testwait"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// repairTests maps each section of docs/repair.md that contains commands to its test.
var repairTests = map[string]func(*repair){
	"Merge a data directory":     (*repair).mergeByPage,
	"Replace a failed replica":   (*repair).deadReplica,
	"Loss of quorum":             (*repair).lostMajority,
	"Cluster mismatch":           (*repair).emptyClusterByPage,
	"Lost writes":                (*repair).discardLostWrites,
	"Cache ahead of the cluster": (*repair).revertedVolumes,
	"Cloned replica":             (*repair).clone,
}

// repairCommands returns the commands in docs/repair.md in order, keyed by section heading.
func repairCommands(t *testing.T) map[string][]string {
	t.Helper()
	page, err := os.ReadFile("../../../docs/repair.md")
	if err != nil {
		t.Fatal(err)
	}
	command := regexp.MustCompile("(?:\n {4,}|`)(consentd cluster [^`\n]*)")
	commands := map[string][]string{}
	for _, section := range strings.Split(string(page), "\n## ")[1:] {
		heading, text, _ := strings.Cut(section, "\n")
		for _, found := range command.FindAllStringSubmatch(text, -1) {
			commands[heading] = append(commands[heading], found[1])
		}
	}
	return commands
}

// TestRepairPage breaks a cluster as each section describes, and runs the section's commands.
func TestRepairPage(t *testing.T) {
	testrace.Skip(t)
	testlong.Skip(t)
	t.Parallel()
	for heading, commands := range repairCommands(t) {
		t.Run(heading, func(t *testing.T) {
			t.Parallel()
			test, found := repairTests[heading]
			if !found {
				t.Fatalf("repairTests has no entry for the section with commands %q", commands)
			}
			test(newRepair(t, commands))
		})
	}
}

// TestLostWritesWithoutMajority lets the only voter that has the withdrawal win the election. The
// other two voters then shut down.
func TestLostWritesWithoutMajority(t *testing.T) {
	testrace.Skip(t)
	testlong.SkipUnlessFull(t)
	t.Parallel()
	r := newRepair(t, repairCommands(t)["Loss of quorum"])
	var sharedTerm uint64
	r.forkWithOldCopy(func() {
		sharedTerm = r.status(r.n1).Term
		r.raiseTerm(r.n1, r.n3, sharedTerm+6)
	})
	r.raiseTerm(r.n2, r.n3, sharedTerm+1) // n1 has an older term at the index of n2's last entry
	r.n3.Stop(t)
	r.n1.Launch(t)
	r.wantStop(r.n2, "lost acknowledged writes")
	r.n3.Launch(t)
	r.wantStop(r.n3, "has seen a newer state")
	r.waitStatus(r.n1, "force-new --data-dir "+r.n1.Data)

	r.n1.Stop(t)
	r.run(r.n1, r.n1, r.commands...)
	r.n1.Start(t)
	r.waitNoAnswer(r.n1.Addr)
	for _, m := range []*clitest.Member{r.n2, r.n3} {
		r.run(m, r.n1, repairCommands(t)["Merge a data directory"][0])
	}
	r.replace(r.n2, r.n3)
	r.waitAnswer(r.n3.Addr, "anna", "WITHDRAWN")
	r.waitAnswer(r.n3.Addr, "bert", "WITHDRAWN")
}

// repairedPermission needs a consent, but no double opt-in.
const repairedPermission = "newsletter/phone"

// repair holds a three-node cluster in which Anna and Dora have consented, and the recovery
// commands to test.
type repair struct {
	*clitest.Cluster
	t          *testing.T
	n1, n2, n3 *clitest.Member
	commands   []string
	optOuts    []string // the ids of optOut
	forkTerm   uint64   // the last term of n1 before forkWithOldCopy stopped it
}

func newRepair(t *testing.T, commands []string) *repair {
	t.Helper()
	c := clitest.Plain.Cluster(t, 3, clitest.ShortBound)
	t.Cleanup(func() { logMembersIfFailed(t, c) })
	r := &repair{
		Cluster: c, t: t, n1: c.Members[0], n2: c.Members[1], n3: c.Members[2], commands: commands,
	}
	r.grant(r.n1.Addr, "anna")
	r.grant(r.n1.Addr, "dora")
	c.WaitStatus(t, r.n1, "a healthy cluster", clitest.Healthy(3, 3))
	return r
}

// logMembersIfFailed prints the log of each member's most recent process if the test failed.
func logMembersIfFailed(t *testing.T, c *clitest.Cluster) {
	t.Helper()
	if !t.Failed() {
		return
	}
	for _, m := range c.Members {
		m.Kill(t)
		t.Logf("log of replica %s:\n%s", m.ID, m.Log.Text.String())
	}
}

func (r *repair) mergeByPage() {
	r.diverge()
	r.run(r.n1, r.n2, r.commands...)
	r.replace(r.n1)
	r.wantNothingLost()
}

func (r *repair) emptyClusterByPage() {
	volumes := r.restartWithoutVolumes()
	r.run(r.n2, r.n2, r.commands[0])
	r.restartOn(volumes)
	r.run(r.n2, r.n2, r.commands[1:]...)
	r.wantNothingLost()
}

func (r *repair) discardLostWrites() {
	sidecar := clitest.Plain.Sidecar(r.t, strings.Join(r.Addrs(), ","))
	r.waitAnswer(sidecar.Addr, "dora", "ALLOW")
	r.forkWithOldCopy()
	r.outvote()
	r.waitNoAnswer(r.n2.Addr)
	r.waitNoAnswer(sidecar.Addr)

	r.withdraw(sidecar.Addr, "dora")
	if out := r.run(r.n1, r.n2, r.commands...); !strings.Contains(out, "without a restart") {
		r.t.Errorf("the removal printed %q, want it to say that no restart is needed", out)
	}
	r.waitAnswer(r.n3.Addr, "anna", "ALLOW") // Anna's withdrawal is discarded
	r.waitAnswer(sidecar.Addr, "dora", "WITHDRAWN")
}

func (r *repair) deadReplica() {
	r.n2.Kill(r.t)
	r.withdraw(r.n1.Addr, "anna")
	r.run(r.n1, r.n1, r.commands...)
	r.replace(r.n2)
	r.waitAnswer(r.n2.Addr, "anna", "WITHDRAWN")
}

// lostMajority restarts two voters from stale copies of their data. Their errors suggest removing
// them, but that would require a leader.
func (r *repair) lostMajority() {
	copies := []string{r.copyData(r.n2), r.copyData(r.n3)}
	r.withdraw(r.n1.Addr, "anna")
	r.waitReplicated()
	r.n2.Kill(r.t)
	r.n3.Kill(r.t)
	for i, m := range []*clitest.Member{r.n2, r.n3} {
		m.Data = copies[i]
		m.Launch(r.t)
		r.wantStop(m, "is an old copy")
	}
	status := r.waitStatus(r.n1, "force-new --data-dir "+r.n1.Data)
	if strings.Contains(status, "cluster remove") {
		r.t.Errorf("cluster status suggests \"cluster remove\" although there is no leader:\n%s",
			status)
	}

	r.n1.Stop(r.t)
	r.run(r.n1, r.n1, r.commands...)
	r.n1.Start(r.t)
	r.replace(r.n2, r.n3)
	r.waitAnswer(r.n3.Addr, "anna", "WITHDRAWN")
}

func (r *repair) clone() {
	r.withdraw(r.n1.Addr, "anna")
	r.waitAnswer(r.n3.Addr, "anna", "WITHDRAWN")
	clone := *r.n3
	clone.Data, clone.Addr = r.copyData(r.n3), "unix://"+filepath.Join(r.Dir, "clone.sock")

	r.run(&clone, &clone, r.commands[0])
	clone.Data = r.t.TempDir()
	clone.Flags = []string{
		"--node-id", "n3", "--raft-listen", testnet.FreeAddress(r.t), "--pseudonym-key-file", r.Key,
	}
	clone.Start(r.t)
	r.run(&clone, &clone, r.commands[1:]...)
	r.waitAnswer(clone.Addr, "anna", "WITHDRAWN")
}

// forkWithOldCopy makes n1 and n3 acknowledge Anna's withdrawal while n2 is down. It then stops n1
// and rolls n3 back to an old copy of its data. n2 and n3 continue without that withdrawal, and
// record Bert's.
func (r *repair) forkWithOldCopy(beforeWithdrawal ...func()) {
	r.n2.Stop(r.t)
	old := r.copyData(r.n3)

	// n2 and n3 may reuse n1's terms. If one log then ended at an index and term that the other log
	// also contains, the logs would appear to match, and only the record comparison would detect
	// the loss, minutes later. To avoid that, make n1's log longer than theirs before raising its
	// term.
	r.optOut(r.n1.Addr, 40)
	for _, step := range beforeWithdrawal {
		step()
	}

	r.withdraw(r.n1.Addr, "anna")
	r.waitAnswer(r.n1.Addr, "anna", "WITHDRAWN")
	r.n3.Kill(r.t)
	r.forkTerm = r.status(r.n1).Term
	r.n1.Stop(r.t)

	r.n3.Data = old
	r.n2.Launch(r.t)
	r.n3.Start(r.t)
	r.n2.WaitReady(r.t)
	r.withdraw(r.n2.Addr, "bert")
	r.waitAnswer(r.n2.Addr, "bert", "WITHDRAWN")
}

// outvote starts n1 after the other voters have reached a higher term. n1 detects that their log
// lacks its writes, and shuts down.
func (r *repair) outvote() (fatal string) {
	r.raiseTerm(r.n2, r.n3, r.forkTerm+1)
	r.n1.Launch(r.t)
	return r.wantStop(r.n1, "lost acknowledged writes")
}

// raiseTerm transfers leadership back and forth between two voters until they reach term.
func (r *repair) raiseTerm(a, b *clitest.Member, term uint64) {
	testwait.For(r.t, "a higher term", func() bool {
		a, b = b, a
		moved := clitest.Ask(r.t, a.Addr, "cluster", "transfer-leader", a.ID)
		return moved.Code == 0 && r.status(a).Term >= term
	})
}

// waitReplicated waits until n1 knows that all members have applied all writes.
func (r *repair) waitReplicated() {
	r.WaitStatus(r.t, r.n1, "n1 to know that all have it", func(s clitest.ClusterState) bool {
		return !slices.ContainsFunc(s.Members, func(m clitest.MemberState) bool {
			return !m.Healthy || *m.Applied != *s.Members[0].Applied
		})
	})
}

func (r *repair) status(m *clitest.Member) clitest.ClusterState {
	return r.WaitStatus(r.t, m, "a status", func(clitest.ClusterState) bool { return true })
}

// run runs documented commands using one replica's data directory and another replica's address.
// It confirms every prompt, and returns the output.
func (r *repair) run(on, asked *clitest.Member, commands ...string) string {
	r.t.Helper()
	data := "'" + on.Data + "'"
	script := strings.NewReplacer(
		"/var/lib/consentd", data, "--data-dir DIR", "--data-dir "+data,
		"/etc/consentd/pseudonym.key", r.Key, "n2.example.net:7433", asked.Addr,
		"--addr ADDR", "--addr "+asked.Addr,
		"cluster force-new", "cluster force-new --yes", "cluster merge", "cluster merge --yes",
	).Replace("set -e\n" + strings.Join(commands, "\n"))

	out, err := runScript(r.t, r.Dir, script, "CONSENTD_ADDR="+asked.Addr)
	if err != nil {
		r.t.Fatalf("repair commands failed: %v\n%s\n%s", err, script, out)
	}
	return out
}

// copyData stops a replica, copies its data directory and restarts it. It returns the copy's path.
func (r *repair) copyData(m *clitest.Member) (dir string) {
	m.Stop(r.t)
	dir = r.copyOf(m.Data)
	m.Start(r.t)
	return dir
}

// copyOf copies the data directory of a stopped replica.
func (r *repair) copyOf(data string) (dir string) {
	dir = filepath.Join(r.t.TempDir(), "old copy") // messages have to quote the space
	if err := os.CopyFS(dir, os.DirFS(data)); err != nil {
		r.t.Fatal(err)
	}
	return dir
}

// replace starts replicas with empty data directories and waits for three healthy voters.
func (r *repair) replace(members ...*clitest.Member) {
	for _, m := range members {
		m.Data = r.t.TempDir()
		m.Start(r.t)
	}
	r.WaitStatus(r.t, members[0], "three healthy voters", clitest.Healthy(3, 3))
}

// wantStop waits for a replica to exit for a reason, and returns its fatal error.
func (r *repair) wantStop(m *clitest.Member, reason string) string {
	r.t.Helper()
	testwait.For(r.t, m.ID+" to stop", func() bool {
		select {
		case <-m.Log.Done:
			return true
		default:
			return false
		}
	})
	if code := m.Wait(r.t); code != 1 || !strings.Contains(m.Log.Text.String(), reason) {
		r.t.Fatalf("%s exited with code %d, want 1 and %q in the log:\n%s",
			m.ID, code, reason, m.Log.Text.String())
	}
	log := m.Log.Text.String()
	return log[strings.LastIndex(log, "consentd: "):]
}

func (r *repair) grant(addr, subject string) {
	r.t.Helper()
	clitest.Must(r.t, addr, append([]string{"record", "grant", subject, repairedPermission},
		clitest.ProofArgs...)...)
}

func (r *repair) withdraw(addr, subject string) {
	r.t.Helper()
	clitest.Must(r.t, addr, "record", "withdraw", subject, repairedPermission)
}

// waitAnswer waits until the stdout or stderr of a check contains text.
func (r *repair) waitAnswer(addr, subject, text string) {
	r.t.Helper()
	testwait.For(r.t, addr+" to return "+text+" for "+subject, func() bool {
		got := clitest.Ask(r.t, addr, "check", subject, repairedPermission, "--timeout", "1s")
		return strings.Contains(got.Stdout+got.Stderr, text)
	})
}

func (r *repair) waitNoAnswer(addr string) {
	r.t.Helper()
	r.waitAnswer(addr, "anna", "consentd cluster merge --data-dir")
}

// wantNoDecisions verifies that no variant of a check returns a decision for Anna. It doesn't cover
// the plain check.
func (r *repair) wantNoDecisions(addr string) {
	r.t.Helper()
	list := clitest.WriteFile(r.t, "ids.txt", "anna\n")
	past := time.Now().Add(-time.Second).Format(time.RFC3339)
	for _, command := range [][]string{
		{"check", "anna", repairedPermission, "--fully-consistent"},
		{"check", "anna", repairedPermission, "--explain"},
		{"check", "anna", repairedPermission, "--at", past},
		{"segment", repairedPermission, "--in", list},
	} {
		got := clitest.Ask(r.t, addr, command...)
		if !strings.Contains(got.Stderr, "answers no check") {
			r.t.Errorf("%q on %s = %+v, want an error containing \"answers no check\"",
				command, addr, got)
		}
	}

	preview := clitest.Ask(r.t, addr, "record", "withdraw", "anna", repairedPermission, "--dry-run")
	if strings.Contains(preview.Stdout, "ALLOW") {
		r.t.Errorf("record withdraw --dry-run on %s printed ALLOW, want no decision:\n%s",
			addr, preview.Stdout)
	}

	checks := consentv1.NewPermissionServiceClient(clitest.Dial(r.t, addr))
	_, err := checks.BatchCheck(r.t.Context(), &consentv1.BatchCheckRequest{
		Permissions: []string{repairedPermission},
		Questions:   []*consentv1.CheckQuestion{{Subject: "anna"}},
	})
	if !strings.Contains(fmt.Sprint(err), "answers no check") {
		r.t.Errorf("BatchCheck() on %s = %v, want an error containing \"answers no check\"",
			addr, err)
	}
}

// waitStatus waits until the output of "cluster status" contains text, and returns that output.
func (r *repair) waitStatus(m *clitest.Member, text string) (status string) {
	r.t.Helper()
	testwait.For(r.t, "the status to contain "+text, func() bool {
		status = clitest.Ask(r.t, m.Addr, "cluster", "status").Stdout
		return strings.Contains(status, text)
	})
	return status
}
