// Package comparison counts the people whose answers a change of a policy or of records turns into
// others.
package comparison

import (
	"fmt"
	"reflect"

	"github.com/consentd/consentd/consent"
)

// Comparison counts the people whose answers are others after a change of a policy or of records.
// Add has to be called for each person. A permission that a policy doesn't declare is denied.
type Comparison struct {
	Compared int64            // people
	Opened   People           // who become allowed something that was denied
	Flips    map[Flip]People  // with another decision, by permission
	Retitled map[string]int64 // who consented to the former title of a permission: see New
	pairs    []comparedPermission
}

// Flip is a changed decision. A reason is zero if that policy doesn't declare the permission.
type Flip struct {
	Permission string
	From, To   consent.Reason
}

// People is a number of people. Each id with a record counts as one.
type People struct {
	Number  int64 `json:"people"`
	Refused int64 `json:"refused"` // those of them who opted out of something
}

func (c People) with(saidNo bool) People {
	c.Number++
	if saidNo {
		c.Refused++
	}
	return c
}

// String returns the number with its noun.
func (c People) String() string {
	if c.Number == 1 {
		return "1 person"
	}
	return fmt.Sprintf("%d people", c.Number)
}

// Opening says how many people become allowed something.
func (c People) Opening() string {
	switch {
	case c.Number == 1 && c.Refused == 1:
		return "1 person becomes allowed, who had opted out of something"
	case c.Number == 1:
		return "1 person becomes allowed"
	case c.Refused == 0:
		return c.String() + " become allowed"
	}
	return fmt.Sprintf("%s become allowed; %d of them had opted out of something", c, c.Refused)
}

// MostPermissive is the question with the most allowed answers.
func MostPermissive() consent.Question {
	return consent.Question{SubjectType: consent.Business, SimilarGoods: true}
}

// comparedPermission is a permission before and after a change. One of them may be nil.
type comparedPermission struct {
	name     string
	from, to *consent.Permission
	isSame   bool
	retitled bool // without a new notice, so that consents to the former title go on
}

// New begins a comparison between two policies, which may be the same. Each is bound to the
// names in the records of its time, and may be nil.
func New(from, to *consent.Policy) *Comparison {
	c := &Comparison{Flips: map[Flip]People{}, Retitled: map[string]int64{}}
	if from != nil {
		for i := range from.Permissions {
			c.addPair(from.Permissions[i].Name, from, to)
		}
	}

	// Only the permissions that the first policy lacks are still missing.
	if to != nil {
		for i := range to.Permissions {
			if name := to.Permissions[i].Name; from.Permission(name) == nil {
				c.addPair(name, from, to)
			}
		}
	}
	return c
}

// addPair adds a permission that at least one of the policies has.
func (c *Comparison) addPair(name string, from, to *consent.Policy) {
	p := comparedPermission{name: name, from: from.Permission(name), to: to.Permission(name)}
	if p.from != nil && p.to != nil {
		p.isSame = reflect.DeepEqual(p.from, p.to)
		p.retitled = !reflect.DeepEqual(p.from.Titles, p.to.Titles) &&
			p.from.NoticeCurrent == p.to.NoticeCurrent
	}
	c.pairs = append(c.pairs, p)
}

// Add compares the answers to a person's record before and after the change, which may be the same.
// An answer that stays the same is compared once more for MostPermissive. Add returns the first
// permission that becomes allowed, or "".
func (c *Comparison) Add(
	before, after consent.Record, q consent.Question, now consent.Time,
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

		if flip.From.Allows() == flip.To.Allows() {
			flip, _ = p.decide(before, after, MostPermissive(), now)
		}
		if flip.From.Allows() != flip.To.Allows() {
			c.Flips[flip] = c.Flips[flip].with(hasOptOut)
			if opened == "" && flip.To.Allows() {
				opened = flip.Permission
			}
		}
	}

	if opened != "" {
		c.Opened = c.Opened.with(hasOptOut)
	}
	return opened
}

func (p *comparedPermission) decide(
	before, after consent.Record, q consent.Question, now consent.Time,
) (f Flip, to consent.Decision) {
	f.Permission = p.name
	if p.from != nil {
		f.From = consent.Decide(p.from, before, q, now).Reason
	}
	if p.to != nil {
		to = consent.Decide(p.to, after, q, now)
		f.To = to.Reason
	}
	return f, to
}
