package consent

import (
	"slices"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"
)

// rowsPolicy defines a permission for every decision table row that a valid policy can reach.
const rowsPolicy = `
format: 1
age_of_consent: {default: 16, by_country: {AT: 14}}
notice: {current: 3, min_material: 2}
channels:
  inapp: {kind: push, electronic_mail: false}
purposes:
  newsletter:
    direct_marketing: true
    channels:
      email: {bases: [consent, existing_customer], double_opt_in: true, confirm_within: 2d}
      post: {bases: [legitimate_interest], assessment: LIA-1, notice_at_collection: true, relationships: [customer]}
      phone: {bases: [consent, presumed_consent], presumed_consent_grounds: they sell what we make}
  offers:
    direct_marketing: true
    channels:
      email: {bases: [consent], expires_after: 10d, dormant_after: 5d}
      inapp: {bases: [legitimate_interest], assessment: LIA-2, notice_at_collection: true}
  ads:
    profiled_ads_online: true
    profiling_for_marketing: true
    bases: [consent]
  health:
    special_category: true
    bases: [consent, public_task]
    article_9_grounds: {public_task: 'Art. 9(2)(i)'}
  scoring: {significant_decision: true, bases: [consent, contract], necessary_for_contract: true}
  analytics: {bases: [legitimate_interest], assessment: LIA-3, notice_at_collection: true, overriding_grounds: fraud}
  undocumented: {bases: [legitimate_interest]}
  mixed: {bases: [consent, contract], necessary_for_contract: true}
  crm:
    bases: [contract, legal_obligation]
    necessary_for_contract: true
    statute: Sec. 147 AO
    exempt_from: {erasure: legal_obligation, restriction: storage}
  cookies: {terminal_equipment: true, bases: [consent]}
  delivery: {bases: [contract], necessary_for_contract: true}
  support:
    bases: [consent, legitimate_interest, contract]
    expires_after: 10d
    assessment: LIA-4
    notice_at_collection: true
    necessary_for_contract: true
  ledger: {bases: [legal_obligation], statute: Sec. 257 HGB}
  emergency: {bases: [vital_interest]}
  archive: {bases: [public_task]}
  census: {bases: [public_task], overriding_grounds: the census act}
`

// ruleCase is a history and the expected decision.
type ruleCase struct {
	row, name  string
	permission string
	history    []Event
	q          Question
	now        Time // day 30 if zero
	want       string
	change     Time // the expected next change, or zero
}

func ruleCases() []ruleCase {
	const (
		email = "newsletter/email"
		phone = "newsletter/phone"
		offer = "offers/email"
	)
	return append(signalRuleCases(), []ruleCase{
		{"2", "profiled ads to a minor", "ads",
			[]Event{attributesOn(1, born(2008, 5, 1)), grantOn(2, "ads")}, Question{}, 0,
			"MINOR_PROTECTED none", TimeOf(time.Date(2026, 5, 1, 0, 0, 0, 0, time.UTC))},
		{"2", "profiled ads on the 18th birthday", "ads",
			[]Event{attributesOn(1, born(2006, 3, 10)), grantOn(2, "ads")}, Question{},
			TimeOf(time.Date(2024, 3, 10, 0, 0, 0, 0, time.UTC)), "CONSENT consent", 0},
		{"2", "profiled ads just before the 18th birthday", "ads",
			[]Event{attributesOn(1, born(2006, 3, 10)), grantOn(2, "ads")}, Question{},
			TimeOf(time.Date(2024, 3, 10, 0, 0, 0, 0, time.UTC)) - 1, "MINOR_PROTECTED none",
			TimeOf(time.Date(2024, 3, 10, 0, 0, 0, 0, time.UTC))},
		{"3", "erased", "delivery", []Event{attributesOn(1, contract), eventOn(Erased, 2)},
			Question{}, 0, "ERASED none", 0},
		{"3", "erased, and off the suppression list", "delivery",
			[]Event{attributesOn(1, contract), eventOn(Erased, 2), eventOn(Unsuppressed, 3)},
			Question{}, 0, "ERASED none", 0},
		{"3", "erased, a contract since", "delivery",
			[]Event{eventOn(Erased, 2), attributesOn(3, contract)}, Question{}, 0,
			"CONTRACT contract", 0},
		{"3", "erased, an unproven grant since", "mixed",
			[]Event{eventOn(Erased, 2), grantOn(3, "mixed", noProof)}, Question{}, 0, "ERASED none",
			0},
		{"3", "erased, but the law says to keep it", "crm", []Event{eventOn(Erased, 2)}, Question{},
			0, "LEGAL_OBLIGATION legal_obligation", 0},
		{"3", "erased, and profiled ads", "ads", []Event{eventOn(Erased, 2)}, Question{}, 0,
			"ERASED none", 0},
		{"4", "suppressed", email, []Event{attributesOn(1, customer), eventOn(Suppressed, 2)},
			similar, 0, "SUPPRESSED none", 0},
		{"4", "suppressed by an erasure, then a customer again", "newsletter/post",
			[]Event{eventOn(Erased, 2), attributesOn(4, customer), soldOn(3, 4)}, Question{}, 0,
			"SUPPRESSED none", 0},
		{"4", "suppressed, then a proven and confirmed yes", email,
			[]Event{eventOn(Suppressed, 2), grantOn(3, email), eventOn(Confirmed, 4, email)},
			Question{}, 0, "CONSENT consent", 0},
		{"4", "suppressed, then an unconfirmed yes", email,
			[]Event{eventOn(Suppressed, 2), grantOn(3, email)}, Question{}, 0, "SUPPRESSED none",
			0},
		{"4", "suppressed, then an unproven yes", offer,
			[]Event{eventOn(Suppressed, 27), grantOn(28, offer, noProof)}, Question{}, 0,
			"SUPPRESSED none", 0},
		{"4", "suppressed at the instant of a yes", offer,
			[]Event{eventOn(Suppressed, 29), grantOn(29, offer)}, Question{}, 0, "SUPPRESSED none",
			0},
		{"4", "not suppressed any more", "newsletter/post",
			[]Event{attributesOn(1, customer), eventOn(Suppressed, 2), eventOn(Unsuppressed, 3)},
			Question{}, 0, "LEGITIMATE_INTEREST legitimate_interest", 0},
		{"5", "restricted", "delivery", []Event{attributesOn(1, contract), eventOn(Restricted, 2)},
			Question{}, 0, "RESTRICTED none", 0},
		{"5", "restricted, but only stored", "crm",
			[]Event{attributesOn(1, contract), eventOn(Restricted, 2)}, Question{}, 0,
			"CONTRACT contract", 0},
		{"5", "restricted, then a consent that overrides it", "mixed",
			[]Event{eventOn(Restricted, 2), grantOn(3, "mixed", overriding)}, Question{}, 0,
			"CONSENT consent", 0},
		{"5", "restricted at the instant of such a consent", "mixed",
			[]Event{grantOn(2, "mixed", overriding), eventOn(Restricted, 2)}, Question{}, 0,
			"RESTRICTED none", 0},
		{"5", "an unproven consent that overrides it, and a proven one from before", "mixed",
			[]Event{grantOn(1, "mixed", overriding), eventOn(Restricted, 2),
				grantOn(3, "mixed", overriding, noProof)}, Question{}, 0, "UNPROVEN consent", 0},
		{"5", "restricted, then a consent that doesn't", "mixed",
			[]Event{eventOn(Restricted, 2), grantOn(3, "mixed")}, Question{}, 0, "RESTRICTED none",
			0},
		{"5", "only the consent that overrides it counts", "mixed",
			[]Event{attributesOn(1, contract), eventOn(Restricted, 2),
				grantOn(3, "mixed", overriding, noProof)}, Question{}, 0, "UNPROVEN consent", 0},
		{"6", "objected to marketing", "newsletter/post",
			[]Event{attributesOn(1, customer), objectionOn(2, ObjectionMarketing)}, Question{}, 0,
			"OBJECTED_MARKETING none", 0},
		{"6", "objected to profiling for it", "ads",
			[]Event{grantOn(1, "ads"), objectionOn(2, ObjectionMarketing, "ads")}, Question{}, 0,
			"OBJECTED_MARKETING none", 0},
		{"6", "objected, then said yes", "ads",
			[]Event{objectionOn(2, ObjectionMarketing, "ads"), grantOn(3, "ads")}, Question{}, 0,
			"CONSENT consent", 0},
		{"6", "said yes at the instant of the objection", "ads",
			[]Event{grantOn(2, "ads"), objectionOn(2, ObjectionMarketing, "ads")}, Question{}, 0,
			"OBJECTED_MARKETING none", 0},
		{"6", "objected, then a yes that the policy doesn't use", "newsletter/post",
			[]Event{attributesOn(1, customer), objectionOn(2, ObjectionMarketing),
				grantOn(3, "newsletter/post")}, Question{}, 0, "OBJECTED_MARKETING none", 0},
		{"6", "objected, then lifted", "newsletter/post",
			[]Event{attributesOn(1, customer), objectionOn(2, ObjectionMarketing), liftOn(3)},
			Question{}, 0, "LEGITIMATE_INTEREST legitimate_interest", 0},
		{"6", "objected at the instant of the lift", "newsletter/post",
			[]Event{attributesOn(1, customer), liftOn(2), objectionOn(2, ObjectionMarketing)},
			Question{}, 0, "OBJECTED_MARKETING none", 0},
		{"undeliverable", "bounces", "newsletter/post", []Event{attributesOn(1, customer), {
			Kind: Undeliverable, OccurredAt: onDay(2), Scope: Scope{Channels: []string{"post"}},
		}}, Question{}, 0, "UNDELIVERABLE none", 0},
		{"undeliverable", "delivered again", "newsletter/post", []Event{
			attributesOn(1, customer), eventOn(Undeliverable, 2), eventOn(Deliverable, 3),
		}, Question{}, 0, "LEGITIMATE_INTEREST legitimate_interest", 0},
		{"undeliverable", "bounces at the instant of a delivery", "newsletter/post", []Event{
			attributesOn(1, customer), eventOn(Undeliverable, 2), eventOn(Deliverable, 2),
		}, Question{}, 0, "UNDELIVERABLE none", 0},
		{"undeliverable", "no channel", "delivery",
			[]Event{attributesOn(1, contract), eventOn(Undeliverable, 2)}, Question{}, 0,
			"CONTRACT contract", 0},
		{"7", "withdrawn", email, []Event{grantOn(1, email), eventOn(Confirmed, 2, email),
			eventOn(Withdrawn, 3)}, Question{}, 0,
			"WITHDRAWN consent", 0},
		{"7", "withdrawn, though a customer", email,
			[]Event{attributesOn(1, customer), eventOn(Withdrawn, 3, email)}, similar, 0,
			"WITHDRAWN consent", 0},
		{"7", "withdrawn at the instant of the grant", offer,
			[]Event{grantOn(29, offer), eventOn(Withdrawn, 29, offer)}, Question{}, 0,
			"WITHDRAWN consent", 0},
		{"7", "withdrawn, then an unproven grant", email,
			[]Event{eventOn(Withdrawn, 2), grantOn(3, email, noProof), attributesOn(4, customer)},
			similar, 0, "UNPROVEN consent", 0},
		{"7", "withdrawn, then a yes under an old notice, though a customer", email,
			[]Event{attributesOn(1, customer), eventOn(Withdrawn, 2),
				grantOn(3, email, func(e *Event) { e.Evidence.NoticeVersion = 1 }),
				eventOn(Confirmed, 4, email)}, similar, 0, "NOTICE_OUTDATED consent", 0},
		{"7", "withdrawn, then an unconfirmed grant", email,
			[]Event{eventOn(Withdrawn, 2), grantOn(3, email)}, Question{}, 0, "UNCONFIRMED consent",
			0},
		{"7", "refused, then an unproven grant", email,
			[]Event{eventOn(Refused, 2, email), grantOn(3, email, noProof)}, Question{}, 0,
			"REFUSED consent", 0},
		{"7", "refused, then an unproven grant, without double opt-in", "ads",
			[]Event{eventOn(Refused, 2, "ads"), grantOn(3, "ads", noProof)}, Question{}, 0,
			"REFUSED consent", 0},
		{"7", "refused, then a yes", "ads", []Event{eventOn(Refused, 2, "ads"), grantOn(3, "ads")},
			Question{}, 0, "CONSENT consent", 0},
		{"7", "objected to processing", "analytics",
			[]Event{objectionOn(2, ObjectionProcessing, "analytics")}, Question{}, 0,
			"OBJECTED legitimate_interest", 0},
		{"7", "objected to processing at the instant of the lift", "analytics",
			[]Event{liftOn(2), objectionOn(2, ObjectionUnclear, "analytics")}, Question{}, 0,
			"OBJECTED legitimate_interest", 0},
		{"7", "objected to processing, then lifted", "analytics",
			[]Event{objectionOn(2, ObjectionProcessing, "analytics"), liftOn(3)}, Question{}, 0,
			"LEGITIMATE_INTEREST legitimate_interest", 0},
		{"7", "objected, overriding grounds recorded", "analytics",
			[]Event{objectionOn(2, ObjectionUnclear, "analytics"),
				eventOn(GroundsRecorded, 3, "analytics")}, Question{}, 0,
			"LEGITIMATE_INTEREST legitimate_interest", 0},
		{"7", "objected, grounds recorded that the policy doesn't name", "archive",
			[]Event{objectionOn(2, ObjectionUnclear, "archive"),
				eventOn(GroundsRecorded, 3, "archive")}, Question{}, 0,
			"OBJECTED public_task", 0},
		{"7", "objected after the grounds", "census",
			[]Event{eventOn(GroundsRecorded, 2, "census"),
				objectionOn(3, ObjectionUnclear, "census")}, Question{}, 0, "OBJECTED public_task",
			0},
		{"7", "objected at the instant of the grounds", "census",
			[]Event{eventOn(GroundsRecorded, 2, "census"),
				objectionOn(2, ObjectionUnclear, "census")}, Question{}, 0, "OBJECTED public_task",
			0},
		{"7", "objected to what a contract needs", "delivery",
			[]Event{attributesOn(1, contract), objectionOn(2, ObjectionUnclear)}, Question{}, 0,
			"CONTRACT contract", 0},
		{"7", "objected to what the law demands", "ledger",
			[]Event{objectionOn(2, ObjectionUnclear)}, Question{}, 0,
			"LEGAL_OBLIGATION legal_obligation", 0},
		{"7", "objected to a vital interest", "emergency",
			[]Event{objectionOn(2, ObjectionUnclear)}, Question{}, 0,
			"VITAL_INTEREST vital_interest", 0},
		{"8", "special category, consent not explicit", "health", []Event{grantOn(1, "health")},
			Question{}, 0, "PUBLIC_TASK public_task", 0},
		{"8", "special category, consent explicit", "health",
			[]Event{grantOn(1, "health", explicit)}, Question{}, 0, "CONSENT consent", 0},
		{"9", "a significant decision, consent not explicit", "scoring",
			[]Event{grantOn(1, "scoring")}, Question{}, 0, "AUTOMATED_DECISION consent", 0},
		{"9", "a significant decision, consent explicit", "scoring",
			[]Event{grantOn(1, "scoring", explicit)}, Question{}, 0, "CONSENT consent", 0},
		{"9", "a significant decision that a contract needs", "scoring",
			[]Event{attributesOn(1, contract)}, Question{}, 0, "CONTRACT contract", 0},
		{"10", "cookies with consent", "cookies", []Event{grantOn(1, "cookies")}, Question{}, 0,
			"CONSENT consent", 0},
		{"11", "under 16, no guardian", offer,
			[]Event{attributesOn(1, born(2009, 1, 1)), grantOn(28, offer)}, Question{}, 0,
			"MINOR_NO_GUARDIAN consent", 0},
		{"11", "under 16, a guardian authorised it", offer, []Event{
			attributesOn(1, Attributes{BirthDate: &Date{2009, 1, 1}}), grantOn(28, offer),
			attributesOn(29, Attributes{GuardianAuthorised: &isTrue}),
		}, Question{}, 0, "CONSENT consent", onDay(33) + 1},
		{"11", "15 in Austria", offer, []Event{
			attributesOn(1, Attributes{BirthDate: &Date{2009, 1, 1}, Country: new("AT")}),
			grantOn(28, offer),
		}, Question{}, 0, "CONSENT consent", onDay(33) + 1},
		{"11", "16 by now, but not when it was given", "mixed", []Event{
			attributesOn(1, born(2008, 3, 20)), grantOn(2, "mixed"), attributesOn(3, contract),
		}, Question{}, 0,
			"MINOR_NO_GUARDIAN consent", 0},
		{"11", "a child who was never asked", "mixed", []Event{attributesOn(1, born(2012, 1, 1))},
			Question{}, 0, "NO_CONSENT consent", 0},
		{"11", "a child who hasn't answered", "mixed", []Event{attributesOn(1, born(2012, 1, 1)),
			eventOn(Requested, 2, "mixed")}, Question{}, 0, "PENDING consent", 0},
		{"11", "a contract, and a child's consent to the same", "delivery", []Event{
			attributesOn(1, Attributes{BirthDate: &Date{2012, 1, 1}, ContractActive: &isTrue}),
			grantOn(2, "delivery"),
		}, Question{}, 0, "CONTRACT contract", 0},
		{"12", "letters to a minor", "newsletter/post", []Event{
			attributesOn(1, Attributes{BirthDate: &Date{2006, 12, 24},
				Relationship: RelationshipCustomer}),
		}, Question{}, 0, "MINOR_PROTECTED legitimate_interest",
			TimeOf(time.Date(2024, 12, 24, 0, 0, 0, 0, time.UTC))},
		{"12", "born on 29 February, of age on 1 March", "newsletter/post", []Event{
			attributesOn(1, Attributes{BirthDate: &Date{2008, 2, 29},
				Relationship: RelationshipCustomer}),
		}, Question{}, 0, "MINOR_PROTECTED legitimate_interest",
			TimeOf(time.Date(2026, 3, 1, 0, 0, 0, 0, time.UTC))},
		{"12", "an existing customer under 18", email,
			[]Event{attributesOn(1, customer), attributesOn(2, born(2010, 1, 1))}, similar, 0,
			"NO_CONSENT consent", TimeOf(time.Date(2028, 1, 1, 0, 0, 0, 0, time.UTC))},
		{"12", "a minor, and no marketing", "analytics", []Event{attributesOn(1, born(2010, 1, 1))},
			Question{}, 0, "LEGITIMATE_INTEREST legitimate_interest", 0},
		{"13", "a push channel that isn't electronic mail", "offers/inapp", nil, Question{}, 0,
			"LEGITIMATE_INTEREST legitimate_interest", 0},
		{"14", "a business, asked but not recorded", phone, nil, business, 0,
			"NO_CONSENT consent", 0},
		{"14", "a business, recorded but not asked", phone,
			[]Event{attributesOn(1, Attributes{Business: &isTrue})}, Question{}, 0,
			"NO_CONSENT consent", 0},
		{"4", "a suppression, and profiling for advertising", "ads",
			[]Event{grantOn(1, "ads"), eventOn(Suppressed, 2)}, Question{}, 0, "SUPPRESSED none", 0},
		{"4", "a consent to profiling after a suppression", "ads",
			[]Event{eventOn(Suppressed, 1), grantOn(2, "ads")}, Question{}, 0, "CONSENT consent", 0},
		{"15", "never asked", offer, nil, Question{}, 0, "NO_CONSENT consent", 0},
		{"16", "asked, unanswered", "mixed", []Event{eventOn(Requested, 1, "mixed"),
			attributesOn(2, contract)}, Question{}, 0, "PENDING consent", 0},
		{"17", "refused", "ads", []Event{eventOn(Refused, 1, "ads")}, Question{}, 0,
			"REFUSED consent", 0},
		{"18", "withdrawn", "ads", []Event{grantOn(1, "ads"), eventOn(Withdrawn, 2, "ads")},
			Question{}, 0, "WITHDRAWN consent", 0},
		{"19", "pre-ticked", "mixed", []Event{attributesOn(1, contract),
			grantOn(2, "mixed", func(e *Event) { e.Evidence.Method = MethodPreTicked })},
			Question{}, 0, "INVALIDATED consent", 0},
		{"19", "failed an audit", "ads", []Event{grantOn(1, "ads"), eventOn(Invalidated, 2, "ads")},
			Question{}, 0, "INVALIDATED consent", 0},
		{"20", "unproven", email, []Event{grantOn(1, email, noProof)}, Question{}, 0,
			"UNPROVEN consent", 0},
		{"20", "unproven, but a customer", email,
			[]Event{grantOn(1, email, noProof), attributesOn(2, customer)}, similar, 0,
			"EXISTING_CUSTOMER existing_customer", 0},
		{"21", "unconfirmed, and a customer", email,
			[]Event{grantOn(1, email), attributesOn(2, customer)}, similar, 0,
			"EXISTING_CUSTOMER existing_customer", 0},
		{"21", "confirmed too late", email, []Event{grantOn(1, email),
			eventOn(Confirmed, 4, email)}, Question{}, 0, "UNCONFIRMED consent", 0},
		{"21", "confirmed at the last instant", email,
			[]Event{grantOn(1, email), eventOn(Confirmed, 3, email)}, Question{}, 0,
			"CONSENT consent", 0},
		{"21", "confirmed at the instant of the grant", email,
			[]Event{grantOn(1, email), eventOn(Confirmed, 1, email)}, Question{}, 0,
			"CONSENT consent", 0},
		{"21", "the first confirmed at the last instant, the second not", email,
			[]Event{grantOn(1, email), eventOn(Confirmed, 3, email), grantOn(4, email)},
			Question{}, 0, "CONSENT consent", 0},
		{"22", "not yet valid", "mixed", []Event{
			grantOn(1, "mixed", func(e *Event) { e.Terms.ValidFrom = onDay(31) })}, Question{}, 0,
			"NOT_YET_VALID consent", onDay(31)},
		{"22", "valid from this instant", "mixed",
			[]Event{grantOn(1, "mixed", func(e *Event) { e.Terms.ValidFrom = onDay(30) })},
			Question{}, 0, "CONSENT consent", 0},
		{"23", "the instant of expiry is expired", offer, []Event{grantOn(1, offer)}, Question{},
			onDay(11), "EXPIRED consent", 0},
		{"23", "just before", offer, []Event{grantOn(1, offer), eventOn(Used, 8, offer)},
			Question{}, onDay(11) - 1, "CONSENT consent", onDay(11)},
		{"23", "its own expiry is earlier", offer,
			[]Event{grantOn(1, offer, func(e *Event) { e.Terms.ExpiresAt = onDay(3) })}, Question{},
			onDay(3), "EXPIRED consent", 0},
		{"23", "its own expiry is later", offer,
			[]Event{grantOn(1, offer, until(onDay(20)))}, Question{}, onDay(11), "EXPIRED consent",
			0},
		{"23", "the end of a void consent, and a confirmed one since under an old notice", email,
			[]Event{attributesOn(1, customer), grantOn(2, email, until(onDay(9))),
				eventOn(Invalidated, 3, email),
				grantOn(12, email, func(e *Event) { e.Evidence.NoticeVersion = 1 }),
				eventOn(Confirmed, 13, email)}, similar, 0, "EXISTING_CUSTOMER existing_customer",
			0},
		{"24", "dormant", offer, []Event{grantOn(1, offer)}, Question{}, onDay(6) + 1,
			"DORMANT consent", onDay(11)},
		{"24", "just not dormant", offer, []Event{grantOn(1, offer)}, Question{}, onDay(6),
			"CONSENT consent", onDay(6) + 1},
		{"25", "an old notice", "mixed", []Event{attributesOn(1, contract),
			grantOn(2, "mixed", func(e *Event) { e.Evidence.NoticeVersion = 1 })}, Question{}, 0,
			"NOTICE_OUTDATED consent", 0},
		{"25", "the oldest notice that still informs", "ads", []Event{grantOn(1, "ads",
			func(e *Event) { e.Evidence.NoticeVersion = 2 })}, Question{}, 0, "CONSENT consent", 0},
		{"25", "an unknown notice", "ads", []Event{grantOn(1, "ads", func(e *Event) {
			e.Evidence.NoticeVersion, e.Evidence.NoticeHash = 0, strings.Repeat("h", 32)
		})}, Question{}, 0, "NOTICE_OUTDATED consent", 0},
		{"26", "a consent", "ads", []Event{grantOn(1, "ads")}, Question{}, 0, "CONSENT consent", 0},
		{"27", "an existing customer", email, []Event{attributesOn(1, customer)}, similar, 0,
			"EXISTING_CUSTOMER existing_customer", 0},
		{"28", "other goods", email, []Event{attributesOn(1, customer)}, Question{}, 0,
			"NO_CONSENT consent", 0},
		{"29", "undocumented", "undocumented", nil, Question{}, 0,
			"INTEREST_UNDOCUMENTED legitimate_interest", 0},
		{"30", "a former customer", "newsletter/post",
			[]Event{attributesOn(1, Attributes{Relationship: RelationshipFormerCustomer})},
			Question{}, 0, "NO_RELATIONSHIP legitimate_interest", 0},
		{"31", "an interest", "analytics", nil, Question{}, 0,
			"LEGITIMATE_INTEREST legitimate_interest", 0},
		{"32", "a contract", "delivery", []Event{attributesOn(1, contract)}, Question{}, 0,
			"CONTRACT contract", 0},
		{"33", "no contract", "delivery", nil, Question{}, 0, "NO_CONTRACT contract", 0},
		{"34", "a statute", "ledger", nil, Question{}, 0, "LEGAL_OBLIGATION legal_obligation", 0},
		{"35", "a vital interest", "emergency", nil, Question{}, 0,
			"VITAL_INTEREST vital_interest", 0},
		{"35", "a public task", "census", nil, Question{}, 0, "PUBLIC_TASK public_task", 0},
		{"35", "presumed consent", phone, []Event{attributesOn(1, Attributes{Business: &isTrue})},
			business, 0, "PRESUMED_CONSENT presumed_consent", 0},
	}...)
}

func TestRows(t *testing.T) {
	w := newFixture(t, rowsPolicy)
	for _, tt := range ruleCases() {
		t.Run(tt.row+" "+tt.name, func(t *testing.T) {
			if tt.now == 0 {
				tt.now = onDay(30)
			}
			for _, e := range tt.history {
				if err := ValidateEvent(e); err != nil {
					t.Fatal(err)
				}
			}
			p := w.permission(t, tt.permission)
			r := FoldHistory(tt.history, w.c)
			d := Decide(p, r, tt.q, tt.now)
			checkSteps(t, d, Explain(p, r, tt.q, tt.now))
			if got := d.Reason.String() + " " + d.Basis.String(); got != tt.want {
				t.Errorf("Decide() = %s, want %s", got, tt.want)
			}
			if d.NextChange != tt.change {
				t.Errorf("Decide().NextChange = %v, want %v", d.NextChange, tt.change)
			}
			if got, want := toRefDecision(d), refDecideSignal(p, tt.history, tt.q, tt.now); got != want {
				t.Errorf("Decide() = %+v, want %+v (reference)", got, want)
			}
		})
	}
}

// TestRowsOfImpossiblePolicies covers the decision table rows for contradictory policies.
// ParsePolicy rejects such policies, but Decide still evaluates the rows.
func TestRowsOfImpossiblePolicies(t *testing.T) {
	tests := []struct {
		row, name, want string
		permission      Permission
		history         []Event // events are unscoped, or scoped to "crm"
	}{
		{"2", "profiled ads from special categories", "SPECIAL_CATEGORY none", Permission{
			ProfiledAdsOnline: true, SpecialCategory: true, Bases: []Basis{BasisVitalInterest},
		}, nil},
		{"8", "no ground of Art. 9(2)", "SPECIAL_CATEGORY vital_interest",
			Permission{SpecialCategory: true, Bases: []Basis{BasisVitalInterest}}, nil},
		{"9", "a significant decision out of interest", "AUTOMATED_DECISION legitimate_interest",
			Permission{
				SignificantDecision: true, Assessment: "LIA", NoticeAtCollect: true,
				Bases: []Basis{BasisLegitimateInterest},
			}, nil},
		{"9", "a significant decision out of interest, beside an explicit consent",
			"AUTOMATED_DECISION legitimate_interest", Permission{
				SignificantDecision: true, Assessment: "LIA", NoticeAtCollect: true,
				Bases: []Basis{BasisLegitimateInterest},
			}, []Event{grantOn(1, "crm", explicit)}},
		{"9", "a significant decision that the law demands", "LEGAL_OBLIGATION legal_obligation",
			Permission{
				SignificantDecision: true, Statute: "Sec. 1", Bases: []Basis{BasisLegalObligation},
			}, nil},
		{"10", "cookies out of interest", "TERMINAL_CONSENT_REQUIRED legitimate_interest",
			Permission{
				TerminalEquipment: true, Assessment: "LIA", NoticeAtCollect: true,
				Bases: []Basis{BasisLegitimateInterest},
			}, nil},
		{"10", "strictly necessary cookies", "LEGITIMATE_INTEREST legitimate_interest", Permission{
			TerminalEquipment: true, StrictlyNecessary: true, Assessment: "LIA",
			NoticeAtCollect: true, Bases: []Basis{BasisLegitimateInterest},
		}, nil},
		{"13", "mail out of interest", "CHANNEL_CONSENT_REQUIRED legitimate_interest", Permission{
			Kind: KindEmail, DirectMarketing: true, Assessment: "LIA", NoticeAtCollect: true,
			Bases: []Basis{BasisLegitimateInterest},
		}, nil},
		{"13", "push out of interest", "CHANNEL_CONSENT_REQUIRED legitimate_interest", Permission{
			Kind: KindPush, DirectMarketing: true, Assessment: "LIA", NoticeAtCollect: true,
			Bases: []Basis{BasisLegitimateInterest},
		}, nil},
		{"14", "calls out of interest", "CHANNEL_CONSENT_REQUIRED legitimate_interest", Permission{
			Kind: KindPhone, DirectMarketing: true, Assessment: "LIA", NoticeAtCollect: true,
			Bases: []Basis{BasisLegitimateInterest},
		}, []Event{attributesOn(1, Attributes{Business: &isTrue})}},
		{"14", "calls on presumed consent, to a consumer",
			"CHANNEL_CONSENT_REQUIRED presumed_consent", Permission{
				Kind: KindPhone, DirectMarketing: true, PresumedGrounds: "trade",
				Bases: []Basis{BasisPresumedConsent},
			}, nil},
		{"14", "calls to existing customers", "CHANNEL_CONSENT_REQUIRED existing_customer",
			Permission{
				Kind: KindPhone, DirectMarketing: true, Bases: []Basis{BasisExistingCustomer},
			}, nil},
		{"28", "letters to existing customers", "EXISTING_CUSTOMER_CONDITIONS existing_customer",
			Permission{
				Kind: KindPost, Bases: []Basis{BasisExistingCustomer},
			}, []Event{attributesOn(1, customer)}},
		{"3", "erased, recorded since that there is no relationship", "ERASED none", Permission{
			Assessment: "LIA", NoticeAtCollect: true, Relationships: 1 << RelationshipNone,
			Bases: []Basis{BasisLegitimateInterest},
		}, []Event{eventOn(Erased, 1), attributesOn(2,
			Attributes{Relationship: RelationshipNone})}},
		{"3", "erased, an opt-out notice since", "EXISTING_CUSTOMER_CONDITIONS existing_customer",
			Permission{
				Kind: KindEmail, Bases: []Basis{BasisExistingCustomer},
			}, []Event{eventOn(Erased, 1), attributesOn(3,
				Attributes{OptOutNoticeGiven: &isTrue}), soldOn(2, 3)}},
		{"3", "erased, a customer since", "EXISTING_CUSTOMER_CONDITIONS existing_customer",
			Permission{
				Kind: KindEmail, Bases: []Basis{BasisExistingCustomer},
			}, []Event{eventOn(Erased, 1), attributesOn(3,
				Attributes{Relationship: RelationshipCustomer}), soldOn(2, 3)}},
		{"3", "erased, an address from a sale since",
			"EXISTING_CUSTOMER_CONDITIONS existing_customer", Permission{
				Kind: KindEmail, Bases: []Basis{BasisExistingCustomer},
			}, []Event{eventOn(Erased, 1), attributesOn(3, Attributes{AddressFromSale: &isTrue}),
				soldOn(2, 3)}},
		{"3", "erased, the old sale mentioned since", "ERASED none", Permission{
			Kind: KindEmail, Bases: []Basis{BasisExistingCustomer},
		}, []Event{eventOn(Erased, 1), attributesOn(3, customer)}},
		{"3", "erased, a customer since, and an interest in former ones", "ERASED none", Permission{
			Assessment: "LIA", NoticeAtCollect: true,
			Relationships: 1 << RelationshipFormerCustomer, Bases: []Basis{BasisLegitimateInterest},
		}, []Event{eventOn(Erased, 1), attributesOn(2, customer)}},
		{"3", "erased, exempt, and consent among the bases", "ERASED none", Permission{
			ErasureExemption: "legal_claims", Bases: []Basis{BasisConsent, BasisVitalInterest},
		}, []Event{eventOn(Erased, 1)}},
		{"4", "an existing customer, suppressed, not said whether it is marketing",
			"SUPPRESSED existing_customer", Permission{
				Kind: KindEmail, MayBeMarketing: true, Bases: []Basis{BasisExistingCustomer},
			}, []Event{attributesOn(1, customer), eventOn(Suppressed, 2)}},
		{"4", "presumed consent, suppressed, not said whether it is marketing",
			"SUPPRESSED presumed_consent", Permission{
				Kind: KindPhone, MayBeMarketing: true, PresumedGrounds: "trade",
				Bases: []Basis{BasisPresumedConsent},
			}, []Event{attributesOn(1, Attributes{Business: &isTrue}), eventOn(Suppressed, 2)}},
		{"7", "presumed consent, objected, grounds recorded", "OBJECTED presumed_consent",
			Permission{
				Kind: KindPhone, OverridingGround: "fraud", Bases: []Basis{BasisPresumedConsent},
			}, []Event{objectionOn(1, ObjectionProcessing), eventOn(GroundsRecorded, 2)}},
		{"12", "profiling for marketing of who may be a minor, exempt from erasure",
			"MINOR_PROTECTED legitimate_interest", Permission{
				ProfilingForMarketing: true, ErasureExemption: "legal_claims", Assessment: "LIA",
				NoticeAtCollect: true, Bases: []Basis{BasisLegitimateInterest},
			}, []Event{
				attributesOn(1, born(2010, 1, 1)), eventOn(Erased, 2), eventOn(Unsuppressed, 3),
			}},
		{"12", "profiling for marketing of who may be a minor, not erased",
			"LEGITIMATE_INTEREST legitimate_interest", Permission{
				ProfilingForMarketing: true, ErasureExemption: "legal_claims", Assessment: "LIA",
				NoticeAtCollect: true, Bases: []Basis{BasisLegitimateInterest},
			}, nil},
		{"19", "a void consent closes what comes after existing_customer too",
			"INVALIDATED consent", Permission{
				Kind: KindEmail, NecessaryForContract: true,
				Bases: []Basis{BasisConsent, BasisExistingCustomer, BasisContract},
			}, []Event{attributesOn(1, contract), eventOn(Invalidated, 2)}},
		{"19", "a void consent, not among the bases", "CONTRACT contract", Permission{
			NecessaryForContract: true, Bases: []Basis{BasisLegitimateInterest, BasisContract},
		}, []Event{attributesOn(1, contract), eventOn(Invalidated, 2)}},
		{"29", "a notice, but no assessment", "INTEREST_UNDOCUMENTED legitimate_interest",
			Permission{
				NoticeAtCollect: true, Bases: []Basis{BasisLegitimateInterest},
			}, nil},
		{"29", "an assessment, but no notice", "INTEREST_UNDOCUMENTED legitimate_interest",
			Permission{
				Assessment: "LIA", Bases: []Basis{BasisLegitimateInterest},
			}, nil},
		{"30", "an erasure forgot the relationship", "NO_RELATIONSHIP legitimate_interest",
			Permission{
				ErasureExemption: "legal_claims", Assessment: "LIA", NoticeAtCollect: true,
				Relationships: 1 << RelationshipNone, Bases: []Basis{BasisLegitimateInterest},
			}, []Event{attributesOn(1, customer), eventOn(Erased, 2)}},
		{"33", "a contract that doesn't need it", "NO_CONTRACT contract",
			Permission{Bases: []Basis{BasisContract}}, []Event{attributesOn(1, contract)}},
		{"36", "no basis", "NO_BASIS none", Permission{}, nil},
		{"36", "no statute", "NO_BASIS legal_obligation",
			Permission{Bases: []Basis{BasisLegalObligation}}, nil},
		{"36", "a basis of a later version", "NO_BASIS unknown",
			Permission{SpecialCategory: true, Bases: []Basis{42}}, nil},
		{"35", "a public task beside contract and statute", "PUBLIC_TASK public_task", Permission{
			NecessaryForContract: true, Statute: "Sec. 1", Bases: []Basis{BasisPublicTask},
		}, []Event{attributesOn(1, contract)}},
		{"36", "presumed consent of a consumer", "NO_BASIS presumed_consent", Permission{
			Kind: KindPhone, PresumedGrounds: "trade", Bases: []Basis{BasisPresumedConsent},
		}, nil},
		{"36", "presumed consent without grounds", "NO_BASIS presumed_consent", Permission{
			Kind: KindPhone, Bases: []Basis{BasisPresumedConsent},
		}, []Event{attributesOn(1, Attributes{Business: &isTrue})}},
		{"36", "presumed consent to letters", "NO_BASIS presumed_consent", Permission{
			Kind: KindPost, PresumedGrounds: "trade", Bases: []Basis{BasisPresumedConsent},
		}, []Event{attributesOn(1, Attributes{Business: &isTrue})}},
		{"36", "no statute, and grounds to presume consent", "NO_BASIS legal_obligation",
			Permission{
				Kind: KindPhone, PresumedGrounds: "trade", Bases: []Basis{BasisLegalObligation},
			}, []Event{attributesOn(1, Attributes{Business: &isTrue})}},
		{"16", "consent after another basis", "NO_CONTRACT contract",
			Permission{Bases: []Basis{BasisContract, BasisConsent}}, nil},
	}
	for _, tt := range tests {
		t.Run(tt.row+" "+tt.name, func(t *testing.T) {
			crm := genBound("crm")
			tt.permission.ID, tt.permission.PurposeID = crm.ID, crm.PurposeID
			q := Question{SubjectType: Business, SimilarGoods: true}
			r := FoldHistory(tt.history, genContext)
			d := Decide(&tt.permission, r, q, onDay(30))
			checkSteps(t, d, Explain(&tt.permission, r, q, onDay(30)))
			if got := d.Reason.String() + " " + d.Basis.String(); got != tt.want {
				t.Errorf("Decide() = %s, want %s", got, tt.want)
			}
		})
	}
}

// TestRowsAreAllTested checks that every decision table row is covered by a test case above or by a
// random scenario of the kind that compareWithReference uses.
func TestRowsAreAllTested(t *testing.T) {
	tested := []string{"9", "10", "country", "13", "14", "36"}
	for _, tt := range ruleCases() {
		tested = append(tested, tt.row)
	}
	scenarios := rapid.Custom(drawScenario)
	for seed := range 300 {
		s := scenarios.Example(seed)
		for _, step := range Explain(s.p, s.record(), s.q, s.now).Steps {
			if step.Matched {
				tested = append(tested, step.Row)
			}
		}
	}
	for _, rule := range decisions.rules[ruleNone+1:] {
		if !slices.Contains(tested, rule.number) {
			t.Errorf("no test case covers decision table row %s (%s)", rule.number, rule.condition)
		}
	}
}
