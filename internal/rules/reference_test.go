package rules

import (
	"slices"
	"strings"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
)

// refCase holds the state of one decision in the reference implementation.
type refCase struct {
	*refFacts
	p     *policy.Permission
	q     Question
	now   consent.Time
	basis consent.Basis
	grant *refGrant // the effective grant, or nil
	// blockedBy is the denial reason for every basis except consent. It is set when a later consent
	// overrides one of rows 4 to 6.
	blockedBy string
	consents  bool // true if the consent basis currently allows
	// signalAt is the time of the recorded signal that the permission honors, unless it is lifted.
	signalAt consent.Time

	history []event.Event
}

// newRefCase folds a history, and chooses the effective grant.
func newRefCase(
	p *policy.Permission, history []event.Event, q Question, now consent.Time,
) *refCase {
	c := &refCase{refFacts: refFold(p, history), p: p, q: q, now: now, history: history}
	c.signalAt = c.applyRecordedSignal()
	c.grant = c.effectiveGrant()
	if c.signalAt != 0 {
		c.skipGrantsOfUnknownAge()
	}
	return c
}

// refRow is a row of the decision table. Its condition returns the reason if the row matches, and
// "" otherwise.
type refRow struct {
	number    int
	bases     []consent.Basis // nil for every basis
	condition func(c *refCase) string
}

func when(condition bool, reason string) string {
	if condition {
		return reason
	}
	return ""
}

const (
	refUndeliverable = 60  // between rows 6 and 7
	refCountry       = 120 // between rows 12 and 13
)

var refCommonRows = []refRow{
	{2, nil, func(c *refCase) string {
		if !c.p.ProfiledAdsOnline {
			return ""
		}
		return firstOf(when(c.minor(), "MINOR_PROTECTED"),
			when(c.p.SpecialCategory, "SPECIAL_CATEGORY"))
	}},
	{3, nil, func(c *refCase) string {
		exempt := c.p.ErasureExemption != "" && !c.lists(consent.BasisConsent)
		return when(c.erasedForGood() && !exempt, "ERASED")
	}},
	{4, nil, func(c *refCase) string {
		return c.override(c.times["suppressed"] != 0 &&
			(c.p.DirectMarketing || c.p.ProfilingForMarketing),
			c.hasLaterConsent(c.times["suppressed"]), "SUPPRESSED")
	}},
	{5, nil, func(c *refCase) string {
		at := c.times["restricted"]
		return c.override(at != 0 && c.p.RestrictionExemption == "",
			c.grant != nil && c.grant.at > at && c.grant.overrides, "RESTRICTED")
	}},
	{6, nil, func(c *refCase) string {
		at := c.marketingObjection()
		return c.override(at != 0, c.hasLaterConsent(at) && c.consentsToProfiling(),
			"OBJECTED_MARKETING")
	}},
	{refUndeliverable, nil, func(c *refCase) string {
		at := c.times["undeliverable"]
		isClicked := c.p.Kind == event.KindEmail && c.times["clicked"] > at
		return when(c.p.Channel != "" && at != 0 && c.times["deliverable"] <= at && !isClicked,
			"UNDELIVERABLE")
	}},
}

var (
	refConsent        = []consent.Basis{consent.BasisConsent}
	refCustomer       = []consent.Basis{consent.BasisExistingCustomer}
	refInterest       = []consent.Basis{consent.BasisLegitimateInterest}
	refObjectionBases = []consent.Basis{
		consent.BasisConsent, consent.BasisExistingCustomer, consent.BasisPresumedConsent,
		consent.BasisLegitimateInterest, consent.BasisPublicTask,
	}
)

var refRows = []refRow{
	{7, refObjectionBases, func(c *refCase) string {
		return firstOf(
			when(c.denialApplies("withdrawn", ""), "WITHDRAWN"),
			when(c.denialApplies("refused", ""), "REFUSED"),
			when(c.denialApplies("objected to processing", "lifted for processing"), "OBJECTED"))
	}},
	{8, nil, func(c *refCase) string {
		if c.basis == consent.BasisConsent {
			return when(c.p.SpecialCategory && !c.explicit(), "SPECIAL_CATEGORY")
		}
		return when(c.p.SpecialCategory && c.p.Article9Ground[c.basis] == "", "SPECIAL_CATEGORY")
	}},
	{9, nil, func(c *refCase) string {
		fit := c.basis == consent.BasisConsent && c.explicit() ||
			c.basis == consent.BasisContract || c.basis == consent.BasisLegalObligation
		return when(c.p.SignificantDecision && !fit, "AUTOMATED_DECISION")
	}},
	{10, nil, func(c *refCase) string {
		needsConsent := c.p.TerminalEquipment && !c.p.StrictlyNecessary
		return when(needsConsent && c.basis != consent.BasisConsent, "TERMINAL_CONSENT_REQUIRED")
	}},
	{11, refConsent, func(c *refCase) string {
		return when(c.grant != nil && c.isUnderAge(c.grant), "MINOR_NO_GUARDIAN")
	}},
	{12, []consent.Basis{consent.BasisLegitimateInterest, consent.BasisExistingCustomer},
		func(c *refCase) string {
			return when(c.minor() && (c.p.DirectMarketing || c.p.ProfilingForMarketing),
				"MINOR_PROTECTED")
		}},
	{refCountry, nil, func(c *refCase) string {
		return when(c.p.MarketingLaw != nil && c.basis != consent.BasisConsent && !c.isListed(),
			"CHANNEL_CONSENT_REQUIRED")
	}},
	{13, nil, func(c *refCase) string {
		kinds := []string{"email", "sms", "messenger", "fax", "autocall"}
		if !c.p.PushIsNoMail {
			kinds = append(kinds, "push")
		}
		return when(slices.Contains(kinds, c.p.Kind.String()) && c.p.DirectMarketing &&
			c.p.MarketingLaw == nil &&
			c.basis != consent.BasisConsent && c.basis != consent.BasisExistingCustomer,
			"CHANNEL_CONSENT_REQUIRED")
	}},
	{14, nil, func(c *refCase) string {
		fit := c.basis == consent.BasisConsent ||
			c.basis == consent.BasisPresumedConsent && c.business()
		isSalesCall := c.p.Kind == event.KindPhone && c.p.DirectMarketing
		return when(isSalesCall && c.p.MarketingLaw == nil && !fit, "CHANNEL_CONSENT_REQUIRED")
	}},
	{15, refConsent, func(c *refCase) string { return when(c.state() == "unknown", "NO_CONSENT") }},
	{16, refConsent, func(c *refCase) string { return when(c.state() == "requested", "PENDING") }},
	{17, refConsent, func(c *refCase) string { return when(c.state() == "refused", "REFUSED") }},
	{18, refConsent, func(c *refCase) string {
		return when(c.state() == "withdrawn", "WITHDRAWN")
	}},
	{19, refConsent, func(c *refCase) string {
		return when(c.state() == "invalidated", "INVALIDATED")
	}},
	{20, refConsent, func(c *refCase) string {
		return when(c.p.ProofRequired && !c.grant.proven(), "UNPROVEN")
	}},
	{21, refConsent, func(c *refCase) string {
		return when(c.p.DoubleOptIn && !c.grant.confirmed(c), "UNCONFIRMED")
	}},
	{22, refConsent, func(c *refCase) string {
		return when(c.grant.validFrom > c.now, "NOT_YET_VALID")
	}},
	{23, refConsent, func(c *refCase) string {
		own := c.grant.expiresAt != 0 && c.now >= c.grant.expiresAt
		pol := c.p.ExpiresAfter != 0 && int64(c.now) >= int64(c.grant.at)+c.p.ExpiresAfter
		isUsed := c.times["used"] >= c.grant.at || len(c.left()) > 0 &&
			!slices.ContainsFunc(c.left(), func(g *refGrant) bool { return !g.ended })
		over := c.p.Once && isUsed && !c.isUnused() ||
			c.p.EndsWithContract && c.times["no contract"] >= c.grant.at
		return when(own || pol || over, "EXPIRED")
	}},
	{24, refConsent, func(c *refCase) string {
		last := c.grant.at
		if c.times["used"] > last {
			last = c.times["used"]
		}
		return when(c.p.DormantAfter != 0 && int64(c.now-last) > c.p.DormantAfter, "DORMANT")
	}},
	{25, refConsent, func(c *refCase) string {
		return when(c.grant.notice < c.p.NoticeMin, "NOTICE_OUTDATED")
	}},
	{26, refConsent, func(*refCase) string { return "CONSENT" }},
	{27, refCustomer, func(c *refCase) string { return when(c.isCustomer(), "EXISTING_CUSTOMER") }},
	{28, refCustomer, func(*refCase) string { return "EXISTING_CUSTOMER_CONDITIONS" }},
	{29, refInterest, func(c *refCase) string {
		return when(c.p.Assessment == "" || !c.p.NoticeAtCollect, "INTEREST_UNDOCUMENTED")
	}},
	{30, refInterest, func(c *refCase) string {
		return when(!c.hasRelationship(), "NO_RELATIONSHIP")
	}},
	{31, refInterest, func(*refCase) string { return "LEGITIMATE_INTEREST" }},
	{32, []consent.Basis{consent.BasisContract}, func(c *refCase) string {
		return when(c.answers["contract"] && c.p.NecessaryForContract, "CONTRACT")
	}},
	{33, []consent.Basis{consent.BasisContract}, func(*refCase) string { return "NO_CONTRACT" }},
	{34, []consent.Basis{consent.BasisLegalObligation}, func(c *refCase) string {
		return when(c.p.Statute != "", "LEGAL_OBLIGATION")
	}},
	{35, []consent.Basis{consent.BasisVitalInterest},
		func(*refCase) string { return "VITAL_INTEREST" }},
	{35, []consent.Basis{consent.BasisPublicTask}, func(*refCase) string { return "PUBLIC_TASK" }},
	{30, []consent.Basis{consent.BasisPresumedConsent}, func(c *refCase) string {
		return when(c.p.Kind == event.KindPhone && c.business() && c.p.PresumedGrounds != "" &&
			!c.hasRelationship(), "NO_RELATIONSHIP")
	}},
	{35, []consent.Basis{consent.BasisPresumedConsent}, func(c *refCase) string {
		return when(c.p.Kind == event.KindPhone && c.business() && c.p.PresumedGrounds != "",
			"PRESUMED_CONSENT")
	}},
	{36, nil, func(*refCase) string { return "NO_BASIS" }},
}

var (
	refAllows = []int{26, 27, 31, 32, 34, 35}
	refEnds   = []int{7, 11, 16, 17, 18, 19, 21, 22, 23, 24, 25}
)

// refDecision is the reference implementation's equivalent of Decision.
type refDecision struct {
	Allowed       bool
	Reason, Basis string
	Obligations   string
}

// refDecide is the reference implementation of Decide. It evaluates the decision table row by row.
func refDecide(
	p *policy.Permission, history []event.Event, q Question, now consent.Time,
) refDecision {
	c := newRefCase(p, history, q, now)
	if reason := c.commonReason(); reason != "" {
		return refDecision{Reason: reason, Basis: "none"}
	}
	_, reason := c.decideBasis(consent.BasisConsent)
	c.consents = reason == "CONSENT" && c.marketingReason(consent.BasisConsent) == ""
	var denied refDecision
	ended := false
	for _, basis := range p.Bases {
		if ended && basis != consent.BasisExistingCustomer {
			continue
		}
		number, reason := c.decideBasis(basis)
		term, _ := c.termReason()
		ends := slices.Contains(refEnds, number) || !slices.Contains(refAllows, number) &&
			(term != 0 || basis == consent.BasisConsent && (c.hasDenial() || c.hasFault(number)))
		if closed := c.marketingReason(basis); closed != "" && !ends {
			number, reason = 0, closed
			ends = basis == consent.BasisConsent && (c.hasDenial() || c.hasFault(number))
		}
		if slices.Contains(refAllows, number) && p.Unclassified && c.marketingOptOut(basis) != "" {
			denied = refDecision{Reason: "UNCLASSIFIED", Basis: basis.String()}
			continue
		}
		if slices.Contains(refAllows, number) {
			return refDecision{true, reason, basis.String(), refObligations(p, basis)}
		}
		hidesOptOut := slices.Contains(refAsking, denied.Reason) &&
			slices.Contains(refOptOuts, reason) && c.forbidsAsking() &&
			c.allowsWithoutOptOuts(basis)
		if denied.Reason == "" || hidesOptOut {
			denied = refDecision{Reason: reason, Basis: basis.String()}
		}
		ended = ended || ends
	}
	if denied.Reason == "" {
		return refDecision{Reason: "NO_BASIS", Basis: "none"}
	}
	return denied
}

// The reasons in refAsking suggest asking the person for consent, so a reason in refOptOuts may
// replace them.
var (
	refAsking = []string{"NO_CONSENT", "PENDING", "INVALIDATED", "EXPIRED", "DORMANT",
		"NOTICE_OUTDATED", "CHANNEL_CONSENT_REQUIRED"}
	refOptOuts = []string{"SUPPRESSED", "RESTRICTED", "OBJECTED_MARKETING", "WITHDRAWN", "REFUSED",
		"OBJECTED"}
)

// forbidsAsking reports whether the person has an opt-out that extends beyond this permission.
func (c *refCase) forbidsAsking() bool {
	denials := []string{"withdrawn", "refused", "objected to processing"}
	return c.blockedBy != "" || c.marketingReason(consent.BasisConsent) != "" ||
		slices.ContainsFunc(denials, c.refusedElsewhere)
}

// allowsWithoutOptOuts reports whether the rows after row 7 allow a basis.
func (c *refCase) allowsWithoutOptOuts(basis consent.Basis) bool {
	number, _ := c.firstRow(refRows[1:], basis)
	return slices.Contains(refAllows, number)
}

// commonReason returns the reason of the first common row that denies.
func (c *refCase) commonReason() string {
	for _, row := range refCommonRows {
		if reason := row.condition(c); reason != "" {
			return reason
		}
	}
	return ""
}

// hasDenial reports whether consent was ever withdrawn, refused or invalidated.
func (c *refCase) hasDenial() bool {
	return c.times["withdrawn"] != 0 || c.times["refused"] != 0 || c.times["invalidated"] != 0
}

// hasFault reports whether a consent that fails the given row would also fail a later terminal row,
// or leaves a consent request unanswered.
func (c *refCase) hasFault(number int) bool {
	return c.grant != nil && (c.requested || slices.ContainsFunc(refRows, func(row refRow) bool {
		return row.number > number && slices.Contains(refEnds, row.number) &&
			slices.Equal(row.bases, refConsent) && row.condition(c) != ""
	}))
}

func (c *refCase) decideBasis(basis consent.Basis) (number int, reason string) {
	if c.blockedBy != "" && basis != consent.BasisConsent {
		return 0, c.blockedBy
	}
	return c.firstRow(refRows, basis)
}

// firstRow returns the number and reason of the first row in rows that matches for basis.
func (c *refCase) firstRow(rows []refRow, basis consent.Basis) (number int, reason string) {
	c.basis = basis
	for _, row := range rows {
		if len(row.bases) > 0 && !slices.Contains(row.bases, basis) {
			continue
		}
		if reason := row.condition(c); reason != "" {
			if number, term := c.termReason(); number != 0 && slices.Contains(refAllows, row.number) {
				return number, term
			}
			return row.number, reason
		}
	}
	panic("row 36 always matches")
}

// termReason returns row 22 or 23 if the start or expiry that the subject set on the consent
// currently rules out a non-consent basis.
func (c *refCase) termReason() (number int, reason string) {
	if c.basis == consent.BasisConsent || !slices.Contains(refObjectionBases, c.basis) ||
		c.p.ErasureExemption != "" && !c.lists(consent.BasisConsent) {
		return 0, ""
	}
	end := c.deniedEnd
	if c.liftedByName > end {
		end = 0
	}
	// Use the terms of the latest proven and confirmed grant, falling back to the oldest grant.
	at := -1
	for i, g := range c.grants {
		isYes := g.proven() && (!c.p.DoubleOptIn || g.confirmed(c))
		if !g.dropped && isYes {
			end = 0
		}
		if !g.dropped && (at < 0 || isYes) {
			at = i
		}
	}
	if at >= 0 {
		start, own := c.limitsSinceRevocation(at)
		if start > c.now {
			return 22, "NOT_YET_VALID"
		}
		if own != 0 && (end == 0 || own < end) {
			end = own
		}
	}
	if end != 0 && (c.now >= end || end == max(1, c.liftedByName)) {
		return 23, "EXPIRED"
	}
	return 0, ""
}

// limitsSinceRevocation returns a grant's validity period, ignoring terms that a revocation has
// cancelled.
func (c *refCase) limitsSinceRevocation(of int) (from, until consent.Time) {
	from, until = c.limits(of)
	silence := max(1, c.liftedByName)
	isOfInvalid := c.deniedEnd == until || c.deniedEnd == silence && from != 0
	if isOfInvalid && c.deniedEnd >= silence && c.times["invalidated"] != 0 {
		return from, until
	}

	onlyConfirmed := c.p.DoubleOptIn && c.grants[of].confirmedAt != 0
	var limits refGrant
	for _, g := range c.grants[of:] {
		if !g.dropped && g.at >= c.liftedByName && (!onlyConfirmed || g.confirmedAt != 0) {
			limits.limit(g.validFrom, g.expiresAt)
		}
	}
	return limits.validFrom, limits.expiresAt
}

// marketingObjection returns the time of the latest marketing or profiling objection that applies
// to the permission.
func (c *refCase) marketingObjection() (at consent.Time) {
	no := c.times["objected to marketing"]
	if no >= c.times["lifted for marketing"] &&
		(c.p.DirectMarketing || c.p.ProfilingForMarketing) {
		at = no
	}
	no = c.times["objected to profiling"]
	if no >= c.times["lifted for profiling"] && c.p.ProfilingForMarketing {
		at = max(at, no)
	}
	return at
}

func refObligations(p *policy.Permission, basis consent.Basis) string {
	var o []string
	if p.Kind == event.KindPhone || p.DormantAfter != 0 || p.Once {
		o = append(o, "LOG_USE")
	}
	messages := []event.ChannelKind{
		event.KindEmail, event.KindSMS, event.KindMessenger, event.KindFax, event.KindAutocall,
	}
	isMessage := slices.Contains(messages, p.Kind) || p.Kind == event.KindPush && !p.PushIsNoMail
	if basis == consent.BasisExistingCustomer ||
		basis == consent.BasisLegitimateInterest && p.DirectMarketing && isMessage {
		o = append(o, "SHOW_OPT_OUT")
	}
	return strings.Join(o, " ")
}

func (f *refFacts) saidNo(name string) bool {
	yes, known := f.answers[name]
	return known && !yes
}

// isListed reports whether the policy's marketing rule for the subject's country lists the basis.
// If the subject could be either a business or a consumer, the basis must be listed for both.
func (c *refCase) isListed() bool {
	var country [2]byte
	copy(country[:], c.country)
	line, found := c.p.MarketingLaw[country]
	_, known := c.answers["business"]
	wasErased := c.times["erased"] != 0
	isBusiness := c.answers["business"] && c.q.SubjectType == consent.Business
	isConsumer := !c.answers["business"] && c.q.SubjectType != consent.Business &&
		(known || !wasErased)
	return found && (country != [2]byte{} || !wasErased) &&
		(isBusiness || line.Consumers&(1<<c.basis) != 0) &&
		(isConsumer || line.Businesses&(1<<c.basis) != 0)
}

// isCustomer reports whether the subject is an existing customer under Sec. 7(3) UWG and the
// policy.
func (c *refCase) isCustomer() bool {
	lately := c.p.CustomerFor == 0 || c.lastSale > 1 && (!c.p.SaleDayNeeded || !c.saleUndated) &&
		int64(c.now-c.lastSale) < c.p.CustomerFor
	return (c.p.Kind == event.KindEmail || c.p.MarketingLaw != nil) &&
		c.relationship == "customer" && c.answers["sale"] &&
		c.q.SimilarGoods && c.answers["opt-out"] && lately
}

// marketingReason evaluates rows 4 and 6 for a policy that doesn't declare whether the purpose is
// marketing.
func (c *refCase) marketingReason(basis consent.Basis) string {
	return when(c.p.MayBeMarketing, c.marketingOptOut(basis))
}

// marketingOptOut returns the reason for which advertising on a basis would be denied.
func (c *refCase) marketingOptOut(basis consent.Basis) string {
	if basis == consent.BasisContract || basis == consent.BasisLegalObligation ||
		basis == consent.BasisVitalInterest || basis == consent.BasisPublicTask {
		return ""
	}
	closes := func(no consent.Time) bool {
		return no != 0 && (basis != consent.BasisConsent || !c.hasLaterConsent(no))
	}
	objected := c.times["objected to marketing"]
	return firstOf(when(closes(c.times["suppressed"]), "SUPPRESSED"),
		when(objected >= c.times["lifted for marketing"] && closes(objected), "OBJECTED_MARKETING"))
}

func (g *refGrant) proven() bool { return g.hasMethod && g.hasSource && g.hasReference }

func (c *refCase) lists(b consent.Basis) bool { return slices.Contains(c.p.Bases, b) }

func (c *refCase) explicit() bool { return c.grant != nil && c.grant.explicit }

func (c *refCase) business() bool {
	return c.q.SubjectType == consent.Business && c.answers["business"]
}

// override returns reason if the row applies and isn't overridden. If a later consent overrides the
// row, the reason is saved in blockedBy and still denies the other bases.
func (c *refCase) override(applies, overridden bool, reason string) string {
	switch {
	case !applies:
		return ""
	case !overridden || !c.lists(consent.BasisConsent):
		return reason
	}
	c.blockedBy = firstOf(c.blockedBy, reason)
	return ""
}

// denialApplies reports whether an opt-out for the permission applies to the current basis. For
// marketing without consent, opt-outs from other marketing apply too.
func (c *refCase) denialApplies(denial, lift string) bool {
	withoutConsent := []consent.Basis{
		consent.BasisExistingCustomer, consent.BasisLegitimateInterest,
		consent.BasisPresumedConsent,
	}
	if slices.Contains(withoutConsent, c.basis) && c.refusedElsewhere(denial) {
		return true
	}
	at := c.times[denial]
	if at == 0 || lift != "" && c.times[lift] > at {
		return false
	}
	if c.basis == consent.BasisConsent {
		if denial == "withdrawn" {
			return c.grant == nil
		}
		return !c.hasLaterConsent(at)
	}
	if lift == "" && (c.liftedByName > at || c.consents && c.hasLaterConsent(at)) {
		return false
	}
	if c.basis == consent.BasisLegitimateInterest || c.basis == consent.BasisPublicTask {
		return c.p.OverridingGround == "" || c.times["grounds"] <= at
	}
	return true
}

// isLifted reports whether an opt-out was revoked after the given time. Any revocation lifts an
// objection, but a withdrawal or refusal requires a revocation that lists the permission or purpose
// explicitly.
func (f *refFacts) isLifted(denial string, at consent.Time) bool {
	switch denial {
	case "objected to marketing":
		return f.times["lifted for marketing"] > at
	case "objected to processing":
		return f.times["lifted for processing"] > at
	}
	return f.liftedByName > at
}

// refusedElsewhere reports whether the person opted out of other direct marketing over the same
// kind of channel, whether by permission, purpose or channel.
func (c *refCase) refusedElsewhere(denial string) bool {
	if len(c.p.SameAddress) == 0 {
		return false
	}
	named := slices.DeleteFunc(slices.Clone(c.history), func(e event.Event) bool {
		s := e.Scope
		return len(s.Permissions)+len(s.Purposes)+len(s.Channels) == 0 && e.Kind != event.Erased
	})
	kinds := []string{denial}
	if denial == "objected to processing" {
		kinds = append(kinds, "objected to marketing")
	}
	for name, kind := range genKinds {
		purpose, channel := event.SplitPermission(name)
		for _, there := range []policy.Permission{{Name: name, Purpose: "-", Channel: "-"},
			{Name: "-", Purpose: purpose, Channel: "-"}, {Name: "-", Purpose: "-", Channel: channel}} {
			if kind != c.p.Kind || there.Name == c.p.Name || there.Purpose == c.p.Purpose ||
				there.Channel == c.p.Channel {
				continue
			}
			denials := refFold(&there, named)
			if there.Name == name {
				there.Purpose = purpose // a revocation may cover the whole purpose
			}
			lifts := refFold(&there, named)
			for _, denial := range kinds {
				if at := denials.times[denial]; at != 0 && !lifts.isLifted(denial, at) &&
					!c.isLifted(denial, at) && (!c.consents || !c.hasLaterConsent(at)) {
					return true
				}
			}
		}
	}
	return false
}

// state returns "given" if there is a grant, and otherwise the kind of the latest blocking event.
// Ties resolve in the order withdrawn, refused, invalidated.
func (c *refCase) state() string {
	if c.grant != nil {
		return "given"
	}
	state, latest := "unknown", consent.Time(0)
	for _, denial := range []string{"withdrawn", "refused", "invalidated"} {
		if c.times[denial] > latest {
			state, latest = denial, c.times[denial]
		}
	}
	if state == "unknown" && c.requested {
		return "requested"
	}
	return state
}

// erasedForGood reports whether the subject was erased, and nothing recorded since supports a
// listed basis.
func (c *refCase) erasedForGood() bool {
	bought := c.lists(consent.BasisExistingCustomer) && (c.relationship == "customer" ||
		c.answers["sale"] || c.answers["opt-out"]) ||
		c.lists(consent.BasisLegitimateInterest) && (c.relationship == "customer" &&
			c.allows(event.RelationshipCustomer) || c.relationship == "former customer" &&
			c.allows(event.RelationshipFormerCustomer)) ||
		c.lists(consent.BasisPresumedConsent) && c.answers["business"]
	rests := c.lists(consent.BasisConsent) && c.grant != nil &&
		(!c.p.ProofRequired || c.grant.proven()) ||
		c.lists(consent.BasisContract) && c.answers["contract"] ||
		bought && c.lastSale > c.times["erased"]
	return c.times["erased"] != 0 && !rests
}

func (c *refCase) allows(r event.Relationship) bool { return c.p.Relationships&(1<<r) != 0 }

func (c *refCase) hasRelationship() bool {
	if c.p.Relationships == 0 {
		return true
	}
	switch c.relationship {
	case "customer":
		return c.allows(event.RelationshipCustomer)
	case "former customer":
		return c.allows(event.RelationshipFormerCustomer)
	case "none":
		return c.allows(event.RelationshipNone)
	}
	return c.times["erased"] == 0 && c.allows(event.RelationshipNone)
}

// minor reports whether the subject is under 18. A subject without a birth date counts as a minor
// only if the permission depends on an exemption from erasure.
func (c *refCase) minor() bool {
	if c.birth == (event.Date{}) {
		return c.erasedForGood() && c.p.ErasureExemption != "" && !c.lists(consent.BasisConsent)
	}
	if c.cleared != 0 && c.grant != nil && c.grant.at > c.cleared {
		return false
	}
	return c.now < refBirthdayIn(c.country, c.birth, 18)
}

// consentsFrom returns when the subject reaches the age of consent of the country in which they
// lived at the given time.
func (c *refCase) consentsFrom(at consent.Time) consent.Time {
	if c.birth == (event.Date{}) || c.cleared != 0 && at > c.cleared {
		return 0
	}
	country := c.country
	for _, left := range slices.Backward(c.moves) {
		if left.until > at {
			country = left.country
		}
	}
	return refBirthdayIn(country, c.birth, c.ageOfConsent(country))
}

func (c *refCase) ageOfConsent(country string) int {
	if len(country) == 2 {
		if age := c.p.AgeByCountry[[2]byte{country[0], country[1]}]; age != 0 {
			return int(age)
		}
	}
	if c.p.AnyAge {
		return 0
	}
	if c.p.AgeOfConsent == 0 {
		return 16
	}
	return int(c.p.AgeOfConsent)
}

// refBirthday returns midnight UTC on the day the person reaches age. In non-leap years, 29
// February becomes 1 March.
func refBirthday(born event.Date, age int) consent.Time {
	day := time.Date(int(born.Year), time.Month(born.Month), int(born.Day), 0, 0, 0, 0, time.UTC)
	return consent.TimeOf(day.AddDate(age, 0, 0))
}

// refBirthdayIn is like refBirthday, but uses local midnight in one of the countries that the
// generators produce.
func refBirthdayIn(country string, born event.Date, age int) consent.Time {
	zones := map[string]string{"AT": "Europe/Vienna", "DE": "Europe/Berlin"}
	zone, err := time.LoadLocation(zones[country])
	if err != nil {
		panic(err)
	}
	day := refBirthday(born, age).Std()
	return consent.TimeOf(time.Date(day.Year(), day.Month(), day.Day(), 0, 0, 0, 0, zone))
}

func firstOf(reasons ...string) string {
	for _, r := range reasons {
		if r != "" {
			return r
		}
	}
	return ""
}
