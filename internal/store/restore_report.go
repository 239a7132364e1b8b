package store

import (
	"context"
	"maps"
	"reflect"
	"slices"

	"github.com/cockroachdb/pebble/v2"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/impact"
	"github.com/consentd/consentd/internal/rules/policy"
)

// RestoreReport describes what a restore keeps from the replaced state, and which subjects change
// from DENY to ALLOW.
type RestoreReport struct {
	// Kept counts the events carried over from the replaced state, excluding links and retractions.
	Kept uint64
	// KeptConsents counts the consents among them, all of which have a start or end date.
	KeptConsents uint64
	// Policies lists the tenants whose policy differs in the backup, sorted by name.
	Policies []ReplacedPolicy
	// Allowed is the number of subjects for which a denied permission becomes allowed. Refused is
	// the number of these subjects that ever opted out. A subject that only the backup knows is
	// counted if its tenant had a policy, and so answered checks.
	Allowed, Refused uint64
	// Subjects lists the first maxAllowedSubjects subjects counted in Allowed.
	Subjects []AllowedSubject
	// WithoutRecord lists the permissions that a restored policy newly allows for every subject
	// without a record. Their keys are zero.
	WithoutRecord []AllowedSubject
}

// AllowedSubject is a subject and permission that a restore changes from DENY to ALLOW.
type AllowedSubject struct {
	Tenant, Permission string
	Key                Key
}

// maxAllowedSubjects limits the subjects that a RestoreReport lists.
const maxAllowedSubjects = 20

// ReportRestore waits until this replica has built the state for the restore with the given epoch,
// so that its last step won't block. The report is empty if that restore isn't pending.
func (s *Store) ReportRestore(ctx context.Context, epoch uint64) (RestoreReport, error) {
	s.applying.Lock()
	st := s.state.Load()
	restore := st.pendingRestore
	now := st.head.Load().Now
	s.applying.Unlock()
	if restore == nil || restore.epoch != epoch {
		return RestoreReport{}, nil
	}

	builder := restore.builder
	select {
	case <-builder.built:
	case <-ctx.Done():
		return RestoreReport{}, ctx.Err()
	}

	// The state is nil if the restore failed or was aborted. The final step reports that error.
	restored := builder.state.Load()
	if restored == nil {
		return RestoreReport{}, nil
	}

	report := builder.report
	s.reportAllowed(ctx, &report, restore, restored, now)

	// Count the events written during the restore last, because they may still be arriving.
	report.Kept += restore.writes.effective.Load()
	return report, ctx.Err()
}

// reportAllowed adds to report the subjects for which the restored state allows more than the
// replaced state. It stops early if ctx is canceled or the restore is aborted.
func (s *Store) reportAllowed(
	ctx context.Context, report *RestoreReport, restore *pendingRestore, restored *state,
	now consent.Time,
) {
	// A tenant's number may differ between the states. A tenant that is being purged isn't listed,
	// so its records count as deleted.
	replaced := restore.replaced
	byOldNumber := map[uint32]*restoredTenant{}
	byNewNumber := map[uint32]*restoredTenant{}
	for _, name := range slices.Sorted(maps.Keys(replaced.tenants)) {
		before, after := replaced.tenants[name], restored.tenants()[name]
		if after == nil || after.Policy == nil {
			continue // nobody is allowed
		}

		from := policyBefore(before, after)
		isSame := from != nil && reflect.DeepEqual(from.Permissions, after.Policy.Permissions)
		tenant := &restoredTenant{name, impact.New(from, after.Policy), isSame}
		byOldNumber[before.Number] = tenant
		if before.Policy != nil {
			byNewNumber[after.Number] = tenant
			allowed, _ := impact.WithoutRecord(from, after.Policy)
			for _, permission := range allowed {
				report.WithoutRecord = append(report.WithoutRecord,
					AllowedSubject{Tenant: name, Permission: permission})
			}
		}
	}

	compare := func(tenant *restoredTenant, key Key, before, after rules.Record) {
		if tenant == nil || (tenant.isSamePolicy && before.EqualFacts(after)) {
			return
		}
		permission := tenant.compared.Add(before, after, rules.Question{}, now)
		if permission != "" && len(report.Subjects) < maxAllowedSubjects {
			report.Subjects = append(report.Subjects, AllowedSubject{tenant.name, permission, key})
		}
	}

	var buf Buffer
	loop := s.options.Pacer.Loop()
	shouldContinue := func() bool {
		loop.Pace()
		return ctx.Err() == nil && restore.builder.ctx.Err() == nil
	}
	replaced.memory.Each(func(key Key, words []uint64) bool {
		if !shouldContinue() {
			return false
		}

		// The record is empty if the subject's first event arrived during the restore.
		if before := replaced.recordOf(key, words); len(before) > 0 {
			compare(byOldNumber[before.Tenant()], key, before, restored.memory.Get(key, &buf))
		}
		return true
	})

	// Compare the subjects that only the backup knows. A new cluster skips this scan.
	if len(byNewNumber) > 0 {
		restored.memory.Each(func(key Key, words []uint64) bool {
			if !shouldContinue() {
				return false
			}
			if after := rules.Record(words); len(replaced.memory.Get(key, &buf)) == 0 {
				compare(byNewNumber[after.Tenant()], key, nil, after)
			}
			return true
		})
	}

	for _, tenant := range byOldNumber {
		opened := tenant.compared.Opened
		report.Allowed += uint64(opened.Number)
		report.Refused += uint64(opened.Refused)
	}
}

// restoredTenant compares a tenant's decisions before and after a restore.
type restoredTenant struct {
	name     string
	compared *impact.Comparison
	// isSamePolicy is set if the permissions have the same settings and NameIDs in both states.
	isSamePolicy bool
}

// policyBefore returns the policy under which a tenant's replaced records are evaluated.
//
// A new cluster may receive opt-outs before it has a policy. If they were evaluated without one,
// Anna's withdrawal from the newsletter would list her as newly allowed for every legitimate
// interest, which also allows ids without a record. So the restored policy applies to both states.
func policyBefore(before, after *policy.Tenant) *policy.Policy {
	if before.Policy != nil {
		return before.Policy
	}

	// After an error, the policy is nil. The report then lists more subjects, and misses none.
	pol, _, _ := after.Policy.Bind(0, before.Names)
	return pol
}

// HasOnlyDenials reports whether the state contains no policy and only blocking events. A restore
// keeps blocking events, so it may treat such a state as empty.
func (s *Store) HasOnlyDenials() (only bool, err error) {
	loop := s.options.Pacer.Loop()
	err = s.withState(func(st *state) error {
		found, err := emptinessOf(st.tenants(), st.ledger.db, func() bool {
			loop.Pace()
			return true
		})
		only = found == knownEmpty
		return err
	})
	return only, err
}

// emptiness says whether a restore may treat a state as empty: see Store.HasOnlyDenials.
type emptiness uint8

const (
	notEmpty emptiness = iota
	knownEmpty
	perhapsEmpty // the scan stopped early
)

// emptinessOf scans a state's events until it finds a non-blocking one. It also stops if
// shouldContinue, which is called before each event, returns false.
func emptinessOf(
	tenants map[string]*policy.Tenant, ledger pebble.Reader, shouldContinue func() bool,
) (emptiness, error) {
	if len(tenants) == 0 {
		return knownEmpty, nil
	}
	for _, tenant := range tenants {
		if tenant.Policy != nil {
			return notEmpty, nil
		}
	}

	found := knownEmpty
	err := scanPrefix(ledger, []byte{prefixEvent}, func(key, value []byte) error {
		if !shouldContinue() {
			found = perhapsEmpty
			return errStop
		}

		stored, err := decodeEventValue(key, value)
		if err != nil {
			return err
		}
		if !stored.event.IsDenial() {
			found = notEmpty
			return errStop
		}
		return nil
	})
	if err != nil {
		return notEmpty, err
	}
	return found, nil
}
