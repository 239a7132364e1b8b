package policy_test

import (
	"math"
	"strconv"

	"github.com/consentd/consentd/internal/rules"

	"errors"
	"testing"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
)

// bindings returns the name IDs of each permission in a bound policy.
func bindings(p *policy.Policy) map[string]policy.Binding {
	all := map[string]policy.Binding{}
	for i := range p.Permissions {
		of := &p.Permissions[i]
		all[of.Name] = policy.Binding{of.ID, of.PurposeID, of.ChannelID}
	}
	return all
}

// TestBindTo checks that a policy that another process binds to a replica's name IDs gives the same
// decisions as on the replica.
func TestBindTo(t *testing.T) {
	parsed, err := rules.ParsePolicy([]byte(bindPolicy))
	if err != nil {
		t.Fatal(err)
	}
	there, names, err := parsed.Bind(7, nil)
	if err != nil {
		t.Fatal(err)
	}
	here, err := parsed.BindTo(7, bindings(there))
	if err != nil || here.Version != 7 || here == parsed {
		t.Fatalf("BindTo(7) = %+v, %v, want a copy of the policy with version 7", here, err)
	}

	const at consent.Time = 1_700_000_000_000
	record, _ := rules.Fold(nil, event.Event{
		Kind: event.Granted, OccurredAt: at, Scope: event.Scope{
			Permissions: []string{"newsletter/email", "crm"}},
		Evidence: event.Evidence{Method: event.MethodWebForm, Reference: "form-1"},
	}, rules.FoldContext{Tenant: 1, Names: names, Index: 3})
	for i := range parsed.Permissions {
		name := parsed.Permissions[i].Name
		if parsed.Permission(name).ID != 0 {
			t.Errorf("%s: ID in the original policy is nonzero after binding, want 0", name)
		}
		want := rules.Decide(there.Permission(name), record, rules.Question{}, at+1)
		if got := rules.Decide(here.Permission(name), record, rules.Question{}, at+1); got != want {
			t.Errorf("Decide(%s) after BindTo() = %v, want %v", name, got, want)
		}
	}
}

const bindPolicy = `
purposes:
  newsletter:
    direct_marketing: true
    channels:
      email: {bases: [consent]}
      phone: {bases: [consent]}
  crm:
    bases: [consent]
`

// TestBindToRejectsInvalidBindings checks that BindTo rejects bindings with a missing ID, or with a
// channel ID for a permission that has no channel.
func TestBindToRejectsInvalidBindings(t *testing.T) {
	parsed, err := rules.ParsePolicy([]byte(bindPolicy))
	if err != nil {
		t.Fatal(err)
	}
	for name, b := range map[string]policy.Binding{
		"no permission":                  {},
		"no purpose":                     {ID: 1, ChannelID: 3},
		"no channel":                     {ID: 1, PurposeID: 2},
		"a channel that it doesn't have": {ID: 1, PurposeID: 2, ChannelID: 3},
	} {
		t.Run(name, func(t *testing.T) {
			bound, _, err := parsed.Bind(1, nil)
			if err != nil {
				t.Fatal(err)
			}
			all := bindings(bound)
			if b.ChannelID != 0 && b.PurposeID != 0 {
				all["crm"] = b
			} else {
				all["newsletter/email"] = b
			}
			if p, err := parsed.BindTo(1, all); err == nil {
				t.Errorf("BindTo(%v) = %+v, want an error", all, p)
			}
		})
	}
	if p, err := parsed.BindTo(1, nil); err == nil {
		t.Errorf("BindTo(nil) = %+v, want an error", p)
	}
}

func TestBind(t *testing.T) {
	p := parsed(t, "purposes: {a: {bases: [consent], channels: {email: , web: }}, b: {bases: "+
		"[consent]}}")
	before, err := (*event.Names)(nil).AddScope(event.Scope{Channels: []string{"web"},
		Permissions: []string{"gone/email"}})
	if err != nil {
		t.Fatal(err)
	}
	bound, names, err := p.Bind(7, before)
	if err != nil {
		t.Fatal(err)
	}
	if bound.Version != 7 || p.Version != 0 || p.Permissions[0].ID != 0 {
		t.Errorf("after Bind(7): bound version = %d, original version = %d, want 7, 0 and the "+
			"original still unbound", bound.Version, p.Version)
	}
	for _, name := range []string{"a/email", "a/web", "b"} {
		got := bound.Permission(name)
		if got == nil || got.Name != name || p.Permission(name) == nil {
			t.Fatalf("Permission(%q) not found, want it in both the bound and the original policy",
				name)
		}
		purpose, channel := event.SplitPermission(name)
		if got.ID == 0 || got.ID != names.ID(event.PermissionName, name) ||
			got.PurposeID != names.ID(event.PurposeName, purpose) ||
			got.ChannelID != names.ID(event.ChannelName, channel) {
			t.Errorf("%s: ID, PurposeID, ChannelID = %d, %d, %d, want the IDs from the name table",
				name, got.ID, got.PurposeID, got.ChannelID)
		}
	}
	if bound.Permission("a/phone") != nil || bound.Permission("a") != nil ||
		bound.Permission("gone/email") != nil {
		t.Error("Permission(undeclared name) returned a permission, want nil")
	}
	for id := range event.NameID(before.Len()) {
		kind, text := before.Name(id + 1)
		if nowKind, now := names.Name(id + 1); nowKind != kind || now != text {
			t.Errorf("Name(%d) after Bind() = %q, want %q with the same kind", id+1, now, text)
		}
	}
	again, same, err := p.Bind(8, names)
	if err != nil || same != names {
		t.Errorf("second Bind() error = %v, want nil and an unchanged name table", err)
	}
	if diff := cmp.Diff(bound, again, cmpopts.IgnoreUnexported(policy.Policy{}),
		cmpopts.IgnoreFields(policy.Policy{}, "Version")); diff != "" {
		t.Errorf("Bind() mismatch (-first +second):\n%s", diff)
	}
}

func TestBindWithNameIDsExhausted(t *testing.T) {
	scope := event.Scope{Purposes: make([]string, math.MaxUint16-1)}
	for i := range scope.Purposes {
		scope.Purposes[i] = "p" + strconv.Itoa(i)
	}
	almost, err := new(event.Names).AddScope(scope)
	if err != nil {
		t.Fatal(err)
	}
	p := parsed(t, "purposes: {a: {bases: [consent]}}")
	if bound, names, err := p.Bind(1, almost); bound != nil || names != almost ||
		!errors.Is(err, consent.ErrTooManyNames) {
		t.Errorf("Bind() with one free name ID = %v, want ErrTooManyNames, a nil policy and "+
			"unchanged names", err)
	}
}

func TestPermissionAllocatesNothing(t *testing.T) {
	p := parsed(t, "purposes: {a: {bases: [consent], channels: {email: , web: }}}")
	name := "a/web"
	if got := testing.AllocsPerRun(100, func() {
		if !p.Permission(name).HasBasis(consent.BasisConsent) {
			t.Fatal("Permission(a/web).HasBasis(BasisConsent) = false, want true")
		}
	}); got != 0 {
		t.Errorf("Permission() allocated %v times, want 0", got)
	}
}
