package policy

import (
	"fmt"
	"slices"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/lib/yamldoc"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/version"
)

// checkBases rejects bases that can never allow anything, and requires consent to be listed first.
func (p *parser) checkBases(d *draft) {
	if len(d.Bases) == 0 {
		p.Add(d.at("bases"), "the permission %s has no basis, so it would always be denied: list "+
			"at least one under bases", d.Name)
		return
	}

	if d.HasBasis(consent.BasisConsent) && d.Bases[0] != consent.BasisConsent {
		p.Add(d.at("consent"), "consent is listed after %s, but another basis must not override "+
			"a refusal: list consent first", d.Bases[0])
	}

	for _, b := range d.Bases {
		faults := p.policy.table.Faults(&d.Permission, b)
		isOnlyForMarketing := b == consent.BasisExistingCustomer ||
			b == consent.BasisPresumedConsent
		if isOnlyForMarketing && !d.DirectMarketing {
			faults = append(faults, "it only applies to direct marketing (Sec. 7 UWG): set "+
				"direct_marketing: true, or remove the basis")
		}
		for _, fault := range faults {
			p.Add(d.at(b.String()), "%s can't be based on %s: %s", d.Name, b, fault)
		}
	}
}

// checkPermission rejects contradictory settings that don't depend on a particular basis.
func (p *parser) checkPermission(d *draft) {
	// Count only declared marketing. Leaving direct_marketing unset (MayBeMarketing) causes at most
	// a warning: see addWarnings.
	isMarketing := d.DirectMarketing || d.ProfilingForMarketing || d.ProfiledAdsOnline
	isExempt := d.ErasureExemption != "" || d.RestrictionExemption != ""
	refuse := func(key, message string) { p.Add(d.at(key), "%s", message) }

	// Direct marketing without channels is valid from RetractionRules on. Keep rejecting it under
	// UnversionedRules: the set of documents that a rules version accepts must never change.
	if d.DirectMarketing && d.Kind == event.KindNone && p.rules < version.RetractionRules {
		refuse("direct_marketing",
			"direct marketing needs channels, because the rules of Sec. 7 UWG depend on them: "+
				"list them under channels")
	}

	if d.ProfiledAdsOnline && !d.ProfilingForMarketing {
		refuse("profiled_ads_online",
			"profiled ads must be declared as profiling for marketing (Art. 21(2) GDPR): "+
				"set profiling_for_marketing: true")
	}
	if d.ProfiledAdsOnline && d.SpecialCategory {
		refuse("special_category",
			"profiled ads on an online platform must not use special categories of data (Art. "+
				"26(3) DSA), so no basis can allow "+d.Name+": remove special_category or "+
				"profiled_ads_online")
	}

	if d.OverridingGround != "" && isMarketing {
		refuse("overriding_grounds",
			"objections to marketing can't be overridden (Art. 21(3) GDPR): remove this key")
	}
	if isExempt && isMarketing {
		refuse("exempt_from",
			"no exemption of Art. 17(3) or 18(2) GDPR applies to marketing: remove exempt_from")
	}

	// A permission with consent among its bases can't be exempt from erasure. An erasure deletes
	// consents, and may delete the events that keep its other bases from applying (see
	// isExemptFromErasure). An exemption from restriction is fine, because that deletes nothing.
	if d.ErasureExemption != "" && d.HasBasis(consent.BasisConsent) {
		refuse("exempt_from",
			"a permission that lists consent can't be exempt from erasure (Art. 17(1)(b) GDPR): "+
				"declare a separate purpose without consent for the data that must be retained")
	}
}

// checkRetention rejects forget_after if deleting a record could turn DENY into ALLOW, or could
// remove a valid consent. It warns if the key would never delete anything.
func (p *parser) checkRetention(d *draft) {
	at := d.at("forget_after")
	switch {
	case d.ForgetAfter == 0:
	case !slices.Equal(d.Bases, []consent.Basis{consent.BasisConsent}):
		p.Add(at, "%s may be allowed without consent, so its opt-outs must be retained: set "+
			"forget_after only where bases is [consent]", d.Name)
	case d.ExpiresAfter == 0:
		p.Add(at, "the consents to %s never expire, so they must be retained: add expires_after, "+
			"or remove this key", d.Name)
	case d.ForgetAfter < d.ExpiresAfter:
		p.Add(at, "consents to %s are valid for %s, but would be deleted earlier: set "+
			"forget_after to at least expires_after",
			d.Name, yamldoc.FormatDuration(d.ExpiresAfter))
	case d.DoubleOptIn || d.Once || d.DormantAfter != 0:
		p.warnings.Add(at, "this key never deletes an id that has events for %s: with "+
			"double_opt_in, once or dormant_after, a later confirmation or use may refer to an "+
			"old consent", d.Name)
	}
}

// unusedKeys maps each ineffective key to its error message, and each effective key to "". A key
// set on a purpose only needs to be effective for one of its channels.
type unusedKeys map[node]string

// add records which of a permission's keys have no effect, because a setting that they depend on is
// missing.
func (k unusedKeys) add(d *draft, rules version.Rules) {
	add := func(key string, isSet, hasEffect bool, needs string) {
		if !isSet {
			return
		}

		// A key set on a purpose is visited once per channel. If it has an effect on any channel,
		// clear its error for good.
		at := d.at(key)
		if hasEffect {
			k[at] = ""
		} else if _, isKnown := k[at]; !isKnown {
			k[at] = "this key has no effect without " + needs + ": add that, or remove this key"
		}
	}
	addFor := func(b consent.Basis, key string, isSet bool) {
		add(key, isSet, d.HasBasis(b), b.String()+" among the bases")
	}

	// A key with its default value is treated as unset. proof_required defaults to true.
	addFor(consent.BasisConsent, "double_opt_in", d.DoubleOptIn)
	addFor(consent.BasisConsent, "proof_required", !d.ProofRequired)
	addFor(consent.BasisConsent, "expires_after", d.ExpiresAfter > 0)
	addFor(consent.BasisConsent, "ask_again_after", d.AskAgainAfter > 0)
	addFor(consent.BasisConsent, "keep_proof_for", d.KeepProofFor != 0)
	addFor(consent.BasisConsent, "once", d.Once)
	addFor(consent.BasisConsent, "ends_with_contract", d.EndsWithContract)
	addFor(consent.BasisConsent, "dormant_after", d.DormantAfter > 0)

	addFor(consent.BasisExistingCustomer, "customer_for", d.CustomerFor > 0)
	addFor(consent.BasisContract, "necessary_for_contract", d.NecessaryForContract)
	addFor(consent.BasisLegitimateInterest, "notice_at_collection", d.NoticeAtCollect)
	addFor(consent.BasisLegitimateInterest, "assessment", d.Assessment != "")
	addFor(consent.BasisPresumedConsent, "presumed_consent_grounds", d.PresumedGrounds != "")
	addFor(consent.BasisLegalObligation, "statute", d.Statute != "")

	add("confirm_within", d.ConfirmWithin > 0, d.DoubleOptIn, "double_opt_in: true")
	add("confirm_by_reference", d.ConfirmByReference, d.DoubleOptIn, "double_opt_in: true")
	add("strictly_necessary", d.StrictlyNecessary, d.TerminalEquipment, "terminal_equipment: true")

	// The "relationships" key limits the basis legitimate_interest. From rules version
	// ReplayTimeRules on, it also limits presumed_consent.
	hasInterest := d.HasBasis(consent.BasisLegitimateInterest)
	limitsPresumed := rules >= version.ReplayTimeRules && d.HasBasis(consent.BasisPresumedConsent)
	add("relationships", d.Relationships != 0, hasInterest || limitsPresumed,
		"legitimate_interest or presumed_consent among the bases")

	// Compelling grounds override an objection only for these two bases. Art. 21(1) GDPR.
	canOverride := hasInterest || d.HasBasis(consent.BasisPublicTask)
	add("overriding_grounds", d.OverridingGround != "", canOverride,
		"legitimate_interest or public_task among the bases")

	// Skip the consent basis, for which article9Grounds has already rejected any entry.
	for b := consent.BasisExistingCustomer; b <= consent.BasisPublicTask; b++ {
		add("article_9_grounds."+b.String(), d.Article9Ground[b] != "",
			d.SpecialCategory && d.HasBasis(b),
			"special_category: true and "+b.String()+" among the bases")
	}
}

// addWarnings warns about settings that are probably mistakes. They can't be errors, because a
// document that was once accepted must remain valid in all later versions.
func (p *parser) addWarnings(d *draft) {
	// If no basis can allow marketing, as with order emails based on a contract, omitting
	// direct_marketing has no effect (see marketingRule).
	if d.MayBeMarketing && d.carriesMarketing() {
		p.warnings.Add(d.key, "the policy doesn't say whether %s is direct marketing. An "+
			"objection to marketing or a suppression denies it, but the rules for advertising by "+
			"%s aren't applied: set direct_marketing to true or false", d.Name, d.Kind)
	}

	// The default is safe, so only policy validation mentions it.
	if d.GPCByDefault {
		p.undecided.Add(d.at("profiling_for_marketing"), "%s makes profiles for marketing, so it "+
			"honors Global Privacy Control by default: write gpc: objection, or gpc: ignore",
			d.Purpose)
	}

	// The author may expect expires_after to apply to every basis. existing_customer needs no
	// warning if customer_for limits it.
	if d.ExpiresAfter == 0 {
		return
	}
	for _, b := range d.Bases {
		switch {
		case b == consent.BasisExistingCustomer && d.CustomerFor == 0:
			p.warnings.Add(d.at("expires_after"), "expires_after only limits consent, so %s "+
				"never expires on existing_customer: set customer_for: %s to limit the time "+
				"after the last sale", d.Name, yamldoc.FormatDuration(d.ExpiresAfter))
		case b != consent.BasisConsent && b != consent.BasisExistingCustomer:
			p.warnings.Add(d.at("expires_after"), "expires_after only limits consent, so %s "+
				"never expires on %s", d.Name, b)
		}
	}
}

// carriesMarketing reports whether any basis of the permission can allow direct marketing.
func (p *Permission) carriesMarketing() bool {
	return slices.ContainsFunc(p.Bases, CarriesMarketing)
}

// Error lists the errors in a policy document, sorted by line. After 100 errors, a final
// entry reports how many were omitted.
type Error struct{ Faults []Fault }

// Fault is an error or warning at a position in a policy document.
type Fault struct {
	Line, Column int // 1-based
	// Path is the key path, such as "purposes.newsletter.bases[1]". It is empty for the whole
	// document.
	Path    string
	Message string // the problem and how to fix it
}

// String formats the fault as "line N: path: message".
func (f Fault) String() string {
	if f.Path == "" {
		return fmt.Sprintf("line %d: %s", f.Line, f.Message)
	}
	return fmt.Sprintf("line %d: %s: %s", f.Line, f.Path, f.Message)
}

// Error lists the errors, one per line.
func (e *Error) Error() string {
	text := "invalid policy"
	// The list has at most 101 entries, so concatenation is cheap enough.
	for _, f := range e.Faults {
		text += "\n" + f.String()
	}
	return text
}
