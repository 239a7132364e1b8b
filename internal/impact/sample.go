package impact

import "math"

// Fraction is the probability with which each id is in a random sample. It is above 0, and 1 if the
// sample has all ids.
type Fraction float64

// IsPartial reports whether counts of the sample are only estimates.
func (f Fraction) IsPartial() bool { return f < 1 }

// Scale estimates a count of all ids from the count in the sample.
func (f Fraction) Scale(count int64) int64 { return int64(math.Round(float64(count) / float64(f))) }

// missProbability is the chance of a miss that MayMiss accepts.
const missProbability = 0.05

// MayMiss returns the smallest number of affected ids that a partial sample detects with 95%
// probability. A sample misses n ids with probability (1-f)^n. The result is at least 1.
func (f Fraction) MayMiss() int64 {
	return int64(math.Ceil(math.Log(missProbability) / math.Log1p(-float64(f))))
}

func (f Fraction) scalePeople(p People) People {
	return People{Number: f.Scale(p.Number), Refused: f.Scale(p.Refused)}
}

// Scale turns the counts of a sample into estimates for all ids. After a partial sample, Retitled
// has every retitled permission, because people outside the sample may have consented to it.
func (c *Comparison) Scale(f Fraction) {
	if !f.IsPartial() {
		return
	}

	c.Compared = f.Scale(c.Compared)
	c.Opened = f.scalePeople(c.Opened)
	for flip, people := range c.Flips {
		c.Flips[flip] = f.scalePeople(people)
	}
	for i := range c.pairs {
		if p := &c.pairs[i]; p.retitled {
			c.Retitled[p.name] = f.Scale(c.Retitled[p.name])
		}
	}
}
