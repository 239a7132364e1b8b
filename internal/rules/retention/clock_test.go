package retention

import (
	"testing"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/test/testrapid"
	"pgregory.net/rapid"
)

// daily returns the days from first to last.
func daily(first, last int) (days []int) {
	for n := first; n <= last; n++ {
		days = append(days, n)
	}
	return days
}

func TestClock(t *testing.T) {
	for _, c := range []struct {
		name     string
		readings []int // days
		want     int
	}{
		{"steady", daily(1, 40), 40},
		{"a missed pass", []int{1, 3}, 3},
		{"a year ahead", []int{1, 366}, 1},
		{"running on after the jump", []int{1, 366, 367, 368}, 3},
		{"corrected", []int{1, 366, 367, 3, 4}, 3},
		{"last day of the probation", daily(365, 394), 29},
		{"after the probation", daily(365, 395), 395},
		{"another jump restarts the probation", append(daily(365, 385), daily(400, 420)...), 40},
		{"set back a little", []int{1, 2, 1}, 1},
		{"set back a year", []int{1, -364}, -364},
	} {
		clock := StartClock(start)
		for _, n := range c.readings {
			clock = clock.Advance(onDay(n))
		}

		wantLag := onDay(c.readings[len(c.readings)-1]) - onDay(c.want)
		if clock.Trusted != onDay(c.want) || clock.Lag() != wantLag {
			t.Errorf("%s: clock = %+v, want the trusted time on day %d", c.name, clock, c.want)
		}
	}
}

// The trusted time never gets ahead of the real time if the clock jumps by any number of weeks, as
// long as each error lasts less than a month.
func TestClockIsNeverAhead(t *testing.T) {
	testrapid.Check(t, func(t *rapid.T) {
		clock, now := StartClock(start), start
		steps := rapid.SliceOfN(rapid.Int64Range(0, int64(day)), 1, 29)

		for _, weeks := range rapid.SliceOfNDistinct(rapid.IntRange(-60, 60), 1, 8, rapid.ID).
			Draw(t, "errors") {
			for _, step := range steps.Draw(t, "steps") {
				now += consent.Time(step)
				clock = clock.Advance(now + consent.Time(weeks)*7*day)
				if clock.Trusted > now || clock.Lag() < 0 {
					t.Fatalf("at %s: clock = %+v, want Trusted <= now and Lag() >= 0", now, clock)
				}
			}
		}
	})
}
