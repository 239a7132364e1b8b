package store

import (
	"errors"
	"fmt"
	"testing"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/internal/test/testrapid"
	"github.com/google/go-cmp/cmp"
	"pgregory.net/rapid"
)

// rememberedCheck records a check and its decisions, keyed by permission.
type rememberedCheck struct {
	key     Key
	at      consent.Time
	policy  int64
	answers map[string]consent.Decision
}

// pastHistory is a random history with checks.
type pastHistory struct {
	*feeder
	rt       *rapid.T
	checks   []rememberedCheck
	imports  []uint64
	backup   []byte
	restores int
	erased   bool
	removed  consent.Time // the last time events may have been deleted
}

// TestPastAnswers writes random histories and records the decisions along the way. A later
// point-in-time query must return the same decisions, or ErrPastUnknown if events have since been
// deleted.
func TestPastAnswers(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	unknown, known := 0, 0
	testrapid.Check(t, func(rt *rapid.T) {
		s, err := Open(Options{Logger: discardLogger})
		if err != nil {
			rt.Fatal(err)
		}
		defer closeStore(t, s)
		h := &pastHistory{feeder: newFeeder(t, s), rt: rt}
		h.check()
		for range rapid.IntRange(1, 25).Draw(rt, "steps") {
			h.step()
			h.check()
		}
		for i := range h.checks {
			if h.compare(&h.checks[i]) {
				known++
			} else {
				unknown++
			}
		}
		if !h.replaysAlike() {
			rt.Error("replaying the log produced a different state")
		}
	})
	if testlong.Full() && (unknown == 0 || known == 0) { // short runs may miss a case
		t.Errorf("got %d known and %d unknown past decisions, want at least 1 of each",
			known, unknown)
	}
}

// step applies a random entry.
func (h *pastHistory) step() {
	switch kind := rapid.IntRange(0, 19).Draw(h.rt, "step"); {
	case kind == 0 && h.backup != nil:
		h.restores++
		h.replaceKeeping(h.tb, uint64(1000+h.restores), h.backup)
		h.removed = h.stamp
	case kind == 1:
		h.backup = snapshotOf(h.tb, h.store)
	case kind == 2:
		h.imports = append(h.imports, h.beginImport())
	case kind == 3 && len(h.imports) > 0:
		h.undo(rapid.SampledFrom(h.imports).Draw(h.rt, "undone"))
	case kind <= 5:
		c := h.command(Key{})
		if r := h.apply(Command{Policy: &PolicyCommand{
			Tenant: testTenant, RequestID: c.Write.RequestID,
			Document: []byte(rapid.SampledFrom(pastPolicies).Draw(h.rt, "policy")),
		}})[0]; r.Err != nil {
			h.rt.Fatal(r.Err)
		}
	default:
		h.writeAny(kind%2 == 0)
	}
}

func (h *pastHistory) undo(number uint64) {
	if _, err := h.store.ImportedSubjects(testTenant, number, nil, 1); err == nil {
		h.undoImport(number)
		h.removed = h.stamp
	}
}

// writeAny writes random events, optionally as import rows.
func (h *pastHistory) writeAny(imported bool) {
	c := drawLinkedWrite(h.rt, h.feeder)
	if imported && len(h.imports) > 0 {
		c.Write.Import = true
		c.Write.ImportNumber = rapid.SampledFrom(h.imports).Draw(h.rt, "import")
		for i := range c.Write.Events {
			c.Write.Rows = append(c.Write.Rows, uint64(i+1))
		}
	}
	h.apply(c)
	for i := range c.Write.Events {
		kind := c.Write.Events[i].Event.Kind
		h.erased = h.erased || kind == event.Erased
		if kind == event.Erased || kind == event.Retracted && h.erased {
			h.removed = h.stamp // a retraction may reinstate an erasure
		}
	}
}

var pastPolicies = []string{restorePolicy, `
keep_case: true
purposes:
  newsletter: {direct_marketing: true, bases: [consent], channels: {email: {}, post: {}}}
  recommendations: {direct_marketing: true, bases: [consent], channels: {web: {}}}
  crm_storage: {bases: [consent]}
`}

// check records the current decisions for a random subject.
func (h *pastHistory) check() {
	t := h.store.Head().Tenants[testTenant]
	if t == nil || t.Policy == nil {
		return
	}
	c := rememberedCheck{
		key: nthKey(rapid.Uint64Range(0, linkedDrawn-1).Draw(h.rt, "checked")),
		at:  h.stamp + consent.Time(rapid.IntRange(0, int(second)-1).Draw(h.rt, "pause")),
	}
	c.policy, c.answers = t.Policy.Version, decideAll(t, h.record(c.key), c.at)
	h.checks = append(h.checks, c)
}

func decideAll(t *policy.Tenant, r rules.Record, at consent.Time) map[string]consent.Decision {
	answers := map[string]consent.Decision{}
	for i := range t.Policy.Permissions {
		p := &t.Policy.Permissions[i]
		answers[p.Name] = rules.Decide(p, r, rules.Question{SimilarGoods: true}, at)
	}
	return answers
}

// compare checks a point-in-time query against the recorded decisions. It returns false if the
// query fails with ErrPastUnknown.
func (h *pastHistory) compare(c *rememberedCheck) (known bool) {
	t, err := h.store.PastTenant(testTenant, c.at)
	var past backend.PastRecord
	if err == nil {
		past, err = h.store.PastRecord(t, c.key, c.at)
	}
	switch {
	case errors.Is(err, consent.ErrPastUnknown):
		if h.removed <= c.at {
			h.rt.Fatalf("past query at %s = %v, want success because no events were deleted since",
				c.at, err)
		}
		return false
	case err != nil:
		h.rt.Fatal(err)
	case t.Policy == nil || t.Policy.Version != c.policy:
		h.rt.Fatalf("PastTenant(%s) policy = %+v, want version %d", c.at, t.Policy, c.policy)
	}
	if diff := cmp.Diff(c.answers, decideAll(t, past.Then.Served, c.at)); diff != "" {
		h.rt.Fatalf("past decisions for %x at %s mismatch (-want +got):\n%s\nrecord: "+
			"%s\nhistory: %s",
			c.key, c.at, diff, fmt.Sprint(factsOf(past.Then.Served)),
			fmt.Sprint(history(h.tb, h.store, c.key)))
	}
	return true
}
