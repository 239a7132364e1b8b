package simulate

import (
	"cmp"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/consentd/consentd/internal/test/testcrash"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/internal/test/testtcf"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// The publisher's two tenants. They get the same calls, and differ only in forget_after.
const (
	forgetting = "forgetting"
	keeping    = "keeping"
)

const (
	// keyDay is the day on which forget_after is added to the policy.
	keyDay = 40
	// checkDays is the interval, in days, between checks of all visitors. A visitor is also checked
	// after each call.
	checkDays = 15
)

// TestPublisherForgets checks that retention deletes records without changing any decision, apart
// from the two known limitations in publisher.isBeyondLimits.
func TestPublisherForgets(t *testing.T) {
	testlong.Skip(t)
	// The seed is fixed because the short hashes of two references can collide. The tenant that
	// retains the older reference would then wrongly deny a new TC string.
	seed := uint64(1)
	if os.Getenv("CONSENTD_SEED") != "0" {
		seed = testcrash.Seed(t)
	}

	visitors, days := 30, 560
	if !testlong.Full() {
		visitors, days = 30, 210
	}
	visitors, days = cmp.Or(*peopleFlag, visitors), cmp.Or(*daysFlag, days)

	synctest.Test(t, func(t *testing.T) {
		p := &publisher{t: t, replica: startReplica(t, firstDay, true), settings: firstSettings}
		p.ids = map[string]idFacts{}
		for number := range visitors {
			p.visitors = append(p.visitors, newVisitor(seed, number))
		}
		for day := 0; day < days && !t.Failed(); day++ {
			p.play(day)
		}

		deleted := p.deleted()
		t.Logf("%d ids deleted, %d policies rejected, %d matching decisions (%d ALLOW), %d "+
			"mismatches due to known limitations",
			deleted, p.refusedPolicies, p.answers, p.allowed, p.excused)
		if deleted == 0 || p.refusedPolicies == 0 || p.allowed == 0 {
			t.Errorf("got %d deletions, %d rejected policies and %d ALLOW decisions, want all "+
				"nonzero", deleted, p.refusedPolicies, p.allowed)
		}

		p.jumpAhead(days)
	})
}

// publisherSettings is a version of the publisher's policy.
type publisherSettings struct {
	analytics string // YAML for the analytics purpose: bases and other keys
	days      int    // expires_after; 0 omits it and forget_after
	lacksKey  bool   // omits forget_after
}

var firstSettings = publisherSettings{"bases: [consent]", 45, false}

// riskySettings are proposed in turn once deletions have started. Some would allow people whose
// records were deleted, so the forgetting tenant must reject them.
var riskySettings = []publisherSettings{
	{analytics: "bases: [consent, legitimate_interest], assessment: LIA-1, " +
		"notice_at_collection: true"},
	{"bases: [consent]", 45, true},
	{"bases: [consent]", 400, true},
	{"bases: [consent], tcf: [1]", 45, false},
	{"bases: [consent], proof_required: false", 45, false},
	{"bases: [consent]", 0, false},
	{"bases: [consent]", 30, false},
	firstSettings,
}

// document returns a tenant's policy for a day. A comment with the day number forces a new version
// every day, which triggers a retention pass.
func (s publisherSettings) document(tenant string, day int) string {
	periods := func(days int, lacksKey bool) string {
		keys := fmt.Sprintf(", expires_after: %dd", days)
		switch {
		case days == 0:
			return ""
		case day < keyDay, lacksKey:
			return keys
		case tenant == keeping:
			return keys + ", forget_after: 100y"
		default:
			return fmt.Sprintf("%s, forget_after: %dd", keys, days)
		}
	}

	return fmt.Sprintf("# day %d\ntcf: {vendor: 755, consent: [1, 3, 4]}\npurposes:\n"+
		"  %s: {%s%s}\n  %s: {bases: [consent], tcf: [1, 3, 4]%s}\n",
		day, analytics, s.analytics, periods(s.days, s.lacksKey), profiles, periods(60, false))
}

// publisher drives the retention simulation.
type publisher struct {
	t        *testing.T
	replica  *replica
	visitors []*visitor
	settings publisherSettings
	ids      map[string]idFacts

	proposals, refusedPolicies int
	answers, allowed, excused  int
}

// idFacts is the per-id state that isBeyondLimits needs.
type idFacts struct {
	isRecorded      bool // has a history in the forgetting tenant
	hasUntimed      bool // received a consent without a true timestamp
	mustBeKept      bool // has an undated consent that isn't from a TC string
	wasDeleted      bool
	mayMissOriginal bool // received an untimed consent after being deleted
}

// isBeyondLimits reports whether a known limitation lets a deletion change q's decision to ALLOW.
func (p *publisher) isBeyondLimits(q *consentv1.CheckQuestion) bool {
	id := p.ids[q.GetSubject()]

	// Limitation 1: replays are detected only while the id's record is retained.
	isLateReplay := id.mayMissOriginal
	// Limitation 2: a deleted alias no longer overrides a consent without a true timestamp.
	lacksAlias := id.hasUntimed && slices.ContainsFunc(q.GetAlsoKnownAs(), func(alias string) bool {
		return p.ids[alias].wasDeleted
	})
	return isLateReplay || lacksAlias
}

// noteHistory reads an id's history from the forgetting tenant and records whether it was deleted.
func (p *publisher) noteHistory(day int, subject string) {
	history, err := p.replica.records.ListEvents(p.t.Context(), &consentv1.ListEventsRequest{
		Tenant: forgetting, Subject: subject,
	})
	if err != nil {
		p.t.Fatal(err)
	}

	id := p.ids[subject]
	isDeleted := id.isRecorded && len(history.GetEvents()) == 0
	if isDeleted && id.mustBeKept {
		p.t.Errorf("day %d: %s was deleted, want it retained because it has an undated consent",
			day, subject)
	}
	id.isRecorded = len(history.GetEvents()) > 0
	id.mustBeKept = slices.ContainsFunc(history.GetEvents(), isUndatedConsent)
	id.wasDeleted = id.wasDeleted || isDeleted
	p.ids[subject] = id
}

func isUndatedConsent(recorded *consentv1.RecordedEvent) bool {
	e := recorded.GetEvent()
	isFromString := strings.HasPrefix(e.GetEvidence().GetSource(), "tcf")
	return e.GetKind() == granted && e.GetUndated() && !isFromString
}

// noteSent updates idFacts for the id in m.
func (p *publisher) noteSent(m message) {
	// A TC string counts as untimed: it has only its arrival time or a date.
	isUntimed := m.event.GetOccurredAt() == nil || m.event.GetStamped() || m.event.GetUndated()
	if m.kind != granted || !isUntimed {
		return
	}

	id := p.ids[m.id]
	id.hasUntimed = true
	id.mayMissOriginal = id.wasDeleted
	p.ids[m.id] = id
}

func (p *publisher) deleted() uint64 { return p.replica.node.Stats().DeletedSubjects }

func (p *publisher) play(day int) {
	p.replica.advanceTo(timeOn(day, policyTime))
	if day%checkDays == 0 && p.deleted() >= uint64(len(p.visitors))/4 {
		p.propose(day, riskySettings[p.proposals%len(riskySettings)])
		p.proposals++
	}
	p.makePass(day)

	now := timeOn(day, openingTime)
	p.replica.advanceTo(now)

	var checked []*visitor
	for _, v := range p.visitors {
		calls := v.live(day, now)
		for _, m := range calls {
			p.send(day, m)
		}
		if len(calls) > 0 || day%checkDays == 0 {
			checked = append(checked, v)
		}
	}

	p.replica.advanceTo(timeOn(day, checkTime))
	for _, v := range checked {
		p.compare(day, v)
	}
}

// jumpAhead records a new consent and then sets the clock a year ahead. Retention must not delete
// that consent.
func (p *publisher) jumpAhead(day int) {
	now := timeOn(day, openingTime)
	p.replica.advanceTo(now)

	said := statement{at: now, id: "newcomer", kind: granted, permissions: []string{analytics}}
	event := eventOf(said)
	trueTimes.date(event, now, now)
	p.send(day, message{statement: said, route: prompt, event: event})

	for wrongDay := day + 365; wrongDay < day+368; wrongDay++ {
		p.replica.advanceTo(timeOn(wrongDay, policyTime))
		p.makePass(wrongDay)
	}

	question := []*consentv1.CheckQuestion{{Subject: said.id}}
	answer := p.check(forgetting, question, said.permissions)[0]
	if answer.GetReason() == consentv1.Reason_REASON_NO_CONSENT {
		p.t.Error("reason after a one-year clock jump = NO_CONSENT, want the consent retained")
	}
}

func (p *publisher) putPolicy(tenant string, day int, s publisherSettings) error {
	_, err := p.replica.policies.PutPolicy(p.t.Context(), &consentv1.PutPolicyRequest{
		Tenant:        tenant,
		Document:      s.document(tenant, day),
		AllowOptedOut: true, // the settings are random
	})
	return err
}

// propose changes the settings of both tenants, unless the forgetting tenant rejects them.
func (p *publisher) propose(day int, s publisherSettings) {
	switch err := p.putPolicy(forgetting, day, s); {
	case err == nil:
		p.settings = s
	case strings.Contains(fmt.Sprint(status.Convert(err).Details()), "forget_after has deleted"):
		p.refusedPolicies++
	default:
		p.t.Fatalf("day %d: PutPolicy() = %v, want nil or a forget_after error", day, err)
	}
}

// makePass puts the day's policies and waits for the retention pass that this triggers.
func (p *publisher) makePass(day int) {
	before := p.replica.node.Stats().LastRetentionPass
	for _, tenant := range []string{keeping, forgetting} {
		if err := p.putPolicy(tenant, day, p.settings); err != nil {
			p.t.Fatalf("day %d: PutPolicy(%s): %v", day, tenant, err)
		}
	}

	// Sleeping advances the synctest clock, which the leader uses to schedule retention passes.
	deadline := time.Now().Add(time.Minute)
	for day >= keyDay && p.replica.node.Stats().LastRetentionPass.Equal(before) {
		if time.Now().After(deadline) {
			p.t.Fatalf("day %d: timed out waiting for a retention pass", day)
		}
		synctest.Sleep(time.Second)
	}
}

// send delivers m to both tenants. Expired TC strings may be rejected.
func (p *publisher) send(day int, m message) {
	p.noteHistory(day, m.id)
	defer p.noteHistory(day, m.id)
	p.noteSent(m)

	var results []codes.Code
	for _, tenant := range []string{forgetting, keeping} {
		var err error
		if m.signal != nil {
			m.signal.Tenant = tenant
			_, err = p.replica.recordSignal(m)
		} else {
			_, err = p.replica.records.WriteEvents(p.t.Context(), &consentv1.WriteEventsRequest{
				Tenant: tenant, Events: []*consentv1.Event{m.event},
			})
		}

		mayHaveExpired := m.signal != nil && m.route != prompt
		if err != nil && (!mayHaveExpired || status.Code(err) != codes.InvalidArgument) {
			p.t.Fatalf("day %d: failed to send %v: %v", day, m, err)
		}
		results = append(results, status.Code(err))
	}

	if results[0] != results[1] {
		p.t.Errorf("day %d: status codes for %v = %v, want the same for both tenants",
			day, m, results)
	}
}

// compare checks that both tenants return the same decisions for a visitor.
func (p *publisher) compare(day int, v *visitor) {
	for _, id := range v.ids {
		p.noteHistory(day, id)
	}

	permissions := []string{analytics, profiles}
	questions := v.questions(testtcf.AcceptAll(timeOn(day, 0)).String())
	got, want := p.check(forgetting, questions, permissions), p.check(keeping, questions, permissions)

	for i := range want {
		allowsMore := got[i].GetAllowed() && !want[i].GetAllowed()
		if allowsMore && p.isBeyondLimits(questions[i/len(permissions)]) {
			p.excused++
			continue
		}

		if got[i].GetAllowed() != want[i].GetAllowed() {
			p.t.Errorf("day %d: Check(%s, {%v}) = %s %s with deletion, want %s %s as without "+
				"deletion",
				day, permissions[i%len(permissions)], questions[i/len(permissions)],
				decision(got[i].GetAllowed()), shortName(got[i].GetReason()),
				decision(want[i].GetAllowed()), shortName(want[i].GetReason()))
			return
		}

		p.answers++
		if want[i].GetAllowed() {
			p.allowed++
		}
	}
}

// check returns one answer for each combination of check and permission.
func (p *publisher) check(
	tenant string, questions []*consentv1.CheckQuestion, permissions []string,
) (answers []*consentv1.Answer) {
	response, err := p.replica.permissions.BatchCheck(p.t.Context(), &consentv1.BatchCheckRequest{
		Tenant: tenant, Questions: questions, Permissions: permissions,
	})
	if err != nil {
		p.t.Fatal(err)
	}

	for _, item := range response.GetItems() {
		for _, result := range item.GetResults() {
			answers = append(answers, result.GetAnswer())
		}
	}
	if len(answers) != len(questions)*len(permissions) || slices.Contains(answers, nil) {
		p.t.Fatalf("BatchCheck() = %v, want %d answers", response, len(questions)*len(permissions))
	}
	return answers
}
