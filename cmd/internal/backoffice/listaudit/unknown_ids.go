package listaudit

import (
	"context"
	"errors"
	"strings"

	"github.com/consentd/consentd/client"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

const (
	minPresumed = 100  // a few unknown people are ordinary
	maxPresumed = 1000 // ids to look up
)

// Presumed tracks the people who are allowed without a consent, as by a legitimate interest. Such a
// basis also allows everybody whose id has another format than the records, such as a hash.
type Presumed struct {
	ids       []string // the first maxPresumed
	hasDenial bool     // somebody is denied, although the list has no event for them
}

// Add counts a row.
func (p *Presumed) Add(row *Row) {
	hasConsent := row.Answer.GetAnswer().GetBasis() == consentv1.Basis_BASIS_CONSENT
	switch {
	case row.Rejected != nil, row.Duplicate:
	case !row.IsAllowed():
		p.hasDenial = p.hasDenial || len(row.events) == 0
	case !hasConsent && len(p.ids) < maxPresumed:
		p.ids = append(p.ids, strings.Clone(row.Subject))
	}
}

// HasDenial reports whether the records deny somebody, so that IsEverybody stays false.
func (p *Presumed) HasDenial() bool { return p.hasDenial }

// IsEverybody reports whether many people are allowed without a consent, and the records deny
// nobody. The list's own opt-outs don't count, because they deny under any id.
func (p *Presumed) IsEverybody() bool { return len(p.ids) >= minPresumed && !p.hasDenial }

// AreUnknown reports whether the tenant has records, but none for the first of these people. It is
// false if the caller lacks the role to find out.
func (p *Presumed) AreUnknown(
	ctx context.Context, server *client.Client, tenant string,
) (bool, error) {
	reply, err := serverRecords{Server: server, Tenant: tenant}.count(optional(ctx), p.ids)
	if errors.Is(err, errors.ErrUnsupported) {
		return false, nil
	}
	return reply.GetTenantHasRecords() && reply.GetWithRecord() == 0, err
}
