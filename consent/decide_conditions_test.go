package consent

import (
	"slices"
	"testing"
	"time"
)

// conditionsPolicy defines a permission for each individual condition of the decision table rows
// that have several.
const conditionsPolicy = `
channels: {mail: email}
purposes:
  newsletter: {direct_marketing: true, bases: [consent, existing_customer], channels: {email: {}}}
  offers: {direct_marketing: true, bases: [consent, existing_customer], double_opt_in: true, channels: {email: {}, mail: {}}}
  news: {direct_marketing: true, bases: [consent], channels: {mail: {}}}
  club: {direct_marketing: true, bases: [existing_customer], customer_for: 10d, channels: {email: {}}}
  orders:
    direct_marketing: false
    bases: [consent, contract]
    necessary_for_contract: true
    channels: {email: {}}
  sponsors:
    direct_marketing: true
    bases: [legitimate_interest]
    assessment: LIA-1
    notice_at_collection: true
  catalogue:
    direct_marketing: true
    bases: [legitimate_interest]
    assessment: LIA-2
    notice_at_collection: true
    channels: {post: {}}
  unsaid:
    bases: [consent, legitimate_interest, contract]
    assessment: LIA-3
    notice_at_collection: true
    necessary_for_contract: true
    channels: {email: {}, web: {}}
  magazine:
    bases: [legitimate_interest]
    assessment: LIA-4
    notice_at_collection: true
    channels: {post: {}}
  task: {bases: [public_task], channels: {post: {}}}
  poll: {bases: [consent], proof_required: false}
  members: {direct_marketing: true, bases: [existing_customer], customer_for: 100y, channels: {email: {}}}
  games: {bases: [consent]}
  magazines:
    direct_marketing: true
    bases: [legitimate_interest, contract]
    assessment: LIA-5
    notice_at_collection: true
    necessary_for_contract: true
    channels: {post: {}}
`

type conditionCase struct {
	name, permission string
	history          []Event
	want             string
}

func customerCases() []conditionCase {
	const newsletter, offers, club = "newsletter/email", "offers/email", "club/email"
	isTrue, isFalse := true, false
	without := func(change func(a *Attributes)) []Event {
		a := customer
		change(&a)
		return []Event{attributesOn(1, a)}
	}
	bought := func(history ...Event) []Event {
		return append([]Event{attributesOn(1, customer)}, history...)
	}
	const allowed, no = "EXISTING_CUSTOMER existing_customer", "NO_CONSENT consent"
	const hasLeft, hasRefused = "WITHDRAWN existing_customer", "REFUSED existing_customer"
	const hasObjected = "OBJECTED existing_customer"
	objected := eventOn(Objected, 2, newsletter)
	objected.Objection = ObjectionProcessing
	return []conditionCase{
		{"a customer", newsletter, bought(), allowed},
		{"no customer", newsletter, without(func(a *Attributes) {
			a.Relationship = RelationshipFormerCustomer
		}), no},
		{"the address isn't from a sale", newsletter,
			without(func(a *Attributes) { a.AddressFromSale = &isFalse }), no},
		{"nobody said how to object", newsletter,
			without(func(a *Attributes) { a.OptOutNoticeGiven = nil }), no},
		{"a request without an answer", newsletter,
			bought(eventOn(Requested, 2, newsletter)), allowed},
		{"a void consent", newsletter, bought(grantOn(2, newsletter),
			eventOn(Invalidated, 3, newsletter)), allowed},
		{"a form that was never confirmed", offers, bought(grantOn(2, offers)), allowed},
		{"a consent that was confirmed", offers,
			bought(grantOn(2, offers), eventOn(Confirmed, 3, offers)), "CONSENT consent"},
		{"an end that the subject set", newsletter, bought(grantOn(2, newsletter, until(onDay(9)))),
			"EXPIRED consent"},
		{"an end of a consent that is void", newsletter,
			bought(grantOn(2, newsletter, until(onDay(9))), eventOn(Invalidated, 3, newsletter)),
			"INVALIDATED consent"},
		{"the end of a void consent, taken back since", newsletter,
			bought(grantOn(2, newsletter, until(onDay(9))), eventOn(Invalidated, 3, newsletter),
				eventOn(ObjectionLifted, 10, newsletter)), allowed},
		{"the end of a void consent, taken back at that instant", newsletter,
			bought(grantOn(2, newsletter, until(onDay(9))), eventOn(Invalidated, 3, newsletter),
				eventOn(ObjectionLifted, 9, newsletter)), "INVALIDATED consent"},
		{"an end that the subject took back", newsletter,
			bought(grantOn(2, newsletter, until(onDay(9))),
				eventOn(ObjectionLifted, 5, newsletter)), allowed},
		{"an end set when another objection was taken back", newsletter,
			bought(grantOn(2, newsletter, until(onDay(9))),
				eventOn(ObjectionLifted, 2, newsletter)), "EXPIRED consent"},
		{"an end to come, of a form that was never confirmed", offers,
			bought(grantOn(2, offers, until(onDay(90)))), allowed},
		{"a refusal", newsletter, bought(eventOn(Refused, 2, newsletter)), "REFUSED consent"},
		{"an objection", newsletter, bought(objected), "OBJECTED consent"},
		{"a refusal of other marketing by e-mail", offers,
			bought(eventOn(Refused, 2, newsletter)), hasRefused},
		{"a withdrawal from other marketing by e-mail", offers,
			bought(eventOn(Withdrawn, 2, newsletter)), hasLeft},
		{"an objection to other marketing by e-mail", offers, bought(objected), hasObjected},
		{"an objection to marketing by another newsletter", offers,
			bought(objectionOn(2, ObjectionMarketing, newsletter)), hasObjected},
		{"a withdrawal from marketing by another channel for the same address", offers,
			bought(eventOn(Withdrawn, 2, "news/mail")), hasLeft},
		{"a consent to this purpose since", club,
			bought(eventOn(Withdrawn, 2, newsletter), grantOn(3, club),
				attributesOn(26, Attributes{LastSale: &Date{2024, 3, 24}})), allowed},
		{"an objection to all lifted after a withdrawal", newsletter,
			bought(eventOn(Withdrawn, 2, newsletter), liftOn(3)), "WITHDRAWN consent"},
		{"an import without proof after the end of a void consent", newsletter,
			bought(grantOn(2, newsletter, until(onDay(9))), eventOn(Invalidated, 3, newsletter),
				grantOn(12, newsletter, noProof)), "UNPROVEN consent"},
		{"an import that ends after the end of a void consent", newsletter,
			bought(grantOn(2, newsletter, until(onDay(9))), eventOn(Invalidated, 3, newsletter),
				grantOn(12, newsletter, noProof, until(onDay(40)))), "UNPROVEN consent"},
		{"an import that ends before the end of a void consent", newsletter,
			bought(grantOn(2, newsletter, until(onDay(40))), eventOn(Invalidated, 3, newsletter),
				grantOn(12, newsletter, noProof, until(onDay(20)))), "UNPROVEN consent"},
		{"an objection to another newsletter, and a consent to this one", offers,
			[]Event{grantOn(1, offers), eventOn(Confirmed, 1, offers),
				objectionOn(2, ObjectionMarketing, newsletter)}, "CONSENT consent"},
		{"an objection to other marketing, and everything lifted", offers,
			bought(objectionOn(2, ObjectionMarketing, newsletter), liftOn(3)), allowed},
		{"an objection to other processing, and everything lifted", offers,
			bought(objected, liftOn(3)), allowed},
		{"a withdrawal from another address of this purpose", offers,
			bought(eventOn(Withdrawn, 2, "offers/mail")), hasLeft},
		{"a withdrawal from all of another purpose", offers,
			bought(Event{Kind: Withdrawn, OccurredAt: onDay(2),
				Scope: Scope{Purposes: []string{"newsletter"}}}), hasLeft},
		{"a withdrawal from a purpose that had another name", offers,
			bought(eventOn(Withdrawn, 2, "old/email")), hasLeft},
		{"a withdrawal from what isn't marketing", offers,
			bought(eventOn(Withdrawn, 2, "orders/email")), allowed},
		{"a withdrawal from marketing by post", offers,
			bought(eventOn(Withdrawn, 2, "catalogue/post")), allowed},
		{"another sale after a withdrawal", offers,
			bought(eventOn(Withdrawn, 2, newsletter), attributesOn(3, customer)), hasLeft},
		{"a withdrawal that was taken back", offers,
			bought(eventOn(Withdrawn, 2, newsletter), eventOn(ObjectionLifted, 3, newsletter)),
			allowed},
		{"a withdrawal at the instant at which it was taken back", offers,
			bought(eventOn(Withdrawn, 2, newsletter), eventOn(ObjectionLifted, 2, newsletter)),
			hasLeft},
		{"an objection lifted for this purpose", offers,
			bought(eventOn(Withdrawn, 2, newsletter), eventOn(ObjectionLifted, 3, offers)),
			allowed},
		{"an objection lifted before the withdrawal", offers,
			bought(eventOn(ObjectionLifted, 2, newsletter), eventOn(Withdrawn, 3, newsletter)),
			hasLeft},
		{"a sale 29 days ago, and a policy of 10 days", club, bought(),
			"EXISTING_CUSTOMER_CONDITIONS existing_customer"},
		{"the same sale, mentioned again", club,
			bought(attributesOn(25, Attributes{AddressFromSale: &isTrue})),
			"EXISTING_CUSTOMER_CONDITIONS existing_customer"},
		{"the day of a sale", club, bought(attributesOn(26,
			Attributes{LastSale: &Date{2024, 3, 24}})), allowed},
		{"a late entry of an old sale", club,
			bought(attributesOn(26, Attributes{LastSale: &Date{2024, 3, 2}})),
			"EXISTING_CUSTOMER_CONDITIONS existing_customer"},
		{"a sale whose day was forgotten", club,
			bought(attributesOn(26, Attributes{LastSale: &Date{}})),
			"EXISTING_CUSTOMER_CONDITIONS existing_customer"},
		{"a sale whose day was forgotten, and a policy of 100 years", "members/email",
			bought(attributesOn(26, Attributes{LastSale: &Date{}})),
			"EXISTING_CUSTOMER_CONDITIONS existing_customer"},
	}
}

func marketingCases() []conditionCase {
	const unsaid = "unsaid/email"
	isTrue := true
	suppressed := Event{Kind: Suppressed, OccurredAt: onDay(5)}
	objected := Event{Kind: Objected, OccurredAt: onDay(5), Objection: ObjectionMarketing}
	contract := attributesOn(1, Attributes{ContractActive: &isTrue})
	return []conditionCase{
		{"not said, consented", unsaid, []Event{grantOn(1, unsaid)}, "CONSENT consent"},
		{"not said, suppressed", unsaid, []Event{grantOn(1, unsaid), suppressed},
			"SUPPRESSED consent"},
		{"not said, objected to marketing", unsaid, []Event{grantOn(1, unsaid), objected},
			"OBJECTED_MARKETING consent"},
		{"not said, a later yes", unsaid, []Event{suppressed, grantOn(6, unsaid)},
			"CONSENT consent"},
		{"not said, a refusal before the yes, suppressed since", unsaid,
			[]Event{eventOn(Refused, 1, unsaid), grantOn(2, unsaid), suppressed},
			"SUPPRESSED consent"},
		{"not said, objected to marketing, then lifted", unsaid,
			[]Event{grantOn(1, unsaid), objected, liftOn(6)}, "CONSENT consent"},
		{"not said, objected to marketing at the instant of the lift", unsaid,
			[]Event{grantOn(1, unsaid), liftOn(5), objected}, "OBJECTED_MARKETING consent"},
		{"not said, objected to marketing, then a yes", unsaid,
			[]Event{objected, grantOn(6, unsaid)}, "CONSENT consent"},
		{"not said, suppressed, then a yes that the policy doesn't use", "magazine/post",
			[]Event{suppressed, grantOn(6, "magazine/post")}, "SUPPRESSED legitimate_interest"},
		{"not said, withdrawn from something else", unsaid,
			[]Event{eventOn(Withdrawn, 2, "games")}, "LEGITIMATE_INTEREST legitimate_interest"},
		{"not said, a customer", unsaid, []Event{attributesOn(1, customer)},
			"LEGITIMATE_INTEREST legitimate_interest"},
		{"not said, on an interest", unsaid, nil, "LEGITIMATE_INTEREST legitimate_interest"},
		{"not said, on an interest, suppressed", unsaid, []Event{suppressed}, "SUPPRESSED consent"},
		{"not said, on a contract, suppressed", unsaid, []Event{contract, suppressed},
			"CONTRACT contract"},
		{"not said, asked, on a contract, suppressed", unsaid,
			[]Event{contract, eventOn(Requested, 2, unsaid), suppressed}, "PENDING consent"},
		{"not said, another channel of that purpose", "unsaid/web",
			[]Event{grantOn(1, "unsaid/web"), suppressed}, "SUPPRESSED consent"},
		{"no marketing, suppressed", "orders/email",
			[]Event{grantOn(1, "orders/email"), suppressed}, "CONSENT consent"},
		{"a task by post, suppressed", "task/post", []Event{suppressed}, "PUBLIC_TASK public_task"},
		{"marketing by others", "sponsors", nil, "LEGITIMATE_INTEREST legitimate_interest"},
		{"marketing by others, objected", "sponsors", []Event{objected}, "OBJECTED_MARKETING none"},
		{"marketing by others, suppressed", "sponsors", []Event{suppressed}, "SUPPRESSED none"},
	}
}

func scopeCases() []conditionCase {
	const catalogue, games = "catalogue/post", "games"
	isTrue, isFalse := true, false
	child := attributesOn(1, Attributes{BirthDate: &Date{2012, 5, 4}})
	guardian := func(day int, answer *bool, permissions ...string) Event {
		e := attributesOn(day, Attributes{GuardianAuthorised: answer})
		e.Scope.Permissions = permissions
		return e
	}
	letter := func(day int, reference string) Event {
		e := guardian(day, &isTrue)
		e.Evidence.Reference = reference
		return e
	}
	overrides := func(e *Event) { e.Terms.OverridesRestriction = true }
	restricted := Event{Kind: Restricted, OccurredAt: onDay(5)}
	const minor, given = "MINOR_NO_GUARDIAN consent", "CONSENT consent"
	return []conditionCase{
		{"a child alone", games, []Event{child, grantOn(2, games)}, minor},
		{"authorised later", games, []Event{child, grantOn(2, games), guardian(3, &isTrue)}, given},
		{"authorised at that instant", games, []Event{child, grantOn(2, games),
			guardian(2, &isTrue)},
			given},
		{"authorised before", games, []Event{child, guardian(2, &isTrue), grantOn(3, games)},
			minor},
		{"authorised before, by name", games, []Event{child, guardian(2, &isTrue, games),
			grantOn(3, games)}, given},
		{"authorised for something else", games,
			[]Event{child, grantOn(2, games), guardian(3, &isTrue, catalogue)}, minor},
		{"authorised again", games, []Event{child, guardian(2, &isTrue), grantOn(3, games),
			guardian(4, &isTrue)}, minor},
		{"authorised again by another letter", games, []Event{child, letter(2, "letters/1"),
			grantOn(3, games), letter(4, "letters/2")}, given},
		{"authorised again by the same letter", games, []Event{child, letter(2, "letters/1"),
			grantOn(3, games), letter(4, "letters/1")}, minor},
		{"authorised by the same letter after a refusal", games, []Event{child, grantOn(1, games),
			letter(2, "letters/1"), guardian(3, &isFalse), letter(4, "letters/1")}, minor},
		{"authorised, and given once more alone", games,
			[]Event{child, grantOn(2, games), guardian(3, &isTrue), grantOn(4, games)}, given},
		{"authorised in general, and not for this", games,
			[]Event{child, grantOn(2, games), guardian(3, &isTrue), guardian(4, &isFalse, games)},
			minor},
		{"authorised for this again", games,
			[]Event{child, grantOn(2, games), guardian(3, &isTrue), guardian(4, &isFalse, games),
				guardian(5, &isTrue)}, minor},
		{"authorised for this by name again", games,
			[]Event{child, grantOn(2, games), guardian(3, &isTrue), guardian(4, &isFalse, games),
				guardian(5, &isTrue, games)}, given},
		{"an adult's guardian says no", games, []Event{guardian(1, &isFalse), grantOn(2, games)},
			minor},
		{"an adult's guardian authorises", games, []Event{guardian(1, &isFalse),
			grantOn(2, games), guardian(3, &isTrue)}, given},
		{"an adult's guardian says no, and the data is erased", games,
			[]Event{guardian(1, &isFalse), eventOn(Erased, 2), grantOn(3, games)}, minor},
		{"an adult's guardian authorises, and the data is erased", games,
			[]Event{guardian(1, &isFalse), guardian(2, &isTrue), eventOn(Erased, 3), grantOn(4, games)},
			given},
		{"refused as a child, consented as an adult", games,
			[]Event{attributesOn(1, Attributes{BirthDate: &Date{2006, 3, 10}}),
				guardian(2, &isFalse), grantOn(12, games)}, given},
		{"no longer authorised", games, []Event{child, grantOn(2, games), guardian(3, &isTrue),
			guardian(4, &isFalse)}, minor},
		{"no longer authorised by name", games,
			[]Event{child, grantOn(2, games), guardian(3, &isTrue, games), guardian(4, &isFalse)},
			minor},
		{"withdrawn from an interest", catalogue, []Event{eventOn(Withdrawn, 2, catalogue)},
			"WITHDRAWN legitimate_interest"},
		{"asked for again", catalogue, []Event{eventOn(Withdrawn, 2, catalogue),
			eventOn(ObjectionLifted, 3, catalogue)},
			"LEGITIMATE_INTEREST legitimate_interest"},
		{"withdrawn at the instant at which it was asked for again", catalogue,
			[]Event{eventOn(Withdrawn, 2, catalogue), eventOn(ObjectionLifted, 2, catalogue)},
			"WITHDRAWN legitimate_interest"},
		{"a child on a contract", "magazines/post", []Event{child, attributesOn(1, contract)},
			"CONTRACT contract"},
		{"a child on a contract, after the end that it set", "magazines/post",
			[]Event{child, attributesOn(1, contract), grantOn(2, "magazines/post", until(onDay(20)))},
			"MINOR_PROTECTED legitimate_interest"},
		{"agreed to again", catalogue, []Event{eventOn(Refused, 2, catalogue),
			grantOn(3, catalogue)},
			"LEGITIMATE_INTEREST legitimate_interest"},
		{"agreed to again without proof", catalogue,
			[]Event{eventOn(Refused, 2, catalogue), grantOn(3, catalogue, noProof)},
			"REFUSED legitimate_interest"},
		{"no proof required", "poll", []Event{grantOn(2, "poll", noProof)}, given},
		{"no proof required, and erased", "poll", []Event{grantOn(1, "poll"), eventOn(Erased, 2)},
			"ERASED none"},
		{"a consent after a restriction", games, []Event{restricted, grantOn(6, games, overrides)},
			given},
		{"a restriction after a consent", games, []Event{grantOn(4, games, overrides), restricted},
			"RESTRICTED none"},
	}
}

// TestConditions checks each condition of a decision table row in isolation, so that removing any
// condition from Decide fails a test case.
func TestConditions(t *testing.T) {
	w := newFixture(t, conditionsPolicy)
	names, err := w.c.Names.Add(PermissionName, "old/email")
	if err != nil {
		t.Fatal(err)
	}
	w.policy, w.c.Names = w.policy.WithNames(w.c.Names, names), names
	for _, tt := range append(append(customerCases(), marketingCases()...), scopeCases()...) {
		t.Run(tt.name, func(t *testing.T) {
			for _, e := range tt.history {
				if err := ValidateEvent(e); err != nil {
					t.Fatal(err)
				}
			}
			p, r := w.permission(t, tt.permission), FoldHistory(tt.history, w.c)
			if err := r.Validate(); len(r) > 0 && err != nil {
				t.Fatal(err)
			}
			q := Question{SimilarGoods: true}
			d := Decide(p, r, q, onDay(30))
			if got := d.Reason.String() + " " + d.Basis.String(); got != tt.want {
				t.Errorf("Decide() = %s, want %s", got, tt.want)
			}
			checkSteps(t, d, Explain(p, r, q, onDay(30)))
		})
	}
	p := w.permission(t, "newsletter/email")
	if d := Decide(p, FoldHistory([]Event{attributesOn(1, customer)}, w.c),
		Question{}, onDay(30)); d.Allowed {
		t.Errorf("Decide() for a customer without SimilarGoods = %+v, want DENY", d)
	}
}

// TestNoExemptionForMarketing checks that the grounds of Art. 17(3) and 18(2) GDPR can't exempt
// marketing.
func TestNoExemptionForMarketing(t *testing.T) {
	for _, marketing := range []string{"direct_marketing", "profiling_for_marketing"} {
		for _, from := range []string{"restriction: storage", "erasure: legal_claims"} {
			document := "purposes: {a: {" + marketing +
				": true, bases: [legitimate_interest], assessment: a, " +
				"notice_at_collection: true, exempt_from: {" + from + "}, channels: {post: {}}}}"
			if _, err := ParsePolicy([]byte(document)); err == nil {
				t.Errorf("ParsePolicy(%q) succeeded, want an error", document)
			}
		}
	}
}

// TestExpandedFacts checks that Record.Expand reports guardian authorisations and the last sale
// date.
func TestExpandedFacts(t *testing.T) {
	isTrue := true
	w := newFixture(t, conditionsPolicy)
	named := attributesOn(3, Attributes{GuardianAuthorised: &isTrue})
	named.Scope.Permissions = []string{"games"}
	d := FoldHistory([]Event{attributesOn(1, Attributes{GuardianAuthorised: &isTrue}),
		attributesOn(2, customer), named}, w.c).Expand(w.c.Names)
	sale := d.Attributes.LastSale
	if d.AuthorisedUntil != onDay(1) || !slices.Equal(d.Authorised, []string{"games"}) ||
		sale == nil || *sale != (Date{2024, 3, 3}) {
		t.Errorf("Expand() has AuthorisedUntil %v, Authorised %v, LastSale %v, want day 1, "+
			"[games], 2024-03-03", d.AuthorisedUntil, d.Authorised, sale)
	}
}

// TestKindsThatNeedConsent checks which channel kinds are treated as electronic mail and so require
// consent. The policy can override this only for push notifications.
func TestKindsThatNeedConsent(t *testing.T) {
	mail := []Kind{KindEmail, KindSMS, KindMessenger, KindFax, KindAutocall, KindPush}
	for kind := KindNone; int(kind) < len(kindNames); kind++ {
		for _, noMail := range []bool{false, true} {
			p := Permission{Kind: kind, DirectMarketing: true, PushIsNoMail: noMail,
				Bases: []Basis{BasisVitalInterest}}
			want := slices.Contains(mail, kind) && (kind != KindPush || !noMail) ||
				kind == KindPhone
			got := Decide(&p, nil, Question{}, onDay(1)).Reason == ReasonChannelConsentRequired
			if got != want {
				t.Errorf("Decide(kind %v, PushIsNoMail=%t) requires consent = %t, want %t",
					kind, noMail, got, want)
			}
		}
	}
}

// TestAgeOfConsent checks the age limit for a consent given on day 2, in March 2024. If the policy
// sets no age, the default from Art. 8(1) GDPR applies.
func TestAgeOfConsent(t *testing.T) {
	for _, tt := range []struct {
		age  uint8
		born Date
		want Reason
	}{
		{0, Date{2008, 3, 3}, ReasonConsent},
		{0, Date{2008, 3, 4}, ReasonMinorNoGuardian},
		{13, Date{2011, 3, 3}, ReasonConsent},
		{13, Date{2011, 3, 4}, ReasonMinorNoGuardian},
	} {
		p := genBound("crm")
		p.Bases, p.AgeOfConsent = []Basis{BasisConsent}, tt.age
		r := FoldHistory([]Event{attributesOn(1, Attributes{BirthDate: &tt.born}),
			grantOn(2, "crm")}, genContext)
		if d := Decide(p, r, Question{}, onDay(30)); d.Reason != tt.want {
			t.Errorf("Decide(born %v, age of consent %d) = %v, want %v",
				tt.born, tt.age, d.Reason, tt.want)
		}
	}
}

// TestConsentOnTheBirthday checks a consent given exactly when the person reaches the age of
// consent, and a consent given one millisecond earlier.
func TestConsentOnTheBirthday(t *testing.T) {
	p := genBound("crm")
	p.Bases = []Basis{BasisConsent}
	birthday := TimeOf(time.Date(2024, 3, 3, 0, 0, 0, 0, time.UTC))
	for at, want := range map[Time]Reason{birthday: ReasonConsent,
		birthday - 1: ReasonMinorNoGuardian} {
		g := grantOn(2, "crm")
		g.OccurredAt = at
		if d := Decide(p, FoldHistory([]Event{attributesOn(1, born(2008, 3, 3)), g}, genContext),
			Question{}, onDay(30)); d.Reason != want {
			t.Errorf("Decide() for a consent given at %v = %v, want %v", at, d, want)
		}
	}
}

// TestLaterConsentNeedsProof checks that a consent needs proof to override an opt-out, even if the
// policy doesn't otherwise require proof.
func TestLaterConsentNeedsProof(t *testing.T) {
	p := genBound("newsletter/email")
	p.Bases, p.DirectMarketing = []Basis{BasisConsent}, true
	for _, denial := range []Event{eventOn(Suppressed, 1), objectionOn(1, ObjectionMarketing),
		eventOn(Refused, 1), objectionOn(1, ObjectionProcessing)} {
		for allowed, g := range map[bool]Event{true: grantOn(2, p.Name),
			false: grantOn(2, p.Name, noProof)} {
			if d := Decide(p, FoldHistory([]Event{denial, g}, genContext),
				Question{}, onDay(3)); d.Allowed != allowed {
				t.Errorf("Decide() after %v and a consent (proof: %t) = %v, want Allowed = %t",
					denial.Kind, allowed, d, allowed)
			}
		}
	}
}

// TestSaleNeedsItsDay checks that the existing-customer basis requires a known sale date. Older
// rules versions fall back to the date on which the sale was recorded.
func TestSaleNeedsItsDay(t *testing.T) {
	const document = "purposes: {news: {direct_marketing: true, bases: [existing_customer], " +
		"customer_for: 10d, channels: {email: }}}"
	bought, stamped, undated := attributesOn(2, customer), attributesOn(3, customer), attributesOn(3, customer)
	stamped.Stamped, undated.Undated = true, true
	sale := attributesOn(4, Attributes{LastSale: &Date{2024, 3, 4}})
	sale.Stamped = true
	for _, tt := range []struct {
		name          string
		history       []Event
		older, newest bool // expected value of Allowed
	}{
		{"with a date", []Event{bought}, true, true},
		{"without a date", []Event{stamped}, true, false},
		{"from a list", []Event{undated}, true, false},
		{"with a date, then without", []Event{bought, stamped}, true, true},
		{"without a date, then with one", []Event{stamped, attributesOn(5, customer)}, true, true},
		{"with last_sale", []Event{stamped, sale}, true, true},
	} {
		for by, want := range map[Rules]bool{FifthRules: tt.older, SixthRules: tt.newest} {
			p, err := ParsePolicyBy([]byte(document), by)
			if err != nil {
				t.Fatal(err)
			}
			p, names, err := p.Bind(1, nil)
			if err != nil {
				t.Fatal(err)
			}
			r := FoldHistory(tt.history, FoldContext{Names: names, Rules: NewestRules})
			d := Decide(&p.Permissions[0], r, Question{SimilarGoods: true}, onDay(8))
			if d.Allowed != want {
				t.Errorf("%s: Decide() under rules version %d = %+v, want Allowed = %t",
					tt.name, by, d, want)
			}
		}
	}
}
