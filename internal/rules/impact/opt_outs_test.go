package impact

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
	"github.com/consentd/consentd/internal/rules/version"
	"github.com/consentd/consentd/internal/test/testrapid"
	"pgregory.net/rapid"
)

const documented = "assessment: L, notice_at_collection: true"

// objectable holds the bases to which a person can object.
var objectable = []string{
	"bases: [legitimate_interest], " + documented,
	"bases: [consent, legitimate_interest], " + documented,
	"bases: [legitimate_interest], relationships: [customer], " + documented,
	"bases: [legitimate_interest]",
	"bases: [consent]",
}

// drawSettings returns the settings of a purpose with one of the bases.
func drawSettings(t *rapid.T, bases []string) string {
	return rapid.SampledFrom(bases).Draw(t, "bases") +
		rapid.SampledFrom([]string{"", ", direct_marketing: false"}).Draw(t, "marketing") +
		rapid.SampledFrom([]string{"", ", channels: {web: }", ", channels: {app: }"}).
			Draw(t, "channel")
}

// guardedTenant is a tenant with one record.
type guardedTenant struct {
	policy.Tenant
	history History
	record  rules.Record
}

// apply stores a policy, and returns the findings that needed a confirmation.
func (g *guardedTenant) apply(t *rapid.T, purposes map[string]string) []string {
	document := "purposes:\n  base: {bases: [consent]}\n"
	for _, name := range slices.Sorted(maps.Keys(purposes)) {
		document += fmt.Sprintf("  %s: {%s}\n", name, purposes[name])
	}
	t.Log(document)
	next, err := rules.ParsePolicy([]byte(document))
	if err != nil {
		t.Fatal(err)
	}

	now := onDay(2 + len(g.history))
	check, err := NewOptOutCheck(&g.Tenant, g.history, next)
	if err != nil {
		t.Fatal(err)
	}
	if check.NeedsRecords() {
		check.Add(g.record, now)
	}

	g.Policy, g.Names, err = next.Replacing(g.Policy).Bind(int64(len(g.history)+1), g.Names)
	if err != nil {
		t.Fatal(err)
	}
	g.history = append(g.history, g.Policy)
	return check.Findings()
}

// newObjector returns a tenant with the purpose a, and a person who has objected to it.
func newObjector(t *rapid.T) (*guardedTenant, map[string]string) {
	g := &guardedTenant{}
	purposes := map[string]string{"a": drawSettings(t, objectable)}
	g.apply(t, purposes)

	var objection event.Event
	for _, p := range g.Policy.Permissions {
		if p.Purpose == "a" {
			objection = eventOn(event.Objected, 1, p.Name)
		}
	}
	objection.Objection = event.ObjectionProcessing
	g.record = rules.FoldHistory([]event.Event{objection},
		rules.FoldContext{Tenant: 1, Names: g.Names, Rules: version.NewestRules})
	return g, purposes
}

var anyBases = append(slices.Clip(objectable),
	"bases: [legal_obligation], statute: AO", "bases: [contract], necessary_for_contract: true")

// TestEveryRenameIsRefused applies random policies. Once the purpose that a person has objected to
// is gone, nothing that could replace it may allow them without a refusal on the way.
func TestEveryRenameIsRefused(t *testing.T) {
	testrapid.Check(t, func(t *rapid.T) {
		g, purposes := newObjector(t)
		old := purposes["a"]
		isOld := func(p policy.Permission) bool { return p.Purpose == "a" }
		objected := g.Policy.Permissions[slices.IndexFunc(g.Policy.Permissions, isOld)].Name

		for range 8 {
			wasDeclared := g.Policy.Permission(objected) != nil
			for range rapid.IntRange(1, 2).Draw(t, "edits") {
				name := rapid.SampledFrom([]string{"a", "b", "c"}).Draw(t, "purpose")
				delete(purposes, name)
				if rapid.Bool().Draw(t, "declared") {
					purposes[name] = drawSettings(t, anyBases)
				}
			}
			if len(g.apply(t, purposes)) > 0 {
				return
			}

			for _, p := range g.Policy.Permissions {
				isAllowed := rules.Decide(&p, g.record, MostPermissive(), onDay(20)).Allowed
				isSameVersion := wasDeclared && g.isNew(p.Name)
				mayReplace := isSameVersion || !isExempt(old, purposes[p.Purpose])
				if isAllowed && purposes["a"] == "" && mayReplace {
					t.Fatalf("%s allows the objector, want a refusal before that", p.Name)
				}
			}
		}
	})
}

// isNew reports whether only the latest version declares a permission.
func (g *guardedTenant) isNew(name string) bool {
	declares := func(p *policy.Policy) bool { return p.Permission(name) != nil }
	return slices.IndexFunc(g.history, declares) == len(g.history)-1
}

// isExempt reports whether a purpose with the later settings can't replace one with the old ones.
func isExempt(old, later string) bool {
	differIn := func(a, b string) bool {
		return strings.Contains(old, a) && strings.Contains(later, b) ||
			strings.Contains(old, b) && strings.Contains(later, a)
	}
	return strings.Contains(later, "legal_obligation") || strings.Contains(later, "[contract]") ||
		differIn("web:", "app:")
}

// TestOrdinaryChangesPass adds and classifies purposes.
func TestOrdinaryChangesPass(t *testing.T) {
	testrapid.Check(t, func(t *rapid.T) {
		g, purposes := newObjector(t)
		for range 8 {
			name := rapid.SampledFrom([]string{"b", "c", "d"}).Draw(t, "purpose")
			switch settings := purposes[name]; {
			case settings == "":
				purposes[name] = drawSettings(t, anyBases)
			case !strings.Contains(settings, "direct_marketing"):
				purposes[name] += ", direct_marketing: false"
			}
			if findings := g.apply(t, purposes); len(findings) > 0 {
				t.Fatalf("Findings() = %q, want none", findings)
			}
		}
	})
}
