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

	"github.com/consentd/consentd/internal/test/released"
	"github.com/consentd/consentd/internal/test/testwait"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// Fault names for changeVersion and forgetVersions.
const (
	otherVersion      = "another version"
	versionsForgotten = "versions forgotten"
)

func needsLastRelease(s Step) bool {
	return s.Fault == otherVersion || s.Fault == versionsForgotten
}

// forgetVersions forces the last release to write with older rules. It deletes that replica's
// persisted peer state, and makes it leader while another member is down and can't report its
// version.
func (r *run) forgetVersions(d *rand.Rand) func() {
	// The persisted peer state also stores the new addresses of members that have moved.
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

// writesAsLeader transfers leadership to o, and reports whether o became leader within a few
// seconds and accepted writes.
func (r *run) writesAsLeader(o *replica) bool {
	const patience = 5 * time.Second
	poll := time.NewTicker(100 * time.Millisecond)
	defer poll.Stop()

	for began := time.Now(); r.knownLeader() != o; <-poll.C {
		if time.Since(began) > patience {
			return false // another fault blocked the transfer
		}
		_ = r.changeCluster(func(ctx context.Context, c consentv1.ClusterServiceClient) error {
			_, err := c.TransferLeadership(ctx, &consentv1.TransferLeadershipRequest{Id: o.id})
			return err
		})
	}
	return flood([]*replica{o}, 10) > 0
}

// changeVersion restarts a member, switching it between the last release and the current version.
// Rollback is only possible until all members are upgraded, so one member always stays on the last
// release.
func (r *run) changeVersion(d *rand.Rand) func() {
	running := slices.DeleteFunc(r.running(), func(o *replica) bool { return o == r.oldest })
	if len(running) == 0 {
		return nil
	}
	target := running[d.IntN(len(running))]
	target.signal(syscall.SIGTERM)
	target.reap()
	if target.switchProgram() {
		r.countEffect()
	}
	return func() { r.restart([]*replica{target}) }
}

// changeSidecarVersion restarts a sidecar, switching it between the last release and the current
// version.
func (r *run) changeSidecarVersion(d *rand.Rand) func() {
	s := r.anySidecar(d)
	if s.process == nil {
		return nil
	}
	end := r.restartSidecar(s)
	s.switchProgram()
	return end
}

// switchProgram toggles between the last release and the current version for the next start. It
// returns false if the release is unavailable.
func (r *replica) switchProgram() bool {
	r.t.Helper()
	if r.program != "" {
		r.program = ""
		return true
	}
	r.program = olderProgram(r.t)
	return r.program != ""
}

// olderProgram returns the path of the last release's binary, or "" if the clone lacks its commit.
func olderProgram(t *testing.T) string {
	t.Helper()
	program, err := lastRelease()
	if errors.Is(err, released.ErrNoHistory) {
		t.Logf("testing only the current version: %v", err)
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

// unsettledWarning is a substring of every warning that a replica's state may have diverged.
const unsettledWarning = "an older release"

// checkSendings returns an error if a state transfer occurred in a cluster that has only run the
// current version. Such a transfer would needlessly reject consents.
func (r *run) checkSendings() error {
	for _, o := range r.withRemoved() {
		log := o.log()
		began := strings.Count(log, logSending)
		if began == 0 {
			continue
		}
		if !r.maySettle {
			return fmt.Errorf("%s started a state transfer, want none in a single-version cluster",
				o.id)
		}
		r.t.Logf("state transfers from %s: %d started, %d completed",
			o.id, began, strings.Count(log, logSent))
	}
	return nil
}

// waitSettled waits until no state transfer is pending or can still be triggered.
func (r *run) waitSettled() {
	r.t.Helper()
	if !r.maySettle {
		return
	}

	// After the first pass, every replica knows all member versions, so none writes with the oldest
	// rules. After the second pass, every replica has applied all such writes.
	for range 2 {
		for _, o := range r.replicas {
			testwait.For(r.t, o.id+" to answer checks", o.answersChecks)
			testwait.For(r.t, o.id+" to find all members settled", o.findsAllSettled)
		}
	}
}

// answersChecks reports whether the replica can serve a fully consistent check.
func (r *replica) answersChecks() bool {
	ctx, cancel := context.WithTimeout(r.t.Context(), 2*time.Second)
	defer cancel()
	_, err := r.Check(ctx, Question{Subject: PolicySubject, Level: Full})
	return err == nil
}

// findsAllSettled reports whether the replica sees all members as healthy, with no warnings about
// unsettled state.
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
