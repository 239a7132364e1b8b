package rules

import (
	"flag"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
	diff "github.com/google/go-cmp/cmp"
)

func TestExplainSteps(t *testing.T) {
	w := newFixture(t, rowsPolicy)
	r := FoldHistory([]event.Event{
		attributesOn(1, customer), grantOn(2, "newsletter/email", noProof),
	}, w.c)
	e := Explain(w.permission(t, "newsletter/email"), r, similar, onDay(30))
	var matched []Step
	var steps, want []string
	for _, step := range e.Steps {
		steps = append(steps, step.Row+" "+step.Basis.String())
		if step.Matched {
			matched = append(matched, step)
		}
	}
	for b, deciding := range []ruleID{ruleNone, ruleUnproven, ruleCustomer} {
		for w, rule := range decisions.rules { // the policy has no ruleCountry
			if rule.bases>>b&1 != 0 && ruleID(w) != ruleCountry {
				want = append(want, rule.number+" "+consent.Basis(b).String())
			}
			if ruleID(w) == deciding && deciding != ruleNone {
				break
			}
		}
	}
	if text := diff.Diff(want, steps); text != "" || len(matched) != 2 {
		t.Fatalf("Explain() matched %d rows, want 2; steps diff (-want +got):\n%s",
			len(matched), text)
	}
	unproven, allows := matched[0], matched[1]
	if allows.Row != "27" || allows.Basis != consent.BasisExistingCustomer || !allows.Allows {
		t.Errorf("second matched step = %+v, want row 27 to allow on basis existing_customer",
			allows)
	}
	wantStep := Step{
		Row: "20", Basis: consent.BasisConsent,
		Condition: "the policy requires proof of consent, and " +
			"none is recorded",
		Matched: true, Reason: consent.ReasonUnproven,
		Facts: []string{"given_at = 2024-03-03T09:00:00Z",
			"proof_required = true", "proven = false"}, Source: "Art. 7(1) GDPR",
	}
	if text := diff.Diff(wantStep, unproven); text != "" {
		t.Errorf("Explain() step mismatch (-want +got):\n%s", text)
	}
}

// checkSteps checks that the explanation e and its steps are consistent with the decision d.
func checkSteps(t *testing.T, d consent.Decision, e Explanation) {
	t.Helper()
	allowed, reason, basis := decisionOf(e)
	if e.Decision != d || allowed != d.Allowed || reason != d.Reason || basis != d.Basis {
		t.Errorf("Explain() = %+v with steps implying reason %v and basis %v, want %+v",
			e.Decision, reason, basis, d)
	}
}

func TestExplainRemedies(t *testing.T) {
	tests := []struct {
		name, permission string
		history          []event.Event
		q                Question
		want             []string // row, basis, reason and remedy of each failed condition
	}{
		{"never asked", "newsletter/email", nil, Question{}, []string{
			"15 consent NO_CONSENT USE_ANOTHER_CHANNEL",
			"28 existing_customer EXISTING_CUSTOMER_CONDITIONS RECORD_SALE",
		}},
		{"a customer is missing only similar goods", "newsletter/email",
			[]event.Event{attributesOn(1, customer)}, Question{}, []string{
				"15 consent NO_CONSENT USE_ANOTHER_CHANNEL",
				"28 existing_customer EXISTING_CUSTOMER_CONDITIONS RECORD_SALE",
			}},
		{"unproven and unconfirmed", "newsletter/email",
			[]event.Event{grantOn(1, "newsletter/email", noProof)}, Question{}, []string{
				"20 consent UNPROVEN ATTACH_PROOF", "21 consent UNCONFIRMED RECORD_CONFIRMATION",
				"28 existing_customer EXISTING_CUSTOMER_CONDITIONS RECORD_SALE",
			}},
		{"confirmed too late", "newsletter/email",
			[]event.Event{
				grantOn(1, "newsletter/email"), eventOn(event.Confirmed, 9, "newsletter/email"),
			},
			Question{},
			[]string{
				"21 consent UNCONFIRMED USE_ANOTHER_CHANNEL",
				"28 existing_customer EXISTING_CUSTOMER_CONDITIONS RECORD_SALE",
			}},
		{"allowed by another basis", "newsletter/email", []event.Event{attributesOn(1, customer)},
			similar, []string{
				"15 consent NO_CONSENT USE_ANOTHER_CHANNEL",
			}},
		{"a consent that allows", "ads", []event.Event{grantOn(1, "ads")}, Question{}, nil},
		{"withdrawn", "newsletter/email", []event.Event{eventOn(event.Withdrawn, 1)},
			Question{}, []string{
				"7 consent WITHDRAWN DONT_CONTACT", "7 existing_customer WITHDRAWN DONT_CONTACT",
				"28 existing_customer EXISTING_CUSTOMER_CONDITIONS DONT_CONTACT",
			}},
		{"suppressed: asking is contact too", "offers/email",
			[]event.Event{eventOn(event.Suppressed, 1)}, Question{}, []string{
				"4 none SUPPRESSED DONT_CONTACT", "15 consent NO_CONSENT DONT_CONTACT",
			}},
		{"suppressed, and the later yes expired", "offers/email",
			[]event.Event{eventOn(event.Suppressed, 1), grantOn(2, "offers/email")},
			Question{}, []string{
				"23 consent EXPIRED DONT_CONTACT", "24 consent DORMANT DONT_CONTACT",
			}},
		{"restricted: what else fails is listed too", "mixed",
			[]event.Event{eventOn(event.Restricted, 1), grantOn(2, "mixed")}, Question{}, []string{
				"5 none RESTRICTED LIFT", "33 contract NO_CONTRACT RECORD_FACTS",
			}},
		{"expired, dormant, outdated", "offers/email",
			[]event.Event{
				grantOn(1, "offers/email", func(e *event.Event) { e.Evidence.NoticeVersion = 1 }),
			},
			Question{}, []string{
				"23 consent EXPIRED USE_ANOTHER_CHANNEL", "24 consent DORMANT USE_ANOTHER_CHANNEL",
				"25 consent NOTICE_OUTDATED USE_ANOTHER_CHANNEL",
			}},
		{"under an unknown notice", "offers/email",
			[]event.Event{
				grantOn(1, "offers/email", func(e *event.Event) { e.Evidence.NoticeVersion = 0 }),
			},
			Question{}, []string{
				"23 consent EXPIRED USE_ANOTHER_CHANNEL", "24 consent DORMANT USE_ANOTHER_CHANNEL",
				"25 consent NOTICE_OUTDATED ATTACH_PROOF",
			}},
		{"everything at once", "newsletter/post", []event.Event{
			eventOn(event.Restricted, 1), eventOn(event.Erased, 2),
			objectionOn(3, event.ObjectionUnclear), eventOn(event.Undeliverable, 4),
		}, Question{}, []string{
			"3 none ERASED DONT_CONTACT", "4 none SUPPRESSED DONT_CONTACT",
			"5 none RESTRICTED LIFT", "6 none OBJECTED_MARKETING DONT_CONTACT",
			"undeliverable none UNDELIVERABLE LIFT", "7 legitimate_interest OBJECTED DONT_CONTACT",
			"30 legitimate_interest NO_RELATIONSHIP DONT_CONTACT",
		}},
		{"only the overriding consent counts", "mixed", []event.Event{
			eventOn(event.Restricted, 2), grantOn(3, "mixed", overriding, noProof),
		}, Question{}, []string{
			"20 consent UNPROVEN ATTACH_PROOF", "5 contract RESTRICTED LIFT",
			"33 contract NO_CONTRACT RECORD_FACTS",
		}},
		{"the first of two overridden denials closes the other basis", "newsletter/email",
			[]event.Event{
				eventOn(event.Suppressed, 1), objectionOn(2, event.ObjectionMarketing),
				grantOn(3, "newsletter/email",
					func(e *event.Event) { e.Evidence.NoticeVersion = 1 }),
				eventOn(event.Confirmed, 4, "newsletter/email"),
			}, Question{}, []string{
				"25 consent NOTICE_OUTDATED DONT_CONTACT",
				"4 existing_customer SUPPRESSED DONT_CONTACT",
				"28 existing_customer EXISTING_CUSTOMER_CONDITIONS DONT_CONTACT",
			}},
		{"the deciding denial provides the remedy", "support", []event.Event{
			objectionOn(1, event.ObjectionProcessing), grantOn(2, "support"),
		}, Question{}, []string{
			"23 consent EXPIRED USE_ANOTHER_CHANNEL",
			"7 legitimate_interest OBJECTED USE_ANOTHER_CHANNEL",
			"33 contract NO_CONTRACT USE_ANOTHER_CHANNEL",
		}},
		{"a business not asked as one", "newsletter/phone",
			[]event.Event{attributesOn(1, event.Attributes{Business: &isTrue})},
			Question{}, []string{
				"15 consent NO_CONSENT USE_ANOTHER_CHANNEL",
				"14 presumed_consent CHANNEL_CONSENT_REQUIRED RECORD_FACTS",
				"36 presumed_consent NO_BASIS RECORD_FACTS",
			}},
		{"not yet valid", "ads", []event.Event{grantOn(1, "ads",
			func(e *event.Event) { e.Terms.ValidFrom = onDay(90) })}, Question{}, []string{
			"22 consent NOT_YET_VALID WAIT",
		}},
		{"a minor", "newsletter/post", []event.Event{attributesOn(1, customer),
			attributesOn(2, born(2010, 1, 1))}, Question{}, []string{
			"12 legitimate_interest MINOR_PROTECTED WAIT",
		}},
		{"not explicit", "scoring", []event.Event{grantOn(1, "scoring")}, Question{}, []string{
			"9 consent AUTOMATED_DECISION USE_ANOTHER_CHANNEL",
			"33 contract NO_CONTRACT RECORD_FACTS",
		}},
	}
	w := newFixture(t, rowsPolicy)
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			e := Explain(w.permission(t, tt.permission),
				FoldHistory(tt.history, w.c), tt.q, onDay(30))
			var got []string
			for _, f := range e.Failed {
				got = append(got, strings.Join([]string{f.Row, f.Basis.String(), f.Reason.String(),
					f.Remedy.String()}, " "))
			}
			if text := diff.Diff(tt.want, got); text != "" {
				t.Errorf("Explain().Failed mismatch (-want +got):\n%s", text)
			}
		})
	}
}

// TestExplainNamesErasedSale checks the explanation after a sync replays the customer attributes of
// an erased person.
func TestExplainNamesErasedSale(t *testing.T) {
	w := newFixture(t, rowsPolicy)
	r := FoldHistory([]event.Event{eventOn(event.Erased, 1), attributesOn(2, customer)}, w.c)
	e := Explain(w.permission(t, "newsletter/email"), r, similar, onDay(30))
	want := "the exception for existing customers doesn't apply: no sale since the erasure"
	if got := e.Failed[len(e.Failed)-1].Detail; got != want {
		t.Errorf("FailedCondition.Detail = %q, want %q", got, want)
	}
}

func TestExplainSaysWhatIsMissing(t *testing.T) {
	w := newFixture(t, rowsPolicy)
	r := FoldHistory([]event.Event{
		attributesOn(1, event.Attributes{Relationship: event.RelationshipCustomer}),
	}, w.c)
	e := Explain(w.permission(t, "newsletter/email"), r, Question{}, onDay(30))
	want := "the exception for existing customers doesn't apply: address not from a sale, " +
		"no similar goods, no opt-out notice at collection"
	if got := e.Failed[len(e.Failed)-1].Detail; got != want {
		t.Errorf("FailedCondition.Detail = %q, want %q", got, want)
	}
}

// TestOptOutTexts checks the explanation after a customer unsubscribes. Unsubscribing both
// withdraws consent and objects to advertising that needs no consent. The steps and the failed
// conditions must cite the same law.
func TestOptOutTexts(t *testing.T) {
	w := newFixture(t, rowsPolicy)
	r := FoldHistory([]event.Event{
		attributesOn(1, event.Attributes{Relationship: event.RelationshipCustomer}),
		eventOn(event.Withdrawn, 3, "newsletter/email"),
	}, w.c)
	e := Explain(w.permission(t, "newsletter/email"), r, Question{}, onDay(30))

	for _, tt := range []struct {
		basis           consent.Basis
		summary, source string
	}{
		{consent.BasisConsent, "the person opted out", "Art. 7(3)"},
		{consent.BasisExistingCustomer, "the person objected to advertising at this address",
			"Art. 21(2)"},
	} {
		i := slices.IndexFunc(e.Failed, func(f FailedCondition) bool { return f.Basis == tt.basis })
		j := slices.IndexFunc(e.Steps, func(s Step) bool { return s.Matched && s.Basis == tt.basis })
		if i < 0 || j < 0 {
			t.Fatalf("Explain() = %+v, want a failed condition and a step for %v", e, tt.basis)
		}

		failed, step := e.Failed[i], e.Steps[j]
		if failed.Summary != tt.summary || !strings.HasPrefix(failed.Source, tt.source) {
			t.Errorf("Explain() failed condition = %+v, want %+v", failed, tt)
		}
		if step.Source != failed.Source {
			t.Errorf("basis %v: Step.Source = %q, want %q", tt.basis, step.Source, failed.Source)
		}
	}
}

// TestRemedyWithoutGrounds checks that the remedy for missing presumed-consent grounds is to fix
// the policy, not to record attributes of the subject.
func TestRemedyWithoutGrounds(t *testing.T) {
	for grounds, want := range map[string]Remedy{"": RemedyMendPolicy, "trade": RemedyRecordFacts} {
		p := policy.Permission{Kind: event.KindPhone, PresumedGrounds: grounds,
			Bases: []consent.Basis{consent.BasisPresumedConsent}}
		e := Explain(&p, nil, Question{}, onDay(1))
		if len(e.Failed) != 1 || e.Failed[0].Remedy != want {
			t.Errorf("Explain(grounds %q).Failed = %+v, want one condition with remedy %v",
				grounds, e.Failed, want)
		}
	}
}

func TestExplainTexts(t *testing.T) {
	tests := []struct{ got, want string }{
		{durationText(0), "none"},
		{durationText(30 * policy.Day), "30 days"},
		{durationText(90 * policy.Minute), "1h30m0s"},
		{stateText(StateGiven), "given"},
		{stateText(77), "unknown"},
		{relationshipText(event.RelationshipFormerCustomer), "former_customer"},
		{relationshipText(77), "unknown"},
		{setText(event.RelationshipNames[:], 0, "any"), "any"},
		{
			setText(event.RelationshipNames[:],
				1<<event.RelationshipCustomer|1<<event.RelationshipNone, "any"),
			"none, customer",
		},
		{countryText([2]byte{}), "unknown"},
		{countryText([2]byte{'A', 'T'}), "AT"},
		{RemedyLift.String(), "LIFT"},
		{Remedy(77).String(), "UNSPECIFIED"},
	}
	for _, tt := range tests {
		if tt.got != tt.want {
			t.Errorf("formatted value = %q, want %q", tt.got, tt.want)
		}
	}
}

var update = flag.Bool("update", false, "rewrite docs/decisions.md")

// TestRowsAreDocumented checks that the reason tables in docs/decisions.md list the condition and
// legal source of every decision table row. The -update flag regenerates them. Entries with the
// same reason appear in row order.
func TestRowsAreDocumented(t *testing.T) {
	const path = "../../docs/decisions.md"
	document, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}

	missing := rowsToDocument()
	lines := strings.Split(string(document), "\n")
	for i, line := range lines {
		cells := strings.Split(strings.TrimSuffix(strings.TrimPrefix(line, "| "), " |"), " | ")
		rows, isReason := missing[cells[0]]
		if !isReason {
			continue
		}
		if len(rows) == 0 {
			t.Fatalf("docs/decisions.md line %q matches no decision table row", line)
		}

		cells[1], cells[len(cells)-1] = rows[0].condition, rows[0].source
		lines[i] = "| " + strings.Join(cells, " | ") + " |"
		missing[cells[0]] = rows[1:]
	}

	want := strings.Join(lines, "\n")
	if text := diff.Diff(want, string(document)); *update {
		err = os.WriteFile(path, []byte(want), 0o600)
	} else if text != "" {
		t.Errorf("docs/decisions.md is out of date; run go test ./internal/rules -run %s "+
			"-update (-want +got):\n%s", t.Name(), text)
	}
	if err != nil {
		t.Fatal(err)
	}

	for _, rows := range missing {
		for _, r := range rows {
			t.Errorf("docs/decisions.md is missing an entry for row %s (%s)", r.number, r.reason)
		}
	}
	for remedy := RemedyDontContact; int(remedy) < len(remedyNames); remedy++ {
		if !strings.Contains(want, "| "+remedy.String()+" |") {
			t.Errorf("docs/decisions.md is missing an entry for remedy %v", remedy)
		}
	}
}

// rowsToDocument returns the decision table rows that the manual must list, keyed by reason.
func rowsToDocument() map[string][]rule {
	rows := map[string][]rule{}
	for _, r := range decisions.rules[ruleNone+1:] {
		// Rows 17 and 18 repeat row 7 for the consent basis, so they need no separate entry.
		if r.number != "17" && r.number != "18" {
			rows[r.reason.String()] = append(rows[r.reason.String()], r)
		}
	}
	return rows
}

// TestRowsAreComplete checks that every decision table row has its required descriptions and is
// evaluated.
func TestRowsAreComplete(t *testing.T) {
	for _, rule := range decisions.rules[ruleNone+1:] {
		allows := rule.reason.Allows()
		switch {
		case rule.number == "" || rule.condition == "" || rule.source == "" || rule.reason == 0:
			t.Errorf("decision table row = %+v, want a number, condition, source and reason", rule)
		case !allows && (rule.denial == "" || rule.remedy == RemedyNone || rule.advice == ""):
			t.Errorf("decision table row %s is missing its denial message, remedy or advice",
				rule.number)
		case allows && rule.ends:
			t.Errorf("decision table row %s is an ALLOW row with ends = true, want false",
				rule.number)
		case rule.bases == 0 && rule.number != "signal" && rule.number != "unclassified":
			t.Errorf("decision table row %s applies to no basis, want at least one", rule.number)
		}
		for _, text := range ReasonSentences(rule.reason).all() {
			if text == "" {
				t.Errorf("%v.Sentences() has an empty entry, want text for every audience and "+
					"language", rule.reason)
			}
		}
	}
}

func (s Sentences) all() []string {
	return slices.Concat(s.Person[:], s.Staff[:], s.Past[:])
}

// TestDecidingOmitsRedundantEvents lists a revocation before the objection that it revokes. The two
// events cancel out, so Deciding must return neither.
func TestDecidingOmitsRedundantEvents(t *testing.T) {
	p := genBound(email)
	p.Bases = []consent.Basis{consent.BasisConsent}
	events := []event.Event{
		eventOn(event.Requested, 1, email), liftOn(3), objectionOn(2, event.ObjectionProcessing),
	}
	got := Deciding(events, func(events []event.Event) Explanation {
		return Explain(p, FoldHistory(events, genContext), Question{}, onDay(9))
	})
	if len(got) != 1 || got[0].Kind != event.Requested {
		t.Errorf("Deciding() = %+v, want only the Requested event", got)
	}
}

// TestExplainUnregisteredVendor checks that the explanation mentions the vendor registration. In
// this case the consent string is valid, and the CMP needs no fix.
func TestExplainUnregisteredVendor(t *testing.T) {
	p, err := ParsePolicy([]byte(`
tcf: {vendor: 755, consent: [1, 3, 4], vendors: {2: {consent: [1]}}}
purposes: {ads: {bases: [consent], tcf: [1, 3, 4]}}
`))
	if err != nil {
		t.Fatal(err)
	}
	if p, _, err = p.Bind(1, nil); err != nil {
		t.Fatal(err)
	}

	signal := Signal{Kind: SignalInvalid, Why: "vendor 2 isn't registered for purpose 3"}
	failed := Explain(p.Permission("ads"), nil, Question{Signal: signal}, 1).Failed[0]
	if !strings.Contains(failed.Summary, "vendor") ||
		!strings.Contains(failed.Advice, "allowed vendors") {
		t.Errorf("Explain() summary = %q, advice = %q, want them to contain \"vendor\" and "+
			"\"allowed vendors\"", failed.Summary, failed.Advice)
	}
}
