package enumerate

import (
	"cmp"
	"fmt"
	"math/bits"
	"slices"
	"strings"

	"github.com/consentd/consentd/consent"
)

// question is a check of the permission, for one id and under one policy.
type question struct {
	*policy
	id         int
	yearsLater bool // otherwise it comes shortly after the last step

	// Only topics with the option "forgets" set these fields.
	about      string // the permission
	withAlias  bool
	withString bool // the request has a TC string that agrees
}

func (q question) String() string {
	text := idNames[q.id] + " by " + q.name
	if q.yearsLater {
		text += ", years later"
	}
	if q.about != "" {
		text += ", about " + q.about
	}
	if q.withAlias {
		text += ", with its alias"
	}
	if q.withString {
		text += ", with a TC string"
	}
	return text
}

// questionSet has a bit for each question of a topic.
type questionSet uint64

const maxQuestions = 64

func (s questionSet) first() int { return bits.TrailingZeros64(uint64(s)) }

// answer returns the answer to a question, if the set has the allowed questions.
func (s questionSet) answer(question int) string {
	if s&(1<<question) != 0 {
		return "ALLOW"
	}
	return "DENY"
}

// topic is a parsed topicSpec, with the questions that each of its histories is asked.
type topic struct {
	topicSpec
	letters   []*letter
	policies  []*policy
	options   []string
	questions []question
	ids       int
	pause     consent.Time // between two steps
}

func newTopic(spec topicSpec) (*topic, error) {
	t := &topic{topicSpec: spec, ids: 1, pause: 32 * day}
	if err := t.readSettings(); err != nil {
		return nil, err
	}

	for text := range strings.SplitSeq(spec.alphabet, ",") {
		l, err := parseLetter(strings.TrimSpace(text), t.policies[0].permission())
		if err != nil {
			return nil, err
		}
		t.letters = append(t.letters, l)
		for _, id := range l.ids {
			t.ids = max(t.ids, id+1)
		}
	}

	for _, p := range t.policies {
		for id := range t.ids {
			t.questions = append(t.questions, question{policy: p, id: id})
			if t.has("later") {
				t.questions = append(t.questions, question{policy: p, id: id, yearsLater: true})
			}
		}
	}

	if t.has("forgets") {
		t.questions = t.questionsOfForgetting()
	}

	switch {
	case len(t.questions) > maxQuestions:
		return nil, fmt.Errorf("%q has too many policies", t.settings)
	case t.length < 1 || t.length > maxSteps:
		return nil, fmt.Errorf("the length is %d, and has to be 1 to %d", t.length, maxSteps)
	}
	return t, nil
}

func (t *topic) readSettings() error {
	for name := range strings.FieldsSeq(t.settings) {
		switch i := slices.IndexFunc(policies, func(p *policy) bool { return p.name == name }); {
		case i >= 0:
			t.policies = append(t.policies, policies[i])
		case slices.Contains(options, name):
			t.options = append(t.options, name)
		default:
			return fmt.Errorf("%q is no topic, policy or option", name)
		}
	}

	isOnOtherChannel := func(p *policy) bool { return p.onWeb != t.policies[0].onWeb }
	if len(t.policies) == 0 || slices.ContainsFunc(t.policies, isOnOtherChannel) {
		return fmt.Errorf("%q needs policies, all for the same channel", t.settings)
	}

	switch {
	case t.has("seconds"):
		t.pause = 2 * second
	case t.has("instant"):
		t.pause = 0
	case t.has("forgets"):
		t.pause = day
	}
	return nil
}

func (t *topic) has(option string) bool { return slices.Contains(t.options, option) }

// timeOf returns the time at which a step arrives.
func (t *topic) timeOf(index int) consent.Time { return beginning + consent.Time(index)*t.pause }

// timeAfter returns the time of the questions after a number of steps.
func (t *topic) timeAfter(steps int) consent.Time {
	return t.timeOf(steps-1) + cmp.Or(t.pause/4, second)
}

// where returns the questions of a set that match.
func (t *topic) where(set questionSet, matches func(question) bool) (matching questionSet) {
	for ; set != 0; set &= set - 1 {
		if matches(t.questions[set.first()]) {
			matching |= 1 << set.first()
		}
	}
	return matching
}
