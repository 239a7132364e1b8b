package impact

import "github.com/consentd/consentd/consent"

// Questions returns every combination of check parameters, the default first. A preview must
// compare all of them, because no single one allows the most: a country's rules may favor consumers
// or businesses, and a change may matter only for goods that aren't similar.
func Questions() [4]consent.Question {
	return [...]consent.Question{
		{},
		MostPermissive(),
		{SimilarGoods: true},
		{SubjectType: consent.Business},
	}
}

// MostPermissive returns the check parameters that are most likely to result in an ALLOW. Other
// Questions may allow a person whom these parameters deny.
func MostPermissive() consent.Question {
	return consent.Question{SubjectType: consent.Business, SimilarGoods: true}
}

// dependsOnQuestion reports whether check parameters can affect a permission, which may be nil.
// They never affect a consent.
func dependsOnQuestion(p *consent.Permission) bool {
	return p != nil && (len(p.Bases) > 1 || !p.HasBasis(consent.BasisConsent))
}
