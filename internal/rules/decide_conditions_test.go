package rules

import (
	"slices"
	"testing"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
	"github.com/consentd/consentd/internal/rules/version"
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
	history          []event.Event
	want             string
}

func customerCases() []conditionCase {
	const newsletter, offers, club = "newsletter/email", "offers/email", "club/email"
	isTrue, isFalse := true, false
	without := func(change func(a *event.Attributes)) []event.Event {
		a := customer
		change(&a)
		return []event.Event{attributesOn(1, a)}
	}
	bought := func(history ...event.Event) []event.Event {
		return append([]event.Event{attributesOn(1, customer)}, history...)
	}
	const allowed, no = "EXISTING_CUSTOMER existing_customer", "NO_CONSENT consent"
	const hasLeft, hasRefused = "WITHDRAWN existing_customer", "REFUSED existing_customer"
	const hasObjected = "OBJECTED existing_customer"
	objected := eventOn(event.Objected, 2, newsletter)
	objected.Objection = event.ObjectionProcessing
	return []conditionCase{
		{"a customer", newsletter, bought(), allowed},
		{"no customer", newsletter, without(func(a *event.Attributes) {
			a.Relationship = event.RelationshipFormerCustomer
		}), no},
		{"the address isn't from a sale", newsletter,
			without(func(a *event.Attributes) { a.AddressFromSale = &isFalse }), no},
		{"nobody said how to object", newsletter,
			without(func(a *event.Attributes) { a.OptOutNoticeGiven = nil }), no},
		{"a request without an answer", newsletter,
			bought(eventOn(event.Requested, 2, newsletter)), allowed},
		{"a void consent", newsletter, bought(grantOn(2, newsletter),
			eventOn(event.Invalidated, 3, newsletter)), allowed},
		{"a form that was never confirmed", offers, bought(grantOn(2, offers)), allowed},
		{"a consent that was confirmed", offers,
			bought(grantOn(2, offers), eventOn(event.Confirmed, 3, offers)), "CONSENT consent"},
		{"an end that the subject set", newsletter, bought(grantOn(2, newsletter, until(onDay(9)))),
			"EXPIRED consent"},
		{"an end of a consent that is void", newsletter,
			bought(grantOn(2, newsletter, until(onDay(9))),
				eventOn(event.Invalidated, 3, newsletter)),
			"INVALIDATED consent"},
		{"the end of a void consent, taken back since", newsletter,
			bought(grantOn(2, newsletter, until(onDay(9))),
				eventOn(event.Invalidated, 3, newsletter),
				eventOn(event.ObjectionLifted, 10, newsletter)), allowed},
		{"the end of a void consent, taken back at that instant", newsletter,
			bought(grantOn(2, newsletter, until(onDay(9))),
				eventOn(event.Invalidated, 3, newsletter),
				eventOn(event.ObjectionLifted, 9, newsletter)), "INVALIDATED consent"},
		{"an end that the subject took back", newsletter,
			bought(grantOn(2, newsletter, until(onDay(9))),
				eventOn(event.ObjectionLifted, 5, newsletter)), allowed},
		{"an end set when another objection was taken back", newsletter,
			bought(grantOn(2, newsletter, until(onDay(9))),
				eventOn(event.ObjectionLifted, 2, newsletter)), "EXPIRED consent"},
		{"an end to come, of a form that was never confirmed", offers,
			bought(grantOn(2, offers, until(onDay(90)))), allowed},
		{"a refusal", newsletter, bought(eventOn(event.Refused, 2, newsletter)), "REFUSED consent"},
		{"an objection", newsletter, bought(objected), "OBJECTED consent"},
		{"a refusal of other marketing by e-mail", offers,
			bought(eventOn(event.Refused, 2, newsletter)), hasRefused},
		{"a withdrawal from other marketing by e-mail", offers,
			bought(eventOn(event.Withdrawn, 2, newsletter)), hasLeft},
		{"an objection to other marketing by e-mail", offers, bought(objected), hasObjected},
		{"an objection to marketing by another newsletter", offers,
			bought(objectionOn(2, event.ObjectionMarketing, newsletter)), hasObjected},
		{"a withdrawal from marketing by another channel for the same address", offers,
			bought(eventOn(event.Withdrawn, 2, "news/mail")), hasLeft},
		{"a consent to this purpose since", club,
			bought(eventOn(event.Withdrawn, 2, newsletter), grantOn(3, club),
				attributesOn(26, event.Attributes{LastSale: new(dateOf(2024, 3, 24))})), allowed},
		{"an objection to all lifted after a withdrawal", newsletter,
			bought(eventOn(event.Withdrawn, 2, newsletter), liftOn(3)), "WITHDRAWN consent"},
		{"an import without proof after the end of a void consent", newsletter,
			bought(grantOn(2, newsletter, until(onDay(9))),
				eventOn(event.Invalidated, 3, newsletter),
				grantOn(12, newsletter, noProof)), "UNPROVEN consent"},
		{"an import that ends after the end of a void consent", newsletter,
			bought(grantOn(2, newsletter, until(onDay(9))),
				eventOn(event.Invalidated, 3, newsletter),
				grantOn(12, newsletter, noProof, until(onDay(40)))), "UNPROVEN consent"},
		{"an import that ends before the end of a void consent", newsletter,
			bought(grantOn(2, newsletter, until(onDay(40))),
				eventOn(event.Invalidated, 3, newsletter),
				grantOn(12, newsletter, noProof, until(onDay(20)))), "UNPROVEN consent"},
		{"an objection to another newsletter, and a consent to this one", offers,
			[]event.Event{grantOn(1, offers), eventOn(event.Confirmed, 1, offers),
				objectionOn(2, event.ObjectionMarketing, newsletter)}, "CONSENT consent"},
		{"an objection to other marketing, and everything lifted", offers,
			bought(objectionOn(2, event.ObjectionMarketing, newsletter), liftOn(3)), allowed},
		{"an objection to other processing, and everything lifted", offers,
			bought(objected, liftOn(3)), allowed},
		{"a withdrawal from another address of this purpose", offers,
			bought(eventOn(event.Withdrawn, 2, "offers/mail")), hasLeft},
		{"a withdrawal from all of another purpose", offers,
			bought(event.Event{Kind: event.Withdrawn, OccurredAt: onDay(2),
				Scope: event.Scope{Purposes: []string{"newsletter"}}}), hasLeft},
		{"a withdrawal from a purpose that had another name", offers,
			bought(eventOn(event.Withdrawn, 2, "old/email")), hasLeft},
		{"a withdrawal from what isn't marketing", offers,
			bought(eventOn(event.Withdrawn, 2, "orders/email")), allowed},
		{"a withdrawal from marketing by post", offers,
			bought(eventOn(event.Withdrawn, 2, "catalogue/post")), allowed},
		{"another sale after a withdrawal", offers,
			bought(eventOn(event.Withdrawn, 2, newsletter), attributesOn(3, customer)), hasLeft},
		{"a withdrawal that was taken back", offers,
			bought(eventOn(event.Withdrawn, 2, newsletter),
				eventOn(event.ObjectionLifted, 3, newsletter)),
			allowed},
		{"a withdrawal at the instant at which it was taken back", offers,
			bought(eventOn(event.Withdrawn, 2, newsletter),
				eventOn(event.ObjectionLifted, 2, newsletter)),
			hasLeft},
		{"an objection lifted for this purpose", offers,
			bought(eventOn(event.Withdrawn, 2, newsletter),
				eventOn(event.ObjectionLifted, 3, offers)),
			allowed},
		{"an objection lifted before the withdrawal", offers,
			bought(eventOn(event.ObjectionLifted, 2, newsletter),
				eventOn(event.Withdrawn, 3, newsletter)),
			hasLeft},
		{"a sale 29 days ago, and a policy of 10 days", club, bought(),
			"EXISTING_CUSTOMER_CONDITIONS existing_customer"},
		{"the same sale, mentioned again", club,
			bought(attributesOn(25, event.Attributes{AddressFromSale: &isTrue})),
			"EXISTING_CUSTOMER_CONDITIONS existing_customer"},
		{"the day of a sale", club, bought(attributesOn(26,
			event.Attributes{LastSale: new(dateOf(2024, 3, 24))})), allowed},
		{"a late entry of an old sale", club,
			bought(attributesOn(26, event.Attributes{LastSale: new(dateOf(2024, 3, 2))})),
			"EXISTING_CUSTOMER_CONDITIONS existing_customer"},
		{"a sale whose day was forgotten", club,
			bought(attributesOn(26, event.Attributes{LastSale: &event.Date{}})),
			"EXISTING_CUSTOMER_CONDITIONS existing_customer"},
		{"a sale whose day was forgotten, and a policy of 100 years", "members/email",
			bought(attributesOn(26, event.Attributes{LastSale: &event.Date{}})),
			"EXISTING_CUSTOMER_CONDITIONS existing_customer"},
	}
}

func marketingCases() []conditionCase {
	const unsaid = "unsaid/email"
	isTrue := true
	suppressed := event.Event{Kind: event.Suppressed, OccurredAt: onDay(5)}
	objected := event.Event{
		Kind: event.Objected, OccurredAt: onDay(5), Objection: event.ObjectionMarketing,
	}
	contract := attributesOn(1, event.Attributes{ContractActive: &isTrue})
	return []conditionCase{
		{"not said, consented", unsaid, []event.Event{grantOn(1, unsaid)}, "CONSENT consent"},
		{"not said, suppressed", unsaid, []event.Event{grantOn(1, unsaid), suppressed},
			"SUPPRESSED consent"},
		{"not said, objected to marketing", unsaid, []event.Event{grantOn(1, unsaid), objected},
			"OBJECTED_MARKETING consent"},
		{"not said, a later yes", unsaid, []event.Event{suppressed, grantOn(6, unsaid)},
			"CONSENT consent"},
		{"not said, a refusal before the yes, suppressed since", unsaid,
			[]event.Event{eventOn(event.Refused, 1, unsaid), grantOn(2, unsaid), suppressed},
			"SUPPRESSED consent"},
		{"not said, objected to marketing, then lifted", unsaid,
			[]event.Event{grantOn(1, unsaid), objected, liftOn(6)}, "CONSENT consent"},
		{"not said, objected to marketing at the instant of the lift", unsaid,
			[]event.Event{grantOn(1, unsaid), liftOn(5), objected}, "OBJECTED_MARKETING consent"},
		{"not said, objected to marketing, then a yes", unsaid,
			[]event.Event{objected, grantOn(6, unsaid)}, "CONSENT consent"},
		{"not said, suppressed, then a yes that the policy doesn't use", "magazine/post",
			[]event.Event{suppressed, grantOn(6, "magazine/post")},
			"SUPPRESSED legitimate_interest"},
		{"not said, withdrawn from something else", unsaid,
			[]event.Event{eventOn(event.Withdrawn, 2, "games")},
			"LEGITIMATE_INTEREST legitimate_interest"},
		{"not said, a customer", unsaid, []event.Event{attributesOn(1, customer)},
			"LEGITIMATE_INTEREST legitimate_interest"},
		{"not said, on an interest", unsaid, nil, "LEGITIMATE_INTEREST legitimate_interest"},
		{"not said, on an interest, suppressed", unsaid, []event.Event{suppressed},
			"SUPPRESSED consent"},
		{"not said, on a contract, suppressed", unsaid, []event.Event{contract, suppressed},
			"CONTRACT contract"},
		{"not said, asked, on a contract, suppressed", unsaid,
			[]event.Event{contract, eventOn(event.Requested, 2, unsaid), suppressed},
			"PENDING consent"},
		{"not said, another channel of that purpose", "unsaid/web",
			[]event.Event{grantOn(1, "unsaid/web"), suppressed}, "SUPPRESSED consent"},
		{"no marketing, suppressed", "orders/email",
			[]event.Event{grantOn(1, "orders/email"), suppressed}, "CONSENT consent"},
		{"a task by post, suppressed", "task/post", []event.Event{suppressed},
			"PUBLIC_TASK public_task"},
		{"marketing by others", "sponsors", nil, "LEGITIMATE_INTEREST legitimate_interest"},
		{"marketing by others, objected", "sponsors", []event.Event{objected},
			"OBJECTED_MARKETING none"},
		{"marketing by others, suppressed", "sponsors", []event.Event{suppressed},
			"SUPPRESSED none"},
	}
}

func scopeCases() []conditionCase {
	const catalogue, games = "catalogue/post", "games"
	isTrue, isFalse := true, false
	child := attributesOn(1, event.Attributes{BirthDate: new(dateOf(2012, 5, 4))})
	guardian := func(day int, answer *bool, permissions ...string) event.Event {
		e := attributesOn(day, event.Attributes{GuardianAuthorised: answer})
		e.Scope.Permissions = permissions
		return e
	}
	letter := func(day int, reference string) event.Event {
		e := guardian(day, &isTrue)
		e.Evidence.Reference = reference
		return e
	}
	overrides := func(e *event.Event) { e.Terms.OverridesRestriction = true }
	restricted := event.Event{Kind: event.Restricted, OccurredAt: onDay(5)}
	const minor, given = "MINOR_NO_GUARDIAN consent", "CONSENT consent"
	return []conditionCase{
		{"a child alone", games, []event.Event{child, grantOn(2, games)}, minor},
		{"authorised later", games,
			[]event.Event{child, grantOn(2, games), guardian(3, &isTrue)}, given},
		{"authorised at that instant", games, []event.Event{child, grantOn(2, games),
			guardian(2, &isTrue)},
			given},
		{"authorised before", games, []event.Event{child, guardian(2, &isTrue), grantOn(3, games)},
			minor},
		{"authorised before, by name", games, []event.Event{child, guardian(2, &isTrue, games),
			grantOn(3, games)}, given},
		{"authorised for something else", games,
			[]event.Event{child, grantOn(2, games), guardian(3, &isTrue, catalogue)}, minor},
		{"authorised again", games, []event.Event{child, guardian(2, &isTrue), grantOn(3, games),
			guardian(4, &isTrue)}, minor},
		{"authorised again by another letter", games, []event.Event{child, letter(2, "letters/1"),
			grantOn(3, games), letter(4, "letters/2")}, given},
		{"authorised again by the same letter", games, []event.Event{child, letter(2, "letters/1"),
			grantOn(3, games), letter(4, "letters/1")}, minor},
		{"authorised by the same letter after a refusal", games,
			[]event.Event{child, grantOn(1, games),
				letter(2, "letters/1"), guardian(3, &isFalse), letter(4, "letters/1")}, minor},
		{"authorised, and given once more alone", games,
			[]event.Event{child, grantOn(2, games), guardian(3, &isTrue), grantOn(4, games)},
			given},
		{"authorised in general, and not for this", games,
			[]event.Event{
				child, grantOn(2, games), guardian(3, &isTrue), guardian(4, &isFalse, games),
			}, minor},
		{"authorised for this again", games,
			[]event.Event{
				child, grantOn(2, games), guardian(3, &isTrue), guardian(4, &isFalse, games),
				guardian(5, &isTrue),
			}, minor},
		{"authorised for this by name again", games,
			[]event.Event{
				child, grantOn(2, games), guardian(3, &isTrue), guardian(4, &isFalse, games),
				guardian(5, &isTrue, games),
			}, given},
		{"an adult's guardian says no", games,
			[]event.Event{guardian(1, &isFalse), grantOn(2, games)}, minor},
		{"an adult's guardian authorises", games, []event.Event{guardian(1, &isFalse),
			grantOn(2, games), guardian(3, &isTrue)}, given},
		{"an adult's guardian says no, and the data is erased", games,
			[]event.Event{guardian(1, &isFalse), eventOn(event.Erased, 2), grantOn(3, games)},
			minor},
		{"an adult's guardian authorises, and the data is erased", games,
			[]event.Event{
				guardian(1, &isFalse), guardian(2, &isTrue), eventOn(event.Erased, 3),
				grantOn(4, games),
			}, given},
		{"refused as a child, consented as an adult", games,
			[]event.Event{attributesOn(1, event.Attributes{BirthDate: new(dateOf(2006, 3, 10))}),
				guardian(2, &isFalse), grantOn(12, games)}, given},
		{"no longer authorised", games,
			[]event.Event{child, grantOn(2, games), guardian(3, &isTrue),
				guardian(4, &isFalse)}, minor},
		{"no longer authorised by name", games,
			[]event.Event{
				child, grantOn(2, games), guardian(3, &isTrue, games), guardian(4, &isFalse),
			}, minor},
		{"withdrawn from an interest", catalogue,
			[]event.Event{eventOn(event.Withdrawn, 2, catalogue)}, "WITHDRAWN legitimate_interest"},
		{"asked for again", catalogue, []event.Event{eventOn(event.Withdrawn, 2, catalogue),
			eventOn(event.ObjectionLifted, 3, catalogue)},
			"LEGITIMATE_INTEREST legitimate_interest"},
		{"withdrawn at the instant at which it was asked for again", catalogue,
			[]event.Event{
				eventOn(event.Withdrawn, 2, catalogue),
				eventOn(event.ObjectionLifted, 2, catalogue),
			}, "WITHDRAWN legitimate_interest"},
		{"a child on a contract", "magazines/post", []event.Event{child, attributesOn(1, contract)},
			"CONTRACT contract"},
		{"a child on a contract, after the end that it set", "magazines/post",
			[]event.Event{
				child, attributesOn(1, contract), grantOn(2, "magazines/post", until(onDay(20))),
			}, "MINOR_PROTECTED legitimate_interest"},
		{"agreed to again", catalogue, []event.Event{eventOn(event.Refused, 2, catalogue),
			grantOn(3, catalogue)},
			"LEGITIMATE_INTEREST legitimate_interest"},
		{"agreed to again without proof", catalogue,
			[]event.Event{eventOn(event.Refused, 2, catalogue), grantOn(3, catalogue, noProof)},
			"REFUSED legitimate_interest"},
		{"no proof required", "poll", []event.Event{grantOn(2, "poll", noProof)}, given},
		{"no proof required, and erased", "poll",
			[]event.Event{grantOn(1, "poll"), eventOn(event.Erased, 2)}, "ERASED none"},
		{"a consent after a restriction", games,
			[]event.Event{restricted, grantOn(6, games, overrides)}, given},
		{"a restriction after a consent", games,
			[]event.Event{grantOn(4, games, overrides), restricted}, "RESTRICTED none"},
	}
}

// TestConditions checks each condition of a decision table row in isolation, so that removing any
// condition from Decide fails a test case.
func TestConditions(t *testing.T) {
	w := newFixture(t, conditionsPolicy)
	names, err := w.c.Names.Add(event.PermissionName, "old/email")
	if err != nil {
		t.Fatal(err)
	}
	w.policy, w.c.Names = w.policy.WithNames(w.c.Names, names), names
	for _, tt := range append(append(customerCases(), marketingCases()...), scopeCases()...) {
		t.Run(tt.name, func(t *testing.T) {
			for _, e := range tt.history {
				if err := event.Validate(e); err != nil {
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
	if d := Decide(p, FoldHistory([]event.Event{attributesOn(1, customer)}, w.c),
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
	named := attributesOn(3, event.Attributes{GuardianAuthorised: &isTrue})
	named.Scope.Permissions = []string{"games"}
	d := FoldHistory([]event.Event{attributesOn(1, event.Attributes{GuardianAuthorised: &isTrue}),
		attributesOn(2, customer), named}, w.c).Expand(w.c.Names)
	sale := d.Attributes.LastSale
	if d.AuthorisedUntil != onDay(1) || !slices.Equal(d.Authorised, []string{"games"}) ||
		sale == nil || *sale != (dateOf(2024, 3, 3)) {
		t.Errorf("Expand() has AuthorisedUntil %v, Authorised %v, LastSale %v, want day 1, "+
			"[games], 2024-03-03", d.AuthorisedUntil, d.Authorised, sale)
	}
}

// TestKindsThatNeedConsent checks which channel kinds are treated as electronic mail and so require
// consent. The policy can override this only for push notifications.
func TestKindsThatNeedConsent(t *testing.T) {
	mail := []event.ChannelKind{
		event.KindEmail, event.KindSMS, event.KindMessenger, event.KindFax, event.KindAutocall,
		event.KindPush,
	}
	for kind := event.KindNone; int(kind) < len(event.KindNames); kind++ {
		for _, noMail := range []bool{false, true} {
			p := policy.Permission{Kind: kind, DirectMarketing: true, PushIsNoMail: noMail,
				Bases: []consent.Basis{consent.BasisVitalInterest}}
			want := slices.Contains(mail, kind) && (kind != event.KindPush || !noMail) ||
				kind == event.KindPhone
			d := Decide(&p, nil, Question{}, onDay(1))
			got := d.Reason == consent.ReasonChannelConsentRequired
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
		born event.Date
		want consent.Reason
	}{
		{0, dateOf(2008, 3, 3), consent.ReasonConsent},
		{0, dateOf(2008, 3, 4), consent.ReasonMinorNoGuardian},
		{13, dateOf(2011, 3, 3), consent.ReasonConsent},
		{13, dateOf(2011, 3, 4), consent.ReasonMinorNoGuardian},
	} {
		p := genBound("crm")
		p.Bases, p.AgeOfConsent = []consent.Basis{consent.BasisConsent}, tt.age
		r := FoldHistory([]event.Event{attributesOn(1, event.Attributes{BirthDate: &tt.born}),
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
	p.Bases = []consent.Basis{consent.BasisConsent}
	birthday := consent.TimeOf(time.Date(2024, 3, 3, 0, 0, 0, 0, time.UTC))
	for at, want := range map[consent.Time]consent.Reason{birthday: consent.ReasonConsent,
		birthday - 1: consent.ReasonMinorNoGuardian} {
		g := grantOn(2, "crm")
		g.OccurredAt = at
		r := FoldHistory([]event.Event{attributesOn(1, born(2008, 3, 3)), g}, genContext)
		if d := Decide(p, r, Question{}, onDay(30)); d.Reason != want {
			t.Errorf("Decide() for a consent given at %v = %v, want %v", at, d, want)
		}
	}
}

// TestLaterConsentNeedsProof checks that a consent needs proof to override an opt-out, even if the
// policy doesn't otherwise require proof.
func TestLaterConsentNeedsProof(t *testing.T) {
	p := genBound("newsletter/email")
	p.Bases, p.DirectMarketing = []consent.Basis{consent.BasisConsent}, true
	for _, denial := range []event.Event{
		eventOn(event.Suppressed, 1), objectionOn(1, event.ObjectionMarketing),
		eventOn(event.Refused, 1), objectionOn(1, event.ObjectionProcessing),
	} {
		for allowed, g := range map[bool]event.Event{true: grantOn(2, p.Name),
			false: grantOn(2, p.Name, noProof)} {
			if d := Decide(p, FoldHistory([]event.Event{denial, g}, genContext),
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
	sale := attributesOn(4, event.Attributes{LastSale: new(dateOf(2024, 3, 4))})
	sale.Stamped = true
	for _, tt := range []struct {
		name          string
		history       []event.Event
		older, newest bool // expected value of Allowed
	}{
		{"with a date", []event.Event{bought}, true, true},
		{"without a date", []event.Event{stamped}, true, false},
		{"from a list", []event.Event{undated}, true, false},
		{"with a date, then without", []event.Event{bought, stamped}, true, true},
		{"without a date, then with one", []event.Event{stamped, attributesOn(5, customer)},
			true, true},
		{"with last_sale", []event.Event{stamped, sale}, true, true},
	} {
		for by, want := range map[version.Rules]bool{
			version.StrictAttributeRules: tt.older, version.SharedUnlinkRules: tt.newest,
		} {
			p, err := ParsePolicyBy([]byte(document), by)
			if err != nil {
				t.Fatal(err)
			}
			p, names, err := p.Bind(1, nil)
			if err != nil {
				t.Fatal(err)
			}
			r := FoldHistory(tt.history, FoldContext{Names: names, Rules: version.NewestRules})
			d := Decide(&p.Permissions[0], r, Question{SimilarGoods: true}, onDay(8))
			if d.Allowed != want {
				t.Errorf("%s: Decide() under rules version %d = %+v, want Allowed = %t",
					tt.name, by, d, want)
			}
		}
	}
}
