package servecmd

import (
	"path/filepath"
	"testing"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/testlong"
)

func TestStandaloneReplicaLosesVolume(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	key := "--pseudonym-key-file=" + filepath.Join(t.TempDir(), "key")
	data, empty := t.TempDir(), t.TempDir()
	start := func(name string, wantWarnings int, dir string, flags ...string) {
		t.Helper()
		p := clitest.Plain.Replica(t, dir, append(flags, key)...)
		p.Stop(t)
		if got := p.Log.Text.Lines("existing pseudonym key"); len(got) != wantWarnings {
			t.Errorf("serve(%s) logged %q, want %d warnings", name, got, wantWarnings)
		}
	}

	start("first start", 0, data)
	start("restart", 0, data)
	start("restart with --join-only", 0, data, "--join-only")

	// The second attempt finds the files that the first one left.
	for range 2 {
		p := clitest.Plain.StartReplica(t, "127.0.0.1:0", empty, key, "--join-only")
		if got := p.Wait(t); got != cli.ExitFailed {
			t.Errorf("serve(--join-only, no data) = exit code %d, want %d", got, cli.ExitFailed)
		}
	}
	start("lost volume", 1, empty)
}

func TestJoinOnlyReplicaWaitsAndJoins(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	c := clitest.Plain.NewCluster(t)
	first := c.Add(t)
	for range 2 {
		c.Add(t, "--join-only", "--bootstrap-expect", "2")
	}

	// Without --join-only, these two replicas would bootstrap a cluster.
	for _, m := range c.Except(first.ID) {
		for _, addr := range c.Addrs() {
			m.Flags = append(m.Flags, "--join", addr)
		}
		m.Launch(t)
		m.Log.WaitMessage(t, "waiting for a replica that belongs to a cluster (--join-only")
	}

	first.Start(t)
	for _, m := range c.Except(first.ID) {
		m.WaitReady(t)
	}
}
