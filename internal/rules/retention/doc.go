// Package retention decides which records a cluster may delete, either under the forget_after
// setting or when a tenant is purged. It does no I/O and reads no clock, so all replicas reach the
// same decision. Package store deletes the records, and the leader schedules the passes.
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
// Nothing is stored per deleted id. A tenant keeps one [Trace] per permission or purpose, even
// after forget_after is removed from its policy.
//
// # Limits
//
// The invariant has two exceptions, both for consents sent without a timestamp (see
// docs/retention.md):
//
//   - Once an id's record is deleted, an old consent that is resent for it looks new.
//   - Once an alias's record is deleted, it no longer cancels a consent under another id.
//
// Requiring a timestamp on consents would remove both exceptions. However, callers would then send
// the current time, so every resent consent would look new, even one second after a withdrawal.
//
// # Why there is no expiry index
//
// An expiry index would avoid the daily in-memory scan. However, it would cost a key per id and a
// write per event, and every policy change would still require a full scan.
package retention
