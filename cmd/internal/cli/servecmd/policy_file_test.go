package servecmd

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"
	"uuid"

	"github.com/consentd/consentd/cluster"
	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/testlong"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// policyReplica is a replica for tests of policy files.
type policyReplica struct {
	*cluster.Node
	log strings.Builder
}

func openPolicyReplica(t *testing.T) *policyReplica {
	t.Helper()
	return &policyReplica{Node: openFullDisk(t, t.TempDir(), false)}
}

// start applies a policy file the way serve does at startup.
func (n *policyReplica) start(t *testing.T, document string) {
	t.Helper()
	r := &replica{
		cli: &cli.Context{TenantSetting: "shop"}, config: &serveConfig{policy: "policy.yaml"},
		policy: []byte(document),
	}
	r.Log = slog.New(slog.NewTextHandler(&n.log, nil))
	ctx, cancel := context.WithTimeout(t.Context(), clitest.Timeout)
	defer cancel()
	if err := r.applyPolicy(ctx, n.Node); err != nil {
		t.Fatal(err)
	}
}

// apply applies a policy the way the "policy apply" command does.
func (n *policyReplica) apply(t *testing.T, document string) {
	t.Helper()
	_, _, err := n.PutPolicy(t.Context(), backend.PolicyPut{
		Tenant: "shop", RequestID: backend.RequestID(uuid.NewV7()), Document: []byte(document),
	})
	if err != nil {
		t.Fatal(err)
	}
}

// namedPolicy returns a policy with one permission.
func namedPolicy(name string) string {
	return "purposes:\n  " + name + ":\n    channels:\n      email: {bases: [consent]}\n"
}

// TestPolicyFileAtRestart interleaves replica starts with a policy file and "policy apply"
// commands, and checks the latest policy after each step.
func TestPolicyFileAtRestart(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	type step struct{ start, apply, want string }
	tests := []struct {
		name   string
		steps  []step
		logged string // expected log substring
	}{
		{"the first start applies it", []step{{start: "a", want: "a"}}, "the tenant had no policy"},
		{"an unchanged file overrides nothing", []step{
			{start: "a", want: "a"}, {apply: "b", want: "b"}, {start: "a", want: "b"},
			{start: "a", want: "b"},
		}, "consentd policy apply policy.yaml --tenant shop"},
		{"a changed file is applied", []step{
			{start: "a", want: "a"}, {apply: "b", want: "b"}, {start: "c", want: "c"},
		}, "it changed since this replica's last start"},
		{"a file that changed back is applied", []step{
			{start: "a", want: "a"}, {start: "b", want: "b"}, {start: "a", want: "a"},
			{start: "b", want: "b"},
		}, "it changed since this replica's last start"},
		{"without a note, a policy that is there stays", []step{
			{apply: "b", want: "b"}, {start: "a", want: "b"}, {start: "a", want: "b"},
			{start: "c", want: "c"},
		}, "no record of an earlier start"},
		{"a file that is the newest already is noted", []step{
			{apply: "a", want: "a"}, {start: "a", want: "a"}, {apply: "b", want: "b"},
			{start: "a", want: "b"},
		}, "already in effect"},
		{"a changed file that others applied and replaced since stays out", []step{
			{start: "a", want: "a"}, {apply: "b", want: "b"}, {apply: "c", want: "c"},
			{start: "b", want: "c"},
		}, "applied since this replica's last start, as version 2"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			n := openPolicyReplica(t)
			defer n.Close()
			for i, s := range tt.steps {
				if s.start != "" {
					n.start(t, namedPolicy(s.start))
				} else {
					n.apply(t, namedPolicy(s.apply))
				}
				newest, err := n.Policy(t.Context(), "shop", 0)
				if err != nil || string(newest.Document) != namedPolicy(s.want) {
					t.Fatalf("Policy() after step %d (%+v) = %q, %v, want policy %q",
						i, s, newest.Document, err, s.want)
				}
			}
			if !strings.Contains(n.log.String(), tt.logged) {
				t.Errorf("log is missing %q:\n%s", tt.logged, n.log.String())
			}
		})
	}
}

// olderPeers is a replica with an older peer that can't apply the policy.
type olderPeers struct{ *cluster.Node }

func (olderPeers) PutPolicy(
	context.Context, backend.PolicyPut,
) (v backend.PolicyVersion, changed bool, err error) {
	return v, false, fmt.Errorf("%w: n3 runs consentd v1", consent.ErrUpgrade)
}

// TestPolicyFileWaitsForTheUpgrade simulates a rolling upgrade with a policy file that only the new
// version can read. The file is applied when the last replica is upgraded.
func TestPolicyFileWaitsForTheUpgrade(t *testing.T) {
	t.Parallel()
	n := openPolicyReplica(t)
	defer n.Close()
	n.start(t, namedPolicy("a"))
	f := policyFile{
		node: olderPeers{n.Node}, log: slog.New(slog.NewTextHandler(&n.log, nil)),
		path: "policy.yaml", tenant: "shop", document: []byte(namedPolicy("b")),
	}
	if err := f.applyIfDue(t.Context()); err != nil {
		t.Errorf("applyIfDue() with an older peer = %v, want nil", err)
	}
	if !strings.Contains(n.log.String(), "n3 runs consentd v1") {
		t.Errorf("log doesn't mention the outdated peer n3:\n%s", n.log.String())
	}
	n.start(t, namedPolicy("b"))
	if newest, err := n.Policy(t.Context(), "shop", 0); err != nil ||
		string(newest.Document) != namedPolicy("b") {
		t.Errorf("Policy() after the upgrade = %q, %v, want policy \"b\"", newest.Document, err)
	}
}

// TestPolicyFileChanges restarts a replica with changed files. A large tenant is examined after the
// replica is ready.
func TestPolicyFileChanges(t *testing.T) {
	t.Parallel()
	for name, ids := range map[string]int{"small": 1, "large": maxRecordsAtStart + 1} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			testPolicyFileChanges(t, ids)
		})
	}
}

func testPolicyFileChanges(t *testing.T, ids int) {
	t.Helper()
	dir := clitest.ShortDir(t)
	addr := "unix://" + filepath.Join(dir, "s.sock")

	// run starts the replica with a file of two purposes, and returns its log once it has stopped.
	run := func(first, second string, use func(*testing.T, *clitest.LogFollower)) string {
		var log *clitest.LogFollower
		t.Run(first+" and "+second, func(t *testing.T) {
			const document = "purposes: {%s: {bases: [public_task]}, %s: {bases: [public_task]}}"
			path := clitest.WriteFile(t, "policy.yaml", fmt.Sprintf(document, first, second))
			log = clitest.LaunchServer(addr, "--data-dir", filepath.Join(dir, "data"),
				"--policy", path).StopAfter(t).Log
			log.WaitReady(t)
			use(t, log)
		})
		<-log.Done
		return log.Text.String()
	}
	wantLogged := func(log string, texts ...string) {
		for _, want := range texts {
			if !strings.Contains(log, want) {
				t.Errorf("log is missing %q:\n%s", want, log)
			}
		}
	}

	log := run("ads", "old", func(t *testing.T, _ *clitest.LogFollower) {
		t.Helper()
		object(t, addr, ids, "ads")
	})
	if strings.Contains(log, "policy change") {
		t.Errorf("log of the first policy mentions a change:\n%s", log)
	}

	for range 2 {
		log = run("offers", "old", func(t *testing.T, log *clitest.LogFollower) {
			t.Helper()
			log.WaitMessage(t, "refused the policy file")
			if got := clitest.Must(t, addr, "policy", "show"); !strings.Contains(got, "ads") {
				t.Errorf("policy show after a refused file = %q, want the stored policy", got)
			}
		})
		wantLogged(log, fmt.Sprintf("would allow %d pe", ids), "--tenant default --allow-opted-out")
	}

	log = run("ads", "new", func(t *testing.T, log *clitest.LogFollower) {
		t.Helper()
		log.WaitMessage(t, "compared today's decisions")
	})
	wantLogged(log, "will fail): old", "everybody without a record becomes allowed: new",
		fmt.Sprintf(`"warning":"%d pe`, ids))
	if strings.Contains(log, "earlier opt-out") {
		t.Errorf("log of an accepted change warns of opt-outs:\n%s", log)
	}
	got, want := strings.Contains(log, "in the background"), ids > maxRecordsAtStart
	if got != want {
		t.Errorf("examined %d ids in the background: %t, want %t", ids, got, want)
	}
}

// object records the objections of count ids to a permission.
func object(t *testing.T, addr string, count int, permission string) {
	t.Helper()
	events := make([]*consentv1.Event, count)
	for i := range events {
		events[i] = &consentv1.Event{
			Subject: fmt.Sprint("user-", i),
			Kind:    consentv1.EventKind_EVENT_KIND_OBJECTED,
			Scope:   &consentv1.Scope{Permissions: []string{permission}},
		}
	}

	records := consentv1.NewRecordServiceClient(clitest.Dial(t, addr))
	for chunk := range slices.Chunk(events, 500) {
		_, err := records.WriteEvents(t.Context(), &consentv1.WriteEventsRequest{Events: chunk})
		if err != nil {
			t.Fatal(err)
		}
	}
}

func TestPolicyFileWarnsOfUnclassifiedPurposes(t *testing.T) {
	t.Parallel()
	addr := "unix://" + filepath.Join(clitest.ShortDir(t), "s.sock")
	path := clitest.WriteFile(t, "policy.yaml", "purposes: {ads: {bases: [consent]}}")
	log := clitest.LaunchServer(addr, "--dev", "--policy", path, "--log-level", "info").
		StopAfter(t).Log
	log.WaitReady(t)

	if got := log.Text.String(); strings.Count(got, "doesn't classify them: ads.") != 1 {
		t.Errorf("log = %q, want one warning about the purpose ads", got)
	}
}

// failingPut is a replica that stores a policy, but returns an error.
type failingPut struct {
	*cluster.Node
	err error
}

func (n failingPut) PutPolicy(
	ctx context.Context, p backend.PolicyPut,
) (v backend.PolicyVersion, changed bool, err error) {
	_, _, err = n.Node.PutPolicy(ctx, p)
	return v, false, errors.Join(err, n.err)
}

// TestPolicyFileRetry retries a start, and finds the file already in effect. After a lost response,
// this replica must log the changes. After a lost race, another replica does.
func TestPolicyFileRetry(t *testing.T) {
	t.Parallel()
	n := openPolicyReplica(t)
	defer n.Close()
	for tenant, test := range map[string]struct {
		err  error
		want int64
	}{"response": {consent.ErrOutcomeUnknown, 1}, "race": {consent.ErrETag, 0}} {
		f := policyFile{
			node: failingPut{n.Node, test.err}, log: slog.New(slog.DiscardHandler), tenant: tenant,
			document: []byte(namedPolicy("a")),
		}
		if err := f.applyIfDue(t.Context()); !isTransient(err) {
			t.Errorf("applyIfDue() with a lost %s = %v, want a transient error", tenant, err)
		}
		if err := f.applyIfDue(t.Context()); err != nil || f.created != test.want {
			t.Errorf("retry after a lost %s = %v with created = %d, want nil and %d", tenant, err,
				f.created, test.want)
		}
	}
}

// TestRestartKeepsPolicy checks that a restart with an unchanged policy file doesn't revert a
// policy that was applied in the meantime.
func TestRestartKeepsPolicy(t *testing.T) {
	t.Parallel()
	data := filepath.Join(t.TempDir(), "data")
	const stricter = "../../../consentd/e2e/testdata/policy_stricter.yaml"
	p := clitest.Plain.Replica(t, data)
	clitest.Must(t, p.Addr, "policy", "apply", stricter)
	want := clitest.Must(t, p.Addr, "policy", "show")
	p.Kill(t)
	p = clitest.Plain.Replica(t, data)
	if got := clitest.Must(t, p.Addr, "policy", "show"); got != want {
		t.Errorf("policy show after a restart:\n%s\nwant:\n%s", got, want)
	}
}

// openFullDisk opens a node, and simulates a full disk if full is true.
func openFullDisk(t *testing.T, dir string, full bool) *cluster.Node {
	t.Helper()
	o := cluster.Options{DataDir: dir, MinFreeBytes: -1}
	if full {
		o.MinFreeBytes = math.MaxInt64
	}
	node, err := cluster.Open(t.Context(), o)
	if err != nil {
		t.Fatal(err)
	}
	deadline := time.After(clitest.Timeout)
	again := time.NewTicker(startPollInterval)
	defer again.Stop()
	for node.Ready() != nil {
		select {
		case <-again.C:
		case <-deadline:
			t.Fatalf("timed out waiting for the replica: Ready() = %v", node.Ready())
		}
	}
	return node
}

// TestPolicyOnFullDisk restarts on a full disk, first with an unchanged policy, then with another.
func TestPolicyOnFullDisk(t *testing.T) {
	t.Parallel()
	policy, err := os.ReadFile(clitest.ShopPolicy)
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	r := &replica{cli: &cli.Context{}, config: &serveConfig{}, policy: policy}
	r.Log = slog.New(slog.DiscardHandler)
	apply := func(full bool) error {
		t.Helper()
		node := openFullDisk(t, dir, full)
		ctx, cancel := context.WithTimeout(t.Context(), clitest.Timeout)
		defer cancel()
		return errors.Join(r.applyPolicy(ctx, node), node.Close())
	}
	for _, full := range []bool{false, true} {
		if err := apply(full); err != nil {
			t.Errorf("applyPolicy() with diskFull=%t = %v, want nil", full, err)
		}
	}
	r.policy = append(slices.Clone(policy), "\n# changed\n"...)
	if err := apply(true); !errors.Is(err, consent.ErrStorageFull) {
		t.Errorf("applyPolicy(changed policy) on a full disk = %v, want %v",
			err, consent.ErrStorageFull)
	}
}
