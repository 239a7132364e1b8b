package store

import (
	"bytes"
	"errors"
	"strings"
	"testing"

	"github.com/consentd/consentd/consent"

	"github.com/cockroachdb/pebble/v2/vfs"
)

const nextRules = consent.NewestRules + 1

// nextVersion returns the rules of a fictitious later version, which has one more policy key.
func nextVersion() consent.RuleSet {
	parse := func(document []byte, by consent.Rules) (*consent.Policy, error) {
		if by == nextRules {
			document = bytes.ReplaceAll(document, []byte("next_key: 1\n"), nil)
		}
		return consent.ParsePolicyBy(document, min(by, consent.NewestRules))
	}
	return consent.RuleSet{Newest: nextRules, ParsePolicy: parse}
}

// nextPolicy returns a policy that only the next version accepts.
func nextPolicy(tb testing.TB, version int) []byte {
	tb.Helper()
	return append([]byte("next_key: 1\n"), shopPolicy(tb, version)...)
}

// TestVersionsApplyAlike applies one log with two versions. A leader of the first release has
// proposed a policy that only the later version accepts.
func TestVersionsApplyAlike(t *testing.T) {
	t.Parallel()
	older := newFeeder(t, openStore(t, Options{}))
	older.mustPutPolicy(shopPolicy(t, 1), "")
	var faults *consent.PolicyError
	if r := older.putPolicy(nextPolicy(t, 2), ""); !errors.As(r.Err, &faults) {
		t.Fatalf("a key of later rules, in a command that names none: %v, want a PolicyError",
			r.Err)
	}
	older.write(nthKey(1), granted(0, "newsletter/email"))
	newer := openStore(t, Options{Rules: nextVersion()})
	older.applyLog(newer, older.index())
	if stateHash(t, older.store) != stateHash(t, newer) {
		t.Error("two versions have made different states of one log")
	}
}

// TestOlderVersionStopsAndGoesOn applies a command with later rules to a replica that doesn't know
// them, upgrades it, and compares it with one that was upgraded before.
func TestOlderVersionStopsAndGoesOn(t *testing.T) {
	t.Parallel()
	newer := newFeeder(t, openStore(t, Options{Rules: nextVersion()}))
	newer.write(nthKey(1), granted(0, "newsletter/email"))
	put := Command{
		Policy: &PolicyCommand{
			Tenant: testTenant, RequestID: newer.id(), Document: nextPolicy(t, 1),
		},
		Rules: nextRules, Writer: "v9.8.7",
	}
	if r := newer.apply(put)[0]; r.Err != nil || r.Policy.Rules != nextRules {
		t.Fatalf("%+v, want a policy by rules %d", r, nextRules)
	}
	newer.write(nthKey(1), event(consent.Withdrawn, 0, "newsletter/email"))

	o := Options{FS: vfs.NewMem(), Dir: "dir"}
	s := openStore(t, o)
	if _, err := s.Apply(1, newer.log[0]); err != nil {
		t.Fatal(err)
	}
	before := stateHash(t, s)
	_, err := s.Apply(2, newer.log[1])
	if !errors.Is(err, ErrEntry) || !errors.Is(err, ErrFormat) ||
		!strings.Contains(err.Error(), "install v9.8.7") {
		t.Fatalf("a command by later rules: %v, want an error that says to install v9.8.7", err)
	}
	if s.Applied() != 1 || stateHash(t, s) != before {
		t.Error("what can't be applied has left a trace")
	}
	closeStore(t, s)

	o.Rules = nextVersion()
	s = openStore(t, o)
	newer.applyLog(s, newer.index())
	if stateHash(t, s) != stateHash(t, newer.store) {
		t.Error("the replica that was upgraded late has another state")
	}
	closeStore(t, s)

	o.Rules = consent.RuleSet{} // a downgrade must fail with ErrFormat, not with damage
	if _, err := Open(o); !errors.Is(err, ErrFormat) {
		t.Errorf("opening a ledger with a policy by later rules: %v, want ErrFormat", err)
	}
	s = openStore(t, Options{FS: o.FS, Dir: o.Dir, Rules: nextVersion()})
	if got := s.Head().Tenants[testTenant].Policy; got == nil || got.Version != 1 {
		t.Errorf("after a restart the policy is %+v, want version 1", got)
	}
}
