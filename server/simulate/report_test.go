package simulate

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/consentd/consentd/internal/test/testlong"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"google.golang.org/grpc/status"
)

// shownDeliveries is how many of a person's most recent deliveries a failure prints.
const shownDeliveries = 10

// report collects the failures of a run. One bug causes thousands of wrong answers, so the report
// groups them by kind, and keeps the details of the earliest.
type report struct {
	t    *testing.T
	plan plan

	deliveries map[int][]delivery // keyed by person
	reasons    map[consentv1.Reason]int
	failures   []*failure // in the order of their first occurrence
}

// delivery is a message that the server has accepted.
type delivery struct {
	message
	effects []consentv1.Effect
}

// failure aggregates one kind of wrong answer or rejected write.
type failure struct {
	kind    string
	count   int
	people  map[int]bool
	details string // describes the first occurrence
}

func newReport(t *testing.T, p plan) *report {
	t.Helper()
	return &report{
		t: t, plan: p, deliveries: map[int][]delivery{}, reasons: map[consentv1.Reason]int{},
	}
}

func (r *report) addDelivery(m message, effects ...consentv1.Effect) {
	d := delivery{m, effects}
	r.deliveries[m.person] = append(r.deliveries[m.person], d)
	r.tracef("%v", d)
}

// addRefusal records that the server rejected a single message.
func (r *report) addRefusal(m message, err error) {
	r.tracef("%v: %v", m, err)

	f := r.addFailure("refused message: "+status.Code(err).String(), m.person)
	if f.count == 1 {
		f.details = fmt.Sprintf("person %d: %v\n%v\n%s",
			m.person, err, m, r.replayCommand(personFlags(m.person), dayOf(m.arrival)))
	}
}

// addRefusedBatch records that the server rejected a batch of events.
func (r *report) addRefusedBatch(batch []message, err error) {
	day := dayOf(batch[0].arrival)
	r.tracef("day %d: %d events: %v", day, len(batch), err)

	var people []int
	for _, m := range batch {
		people = append(people, m.person)
	}

	f := r.addFailure("refused batch: "+status.Code(err).String(), people...)
	if f.count == 1 {
		f.details = fmt.Sprintf("day %d, %d events: %v\n%s",
			day, len(batch), err, r.replayCommand(r.plan.peopleFlags(), day))
	}
}

// addAnswer compares the server's answer with the oracle's.
func (r *report) addAnswer(day int, p *person, q question, answer *consentv1.Answer, want bool) {
	r.reasons[answer.GetReason()]++
	if answer.GetAllowed() == want {
		return
	}

	got := decision(answer.GetAllowed()) + " " + shortName(answer.GetReason())
	mismatch := fmt.Sprintf("%s %s is %s, want %s", q.id, q.permission, got, decision(want))
	r.tracef("day %d: WRONG: %s", day, mismatch)

	// Group all topics under one failure kind.
	kind := fmt.Sprintf("wrong %s for %s", got, strings.TrimRight(q.permission, "0123456789"))
	if p.wasErased {
		kind += " after an erasure"
	}

	f := r.addFailure(kind, p.number)
	if f.count == 1 {
		f.details = strings.Join([]string{
			fmt.Sprintf("person %d (%s), day %d: %s", p.number, p.name, day, mismatch),
			fmt.Sprintf("last consent: %s; last opt-out: %s; last deliveries:",
				formatTime(p.oracle.consentedAt[q]), formatTime(p.oracle.optedOutAt[q.permission])),
			r.lastDeliveries(p.number, q.permission),
			r.replayCommand(personFlags(p.number), day),
		}, "\n")
	}
}

// addFailure counts one failure of the given kind and records the affected people.
func (r *report) addFailure(kind string, people ...int) *failure {
	i := slices.IndexFunc(r.failures, func(f *failure) bool { return f.kind == kind })
	if i < 0 {
		i = len(r.failures)
		r.failures = append(r.failures, &failure{kind: kind, people: map[int]bool{}})
	}

	f := r.failures[i]
	f.count++
	for _, number := range people {
		f.people[number] = true
	}
	return f
}

// lastDeliveries returns a person's most recent deliveries for a permission, one per line. It skips
// CRM replays that repeat an earlier sync and have no effect.
func (r *report) lastDeliveries(person int, permission string) string {
	var lines []string
	replayed := map[string]bool{}
	for _, d := range r.deliveries[person] {
		if !d.concerns(permission) {
			continue
		}

		if d.route == crmSync {
			key := fmt.Sprint(d.statement)
			if replayed[key] && !slices.Contains(d.effects, consentv1.Effect_EFFECT_APPLIED) {
				continue
			}
			replayed[key] = true
		}
		lines = append(lines, "  "+d.String())
	}
	return strings.Join(lines[max(0, len(lines)-shownDeliveries):], "\n")
}

// concerns reports whether a statement is about a permission.
func (s statement) concerns(permission string) bool {
	switch s.kind {
	case erased:
		return true
	case ordered:
		return permission == orders
	case undeliverable, deliverable:
		return permission == orders || permission == newsletter
	default:
		return slices.Contains(s.permissions, permission)
	}
}

// replayCommand returns the command that reruns the simulation for the selected people through the
// given day.
func (r *report) replayCommand(peopleFlags string, day int) string {
	return fmt.Sprintf("replay: LONG=1 CONSENTD_SEED=%d go test ./server/simulate -v "+
		"-run TestShop/%s %s -days %d", r.plan.seed, r.plan.mode, peopleFlags, day+1)
}

// personFlags returns the flags that select one person.
func personFlags(number int) string { return fmt.Sprint("-person ", number) }

// peopleFlags returns the flags that select the plan's people.
func (p plan) peopleFlags() string {
	last := p.people[len(p.people)-1]
	switch {
	case p.traces:
		return personFlags(last)
	case !testlong.Full():
		return fmt.Sprint("-short -people ", last+1)
	default:
		return fmt.Sprint("-people ", last+1)
	}
}

func (r *report) tracef(format string, args ...any) {
	if r.plan.traces {
		fmt.Fprintf(r.t.Output(), format+"\n", args...)
	}
}

// finish logs a summary of the run and reports one test error per failure kind.
func (r *report) finish() {
	delivered := 0
	for _, ofPerson := range r.deliveries {
		delivered += len(ofPerson)
	}

	var answers []string
	for _, reason := range slices.Sorted(maps.Keys(r.reasons)) {
		answers = append(answers, fmt.Sprint(r.reasons[reason], " ", shortName(reason)))
	}
	r.t.Logf("%d people, %d days, %d messages; answers: %s",
		len(r.plan.people), r.plan.days, delivered, strings.Join(answers, ", "))

	for _, f := range r.failures {
		r.t.Errorf("%s: %d occurrences for people %v, want none; first occurrence:\n%s",
			f.kind, f.count, slices.Sorted(maps.Keys(f.people)), f.details)
	}
}

func (d delivery) String() string {
	words := []string{d.message.String(), "->"}
	for _, effect := range d.effects {
		words = append(words, shortName(effect))
	}
	return strings.Join(words, " ")
}

// String formats the message's arrival time, content and request timestamp.
func (m message) String() string {
	words := []string{formatTime(m.arrival), m.id, shortName(m.kind)}
	words = append(words, m.permissions...)
	words = append(words, m.linked...)

	sentTime := m.event.GetOccurredAt()
	switch {
	case m.signal != nil:
		words = append(words, "by TC string")
		sentTime = m.signal.GetOccurredAt()
	case m.reference != "":
		words = append(words, m.reference)
	}

	switch {
	case sentTime == nil:
		words = append(words, "without a time")
	case m.event.GetStamped():
		words = append(words, "stamped", formatTime(sentTime.AsTime()))
	default:
		words = append(words, "at", formatTime(sentTime.AsTime()))
	}

	if m.route != prompt {
		words = append(words, fmt.Sprintf("(%s, of %s)", m.route, formatTime(m.at)))
	}
	return strings.Join(words, " ")
}

func decision(allowed bool) string {
	if allowed {
		return "ALLOW"
	}
	return "DENY"
}

func formatTime(at time.Time) string {
	if at.IsZero() {
		return "none"
	}
	return fmt.Sprintf("day %d %s", dayOf(at), at.Format("15:04"))
}

// shortName returns the name of a kind, effect or reason without its enum prefix.
func shortName(value fmt.Stringer) string {
	name := value.String()
	for _, prefix := range []string{"EVENT_KIND_", "EFFECT_", "REASON_"} {
		name = strings.TrimPrefix(name, prefix)
	}
	return name
}
