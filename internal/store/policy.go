package store

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"math"

	"github.com/cockroachdb/pebble/v2"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
	"github.com/consentd/consentd/internal/rules/version"
)

// etag identifies a version by its number and its document.
func etag(number int64, document []byte) string {
	sum := sha256.Sum256(document)
	return fmt.Sprintf("%d-%x", number, sum[:8])
}

// applyPolicy adds a version of a policy, unless the request was executed before, or the newest
// version has the same document.
func applyPolicy(
	txn *entryTxn, command *PolicyCommand, payload payloadHash, rulesVersion version.Rules,
) Result {
	first, found, err := firstOutcome(txn, command.RequestID, payload)
	if err != nil {
		return Result{Err: err}
	}
	tenant := txn.tenant(command.Tenant)
	if found && !txn.hasVersion(&tenant, first.version, command.Document) {
		return Result{Err: fmt.Errorf("%w (the tenant has been purged)", consent.ErrETag)}
	}
	if found {
		return policyResult(txn, tenant, first)
	}

	// During a restore, new policies are rejected, but retries of executed requests succeed.
	if err := txn.state.pendingRestore.refusal(nil); err != nil {
		return Result{Err: err}
	}

	newest := backend.PolicyVersion{ETag: backend.ETagNone}
	if tenant.Policy != nil {
		newest, err = txn.policy(policyRef{tenant.Number, tenant.Policy.Version})
		if err != nil {
			return Result{Err: err}
		}
	}

	// An ETag keeps the caller from overwriting a version that it hasn't seen.
	if command.ETag != "" && command.ETag != newest.ETag {
		return Result{Err: fmt.Errorf("%w (the newest is %s)", consent.ErrETag, newest.ETag)}
	}

	// A tenant's first policy always counts as a change, so that withPolicy validates even an empty
	// document.
	result := outcome{payload: payload, version: newest.Version}
	result.changed = tenant.Policy == nil || !bytes.Equal(newest.Document, command.Document)
	if result.changed {
		draft := &backend.PolicyVersion{
			Document: command.Document,
			PutAt:    txn.now,
			Rules:    rulesVersion,
			Caller:   command.Caller,
			Note:     command.Note,
		}
		next, err := withPolicy(txn, tenant, draft)
		if err != nil {
			return Result{Err: err}
		}
		err = txn.retention.acceptPolicy(txn, &next, command.Document, tenant.Policy)
		if err != nil {
			return Result{Err: err}
		}
		result.version = putPolicy(txn, next, draft)
	}
	return policyResult(txn, tenant, txn.recordOutcome(command.RequestID, result))
}

// withPolicy returns a copy of the tenant with its next policy. The document is validated under its
// command's rules instead of the newest ones, so that replicas of all releases get the same result.
func withPolicy(
	txn *entryTxn, tenant policy.Tenant, draft *backend.PolicyVersion,
) (policy.Tenant, error) {
	if tenant.Number > rules.MaxTenant {
		return tenant, ErrTooManyTenants
	}
	if err := txn.retention.checkName(tenant.Name); err != nil {
		return tenant, err
	}

	parsed, err := txn.store.options.Rules.ParsePolicy(draft.Document, draft.Rules)
	if err != nil {
		return tenant, err
	}

	number := int64(1)
	if tenant.Policy != nil {
		number = tenant.Policy.Version + 1
	}

	// Bind interns the policy's new names, and fails at the tenant's name limit.
	parsed = parsed.ReplacingAt(tenant.Policy, draft.PutAt)
	tenant.Policy, tenant.Names, err = parsed.Bind(number, tenant.Names)
	return tenant, err
}

// putPolicy stages a tenant returned by withPolicy and its new policy version in the transaction,
// and returns the version number. Document, PutAt, Rules, Caller and Note are copied from draft.
func putPolicy(txn *entryTxn, tenant policy.Tenant, draft *backend.PolicyVersion) int64 {
	number := tenant.Policy.Version
	txn.putTenant(tenant)
	txn.policies[policyRef{tenant.Number, number}] = backend.PolicyVersion{
		Version:  number,
		ETag:     etag(number, draft.Document),
		Document: draft.Document,
		PutAt:    draft.PutAt,
		Revision: txn.revision(),
		Rules:    draft.Rules,
		Caller:   draft.Caller,
		Note:     draft.Note,
	}
	return number
}

// policyRef identifies a version of a tenant's policy.
type policyRef struct {
	tenant  uint32
	version int64
}

// policy returns an existing policy version, even if the current log entry has only just added it.
func (txn *entryTxn) policy(ref policyRef) (backend.PolicyVersion, error) {
	if stored, found := txn.policies[ref]; found {
		return stored, nil
	}
	stored, err := readPolicy(txn.reader, ref, txn.meta.epoch)
	txn.fail(err)
	return stored, err
}

// hasVersion reports whether the given policy version has this document. After a purge, a new
// tenant with the same name may reuse the version number.
func (txn *entryTxn) hasVersion(tenant *policy.Tenant, number int64, document []byte) bool {
	if tenant.Policy == nil || tenant.Policy.Version < number {
		return false
	}
	stored, err := txn.policy(policyRef{tenant.Number, number})
	return err == nil && bytes.Equal(stored.Document, document)
}

// policyResult builds the Result of a policy command from its outcome. For a retried command, that
// is the outcome saved by the log entry that first executed it.
func policyResult(txn *entryTxn, tenant policy.Tenant, executed outcome) Result {
	stored, err := txn.policy(policyRef{tenant.Number, executed.version})
	return Result{
		Err:           err,
		Revision:      consent.Revision{Epoch: txn.meta.epoch, Index: executed.index},
		Stamp:         executed.stamp,
		Policy:        &stored,
		PolicyChanged: executed.changed,
	}
}

// A policy is stored in one of four formats. The first release supports only valueFormat.
//
//	valueFormat | time | index | document
//	ruledFormat | rules | time | index | document
//	namedFormat | rules | caller | time | index | document
//	notedFormat | rules | caller | note | time | index | document
const (
	ruledFormat = valueFormat + 1
	namedFormat = valueFormat + 2
	notedFormat = valueFormat + 3
)

// appendPolicy encodes a policy version in the oldest format that can represent it, for
// compatibility with older releases.
func appendPolicy(dst []byte, stored *backend.PolicyVersion) []byte {
	switch {
	case stored.Rules == version.UnversionedRules:
		// Policy commands under UnversionedRules have no Caller or Note to encode.
		dst = append(dst, valueFormat)
	case len(stored.Note) > 0:
		dst = binary.AppendUvarint(append(dst, notedFormat), uint64(stored.Rules))
		dst = appendBytes(appendBytes(dst, []byte(stored.Caller)), stored.Note)
	case stored.Caller != "":
		dst = binary.AppendUvarint(append(dst, namedFormat), uint64(stored.Rules))
		dst = appendBytes(dst, []byte(stored.Caller))
	default:
		dst = binary.AppendUvarint(append(dst, ruledFormat), uint64(stored.Rules))
	}

	dst = binary.AppendUvarint(dst, uint64(stored.PutAt))
	return append(binary.AppendUvarint(dst, stored.Revision.Index), stored.Document...)
}

// readPolicy reads a policy version, or returns consent.ErrUnknownVersion.
func readPolicy(from pebble.Reader, ref policyRef, epoch uint64) (backend.PolicyVersion, error) {
	value, err := get(from, policyKey(ref.tenant, ref.version))
	if err != nil || value == nil {
		return backend.PolicyVersion{}, cmp.Or(err, consent.ErrUnknownVersion)
	}
	return decodePolicy(ref, value, epoch)
}

// decodePolicy decodes a value written by appendPolicy, or returns errLedger. The value stores only
// the log index, so the caller supplies the revision's epoch.
func decodePolicy(ref policyRef, value []byte, epoch uint64) (backend.PolicyVersion, error) {
	reader, rulesVersion := readPolicyRules(value)
	stored := backend.PolicyVersion{Version: ref.version, Rules: rulesVersion}
	if reader.Err == nil && value[0] >= namedFormat {
		stored.Caller = string(reader.Bytes())
	}
	if reader.Err == nil && value[0] == notedFormat {
		stored.Note = reader.Bytes()
	}
	stored.PutAt = consent.Time(reader.Uvarint())
	stored.Revision = consent.Revision{Epoch: epoch, Index: reader.Uvarint()}
	if reader.Err != nil {
		return stored, fmt.Errorf("%w: decoding policy version %d of tenant %d: %w",
			errLedger, ref.version, ref.tenant, reader.Err)
	}

	stored.Document = reader.Rest
	stored.ETag = etag(ref.version, stored.Document)
	return stored, nil
}

// readPolicyRules returns the rules for parsing a policy, and a reader for the fields after them.
func readPolicyRules(value []byte) (fieldReader, version.Rules) {
	// Delegate the original format, which has no rules version, to readValue. It also rejects
	// unknown formats.
	hasRules := len(value) > 0 && value[0] >= ruledFormat && value[0] <= notedFormat
	if !hasRules {
		return readValue(value), version.UnversionedRules
	}

	reader := readFields(value[1:])
	number := reader.Uvarint()
	if number == 0 || number > math.MaxUint32 {
		reader.Fail(fmt.Errorf("invalid policy rules version %d", number))
	}
	return reader, version.Rules(number)
}

var errNamesWithoutNumbers = errors.New("names are missing from the tenant's name table")

// readNewestPolicy returns a tenant's newest policy, bound to its names, or nil if there is none.
func readNewestPolicy(
	from pebble.Reader, tenant *policy.Tenant, known rules.RuleSet,
) (*policy.Policy, error) {
	versions, err := policyVersions(from, tenant.Number, 0, 1, 0)
	if err != nil || len(versions) == 0 {
		return nil, err
	}
	return bindPolicy(from, &versions[0], tenant, known)
}

// bindPolicy parses a stored policy version, and binds it to the tenant's name table.
func bindPolicy(
	from pebble.Reader, stored *backend.PolicyVersion, tenant *policy.Tenant,
	known rules.RuleSet,
) (*policy.Policy, error) {
	if stored.Rules > known.Newest {
		return nil, fmt.Errorf(
			"%w: %w (the policy of tenant %q needs rules version %d, but the maximum is %d)",
			errLedger, ErrFormat, tenant.Name, stored.Rules, known.Newest)
	}

	// The document was valid when it was stored, so a parse error indicates an incompatible
	// release.
	pol, err := known.ParsePolicy(stored.Document, stored.Rules)
	if err != nil {
		return nil, fmt.Errorf("%w: %w: loading policy of tenant %q: %w",
			errLedger, ErrFormat, tenant.Name, err)
	}

	// Records may refer to channels and permissions that only older policy versions declare. Those
	// versions provide a channel's kind, and whether a permission was renamed.
	needsOlder := tenant.Names.HasOwnChannels() || hasUndeclaredPermission(tenant.Names, pol)
	replacedAt := stored.PutAt
	for before := stored.Version - 1; before > 0 && needsOlder; before-- {
		older, err := readPolicy(from, policyRef{tenant.Number, before}, 0)
		if err != nil && !errors.Is(err, consent.ErrUnknownVersion) {
			return nil, err
		}
		// Skip missing or unparsable versions. A channel declared only in such a version matches
		// every channel kind.
		if parsed, err := known.ParsePolicy(older.Document, older.Rules); err == nil {
			pol = pol.ReplacingAt(parsed, replacedAt)
			replacedAt = older.PutAt
		}
	}

	bound, names, err := pol.Bind(stored.Version, tenant.Names)
	if err != nil {
		return nil, fmt.Errorf("%w: loading policy of tenant %q: %w", errLedger, tenant.Name, err)
	}

	// The policy's names were interned when it was stored, so binding must not add any.
	if names.Len() != tenant.Names.Len() {
		return nil, fmt.Errorf("%w: loading policy of tenant %q: %w",
			errLedger, tenant.Name, errNamesWithoutNumbers)
	}
	return bound, nil
}

// policyVersions returns up to limit of a tenant's policy versions, newest first. If before is
// positive, only lower version numbers are returned.
func policyVersions(
	from pebble.Reader, tenant uint32, before int64, limit int, epoch uint64,
) (versions []backend.PolicyVersion, err error) {
	const tenantPrefixBytes = 1 + 4 // type byte and tenant number
	lower, upper := policyKey(tenant, 0), policyKey(tenant, before)
	if before <= 0 {
		upper = prefixEnd(lower[:tenantPrefixBytes])
	}

	iter, err := from.NewIter(&pebble.IterOptions{LowerBound: lower, UpperBound: upper})
	if err != nil {
		return nil, fmt.Errorf("%w: %w", errLedger, WithCorruptFile(err))
	}

	for ok := iter.Last(); ok && len(versions) < limit; ok = iter.Prev() {
		value, err := iter.ValueAndErr()
		if err != nil {
			return versions, closeIter(iter, err)
		}

		// The value is copied, because the document refers to it after the iterator has moved on.
		ref := policyRef{tenant, int64(binary.BigEndian.Uint64(iter.Key()[tenantPrefixBytes:]))}
		stored, err := decodePolicy(ref, bytes.Clone(value), epoch)
		versions = append(versions, stored)
		if err != nil {
			return versions, closeIter(iter, err)
		}
	}
	return versions, closeIter(iter, nil)
}

// Policy returns a version of a tenant's policy, or the newest for 0. It returns ErrUnknownTenant
// or ErrUnknownVersion if there is none.
func (s *Store) Policy(tenant string, number int64) (p backend.PolicyVersion, err error) {
	err = s.withTenant(tenant, func(st *state, t *policy.Tenant) error {
		if number == 0 && t.Policy != nil { // 0 selects the newest version
			number = t.Policy.Version
		}
		p, err = readPolicy(st.ledger.db, policyRef{t.Number, number},
			st.head.Load().Revision.Epoch)
		return err
	})
	return p, err
}

// PolicyVersions returns up to limit of a tenant's policy versions without their documents, newest
// first. If before is positive, only lower version numbers are returned.
func (s *Store) PolicyVersions(
	tenant string, before int64, limit int,
) (versions []backend.PolicyVersion, err error) {
	err = s.withTenant(tenant, func(st *state, t *policy.Tenant) error {
		versions, err = policyVersions(st.ledger.db, t.Number, before, limit,
			st.head.Load().Revision.Epoch)
		return err
	})
	for i := range versions {
		versions[i].Document = nil
	}
	return versions, err
}

// hasUndeclaredPermission reports whether the name table contains a permission that the policy
// doesn't declare.
func hasUndeclaredPermission(names *event.Names, pol *policy.Policy) bool {
	for id := 1; id <= names.Len(); id++ {
		kind, name := names.Name(event.NameID(id))
		if kind == event.PermissionName && pol.Permission(name) == nil {
			return true
		}
	}
	return false
}
