package policy

import (
	"unsafe"

	"github.com/consentd/consentd/consent"
)

// Table is the decision table, as far as a policy depends on it.
type Table interface {
	// Faults returns the reasons why basis can never allow p.
	Faults(p *Permission, basis consent.Basis) []string
	// Candidates returns the rules that can match under p's settings.
	Candidates(p *Permission) Candidates
}

// Candidates holds a set of a Table's rules for each basis. The common rules are under BasisNone.
type Candidates [consent.BasisPublicTask + 1]uint64

// Prepared caches the rules that can match under the policy, so that Decide can skip the others. It
// is valid until the permission is modified.
type Prepared struct {
	rules Candidates
	// from is a copy of the permission when rules was computed, for detecting later changes.
	from *Permission
}

// Equal always returns true, so that comparisons of permissions ignore this cached data.
func (Prepared) Equal(Prepared) bool { return true }

// Prepare precomputes the policy-dependent part of each rule's condition. Only a policy that wasn't
// parsed lacks a table.
func (p *Permission) Prepare(t Table) {
	if t != nil {
		from := *p
		p.Prepared = Prepared{t.Candidates(p), &from}
	}
}

// Candidates returns the prepared rules, or nil if the caller constructed or modified the
// permission through its exported fields.
func (p *Permission) Candidates() *Candidates {
	if from := p.Prepared.from; from != nil && p.rawBytes() == from.rawBytes() {
		return &p.Prepared.rules
	}
	return nil
}

// rawBytes returns the raw bytes of the struct fields that precede Prepared, for detecting
// modifications. Changes inside a slice or map go undetected, so rule.policy callbacks must not
// read their contents.
func (p *Permission) rawBytes() string {
	return unsafe.String((*byte)(unsafe.Pointer(p)), unsafe.Offsetof(p.Prepared))
}
