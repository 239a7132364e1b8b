package chaos

import (
	"context"
	"errors"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/internal/test/testwait"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// TestOldCopies rolls back one voter at a time to a stale copy of its data directory, while its
// peers keep running and retain its last known progress. The copy is taken from either a killed
// replica or a running one, in which case the files are inconsistent. A disk that loses synced
// writes has the same effect. The voter must refuse to start, and the command in its error message
// must recover it.
func TestOldCopies(t *testing.T) {
	testlong.SkipUnlessFull(t)
	copies := Runs(t, 1)
	report := NewReport(t, "old copies")
	result := report.Begin(t, 1, nil)
	r := newRunOf(t, 1, 3, 0)
	for seed := range Seeds(t, copies) {
		rng := rand.New(rand.NewPCG(seed, 6))
		victim, asked := r.replicas[0], r.replicas[1]
		rng.Shuffle(len(r.replicas), func(i, j int) {
			r.replicas[i], r.replicas[j] = r.replicas[j], r.replicas[i]
			victim, asked = r.replicas[0], r.replicas[1]
		})
		running := rng.IntN(2) == 0
		t.Logf("CHAOSSEED=%d: victim = %s, live copy = %t", seed, victim.id, running)
		r.writeSome(5)
		old := r.copyData(victim, running)
		r.writeSome(1 + rng.IntN(20))
		r.waitMember(asked, victim, func(m *consentv1.Member) bool {
			return m.GetHealthy() && m.GetTrailsLeaderBy() == 0
		})

		victim.kill()
		data := filepath.Join(victim.dir, "data")
		if err := errors.Join(os.RemoveAll(data), os.Rename(old, data)); err != nil {
			t.Fatal(err)
		}
		victim.start()
		testwait.For(t, victim.id+" to reject its stale data", victim.ended)
		command := "consentd cluster remove " + victim.id
		if tail := victim.logTail(); !strings.Contains(tail, command) && !running {
			t.Errorf("log of %s doesn't contain %q:\n%s", victim.id, command, tail)
		}
		victim.reap()

		r.replace(victim, asked)
		if !r.answersRight(victim) {
			t.Errorf("answersRight(%s) after replacement = false, want true", victim.id)
		}
	}
	result.Ops, result.Judged = r.load.Recorder.Ops(), true
	if err := r.checkHistory(result.Ops); err != nil {
		t.Error(err)
	}
}

// replace removes the stopped victim from the cluster through another replica, and restarts it with
// an empty disk, as the manual recommends.
func (r *run) replace(victim, asked *replica) {
	r.t.Helper()
	testwait.For(r.t, victim.id+" to be removed", func() bool {
		ctx, cancel := context.WithTimeout(r.t.Context(), 5*time.Second)
		defer cancel()
		_, err := asked.members.RemoveMember(ctx, &consentv1.RemoveMemberRequest{Id: victim.id})
		return err == nil || reasonOf(err) == "UNKNOWN_MEMBER"
	})
	if err := os.RemoveAll(filepath.Join(victim.dir, "data")); err != nil {
		r.t.Fatal(err)
	}
	victim.start()
	r.waitMember(asked, victim, func(m *consentv1.Member) bool {
		return m.GetHealthy() && m.GetRole() != consentv1.MemberRole_MEMBER_ROLE_LEARNER
	})
}

// copyData copies a replica's data directory. The replica is running when copyData returns.
func (r *run) copyData(of *replica, running bool) (dir string) {
	r.t.Helper()
	if !running {
		of.kill()
		defer func() { of.start(); of.waitReady() }()
	}
	testwait.For(r.t, "a copy of "+of.id, func() bool {
		dir = filepath.Join(r.t.TempDir(), "copy")
		err := os.CopyFS(dir, os.DirFS(filepath.Join(of.dir, "data")))
		if err != nil && !errors.Is(err, fs.ErrNotExist) { // files may be deleted concurrently
			r.t.Fatal(err)
		}
		return err == nil
	})
	return dir
}

// waitMember polls one replica's cluster status until the given member satisfies the predicate.
func (r *run) waitMember(asked, about *replica, wanted func(*consentv1.Member) bool) {
	r.t.Helper()
	testwait.For(r.t, about.id+" to reach the expected member status", func() bool {
		ctx, cancel := context.WithTimeout(r.t.Context(), 2*time.Second)
		defer cancel()
		status, err := asked.members.GetClusterStatus(ctx, &consentv1.GetClusterStatusRequest{})
		if err != nil {
			return false
		}
		for _, m := range status.GetMembers() {
			if m.GetId() == about.id {
				return wanted(m)
			}
		}
		return false
	})
}
