package enumerate

import (
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/store"
)

// A topic with the "forgets" option applies each history to two tenants of one store. Only the
// first tenant runs retention deletions. The second tenant receives each policy that the first
// accepts.
//
// Steps are one day apart, and a retention pass runs before and after each step. Consents expire
// after 36 hours, at which point records may be deleted. An id is therefore deleted just before the
// second step after its last event. A "wait" step only advances the clock by a day. During a "jump"
// step, the clock is a year ahead.
//
// Both tenants must return the same decisions, except for two known limitations that may allow
// more. See pairs.beyondLimits.

const (
	hour = 3600 * second

	// pairsPerBatch is small because each retention entry copies the state of all tenants.
	pairsPerBatch = 250
)

// newsSettings describes one version of the test policy.
type newsSettings struct {
	*testPolicy
	channel string

	lacksKey, isLong, isRemoved bool
	neverExpires                bool // news lacks expires_after
	hasSMS                      bool // news/sms exists, and lacks forget_after
	mailsCustomers              bool // offers/email needs no consent
}

// amendments maps step verbs to policy changes. A change that the store rejects has no effect.
var amendments = map[string]func(*newsSettings){
	"key":        func(s *newsSettings) { s.lacksKey = false },
	"endless":    func(s *newsSettings) { s.neverExpires = true },
	"unkey":      func(s *newsSettings) { s.lacksKey = true },
	"extend":     func(s *newsSettings) { s.isLong = true },
	"addbasis":   func(s *newsSettings) { s.testPolicy = policyNamed("either") },
	"addtcf":     func(s *newsSettings) { s.testPolicy = policyNamed("tcf") },
	"adddoi":     func(s *newsSettings) { s.testPolicy = policyNamed("doi") },
	"dropproof":  func(s *newsSettings) { s.testPolicy = policyNamed("lax") },
	"rename":     func(s *newsSettings) { s.channel = "mail" },
	"addchannel": func(s *newsSettings) { s.hasSMS = true },
	"advertise":  func(s *newsSettings) { s.mailsCustomers = true },
	"remove":     func(s *newsSettings) { s.isRemoved = true },
	"readd":      func(s *newsSettings) { s.isRemoved = false },
}

func policyNamed(name string) *testPolicy {
	return policies[slices.IndexFunc(policies, func(p *testPolicy) bool { return p.name == name })]
}

func (s *newsSettings) file() string {
	offers := "consent"
	if s.mailsCustomers {
		offers += ", existing_customer"
	}
	others := fmt.Sprintf("%schannels: {mail: email}\npurposes:\n"+
		"  offers: {%sbases: [%s], channels: {email: }}\n", s.top, ads, offers)
	if s.isRemoved {
		return others
	}

	period := "36h"
	if s.isLong {
		period = "90h"
	}
	keys := s.keys
	if !s.neverExpires {
		keys += ", expires_after: " + period
	}
	if !s.lacksKey && !s.neverExpires && s.basis == "" {
		keys += ", forget_after: " + period
	}

	channels := s.channel + ": "
	if s.hasSMS {
		channels += ", sms: {forget_after: none}"
	}
	return fmt.Sprintf("%s  news: {%s, channels: {%s}}\n", others, keys, channels)
}

// questionsOfForgetting returns checks for every permission that an amendment may declare.
func (t *topic) questionsOfForgetting() (questions []question) {
	first := t.policies[0]
	for _, about := range []string{first.permission(), "news/mail", "news/sms", "offers/email"} {
		for id := range 2 {
			for options := range 4 {
				questions = append(questions, question{
					testPolicy: first, id: id, about: about,
					withAlias: options&1 != 0, withString: options&2 != 0,
				})
			}
		}
	}
	return questions
}

// runForgetting is the variant of search.run for topics with the "forgets" option.
func (s *search) runForgetting() {
	for s.next = []history{{}}; len(s.next) > 0; {
		var shapes []history
		groups := map[history][]history{}
		for _, h := range s.next {
			for longer := range s.successors(h) {
				if _, ok := s.tell(nil, longer); !ok {
					continue
				}
				shape := s.restoresAndJumpsOf(longer)
				if groups[shape] == nil {
					shapes = append(shapes, shape)
				}
				groups[shape] = append(groups[shape], longer)
			}
		}

		s.next = nil
		for _, shape := range shapes {
			for part := range slices.Chunk(groups[shape], pairsPerBatch) {
				s.tryPairs(part)
			}
		}
	}
}

// restoresAndJumpsOf returns h with every single-tenant step replaced by a placeholder, which
// leaves only restores and clock jumps.
func (s *search) restoresAndJumpsOf(h history) history {
	for i, c := range h.choices[:h.length] {
		if !s.letters[c.letter].is("restore", "jump") {
			h.choices[i] = choice{letter: math.MaxUint8}
		}
	}
	return h
}

// tryPairs checks the histories against the "forgetting" property only. The other properties don't
// support these steps and policies.
func (s *search) tryPairs(histories []history) {
	isOther := func(p *promise) bool { return p.name != "forgetting" }
	s.promises = slices.DeleteFunc(slices.Clone(s.promises), isOther)

	p := s.replayPairs(histories)
	defer p.replica.close()

	for i := range histories {
		excused := p.answersOf(forgetting(i)) & p.beyondLimits(forgetting(i))
		p.variants["forgets"] = append(p.variants["forgets"], p.answersOf(keeping(i))|excused)
	}
	for i, h := range histories {
		t := &trial{search: s, batch: p.batch, person: i, history: h}
		t.view.story = p.stories[i]
		t.allowed = p.answersOf(forgetting(i))
		s.try(t)

		if p.hasDeleted[i] {
			s.forgetful++
		}
	}
}

// requireDeletions fails the test if no history of a "forgets" topic deleted an id.
func (s *search) requireDeletions() {
	const shortestDeletion = 3
	if !s.has("forgets") || s.length < shortestDeletion {
		return
	}

	s.t.Logf("%d histories deleted an id", s.forgetful)
	if s.forgetful == 0 {
		s.t.Error("no history deleted an id, want at least one to exercise the property")
	}
}

// pairs is a batch with two people per history, each in a separate tenant. In a shared tenant, one
// history's deletions would restrict the policy changes of all the other histories.
type pairs struct {
	*batch
	t *testing.T

	// These fields are indexed by history.
	settings   []newsSettings
	hasDeleted map[int]bool

	facts map[store.Key]idFacts
}

// idFacts holds the per-id state that beyondLimits needs.
type idFacts struct {
	hasUntimed      bool // received a consent without an explicit timestamp
	wasDeleted      bool // deleted, and had no undated consent that should prevent that
	mayMissOriginal bool // received a consent without a timestamp after deletion
}

// beyondLimits returns the checks for which a deletion may turn a DENY into an ALLOW, due to one of
// the two known limitations.
func (p *pairs) beyondLimits(person int) (excused questionSet) {
	for i, q := range p.questions {
		id, alias := p.facts[p.key(person, q.id)], p.facts[p.key(person, 1-q.id)]

		// Limit 1: replays are no longer detected once the id has been deleted.
		isLateReplay := id.mayMissOriginal
		// Limit 2: a deleted alias no longer cancels a consent that has no explicit timestamp.
		lacksAlias := q.withAlias && alias.wasDeleted && id.hasUntimed

		if isLateReplay || lacksAlias {
			excused |= 1 << i
		}
	}
	return excused
}

// noteWritten updates the idFacts of the event's id.
func (p *pairs) noteWritten(keyed *store.KeyedEvent) {
	e := &keyed.Event
	isUntimed := e.OccurredAt == 0 || e.Stamped || e.Undated
	isPartOfConsent := e.Kind == event.Granted || e.Kind == event.Confirmed ||
		e.Kind == event.EvidenceAdded
	if !isUntimed || !isPartOfConsent || e.IsDenial() {
		return
	}

	id := p.facts[keyed.Key]
	id.hasUntimed = true
	id.mayMissOriginal = id.wasDeleted
	p.facts[keyed.Key] = id
}

// forgetting and keeping return a history's person index in the tenant with and without deletions,
// respectively.
func forgetting(history int) (person int) { return 2 * history }
func keeping(history int) (person int)    { return 2*history + 1 }

func tenantOf(person int) string { return "shop" + strconv.Itoa(person) }

func (s *search) replayPairs(histories []history) *pairs {
	p := &pairs{t: s.t, hasDeleted: map[int]bool{}, batch: &batch{
		topic: s.topic, histories: histories, replica: s.newReplica(),
		variants: map[string][]questionSet{},
	}}
	p.facts = map[store.Key]idFacts{}
	p.replica.open(vfs.NewMem(), false)

	first := newsSettings{
		testPolicy: s.policies[0], channel: s.policies[0].channel(), lacksKey: s.has("latekey"),
	}
	var puts []store.Command
	for i, h := range histories {
		told, _ := s.tell(nil, h)
		p.stories = append(p.stories, told)
		p.settings = append(p.settings, first)
		puts = append(puts, p.put(beginning-hour, forgetting(i), &first),
			p.put(beginning-hour, keeping(i), &first))
	}
	p.replica.apply(beginning-hour, puts...)

	var backup []byte
	for _, step := range p.stories[0] {
		if p.stories[0].needsBackupBefore(step) {
			backup = p.replica.snapshot()
		}
		p.applyStep(step, backup)
	}
	return p
}

// applyStep applies one step of each history, with a retention pass before and after.
func (p *pairs) applyStep(s *step, backup []byte) {
	now := s.arrived
	deletions := p.deletions(now - second)
	isRace := (p.has("racing") || p.has("oneentry")) && !s.is("restore", "jump")
	if !isRace {
		p.applyAny(now-second, deletions)
		deletions = nil
	}

	switch {
	case s.is("restore"):
		p.restore(now, backup)
	case s.is("jump"):
		for _, wrong := range []consent.Time{now + 365*day, now + 365*day + hour} {
			p.applyAny(wrong, p.deletions(wrong))
		}
	case p.has("oneentry"):
		p.amend(now, s.index)
		p.applyAny(now, append(deletions, p.writes(now, s.index)...))
	default:
		p.amend(now, s.index)
		p.applyAny(now, p.writes(now, s.index))
		p.applyAny(now+second, deletions)
	}

	p.applyAny(now+hour, p.deletions(now+hour))
}

// applyAny applies the commands, if any, as one log entry and records which ids were deleted.
func (p *pairs) applyAny(now consent.Time, commands []store.Command) {
	if len(commands) == 0 {
		return
	}

	mayBeDeleted := map[store.Key]bool{}
	for _, c := range commands {
		if c.Retention == nil {
			continue
		}
		for _, key := range c.Retention.Subjects {
			mayBeDeleted[key] = !slices.ContainsFunc(p.replica.history(key), isUndatedImport)
		}
	}
	p.replica.apply(now, commands...)

	for key, isExpected := range mayBeDeleted {
		if len(p.replica.record(key)) == 0 {
			p.hasDeleted[personOf(key)/2] = true

			id := p.facts[key]
			id.wasDeleted = id.wasDeleted || isExpected
			p.facts[key] = id
		}
	}
}

func isUndatedImport(e backend.RecordedEvent) bool {
	return e.Event.Kind == event.Granted && e.Event.Undated && e.Import != 0
}

// personOf returns the person index that batch.key encoded in key.
func personOf(key store.Key) int { return int(key[0]) - 1 }

// deletions runs a retention pass and returns its commands for the tenants that have deletions
// enabled.
func (p *pairs) deletions(now consent.Time) []store.Command {
	isOfKeeping := func(c store.Command) bool { return !isOfForgetting(c) }
	return slices.DeleteFunc(p.replica.chooseExpired(now), isOfKeeping)
}

func isOfForgetting(deletion store.Command) bool {
	person := personOf(deletion.Retention.Subjects[0])
	return person == forgetting(person/2)
}

func (p *pairs) put(now consent.Time, person int, settings *newsSettings) store.Command {
	return store.Command{Policy: &store.PolicyCommand{
		Tenant: tenantOf(person), RequestID: p.requestID(now), Document: []byte(settings.file()),
	}}
}

// amend applies the policy changes that the histories have at the given step index.
func (p *pairs) amend(now consent.Time, index int) {
	proposed := map[int]newsSettings{}
	var puts []store.Command
	for i, told := range p.stories {
		if change := amendments[told[index].verb]; change != nil {
			next := p.settings[i]
			change(&next)
			proposed[i] = next
			puts = append(puts, p.put(now, forgetting(i), &next))
		}
	}
	if len(puts) == 0 {
		return
	}

	results := p.replica.tryApply(now, puts...)
	var accepted []store.Command
	for position, i := range slices.Sorted(maps.Keys(proposed)) {
		switch err := results[position].Err; {
		case err == nil:
			p.settings[i] = proposed[i]
			accepted = append(accepted, p.put(now, keeping(i), &p.settings[i]))
		case !strings.Contains(err.Error(), "forget_after has deleted"):
			p.t.Fatalf("history %q: policy update = %v, want nil or a forget_after error",
				p.format(p.histories[i]), err)
		}
	}
	p.applyAny(now, accepted)
}

// writes returns the write commands that the histories have at the given step index.
func (p *pairs) writes(now consent.Time, index int) (commands []store.Command) {
	for i, told := range p.stories {
		s := told[index]
		isRefused := p.settings[i].isRemoved && !s.isBlocking && !s.is("sale")
		if s.isOperation() || isRefused {
			continue
		}

		for _, person := range []int{forgetting(i), keeping(i)} {
			w := p.write(person, told[:index+1], index)
			w.Tenant, w.RequestID = tenantOf(person), p.requestID(now)
			for j := range w.Events {
				s.complete(&w.Events[j].Event, &p.settings[i])
				p.noteWritten(&w.Events[j])
			}
			if len(w.Events) > 0 {
				commands = append(commands, store.Command{Write: &w})
			}
		}
	}
	return commands
}

// complete sets the event fields that are specific to "forgets" topics.
func (s *step) complete(e *event.Event, settings *newsSettings) {
	if s.written.has(stamped) {
		e.OccurredAt, e.Stamped = s.arrived, true
	}
	if s.has(tcString) {
		e.Evidence.Source = "tcf/300"
	}

	switch {
	case s.has(ofPurpose):
		e.Scope = event.Scope{Purposes: []string{"news"}}
	case s.has(offers) || s.isBlocking || e.Scope.IsEmpty():
	default: // consents use the channel's current name
		e.Scope.Permissions = []string{"news/" + settings.channel}
	}
}

// answersOf returns the set of checks that the store allows for a person.
func (p *pairs) answersOf(person int) (allowed questionSet) {
	t := p.replica.tenants()[tenantOf(person)]
	now := p.timeAfter(len(p.stories[0]))

	var alone, withAlias [2]rules.Record
	for id := range alone {
		alone[id] = p.replica.record(p.key(person, id))
	}
	for id := range alone {
		withAlias[id] = alone[id].WithAliases([]rules.Record{alone[1-id]}, t)
	}

	for i, q := range p.questions {
		permission := t.Policy.Permission(q.about)
		if permission == nil {
			continue
		}

		record := alone[q.id]
		if q.withAlias {
			record = withAlias[q.id]
		}
		asked := rules.Question{SimilarGoods: true}
		if q.withString && permission.TCF != 0 {
			asked.Signal = rules.Signal{Kind: rules.SignalGiven, At: now - hour}
		}
		if rules.Decide(permission, record, asked, now).Allowed {
			allowed |= 1 << i
		}
	}
	return allowed
}

// TestForgetting runs handwritten histories that each exercise one safeguard of forget_after. Most
// are longer than the enumerated histories.
func TestForgetting(t *testing.T) {
	skipForSingleHistory(t)
	const deletes, keeps = true, false

	for _, c := range []struct {
		name, history string
		deletes       bool
	}{
		{"dated replay", "consent: grant a dated; withdraw a; wait; again#1", deletes},
		{"replay while the id is kept", "consent: grant a; withdraw a; nightly#1 stamped", keeps},
		{"limit 1", "consent: grant a dated; withdraw a; wait; nightly#1 stamped", deletes},
		{"limit 1 for a list", "consent: grant a; nightly#1 import; nightly#1 import", deletes},
		{"list without dates", "consent: grant a import; withdraw a; wait; nightly#1 import", keeps},
		{"list after a refusal", "consent: refuse a; grant a import; wait; nightly#2 import", keeps},
		{
			"replayed proof",
			"consent: grant a dated noproof; withdraw a; wait; grant a dated noproof; evidence a", deletes,
		},
		{
			"proof that dates a consent without the key",
			"consent: evidence a dated offers; refuse a; wait; grant a dated noproof offers; nightly#1",
			keeps,
		},
		{
			"replay of a consent from the future",
			"consent: grant a dated ahead; withdraw a; wait; again#1", deletes,
		},
		{
			"the same from before the key",
			"consent latekey: grant a dated ahead; withdraw a; key; wait; again#1", deletes,
		},
		{
			"form with an end and a new date",
			"consent latekey: refuse a; grant a import ended; key; wait; grant a dated form#2", keeps,
		},
		{
			"replayed undated opt-out",
			"consent: withdraw a import; wait; grant a dated; nightly#1 import", keeps,
		},
		{
			"click in an old mail",
			"doi: grant a dated; withdraw a; wait; grant a dated; confirm a dated form#1", keeps,
		},
		{
			"the same with a later double opt-in",
			"consent: grant a dated; wait; adddoi; grant a dated; confirm a dated form#1", deletes,
		},
		{
			"use of an old form wakes a consent",
			"dormant: grant a dated; withdraw a; wait; grant a dated; use a dated form#1", keeps,
		},
		{
			"use of an old form ends a consent",
			"once: grant a dated; wait; grant a dated; use a dated form#1", keeps,
		},

		{"limit 2", "consent: refuse b; grant a import; wait", deletes},
		{"limit 2 for a replay", "consent: grant a dated; copy#1 b; wait", deletes},
		{"list holds no other id", "consent: grant a import; refuse b; wait; wait", deletes},

		{"added basis", "consent: withdraw a; wait; addbasis", deletes},
		{"longer expiry", "consent: withdraw a; wait; extend; grant a before#1", deletes},
		{"added tcf", "web: refuse a; wait; addtcf", deletes},
		{"no proof", "consent: refuse a; wait; dropproof; grant a dated noproof", deletes},
		{"no expiry", "consent: grant a dated; withdraw a; wait; endless; again#1", deletes},
		{"no key, then a basis", "consent: withdraw a; wait; unkey; addbasis", deletes},
		{"no key, longer", "consent: withdraw a; wait; unkey; extend; grant a before#1", deletes},
		{"rename", "consent: withdraw a; wait; rename; addbasis", deletes},
		{"new channel", "consent: withdraw a purpose; wait; addchannel", deletes},
		{"other advertising", "consent: withdraw a; wait; advertise; sale a", deletes},
		{"removed and added", "consent: withdraw a; wait; remove; addbasis; readd", deletes},

		{"restored consent", "consent: grant a dated; withdraw a; wait; restore#2; extend", deletes},
		{
			"restore without the name",
			"consent: withdraw a oldname; wait; restore#1; addbasis", deletes,
		},
		{
			"restore without the key",
			"consent: grant a dated; withdraw a; wait; unkey; restore#2; endless", deletes,
		},
		{"clock ahead", "consent: grant a dated; jump", keeps},
		{"clock ahead of a deletion", "consent: withdraw a; wait; jump; grant a dated", deletes},

		{"race in one entry", "tcf oneentry: grant a dated; wait; withdraw a", keeps},
		{"race with a policy", "consent racing: withdraw a; wait; addbasis", keeps},
		{"string in the request", "tcf: refuse b; wait; wait", keeps},
		{"recorded string", "tcf: grant a string dated old; wait; nightly#1", deletes},
		{"string without tcf", "web: refuse a; wait; grant a string", deletes},
	} {
		t.Run(c.name, func(t *testing.T) {
			topic, h, err := parseHistory("forgets " + c.history)
			must(t, err)

			s := newSearch(t, topic)
			s.tryPairs([]history{h})
			s.reportPatterns()
			if hasDeleted := s.forgetful > 0; hasDeleted != c.deletes {
				t.Errorf("history %q: id deleted = %t, want %t", c.history, hasDeleted, c.deletes)
			}
		})
	}
}
