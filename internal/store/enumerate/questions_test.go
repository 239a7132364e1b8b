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
	*testPolicy
	id         int
	yearsLater bool // if false, the check runs shortly after the last step

	// Only topics with the option "forgets" set these fields.
	about      string // permission name
	withAlias  bool
	withString bool // the request has a TC string that grants consent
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

// questionSet is a bit set with one bit per check in a topic.
type questionSet uint64

const maxQuestions = 64

func (s questionSet) first() int { return bits.TrailingZeros64(uint64(s)) }

// answer returns "ALLOW" if the check with the given index is in s, and "DENY" otherwise.
func (s questionSet) answer(question int) string {
	if s&(1<<question) != 0 {
		return "ALLOW"
	}
	return "DENY"
}

// topic is a parsed topicSpec, plus the checks to run against each of its histories.
type topic struct {
	topicSpec
	letters   []*letter
	policies  []*testPolicy
	options   []string
	questions []question
	ids       int
	pause     consent.Time // interval between steps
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
			t.questions = append(t.questions, question{testPolicy: p, id: id})
			if t.has("later") {
				t.questions = append(t.questions, question{testPolicy: p, id: id, yearsLater: true})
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
		return nil, fmt.Errorf("invalid length %d: must be between 1 and %d", t.length, maxSteps)
	}
	return t, nil
}

func (t *topic) readSettings() error {
	for name := range strings.FieldsSeq(t.settings) {
		hasName := func(p *testPolicy) bool { return p.name == name }
		switch i := slices.IndexFunc(policies, hasName); {
		case i >= 0:
			t.policies = append(t.policies, policies[i])
		case slices.Contains(options, name):
			t.options = append(t.options, name)
		default:
			return fmt.Errorf("unknown topic, policy or option %q", name)
		}
	}

	isOnOtherChannel := func(p *testPolicy) bool { return p.onWeb != t.policies[0].onWeb }
	if len(t.policies) == 0 || slices.ContainsFunc(t.policies, isOnOtherChannel) {
		return fmt.Errorf("invalid settings %q: need at least one policy, and all policies must "+
			"use the same channel", t.settings)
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

// timeAfter returns the time at which checks run after the given number of steps.
func (t *topic) timeAfter(steps int) consent.Time {
	return t.timeOf(steps-1) + cmp.Or(t.pause/4, second)
}

// where returns the subset of checks for which matches returns true.
func (t *topic) where(set questionSet, matches func(question) bool) (matching questionSet) {
	for ; set != 0; set &= set - 1 {
		if matches(t.questions[set.first()]) {
			matching |= 1 << set.first()
		}
	}
	return matching
}
