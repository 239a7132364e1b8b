package store

import (
	"slices"
	"testing"

	"github.com/consentd/consentd/internal/rules/event"
)

// TestRestoreReportsNewlyAllowed restores a backup with a legitimate interest in a second policy.
// One id has a consent in the backup. The replaced state knows only another id, which has opted out
// of the newsletter.
func TestRestoreReportsNewlyAllowed(t *testing.T) {
	t.Parallel()
	const first = `purposes:
  statistics: {bases: [consent]}
  newsletter: {direct_marketing: true, bases: [consent], channels: {email: }}
`
	policies := []string{first, first +
		"  picks: {bases: [legitimate_interest], assessment: LIA-1, notice_at_collection: true}\n"}
	start := func(versions int) *feeder {
		f := newFeeder(t, openStore(t, Options{}))
		for _, policy := range policies[:versions] {
			f.mustPutPolicy([]byte(policy), "")
		}
		return f
	}

	from := start(len(policies))
	from.write(nthKey(1), granted(0, "statistics"))
	stream := snapshotOf(t, from.store)

	for versions, want := range []struct {
		name             string
		allowed, refused uint64
		withoutRecord    []AllowedSubject
	}{
		{"a new cluster, where nothing was denied yet", 0, 0, nil},
		{
			"an older policy, so everybody gains a permission", 2, 1,
			[]AllowedSubject{{Tenant: testTenant, Permission: "picks"}},
		},
		{"the same policy, so only the consent is new", 1, 0, nil},
	} {
		f := start(versions)
		f.stamp = from.stamp
		f.write(nthKey(2), eventAt(event.Withdrawn, 0, "newsletter/email"))

		got := f.replace(t, restoredEpoch, stream)
		if got.Allowed != want.allowed || got.Refused != want.refused {
			t.Errorf("%s: report = %+v, want Allowed %d and Refused %d",
				want.name, got, want.allowed, want.refused)
		}
		if !slices.Equal(got.WithoutRecord, want.withoutRecord) {
			t.Errorf("%s: WithoutRecord = %v, want %v", want.name, got.WithoutRecord,
				want.withoutRecord)
		}
	}
}
