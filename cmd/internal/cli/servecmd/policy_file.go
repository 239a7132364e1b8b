package servecmd

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"time"

	"github.com/consentd/consentd/cluster"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/apierrors"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/lib/logs"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/policy"
	"github.com/consentd/consentd/internal/rules/policydiff"
	"github.com/consentd/consentd/server"
)

// policyFile is the file passed to serve --policy.
//
// The file is applied at startup only if it changed since this replica's last start, or if the
// tenant has no policy. Otherwise a restart would undo a later `policy apply`.
//
// The file's checksum is saved after the policy is applied. A crash between the two steps makes the
// file look changed again, so policyFile.decide also compares it with every policy version created
// since a checksum was last saved. This also detects that another replica has applied the file.
type policyFile struct {
	node     policyNode
	log      *slog.Logger
	path     string
	tenant   string
	document []byte
	hadKey   bool // the pseudonym key existed before this start

	// created is the version that this process may have created from the file, or 0. It outlives a
	// retry, which can find the file already in effect.
	created int64
	// isDeferred is set if the file waits until the replica is ready: see maxRecordsAtStart.
	isDeferred bool
}

// policyNode is the subset of the node's methods that policyFile uses.
type policyNode interface {
	server.GuardedState
	PutPolicy(
		ctx context.Context, p backend.PolicyPut,
	) (v backend.PolicyVersion, changed bool, err error)
	NewRequestID() backend.RequestID
	PolicyNote(tenant string) (note cluster.PolicyNote, found bool, err error)
	NotePolicy(tenant string, note cluster.PolicyNote) error
}

// fileDecision states whether to apply a policy file, and why.
type fileDecision struct {
	apply bool
	level slog.Level // log level if the file is skipped
	why   string
}

// applyIfDue applies the file if necessary, and saves its checksum. replica.start retries transient
// errors.
func (f *policyFile) applyIfDue(ctx context.Context) error {
	newest, err := f.node.Policy(ctx, f.tenant, 0)
	if errors.Is(err, consent.ErrUnknownTenant) || errors.Is(err, consent.ErrUnknownVersion) {
		// The tenant has no policy yet.
		newest, err = backend.PolicyVersion{ETag: backend.ETagNone}, nil
	}
	if err != nil {
		return err
	}

	if newest.Version > 0 && bytes.Equal(newest.Document, f.document) {
		f.log.Info("policy file is already in effect", f.logAttrs(newest)...)
		f.note(newest)
		return nil
	}

	if newest.Version == 0 && f.hadKey {
		if isEmpty, err := f.skipIfEmpty(ctx); isEmpty || err != nil {
			return err
		}
	}

	decision, err := f.decide(ctx, newest)
	if err != nil {
		return err
	}
	if !decision.apply {
		f.log.Log(ctx, decision.level, "kept the tenant's newer policy, ignoring the policy file",
			append(f.logAttrs(newest), "reason", decision.why, "hint", f.command())...)
		f.note(newest)
		return nil
	}

	return f.apply(ctx, newest, decision.why)
}

// skipIfEmpty reports whether no tenant has a policy, or had one when the file was first ignored.
// It then logs that the file is ignored.
//
// A cluster with an existing key may have lost its volumes, and a policy would then allow everybody
// who has objected. Only an operator can tell that from a first start. The condition depends on the
// replicated state, so it also holds after a restart, and on a replica that joins.
func (f *policyFile) skipIfEmpty(ctx context.Context) (isEmpty bool, err error) {
	view, err := f.node.View(ctx, consent.Consistency{Full: true})
	if err != nil {
		return false, err
	}

	// A policy for another tenant doesn't bring this tenant's opt-outs back.
	note, found, err := f.node.PolicyNote(f.tenant)
	mayHaveBeenIgnored := err != nil || found && note.Version == 0
	if view.HasPolicy() && !mayHaveBeenIgnored {
		return false, nil
	}

	f.log.Error("ignored --policy, because the cluster has a pseudonym key but no data: checks "+
		"fail until you apply a policy or restore a backup", "file", f.path, "tenant", f.tenant,
		"hint", "if this is the first start, run '"+f.command()+"'. Otherwise the opt-outs are "+
			"missing: mount the volume, or run 'consentd cluster restore FILE'")
	f.note(backend.PolicyVersion{})
	return true, nil
}

// apply replaces the newest policy with the file, logs the reason, and saves the checksum.
func (f *policyFile) apply(ctx context.Context, newest backend.PolicyVersion, reason string) error {
	id := f.node.NewRequestID()
	put := backend.PolicyPut{
		Tenant:    f.tenant,
		RequestID: id,
		Document:  f.document,
		ETag:      newest.ETag,
	}

	switch err := f.guard(ctx, put); {
	case errors.Is(err, errTooManyRecords):
		f.isDeferred = true
		f.log.Info("examining the policy file in the background, keeping the tenant's policy "+
			"until then", f.logAttrs(newest)...)
		return nil
	case errors.Is(err, apierrors.ErrAllowsOptedOut):
		// The checksum isn't saved, so that every start reports the file until it is resolved.
		f.log.Error("refused the policy file, keeping the tenant's policy", append(
			f.logAttrs(newest), "error", err, "hint", f.command()+" --allow-opted-out")...)
		return nil
	case err != nil:
		return fmt.Errorf("failed to examine policy %s: %w", f.path, err)
	}

	applied, changed, err := f.node.PutPolicy(ctx, put)
	if changed || errors.Is(err, consent.ErrOutcomeUnknown) {
		f.created = newest.Version + 1
	}

	switch {
	case errors.Is(err, consent.ErrETag):
		return fmt.Errorf("%w: another policy was applied concurrently: %w",
			consent.ErrNotReady, err)
	case errors.Is(err, consent.ErrUpgrade):
		// Only warn. Failing here would keep upgraded replicas from starting during a rolling
		// upgrade.
		f.log.Warn("policy file needs newer replicas, keeping the tenant's policy until all are "+
			"upgraded", append(f.logAttrs(newest), "error", err, "hint", f.command())...)
		return nil
	case err != nil:
		return fmt.Errorf("failed to apply policy %s: %w", f.path, err)
	}

	// Wait for this replica to apply the new policy before it reports ready.
	if _, err := f.node.View(ctx, consent.Consistency{AtLeast: applied.Revision}); err != nil {
		return fmt.Errorf("policy %s hasn't reached this replica yet: %w", f.path, err)
	}

	// This line is the audit entry of the change.
	_ = logs.Always(f.log, "applied the policy file",
		append(f.logAttrs(applied), "reason", reason)...)
	f.note(applied)
	return nil
}

// guard runs the server's guard against lost opt-outs.
func (f *policyFile) guard(ctx context.Context, put backend.PolicyPut) error {
	next, err := rules.ParsePolicy(f.document)
	if err != nil {
		return err
	}

	guard := server.PolicyGuard{State: f.node, Now: time.Now, Put: put, Next: next}
	if !f.isDeferred {
		guard.State = startingNode{f.node}
	}
	return guard.Check(ctx)
}

// maxRecordsAtStart is the number of records that a replica examines before it is ready, which
// takes milliseconds. A longer examination must not delay checks and opt-outs.
const maxRecordsAtStart = 10_000

var errTooManyRecords = errors.New("too many records to examine at startup")

// startingNode fails a scan with errTooManyRecords after maxRecordsAtStart.
type startingNode struct{ policyNode }

func (n startingNode) EachChangedRecord(
	ctx context.Context, t *policy.Tenant, after consent.Revision, f func(rules.Record) error,
) error {
	count := 0
	return n.policyNode.EachChangedRecord(ctx, t, after, func(record rules.Record) error {
		count++
		if count > maxRecordsAtStart {
			return errTooManyRecords
		}
		return f(record)
	})
}

// deferredRetryInterval is the pause after a transient error of a deferred file.
const deferredRetryInterval = time.Second

// applyDeferred applies the file if the start has deferred it. The replica is serving by now, so a
// failure is only logged.
func (f *policyFile) applyDeferred(ctx context.Context) {
	for f.isDeferred {
		err := f.applyIfDue(ctx)
		if err == nil || ctx.Err() != nil {
			return
		}
		if !isTransient(err) {
			f.log.Error("failed to apply the policy file, keeping the tenant's policy",
				"file", f.path, "tenant", f.tenant, "error", err, "hint", f.command())
			return
		}

		select {
		case <-time.After(deferredRetryInterval):
		case <-ctx.Done():
			return
		}
	}
}

// countTimeout limits the count of a policy's effects, which is an estimate if it takes longer.
const countTimeout = 10 * time.Minute

// logChanges logs what the file changed, with the warnings of `policy apply`. It reads every
// record, so it runs after the replica is ready. Only the replica that applied the file logs them.
func (f *policyFile) logChanges(ctx context.Context, services *server.Server) {
	if f.created == 0 {
		return
	}

	log := f.log.With(f.logAttrs(backend.PolicyVersion{Version: f.created})...)
	warn := func(warnings ...string) {
		for _, warning := range warnings {
			log.Warn("review the policy change", "warning", warning)
		}
	}

	before, err := f.parsedVersion(ctx, f.created-1)
	after, otherErr := f.parsedVersion(ctx, f.created)
	if err := cmp.Or(err, otherErr); err != nil {
		log.Warn("failed to list the changes of the policy", "error", err)
		return
	}

	diff := policydiff.Compare(before, after)
	warn(diff.Warnings()...)
	if len(diff.Removed) > 0 {
		warn("removed permissions (checks for them will fail): " + strings.Join(diff.Removed, ", "))
	}
	if !diff.IsFirst() {
		_ = logs.Always(log, "policy changed", "changes", diff.Lines())
	}

	ctx, cancel := context.WithTimeout(ctx, countTimeout)
	defer cancel()
	counts := services.PolicyEffects(ctx, f.tenant, f.created, after)
	warn(diff.CountWarnings(counts)...)
	if counts.GetSubjects() > 0 {
		log.Info("compared today's decisions of stored ids", "ids", counts.GetSubjects(),
			"newly_allowed", counts.GetOpened().GetPeople(),
			"estimated", counts.GetEstimate() != nil)
	}
}

// parsedVersion returns a stored version of the policy, or nil for version 0.
func (f *policyFile) parsedVersion(ctx context.Context, version int64) (*policy.Policy, error) {
	if version == 0 {
		return nil, nil
	}
	stored, err := f.node.Policy(ctx, f.tenant, version)
	if err != nil {
		return nil, err
	}
	return rules.ParsePolicyBy(stored.Document, stored.Rules)
}

// decide decides whether to apply a file that differs from the newest policy.
func (f *policyFile) decide(
	ctx context.Context, newest backend.PolicyVersion,
) (fileDecision, error) {
	if newest.Version == 0 {
		return fileDecision{apply: true, why: "the tenant had no policy"}, nil
	}

	note, found, err := f.node.PolicyNote(f.tenant)
	switch {
	case err != nil:
		why := "failed to read the checksum from this replica's last start: " + err.Error()
		//nolint:nilerr // like a missing note: the policy stays
		return fileDecision{level: slog.LevelWarn, why: why}, nil
	case !found:
		return fileDecision{
			level: slog.LevelWarn,
			why: "this replica has no record of an " +
				"earlier start with a policy file",
		}, nil
	case note.Sum == sha256.Sum256(f.document):
		return fileDecision{
			level: slog.LevelInfo,
			why: "it hasn't changed since this replica's " +
				"last start",
		}, nil
	}

	// The file has changed since its checksum was saved. If it matches a policy version created
	// since then, it was already applied and later replaced, so don't apply it again.
	for version := newest.Version - 1; version > note.Version; version-- {
		earlier, err := f.node.Policy(ctx, f.tenant, version)
		if err != nil {
			return fileDecision{}, err
		}
		if bytes.Equal(earlier.Document, f.document) {
			return fileDecision{
				level: slog.LevelWarn,
				why: fmt.Sprintf(
					"it was applied since this replica's last start, as version %d, and later "+
						"replaced", version),
			}, nil
		}
	}
	return fileDecision{apply: true, why: "it changed since this replica's last start"}, nil
}

// note saves the file's checksum for the next start. A failure, such as a full disk, is only
// logged.
func (f *policyFile) note(newest backend.PolicyVersion) {
	note := cluster.PolicyNote{Sum: sha256.Sum256(f.document), Version: newest.Version}
	if err := f.node.NotePolicy(f.tenant, note); err != nil {
		f.log.Warn("failed to save the policy file's checksum; the next start may apply the file "+
			"again or ignore a change", "file", f.path, "error", err)
	}
}

func (f *policyFile) logAttrs(v backend.PolicyVersion) []any {
	return []any{"file", f.path, "tenant", f.tenant, "version", v.Version}
}

// command returns the command line for applying the file manually.
func (f *policyFile) command() string {
	return fmt.Sprintf("consentd policy apply %s --tenant %s", f.path, f.tenant)
}
