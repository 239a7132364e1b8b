// Package retention decides which records a cluster may delete, for the policy key forget_after and
// for the purge of a tenant. It does no I/O and reads no clock, so all replicas decide alike.
// Package store deletes the records, and the leader schedules the passes.
//
// # The invariant
//
// Within the two limits below, deleting a record never turns a DENY into an ALLOW. A missing record
// denies a consent-only permission, so the risks come from other permissions, signals and later
// events:
//
//	risk                                       guard
//	the record denies another permission       [Rules] follows each opt-out to all permissions
//	it denies a TC string or unproven consent  [Rules] keeps such opt-outs
//	an old consent is replayed with its time   it has expired
//	a list without dates is imported again     [IsUndatedConsent] keeps the ids of its consents
//	a consent dated in the future is replayed  it has expired: servers allow a lead of minutes
//	a confirmation or use names an old form    [Rules] keeps the ids of such permissions
//	a later policy allows without consent      [Tenant.CheckPolicy] refuses the policy
//	a restore brings the consent back          it has expired, and [Tenant.Merge] keeps the traces
//	the clock jumps ahead                      [Clock] doesn't follow it
//	an opt-out races with the deletion         the log entry skips a record that has changed
//
// Nothing is stored per deleted id. A tenant has one [Trace] for each permission or purpose, also
// after its policy has dropped forget_after.
//
// # Limits
//
// Both limits concern consents without an explicit timestamp: see docs/retention.md.
//
//   - An id's replays are recognized only as long as the id is kept.
//   - A deleted alias no longer cancels another id's consent.
//
// Refusing such consents would avoid both. But callers then send the current time, which hides even
// a replay that arrives a second after a withdrawal.
//
// # Why not a due time for each id
//
// An expiry index would avoid the daily in-memory scan. However, it would cost a key per id and a
// write per event, and every policy change would still require a full scan.
package retention
