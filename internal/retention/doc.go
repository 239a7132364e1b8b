// Package retention decides which records a cluster may delete, for the policy key forget_after and
// for the purge of a tenant. It does no I/O and reads no clock, so all replicas decide alike.
// Package store deletes the records, and the leader schedules the passes.
//
// # The invariant
//
// Deleting a record never turns a DENY into an ALLOW. An absent record denies a permission that
// rests on consent alone, so the risk is in what happens beside the record, or later:
//
//	risk                                       guard
//	the record denies another permission       [Rules] follows each opt-out to all permissions
//	it denies a TC string or unproven consent  [Rules] keeps such opt-outs
//	it dates or ends a consent of an alias     [Scan] holds it until that consent has expired
//	an old consent is replayed with its time   it has expired, or else [Tenant.Rejects] it
//	an old consent is replayed without one     [NeedsOwnTime] and [Tenant.Rejects]
//	a consent dated in the future is replayed  it has expired: servers allow a lead of minutes
//	a confirmation or use names an old form    [Rules] keeps the ids of such permissions
//	a later policy allows without consent      [Tenant.CheckPolicy] refuses the policy
//	a restore brings the consent back          it has expired, and [Tenant.Merge] keeps the traces
//	the clock jumps ahead                      [Clock] doesn't follow it
//	an opt-out races with the deletion         the log entry skips a record that has changed
//
// Nothing is stored per deleted id. A tenant has one [Trace] for each permission or purpose.
//
// # Limits
//
// A consent without a time of its own is tied to an alias only by a hash in both records. Where
// such a consent isn't refused, a check with that alias may allow after a deletion:
//
//   - A deleted alias doesn't date a TC string's consent, or one to a permission without the key.
//   - A deleted copy doesn't pass an end date of the alias on to a TC string in the request.
//   - [Scan] doesn't see a consent from before the key that an opt-out has ended. If that opt-out
//     is retracted or undone, an alias that would have ended the consent too may be gone.
//
// A replay is also missed if its consent was dated more than consent.MaxClockSkew ahead. Servers
// remove such a date, so that concerns only programs that call cluster.Node.Write themselves.
//
// # Why not a due time for each id
//
// An index by due time would save the daily scan of the memory. But it costs a key for each id, a
// write for each event, and a full scan after each change of the policy anyway.
package retention
