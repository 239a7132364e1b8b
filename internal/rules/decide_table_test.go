package rules

import (
	"errors"
	"fmt"
	"os"
	"testing"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/lib/yamldoc"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
)

// FuzzParsePolicy checks that parsing never panics, is deterministic, and reports the position of
// each error. An accepted policy must bind successfully, and must not list a basis that the
// decision table denies for every record.
func FuzzParsePolicy(f *testing.F) {
	shop, err := os.ReadFile("../../examples/shop/policy.yaml")
	if err != nil {
		f.Fatal(err)
	}
	f.Add(shop)
	f.Fuzz(func(t *testing.T, document []byte) {
		p, err := ParsePolicy(document)
		again, errAgain := ParsePolicy(document)
		if diff := cmp.Diff(p, again, cmpopts.IgnoreUnexported(policy.Policy{})); diff != "" ||
			fmt.Sprint(err) != fmt.Sprint(errAgain) {
			t.Fatalf("ParsePolicy() isn't deterministic: errors %v and %v; policy diff (-first "+
				"+second):\n%s", err, errAgain, diff)
		}
		if err != nil {
			checkFaults(t, document, err)
			return
		}
		bound, names, err := p.Bind(1, nil)
		if err != nil {
			t.Fatal(err)
		}
		for i := range bound.Permissions {
			checkPermissionHolds(t, bound, &bound.Permissions[i], names)
		}
	})
}

// checkFaults checks that the parse errors are sorted by line, point into the document, and have a
// message.
func checkFaults(t *testing.T, document []byte, err error) {
	t.Helper()
	var bad *policy.Error
	if !errors.As(err, &bad) || len(bad.Faults) == 0 || len(bad.Faults) > yamldoc.MaxFaults+1 {
		t.Fatalf("ParsePolicy() error = %v, want a *policy.Error with 1 to MaxFaults+1 entries",
			err)
	}
	last := yamldoc.LineOf(document, len(document))
	line := 1
	for _, f := range bad.Faults {
		if f.Line < line || f.Line > last || f.Column < 1 || f.Message == "" {
			t.Fatalf("got a parse error on line %d, want a line in [%d, %d], a column and a "+
				"message; error: %v", f.Line, line, last, f)
		}
		line = f.Line
	}
}

// checkPermissionHolds evaluates the rows of the decision table that depend on the policy alone.
func checkPermissionHolds(
	t *testing.T, p *policy.Policy, permission *policy.Permission, names *event.Names,
) {
	t.Helper()
	if err := event.ValidPermission(permission.Name); err != nil {
		t.Fatal(err)
	}
	if p.Permission(permission.Name) != permission ||
		names.ID(event.PermissionName, permission.Name) != permission.ID || permission.ID == 0 {
		t.Fatalf("lookup of permission %s failed, want the bound permission with its nonzero ID",
			permission.Name)
	}
	if len(permission.Bases) == 0 || permission.HasBasis(consent.BasisConsent) &&
		permission.Bases[0] != consent.BasisConsent {
		t.Fatalf("%s: Bases = %v, want a nonempty list with consent, if present, first",
			permission.Name, permission.Bases)
	}
	for _, b := range permission.Bases {
		if faults := decisions.Faults(permission, b); len(faults) > 0 {
			t.Fatalf("Faults(%s, %s) = %s, want none", permission.Name, b, faults)
		}
	}
}
