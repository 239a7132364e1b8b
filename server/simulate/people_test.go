package simulate

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// statement is a real-world event: a person's action, or a fact that the shop learned about them.
type statement struct {
	at          time.Time
	id          string
	kind        consentv1.EventKind
	permissions []string
	reference   string   // form or order id
	linked      []string // the other ids, for a link
	banner      banner   // banner type; ownBanner if not a banner choice
}

// The kinds of statements.
const (
	granted       = consentv1.EventKind_EVENT_KIND_GRANTED
	confirmed     = consentv1.EventKind_EVENT_KIND_CONFIRMED
	refused       = consentv1.EventKind_EVENT_KIND_REFUSED
	withdrawn     = consentv1.EventKind_EVENT_KIND_WITHDRAWN
	ordered       = consentv1.EventKind_EVENT_KIND_ATTRIBUTES_SET
	undeliverable = consentv1.EventKind_EVENT_KIND_UNDELIVERABLE
	deliverable   = consentv1.EventKind_EVENT_KIND_DELIVERABLE
	linked        = consentv1.EventKind_EVENT_KIND_LINKED
	unlinked      = consentv1.EventKind_EVENT_KIND_UNLINKED
	erased        = consentv1.EventKind_EVENT_KIND_ERASED
)

// banner is the kind of consent dialog that a person sees.
type banner int

const (
	ownBanner        banner = iota // the shop's own form, recorded as events
	tcfBanner                      // a TC string, recorded with the time of the click
	untimedTCFBanner               // a TC string, recorded without a timestamp
)

// habit describes how often a person visits and how active they are per visit.
type habit struct {
	name         string
	visitsPerDay float64
	activity     float64 // scales the probability of ordering and of saving preferences
}

var (
	testAccount = habit{"test account", 2, 1}
	daily       = habit{"daily visitor", 1, 0.2}
	weekly      = habit{"weekly visitor", 1.0 / 7, 0.5}
	monthly     = habit{"monthly visitor", 1.0 / 30, 1}
	yearly      = habit{"yearly visitor", 1.0 / 365, 1} // absent long enough for consents to expire
)

// traits are the constant properties of a person.
type traits struct {
	habit
	banner        banner
	hasApp        bool
	logsOut       bool // the app unlinks its token after each visit
	syncedNightly bool
	erasureDay    int // 0 for never
}

// traitsOf returns a person's traits. Rare or expensive traits depend only on the person's number,
// so that the first ten people cover all of them and run time is similar for all seeds.
func traitsOf(number int, random dice) traits {
	t := traits{
		habit:         monthly,
		banner:        []banner{ownBanner, ownBanner, tcfBanner, untimedTCFBanner}[random.IntN(4)],
		hasApp:        number%2 == 1,
		logsOut:       number%25 == 5,
		syncedNightly: number%100 == 9,
	}
	if number%5 == 3 {
		t.erasureDay = 30 + 15*(number%60)
	}

	switch {
	case number == 0:
		t.habit, t.banner = testAccount, ownBanner
	case number == 1:
		t.habit, t.banner = daily, ownBanner
	case number == 2:
		t.habit, t.banner = weekly, tcfBanner
	case number == 8:
		t.habit, t.banner = weekly, untimedTCFBanner
	case number%70 == 1:
		t.habit = daily
	case number%3 == 2:
		t.habit = weekly
	case number%6 == 4:
		t.habit = yearly
	}
	return t
}

// dice is a source of random decisions.
type dice struct{ *rand.Rand }

// Each person has separate random streams, so that delivery faults don't affect their behavior.
const (
	lifeStream = iota
	deliveryStream
	streamCount
)

func newDice(seed uint64, person, stream int) dice {
	return dice{rand.New(rand.NewPCG(seed, uint64(person*streamCount+stream)))}
}

// chance returns true with the given probability.
func (d dice) chance(probability float64) bool { return d.Float64() < probability }

// between returns a random number in [low, high].
func (d dice) between(low, high int) int { return low + d.IntN(high-low+1) }

// statementInterval is the gap between a person's consecutive statements on one day. It is the same
// for everyone, so everyone's nth statement goes into the same write batch.
const statementInterval = 400 * time.Second

// person is a customer of the shop.
type person struct {
	traits
	number int
	dice   dice
	oracle *oracle // also tracks the person's earlier choices

	customer string
	address  string
	token    string   // token of the latest app install, if any
	ids      []string // all ids that the person ever had

	acceptsBanner bool
	wasErased     bool
	awayUntil     int // the day on which the person may return after an erasure

	today int
	now   time.Time
	said  []statement // today's statements
}

func newPerson(seed uint64, number int) *person {
	random := newDice(seed, number, lifeStream)
	p := &person{
		traits:        traitsOf(number, random),
		number:        number,
		dice:          random,
		oracle:        newOracle(),
		customer:      fmt.Sprintf("customer-%d", number),
		address:       fmt.Sprintf("p%d@example.com", number),
		acceptsBanner: random.chance(0.75),
	}
	p.ids = []string{p.customer, p.address}
	return p
}

// live simulates one day and returns the person's statements in chronological order.
func (p *person) live(day int) []statement {
	if day < p.awayUntil {
		return nil
	}
	p.today = day
	p.now = timeOn(day, openingTime)
	p.said = nil

	if day == 0 {
		p.visit() // sign-up visit
	}
	if p.hasApp && p.dice.chance(1.0/120) {
		p.installApp()
	}
	if p.dice.chance(1.0 / 2000) {
		p.changeAddress()
	}

	for visits := p.visitsPerDay; visits > 0 && p.dice.chance(visits); visits-- {
		p.visit()
	}

	p.receiveMail()
	if day > 0 && day == p.erasureDay {
		p.requestErasure()
	}
	return p.said
}

func (p *person) installApp() {
	p.token = fmt.Sprintf("token-%d-%d", p.number, p.today)
	p.ids = append(p.ids, p.token)

	p.link(p.customer, p.token)
	if p.dice.chance(0.7) {
		p.agree(p.token, offers)
	}
}

// changeAddress follows the steps in docs/ids.md.
func (p *person) changeAddress() {
	old := p.address
	p.address = fmt.Sprintf("p%d.%d@example.com", p.number, p.today)
	p.ids = append(p.ids, p.address)

	p.link(old, p.address)
	if p.oracle.consents(question{old, newsletter}) {
		p.agree(p.address, newsletter)
	}
	p.say(statement{id: old, kind: undeliverable})
}

func (p *person) visit() {
	p.logIn()
	p.answerBanner()

	if p.dice.chance(0.2 * p.activity) {
		p.savePreferences()
	}
	if p.dice.chance(0.3 * p.activity) {
		p.say(statement{id: p.address, kind: ordered, reference: p.newReference("orders")})
	}

	if p.logsOut && p.token != "" {
		p.say(statement{id: p.token, kind: unlinked})
	}
}

func (p *person) logIn() {
	if p.token == "" {
		p.link(p.customer, p.address)
		return
	}
	p.link(p.customer, p.address, p.token)
}

// answerBanner answers the consent banner, usually with the same choice as on the last visit.
func (p *person) answerBanner() {
	if p.acceptsBanner {
		p.acceptsBanner = !p.dice.chance(0.03)
	} else {
		p.acceptsBanner = p.dice.chance(0.1)
	}

	answer := statement{
		id: p.customer, kind: refused, permissions: bannerPermissions, banner: p.banner,
	}
	if p.acceptsBanner {
		answer.kind = granted
		answer.reference = p.newReference("forms")
	}
	p.say(answer)
}

func (p *person) savePreferences() {
	p.saveSwitches(p.customer, append(newestTopics(p.today, offeredTopics), partners)...)
	if !p.oracle.bounces[p.address] {
		p.saveSwitches(p.address, newsletter)
	}
	if p.token != "" {
		p.saveSwitches(p.token, offers)
	}
}

// saveSwitches toggles random switches on a preferences page. The page submits all switches,
// changed or not.
func (p *person) saveSwitches(id string, permissions ...string) {
	var on, off []string
	for _, permission := range permissions {
		wasOn := p.oracle.consents(question{id, permission})
		toggles := p.dice.chance(0.25)
		if wasOn != toggles {
			on = append(on, permission)
		} else {
			off = append(off, permission)
		}
	}

	if len(off) > 0 {
		p.say(statement{id: id, kind: refused, permissions: off})
	}
	if len(on) > 0 {
		p.agree(id, on...)
	}
}

// receiveMail simulates the outcome of a mailing: the person may unsubscribe, or their mailbox may
// start or stop bouncing.
func (p *person) receiveMail() {
	if p.oracle.consents(question{p.address, newsletter}) && p.dice.chance(1.0/400) {
		p.say(statement{id: p.address, kind: withdrawn, permissions: []string{newsletter}})
	}

	switch bounces := p.oracle.bounces[p.address]; {
	case bounces && p.dice.chance(1.0/20):
		p.say(statement{id: p.address, kind: deliverable})
	case !bounces && p.dice.chance(1.0/700):
		p.say(statement{id: p.address, kind: undeliverable})
	}
}

// requestErasure erases all ids. The person returns some weeks or months later, with the same ids.
func (p *person) requestErasure() {
	for _, id := range p.ids {
		p.say(statement{id: id, kind: erased})
	}
	p.wasErased = true
	p.awayUntil = p.today + p.dice.between(20, 200)
}

// agree submits a new consent form and, for the newsletter, confirms the double opt-in.
func (p *person) agree(id string, permissions ...string) {
	form := p.newReference("forms")
	p.say(statement{id: id, kind: granted, permissions: permissions, reference: form})
	if slices.Contains(permissions, newsletter) {
		p.say(statement{id: id, kind: confirmed, permissions: permissions, reference: form})
	}
}

func (p *person) link(id string, others ...string) {
	p.say(statement{id: id, kind: linked, linked: others})
}

func (p *person) newReference(folder string) string {
	return fmt.Sprintf("%s/%012x", folder, p.dice.Uint64()>>16)
}

// say timestamps a statement and appends it to today's statements.
func (p *person) say(s statement) {
	p.now = p.now.Add(statementInterval)
	s.at = p.now

	p.oracle.observe(s)
	p.said = append(p.said, s)
}

// questions returns the checks that the shop runs for the person on the given day.
func (p *person) questions(day int) []question {
	all := []question{
		{p.customer, ads}, {p.customer, recommendations}, {p.customer, partners},
		{p.address, newsletter}, {p.address, orders}, {p.address, partners},
	}
	for _, topic := range newestTopics(day, offeredTopics) {
		all = append(all, question{p.customer, topic})
	}
	if p.token != "" {
		all = append(all, question{p.token, offers})
	}
	return all
}
