package policy

import "github.com/consentd/consentd/consent"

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
