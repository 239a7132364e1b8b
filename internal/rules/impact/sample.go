package impact

import "math"

// Fraction is a sampling rate in (0, 1]: the probability that a given id is sampled.
type Fraction float64

// IsPartial reports whether the sampling rate is below 1, making the counts estimates.
func (f Fraction) IsPartial() bool { return f < 1 }

// Scale extrapolates a sample count to all ids.
func (f Fraction) Scale(count int64) int64 { return int64(math.Round(float64(count) / float64(f))) }

// missProbability is the false negative rate that MayMiss assumes.
const missProbability = 0.05

// MayMiss returns the smallest number of affected ids that a partial sample detects with 95%
// probability. A sample misses n ids with probability (1-f)^n. The result is at least 1.
func (f Fraction) MayMiss() int64 {
	return int64(math.Ceil(math.Log(missProbability) / math.Log1p(-float64(f))))
}

func (f Fraction) scalePeople(p People) People {
	return People{Number: f.Scale(p.Number), Refused: f.Scale(p.Refused)}
}

// Scale extrapolates the sample counts to all ids. For a partial sample, it adds every permission
// whose title changed to Retitled, even with a count of 0, because people outside the sample may
// have consented to it.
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
