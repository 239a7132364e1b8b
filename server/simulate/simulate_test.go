package simulate

import (
	"cmp"
	"flag"
	"maps"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/consentd/consentd/internal/test/testcrash"
	"github.com/consentd/consentd/internal/test/testlong"
)

var (
	peopleFlag = flag.Int("people", 0, "play the people below this number (default 40; -short: 11)")
	daysFlag   = flag.Int("days", 0, "number of days (default 1095; -short: 400)")
	personFlag = flag.Int("person", -1, "play only the person with this number, and log each call")
)

// plan holds the parameters of a simulation run.
type plan struct {
	seed   uint64
	mode   mode
	days   int
	people []int
	traces bool
}

// newPlan builds a plan from the command-line flags.
func newPlan(seed uint64, m mode) plan {
	first, end, days := 0, 40, 1095
	if !testlong.Full() {
		// Skip person 0, the test account, which takes longer than all the others combined.
		first, end, days = 1, 11, 400
	}
	end = cmp.Or(*peopleFlag, end)

	p := plan{seed: seed, mode: m, days: cmp.Or(*daysFlag, days), traces: *personFlag >= 0}
	if p.traces {
		first, end = *personFlag, *personFlag+1
	}
	for number := first; number < end; number++ {
		p.people = append(p.people, number)
	}
	return p
}

func TestShop(t *testing.T) {
	testlong.Skip(t)
	seed := testcrash.Seed(t)
	for _, m := range []mode{trueTimes, stampedTimes, noTimes} {
		t.Run(string(m), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				p := newPlan(seed, m)
				s := newShop(t, p)
				defer s.report.finish()

				for day := range p.days {
					s.play(day)
				}
			})
		})
	}
}

// The daily schedule, in UTC.
const (
	policyTime  = 1 * time.Hour
	retryTime   = 2 * time.Hour // delayed and duplicate messages start arriving
	openingTime = 8*time.Hour + 7*time.Second
	syncTime    = 23 * time.Hour
	checkTime   = 23*time.Hour + 30*time.Minute
	oneDay      = 24 * time.Hour
)

var firstDay = time.Date(2027, time.January, 1, 0, 0, 0, 0, time.UTC)

// timeOn returns the time at the given offset into a simulated day. The first day is 0.
func timeOn(day int, sinceMidnight time.Duration) time.Time {
	return firstDay.AddDate(0, 0, day).Add(sinceMidnight)
}

// dayOf returns the simulated day that contains the given time.
func dayOf(at time.Time) int { return int(at.Sub(firstDay) / oneDay) }

const (
	// eventsPerWrite is the batch size of a CRM sync.
	eventsPerWrite = 500
	// peoplePerCheck keeps each BatchCheck within the request limits.
	peoplePerCheck = 100
)

// shop drives the simulation.
type shop struct {
	mode     mode
	replica  *replica
	accounts []*account
	inFlight map[time.Time][]message // keyed by arrival time
	report   *report
}

// account is a person, and the shop's state for them.
type account struct {
	*person
	sender *sender
	crm    *crmEntry
}

// isComplete reports whether all statements of the person have arrived. Until then, the server
// can't know the right answer.
func (a *account) isComplete(now time.Time) bool { return !a.sender.completeAt.After(now) }

func newShop(t *testing.T, p plan) *shop {
	t.Helper()
	s := &shop{
		mode:     p.mode,
		replica:  startReplica(t, firstDay, false),
		inFlight: map[time.Time][]message{},
		report:   newReport(t, p),
	}

	for _, number := range p.people {
		random := newDice(p.seed, number, deliveryStream)
		s.accounts = append(s.accounts, &account{
			person: newPerson(p.seed, number),
			sender: &sender{mode: p.mode, person: number, dice: random},
			crm:    newCRMEntry(),
		})
	}
	return s
}

// play simulates one day.
func (s *shop) play(day int) {
	if day%policyDays == 0 {
		s.replica.advanceTo(timeOn(day, policyTime))
		s.replica.putPolicy(policyOf(day))
	}

	s.collectStatements(day)
	s.deliverUntil(timeOn(day, syncTime))
	s.syncCRM(day)
	s.checkEverybody(day)
}

// collectStatements simulates a day for each person and queues the resulting messages.
func (s *shop) collectStatements(day int) {
	for _, a := range s.accounts {
		for _, said := range a.live(day) {
			a.crm.observe(said)
			for _, m := range a.sender.send(said) {
				s.inFlight[m.arrival] = append(s.inFlight[m.arrival], m)
			}
		}
	}
}

// deliverUntil delivers all messages due before end, each at its arrival time.
func (s *shop) deliverUntil(end time.Time) {
	for _, arrival := range slices.SortedFunc(maps.Keys(s.inFlight), time.Time.Compare) {
		if !arrival.Before(end) {
			return
		}
		s.deliver(arrival, s.inFlight[arrival])
		delete(s.inFlight, arrival)
	}
}

// syncCRM replays the CRM data of everyone who is due for a sync.
func (s *shop) syncCRM(day int) {
	now := timeOn(day, syncTime)

	var messages []message
	for _, a := range s.accounts {
		isDue := a.syncedNightly || day%syncDays == 0
		if !isDue || !a.isComplete(now) {
			continue
		}

		for _, said := range a.crm.export(a.customer, a.address, s.mode) {
			// A consent copied to another id also applies to that id, as of its original time.
			if said.kind == granted && said.id == a.address {
				a.oracle.observe(said)
			}
			messages = append(messages, a.sender.resend(said, now))
		}
	}

	if len(messages) > 0 {
		s.deliver(now, messages)
	}
}

// deliver sends messages at the given time: one call per signal, and events in batches.
func (s *shop) deliver(now time.Time, messages []message) {
	s.replica.advanceTo(now)

	var events []message
	for _, m := range messages {
		if m.signal == nil {
			events = append(events, m)
			continue
		}

		effects, err := s.replica.recordSignal(m)
		if err != nil {
			s.report.addRefusal(m, err)
			continue
		}
		s.report.addDelivery(m, effects...)
	}

	for batch := range slices.Chunk(events, eventsPerWrite) {
		s.write(batch)
	}
}

// write sends a batch of events. If the batch is rejected, the test fails and each half is retried,
// so that lost events don't also show up as wrong answers.
func (s *shop) write(batch []message) {
	effects, err := s.replica.write(batch)
	if err == nil {
		for i, m := range batch {
			s.report.addDelivery(m, effects[i])
		}
		return
	}

	if len(batch) == 1 {
		s.report.addRefusal(batch[0], err)
		return
	}
	s.report.addRefusedBatch(batch, err)
	s.write(batch[:len(batch)/2])
	s.write(batch[len(batch)/2:])
}

// checkEverybody compares the server's answers with the oracle's.
func (s *shop) checkEverybody(day int) {
	now := timeOn(day, checkTime)
	s.replica.advanceTo(now)

	isIncomplete := func(a *account) bool { return !a.isComplete(now) }
	complete := slices.DeleteFunc(slices.Clone(s.accounts), isIncomplete)

	for accounts := range slices.Chunk(complete, peoplePerCheck) {
		var questions []question
		var about []*person // about[i] is the person for questions[i]
		for _, a := range accounts {
			for _, q := range a.questions(day) {
				questions = append(questions, q)
				about = append(about, a.person)
			}
		}

		for i, got := range s.replica.check(questions) {
			want := about[i].oracle.allows(questions[i], now)
			s.report.addAnswer(day, about[i], questions[i], got, want)
		}
	}
}
