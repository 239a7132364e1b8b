package policy

import (
	"slices"
	"strconv"
	"time"

	"github.com/consentd/consentd/internal/rules/vendorlines"
	"github.com/consentd/consentd/internal/rules/version"
	"github.com/consentd/consentd/tcf"
	"go.yaml.in/yaml/v3"
)

// parseAbridged is a fast path that parses most vendor entries without the YAML parser (see package
// vendorlines). It returns false if there are errors, or if the result could differ from a full
// parse.
func parseAbridged(document []byte, rules version.Rules, t Table) (p *parser, ok bool) {
	if len(document) > maxPolicyBytes {
		return nil, false
	}
	abridged, omitted := vendorlines.Abridge(document)
	if len(omitted) == 0 {
		return nil, false
	}

	// Before UntimedConsentRules, the keys "since" and "flexible_since" must be rejected as
	// unknown. Fall back to the full parser to do so.
	for _, entries := range omitted {
		isTooOld := rules < version.UntimedConsentRules
		if isTooOld && slices.ContainsFunc(entries, vendorlines.HasVersions) {
			return nil, false
		}
	}

	p = newParser(rules, t)
	p.omittedVendors = omitted
	p.parse(abridged)

	// The parser consumes the lines that Abridge cut from tcf.vendors. Any left over only looked
	// like vendor entries and belong elsewhere in the document, so a full parse is required.
	return p, len(p.Faults) == 0 && len(p.omittedVendors) == 0
}

// vendors parses tcf.vendors, which maps vendor ids to their registrations.
func (p *parser) vendors(n node) {
	if n.IsNull() {
		p.policy.Vendors = tcf.NewRegistry(nil)
		return
	}

	var all []tcf.Registration
	isBlock := n.Style&yaml.FlowStyle == 0
	p.Mapping(n, func(key, value node) bool {
		id := p.vendorID(key)
		entry := p.vendorEntry(value)
		entry.ID = id
		all = append(all, entry)

		if isBlock {
			all = append(all, p.omittedVendors[key.Line]...)
			delete(p.omittedVendors, key.Line)
		}
		return true
	})
	p.policy.Vendors = tcf.NewRegistry(all)

	// The duplicate check in p.Mapping doesn't see the entries that bypassed the YAML parser. This
	// error makes ParsePolicyBy fall back to a full parse, which reports duplicates with line
	// numbers.
	if p.omittedVendors != nil && hasDuplicateVendor(all) {
		p.Add(n, "a vendor is listed twice")
	}
}

func hasDuplicateVendor(all []tcf.Registration) bool {
	var seen [(maxVendor + 1) / 64]uint64
	for i := range all {
		word, bit := all[i].ID/64, uint64(1)<<(all[i].ID%64)
		if seen[word]&bit != 0 {
			return true
		}
		seen[word] |= bit
	}
	return false
}

// vendorID parses a mapping key as a vendor id, or returns 0. The key may be quoted, as in JSON.
func (p *parser) vendorID(key node) int {
	id, err := strconv.Atoi(key.Value)
	isCanonical := err == nil && strconv.Itoa(id) == key.Value
	if !isCanonical || id < 1 || id > maxVendor {
		p.Add(key, "invalid vendor id %s: use a Global Vendor List id from 1 to %d",
			key.Describe(), maxVendor)
		return 0
	}
	return id
}

// vendorEntry parses a vendor's registration. Unlike the tenant's, it may list no purposes, because
// some vendors register only special purposes.
func (p *parser) vendorEntry(n node) (entry tcf.Registration) {
	var lists TCF
	set := map[string]node{}
	known := keys{
		"consent":  into(&lists.Consent, p.optionalPurposes),
		"interest": into(&lists.Interest, p.optionalPurposes),
		"flexible": into(&lists.Flexible, p.optionalPurposes),
		"deleted":  into(&entry.Deleted, p.deletionDate),
	}.Noting(set)
	p.addKeysSince(version.UntimedConsentRules, known, keys{
		"since":          into(&entry.Since, p.listVersions),
		"flexible_since": into(&entry.FlexibleSince, p.listVersions),
	})
	if p.Object(n, known) {
		p.checkRegisteredBases(&lists, set)
	}

	entry.Consent = tcf.Purposes(lists.Consent)
	entry.Interest = tcf.Purposes(lists.Interest)
	entry.Flexible = tcf.Purposes(lists.Flexible)
	return entry
}

// optionalPurposes is like iabPurposes, but accepts an empty list, as the Global Vendor List does.
func (p *parser) optionalPurposes(n node) (set uint32, ok bool) {
	if n.Kind == yaml.SequenceNode && len(n.Content) == 0 {
		return 0, true
	}
	return p.iabPurposes(n)
}

// listVersions reads a mapping from purposes to versions of the Global Vendor List.
func (p *parser) listVersions(n node) (versions vendorlines.Versions, ok bool) {
	ok = p.Mapping(n, func(key, value node) bool {
		// The key may be quoted, as in JSON.
		purpose, err := strconv.Atoi(key.Value)
		isCanonical := err == nil && strconv.Itoa(purpose) == key.Value
		if !isCanonical || purpose < 1 || purpose > vendorlines.LastPurpose {
			p.Add(key, "invalid purpose %s: use a number from 1 to %d", key.Describe(),
				vendorlines.LastPurpose)
			return false
		}

		number, ok := p.Integer(value, 1, vendorlines.LastVersion)
		versions[purpose] = uint16(number)
		return ok
	})
	return versions, ok
}

func (p *parser) deletionDate(n node) (time.Time, bool) {
	date, ok := vendorlines.ParseDate(n.Value)
	if !ok {
		p.Add(n, "expected a deletion date, found %s: use the format 2026-05-28",
			n.Describe())
	}
	return date, ok
}

// compareOwnEntry warns if the tenant's entry in tcf.vendors conflicts with its top-level
// registration. The top-level registration wins, because permissions are validated against it.
func (p *parser) compareOwnEntry(vendorsKey node) {
	if p.policy.Vendors == nil {
		return
	}
	own := &p.policy.TCF
	listed, isListed := p.policy.Vendors.Lookup(own.Vendor)
	if !isListed {
		return
	}

	otherBasis := own.Consent&^uint32(listed.Consent) | own.Interest&^uint32(listed.Interest)
	if unregistered := otherBasis | own.Flexible&^uint32(listed.Flexible); unregistered != 0 {
		p.warnings.Add(vendorsKey, "the entry for your own vendor %d differs from the top-level "+
			"tcf key for %s: update tcf.consent, tcf.interest and tcf.flexible, which take "+
			"precedence", own.Vendor,
			purposesText(unregistered))
	}
	if !listed.Deleted.IsZero() {
		p.warnings.Add(vendorsKey, "your own vendor %d is deleted from the Global Vendor List as "+
			"of %s, but its registration under tcf still applies: renew it, or remove it",
			own.Vendor,
			listed.Deleted.Format(time.DateOnly))
	}
}
