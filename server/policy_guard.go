package server

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/apierrors"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/impact"
	"github.com/consentd/consentd/internal/rules/policy"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/server/internal/rpcerror"
)

// GuardedState has the methods of State, Policies and Records that a PolicyGuard reads.
type GuardedState interface {
	View(ctx context.Context, c consent.Consistency) (backend.View, error)
	Policy(ctx context.Context, tenant string, version int64) (backend.PolicyVersion, error)
	EachChangedRecord(
		ctx context.Context, t *policy.Tenant, after consent.Revision, f func(rules.Record) error,
	) error
}

// PolicyGuard refuses a policy that would allow people who have opted out.
//
// The guard runs before the policy is proposed, so it never affects a stored policy or the log's
// format. It reads every record, because a sample would miss a single objector. It takes no lock,
// so opt-outs keep arriving. Each later pass therefore reads the records that have changed since
// the previous pass began. The gap that remains is the last pass and the commit.
type PolicyGuard struct {
	State GuardedState
	Now   func() time.Time
	Put   backend.PolicyPut
	Next  *policy.Policy // the parsed document of Put

	// check compares Next with tenant, and has passed all records up to the revision examined. It
	// is nil if storing Put would change nothing.
	check    *impact.OptOutCheck
	tenant   *policy.Tenant
	examined consent.Revision
}

// maxGuardPasses limits the passes of one Check, because the writes may never pause.
const maxGuardPasses = 3

// Check returns an error that wraps apierrors.ErrAllowsOptedOut if the policy must be refused. A
// repeated call examines only what has changed.
func (g *PolicyGuard) Check(ctx context.Context) error {
	for range maxGuardPasses {
		view, err := g.State.View(ctx, consent.Consistency{Full: true})
		if err != nil {
			return err
		}
		if tenant := view.Tenants[g.Put.Tenant]; tenant != g.tenant {
			if err := g.reset(ctx, tenant); err != nil {
				return err
			}
		}

		if g.check == nil || !g.check.NeedsRecords() || view.Revision == g.examined {
			return nil
		}
		if err := g.examine(ctx); err != nil {
			return err
		}
		g.examined = view.Revision
	}
	return nil
}

// reset starts the examination over for a tenant, which is nil if it doesn't exist.
func (g *PolicyGuard) reset(ctx context.Context, tenant *policy.Tenant) error {
	g.check, g.tenant, g.examined = nil, tenant, consent.Revision{}
	if tenant == nil {
		return nil
	}

	var current backend.PolicyVersion
	var err error
	if tenant.Policy != nil {
		if current, err = g.State.Policy(ctx, tenant.Name, tenant.Policy.Version); err != nil {
			return err
		}
	}

	// The store rejects an outdated etag, or recognizes the request as a retry.
	isOutdated := g.Put.ETag != "" && g.Put.ETag != cmp.Or(current.ETag, backend.ETagNone)
	if isOutdated || bytes.Equal(current.Document, g.Put.Document) {
		return nil
	}

	history, err := versionsBefore(ctx, g.State, g.Put.Tenant, current.Version)
	if err != nil {
		return err
	}
	if tenant.Policy != nil {
		history = append(history, tenant.Policy)
	}
	g.check, err = impact.NewOptOutCheck(tenant, history, g.Next)
	return err
}

// policyReader reads a version of a tenant's policy.
type policyReader interface {
	Policy(ctx context.Context, tenant string, version int64) (backend.PolicyVersion, error)
}

// versionsBefore returns a tenant's policies before a version.
func versionsBefore(
	ctx context.Context, from policyReader, tenant string, end int64,
) (impact.History, error) {
	var history impact.History
	for version := int64(1); version < end; version++ {
		stored, err := from.Policy(ctx, tenant, version)
		if errors.Is(err, consent.ErrUnknownVersion) {
			continue
		}
		if err != nil {
			return nil, err
		}

		// Like the store, skip a version that this release can't parse.
		if parsed, err := rules.ParsePolicyBy(stored.Document, stored.Rules); err == nil {
			history = append(history, parsed)
		}
	}
	return history, nil
}

// examine reads the records that no earlier pass has seen, and returns the refusal, if any.
func (g *PolicyGuard) examine(ctx context.Context) error {
	now := consent.TimeOf(g.Now())
	err := g.State.EachChangedRecord(ctx, g.tenant, g.examined, func(record rules.Record) error {
		g.check.Add(record, now)
		return nil
	})
	if err != nil {
		return err
	}

	findings := g.check.Findings()
	if len(findings) == 0 {
		return nil
	}
	return rpcerror.WithText(apierrors.ErrAllowsOptedOut, fmt.Sprintf("the policy %s. Keep the "+
		"old names and settings, or confirm a deliberate change with 'consentd policy apply "+
		"--allow-opted-out' (allow_opted_out in the API)", strings.Join(findings, ". It also ")))
}

// guardedBackend combines a server's interfaces into a GuardedState.
type guardedBackend struct {
	State
	Policies
	Records
}

// newGuard returns the guard of a request.
func (s *policyService) newGuard(put backend.PolicyPut, pol *policy.Policy) *PolicyGuard {
	return &PolicyGuard{
		State: guardedBackend{s.State, s.Policies, s.Records},
		Now:   s.Now,
		Put:   put,
		Next:  pol,
	}
}

// enforce runs the guard, unless the request confirms the change.
func enforce(ctx context.Context, guard *PolicyGuard, r *consentv1.PutPolicyRequest) error {
	if r.GetAllowOptedOut() {
		return nil
	}

	// A write reports a lost quorum by its outcome, not as stale data.
	err := guard.Check(ctx)
	if errors.Is(err, consent.ErrStale) {
		return fmt.Errorf("%w: %w", consent.ErrNotWritten, err)
	}
	return err
}

// previewRefusal returns the message with which the guard would refuse a policy, or "".
func previewRefusal(ctx context.Context, guard *PolicyGuard, allowsEstimate bool) (string, error) {
	// An estimate needs some of the time too.
	limited := ctx
	if _, hasDeadline := ctx.Deadline(); hasDeadline && allowsEstimate {
		var cancel context.CancelFunc
		limited, cancel = withSpareTime(ctx)
		defer cancel()
	}

	switch err := guard.Check(limited); {
	case errors.Is(err, apierrors.ErrAllowsOptedOut):
		return err.Error(), nil
	case err != nil && limited.Err() != nil && ctx.Err() == nil:
		return "the timeout is too short to search every id for an opt-out that the policy " +
			"would override: increase it", nil
	default:
		return "", err
	}
}
