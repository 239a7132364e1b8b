package apierrors

import (
	"strings"
	"testing"
)

// TestUnknownTenantHidesIDs passes a person's id in place of the tenant.
func TestUnknownTenantHidesIDs(t *testing.T) {
	if got := UnknownTenant("anna@example.com").Error(); strings.Contains(got, "anna") {
		t.Errorf("UnknownTenant(an id) = %q, want a message without the id", got)
	}
}
