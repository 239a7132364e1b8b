package store

import (
	"errors"
	"fmt"
	"testing"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/internal/test/testrapid"

	"github.com/google/go-cmp/cmp"
	"pgregory.net/rapid"
)

// rememberedCheck is a check with its answers, by permission.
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
	removed  consent.Time // when events may have been removed for the last time
}

// TestPastAnswers writes random histories and remembers the answers of checks. Afterwards, the past
// answer for each of them has to be the same, or unknown if events were removed later.
func TestPastAnswers(t *testing.T) {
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
			rt.Error("another replica has another state")
		}
	})
	if testlong.Full() && (unknown == 0 || known == 0) { // few histories may lack one kind
		t.Errorf("%d answers were known and %d weren't; want some of both", known, unknown)
	}
}

// step applies an entry of any kind.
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

// writeAny writes some events, perhaps as rows of an import.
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
		h.erased = h.erased || kind == consent.Erased
		if kind == consent.Erased || kind == consent.Retracted && h.erased {
			h.removed = h.stamp // an erasure may count again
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

// check remembers the answers for a subject.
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

func decideAll(t *consent.Tenant, r consent.Record, at consent.Time) map[string]consent.Decision {
	answers := map[string]consent.Decision{}
	for i := range t.Policy.Permissions {
		p := &t.Policy.Permissions[i]
		answers[p.Name] = consent.Decide(p, r, consent.Question{SimilarGoods: true}, at)
	}
	return answers
}

// compare compares a past answer with the remembered one, and reports whether it is known.
func (h *pastHistory) compare(c *rememberedCheck) (known bool) {
	t, err := h.store.PastTenant(testTenant, c.at)
	var past consent.PastRecord
	if err == nil {
		past, err = h.store.PastRecord(t, c.key, c.at)
	}
	switch {
	case errors.Is(err, consent.ErrPastUnknown):
		if h.removed <= c.at {
			h.rt.Fatalf("nothing was removed after %s: %v", c.at, err)
		}
		return false
	case err != nil:
		h.rt.Fatal(err)
	case t.Policy == nil || t.Policy.Version != c.policy:
		h.rt.Fatalf("at %s another policy than version %d counted: %+v", c.at, c.policy, t.Policy)
	}
	if diff := cmp.Diff(c.answers, decideAll(t, past.Then.Served, c.at)); diff != "" {
		h.rt.Fatalf("%x at %s (-then +now):\n%s\nthe record is %s\nthe history is %s", c.key, c.at,
			diff, fmt.Sprint(factsOf(past.Then.Served)), fmt.Sprint(history(h.tb, h.store, c.key)))
	}
	return true
}
