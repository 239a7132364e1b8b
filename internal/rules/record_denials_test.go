package rules

import (
	"slices"
	"testing"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
	"github.com/consentd/consentd/internal/test/testrapid"
	"pgregory.net/rapid"
)

// genTenant returns the tenant of the generated records, as seen by either a replica or a near
// cache.
func genTenant(isReplica bool) *policy.Tenant {
	p := &policy.Policy{}
	bindings := map[string]policy.Binding{}
	for _, name := range genPermissions {
		one := genBound(name)
		p.Permissions = append(p.Permissions, *one)
		bindings[name] = policy.Binding{
			ID: one.ID, PurposeID: one.PurposeID, ChannelID: one.ChannelID,
		}
	}
	p, err := p.BindTo(0, bindings)
	if err != nil {
		panic(err)
	}

	t := &policy.Tenant{Number: genContext.Tenant, Policy: p}
	if isReplica {
		t.Names = genContext.Names
	}
	return t
}

// drawUndated returns a copy of history with some consents randomly marked as undated.
func drawUndated(t *rapid.T, history []event.Event) []event.Event {
	history = slices.Clone(history)
	for i := range history {
		if e := &history[i]; e.Kind == event.Granted && e.Terms == (event.Terms{}) &&
			oneIn(t, 4, "undated") {
			e.Undated = true
		}
	}
	return history
}

// TestAliasNeverAllows merges the blocking events of two aliases into a record. A DENY must never
// become an ALLOW, and a near cache must give the same decision as a replica.
//
// Records with a consent dated after the check are exempt, because no write can produce them. In
// such a record, a blocking event may end the terms of the preceding consent.
func TestAliasNeverAllows(t *testing.T) { testrapid.Check(t, checkAlias) }

func FuzzAliasNeverAllows(f *testing.F) { f.Fuzz(rapid.MakeFuzz(checkAlias)) }

func checkAlias(t *rapid.T) {
	replica, near := genTenant(true), genTenant(false)
	for range historiesPerCheck {
		s := drawScenario(t)
		r := FoldHistory(drawUndated(t, s.history), genContext)
		before := Decide(s.p, r, s.q, s.now)
		for range 2 {
			other := FoldHistory(drawScenarioHistory(t, s.p), genContext)
			merged := r.WithDenialsOf(other, replica)
			if len(merged) > 0 {
				if err := merged.Validate(); err != nil {
					t.Fatalf("Record(%v).WithDenialsOf(%v) = %v, want a valid record: %v",
						r, other, merged, err)
				}
			}
			after := Decide(s.p, merged, s.q, s.now)
			if !before.Allowed && after.Allowed && !hasLaterGrant(r, s.now) {
				t.Fatalf("WithDenialsOf(%v) changed the decision from %+v to %+v, want "+
					"DENY\nrecord: %v\nmerged: %v\ntime: %v, history: %+v",
					other, before, after, r, merged, s.now, s.history)
			}
			cached := Decide(s.p, r.WithDenialsOf(other.ForDecisions(nil), near), s.q, s.now)
			if cached != after {
				t.Fatalf("Decide() in a near cache = %+v, want %+v as on a replica", cached, after)
			}
			r, before = merged, after
		}
	}
}

func hasLaterGrant(r Record, now consent.Time) bool {
	for i := range r.grantCount() {
		if r.grant(i).at > now {
			return true
		}
	}
	return false
}

// TestAliasKeepsTerms records a refusal under an alias, followed by overriding grounds. The grounds
// must not override the start or expiry that the subject set on the earlier consent.
func TestAliasKeepsTerms(t *testing.T) {
	const permission = "newsletter/post"
	p := boundPermission(genContext.Names, permission)
	p.Bases, p.OverridingGround = []consent.Basis{consent.BasisPublicTask}, "court order"
	other := FoldHistory([]event.Event{eventOn(event.Refused, 2, permission)}, genContext)
	for name, tt := range map[string]struct {
		terms event.Terms
		want  map[int]consent.Reason // by day
	}{
		"an end": {event.Terms{ExpiresAt: onDay(10)},
			map[int]consent.Reason{9: consent.ReasonPublicTask, 10: consent.ReasonExpired}},
		"a start": {event.Terms{ValidFrom: onDay(10)},
			map[int]consent.Reason{9: consent.ReasonExpired, 10: consent.ReasonExpired}},
	} {
		limited := grantOn(1, permission, func(e *event.Event) { e.Terms = tt.terms })
		own := FoldHistory([]event.Event{limited, eventOn(event.GroundsRecorded, 3, permission)},
			genContext)
		r := own.WithDenialsOf(other, genTenant(true))
		for day, want := range tt.want {
			if d := Decide(p, r, Question{}, onDay(day)); d.Reason != want {
				t.Errorf("%s: Decide() on day %d = %+v, want %s", name, day, d, want)
			}
		}
	}
}

// TestAliasAppliesAsRecorded compares WithDenialsOf with folding a combined history, made of the
// subject's own events and the alias's unrevoked blocking events.
func TestAliasAppliesAsRecorded(t *testing.T) {
	testrapid.Check(t, func(t *rapid.T) {
		tenant := genTenant(true)
		for range historiesPerCheck {
			s := drawScenario(t)
			own := drawUndated(t, s.history)
			other := FoldHistory(withOtherForms(drawScenarioHistory(t, s.p)), genContext)
			if other.ErasedAt() != 0 && s.p.ErasureExemption != "" {
				continue // the exemption covers the erasure, but not the events that model it
			}
			denials := standingEvents(other, tenant)
			want := Decide(s.p, FoldHistory(append(slices.Clone(own), denials...), genContext), s.q,
				s.now)
			got := Decide(s.p, FoldHistory(own, genContext).WithDenialsOf(other, tenant), s.q, s.now)
			// The merged record keeps the birth date, whereas erasing the subject's own id would
			// remove it.
			forgot := other.ErasedAt() != 0 && want.Reason == consent.ReasonMinorProtected
			forgot = forgot || hasForgottenStart(own, denials, s.p)
			// The record doesn't store that a guardian's authorisation was undated. It also
			// includes the birth date that accompanies the refusal under the alias.
			forgot = forgot ||
				other.guardianRefusal() != nil && (other.attributes().birthDate() != event.Date{} ||
					slices.ContainsFunc(own, func(e event.Event) bool {
						return e.Stamped && e.Attributes.GuardianAuthorised != nil
					}))
			// The record also doesn't store that an undated confirmation followed a blocking event
			// and so may refer to an older consent.
			isUnclear := func(e event.Event) bool {
				return e.Kind == event.Confirmed && e.LacksTime()
			}
			forgot = forgot || s.p.DoubleOptIn && slices.ContainsFunc(own, isUnclear)

			// Revocations under the alias may lift the alias's withdrawals, but never the subject's
			// own.
			allows := func(events ...[]event.Event) bool {
				return Decide(s.p, FoldHistory(slices.Concat(events...), genContext), s.q, s.now).Allowed
			}
			mayAllow := want.Allowed ||
				allows(own) && allows(own, denials, revocationsByName(other))
			if got.Allowed && !mayAllow && !forgot && !mayComeFromEvictedGrant(s, got) {
				t.Fatalf("Decide() with an alias's blocking events %+v = %+v, want DENY as for "+
					"the combined history (%+v); own events: %+v", denials, got, want, own)
			}
			isUndated := func(e event.Event) bool { // invalidated, not dropped; see WithDenialsOf
				return e.Undated || e.Stamped && e.Evidence.Reference == ""
			}
			isVoid := other.ErasedAt() != 0 || got.Reason == consent.ReasonExpired ||
				slices.ContainsFunc(own, isUndated)
			isVoid = isVoid || other.hasLimits() || isRefusedAnew(FoldHistory(own, genContext), other, s.p)
			if want.Allowed && !got.Allowed && !isVoid && !mayComeFromEvictedGrant(s, want) {
				t.Fatalf("Decide() with an alias's blocking events %+v = %+v, want ALLOW as for "+
					"the combined history (%+v); own events: %+v", denials, got, want, own)
			}
		}
	})
}

// revocationsByName returns the revocations in r that are scoped to a permission or a purpose.
func revocationsByName(r Record) (events []event.Event) {
	for _, word := range r.facts() {
		kind, id, at := factOf(word)
		if factEvents[kind] != event.ObjectionLifted || id == 0 {
			continue
		}
		if of, name := genContext.Names.Name(id); of != event.ChannelName {
			e := event.Event{
				Kind: event.ObjectionLifted, OccurredAt: consent.Time(at),
				Objection: markObjections[kind],
			}
			e.Scope.Permissions = []string{name}
			if of == event.PurposeName {
				e.Scope = event.Scope{Purposes: []string{name}}
			}
			events = append(events, e)
		}
	}
	return events
}

// withOtherForms prefixes the form references in history, so that they aren't treated as replays of
// the forms in another history. The resulting form hashes don't collide.
func withOtherForms(history []event.Event) []event.Event {
	for i := range history {
		if e := &history[i]; e.Evidence.Reference != "" {
			e.Evidence.Reference = "crm/" + e.Evidence.Reference
		}
	}
	return history
}

// hasForgottenStart reports whether a consent has a start date after one of the blocking events,
// and was ended under its own id after it started. In that case the record no longer stores the
// start date.
func hasForgottenStart(own, denials []event.Event, p *policy.Permission) bool {
	ended := FoldHistory(own, genContext).refusedAt(p.ID, p.PurposeID, p.ChannelID)
	return slices.ContainsFunc(denials, func(denial event.Event) bool {
		return becomesValid(own, denial.OccurredAt, ended)
	})
}

// isRefusedAnew reports whether a guardian's refusal can deny more under an alias than under the
// subject's own id. The record doesn't store whether the subject's own authorisation for the
// permission is older, or whether an erasure removed a later authorisation. Under the own id, the
// event could also be a mere replay of an earlier refusal that applied only during childhood.
func isRefusedAnew(own, other Record, p *policy.Permission) bool {
	return other.guardianRefusal() != nil &&
		(own.guardianRefusal() != nil || own.fact(factAuthorised, p.ID) == uint64(event.MaxTime) ||
			own.ErasedAt() >= other.subjectTime(guardianRefused))
}

// standingEvents converts the unrevoked blocking events in an alias's record back into a list of
// events.
func standingEvents(r Record, t *policy.Tenant) (events []event.Event) {
	refused := attributesOn(1, event.Attributes{GuardianAuthorised: new(bool)})
	refused.OccurredAt = r.subjectTime(guardianRefused)
	for _, word := range r.sharedDenials(nil, t) {
		kind, id, at := factOf(word)
		switch {
		case kind == factSubject && id == otherErased:
			events = append(events,
				event.Event{Kind: event.Withdrawn, OccurredAt: consent.Time(at)})
			continue
		case kind == factAuthorised:
			_, name := t.Names.Name(id)
			events = append(events, withScope(refused, event.Scope{Permissions: []string{name}}))
			continue
		case kind == factAttributes:
			events = append(events, refused)
			continue
		case kind == factSubject:
			continue
		}
		e := event.Event{
			OccurredAt: consent.Time(at), Kind: factEvents[kind],
			Objection: map[factKind]event.ObjectionKind{
				factKind(MarkObjectedMarketing):  event.ObjectionMarketing,
				factKind(MarkObjectedProcessing): event.ObjectionProcessing,
				factKind(MarkObjectedProfiling):  event.ObjectionProfiling,
			}[kind],
		}
		if id != 0 {
			switch over, name := t.Names.Name(id); over {
			case event.PermissionName:
				e.Scope.Permissions = []string{name}
			case event.PurposeName:
				e.Scope.Purposes = []string{name}
			case event.ChannelName:
				e.Scope.Channels = []string{name}
			}
		}
		events = append(events, e)
	}
	return events
}

// TestGuardianRefusalStillApplies adds a refusal by an adult's guardian to a random history. The
// person's own consent must then be insufficient under every linked id, even after an erasure.
func TestGuardianRefusalStillApplies(t *testing.T) {
	testrapid.Check(t, func(t *rapid.T) {
		tenant := genTenant(true)
		for range historiesPerCheck {
			s := drawScenario(t)
			s.p.Bases, s.q.Signal = []consent.Basis{consent.BasisConsent}, Signal{}
			no := attributesOn(26, drawLikelyAttributes(t))
			no.Attributes.GuardianAuthorised = new(bool)
			if rapid.Bool().Draw(t, "for the permission") {
				no = attributesOn(26, event.Attributes{GuardianAuthorised: new(bool)})
				no.Scope.Permissions = []string{s.p.Name}
			}
			refused := testLedger{c: genContext}
			events := append(slices.Clone(s.history), no)
			if rapid.Bool().Draw(t, "erased") {
				events = append(events, globalEvent(onDay(27), event.Erased))
			}
			for _, e := range rapid.Permutation(events).Draw(t, "arrival") {
				refused.write(ofAdult(e))
			}
			refused.write(grantOn(28, s.p.Name))
			other := testLedger{c: genContext}
			for _, e := range append(drawScenarioHistory(t, s.p), grantOn(28, s.p.Name)) {
				other.write(ofAdult(e))
			}
			for name, r := range map[string]Record{
				"the same id": refused.record, "its history": FoldHistory(refused.history, genContext),
				"another id": other.record.WithDenialsOf(refused.record, tenant),
			} {
				if d := Decide(s.p, r, s.q, onDay(30)); d.Allowed {
					t.Fatalf("%s: Decide(%s) after a guardian's refusal = %+v, want DENY; "+
						"record: %v", name, s.p.Name, d, r)
				}
			}
		}
	})
}

// ofAdult returns e with its birth date removed.
func ofAdult(e event.Event) event.Event {
	e.Attributes.BirthDate = nil
	return e
}
