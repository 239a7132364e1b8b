package rules

import (
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
)

// Record is the current state of one subject, folded from its events. It is compact and has no
// pointers. Without events it is nil. Reading it for a decision doesn't allocate.
type Record []uint64

// Buffer is scratch space for copying a record without allocating. It can be reused, but not
// concurrently.
type Buffer [48]uint64

// BlockSize is the maximum number of records in a batched read. It is large enough to overlap the
// memory accesses of the lookups, and small enough that the records are still in the CPU cache when
// they are decided.
const BlockSize = 128

// Block holds copies of several records for an allocation-free batched read. It can be reused, but
// not concurrently.
type Block struct {
	Records [BlockSize]Record // valid until the next use of the block
	Buffers [BlockSize]Buffer // backing storage for small records
}

// State is the state of a consent. The values match the proto enum. Expiry isn't a state: decisions
// compute it.
type State uint8

// The states, named as in the W3C Data Privacy Vocabulary.
const (
	StateUnknown     State = 0
	StateRequested   State = 1
	StateGiven       State = 2
	StateRefused     State = 3
	StateWithdrawn   State = 4
	StateInvalidated State = 5
)

// Consent is the recorded state of one permission. If a later blocking event canceled the consent,
// its state is no longer StateGiven.
type Consent struct {
	State                State
	Since                consent.Time // the time of the consent, the request or the blocking event
	ConfirmedAt          consent.Time
	LastUsedAt           consent.Time
	ValidFrom, ExpiresAt consent.Time
	NoticeVersion        uint32
	Proven               bool
	Explicit             bool
	OverridesRestriction bool
}

// MarkKind is the kind of a mark. A mark stores the latest time of one kind of event, such as a
// withdrawal, for a permission, a purpose, a channel, or all permissions.
type MarkKind uint8

// The MarkKind values, each named after the event whose latest time it stores.
const (
	MarkWithdrawn MarkKind = iota
	MarkRefused
	MarkInvalidated
	MarkObjectedMarketing
	MarkObjectedProcessing
	MarkLiftedMarketing
	MarkLiftedProcessing
	MarkUndeliverable
	MarkDeliverable
	MarkGrounds
	markKinds

	// An objection to profiling only, and its revocation. Both were added in version
	// ReplayTimeRules.
	MarkObjectedProfiling = MarkKind(factObjectedProfiling)
	MarkLiftedProfiling   = MarkKind(factObjectedProfiling + 1)
)

// Newest returns the time of the record's latest event, or zero.
func (r Record) Newest() consent.Time { return consent.Time(r.header(0) >> (64 - timeBits)) }

// Index returns the Raft index of the record's last change.
func (r Record) Index() uint64 { return r.header(1) >> tenantBits }

// SetIndex sets the index of a record that the caller owns. Restoring a backup gives all its
// records the index of the restore.
func (r Record) SetIndex(index uint64) { r.setHeader(r.Newest(), index, r.Tenant()) }

// Tenant returns the number of the subject's tenant.
func (r Record) Tenant() uint32 { return uint32(r.header(1) & MaxTenant) }

// Consent returns the recorded state of p, which must belong to a bound policy.
//
// If there are several consents, it skips single-use consents that are marked as consumed, unless
// all of them are. It prefers a usable consent that overrides the latest opt-out, then the consent
// that meets the most requirements, and then the latest. Time limits don't affect the choice.
func (r Record) Consent(p *policy.Permission) (c Consent) {
	var set factSet
	facts := r.facts()
	set.read(r, facts, p)
	r.readConsent(&c, facts, p, &set)
	return c
}

// readConsent implements Consent. facts is the result of r.facts, and set is the factSet for p.
func (r Record) readConsent(c *Consent, facts []uint64, p *policy.Permission, set *factSet) {
	// Most records have no opt-outs or other marks (see MarkKind), consent requests, uses or
	// consent dates. These sort first in facts, so facts[0] shows whether there are any.
	hasConsentFacts := len(facts) > 0 && facts[0] < factKey(factAttributes, 0)
	if hasConsentFacts {
		c.State, c.Since = set.refusal()
		c.LastUsedAt = set.at(factLastUsed)
	}

	if first, end := r.grantsOf(p.ID); first < end {
		chosen := first
		if end-first > 1 {
			chosen = r.effectiveGrant(p, first, end, set)
		}

		// The consent must be strictly later than the blocking event.
		if given := r.grantFor(p, chosen, first); given.at > c.Since {
			c.setFromGrant(given)
			if hasConsentFacts {
				// With double opt-in, an unconfirmed consent can't shorten a confirmed consent's
				// validity period, because a third party may have submitted it (see limitEarlier).
				onlyConfirmed := p.DoubleOptIn && given.confirmedAt != 0
				c.ValidFrom, c.ExpiresAt = set.terms(chosen-first, onlyConfirmed)
			}
			return
		}
	}

	// Report a pending request only if there is neither a consent nor a blocking event.
	if hasConsentFacts && c.Since == 0 {
		c.Since = set.at(factRequested)
		if c.Since != 0 {
			c.State = StateRequested
		}
	}
}

// setFromGrant populates c from a grant, except for the start and end dates.
func (c *Consent) setFromGrant(g grant) {
	c.State = StateGiven
	c.Since = g.at
	c.ConfirmedAt = g.confirmedAt
	c.NoticeVersion = g.notice
	c.Proven = g.proven()
	c.Explicit = g.flags&grantExplicit != 0
	c.OverridesRestriction = g.flags&grantOverridesRestriction != 0
}

// Mark returns the time of the latest mark of the given kind that applies to p, or zero. The mark
// may be global, or scoped to the permission, its purpose or its channel.
func (r Record) Mark(kind MarkKind, p *policy.Permission) consent.Time {
	return r.mark(kind, p.ID, p.PurposeID, p.ChannelID)
}

// ErasedAt returns the time of the subject's last erasure, or zero.
func (r Record) ErasedAt() consent.Time { return consent.Time(r.fact(factErased, 0)) }

// SuppressedAt returns when the subject was suppressed, or zero if no suppression is in effect. An
// erasure implies a suppression.
func (r Record) SuppressedAt() consent.Time { return consent.Time(r.fact(factSuppressed, 0)) }

// RestrictedAt returns when processing was restricted, or zero if no restriction is in effect.
func (r Record) RestrictedAt() consent.Time { return consent.Time(r.fact(factRestricted, 0)) }

// Details is a record in readable form.
type Details struct {
	// Permissions lists the permissions with a recorded state, sorted by NameID.
	Permissions []PermissionDetails
	// Marks holds the latest times of opt-outs and similar events, sorted by kind, then by NameID.
	Marks      []MarkDetails
	Attributes event.Attributes
	// AuthorisedUntil is the time up to which a guardian authorized all consents.
	AuthorisedUntil consent.Time
	// Authorised lists the permissions that a guardian explicitly authorized.
	Authorised                           []string
	ErasedAt, SuppressedAt, RestrictedAt consent.Time
	// If LinkedAt is nonzero, Marks includes the entries inherited from linked ids. An unlink
	// resets it to zero, although inherited entries may remain (see Record.HasLinks).
	LinkedAt consent.Time
	Newest   consent.Time
	Index    uint64
}

// PermissionDetails is the recorded state of a permission.
type PermissionDetails struct {
	Permission string
	Consent
}

// MarkDetails is the readable form of a mark: the latest time of one kind of event, such as a
// withdrawal, in one scope.
type MarkDetails struct {
	Kind MarkKind
	Over event.NameKind // the kind of Name; zero for a global mark
	Name string
	At   consent.Time
}

// Expand returns the record in readable form. If a permission has several consents, it shows the
// latest proven and confirmed one, or else the latest proven one, or else the latest.
func (r Record) Expand(names *event.Names) Details {
	details := Details{
		Permissions:     r.permissionDetails(names),
		Attributes:      r.currentAttributes(),
		AuthorisedUntil: consent.Time(r.fact(factAuthorised, 0)),
		ErasedAt:        r.ErasedAt(),
		SuppressedAt:    r.SuppressedAt(),
		RestrictedAt:    r.RestrictedAt(),
		LinkedAt:        r.LinkedAt(),
		Newest:          r.Newest(),
		Index:           r.Index(),
	}

	for _, word := range r.facts() {
		kind, id, at := factOf(word)
		switch {
		case kind == factAuthorised && id != 0 && consent.Time(at) == event.MaxTime:
			// MaxTime means that the guardian authorized this permission by name. Other values are
			// refusals or exceptions to AuthorisedUntil, and aren't listed.
			_, name := names.Name(id)
			details.Authorised = append(details.Authorised, name)
		case kind.isMark():
			over, name := names.Name(id)
			mark := MarkDetails{MarkKind(kind), over, name, consent.Time(at)}
			details.Marks = append(details.Marks, mark)
		}
	}
	return details
}

// permissionDetails returns every permission that has a recorded state.
func (r Record) permissionDetails(names *event.Names) (list []PermissionDetails) {
	for i := 1; i <= names.Len(); i++ {
		// No policy is available, so use strict requirements to select the strongest consent.
		strict := policy.Permission{
			ID: event.NameID(i), ProofRequired: true, DoubleOptIn: true, TrustsRecord: true,
		}
		strict.PurposeID, strict.ChannelID = names.Parts(strict.ID)

		kind, name := names.Name(strict.ID)

		// names also contains purposes and channels. Skip them: after a global opt-out, r.Consent
		// would report a state for them too.
		if consent := r.Consent(&strict); kind == event.PermissionName && consent != (Consent{}) {
			list = append(list, PermissionDetails{name, consent})
		}
	}
	return list
}

// currentAttributes returns the known attributes that still apply.
func (r Record) currentAttributes() event.Attributes {
	current := r.attributes().expand()

	// Hide a cleared birth date, which is stored only because it still applies to earlier consents.
	if r.BirthDate() == (event.Date{}) {
		current.BirthDate = nil
	}

	// Report the sale date only if it is known. MinTime is the sentinel for an unknown date.
	soldAt := consent.Time(r.fact(factLastSale, 0))
	if soldAt > event.MinTime && !r.LacksSaleDay() {
		day := soldAt.Std()
		current.LastSale = &event.Date{
			Year: uint16(day.Year()), Month: uint8(day.Month()), Day: uint8(day.Day()),
		}
	}
	return current
}
