package impact

import (
	"slices"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
)

// Questions returns every combination of check parameters, the default first. A preview must
// compare all of them, because no single one allows the most: a country's rules may favor consumers
// or businesses, and a change may matter only for goods that aren't similar.
func Questions() [4]rules.Question {
	return [...]rules.Question{
		{},
		MostPermissive(),
		{SimilarGoods: true},
		{SubjectType: consent.Business},
	}
}

// MostPermissive returns the check parameters that are most likely to result in an ALLOW. Other
// Questions may return ALLOW where these parameters return DENY.
func MostPermissive() rules.Question {
	return rules.Question{SubjectType: consent.Business, SimilarGoods: true}
}

// WithoutRecord returns the permissions that a person without a record gains and loses by a change
// of the policy, sorted. Neither list is nil. These answers don't depend on the time.
func WithoutRecord(from, to *policy.Policy) (allowed, denied []string) {
	compared := New(from, to)
	compared.Add(nil, nil, rules.Question{}, event.MinTime)

	allowed, denied = []string{}, []string{}
	for flip := range compared.Flips {
		if flip.To.Allows() {
			allowed = append(allowed, flip.Permission)
		} else {
			denied = append(denied, flip.Permission)
		}
	}
	slices.Sort(allowed)
	slices.Sort(denied)
	return allowed, denied
}

// dependsOnQuestion reports whether check parameters can affect a permission, which may be nil.
// They never affect a consent.
func dependsOnQuestion(p *policy.Permission) bool {
	return p != nil && (len(p.Bases) > 1 || !p.HasBasis(consent.BasisConsent))
}
