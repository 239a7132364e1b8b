package retention

import (
	"testing"

	"github.com/consentd/consentd/consent"
)

func TestScanHoldsAliases(t *testing.T) {
	const isHeld, isDeleted = true, false

	for _, c := range []struct {
		name    string
		alias   consent.Event // on day 0, so it has expired on day 100
		consent consent.Event
		want    bool
	}{
		{"dated consent", refusal("ads", 0), grant("ads", 90), isDeleted},
		{"undated consent", refusal("ads", 0), grant("ads", 90, undated), isHeld},
		{"no time and no reference", refusal("ads", 0), grant("ads", 90, stamped, noReference), isHeld},
		{"stamped form", refusal("ads", 0), grant("ads", 90, stamped), isDeleted},
		{"copy", grant("ads", 0), grant("ads", 90, stamped, form(0)), isHeld},
		{"other form", grant("ads", 0), grant("ads", 90, undated), isDeleted},
		{"expired consent", refusal("ads", 0), grant("ads", 69, undated), isDeleted},
		{"consent that expires now", refusal("ads", 0), grant("ads", 70, undated), isHeld},
		{"permission without the key", refusal("ads", 0), grant("plain", 90, undated), isDeleted},

		// A later policy may declare the permission again.
		{"removed permission", refusal("ads", 0), grant("ads/web", 90, undated), isHeld},
	} {
		t.Run(c.name, func(t *testing.T) {
			tenant := newTenant(t, purpose("ads", forgets), purpose("plain", "bases: [consent]"))
			alias, other := fold(t, tenant, c.alias), fold(t, tenant, c.consent)

			scan, counter := NewScan(tenant, onDay(100)), NewCounter(tenant, onDay(100))
			for _, record := range []consent.Record{alias, other} {
				scan.Observe(record)
				counter.Add(record)
			}

			if scan.MayDelete(alias) == c.want {
				t.Errorf("MayDelete is %t", c.want)
			}
			if counts := counter.Counts(); (counts.Held == 1) != c.want {
				t.Errorf("the counts are %+v", counts)
			}
		})
	}
}

func TestCounts(t *testing.T) {
	tenant := newTenant(t, purpose("ads", forgets))
	counter := NewCounter(tenant, onDay(100))
	for _, e := range []consent.Event{
		refusal("ads", 0), grant("ads", 1), grant("ads", 2), grant("ads", 3), grant("ads", 99),
		grant("ads", 80, undated), grant("ads", 90, stamped, form(1)),
	} {
		counter.Add(fold(t, tenant, e))
	}

	want := Counts{Deleted: 2, Held: 2, Untimed: 2, HoldsUntil: onDay(120) + consent.MaxClockSkew}
	if got := counter.Counts(); got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

// The floor becomes the time of every trace. So it must be older than every valid consent, also to
// a permission with a longer expires_after, or Rejects would drop such consents.
func TestFloorRejectsNoValidConsent(t *testing.T) {
	long := "bases: [consent], expires_after: 90d, forget_after: 90d"
	tenant := newTenant(t, purpose("ads", forgets), purpose("stats", long))
	now := onDay(100)

	scan := NewScan(tenant, now)
	for _, n := range []int{5, 60} {
		scan.Observe(fold(t, tenant, grant("ads", n, stamped)))
	}
	if got := scan.NewestExpired(); got != onDay(5) {
		t.Errorf("the floor is %s, want %s", got, onDay(5))
	}

	footprint := scan.Expired(fold(t, tenant, grant("stats", 0)))
	state := Tenant{}.WithDeleted(footprint, tenant.Names, scan.NewestExpired(), now)
	if state.Rejects(new(grant("stats", 50)), tenant.Policy, now) {
		t.Error("a valid consent is rejected")
	}
}
