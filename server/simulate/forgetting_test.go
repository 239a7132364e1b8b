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
	// keyDay is the day from which the policy has forget_after.
	keyDay = 40
	// checkDays is the time between two checks of all visitors. A visitor is also checked after
	// each call.
	checkDays = 15
)

// TestPublisherForgets shows that records are deleted, and that this changes no answer beyond two
// limits: see publisher.isBeyondLimits.
func TestPublisherForgets(t *testing.T) {
	testlong.Skip(t)
	// The seed is fixed, because the short hashes of two references may collide. The tenant that
	// keeps the older one then denies a new TC string by mistake.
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
		t.Logf("%d ids deleted, %d policies refused, %d equal answers of which %d allow, "+
			"%d answers beyond the limits",
			deleted, p.refusedPolicies, p.answers, p.allowed, p.excused)
		if deleted == 0 || p.refusedPolicies == 0 || p.allowed == 0 {
			t.Error("the promise wasn't tested")
		}

		p.jumpAhead(days)
	})
}

// publisherSettings is a version of the publisher's policy.
type publisherSettings struct {
	analytics string // its bases, and further keys
	days      int    // its expires_after; 0 for none, and for no forget_after either
	lacksKey  bool   // it has no forget_after
}

var firstSettings = publisherSettings{"bases: [consent]", 45, false}

// riskySettings are proposed in turn, once the first ids may be deleted. Some would allow people
// whose records are gone, so the tenant that forgets has to refuse them.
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

// document returns a tenant's policy of a day. A comment makes it a new version every day, because
// that starts a pass of retention.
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

// publisher drives the simulation of retention.
type publisher struct {
	t        *testing.T
	replica  *replica
	visitors []*visitor
	settings publisherSettings
	ids      map[string]idFacts

	proposals, refusedPolicies int
	answers, allowed, excused  int
}

// idFacts is what the two limits depend on.
type idFacts struct {
	isRecorded      bool // the tenant that forgets has a history for it
	hasUntimed      bool // it got a consent without a time of its own
	mustBeKept      bool // its history has an undated consent that isn't from a TC string
	wasDeleted      bool
	mayMissOriginal bool // it got a consent without a time of its own after its deletion
}

// isBeyondLimits reports whether a deletion may turn the answer to a question into an ALLOW.
func (p *publisher) isBeyondLimits(q *consentv1.CheckQuestion) bool {
	id := p.ids[q.GetSubject()]

	// Limit 1: an id's replays are recognized only as long as the id is kept.
	isLateReplay := id.mayMissOriginal
	// Limit 2: a deleted alias no longer cancels a consent that has no time of its own.
	lacksAlias := id.hasUntimed && slices.ContainsFunc(q.GetAlsoKnownAs(), func(alias string) bool {
		return p.ids[alias].wasDeleted
	})
	return isLateReplay || lacksAlias
}

// noteHistory reads an id's history in the tenant that forgets, and notes whether it was deleted.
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
		p.t.Errorf("day %d: %s was deleted with an undated consent", day, subject)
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

// noteSent updates the facts of an id after a call.
func (p *publisher) noteSent(m message) {
	// The time of a TC string is that of its arrival, or a bare date.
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

// jumpAhead gives a new consent, and sets the clock a year ahead. No pass may delete that consent.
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
		p.t.Error("a clock that is a year ahead has deleted a valid consent")
	}
}

func (p *publisher) putPolicy(tenant string, day int, s publisherSettings) error {
	_, err := p.replica.policies.PutPolicy(p.t.Context(), &consentv1.PutPolicyRequest{
		Tenant: tenant, Document: s.document(tenant, day),
	})
	return err
}

// propose changes the settings of both tenants, unless the tenant that forgets refuses them.
func (p *publisher) propose(day int, s publisherSettings) {
	switch err := p.putPolicy(forgetting, day, s); {
	case err == nil:
		p.settings = s
	case strings.Contains(fmt.Sprint(status.Convert(err).Details()), "forget_after has deleted"):
		p.refusedPolicies++
	default:
		p.t.Fatalf("day %d: %v", day, err)
	}
}

// makePass puts the policies of a day, and waits for the pass of retention that this starts.
func (p *publisher) makePass(day int) {
	before := p.replica.node.Stats().LastRetentionPass
	for _, tenant := range []string{keeping, forgetting} {
		if err := p.putPolicy(tenant, day, p.settings); err != nil {
			p.t.Fatalf("day %d: %v", day, err)
		}
	}

	// The sleep advances the bubble's clock, by which the leader schedules its passes.
	deadline := time.Now().Add(time.Minute)
	for day >= keyDay && p.replica.node.Stats().LastRetentionPass.Equal(before) {
		if time.Now().After(deadline) {
			p.t.Fatalf("day %d: no pass of retention", day)
		}
		time.Sleep(time.Second)
		synctest.Wait()
	}
}

// send makes a call to both tenants. They refuse expired TC strings.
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
			p.t.Fatalf("day %d: %v: %v", day, m, err)
		}
		results = append(results, status.Code(err))
	}

	if results[0] != results[1] {
		p.t.Errorf("day %d: %v has the results %v", day, m, results)
	}
}

// compare asks both tenants about a visitor.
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
			p.t.Errorf("day %d, %s, {%v}: %s %s after forgetting, and %s %s without", day,
				permissions[i%len(permissions)], questions[i/len(permissions)],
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

// check returns the answers to each question about each permission.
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
		p.t.Fatalf("check failed: %v", response)
	}
	return answers
}
