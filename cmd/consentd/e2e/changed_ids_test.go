package e2e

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
	"github.com/consentd/consentd/internal/test/released"
	"github.com/consentd/consentd/internal/test/testlong"
)

const changedIDsPolicy = `
purposes:
  reco: {bases: [legitimate_interest], assessment: LIA-1, notice_at_collection: true}
  ads: {bases: [consent]}
`

// spellings lists the ways in which external tools reformat an integer id.
var spellings = []string{"%d\n", "%d\r\n", " %d", "%d.0", "%d.00 "}

// askers holds a check function for each combination of API call and backend (replica, sidecar,
// in-process cache).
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
		c := clitest.SDK(t, to.addr, to.options...)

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
			t.Errorf("%s(%q, %s) = %t, %v, want %t", name, id, permission, got, err, want)
		}
	}
}

func startChangedIDsServer(t *testing.T) (addr string) {
	t.Helper()
	policy := clitest.WriteFile(t, "p.yaml", changedIDsPolicy)
	return clitest.StartServer(t, "--policy", policy)
}

func grantAds(t *testing.T, addr, id string) {
	t.Helper()
	clitest.Must(t, addr, append([]string{"record", "grant", id, "ads"}, clitest.ProofArgs...)...)
}

func TestChangedIDs(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	addr := startChangedIDsServer(t)
	all := newAskers(t, addr)

	for i, spelling := range spellings {
		ids := func(n int) (clean, changed string) {
			return fmt.Sprint(1000*n + i), fmt.Sprintf(spelling, 1000*n+i)
		}

		// Check the reformatted id first, to give caches a chance to store a result that becomes
		// stale.
		clean, changed := ids(1)
		all.want(t, changed, "reco", true)
		clitest.Must(t, addr, "record", "object", clean, "reco")
		all.want(t, changed, "reco", false)
		if got := clitest.Ask(t, addr, "check", "anna", "reco", "--also", changed); got.Code !=
			cli.ExitDenied {
			t.Errorf("check --also %q = %+v, want ExitDenied", changed, got)
		}

		clean, changed = ids(2)
		clitest.Must(t, addr, "record", "object", changed, "reco")
		all.want(t, clean, "reco", false)
		clitest.Must(t, addr, "record", "lift-objection", changed, "reco", "--proof", "tickets/1")
		all.want(t, clean, "reco", true)
		all.want(t, changed, "reco", true)

		// Replay the same consent after it has been withdrawn.
		clean, changed = ids(3)
		grantAds(t, addr, changed)
		all.want(t, clean, "ads", true)
		clitest.Must(t, addr, "record", "withdraw", clean, "ads")
		clitest.MustBeIgnored(t, addr,
			append([]string{"record", "grant", changed, "ads"}, clitest.ProofArgs...)...)
		all.want(t, clean, "ads", false)
		all.want(t, changed, "ads", false)

		clean, changed = ids(4)
		grantAds(t, addr, clean)
		all.want(t, changed, "ads", true)
		clitest.Must(t, addr, "record", "withdraw", clean, "ads")
		clitest.MustBeIgnored(t, addr,
			append([]string{"record", "grant", changed, "ads"}, clitest.ProofArgs...)...)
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
		t.Errorf("check with a rounded numeric id = %+v, want an error mentioning rounding", got)
	}
}

// Retracting or erasing an event under one form of an id also applies to its copy under the other
// form.
func TestCopiesOfChangedIDs(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	addr := startChangedIDsServer(t)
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
		t.Errorf("record retract output = %q, want it to contain DENY", shown)
	}

	// This event isn't recorded under the reformatted id.
	clitest.Must(t, addr, "record", "object", "200", "reco")
	retract("200", "OBJECTED")
	all.want(t, "200.0", "reco", true)

	grantAds(t, addr, "300.0")
	clitest.Must(t, addr, "record", "erase", "300")
	history := clitest.Must(t, addr, "subject", "history", "300.0")
	if strings.Contains(history, "GRANTED") {
		t.Errorf("history after the erasure = %q, want no GRANTED event", history)
	}
}

// TestRetryWithChangedID retries a grant after an opt-out was recorded under another form of the
// same id.
func TestRetryWithChangedID(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	addr := startChangedIDsServer(t)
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

// TestChangedIDsOfOldData upgrades data that release 0.2.0 recorded under float-formatted ids only.
// write_changed_ids in testdata/releases/record.sh shows the events.
func TestChangedIDsOfOldData(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	dir := released.Unpack(t, "0.2.0", "stories.tar.gz")
	key := filepath.Join(dir, "pseudonym.key")
	replica := launchRecorded(t, filepath.Join(dir, "stopped"), key, 1).Members[0]
	replica.WaitReady(t)

	all := newAskers(t, replica.Addr)
	all.want(t, "14.0", "advice", true)
	all.want(t, "15.0", "advice", false)
	all.want(t, "15.0\n", "advice", false)
	all.want(t, "16.0", "ads", true)

	// A nightly job replays a consent that was withdrawn under the id 17.
	clitest.MustBeIgnored(t, replica.Addr, "record", "grant", "17.0", "ads",
		"--notice-version", "1", "--method", "web_form", "--source", "shop", "--proof", "forms/1")
	all.want(t, "17.0", "ads", false)
	all.want(t, "17", "ads", false)
}
