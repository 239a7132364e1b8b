package store

import (
	"cmp"
	"context"
	"maps"
	"slices"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/policy"
	"github.com/consentd/consentd/internal/rules/retention"
)

// A purge deletes a tenant completely. Its first entry removes the tenant and its policies, so all
// checks fail closed before any opt-out is deleted. The leader then deletes the records, as it does
// for retention. Only the tenant's number is kept, so that it is never reused.

// TenantRef identifies a tenant. A recreated tenant with the same name gets a different TenantRef.
type TenantRef struct {
	Epoch  uint64
	Number uint32
}

// FindTenant returns a tenant that exists or is being purged, or consent.ErrUnknownTenant.
func (s *Store) FindTenant(name string) (TenantRef, error) {
	st := s.state.Load()
	head := st.head.Load()
	if tenant := head.Tenants[name]; tenant != nil {
		return TenantRef{head.Revision.Epoch, tenant.Number}, nil
	}

	for number, purging := range st.retention.Load().Purging() {
		if purging == name {
			return TenantRef{head.Revision.Epoch, number}, nil
		}
	}
	return TenantRef{}, consent.ErrUnknownTenant
}

// CountRecords returns the number of a tenant's records. It reads all records in memory.
func (s *Store) CountRecords(ctx context.Context, tenant TenantRef) (count int, err error) {
	memory := s.state.Load().memory
	loop := s.options.Pacer.Loop()
	memory.Each(func(_ Key, words []uint64) bool {
		loop.Pace()
		if rules.Record(words).Tenant() == tenant.Number {
			count++
		}
		return ctx.Err() == nil
	})
	return count, cmp.Or(ctx.Err(), memory.Err())
}

// BeginPurge removes a tenant, unless its purge has begun already. Any replica may call it.
func (s *Store) BeginPurge(tenant TenantRef, commit Committer) error {
	if hasBegun, _ := s.purgeOf(tenant); hasBegun {
		return nil
	}
	return commit(Command{Retention: &retention.Command{
		Step:   retention.BeginPurge,
		Epoch:  tenant.Epoch,
		Tenant: tenant.Number,
	}})
}

// IsPurged reports whether the tenant's purge has completed.
func (s *Store) IsPurged(tenant TenantRef) bool {
	_, hasEnded := s.purgeOf(tenant)
	return hasEnded
}

func (s *Store) purgeOf(tenant TenantRef) (hasBegun, hasEnded bool) {
	st := s.state.Load()
	name, isListed := st.retention.Load().Purged[tenant.Number]
	hasBegun = isListed && st.head.Load().Revision.Epoch == tenant.Epoch
	return hasBegun, hasBegun && name == ""
}

// FinishPurges deletes the records of all tenants whose purge has begun. It runs on the leader, and
// is throttled.
func (s *Store) FinishPurges(ctx context.Context, commit Committer) error {
	return s.withState(func(st *state) error {
		commands := map[uint32]retention.Command{}
		for number := range st.retention.Load().Purging() {
			commands[number] = retention.Command{Step: retention.PurgeSubjects, Tenant: number}
		}
		if len(commands) == 0 {
			return nil
		}

		// No records are added to a tenant during its purge, so one pass finds them all.
		pass := s.newDeletionPass(ctx, st, commit)
		if err := pass.run(commands, func(rules.Record) bool { return true }); err != nil {
			return err
		}

		for _, number := range slices.Sorted(maps.Keys(commands)) {
			err := pass.send(retention.Command{Step: retention.EndPurge, Tenant: number})
			if err != nil {
				return err
			}
		}
		return nil
	})
}

// checkNotPurged returns consent.ErrUnknownTenant if the tenant has been purged since the caller
// looked it up. Call it after reading a record: a purged record would otherwise look like an
// unknown id, which the policy may allow.
func (st *state) checkNotPurged(tenant *policy.Tenant) error {
	if st.retention.Load().IsPurged(tenant.Number) {
		return consent.ErrUnknownTenant
	}
	return nil
}

// replaceTenant substitutes the purged tenant in all logged tenant changes. Otherwise, a lagging
// subscriber would get stuck on a change whose policy document was deleted.
func (c *changeLog) replaceTenant(purged *policy.Tenant) {
	c.mu.Lock()
	defer c.mu.Unlock()

	for i := range c.tenants {
		if c.tenants[i].tenant.Number == purged.Number {
			c.tenants[i].tenant = purged
		}
	}
}
