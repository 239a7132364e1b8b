package chaos

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/consentd/consentd/cluster/chaos/released"
	"github.com/consentd/consentd/internal/test/testwait"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// The names of the faults changeVersion and forgetVersions.
const (
	otherVersion      = "another version"
	versionsForgotten = "versions forgotten"
)

func needsLastRelease(s Step) bool {
	return s.Fault == otherVersion || s.Fault == versionsForgotten
}

// forgetVersions makes the last release write by older rules. Its replica loses its notes about
// the members, and becomes leader while a member is down and can't report its version.
func (r *run) forgetVersions(d *rand.Rand) func() {
	// The notes also have the addresses of members that have moved.
	if r.oldest == nil || len(r.running()) < len(r.replicas) || !r.takeRisk("loss") {
		return nil
	}
	others := slices.DeleteFunc(r.running(), func(o *replica) bool { return o == r.oldest })
	absent := others[d.IntN(len(others))]
	absent.kill()

	r.oldest.kill()
	if err := os.RemoveAll(filepath.Join(r.oldest.dir, "data", "members.rules")); err != nil {
		r.t.Fatal(err)
	}
	r.oldest.start()

	if r.writesAsLeader(r.oldest) {
		r.countEffect()
	}
	return func() { r.restart([]*replica{absent}) }
}

// writesAsLeader reports whether a replica can be made the leader within a few seconds, and writes.
func (r *run) writesAsLeader(o *replica) bool {
	const patience = 5 * time.Second
	poll := time.NewTicker(100 * time.Millisecond)
	defer poll.Stop()

	for began := time.Now(); r.knownLeader() != o; <-poll.C {
		if time.Since(began) > patience {
			return false // another fault is in the way
		}
		_ = r.changeCluster(func(ctx context.Context, c consentv1.ClusterServiceClient) error {
			_, err := c.TransferLeadership(ctx, &consentv1.TransferLeadershipRequest{Id: o.id})
			return err
		})
	}
	return flood([]*replica{o}, 10) > 0
}

// changeVersion restarts a member with the other version: the last release, or today's. A
// downgrade is only possible until the last member is upgraded, so one member of the run always
// runs that release.
func (r *run) changeVersion(d *rand.Rand) func() {
	running := slices.DeleteFunc(r.running(), func(o *replica) bool { return o == r.oldest })
	if len(running) == 0 {
		return nil
	}
	target := running[d.IntN(len(running))]
	target.signal(syscall.SIGTERM)
	target.reap()
	if !target.switchProgram(lastRelease) {
		return func() { r.restart([]*replica{target}) }
	}
	r.countEffect()
	return func() { r.restart([]*replica{target}) }
}

// changeSidecarVersion restarts a sidecar with the other version.
func (r *run) changeSidecarVersion(d *rand.Rand) func() {
	s := r.anySidecar(d)
	if s.process == nil {
		return nil
	}
	end := r.restartSidecar(s)
	s.switchProgram(r.sidecarRelease)
	return end
}

// switchProgram selects the other version for the next start. It reports whether there is one.
func (r *replica) switchProgram(release func() (string, error)) bool {
	r.t.Helper()
	if r.program != "" {
		r.program = ""
		return true
	}
	r.program = olderProgram(r.t, release)
	return r.program != ""
}

// olderProgram returns the path of a release's binary, or "" if the clone lacks the release's
// commit.
func olderProgram(t *testing.T, release func() (string, error)) string {
	t.Helper()
	program, err := release()
	if errors.Is(err, released.ErrNoHistory) {
		t.Logf("one version only: %v", err)
		return ""
	}
	if err != nil {
		t.Fatal(err)
	}
	return program
}

// A replica logs these lines when it sends its state through the log.
const (
	logSending = "sending the records to the other replicas"
	logSent    = "sent the records to the other replicas"
)

// unsettledWarning is a part of each warning of a replica whose state may differ.
const unsettledWarning = "an older release"

// checkSendings returns an error if a replica has sent its state although all have only ever run
// today's version. Consents would be refused for no reason.
func (r *run) checkSendings() error {
	for _, o := range r.withRemoved() {
		log := o.log()
		began := strings.Count(log, logSending)
		if began == 0 {
			continue
		}
		if !r.maySettle {
			return fmt.Errorf("%s sent its state, and no older release took part", o.id)
		}
		r.t.Logf("%s sent its state: %d begun, %d done", o.id, began, strings.Count(log, logSent))
	}
	return nil
}

// waitSettled waits until no replica has a reason to send its state, or will get one.
func (r *run) waitSettled() {
	r.t.Helper()
	if !r.maySettle {
		return
	}

	// After the first round, every replica knows all versions, so none writes by the first rules.
	// In the second round, every replica has applied the last of those writes.
	for range 2 {
		for _, o := range r.replicas {
			testwait.For(r.t, o.id+" to answer checks", o.answersChecks)
			testwait.For(r.t, o.id+" to find all members settled", o.findsAllSettled)
		}
	}
}

// answersChecks reports whether a replica answers a fully consistent check.
func (r *replica) answersChecks() bool {
	ctx, cancel := context.WithTimeout(r.t.Context(), 2*time.Second)
	defer cancel()
	_, err := r.Check(ctx, Question{Subject: PolicySubject, Level: Full})
	return err == nil
}

// findsAllSettled reports whether a replica reaches all members, and none warns of its state.
func (r *replica) findsAllSettled() bool {
	ctx, cancel := context.WithTimeout(r.t.Context(), 2*time.Second)
	defer cancel()
	status, err := r.members.GetClusterStatus(ctx, &consentv1.GetClusterStatusRequest{})
	if err != nil {
		return false
	}

	isUnhealthy := func(m *consentv1.Member) bool { return !m.GetHealthy() }
	warnings := strings.Join(status.GetWarnings(), "\n")
	return !slices.ContainsFunc(status.GetMembers(), isUnhealthy) &&
		!strings.Contains(warnings, unsettledWarning)
}
