package e2e

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/consentd/consentd/client"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/logtest"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/internal/test/testrace"
	"github.com/consentd/consentd/internal/test/testwait"
)

const cacheAheadAdvice = "Replay the opt-outs and erasures since the snapshot, and then restart"

// revertedVolumes reverts the disks of all replicas, under two sidecars and two in-process caches.
func (r *repair) revertedVolumes() {
	addrs := strings.Join(r.Addrs(), ",")
	sidecar, restarted := clitest.Plain.Sidecar(r.t, addrs), clitest.Plain.Sidecar(r.t, addrs)
	applications := []*client.Client{
		clitest.SDK(r.t, addrs, client.WithNearCache(16<<20)),
		clitest.SDK(r.t, sidecar.Addr, client.WithNearCache(16<<20)),
	}
	wantReason := func(application *client.Client, subject string, want consent.Reason) {
		testwait.For(r.t, "the in-process cache to answer for "+subject, func() bool {
			answer, err := application.Check(r.t.Context(),
				client.Question{Subject: subject, Permission: repairedPermission})
			return err == nil && answer.Reason == want
		})
	}

	var snapshots []string
	for _, m := range r.Members {
		m.Stop(r.t)
	}
	for _, m := range r.Members {
		snapshots = append(snapshots, r.copyOf(m.Data))
		m.Launch(r.t)
	}
	r.n1.WaitReady(r.t)
	r.optOut(r.n1.Addr, 40)
	r.withdraw(r.n1.Addr, "anna")
	r.waitAnswer(sidecar.Addr, "anna", "WITHDRAWN")
	r.waitAnswer(restarted.Addr, "anna", "WITHDRAWN")
	for _, application := range applications {
		wantReason(application, "anna", consent.ReasonWithdrawn)
	}

	watch := r.startWatch(sidecar.Addr)

	for _, m := range r.Members {
		m.Kill(r.t)
	}
	for i, m := range r.Members {
		m.Data = snapshots[i]
		m.Launch(r.t)
	}
	wantAllStale := func() {
		r.wantSidecarAhead(sidecar)
		r.wantSidecarAhead(restarted)
		for _, application := range applications {
			wantApplicationAhead(r.t, application)
		}
	}
	wantAllStale()
	testwait.For(r.t, "the watch to print the advice", func() bool {
		return strings.Contains(watch.String(), cacheAheadAdvice)
	})

	// The opt-outs are replayed through a sidecar, and the log grows past its former length.
	r.withdraw(sidecar.Addr, "anna")
	r.withdraw(sidecar.Addr, "dora")
	clitest.Must(r.t, sidecar.Addr, "record", "erase", "bert") // reads the history for a receipt
	r.optOut(sidecar.Addr, 60)
	wantAllStale()
	if got := strings.Count(watch.String(), "interrupted"); got > 10 {
		r.t.Errorf("watch reported %d interruptions, want one for each cause", got)
	}

	restarted.Stop(r.t)
	r.waitAnswer(clitest.Plain.Sidecar(r.t, addrs).Addr, "dora", "WITHDRAWN")

	r.run(r.n2, r.n2, r.commands...)
	r.waitAnswer(sidecar.Addr, "dora", "WITHDRAWN")
	for _, application := range applications {
		wantReason(application, "dora", consent.ReasonWithdrawn)
	}
}

// startWatch watches Dora's permission until the test ends, and returns the command's output.
func (r *repair) startWatch(addr string) *logtest.Recorder {
	r.t.Helper()
	output := new(logtest.Recorder)
	watch := clitest.Plain.Command(r.t, "watch", repairedPermission, "--addr", addr,
		"--ids", clitest.WriteFile(r.t, "ids.txt", "dora\n"))
	watch.Stdout, watch.Stderr = output, output
	if err := watch.Start(); err != nil {
		r.t.Fatal(err)
	}
	r.t.Cleanup(func() {
		_ = watch.Process.Kill()
		_ = watch.Wait()
	})

	testwait.For(r.t, "the watch to begin", func() bool {
		return strings.Contains(output.String(), "dora")
	})
	return output
}

// wantSidecarAhead checks that a sidecar is ready, and fails every kind of check with the advice.
func (r *repair) wantSidecarAhead(sidecar *clitest.ServerProcess) {
	r.t.Helper()
	r.waitAnswer(sidecar.Addr, "anna", cacheAheadAdvice)
	sidecar.WaitStatus(r.t, "/readyz", 200)
	testwait.For(r.t, "the advice in the log", func() bool {
		return strings.Contains(sidecar.Log.Text.String(), cacheAheadAdvice)
	})

	list := clitest.WriteFile(r.t, "ids.txt", "anna\nuncached\n")
	past := time.Now().Add(-time.Second).Format(time.RFC3339)
	for _, command := range [][]string{
		{"check", "uncached", repairedPermission},
		{"check", "anna", repairedPermission, "--fully-consistent"},
		{"check", "anna", repairedPermission, "--explain"},
		{"check", "anna", repairedPermission, "--at", past},
		{"segment", repairedPermission, "--in", list},
	} {
		got := clitest.Ask(r.t, sidecar.Addr, command...)
		hasAdvice := strings.Contains(got.Stderr, cacheAheadAdvice)
		if !hasAdvice || !strings.Contains(got.Stderr, "STALE") {
			r.t.Errorf("%q at the sidecar = %+v, want STALE with the advice", command, got)
		}
	}

	withoutCache := clitest.SDK(r.t, sidecar.Addr)
	defer withoutCache.Close()
	wantApplicationAhead(r.t, withoutCache)
}

// wantApplicationAhead checks that no kind of check is answered, not even by a replica.
func wantApplicationAhead(t *testing.T, application *client.Client) {
	t.Helper()
	isAhead := func(err error) bool {
		return errors.Is(err, consent.ErrLostWrites) &&
			strings.Contains(err.Error(), cacheAheadAdvice)
	}
	testwait.For(t, "the application to fail its checks", func() bool {
		_, err := application.Check(t.Context(),
			client.Question{Subject: "anna", Permission: repairedPermission})
		return isAhead(err)
	})

	uncached := client.Question{Subject: "uncached", Permission: repairedPermission}
	_, checkErr := application.Check(t.Context(), uncached)
	_, batchErr := application.BatchCheck(t.Context(), []client.Question{uncached})
	_, filterErr := application.Filter(t.Context(), repairedPermission,
		[]string{"anna", "uncached"})
	for call, err := range map[string]error{
		"Check": checkErr, "BatchCheck": batchErr, "Filter": filterErr,
	} {
		if !isAhead(err) {
			t.Errorf("%s(uncached) = %v, want ErrLostWrites with the advice", call, err)
		}
	}
}

// A sidecar of the last release fails its checks if it is ahead of a replica of this release.
func TestReleasedSidecarAheadFailsClosed(t *testing.T) {
	testrace.Skip(t)
	testlong.SkipUnlessFull(t)
	t.Parallel()
	r := &repair{t: t}
	data := t.TempDir()
	replica := clitest.Plain.Replica(t, data)
	addr := replica.Addr
	r.grant(addr, "anna")
	replica.Stop(t)
	snapshot := r.copyOf(data)

	replica = clitest.Plain.ReplicaAt(t, addr, data)
	sidecar := clitest.LastRelease.Sidecar(t, addr)
	r.optOut(addr, 10)
	r.withdraw(addr, "anna")
	r.waitAnswer(sidecar.Addr, "anna", "WITHDRAWN")
	replica.Stop(t)

	clitest.Plain.ReplicaAt(t, addr, snapshot)
	withoutCache := clitest.SDK(t, sidecar.Addr)
	for range 2 {
		testwait.For(t, "the sidecar to fail its checks", func() bool {
			_, err := withoutCache.Check(t.Context(),
				client.Question{Subject: "anna", Permission: repairedPermission})
			return errors.Is(err, consent.ErrLostWrites)
		})
		r.optOut(addr, 20)
	}
}

// TestCacheNoticesARegrownLog reverts a replica, which then repeats both its terms and its indexes.
// The caches reconnect only once the log is longer than before.
func TestCacheNoticesARegrownLog(t *testing.T) {
	t.Parallel()
	data, snapshot := filepath.Join(t.TempDir(), "data"), filepath.Join(t.TempDir(), "snapshot")
	clitest.Plain.Replica(t, data).Stop(t)
	if err := os.CopyFS(snapshot, os.DirFS(data)); err != nil {
		t.Fatal(err)
	}
	withdraw := func(addr string, count int) {
		for i := range count {
			clitest.Must(t, addr, "record", "withdraw", fmt.Sprint("user-", i), repairedPermission)
		}
	}

	replica := clitest.Plain.Replica(t, data)
	withdraw(replica.Addr, 3)
	sidecar := clitest.Plain.Sidecar(t, replica.Addr)
	application := clitest.SDK(t, replica.Addr, client.WithNearCache(16<<20))
	question := client.Question{Subject: "anna", Permission: repairedPermission}
	testwait.For(t, "the in-process cache to answer", func() bool {
		_, err := application.Check(t.Context(), question)
		return err == nil
	})
	replica.Kill(t)

	// The log regrows at an address that the caches don't know.
	reverted := clitest.Plain.Replica(t, snapshot)
	withdraw(reverted.Addr, 20)
	reverted.Kill(t)
	clitest.Plain.ReplicaAt(t, replica.Addr, snapshot)

	wantApplicationAhead(t, application)
	testwait.For(t, "the sidecar to fail closed", func() bool {
		got := clitest.Ask(t, sidecar.Addr, "check", "anna", repairedPermission)
		return strings.Contains(got.Stderr, cacheAheadAdvice)
	})
}
