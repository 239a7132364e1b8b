package auth

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/consentd/consentd/internal/api/protoevent"
	"github.com/consentd/consentd/internal/rules/event"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/proto/wire"
	"github.com/consentd/consentd/server/callers"
	"github.com/consentd/consentd/server/internal/convert"
	"github.com/consentd/consentd/server/internal/rpcerror"
)

// Requests are authorized before their handler runs, which also covers proxied calls and methods
// added later. The caller must have access to the request's tenants and event kinds. With
// Options.RequireTenant, the request must also name a tenant.

// authorizeMessage refuses a message that the caller may not send, and a message without a required
// tenant.
func (c *Call) authorizeMessage(ctx context.Context, message any) error {
	if c.gate.requireTenant && omitsTenant(message) {
		return rpcerror.Invalid("tenant", "missing, and this server requires one: set --tenant, "+
			"or client.WithTenant in Go")
	}
	if c.caller == nil {
		return nil
	}

	if c.caller.Tenants != nil {
		if err := checkTenantAccess(c.caller, message); err != nil {
			c.gate.refuse(ctx, c.caller, methodAccess[c.method].roles, c.method, err)
			return err
		}
	}

	if needs, err := checkMessage(c.caller, message); err != nil {
		c.gate.refuse(ctx, c.caller, needs, c.method, err)
		return err
	}
	return nil
}

// EventRefusal is returned for an event that the caller's roles don't allow. They may still allow
// the opt-outs in the same request.
type EventRefusal struct {
	error
	caller *callers.Caller
}

func (e *EventRefusal) Unwrap() error { return e.error }

// Permits reports whether the refused caller may write an event.
func (e *EventRefusal) Permits(ev *consentv1.Event) bool {
	return e.caller.Roles&rolesToWrite(ev) != 0
}

// decisionRoles are the roles that may see a decision and its reason.
const decisionRoles = anyCheck | callers.Read

// MaySeeDecisions reports whether the caller of a method may learn why a person is denied.
func (g *Gate) MaySeeDecisions(ctx context.Context, method string) bool {
	caller, err := g.authorize(ctx, method)
	return err == nil && (caller == nil || caller.Roles&decisionRoles != 0)
}

// omitsTenant reports whether a tenant-scoped message has an empty tenant name.
func omitsTenant(message any) bool {
	// In a watch request, an empty tenant list means all tenants and isn't an omission.
	if watch, ok := message.(*consentv1.WatchRequest); ok {
		return slices.Contains(watch.GetStart().GetTenants(), "")
	}

	tenant, hasTenant := tenantOf(message)
	return hasTenant && tenant == ""
}

// checkMessage rejects a write that the caller's roles don't allow. On error, it also returns the
// roles that would allow it.
func checkMessage(caller *callers.Caller, message any) (needs callers.Roles, err error) {
	switch message := message.(type) {
	case *consentv1.WriteEventsRequest:
		// The Compare flag adds decisions to the response, so it requires the check or read role.
		// Without one, clear the flag instead of rejecting the request, because an optional feature
		// must never prevent a write.
		message.Compare = message.GetCompare() && caller.Roles&decisionRoles != 0
		return checkEvents(caller, message.GetEvents(), ^callers.Roles(0))
	case *consentv1.RecordFormRequest:
		// Every role that may send a form may write its opt-outs.
		if len(message.GetGranted()) > 0 {
			granted := &consentv1.Event{Kind: consentv1.EventKind_EVENT_KIND_GRANTED}
			return checkEvents(caller, []*consentv1.Event{granted}, ^callers.Roles(0))
		}
	case *consentv1.ImportEventsRequest:
		for _, row := range message.GetRows().GetRows() {
			if needs, err := checkEvents(caller, row.GetEvents(), importRoles); err != nil {
				return needs, err
			}
		}
	case *consentv1.PutPolicyRequest:
		if !message.GetValidateOnly() && caller.Roles&callers.Policy == 0 {
			refusal := missingRoleError(caller, "storing a policy", callers.Policy)
			return callers.Policy, rpcerror.Public(refusal)
		}
	}
	return 0, nil
}

// checkEvents rejects events that the caller's roles don't allow. Only the given roles apply, so
// that a role without imports doesn't widen the imports of another role. On error, it also returns
// the roles that would allow the events.
func checkEvents(
	caller *callers.Caller, events []*consentv1.Event, applicable callers.Roles,
) (needs callers.Roles, err error) {
	for _, ev := range events {
		// No role would help an event without a kind, so the handler rejects it as invalid.
		if ev.GetKind() == consentv1.EventKind_EVENT_KIND_UNSPECIFIED {
			continue
		}

		needs = rolesToWrite(ev) & applicable
		if caller.Roles&needs == 0 {
			refusal := rpcerror.Public(missingRoleError(caller, describeEvent(ev), needs))
			return needs, &EventRefusal{refusal, caller}
		}
	}
	return 0, nil
}

// rolesToWrite returns the roles that permit writing an event. Any one suffices.
func rolesToWrite(ev *consentv1.Event) callers.Roles {
	if ev.GetKind() == consentv1.EventKind_EVENT_KIND_ERASED {
		return callers.Erase | callers.ErasePerson
	}

	roles := callers.Record
	if isBlocking(ev.GetKind()) {
		// The refuse role depends only on the event kind. An invalid consent is also a blocking
		// event, but it requires the same role as any other consent.
		roles |= callers.Refuse
	}
	if isFormEvent(ev) {
		roles |= callers.Forms
	}
	return roles
}

// isFormEvent reports whether the forms role covers an event other than an erasure.
func isFormEvent(ev *consentv1.Event) bool {
	switch kind := ev.GetKind(); kind {
	case consentv1.EventKind_EVENT_KIND_GRANTED, consentv1.EventKind_EVENT_KIND_REQUESTED,
		consentv1.EventKind_EVENT_KIND_CONFIRMED, consentv1.EventKind_EVENT_KIND_USED,
		consentv1.EventKind_EVENT_KIND_LINKED:
		return true
	case consentv1.EventKind_EVENT_KIND_ATTRIBUTES_SET:
		// Other attributes can allow a person without a consent, for example as a customer.
		converted := protoevent.Event(ev)
		return event.IsBlocking(&converted)
	case consentv1.EventKind_EVENT_KIND_INVALIDATED:
		// An invalidation that is dated just before an unlink marks the id as reassigned, which
		// drops its opt-outs.
		return false
	default:
		return isBlocking(kind)
	}
}

// describeEvent names an event in an error, such as "an event of kind erased".
func describeEvent(ev *consentv1.Event) string {
	kind := strings.ToLower(strings.TrimPrefix(ev.GetKind().String(), "EVENT_KIND_"))
	if ev.GetKind() == consentv1.EventKind_EVENT_KIND_ATTRIBUTES_SET && !isFormEvent(ev) {
		return "an event of kind " + kind + " with attributes that aren't all blocking"
	}
	return "an event of kind " + kind
}

// checkTenantAccess rejects a message for a tenant that isn't in caller.Tenants, which must be set.
func checkTenantAccess(caller *callers.Caller, message any) error {
	if watch, ok := message.(*consentv1.WatchRequest); ok {
		return checkWatchedTenants(caller, watch.GetStart())
	}

	tenant, hasTenant := tenantOf(message)
	if !hasTenant {
		return nil
	}
	return checkMayName(caller, tenant)
}

// checkWatchedTenants is like checkTenantAccess for a change stream. start is set only in the
// stream's first message.
func checkWatchedTenants(caller *callers.Caller, start *consentv1.WatchStart) error {
	followsAll := start != nil && len(start.GetTenants()) == 0
	if followsAll {
		return rpcerror.Public(fmt.Errorf("%w: caller %s has access only to the tenants %q: "+
			"request only these (on a sidecar, set --tenants)",
			errPermission, caller.Name, caller.Tenants))
	}

	for _, tenant := range start.GetTenants() {
		if err := checkMayName(caller, tenant); err != nil {
			return err
		}
	}
	return nil
}

// checkMayName returns an error if caller may not access tenant. "" is the default tenant.
func checkMayName(caller *callers.Caller, tenant string) error {
	tenant = cmp.Or(tenant, convert.DefaultTenant)
	if caller.MayName(tenant) {
		return nil
	}
	return rpcerror.Public(fmt.Errorf("%w: caller %s has access only to the tenants %q, not to %q",
		errPermission, caller.Name, caller.Tenants, tenant))
}

// tenantOf returns the tenant that a message names, or false if it has no tenant field. On segment
// and import streams, the first message names the tenant for the whole stream.
func tenantOf(message any) (tenant string, hasTenant bool) {
	switch m := message.(type) {
	case *wire.Question:
		return m.Tenant, true
	case *wire.BatchQuestions:
		return m.Tenant, true
	case *wire.Chunk:
		return tenantOf(m.Other)
	case *consentv1.CheckSegmentRequest:
		return m.GetSegment().GetTenant(), m.GetSegment() != nil
	case *consentv1.ImportEventsRequest:
		return m.GetImport().GetTenant(), m.GetImport() != nil
	case interface{ GetTenant() string }:
		return m.GetTenant(), true
	default:
		return "", false
	}
}
