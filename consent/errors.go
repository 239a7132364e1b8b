package consent

import (
	"errors"
	"fmt"
)

// Errors returned when a replica or sidecar can't serve a check or a write. Callers must never
// treat them as an ALLOW.
var (
	// ErrStale is returned when the local state is older than the request or the staleness bound
	// allows.
	ErrStale = errors.New("the data is older than the staleness bound allows: try again, or call " +
		"another replica")
	// ErrLostWrites is returned for checks after the cluster has lost acknowledged writes, or
	// writes that a cache has seen. It wraps ErrStale, but retrying doesn't help until an operator
	// restores the writes or accepts the loss.
	ErrLostWrites = fmt.Errorf("the cluster has lost acknowledged writes (%w)", ErrStale)
	// ErrNotReady is returned until the local state is first confirmed to be current, and during
	// shutdown.
	ErrNotReady = errors.New("not ready yet: try again")
	// ErrEpoch is returned for a revision of another epoch: a backup was restored since, or the
	// revision is from another cluster.
	ErrEpoch = errors.New("the revision is from before a restore: read again, and use the " +
		"revision from that response")
	// ErrNotWritten is returned when a write definitely wasn't applied, and is safe to retry.
	ErrNotWritten = errors.New("not written: try again")
	// ErrOutcomeUnknown is returned when a write may or may not have happened.
	ErrOutcomeUnknown = errors.New("the outcome of the write is unknown: retry with the same " +
		"request id")
	// ErrOverloaded is returned when too many writes or checks are pending.
	ErrOverloaded = errors.New("overloaded: retry with backoff")
	// ErrRequestReused is returned for a request id that was used before with another payload.
	ErrRequestReused = errors.New("the request id was already used for a different write: " +
		"generate a new one")
	// ErrRequestExpired is returned for a request id older than the deduplication window. The
	// request may already have been executed.
	ErrRequestExpired = errors.New("the request id has expired, and the write's outcome is " +
		"unknown: check the record, then use a new id")
	// ErrRequestFuture is returned for a request id with a time too far ahead of the leader's
	// clock.
	ErrRequestFuture = errors.New("the request id has a timestamp in the future: correct the " +
		"clock of the machine that created it")
	// ErrETag is returned when the given ETag doesn't match the newest policy version.
	ErrETag = errors.New("the policy has changed: read the newest version, merge, and try again " +
		"with its etag")
	// ErrTooManyLinks is returned for a write that would link more than 100 ids with each other.
	ErrTooManyLinks = errors.New("too many linked ids (the limit is 100): unlink unused " +
		"ids, and don't link ids that many people share")
	// ErrLongHistory is returned when a history is too long to refold. Refolding is required for
	// retractions, undos, historical checks, and out-of-order events that may allow something.
	ErrLongHistory = errors.New("an id's history is too long to reevaluate: send its events " +
		"oldest first, one per call, or see HISTORY_TOO_LONG in docs/errors.md")
	// ErrUpgrade is returned for a command that some replicas can't apply yet, because they run an
	// older version. The wrapping error names them.
	ErrUpgrade = errors.New("this operation isn't supported by all replicas yet")
	// ErrUnknownImport is returned for an import that can't be undone.
	ErrUnknownImport = errors.New("import not found: check the import number. Imports that " +
		"predate an upgrade or a restore may not support undo")
	// ErrImportUndone is returned when writing rows to an import that has been undone.
	ErrImportUndone = errors.New("the import was undone: import the list again")
	// ErrUnknownTenant is returned for a tenant without any writes.
	ErrUnknownTenant = errors.New("unknown tenant: check the spelling")
	// ErrUnknownVersion is returned when the tenant has no policy of that version.
	ErrUnknownVersion = errors.New("unknown policy version: run 'consentd policy list'")
	// ErrPastUnknown is returned for a historical check whose events are no longer available. The
	// wrapping error says what removed them.
	ErrPastUnknown = errors.New("the decision at that time can't be reconstructed")
	// ErrStorageFull is returned for writes while a replica is low on disk space or memory.
	// Blocking events have lower thresholds, so the blocking events in the write may have been
	// recorded. The wrapping error reports that, and names the resource.
	ErrStorageFull = errors.New("the disk is nearly full: free up space to resume writes")
	// ErrRestoring is returned for writes other than blocking events while a restore is in
	// progress.
	ErrRestoring = errors.New("a backup is being restored: retry when the restore finishes " +
		"(opt-outs are still accepted)")
	// ErrNoLeader is returned when an operation requires the leader, and no leader is reachable.
	ErrNoLeader = errors.New("no leader: try again in a moment. If that doesn't help, run " +
		"'consentd cluster status'")
	// ErrUnreached is returned when a replica's call definitely didn't reach another replica. With
	// any other error, the call may have been delivered. If the SDK itself can't reach a server, it
	// returns client.ErrUnreachable.
	ErrUnreached = errors.New("the replica can't be reached: try again, or run 'consentd cluster " +
		"status'")
	// ErrUnknownMember is returned when the cluster has no member with that id. Replicas of other
	// versions match on its text, which must not change.
	ErrUnknownMember = errors.New("unknown replica: run 'consentd cluster status'")
	// ErrMembership is returned for a membership change that is invalid or currently not allowed.
	// The wrapping error gives the reason.
	ErrMembership = errors.New("membership change rejected")
	// ErrPositionGone is returned when the changes after a position are no longer retained. The
	// subscriber must discard its cached records.
	ErrPositionGone = errors.New("the changes after this position are no longer available: start " +
		"again without a position")
	// ErrOverrun is returned to a subscriber that has fallen too far behind. It wraps
	// ErrPositionGone.
	ErrOverrun = fmt.Errorf("the subscriber fell too far behind: %w", ErrPositionGone)
	// ErrBackup is returned for a file that isn't a complete, unaltered backup, or that can't be
	// restored here. The wrapping error gives the reason.
	ErrBackup = errors.New("invalid backup")
	// ErrTooManyNames is returned for a write or a policy that would give a tenant more than 65,535
	// distinct names.
	ErrTooManyNames = errors.New("the tenant has reached its limit of permission, purpose and " +
		"channel names: use existing names, or move its people to another tenant with 'consentd " +
		"subject export' and 'consentd import --tenant NEW'")
)
