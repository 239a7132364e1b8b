package rules

import (
	"testing"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
	"github.com/google/go-cmp/cmp"
)

const grantsPolicy = `
format: 1
purposes:
  newsletter:
    direct_marketing: true
    channels:
      email: {bases: [consent, existing_customer], double_opt_in: true, confirm_within: 2d}
      post: {bases: [consent, legitimate_interest], assessment: a, notice_at_collection: true, expires_after: 10d}
  tips:
    direct_marketing: true
    channels:
      post: {bases: [consent, legitimate_interest], assessment: b, notice_at_collection: true, double_opt_in: true, confirm_within: 2d}
`

// TestMultipleConsentsExample runs the example under "Multiple consents" in README.md.
func TestMultipleConsentsExample(t *testing.T) {
	const name = "newsletter/email"
	w := newFixture(t, "purposes: {newsletter: "+
		"{direct_marketing: true, bases: [consent], double_opt_in: true, channels: {email: }}}")
	scope := event.Scope{Permissions: []string{name}}

	var history []event.Event
	for i, step := range []struct {
		event event.Event
		days  []int
		want  consent.Reason
	}{
		{grantOn(1, name), []int{1}, consent.ReasonUnconfirmed},
		{event.Event{Kind: event.Confirmed, OccurredAt: onDay(2), Scope: scope}, []int{1},
			consent.ReasonConsent},
		{grantOn(3, name), []int{1, 3}, consent.ReasonConsent},
		{grantOn(4, name, noProof), []int{1, 3, 4}, consent.ReasonConsent},
		{grantOn(5, name, noProof), []int{1, 3, 4, 5}, consent.ReasonConsent},
		{grantOn(6, name, noProof), []int{1, 3, 5, 6}, consent.ReasonConsent},
		{event.Event{Kind: event.Withdrawn, OccurredAt: onDay(7), Scope: scope}, nil,
			consent.ReasonWithdrawn},
	} {
		history = append(history, step.event)
		r := FoldHistory(history, w.c)

		var days []int
		for j := range r.grantCount() {
			days = append(days, int((r.grant(j).at-onDay(0))/dayLength))
		}
		got := Decide(w.permission(t, name), r, Question{}, step.event.OccurredAt).Reason
		if got != step.want || !cmp.Equal(days, step.days) {
			t.Errorf("day %d: Decide() = %v with consents from days %v, want %v with %v",
				i+1, got, days, step.want, step.days)
		}
	}
}

// TestUnprovenGrantsEvictNoDenial starts with a proven consent whose denial stops the evaluation.
// Importing unproven grants afterwards must not make Decide fall through to the next basis.
func TestUnprovenGrantsEvictNoDenial(t *testing.T) {
	w := newFixture(t, grantsPolicy)
	limited := func(e *event.Event) { e.Terms.ExpiresAt = onDay(100) }
	starting := func(e *event.Event) { e.Terms.ValidFrom = onDay(15) }
	for _, start := range []struct {
		permission string
		want       consent.Reason
	}{{"newsletter/post", consent.ReasonExpired}, {"tips/post", consent.ReasonUnconfirmed}} {
		name := start.permission
		for imported, grants := range map[string][]event.Event{
			"none":                 nil,
			"one with an end":      {grantOn(2, name, noProof, limited)},
			"one with a start":     {grantOn(2, name, noProof, starting)},
			"one at the same time": {grantOn(1, name, unprovenUnder(12))},
			"four with older notices": {grantOn(2, name, unprovenUnder(8)),
				grantOn(3, name, unprovenUnder(7)), grantOn(4, name, unprovenUnder(6)),
				grantOn(5, name, unprovenUnder(5))},
			"and one with an end": {grantOn(2, name, unprovenUnder(8)),
				grantOn(3, name, unprovenUnder(7)), grantOn(4, name, unprovenUnder(6)),
				grantOn(5, name, unprovenUnder(5)), grantOn(6, name, noProof, limited)},
		} {
			t.Run(name+"/"+imported, func(t *testing.T) {
				proven := grantOn(1, name, func(e *event.Event) { e.Evidence.NoticeVersion = 9 })
				r := FoldHistory(append([]event.Event{attributesOn(0, customer), proven},
					grants...), w.c)
				d := Decide(w.permission(t, name), r, Question{SimilarGoods: true}, onDay(20))
				if d.Allowed || d.Reason != start.want {
					t.Errorf("Decide() = %v, want DENY with reason %v", d, start.want)
				}
			})
		}
	}
}

// TestEvidenceForEvictedGrant adds evidence for a grant that was evicted in favour of proven
// grants. The evidence must not be attached to another grant, whether or not grant_at is set.
func TestEvidenceForEvictedGrant(t *testing.T) {
	full := make([]event.Event, maxGrants)
	for i := range full {
		full[i] = granted(consent.Time(10 + i))
		full[i].Evidence.NoticeVersion = uint32(20 - i)
	}
	tests := []struct {
		name    string
		history []event.Event
		left    event.Event
		counts  consent.Time // time of the grant that applies if proof is required
		want    event.Effect
	}{
		{"a fifth", full, granted(30, unprovenUnder(2)), 13, event.Superseded},
		{"a fifth at the instant of the fourth", full,
			granted(13, unprovenUnder(2), explicit), 13, event.Superseded},
		{"a fifth that limits the others", full,
			granted(30, unprovenUnder(2), until(90)), 13, event.Applied},
	}
	for _, tt := range tests {
		for _, grantAt := range []consent.Time{0, tt.left.OccurredAt} {
			t.Run(tt.name, func(t *testing.T) {
				l := testLedger{c: foldContext(t)}
				for _, e := range tt.history {
					l.write(e)
				}
				p := boundPermission(l.c.Names, email)
				p.ProofRequired = true
				before := l.record.Consent(p)
				if got := l.write(tt.left); got != tt.want {
					t.Errorf("write(grant) effect = %d, want %d", got, tt.want)
				}
				before.ExpiresAt = tt.left.Terms.ExpiresAt
				if got := l.write(evidence(40, grantAt, proof)); got != event.Superseded {
					t.Errorf("write(evidence for the evicted grant) effect = %d, want %d",
						got, event.Superseded)
				}
				if diff := cmp.Diff(before, l.record.Consent(p)); diff != "" ||
					before.Since != tt.counts {
					t.Errorf("Consent().Since = %d, want %d and an unchanged consent (-before "+
						"+after):\n%s", before.Since, tt.counts, diff)
				}
				l.write(granted(50, func(e *event.Event) { e.Evidence.NoticeVersion = 0 }))
				if got := l.write(evidence(60, 0, proof)); got != event.Applied ||
					l.record.Consent(p).Since != 50 {
					t.Errorf("write(evidence for a later grant) = effect %d, consent %+v, want "+
						"Applied and Since = 50", got, l.record.Consent(p))
				}
				l.write(emailEvent(70, event.Withdrawn))
				want := FoldHistory([]event.Event{
					granted(1, func(e *event.Event) { e.Terms = tt.left.Terms }),
					emailEvent(70, event.Withdrawn),
				}, l.c)
				if !want.EqualForDecisions(l.record) {
					t.Errorf("record after a withdrawal = %x, want %x", l.record, want)
				}
			})
		}
	}
}

// TestGrantAtInstantOfEvictedGrant adds a grant with the same timestamp as an evicted grant. The
// new grant becomes the latest, so evidence without grant_at is attached to it.
func TestGrantAtInstantOfEvictedGrant(t *testing.T) {
	l := testLedger{c: foldContext(t)}
	for i := range maxGrants {
		l.write(granted(consent.Time(10+i),
			func(e *event.Event) { e.Evidence.NoticeVersion = uint32(20 - i) }))
	}
	l.write(granted(30, unprovenUnder(2)))
	got := l.write(granted(30, explicit, func(e *event.Event) { e.Evidence.NoticeVersion = 0 }))
	if got != event.Applied {
		t.Fatalf("write(proven grant) effect = %d, want Applied", got)
	}
	withNotice := proof
	withNotice.NoticeVersion = 9
	if got := l.write(evidence(40, 0, withNotice)); got != event.Applied ||
		l.record.Consent(boundPermission(l.c.Names, email)).NoticeVersion != 9 {
		t.Errorf("write(evidence) = effect %d, consent %+v, want Applied and NoticeVersion = 9",
			got, l.record.Consent(boundPermission(l.c.Names, email)))
	}
}

// unprovenUnder removes a grant's proof, and sets its notice version.
func unprovenUnder(notice uint32) func(*event.Event) {
	return func(e *event.Event) { e.Evidence = event.Evidence{NoticeVersion: notice} }
}

// TestTermsOutliveDenial records overriding grounds after a blocking event. The grounds override
// that event, but not the expiry that the subject set on the earlier consent.
func TestTermsOutliveDenial(t *testing.T) {
	c := foldContext(t)
	p := boundPermission(c.Names, email)
	p.Bases, p.OverridingGround = []consent.Basis{consent.BasisPublicTask}, "court order"
	for _, kind := range []event.Kind{event.Refused, event.Withdrawn, event.Invalidated} {
		r := FoldHistory([]event.Event{granted(1, until(90)), emailEvent(2, kind),
			emailEvent(3, event.GroundsRecorded)}, c)
		for now, want := range map[consent.Time]consent.Reason{
			89: consent.ReasonPublicTask, 90: consent.ReasonExpired,
		} {
			if d := Decide(p, r, Question{}, now); d.Reason != want {
				t.Errorf("after %s: Decide() at time %d = %v, want %s", kind, now, d, want)
			}
		}
	}
}

// TestConsentAfterDenialLiftsTerms invalidates a consent that expires at time 90, and then records
// a new consent without expiry. The old expiry must no longer apply.
func TestConsentAfterDenialLiftsTerms(t *testing.T) {
	c := foldContext(t)
	p := boundPermission(c.Names, email)
	p.Bases = []consent.Basis{consent.BasisPublicTask}
	history := []event.Event{granted(1, until(90)), emailEvent(2, event.Invalidated), granted(5)}
	for _, later := range [][]event.Event{nil, {granted(20, unprovenUnder(9))}} {
		r := FoldHistory(append(history, later...), c)
		if d := Decide(p, r, Question{}, 90); d.Reason != consent.ReasonPublicTask {
			t.Errorf("Decide() with later events %+v = %v, want %s",
				later, d, consent.ReasonPublicTask)
		}
	}
}

// TestDenialBeforeStart invalidates a consent before its start date. Other legal bases remain
// blocked unless the subject had cancelled the start date by lifting an objection, regardless of
// any later consent.
func TestDenialBeforeStart(t *testing.T) {
	c := foldContext(t)
	p := boundPermission(c.Names, email)
	p.Bases = []consent.Basis{consent.BasisPublicTask}
	for want, between := range map[consent.Reason][]event.Event{
		consent.ReasonExpired:    {granted(11, unproven)},
		consent.ReasonPublicTask: {emailEvent(10, event.ObjectionLifted), granted(11, unproven)},
	} {
		history := append([]event.Event{
			granted(1, unproven, startingAt(90)), emailEvent(18, event.Invalidated),
		}, between...)
		if d := Decide(p, FoldHistory(history, c), Question{}, 100); d.Reason != want {
			t.Errorf("Decide() after events %+v = %v, want %s", between, d, want)
		}
	}
}

// TestOnlyProofLiftsTerms records a consent that expires at time 90, followed by a consent without
// expiry. Other legal bases apply after time 90 only if the later consent is proven and confirmed,
// regardless of the other grants in the record.
func TestOnlyProofLiftsTerms(t *testing.T) {
	c := foldContext(t)
	p := boundPermission(c.Names, email)
	p.Bases, p.DoubleOptIn = []consent.Basis{consent.BasisPublicTask}, true
	for name, tt := range map[string]struct {
		events []event.Event
		want   consent.Reason
	}{
		"no proof": {[]event.Event{granted(5, unproven, until(90)), granted(20, unproven)},
			consent.ReasonExpired},
		"no confirmation": {[]event.Event{granted(5, until(90)), granted(20)},
			consent.ReasonExpired},
		"proof and confirmation": {[]event.Event{granted(5, until(90)), granted(20),
			emailEvent(21, event.Confirmed)}, consent.ReasonPublicTask},
		"a void consent before both": {[]event.Event{granted(1, unproven, overriding),
			emailEvent(2, event.Invalidated), granted(5, unproven, until(90)),
			granted(20, unproven)},
			consent.ReasonExpired},
		"more consents than a record keeps": {[]event.Event{granted(5, unproven, until(90)),
			granted(20, unprovenUnder(9)), granted(21, unprovenUnder(8)), granted(22, unprovenUnder(7)),
			granted(23, unprovenUnder(6)), granted(24, unprovenUnder(5))}, consent.ReasonExpired},
	} {
		t.Run(name, func(t *testing.T) {
			r := FoldHistory(tt.events, c)
			if err := r.Validate(); err != nil {
				t.Error(err)
			}
			for now, want := range map[consent.Time]consent.Reason{
				89: consent.ReasonPublicTask, 90: tt.want,
			} {
				if d := Decide(p, r, Question{}, now); d.Reason != want {
					t.Errorf("Decide() at time %d = %v, want %s", now, d, want)
				}
			}
		})
	}
}

// TestTermsLimitEarlierGrants starts with a proven consent without expiry. A later grant that
// expires on day 10 limits that consent immediately, even if its proof is missing or arrives late.
// Only a subsequent consent removes the limit.
func TestTermsLimitEarlierGrants(t *testing.T) {
	const name = "newsletter/post"
	w := newFixture(t, `
format: 1
purposes: {newsletter: {direct_marketing: true, channels: {post: {bases: [consent, legal_obligation], statute: a}}}}
`)
	limited := func(e *event.Event) { e.Terms.ExpiresAt = onDay(10) }
	starting := func(e *event.Event) { e.Terms.ValidFrom = onDay(10) }
	late := eventOn(event.EvidenceAdded, 6, name)
	late.Evidence, late.GrantAt = proof, onDay(3)
	first := grantOn(1, name)
	for _, tt := range []struct {
		name          string
		grants        []event.Event
		before, after consent.Reason // expected reasons before and from day 10
	}{
		{"one with proof", []event.Event{grantOn(3, name, limited)}, consent.ReasonConsent,
			consent.ReasonExpired},
		{"one whose proof comes late", []event.Event{grantOn(3, name, noProof, limited), late},
			consent.ReasonConsent, consent.ReasonExpired},
		{"one without proof", []event.Event{grantOn(3, name, noProof, limited)},
			consent.ReasonConsent, consent.ReasonExpired},
		{"a weaker grant at the same instant", []event.Event{grantOn(1, name, noProof, limited)},
			consent.ReasonConsent, consent.ReasonExpired},
		{"one without proof that starts", []event.Event{grantOn(3, name, noProof, starting)},
			consent.ReasonNotYetValid, consent.ReasonConsent},
		{"one without proof, and a proven one after it",
			[]event.Event{grantOn(3, name, noProof, limited), grantOn(5, name)},
			consent.ReasonConsent, consent.ReasonConsent},
		{"one without proof, and another after it",
			[]event.Event{grantOn(3, name, noProof, limited), grantOn(5, name, noProof)},
			consent.ReasonConsent, consent.ReasonExpired},
		{"one that was pushed out", []event.Event{grantOn(3, name, unprovenUnder(2), limited),
			grantOn(4, name, unprovenUnder(1)), grantOn(5, name, unprovenUnder(0), explicit),
			grantOn(6, name, unprovenUnder(0),
				func(e *event.Event) { e.Evidence.Source = "shop" })},
			consent.ReasonConsent, consent.ReasonExpired},
	} {
		t.Run(tt.name, func(t *testing.T) {
			r := FoldHistory(append([]event.Event{first}, tt.grants...), w.c)
			if err := r.Validate(); err != nil {
				t.Error(err)
			}
			for now, want := range map[consent.Time]consent.Reason{
				onDay(10) - 1: tt.before, onDay(10): tt.after,
			} {
				if d := Decide(w.permission(t, name), r, Question{}, now); d.Reason != want {
					t.Errorf("Decide() at %v = %v, want %v", now, d, want)
				}
			}
		})
	}
}

// TestGrantsWithSameTimestamp checks that two grants with the same timestamp are both kept if
// neither supersedes the other. Evidence for that timestamp is attached to the last grant.
func TestGrantsWithSameTimestamp(t *testing.T) {
	c := foldContext(t)
	p := boundPermission(c.Names, email)
	p.SpecialCategory = true
	r := FoldHistory([]event.Event{granted(10), granted(10, unproven, explicit)}, c)
	if err := r.Validate(); err != nil || r.grantCount() != 2 {
		t.Fatalf("grantCount() = %d, Validate() = %v, want 2, nil", r.grantCount(), err)
	}
	if got := r.Consent(p); got.Proven || !got.Explicit {
		t.Errorf("Consent() = %+v, want the explicit, unproven grant", got)
	}
	r, effect := Fold(r, evidence(20, 10, proof), c)
	if got := r.Consent(p); effect != event.Applied || !got.Proven || !got.Explicit ||
		r.grantCount() != 1 {
		t.Errorf("Fold(evidence) = effect %d, %d grants, consent %+v, want Applied and one "+
			"proven, explicit grant", effect, r.grantCount(), got)
	}
}

// TestUnprovenGrantsAreEvictedFirst fills a record and checks which grants are kept.
func TestUnprovenGrantsAreEvictedFirst(t *testing.T) {
	falling := func(n int, change func(i int, e *event.Event)) []event.Event {
		var events []event.Event
		for i := range n {
			e := granted(consent.Time(10 + i))
			change(i, &e)
			e.Evidence.NoticeVersion = uint32(100 - i)
			events = append(events, e)
		}
		return events
	}
	all := func(int, *event.Event) {}
	for _, tt := range []struct {
		name   string
		events []event.Event
		want   []consent.Time
		latest consent.Time // time of the latest grant, if it was evicted
	}{
		{"the oldest unproven", falling(5, func(i int, e *event.Event) {
			if i == 1 || i == 3 {
				unproven(e)
			}
		}), []consent.Time{10, 12, 13, 14}, 0},
		{"the last, if it alone is unproven", falling(5, func(i int, e *event.Event) {
			if i == 4 {
				unproven(e)
			}
		}), []consent.Time{10, 11, 12, 13}, 14},
		{"the oldest, if all are proven", falling(6, all), []consent.Time{12, 13, 14, 15}, 0},
		{"the oldest that isn't confirmed", append(falling(1, all),
			append([]event.Event{emailEvent(10, event.Confirmed)}, falling(5, all)[1:]...)...),
			[]consent.Time{10, 12, 13, 14}, 0},
	} {
		t.Run(tt.name, func(t *testing.T) {
			var got []consent.Time
			c := foldContext(t)
			r := FoldHistory(tt.events, c)
			if err := r.Validate(); err != nil {
				t.Error(err)
			}
			evicted := consent.Time(r.fact(factEvicted, c.Names.ID(event.PermissionName, email)))
			if evicted != tt.latest {
				t.Errorf("fact(factEvicted) = %d, want %d", evicted, tt.latest)
			}
			for i := range r.grantCount() {
				got = append(got, r.grant(i).at)
			}
			if diff := cmp.Diff(tt.want, got); diff != "" {
				t.Errorf("remaining grants mismatch (-want +got):\n%s", diff)
			}
		})
	}
}

// TestDenialOfPurposeAsPermission passes the purpose "newsletter" as the permission of a blocking
// event. The event must cover every channel of that purpose.
func TestDenialOfPurposeAsPermission(t *testing.T) {
	w := newFixture(t, grantsPolicy)
	for _, denial := range []event.Event{
		eventOn(event.Withdrawn, 3, "newsletter"), eventOn(event.Refused, 3, "newsletter"),
		eventOn(event.Invalidated, 3, "newsletter"),
		objectionOn(3, event.ObjectionUnclear, "newsletter"),
		eventOn(event.Undeliverable, 3, "newsletter"),
		grantOn(3, "newsletter",
			func(e *event.Event) { e.Evidence = event.Evidence{Method: event.MethodPreTicked} }),
	} {
		c := w.c
		names, err := c.Names.AddScope(denial.Scope)
		if err != nil {
			t.Fatal(err)
		}
		c.Names = names
		post := grantOn(1, "newsletter/post")
		byPost := FoldHistory([]event.Event{post, denial}, c)
		if d := Decide(w.permission(t, "newsletter/post"), byPost, Question{},
			onDay(4)); d.Allowed {
			t.Errorf("Decide() after %v with the purpose name as its permission = %v, want DENY",
				denial.Kind, d)
		}
	}
}

// TestConsentOfSeveralGrants checks which grant applies when a form is resubmitted, or an old list
// is imported, after a proven and confirmed grant.
func TestConsentOfSeveralGrants(t *testing.T) {
	strict := policy.Permission{ProofRequired: true, DoubleOptIn: true, NoticeMin: 2}
	tests := []struct {
		name    string
		demands policy.Permission
		events  []event.Event
		want    Consent
	}{
		{"a form sent twice", strict,
			[]event.Event{granted(10), emailEvent(11, event.Confirmed), granted(20)},
			given(10, confirmed(11))},
		{"and confirmed again", strict,
			[]event.Event{granted(10), emailEvent(11, event.Confirmed), granted(20),
				emailEvent(25, event.Confirmed)}, given(20, confirmed(25))},
		{"an old list", strict, []event.Event{granted(10), emailEvent(11, event.Confirmed),
			granted(20, unproven)}, given(10, confirmed(11))},
		{"confirmed at the last instant", policy.Permission{DoubleOptIn: true, ConfirmWithin: 5},
			[]event.Event{granted(10), emailEvent(15, event.Confirmed), granted(20)},
			given(10, confirmed(15))},
		{"nothing demanded", policy.Permission{}, []event.Event{granted(10),
			emailEvent(11, event.Confirmed), granted(20)}, given(20)},
		{"confirmed too late", policy.Permission{DoubleOptIn: true, ConfirmWithin: 5},
			[]event.Event{granted(10), emailEvent(12, event.Confirmed), granted(20),
				emailEvent(26, event.Confirmed)}, given(10, confirmed(12))},
		{"both insufficient, the first fails later", strict,
			[]event.Event{granted(10), granted(20, unproven)}, given(10)},
		{"both equally insufficient", strict,
			[]event.Event{granted(10, explicit), granted(20)}, given(20)},
		{"the first was express", policy.Permission{SpecialCategory: true},
			[]event.Event{granted(10, explicit), granted(20)},
			given(10, func(c *Consent) { c.Explicit = true })},
		{"the later has terms, and isn't confirmed", strict,
			[]event.Event{granted(10), emailEvent(11, event.Confirmed), granted(20, until(90))},
			given(10, confirmed(11))},
		{"the later has terms, and is confirmed too late",
			policy.Permission{DoubleOptIn: true, ConfirmWithin: 5},
			[]event.Event{granted(10), emailEvent(11, event.Confirmed), granted(20, until(90)),
				emailEvent(29, event.Confirmed)},
			given(10, func(c *Consent) { c.ConfirmedAt, c.ExpiresAt = 11, 90 })},
		{"the later has terms, and none is confirmed", strict,
			[]event.Event{granted(10, explicit), granted(20, until(90), unproven)},
			given(10, func(c *Consent) { c.Explicit, c.ExpiresAt = true, 90 })},
		{"the later has terms, and needs no confirmation", policy.Permission{ProofRequired: true},
			[]event.Event{
				granted(10), emailEvent(11, event.Confirmed), granted(20, until(90), unproven),
			}, given(10, func(c *Consent) { c.ConfirmedAt, c.ExpiresAt = 11, 90 })},
		{"each has terms", policy.Permission{},
			[]event.Event{granted(10, explicit, until(95), startingAt(15)),
				emailEvent(11, event.Confirmed), granted(20, until(90), startingAt(12), unproven)},
			Consent{State: StateGiven, Since: 20, ValidFrom: 12, ExpiresAt: 90}},
		{"the first had terms", strict, []event.Event{granted(10, until(90)),
			emailEvent(11, event.Confirmed), granted(20)},
			given(10, func(c *Consent) { c.ConfirmedAt, c.ExpiresAt = 11, 90 })},
		{"terms end with their grant", strict,
			[]event.Event{granted(10, until(90)), granted(20), emailEvent(21, event.Confirmed)},
			given(20, confirmed(21))},
		{"a withdrawal ends both", strict,
			[]event.Event{granted(10), emailEvent(11, event.Confirmed),
				granted(20), emailEvent(30, event.Withdrawn)},
			Consent{State: StateWithdrawn, Since: 30}},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			c := foldContext(t)
			p := tt.demands
			b := boundPermission(c.Names, email)
			p.ID, p.PurposeID, p.ChannelID = b.ID, b.PurposeID, b.ChannelID
			if diff := cmp.Diff(tt.want, FoldHistory(tt.events, c).Consent(&p)); diff != "" {
				t.Errorf("Consent() mismatch (-want +got):\n%s", diff)
			}
		})
	}
}

func TestGrantsAreBounded(t *testing.T) {
	c := foldContext(t)
	var events []event.Event
	for i := range consent.Time(3 * maxGrants) {
		// Each grant is confirmed faster than the previous grant but has an older notice version,
		// so no grant supersedes another.
		e := granted(1000 * (i + 1))
		e.Evidence.NoticeVersion = 100 - uint32(i)
		events = append(events, e, emailEvent(e.OccurredAt+100-i, event.Confirmed))
	}
	r := FoldHistory(events, c)
	if err := r.Validate(); err != nil {
		t.Fatal(err)
	}
	if got := r.grantCount(); got != maxGrants {
		t.Errorf("grantCount() = %d, want %d", got, maxGrants)
	}
	got, want := r.Consent(boundPermission(c.Names, email)).Since, consent.Time(3*maxGrants*1000)
	if got != want {
		t.Errorf("Consent().Since = %d, want %d", got, want)
	}
}

func TestUnprovenImportsEvictNothing(t *testing.T) {
	c := foldContext(t)
	events := []event.Event{granted(10), emailEvent(11, event.Confirmed)}
	for i := range consent.Time(2 * maxGrants) {
		e := granted(20+i, unproven)
		e.Evidence.NoticeVersion = uint32(2*maxGrants - i)
		events = append(events, e)
	}
	p := boundPermission(c.Names, email)
	p.ProofRequired, p.DoubleOptIn = true, true
	r := FoldHistory(events, c)
	if diff := cmp.Diff(given(10, confirmed(11)), r.Consent(p)); diff != "" ||
		r.grantCount() != maxGrants {
		t.Errorf("grantCount() = %d, want maxGrants; Consent() diff (-want +got):\n%s",
			r.grantCount(), diff)
	}
}

// TestReplayedGrantsTakeNoRoom records an explicit consent followed by weaker consents and their
// replays. Once the record is full, the weaker consents evict only each other.
func TestReplayedGrantsTakeNoRoom(t *testing.T) {
	c := foldContext(t)
	events := []event.Event{granted(10, explicit)}
	for i := range consent.Time(2 * maxGrants) {
		form := granted(20 + i)
		again := withEvidence(granted(60+i), form.Evidence)
		again.Stamped = true
		events = append(events, form, again)
	}
	r := FoldHistory(events, c)
	p := boundPermission(c.Names, email)
	p.SpecialCategory = true
	if r.grantCount() != maxGrants || !r.Consent(p).Explicit || r.grant(maxGrants-1).at != 27 {
		t.Errorf("got %d grants and consent %+v, want maxGrants, an explicit consent and the last "+
			"grant at time 27", r.grantCount(), r.Consent(p))
	}
}

// TestRefusalAfterAuthorisation revokes a guardian's authorisation that was the only difference
// between two consents. The record must remain valid.
func TestRefusalAfterAuthorisation(t *testing.T) {
	yes, no := true, false
	grant := event.Event{
		Kind: event.Granted, Scope: event.Scope{Permissions: []string{email}},
		Evidence: event.Evidence{Method: event.MethodWebForm, Source: "shop", Reference: "forms/1"},
	}
	var history []event.Event
	for day, e := range []event.Event{
		grant, {Kind: event.AttributesSet, Attributes: event.Attributes{GuardianAuthorised: &yes}},
		grant, {Kind: event.AttributesSet, Attributes: event.Attributes{GuardianAuthorised: &no}},
	} {
		e.OccurredAt = genStart + consent.Time(day)*genDay
		history = append(history, e)
	}
	if err := FoldHistory(history, genContext).Validate(); err != nil {
		t.Fatal(err)
	}
}
