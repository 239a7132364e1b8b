package simulate

import (
	"fmt"
	"time"

	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"google.golang.org/protobuf/types/known/timestamppb"
)

// The publisher's permissions.
const (
	analytics = "analytics" // has forget_after
	profiles  = "profiles"  // has forget_after and tcf
)

// visitor is a person with two ids that are never linked. Checks pass each id as the other's alias.
type visitor struct {
	dice      dice
	ids       [2]string
	banner    banner
	nextVisit int

	consents []statement // every consent given so far
}

func newVisitor(seed uint64, number int) *visitor {
	random := newDice(seed, number, lifeStream)
	return &visitor{
		dice:      random,
		ids:       [2]string{fmt.Sprint("cookie-", number), fmt.Sprint("reader-", number)},
		banner:    []banner{ownBanner, tcfBanner, ownBanner, untimedTCFBanner}[number%4],
		nextVisit: random.IntN(2 * keyDay),
	}
}

// live simulates one day and returns the visitor's messages.
func (v *visitor) live(day int, now time.Time) (calls []message) {
	if day == v.nextVisit {
		calls = append(calls, v.visit(now))

		// Most visitors return either soon or after their records have been deleted.
		v.nextVisit += v.dice.between(1, 20)
		if v.dice.chance(0.5) {
			v.nextVisit += v.dice.between(60, 500)
		}
	}

	if len(v.consents) > 0 && v.dice.chance(1.0/30) {
		calls = append(calls, v.replay(now))
	}
	return calls
}

// visit simulates a banner choice under one of the two ids.
func (v *visitor) visit(now time.Time) message {
	said := statement{
		at: now.Add(-time.Minute), id: v.ids[v.dice.IntN(2)], kind: refused,
		permissions: []string{analytics},
	}
	if v.dice.chance(0.5) {
		said.banner = v.banner
	}

	switch {
	case v.dice.chance(0.55):
		said.kind = granted
		said.reference = fmt.Sprintf("forms/%012x", v.dice.Uint64()>>16)
		v.consents = append(v.consents, said)
	case v.dice.chance(0.3):
		said.kind = withdrawn
	}

	if said.banner != ownBanner {
		return message{statement: said, route: prompt, signal: stampedTimes.signalOf(said)}
	}
	// By default, the SDKs timestamp a consent when they send it.
	times := trueTimes
	if v.dice.chance(0.5) {
		times = stampedTimes
	}
	event := eventOf(said)
	times.date(event, said.at, now)
	return message{statement: said, route: prompt, event: event}
}

// replay resends an old consent under either id, with a random timestamp mode.
func (v *visitor) replay(now time.Time) message {
	said := v.consents[v.dice.IntN(len(v.consents))]
	said.id = v.ids[v.dice.IntN(2)]
	if said.banner != ownBanner {
		return message{statement: said, route: duplicate, signal: stampedTimes.signalOf(said)}
	}

	event := eventOf(said)
	switch v.dice.IntN(5) {
	case 0:
		stampedTimes.date(event, said.at, now)
	case 1:
		event.OccurredAt, event.Undated = timestamppb.New(now), true
	case 2: // no timestamp
	default:
		trueTimes.date(event, said.at, now)
	}
	return message{statement: said, route: crmSync, event: event}
}

// questions returns checks for both ids, with and without the alias and the TC string.
func (v *visitor) questions(tcString string) (all []*consentv1.CheckQuestion) {
	for i, id := range v.ids {
		for _, aliases := range [][]string{nil, {v.ids[1-i]}} {
			for _, signals := range []*consentv1.Signals{nil, {TcString: tcString}} {
				all = append(all, &consentv1.CheckQuestion{
					Subject: id, AlsoKnownAs: aliases, Signals: signals,
				})
			}
		}
	}
	return all
}
