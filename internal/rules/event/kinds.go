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
	Name  string
	scope scopeRule
	// denies marks a blocking event, which only ever takes permissions away.
	denies bool
	// By identifies who issues a blocking event, which determines whether it also applies to the
	// person's other ids.
	By author
	// allows marks an event that may turn DENY into ALLOW.
	allows bool
	// EndsDenial marks an event that lifts a blocking event. It outlives an erasure, as the
	// blocking event does. Otherwise the blocking event would apply again.
	EndsDenial bool
	Replays    replayRule
	// Limits marks an event that isn't a blocking event, but may still remove permissions. A
	// restore keeps it even if it isn't in the backup.
	Limits bool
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
	// ByAuthority marks a temporary restriction of processing, requested by an authority or the
	// person. It applies to all of the person's ids.
	ByAuthority
	// BySubject is for an opt-out. All ids of the person share it.
	BySubject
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
	// ByReference treats an event as a replay only if it repeats a non-empty evidence reference.
	ByReference
)

var Kinds = [...]kindRule{
	Granted:   {Name: "granted", scope: ScopePermissions, allows: true, Replays: byEvidence},
	Requested: {Name: "requested", scope: ScopePermissions, Limits: true},
	Confirmed: {
		Name:    "confirmed",
		scope:   ScopePermissions,
		allows:  true,
		Replays: ByReference,
	},
	Refused:   {Name: "refused", denies: true, By: BySubject},
	Withdrawn: {Name: "withdrawn", denies: true, By: BySubject},
	Objected:  {Name: "objected", denies: true, By: BySubject},
	ObjectionLifted: {
		Name:       "objection_lifted",
		allows:     true,
		EndsDenial: true,
		Replays:    ByReference,
	},
	Invalidated:   {Name: "invalidated", denies: true, By: byController},
	EvidenceAdded: {Name: "evidence_added", scope: ScopePermissions, allows: true},
	Used:          {Name: "used", scope: ScopePermissions, Limits: true},
	Suppressed:    {Name: "suppressed", scope: scopeSubject, denies: true, By: BySubject},
	Unsuppressed: {
		Name:       "unsuppressed",
		scope:      scopeSubject,
		allows:     true,
		EndsDenial: true,
		Replays:    ByReference,
	},
	Undeliverable: {Name: "undeliverable", denies: true, By: byController},
	Deliverable:   {Name: "deliverable", allows: true, EndsDenial: true, Replays: ByReference},
	Restricted:    {Name: "restricted", scope: scopeSubject, denies: true, By: ByAuthority},
	Unrestricted: {
		Name:       "unrestricted",
		scope:      scopeSubject,
		allows:     true,
		EndsDenial: true,
		Replays:    ByReference,
	},
	AttributesSet: {
		Name:   "attributes_set",
		scope:  scopeSubject,
		allows: true,
		Limits: true,
	},
	GroundsRecorded: {Name: "grounds_recorded", allows: true, Replays: ByReference},
	Erased:          {Name: "erased", scope: scopeSubject, denies: true, By: BySubject},
	Retracted: {
		Name:         "retracted",
		scope:        scopeSubject,
		allows:       true,
		since:        version.SecondRules,
		changesLinks: true,
	},
	Linked: {
		Name:         "linked",
		scope:        scopeSubject,
		Limits:       true,
		since:        version.SecondRules,
		changesLinks: true,
	},
	// A restore keeps events with the limits flag even if the backup lacks them. Linked has the
	// flag, so Unlinked needs it too, or a restore would revive a link that was later removed.
	Unlinked: {
		Name:         "unlinked",
		scope:        scopeSubject,
		allows:       true,
		Limits:       true,
		since:        version.SecondRules,
		changesLinks: true,
	},
}

// ComparedKinds lists, for each event kind, the kinds of earlier events that determine whether a
// source is merely resending it. Attributes are compared with earlier attributes. An event that
// lifts a blocking event is compared with its own kind, and with the kinds that it lifts.
//
// ObjectionLifted's list includes Withdrawn and Refused, because it lifts those too (see liftedBy).
// Unsuppressed's includes Erased, because an erasure implies a suppression.
var ComparedKinds = map[Kind][]Kind{
	AttributesSet:   {AttributesSet},
	ObjectionLifted: {ObjectionLifted, Objected, Withdrawn, Refused},
	Unsuppressed:    {Unsuppressed, Suppressed, Erased},
	Deliverable:     {Deliverable, Undeliverable},
	Unrestricted:    {Unrestricted, Restricted},
	GroundsRecorded: {GroundsRecorded, Objected, Withdrawn, Refused},
}

// Rule returns the properties of k. They are all zero for an unknown kind.
func (k Kind) Rule() *kindRule {
	if int(k) < len(Kinds) {
		return &Kinds[k]
	}
	return &Kinds[0]
}

// String returns the kind's lowercase name.
func (k Kind) String() string { return cmp.Or(k.Rule().Name, "unknown") }

// ChangesLinks reports whether events of this kind may change which ids are linked. This is true of
// links, unlinks, and retractions, which may target either.
func (k Kind) ChangesLinks() bool { return k.Rule().changesLinks }

// Lifts reports whether events of this kind lift a blocking event. GroundsRecorded overrides
// earlier opt-outs too, but lacks the EndsDenial flag, because it doesn't survive an erasure.
func (k Kind) Lifts() bool { return k.Rule().EndsDenial || k == GroundsRecorded }

// IsDenial reports whether all events of the kind are blocking events.
func (k Kind) IsDenial() bool { return k.Rule().denies }

// IsDenial reports whether e is a blocking event: one that can only take permissions away. That
// includes a consent obtained by an invalid method, such as a pre-ticked box.
func (e Event) IsDenial() bool {
	return e.Kind.IsDenial() || (e.Kind == Granted && e.Evidence.Method.IsInvalid())
}

// MayAllow reports whether the event may turn DENY into ALLOW.
func (e Event) MayAllow() bool { return e.Kind.Rule().allows && !e.IsDenial() }

// IsSafeToRepeat reports whether a retry does no harm, even if it writes the event a second time.
// That is true of blocking events, except an erasure, which would remove everything recorded since.
func (e Event) IsSafeToRepeat() bool { return e.IsDenial() && e.Kind != Erased }

// OutlivesErasure reports whether the event still applies after a later erasure. This is true of:
//   - blocking events and their revocations;
//   - retractions, so that a reimport can't restore the retracted event;
//   - links, so that the opt-outs of linked ids aren't lost;
//   - unlinks, so that ended links stay ended.
func (e Event) OutlivesErasure() bool {
	return e.IsDenial() || e.Kind.Rule().EndsDenial || e.Kind.ChangesLinks()
}

// IsGuardianRefusal reports whether the event contains a guardian's refusal. Like an opt-out, the
// refusal applies to all of the person's ids, and survives an erasure. The event's other attributes
// don't.
func (e *Event) IsGuardianRefusal() bool {
	answer := e.Attributes.GuardianAuthorised
	return answer != nil && !*answer
}

func (e *Event) IsOptOut() bool { return e.Kind.Rule().By == BySubject }

// Confirms reports whether a confirmation by this method proves that the person owns their address
// on a channel of kind k. For example, a click in an email doesn't prove ownership of a phone
// number entered on the same form (BGH I ZR 164/09, headnote c). MethodUnknown is treated like a
// click in an email.
func (m Method) Confirms(k ChannelKind) bool {
	// A person who confirms on paper or in person provides the address directly.
	isTold := m == MethodPaper || m == MethodInPerson
	switch k {
	case KindEmail:
		// Accept every valid method except SMS and phone, because the link in a confirmation email
		// may lead to a form, an app or a banner.
		return m != MethodSMS && m != MethodPhone && !m.IsInvalid()
	case KindSMS, KindMessenger, KindAutocall, KindPhone: // channels that use a phone number
		return m == MethodSMS || m == MethodPhone || isTold
	case KindFax:
		// A fax number can be verified by a call, but not by SMS.
		return m == MethodPhone || isTold
	case KindPost:
		// A postal address can't be verified online or by phone.
		return isTold
	default: // these channels have no address to verify
		return !m.IsInvalid()
	}
}
