package event

import (
	"cmp"

	"github.com/consentd/consentd/internal/rules/version"
)

// Kind enumerates the kinds of events. The values match the proto enum.
type Kind uint8

// The kinds of event.
const (
	Granted         Kind = 1
	Requested       Kind = 2
	Confirmed       Kind = 3
	Refused         Kind = 4
	Withdrawn       Kind = 5
	Objected        Kind = 6
	ObjectionLifted Kind = 7
	Invalidated     Kind = 8
	EvidenceAdded   Kind = 9
	Used            Kind = 10
	Suppressed      Kind = 11
	Unsuppressed    Kind = 12
	Undeliverable   Kind = 13
	Deliverable     Kind = 14
	Restricted      Kind = 15
	Unrestricted    Kind = 16
	AttributesSet   Kind = 17
	GroundsRecorded Kind = 18
	Erased          Kind = 19
	Retracted       Kind = 20
	Linked          Kind = 21
	Unlinked        Kind = 22
)

// kindRule defines the properties of an event kind.
//
// A blocking event only removes permissions. It applies immediately, and to everything unless it
// has a scope. To override an opt-out, an event must state what it allows, be newer than the
// opt-out, and not be a replay.
type kindRule struct {
	name  string
	scope scopeRule
	// denies marks a blocking event, which only ever takes permissions away.
	denies bool
	// by identifies who issues a blocking event, which determines whether it also applies to the
	// person's other ids.
	by author
	// allows marks an event that may turn DENY into ALLOW.
	allows bool
	// endsDenial marks an event that lifts a blocking event. It outlives an erasure, as the
	// blocking event does. Otherwise the blocking event would apply again.
	endsDenial bool
	replays    replayRule
	// limits marks an event that isn't a blocking event, but may still remove permissions. A
	// restore keeps it even if it isn't in the backup.
	limits bool
	since  version.Rules // the rules version that introduced the kind
	// changesLinks marks an event that may change which ids belong to one person.
	changesLinks bool
}

// author identifies who initiates a blocking event.
type author uint8

const (
	// byNobody is the zero value, used for all non-blocking events.
	byNobody author = iota
	// byController marks events that the data controller initiates: invalidations and bounces. They
	// apply to only one id.
	byController
	// byAuthority marks a temporary restriction of processing, requested by an authority or the
	// person. It applies to all of the person's ids.
	byAuthority
	// bySubject is for an opt-out. All ids of the person share it.
	bySubject
)

// replayRule defines when an event without an explicit time replays an earlier event of its kind. A
// replay gets the time of the earlier event.
type replayRule uint8

const (
	// With the zero value, evidence isn't used to detect replays.
	_ replayRule = iota
	// byEvidence treats an event as a replay if an earlier one has the same evidence. Empty
	// evidence matches too, because nothing then indicates a new consent.
	byEvidence
	// byReference treats an event as a replay only if it repeats a non-empty evidence reference.
	byReference
)

var kindRules = [...]kindRule{
	Granted:   {name: "granted", scope: scopePermissions, allows: true, replays: byEvidence},
	Requested: {name: "requested", scope: scopePermissions, limits: true},
	Confirmed: {
		name:    "confirmed",
		scope:   scopePermissions,
		allows:  true,
		replays: byReference,
	},
	Refused:   {name: "refused", denies: true, by: bySubject},
	Withdrawn: {name: "withdrawn", denies: true, by: bySubject},
	Objected:  {name: "objected", denies: true, by: bySubject},
	ObjectionLifted: {
		name:       "objection_lifted",
		allows:     true,
		endsDenial: true,
		replays:    byReference,
	},
	Invalidated:   {name: "invalidated", denies: true, by: byController},
	EvidenceAdded: {name: "evidence_added", scope: scopePermissions, allows: true},
	Used:          {name: "used", scope: scopePermissions, limits: true},
	Suppressed:    {name: "suppressed", scope: scopeSubject, denies: true, by: bySubject},
	Unsuppressed: {
		name:       "unsuppressed",
		scope:      scopeSubject,
		allows:     true,
		endsDenial: true,
		replays:    byReference,
	},
	Undeliverable: {name: "undeliverable", denies: true, by: byController},
	Deliverable:   {name: "deliverable", allows: true, endsDenial: true, replays: byReference},
	Restricted:    {name: "restricted", scope: scopeSubject, denies: true, by: byAuthority},
	Unrestricted: {
		name:       "unrestricted",
		scope:      scopeSubject,
		allows:     true,
		endsDenial: true,
		replays:    byReference,
	},
	AttributesSet: {
		name:   "attributes_set",
		scope:  scopeSubject,
		allows: true,
		limits: true,
	},
	GroundsRecorded: {name: "grounds_recorded", allows: true, replays: byReference},
	Erased:          {name: "erased", scope: scopeSubject, denies: true, by: bySubject},
	Retracted: {
		name:         "retracted",
		scope:        scopeSubject,
		allows:       true,
		since:        version.RetractionRules,
		changesLinks: true,
	},
	Linked: {
		name:         "linked",
		scope:        scopeSubject,
		limits:       true,
		since:        version.RetractionRules,
		changesLinks: true,
	},
	// A restore keeps events with the limits flag even if the backup lacks them. Linked has the
	// flag, so Unlinked needs it too, or a restore would revive a link that was later removed.
	Unlinked: {
		name:         "unlinked",
		scope:        scopeSubject,
		allows:       true,
		limits:       true,
		since:        version.RetractionRules,
		changesLinks: true,
	},
}

// comparedKinds holds the results of Kind.ComparedKinds. Attributes are compared with earlier
// attributes. An event that lifts a blocking event is compared with its own kind, and with the
// kinds that it lifts.
//
// ObjectionLifted's list includes Withdrawn and Refused, because it lifts those too (see liftedBy).
// Unsuppressed's includes Erased, because an erasure implies a suppression.
var comparedKinds = map[Kind][]Kind{
	AttributesSet:   {AttributesSet},
	ObjectionLifted: {ObjectionLifted, Objected, Withdrawn, Refused},
	Unsuppressed:    {Unsuppressed, Suppressed, Erased},
	Deliverable:     {Deliverable, Undeliverable},
	Unrestricted:    {Unrestricted, Restricted},
	GroundsRecorded: {GroundsRecorded, Objected, Withdrawn, Refused},
}

// rule returns the properties of k. They are all zero for an unknown kind.
func (k Kind) rule() *kindRule {
	if int(k) < len(kindRules) {
		return &kindRules[k]
	}
	return &kindRules[0]
}

// String returns the kind's lowercase name.
func (k Kind) String() string { return cmp.Or(k.rule().name, "unknown") }

// ChangesLinks reports whether events of this kind may change which ids are linked. This is true of
// links, unlinks, and retractions, which may target either.
func (k Kind) ChangesLinks() bool { return k.rule().changesLinks }

// EndsDenial reports whether events of this kind lift a blocking event, and survive an erasure as
// the blocking event does.
func (k Kind) EndsDenial() bool { return k.rule().endsDenial }

// Lifts reports whether events of this kind lift a blocking event. GroundsRecorded overrides
// earlier opt-outs too, but EndsDenial is false for it, because it doesn't survive an erasure.
func (k Kind) Lifts() bool { return k.EndsDenial() || k == GroundsRecorded }

// IsDenial reports whether all events of the kind are blocking events.
func (k Kind) IsDenial() bool { return k.rule().denies }

// IsOptOut reports whether events of this kind are blocking events that the person initiates.
func (k Kind) IsOptOut() bool { return k.rule().by == bySubject }

// IsShared reports whether events of this kind are blocking events that apply to all of a person's
// ids. Restrictions and opt-outs do, while bounces and invalidations apply to only one id.
func (k Kind) IsShared() bool { return k.rule().by >= byAuthority }

// MayLimit reports whether events of this kind may remove permissions, although they aren't
// blocking events. A restore keeps them even if they aren't in the backup.
func (k Kind) MayLimit() bool { return k.rule().limits }

// ComparedKinds returns the kinds of earlier events that determine whether a source is merely
// resending an event of this kind. The result must not be modified.
func (k Kind) ComparedKinds() []Kind { return comparedKinds[k] }

// IsDenial reports whether e is a blocking event: one that can only take permissions away. That
// includes a consent obtained by an invalid method, such as a pre-ticked box.
func (e Event) IsDenial() bool {
	return e.Kind.IsDenial() || (e.Kind == Granted && e.Evidence.Method.IsInvalid())
}

// IsUnfoundedRevocation reports whether e would override an opt-out or a restriction, but has
// neither its actual time nor a reference. A sync that sends a column's default looks the same. The
// end of a bounce needs neither, because it overrides nobody's choice.
func (e *Event) IsUnfoundedRevocation() bool {
	overridesChoice := e.Kind.Lifts() && e.Kind != Deliverable
	hasOwnTime := e.OccurredAt != 0 && !e.LacksTime()
	return overridesChoice && !hasOwnTime && e.Evidence.Reference == ""
}

// MayAllow reports whether the event may turn DENY into ALLOW.
func (e Event) MayAllow() bool { return e.Kind.rule().allows && !e.IsDenial() }

// IsSafeToRetry reports whether a retry does no harm, even if it writes the event a second time.
// That is true of blocking events, except an erasure, which would remove everything recorded since.
func (e Event) IsSafeToRetry() bool { return e.IsDenial() && e.Kind != Erased }

// OutlivesErasure reports whether the event still applies after a later erasure. This is true of:
//   - blocking events and their revocations;
//   - retractions, so that a reimport can't restore the retracted event;
//   - links, so that the opt-outs of linked ids aren't lost;
//   - unlinks, so that ended links stay ended.
func (e Event) OutlivesErasure() bool {
	return e.IsDenial() || e.Kind.EndsDenial() || e.Kind.ChangesLinks()
}

// IsGuardianRefusal reports whether the event contains a guardian's refusal. Like an opt-out, the
// refusal applies to all of the person's ids, and survives an erasure. The event's other attributes
// don't.
func (e *Event) IsGuardianRefusal() bool {
	answer := e.Attributes.GuardianAuthorised
	return answer != nil && !*answer
}

// IsOptOut reports whether the event is a blocking event that the person initiates.
func (e *Event) IsOptOut() bool { return e.Kind.IsOptOut() }
