package chaos

import (
	"errors"
	"math/rand/v2"
	"slices"
	"syscall"
	"testing"

	"github.com/consentd/consentd/cluster/chaos/released"
)

// otherVersion is the name of the fault changeVersion.
const otherVersion = "another version"

// changeVersion restarts a member with the other version: the run's release, or today's. A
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
	if !target.switchProgram(r.release) {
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
	s.switchProgram(r.release)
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
