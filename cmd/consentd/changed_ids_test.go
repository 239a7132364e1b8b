package main

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/consentd/consentd/client"
	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/testlong"
)

const changedIDsPolicy = `
purposes:
  reco: {bases: [legitimate_interest], assessment: LIA-1, notice_at_collection: true}
  ads: {bases: [consent]}
`

// spellings are formats in which tools write a whole number.
var spellings = []string{"%d\n", "%d\r\n", " %d", "%d.0", "%d.00 "}

// askers are the ways to a decision: each call, at a replica, a sidecar and a cache in a program.
type askers map[string]func(id, permission string) (bool, error)

func newAskers(t *testing.T, replica string) askers {
	t.Helper()
	full := consent.Consistency{Full: true}
	all := askers{}

	for name, to := range map[string]struct {
		addr    string
		options []client.Option
	}{
		"replica": {replica, nil},
		"sidecar": {clitest.Plain.Sidecar(t, replica).Addr, nil},
		"cache":   {replica, []client.Option{client.WithNearCache(16 << 20)}},
	} {
		c, err := client.Dial(t.Context(), to.addr, to.options...)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(c.Close)

		all[name+" Check"] = func(id, permission string) (bool, error) {
			q := client.Question{Subject: id, Permission: permission, Consistency: full}
			answer, err := c.Check(t.Context(), q)
			return answer.Allowed, err
		}
		all[name+" BatchCheck"] = func(id, permission string) (bool, error) {
			q := client.Question{Subject: id, Permission: permission, Consistency: full}
			results, err := c.BatchCheck(t.Context(), []client.Question{q})
			if err != nil {
				return false, err
			}
			return results[0].Allowed, results[0].Err
		}
		all[name+" CheckSegment"] = func(id, permission string) (allowed bool, err error) {
			segment := client.Segment{Permission: permission, Consistency: full}
			for chunk, err := range c.CheckSegment(t.Context(), segment, slices.Values([]string{id})) {
				if err != nil {
					return false, err
				}
				allowed = chunk.Allowed(0)
			}
			return allowed, nil
		}
	}
	return all
}

func (a askers) want(t *testing.T, id, permission string, want bool) {
	t.Helper()
	for name, ask := range a {
		if got, err := ask(id, permission); got != want || err != nil {
			t.Errorf("%s of %q for %s: allowed is %t (%v), want %t", name, id, permission, got, err, want)
		}
	}
}

func grantAds(t *testing.T, addr, id string) {
	t.Helper()
	clitest.Must(t, addr, append([]string{"record", "grant", id, "ads"}, clitest.ProofArgs...)...)
}

func TestChangedIDs(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	addr := clitest.StartServer(t, "--policy", clitest.WriteFile(t, "p.yaml", changedIDsPolicy))
	all := newAskers(t, addr)

	for i, spelling := range spellings {
		ids := func(n int) (clean, changed string) {
			return fmt.Sprint(1000*n + i), fmt.Sprintf(spelling, 1000*n+i)
		}

		// The changed id is asked about first, so that a cache could keep its answer.
		clean, changed := ids(1)
		all.want(t, changed, "reco", true)
		clitest.Must(t, addr, "record", "object", clean, "reco")
		all.want(t, changed, "reco", false)
		if got := clitest.Ask(t, addr, "check", "anna", "reco", "--also", changed); got.Code !=
			cli.ExitDenied {
			t.Errorf("%q as a further id: %+v", changed, got)
		}

		clean, changed = ids(2)
		clitest.Must(t, addr, "record", "object", changed, "reco")
		all.want(t, clean, "reco", false)
		clitest.Must(t, addr, "record", "lift-objection", changed, "reco")
		all.want(t, clean, "reco", true)
		all.want(t, changed, "reco", true)

		// The same consent is sent again after its withdrawal.
		clean, changed = ids(3)
		grantAds(t, addr, changed)
		all.want(t, clean, "ads", true)
		clitest.Must(t, addr, "record", "withdraw", clean, "ads")
		grantAds(t, addr, changed)
		all.want(t, clean, "ads", false)
		all.want(t, changed, "ads", false)

		clean, changed = ids(4)
		grantAds(t, addr, clean)
		all.want(t, changed, "ads", true)
		clitest.Must(t, addr, "record", "withdraw", clean, "ads")
		grantAds(t, addr, changed)
		all.want(t, clean, "ads", false)
		all.want(t, changed, "ads", false)

		clean, changed = ids(5)
		address := clean + "@example.com"
		clitest.Must(t, addr, "record", "link", changed, address)
		clitest.Must(t, addr, "record", "object", address, "reco")
		all.want(t, clean, "reco", false)
	}

	got := clitest.Ask(t, addr, "check", "9.06123E+17", "reco")
	if got.Code == cli.ExitDone || !strings.Contains(got.Stderr, "rounded") {
		t.Errorf("a rounded number: %+v", got)
	}
}

// TestCopiesOfChangedIDs ends an event under one spelling. Its copy under the other ends too.
func TestCopiesOfChangedIDs(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	addr := clitest.StartServer(t, "--policy", clitest.WriteFile(t, "p.yaml", changedIDsPolicy))
	all := newAskers(t, addr)
	retract := func(id, kind string) (stdout string) {
		event, _ := clitest.FindEvent(t, addr, id, kind)
		return clitest.Must(t, addr, "record", "retract", id, event, "--reason", "a mistake")
	}

	for i, spelling := range []string{"%d.0", "%d\n", "%d\r\n", " %d"} {
		clean, changed := fmt.Sprint(100+i), fmt.Sprintf(spelling, 100+i)
		grantAds(t, addr, changed)
		retract(clean, "GRANTED")
		all.want(t, changed, "ads", false)
	}

	grantAds(t, addr, "200.0")
	if shown := retract("200.0", "GRANTED"); !strings.Contains(shown, "DENY") {
		t.Errorf("the retraction shows no denial:\n%s", shown)
	}

	// The record of the changed id doesn't have this event.
	clitest.Must(t, addr, "record", "object", "200", "reco")
	retract("200", "OBJECTED")
	all.want(t, "200.0", "reco", true)

	grantAds(t, addr, "300.0")
	clitest.Must(t, addr, "record", "erase", "300")
	history := clitest.Must(t, addr, "subject", "history", "300.0")
	if strings.Contains(history, "GRANTED") {
		t.Errorf("the consent outlives the erasure:\n%s", history)
	}
}

// TestRetryWithChangedID repeats a request after an opt-out under the other spelling.
func TestRetryWithChangedID(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	addr := clitest.StartServer(t, "--policy", clitest.WriteFile(t, "p.yaml", changedIDsPolicy))
	now := time.Now().UnixMilli()
	requestID := fmt.Sprintf("%08x-%04x-7000-8000-000000000001", now>>16, now&0xffff)
	grant := append([]string{"record", "grant", "16.0", "ads", "--request-id", requestID},
		clitest.ProofArgs...)

	clitest.Must(t, addr, grant...)
	clitest.Must(t, addr, "record", "withdraw", "16", "ads")
	clitest.Must(t, addr, grant...)

	all := newAskers(t, addr)
	all.want(t, "16", "ads", false)
	all.want(t, "16.0", "ads", false)
}

// TestChangedIDsOfFifthRelease opens what release 0.4.0 has recorded under floats, and asks its
// sidecar, which reads one spelling alone.
func TestChangedIDsOfFifthRelease(t *testing.T) {
	testlong.SkipUnlessFull(t)
	t.Parallel()
	data, policy := filepath.Join(t.TempDir(), "data"), clitest.WriteFile(t, "p.yaml", changedIDsPolicy)

	old := clitest.FifthRelease.Replica(t, data, "--policy", policy)
	clitest.Must(t, old.Addr, "record", "object", "15.0", "reco")
	grantAds(t, old.Addr, "16.0")
	grantAds(t, old.Addr, "17.0")
	clitest.Must(t, old.Addr, "record", "withdraw", "17", "ads")
	old.Stop(t)

	addr := clitest.Plain.Replica(t, data, "--policy", policy).Addr
	all := newAskers(t, addr)
	all.want(t, "15.0", "reco", false)
	all.want(t, "15.0\n", "reco", false)
	all.want(t, "16.0", "ads", true)
	grantAds(t, addr, "17.0") // the nightly job
	all.want(t, "17.0", "ads", false)
	all.want(t, "17", "ads", false)

	sidecar := clitest.FifthRelease.Sidecar(t, addr).Addr
	grantAds(t, addr, "18.0")
	clitest.Must(t, sidecar, "check", "18.0", "ads", "--fully-consistent")
	clitest.Must(t, addr, "record", "withdraw", "18.0", "ads")
	got := clitest.Ask(t, sidecar, "check", "18.0", "ads", "--fully-consistent")
	if got.Code != cli.ExitDenied {
		t.Errorf("the older sidecar after the withdrawal: %+v", got)
	}
}
