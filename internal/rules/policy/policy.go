// Package policy parses, checks and binds a tenant's policy document, which declares the tenant's
// permissions and their legal bases (see docs/policy.md).
//
// [Parse] compiles a document into a [Policy], and rejects settings that can never allow anything.
// For that check it needs the decision table of package rules, which imports this package. So the
// table is passed in as a [Table], and callers use rules.ParsePolicy. [Policy.Bind] then assigns
// the interned names that records refer to. A policy is immutable, and is read without locks.
//
// Replicas parse stored documents again after each restart. A document that was accepted under a
// rules version must therefore keep its meaning under that version.
package policy

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/tcf"
)

// These durations are in milliseconds, like the durations of a Permission.
const (
	Minute = 60 * 1000
	Day    = 24 * 60 * Minute
)

// Policy is a tenant's compiled policy document. It is immutable.
type Policy struct {
	Version     int64 // assigned by the store, starting at 1
	KeepCase    bool  // ids that are email addresses are neither trimmed nor lowercased
	TCF         TCF   // the tenant's TCF registration
	Controller  Texts // the company's name and address, for letters
	Permissions []Permission
	Warnings    []Fault // valid settings that are probably mistakes; at most 100
	// Undecided lists up to 100 optional keys that the author should set explicitly. Their defaults
	// are safe, so they are reported only by policy validation.
	Undecided []Fault
	// Vendors holds the registrations of the other vendors that a check may name. It is nil without
	// the key tcf.vendors.
	Vendors *tcf.Registry

	table Table // the table that the document was checked against

	// byName and byID are indexes into Permissions. byID is valid only in a bound policy.
	byName map[string]int
	byID   map[event.NameID]int
	// formerKinds maps each channel of earlier policy versions to a bitmask of its kinds (see
	// Replacing).
	formerKinds map[string]uint16
	// declaredTogether holds the pairs of permissions that coexisted in an earlier version (see
	// pairsOfPermissions).
	declaredTogether map[[2]string]bool
	// lastDeclared describes the last earlier version with each permission (see ReplacingAt).
	lastDeclared map[string]Retirement
	// successors maps each renamed permission to its replacements (see SameAddress).
	successors map[event.NameID][]ScopeID
	// retiredAt has the time of removal of each permission that WithRetired has appended.
	retiredAt []consent.Time
}

// ProofNotKept is the KeepProofFor value that makes an erasure delete the proof of consent
// immediately.
const ProofNotKept = -1

// ScopeID identifies a permission, purpose or channel. For a permission, PurposeID identifies its
// purpose. Otherwise it equals ID.
type ScopeID struct{ ID, PurposeID event.NameID }

// Permission returns the named permission, or nil if p is nil or doesn't declare it. It uses the
// index built during parsing and binding.
func (p *Policy) Permission(name string) *Permission {
	if p == nil {
		return nil
	}
	if i, ok := p.byName[name]; ok {
		return &p.Permissions[i]
	}
	return nil
}

// PermissionByID returns the permission with the given NameID, or nil if p doesn't declare it. p
// must be bound.
func (p *Policy) PermissionByID(id event.NameID) *Permission {
	if i, ok := p.byID[id]; ok {
		return &p.Permissions[i]
	}
	return nil
}

// HasBasis reports whether the permission lists b as a legal basis.
func (p *Permission) HasBasis(b consent.Basis) bool { return slices.Contains(p.Bases, b) }

// NeedsDeviceConsent reports whether the permission accesses the person's device, and isn't
// strictly necessary. Sec. 25 TDDDG, Art. 5(3) ePrivacy.
func (p *Permission) NeedsDeviceConsent() bool {
	return p.TerminalEquipment && !p.StrictlyNecessary
}

// Bind returns a copy of the policy with its version and NameIDs set. It also returns n extended
// with the policy's names. It returns ErrTooManyNames if the NameIDs run out.
func (p *Policy) Bind(version int64, n *event.Names) (*Policy, *event.Names, error) {
	scope := event.Scope{Permissions: make([]string, len(p.Permissions))}
	for i := range p.Permissions {
		scope.Permissions[i] = p.Permissions[i].Name
	}
	names, err := n.AddScope(scope)
	if err != nil {
		return nil, n, err
	}

	bindings := make(map[string]Binding, len(p.Permissions))
	for _, permission := range scope.Permissions {
		id := names.ID(event.PermissionName, permission)
		purpose, channel := names.Parts(id)
		bindings[permission] = Binding{id, purpose, channel}
	}

	bound, err := p.BindTo(version, bindings)
	if err != nil {
		return nil, n, err
	}
	return bound.WithNames(nil, names), names, nil
}

// Binding holds the NameIDs of a permission, its purpose and its channel.
type Binding struct{ ID, PurposeID, ChannelID event.NameID }

// BindTo is like Bind, but uses NameIDs assigned by another process. It returns an error if a
// permission's binding is missing or invalid.
func (p *Policy) BindTo(version int64, bindings map[string]Binding) (*Policy, error) {
	bound := *p
	bound.Version = version
	bound.Permissions = slices.Clone(p.Permissions)

	for i := range bound.Permissions {
		permission := &bound.Permissions[i]

		// An opt-out may target the permission, its purpose or its channel, so each needs a NameID.
		// A permission without a channel must have a zero ChannelID, or an unrelated channel's
		// opt-outs would apply to it.
		numbers := bindings[permission.Name]
		hasChannel := permission.Channel != ""
		if numbers.ID == 0 || numbers.PurposeID == 0 || (numbers.ChannelID != 0) != hasChannel {
			return nil, fmt.Errorf("the permission %q has a missing or invalid name binding",
				permission.Name)
		}

		permission.ID = numbers.ID
		permission.PurposeID = numbers.PurposeID
		permission.ChannelID = numbers.ChannelID
		permission.Prepare(p.table)
	}

	bound.index()
	return &bound, nil
}

// index fills byName and byID.
func (p *Policy) index() {
	p.byName = make(map[string]int, len(p.Permissions))
	p.byID = make(map[event.NameID]int, len(p.Permissions))
	for i := range p.Permissions {
		p.byName[p.Permissions[i].Name] = i
		p.byID[p.Permissions[i].ID] = i
	}
}

// CarriesMarketing reports whether a basis can allow direct marketing.
func CarriesMarketing(b consent.Basis) bool { return b == consent.BasisConsent || Advertises(b) }

// Advertises reports whether a basis can allow direct marketing without consent.
func Advertises(b consent.Basis) bool {
	return b == consent.BasisExistingCustomer || b == consent.BasisLegitimateInterest ||
		b == consent.BasisPresumedConsent
}

// IsSubjectToOptOut reports whether a person's opt-out can rule out a basis.
func IsSubjectToOptOut(b consent.Basis) bool {
	return CarriesMarketing(b) || b == consent.BasisPublicTask
}

// FindScope returns the index of a name in a sorted list, such as SameAddress or Former.
func FindScope(scopes []ScopeID, id event.NameID) (index int, found bool) {
	return slices.BinarySearchFunc(scopes, id,
		func(s ScopeID, id event.NameID) int { return cmp.Compare(s.ID, id) })
}

// TCF is a tenant's registration in the IAB Transparency and Consent Framework. Purposes are stored
// as bitmasks, where bit n represents purpose n.
type TCF struct {
	Vendor    int  // the id in the Global Vendor List; 0 for none
	Publisher bool // the tenant is the publisher itself
	Consent   uint32
	Interest  uint32
	Flexible  uint32
}

// Tenant is the state of a tenant at a revision. It is immutable.
type Tenant struct {
	Name   string
	Number uint32       // identifies the tenant in stored records
	Names  *event.Names // maps permission, purpose and channel names to the NameIDs in records
	Policy *Policy      // the newest version, or nil if there is none
	Epoch  uint64       // Number and the NameIDs are valid only within this epoch
}

// KeepsCase reports whether subjectid.Normalize leaves email addresses as they are. t may be nil.
func (t *Tenant) KeepsCase() bool { return t != nil && t.Policy != nil && t.Policy.KeepCase }

// Table is the decision table, as far as a policy depends on it.
type Table interface {
	// Faults returns the reasons why basis can never allow p.
	Faults(p *Permission, basis consent.Basis) []string
	// Candidates returns the rules that can match under p's settings.
	Candidates(p *Permission) Candidates
}

// Candidates holds a set of a Table's rules for each basis. The common rules are under BasisNone.
type Candidates [consent.BasisPublicTask + 1]uint64

// Prepared caches the rules that can match under a permission's settings, so that rules.Decide can
// skip the others. A bound permission must therefore not be modified. A test that changes the
// settings of a copy must reset the copy's Prepared.
type Prepared struct {
	rules Candidates
	isSet bool
}

// Equal always returns true, so that comparisons of permissions ignore this cached data.
func (Prepared) Equal(Prepared) bool { return true }

// Prepare precomputes the policy-dependent part of each rule's condition. Only a policy that wasn't
// parsed lacks a table.
func (p *Permission) Prepare(t Table) {
	if t != nil {
		p.Prepared = Prepared{rules: t.Candidates(p), isSet: true}
	}
}

// Candidates returns the prepared rules, or nil if the permission isn't prepared.
func (p *Permission) Candidates() *Candidates {
	if !p.Prepared.isSet {
		return nil
	}
	return &p.Prepared.rules
}
