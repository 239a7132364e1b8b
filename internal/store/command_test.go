package store

import (
	"bytes"
	"errors"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
	"github.com/consentd/consentd/internal/rules/version"
)

const nextRules = version.NewestRules + 1

// nextVersion returns the rules of a fictitious later version, which has one more policy key.
func nextVersion() rules.RuleSet {
	parse := func(document []byte, by version.Rules) (*policy.Policy, error) {
		if by == nextRules {
			document = bytes.ReplaceAll(document, []byte("next_key: 1\n"), nil)
		}
		return rules.ParsePolicyBy(document, min(by, version.NewestRules))
	}
	return rules.RuleSet{Newest: nextRules, ParsePolicy: parse}
}

// nextPolicy returns a policy that only the next version accepts.
func nextPolicy(tb testing.TB, number int) []byte {
	tb.Helper()
	return append([]byte("next_key: 1\n"), shopPolicy(tb, number)...)
}

// TestVersionsApplyAlike checks that two software versions reach the same state from the same log.
// In the log, a leader on release 0.1.0 has proposed a policy that only the newer version can
// parse.
func TestVersionsApplyAlike(t *testing.T) {
	t.Parallel()
	older := newFeeder(t, openStore(t, Options{}))
	older.mustPutPolicy(shopPolicy(t, 1), "")
	var faults *policy.Error
	if r := older.putPolicy(nextPolicy(t, 2), ""); !errors.As(r.Err, &faults) {
		t.Fatalf("putPolicy(key from a newer rules version) = %v, want a policy.Error", r.Err)
	}
	older.write(nthKey(1), granted(0, "newsletter/email"))
	newer := openStore(t, Options{Rules: nextVersion()})
	older.applyLog(newer, older.index())
	if stateHash(t, older.store) != stateHash(t, newer) {
		t.Error("state hashes of the two versions differ after applying the same log, want " +
			"them equal")
	}
}

// TestOlderVersionStopsUntilUpgraded checks that a replica stops at a command with an unknown rules
// version and resumes after an upgrade. Its state must then match a replica that was upgraded
// earlier.
func TestOlderVersionStopsUntilUpgraded(t *testing.T) {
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
		t.Fatalf("apply(policy) = %+v, want a policy with rules version %d", r, nextRules)
	}
	newer.write(nthKey(1), eventAt(event.Withdrawn, 0, "newsletter/email"))

	o := Options{FS: vfs.NewMem(), Dir: "dir"}
	s := openStore(t, o)
	if _, err := s.Apply(1, newer.log[0]); err != nil {
		t.Fatal(err)
	}
	before := stateHash(t, s)
	_, err := s.Apply(2, newer.log[1])
	if !errors.Is(err, errEntry) || !errors.Is(err, ErrFormat) ||
		!strings.Contains(err.Error(), "install v9.8.7") {
		t.Fatalf("Apply(command with newer rules) = %v, want errEntry and ErrFormat containing "+
			"\"install v9.8.7\"", err)
	}
	if s.Applied() != 1 || stateHash(t, s) != before {
		t.Error("the rejected entry changed the applied index or the state, want both unchanged")
	}
	closeStore(t, s)

	o.Rules = nextVersion()
	s = openStore(t, o)
	newer.applyLog(s, newer.index())
	if stateHash(t, s) != stateHash(t, newer.store) {
		t.Error("state hash after a late upgrade differs from the other replica's, want them equal")
	}
	closeStore(t, s)

	o.Rules = rules.RuleSet{} // a downgrade must report ErrFormat, not corruption
	if _, err := Open(o); !errors.Is(err, ErrFormat) {
		t.Errorf("Open(ledger with a policy of a newer rules version) = %v, want ErrFormat", err)
	}
	s = openStore(t, Options{FS: o.FS, Dir: o.Dir, Rules: nextVersion()})
	if got := s.Head().Tenants[testTenant].Policy; got == nil || got.Version != 1 {
		t.Errorf("policy after a restart = %+v, want version 1", got)
	}
}
