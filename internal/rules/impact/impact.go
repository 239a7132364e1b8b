// Package impact counts the people whose answers are affected by a change to a policy or to
// records.
package impact

import (
	"cmp"
	"fmt"
	"reflect"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/policy"
)

// Comparison counts the people whose answers differ after a change to a policy or to records. Call
// Add for each person. An undeclared permission is treated as denied.
type Comparison struct {
	Compared int64            // number of people compared
	Opened   People           // people who gain at least one permission
	Flips    map[Flip]People  // people affected by each kind of change
	Retitled map[string]int64 // per permission, people who consented under its old title
	pairs    []comparedPermission
}

// Flip is a changed decision. A reason is zero if that policy doesn't declare the permission.
type Flip struct {
	Permission string
	From, To   consent.Reason
}

// People is a head count. Each id with a record counts as one person.
type People struct {
	Number  int64 `json:"people"`
	Refused int64 `json:"refused"` // how many of them have opted out
}

func (c People) with(saidNo bool) People {
	c.Number++
	if saidNo {
		c.Refused++
	}
	return c
}

// String returns "1 person" or "N people".
func (c People) String() string {
	if c.Number == 1 {
		return "1 person"
	}
	return fmt.Sprintf("%d people", c.Number)
}

// Opening returns a summary for command output, such as "3 people become allowed".
func (c People) Opening() string { return c.OpeningOf("people") }

// OpeningOf is like [People.Opening], with another plural noun.
func (c People) OpeningOf(plural string) string {
	switch {
	case c.Number == 1 && c.Refused == 1:
		return "1 person becomes allowed after an earlier opt-out"
	case c.Number == 1:
		return "1 person becomes allowed"
	case c.Refused == 0:
		return fmt.Sprintf("%d %s become allowed", c.Number, plural)
	}
	return fmt.Sprintf("%d %s become allowed; %d of them after an earlier opt-out",
		c.Number, plural, c.Refused)
}

// comparedPermission holds the old and new versions of a permission. One of them may be nil.
type comparedPermission struct {
	name     string
	from, to *policy.Permission
	isSame   bool
	retitled bool // the title changed without a new notice, so old consents stay valid
	// questions are the check parameters that may yield different answers.
	questions []rules.Question
}

// New returns a Comparison of an old and a new policy, which may be identical or nil. Each policy
// must use the same NameIDs as the records that it is evaluated against.
func New(from, to *policy.Policy) *Comparison {
	c := &Comparison{Flips: map[Flip]People{}, Retitled: map[string]int64{}}
	if from != nil {
		for i := range from.Permissions {
			c.addPair(from.Permissions[i].Name, from, to)
		}
	}

	// Add the permissions that only the new policy declares.
	if to != nil {
		for i := range to.Permissions {
			if name := to.Permissions[i].Name; from.Permission(name) == nil {
				c.addPair(name, from, to)
			}
		}
	}
	return c
}

// addPair adds a permission declared in either policy.
func (c *Comparison) addPair(name string, from, to *policy.Policy) {
	p := comparedPermission{name: name, from: from.Permission(name), to: to.Permission(name)}
	if p.from != nil && p.to != nil {
		p.isSame = reflect.DeepEqual(p.from, p.to)
		p.retitled = !reflect.DeepEqual(p.from.Titles, p.to.Titles) &&
			p.from.NoticeCurrent == p.to.NoticeCurrent
	}
	if dependsOnQuestion(p.from) || dependsOnQuestion(p.to) {
		questions := Questions()
		p.questions = questions[:]
	}
	c.pairs = append(c.pairs, p)
}

// Add compares a person's answers before and after the change. The two records may be equal. It
// compares q first and then the other Questions, and counts at most one gain and one loss for each
// permission. Add returns the first newly allowed permission, or "".
func (c *Comparison) Add(
	before, after rules.Record, q rules.Question, now consent.Time,
) (opened string) {
	c.Compared++
	isSameRecord := before.EqualFacts(after)
	hasOptOut := before.HasOptOut() || after.HasOptOut()

	for i := range c.pairs {
		p := &c.pairs[i]
		if p.isSame && isSameRecord {
			continue
		}

		flip, answer := p.decide(before, after, q, now)
		restsOnConsent := answer.Allowed && answer.Basis == consent.BasisConsent
		if p.retitled && flip.From.Allows() && restsOnConsent {
			c.Retitled[p.name]++
		}

		var changed flips
		changed.add(flip)
		for _, other := range p.questions {
			if other != q {
				flip, _ = p.decide(before, after, other, now)
				changed.add(flip)
			}
		}

		if changed.loss != (Flip{}) {
			c.Flips[changed.loss] = c.Flips[changed.loss].with(hasOptOut)
		}
		if changed.gain != (Flip{}) {
			c.Flips[changed.gain] = c.Flips[changed.gain].with(hasOptOut)
			opened = cmp.Or(opened, p.name)
		}
	}

	if opened != "" {
		c.Opened = c.Opened.with(hasOptOut)
	}
	return opened
}

// flips holds the first change of a person's permission in each direction. Either may be zero.
type flips struct{ gain, loss Flip }

func (f *flips) add(flip Flip) {
	switch before, after := flip.From.Allows(), flip.To.Allows(); {
	case after && !before:
		f.gain = cmp.Or(f.gain, flip)
	case before && !after:
		f.loss = cmp.Or(f.loss, flip)
	}
}

func (p *comparedPermission) decide(
	before, after rules.Record, q rules.Question, now consent.Time,
) (f Flip, to consent.Decision) {
	f.Permission = p.name
	if p.from != nil {
		f.From = rules.Decide(p.from, before, q, now).Reason
	}
	if p.to != nil {
		to = rules.Decide(p.to, after, q, now)
		f.To = to.Reason
	}
	return f, to
}
