package cluster

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/blocking"
	"github.com/consentd/consentd/internal/retention"
	"github.com/consentd/consentd/store"
)

// Under the previous release's rules, if forget_after is set, the store drops consents that have no
// explicit time and reports them as superseded. The code in this file turns that into an error for
// the caller.

// commitWrite commits a write. It returns consent.ErrUpgrade if the cluster's rules drop one of its
// consents. The blocking events of such a write are recorded anyway.
func (n *Node) commitWrite(ctx context.Context, write *store.WriteCommand) (store.Result, error) {
	permission := n.consentMissingTime(write)
	if permission == "" {
		result, err := n.commit(ctx, store.Command{Write: write})
		if err != nil {
			return result, err
		}
		err = n.checkNoneDropped(ctx, write, &result)
		return result, err
	}

	result, refused := n.commit(ctx, store.Command{Write: write, Rules: consent.NinthRules})
	if !errors.Is(refused, consent.ErrUpgrade) {
		return result, refused
	}
	if err := n.commitBlockingEvents(ctx, *write); err != nil {
		return store.Result{}, err
	}
	return store.Result{}, fmt.Errorf("%w. Until the upgrade is complete, a consent to %s needs "+
		"an explicit time, because the policy sets forget_after. Only the blocking events of "+
		"this write were recorded", refused, permission)
}

// consentMissingTime looks for a consent in write that the previous release would drop because it
// has no explicit time. It returns that consent's permission, or "".
func (n *Node) consentMissingTime(write *store.WriteCommand) (permission string) {
	tenant := n.store.Head().Tenants[write.Tenant]
	if tenant == nil {
		return ""
	}

	for i := range write.Events {
		if name := retention.NeedsOwnTime(&write.Events[i].Event, tenant.Policy); name != "" {
			return name
		}
	}
	return ""
}

// commitBlockingEvents commits only the blocking events and attributes of a rejected write. It uses
// a new request id, so that the caller can still retry the full write with the original id.
func (n *Node) commitBlockingEvents(ctx context.Context, write store.WriteCommand) (err error) {
	// Skip imports, because the importer itself resubmits a rejected row's blocking events.
	if write.Import {
		return nil
	}

	all := write.Events
	write.Events = nil
	for _, keyed := range all {
		var isBlocking bool
		if keyed.Event, isBlocking = blocking.Part(keyed.Event); isBlocking {
			write.Events = append(write.Events, keyed)
		}
	}
	if len(write.Events) == 0 {
		return nil
	}

	if write.RequestID, err = n.NewRequestID(); err != nil {
		return fmt.Errorf("%w: %w", consent.ErrNotWritten, err)
	}
	_, err = n.commit(ctx, store.Command{Write: &write})
	return err
}

// checkNoneDropped returns consent.ErrUpgrade if the previous release's rules dropped a consent
// from a committed write. consentMissingTime can miss this, for example after a concurrent policy
// change. A consent was dropped if it is reported as superseded, but would be applied under the
// newest rules.
func (n *Node) checkNoneDropped(
	ctx context.Context, write *store.WriteCommand, result *store.Result,
) error {
	superseded := store.WriteCommand{Tenant: write.Tenant, Import: write.Import}
	for i, effect := range result.Effects[:min(len(result.Effects), len(write.Events))] {
		if effect == consent.Superseded && retention.GivesConsent(&write.Events[i].Event) {
			superseded.Events = append(superseded.Events, write.Events[i])
		}
	}
	if len(superseded.Events) == 0 {
		return nil
	}
	refused := n.rules.Allow(consent.NinthRules)
	if refused == nil {
		return nil
	}

	if err := n.store.WaitApplied(ctx, result.Revision.Index); err != nil {
		return fmt.Errorf("%w: %w", consent.ErrOutcomeUnknown, err)
	}
	if _, usesRetention := n.store.RetentionPlan().Policies[write.Tenant]; !usesRetention {
		return nil
	}

	preview, err := n.store.Preview(superseded, result.Stamp)
	if err != nil {
		return fmt.Errorf("%w: %w", consent.ErrOutcomeUnknown, err)
	}
	if !slices.Contains(preview.Effects, consent.Applied) {
		return nil
	}
	return fmt.Errorf("%w. A consent in this write was rejected: with forget_after in the "+
		"policy, it can only be recorded after the upgrade. The other events were "+
		"recorded", refused)
}
