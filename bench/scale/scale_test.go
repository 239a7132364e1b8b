//go:build linux

package main

import (
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/consentd/consentd/bench/internal/population"
	"github.com/consentd/consentd/internal/test/testlong"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// programDir is the directory of the consentd binary that all tests share.
var programDir string

func TestMain(m *testing.M) {
	var err error
	if programDir, err = os.MkdirTemp("", "scale"); err != nil {
		panic(err)
	}
	code := m.Run()
	_ = os.RemoveAll(programDir)
	os.Exit(code)
}

var buildProgram = sync.OnceValues(func() ([]byte, error) {
	return exec.Command("go", "build", "-buildvcs=false", "-ldflags=-w",
		"-o", programDir, "../../cmd/consentd").CombinedOutput()
})

func smallRun(t *testing.T, replicas int) options {
	t.Helper()
	if out, err := buildProgram(); err != nil {
		t.Fatalf("failed to build consentd: %v\n%s", err, out)
	}
	return options{
		program: filepath.Join(programDir, "consentd"), dir: t.TempDir(),
		ids: 600, sample: 120, replicas: replicas, only: regexp.MustCompile("."),
	}
}

// Calls can fail when the machine is under load, so only incorrect results fail this test.
func TestEveryOperationIsMeasured(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	var out strings.Builder
	if _, err := measure(t.Context(), smallRun(t, 2), &out, io.Discard); err != nil {
		t.Fatalf("measure() failed: %v\n%s", err, &out)
	}

	for _, name := range []string{
		"add a replica", "load only", "start", "backup", "policy change", canceledName, restoreName,
		mergeName,
	} {
		const timesAndPeaks = ` +[\d.]+ +[\d.]+ +[1-9]\d*/[1-9]\d* +\d+/\d+ `
		if !regexp.MustCompile(`(?m)^` + name + timesAndPeaks).MatchString(out.String()) {
			t.Errorf("report is missing a result for %q:\n%s", name, &out)
		}
	}
	if regexp.MustCompile("wrong answer|have lost").MatchString(out.String()) {
		t.Errorf("output reports wrong answers or lost data:\n%s", &out)
	}
}

func TestGeneratedData(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	ctx := t.Context()
	o := smallRun(t, 1)
	b, err := newBenchmark(o)
	if err != nil {
		t.Fatal(err)
	}
	defer b.close()
	if err := b.generate(ctx); err != nil {
		t.Fatal(err)
	}
	member := b.first()
	if err := member.start(ctx, o.program); err != nil {
		t.Fatal(err)
	}

	// Each generated id has the same decision and history as the imported sample id it was copied
	// from.
	var allowedCookies []string
	for i := range o.ids {
		permission, want := b.people.Check(i)
		allowed, err := member.check(ctx, population.ID(i), permission, fullyConsistent)
		if err != nil || allowed != want {
			t.Fatalf("check(%s) = %t, %v, want %t", population.ID(i), allowed, err, want)
		}
		if allowed && permission == population.Ads {
			allowedCookies = append(allowedCookies, population.ID(i))
		}

		got, imported := history(t, member, i), history(t, member, i%o.sample)
		if len(got) == 0 || !slices.Equal(got, imported) {
			t.Fatalf("history(%s) = %v, want %v (non-empty)", population.ID(i), got, imported)
		}
	}

	// A withdrawal for an address applies only to the cookie linked to that address.
	address := population.GroupSize - 1 + o.sample
	for !slices.Contains(allowedCookies, population.ID(address-1)) {
		address += population.GroupSize
	}
	if err := member.withdraw(ctx, population.ID(address)); err != nil {
		t.Fatal(err)
	}

	// Count the allowed cookies with countLostWithdrawals, which tests that function as well.
	b.load.stops[member] = func() {}
	b.load.withdrawn = allowedCookies
	if got, err := b.load.countLostWithdrawals(ctx); err != nil || got != len(allowedCookies)-1 {
		t.Errorf("countLostWithdrawals() = %d, %v, want %d", got, err, len(allowedCookies)-1)
	}
}

// history returns the kinds and times of an id's events.
func history(t *testing.T, member *replica, i int) (events []string) {
	t.Helper()
	response, err := consentv1.NewRecordServiceClient(member.conn).ListEvents(t.Context(),
		&consentv1.ListEventsRequest{Subject: population.ID(i), Consistency: fullyConsistent})
	if err != nil {
		t.Fatal(err)
	}
	for _, recorded := range response.GetEvents() {
		event := recorded.GetEvent()
		events = append(events, event.GetKind().String()+event.GetOccurredAt().AsTime().String())
	}
	return events
}

func TestUnansweredCallsAreFailures(t *testing.T) {
	member, err := newReplica(options{}, "absent", t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	defer member.close()

	l := newLoad(population.Population{Size: 60, Sample: 60, Now: time.Now()})
	l.check(t.Context(), member)
	l.withdraw(t.Context(), member)
	got := l.takeCalls()

	var out strings.Builder
	(&report{out: &out}).printResult(result{name: "start", calls: got})
	for _, want := range []string{
		"2 of 2", "1 checks failed, first on absent", "1 withdrawals failed",
	} {
		if !strings.Contains(out.String(), want) {
			t.Errorf("report does not contain %q:\n%s", want, &out)
		}
	}
	if got.isClean() || len(l.withdrawn) > 0 {
		t.Errorf("got calls %+v and acknowledged withdrawals %v, want failed calls and no "+
			"withdrawals", got, l.withdrawn)
	}
}

func TestDiskUsageCountsHardLinksOnce(t *testing.T) {
	dir := t.TempDir()
	table := filepath.Join(dir, "table")
	if err := os.WriteFile(table, []byte(strings.Repeat("x", 1<<20)), 0o600); err != nil {
		t.Fatal(err)
	}
	before := diskUsage(dir)

	if err := os.Link(table, filepath.Join(dir, "checkpoint")); err != nil {
		t.Fatal(err)
	}
	if after := diskUsage(dir); before == 0 || after >= 2*before {
		t.Errorf("diskUsage() = %d after adding a hard link, %d before, want the file counted once",
			after, before)
	}
}
