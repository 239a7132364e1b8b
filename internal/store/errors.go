package store

import (
	"cmp"
	"errors"
	"fmt"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/apierrors"
)

var (
	// ErrClosed is returned by methods called after Close.
	ErrClosed = errors.New("the store is closed")

	// errEntry is returned by Apply for an unreadable or invalid entry. Continuing would make the
	// replicas diverge.
	errEntry = errors.New("invalid log entry")

	// errLedger is returned for a ledger that is damaged, or that a later version wrote.
	errLedger = errors.New("damaged ledger")

	// ErrFormat is returned for data that another version of consentd wrote. The error may also
	// wrap errLedger for a ledger, or ErrSnapshot for a snapshot.
	ErrFormat = errors.New("written by another version of consentd: run that version")

	// ErrSnapshot is returned by Restore for a truncated or corrupt snapshot. A restore command
	// with such a stream returns it together with consent.ErrBackup. The state is unchanged.
	ErrSnapshot = errors.New("damaged or incomplete: use another copy")

	// ErrNotEmpty is the result of a restore without Replace if the store isn't empty: see
	// Store.HasOnlyDenials.
	ErrNotEmpty = apierrors.WithText(consent.ErrBackup, "the cluster isn't empty, and nothing was "+
		"changed: add --replace to replace its data. Consents since the backup will be lost")

	// errRestoring is the result of a command that isn't allowed during a restore.
	errRestoring = fmt.Errorf("%w: %w", consent.ErrNotWritten, consent.ErrRestoring)

	// errRestoreEnded is the result of a restore step if the restore is no longer pending.
	errRestoreEnded = fmt.Errorf("%w: the restore was interrupted and changed nothing: run it "+
		"again", consent.ErrBackup)

	// errRestored is returned for a Tenant value that was obtained before a restore, because a
	// restore may renumber tenants and names.
	errRestored = fmt.Errorf("%w: a backup was restored during the request", consent.ErrNotReady)

	// errRetentionRestored aborts a retention pass or a purge after the state was replaced.
	errRetentionRestored = fmt.Errorf("%w: deletion was interrupted by a restore",
		consent.ErrBackup)

	// ErrPseudonymKey is the result of a TermStart from a leader with a different pseudonym key.
	ErrPseudonymKey = errors.New("pseudonym key mismatch: copy the key file from another replica")

	// ErrTooManyTenants is the result of adding a tenant when all tenant numbers are in use.
	ErrTooManyTenants = errors.New("the cluster has reached the limit of 4,194,303 tenants: use " +
		"another cluster for more")

	// errMemberID is the result of a member command with an invalid id.
	errMemberID = errors.New("invalid node id: use 1 to 64 bytes")

	// errTooManyMembers is the result of a member command that would add too many learners.
	errTooManyMembers = errors.New("the cluster has reached the limit of 1,024 replicas: remove " +
		"unused members")

	// ErrRequestID is the result of a write without a request id, or with one that isn't a UUIDv7.
	ErrRequestID = errors.New("the request id isn't a UUIDv7: let the client library create it")
)

// newerVersionError is returned for a log entry or command that needs a newer version.
type newerVersionError struct {
	item   string // description of the entry or command
	writer string // the version that proposed it; empty if unknown
}

func (e *newerVersionError) Error() string {
	version := cmp.Or(e.writer, "a newer version")
	return fmt.Sprintf("consentd %s wrote %s, which this version can't apply: install %s or a "+
		"later version, and restart this replica with its data directory. Nothing is "+
		"lost", version, e.item, version)
}

// Is matches ErrFormat, because the entry is unsupported rather than corrupt.
func (e *newerVersionError) Is(target error) bool { return target == ErrFormat }
