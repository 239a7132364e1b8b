package clock

import (
	"strings"
	"testing"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/test/clocktest"
	peerv1 "github.com/consentd/consentd/proto/peer/v1"
)

// exactReadings returns exact clock readings with the given offsets from the local replica, n1. A
// nil offset means that the clock is unknown.
func exactReadings(now time.Time, ahead ...any) (readings map[string]reading, voters []string) {
	readings = map[string]reading{}
	for i, a := range ahead {
		id := string([]byte{'n', byte('1' + i)})
		voters = append(voters, id)
		if apart, known := a.(time.Duration); known {
			readings[id] = reading{now, apart, apart}
		}
	}
	return readings, voters
}

func TestCompareClocks(t *testing.T) {
	const right, h = time.Duration(0), time.Hour
	type span struct {
		earliest, latest time.Duration
		agreed           bool
	}
	tests := []struct {
		name      string
		ahead     []any // offsets of n1, n2, ... from n1's clock
		most      time.Duration
		plausible span
		off       string // replicas expected to be skewed
	}{
		{"alone", []any{right}, 0, span{}, ""},
		{"all agree", []any{right, right, right}, 0, span{0, 0, true}, ""},
		{"a little apart", []any{right, 900 * time.Millisecond, -900 * time.Millisecond}, 0,
			span{-900 * time.Millisecond, 900 * time.Millisecond, true}, ""},
		{"another is ahead", []any{right, right, h}, 0, span{0, 0, true}, "n3"},
		{"another is behind", []any{right, right, -h}, 0, span{0, 0, true}, "n3"},
		{"local clock ahead", []any{right, -h, -h}, -h, span{-h, -h, true}, "n1"},
		{
			"local clock behind", []any{right, 2 * h, 2 * h}, 2 * h, span{2 * h, 2 * h, true},
			"n1",
		},
		{
			"local clock behind, one peer down", []any{right, nil, 2 * h}, 0,
			span{0, 2 * h, false}, "n1 n3",
		},
		{
			"minutes apart may be right", []any{right, right, 3 * time.Minute}, 0,
			span{0, 3 * time.Minute, true}, "n3",
		},
		{"two that disagree", []any{right, h}, 0, span{0, h, false}, "n1 n2"},
		{"nobody agrees", []any{right, h, 2 * h}, h, span{0, 2 * h, false}, "n1 n2 n3"},
		{"two of five are off", []any{h, right, right, right, -h}, 0, span{0, 0, true}, "n1 n5"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			now := time.Now()
			readings, voters := exactReadings(now, tt.ahead...)
			c := compareClocks(now, "n1", readings, voters)
			if c.majority.lower != tt.most || c.majority.upper != tt.most {
				t.Errorf("compareClocks().majority = [%s, %s], want exactly %s",
					c.majority.lower, c.majority.upper, tt.most)
			}
			var got span
			if p := c.plausible; p != nil {
				got = span{p.Earliest, p.Latest, p.Agreed}
			}
			if got != tt.plausible {
				t.Errorf("compareClocks().plausible = %v, want %v", got, tt.plausible)
			}
			var off []string
			for _, id := range voters {
				if c.problems[id] != "" {
					off = append(off, id)
				}
			}
			if got := strings.Join(off, " "); got != tt.off {
				t.Errorf("skewed replicas = %q, want %q", got, tt.off)
			}
		})
	}
}

// TestCompareClocksWithoutMajority checks that without readings from a quorum there is no
// comparison, so the replica relies on its local clock.
func TestCompareClocksWithoutMajority(t *testing.T) {
	readings, voters := exactReadings(time.Now(), time.Duration(0), nil, nil)
	if c := compareClocks(time.Now(), "n1", readings, voters); c != nil {
		t.Errorf("compareClocks() without a quorum = %+v, want nil", c)
	}
}

func TestReadingOf(t *testing.T) {
	asked := time.Now()
	answered := asked.Add(100 * time.Millisecond)
	report := &peerv1.ReportResponse{ClockUs: asked.Add(time.Hour).UnixMicro()}
	r, hasClock := readingOf(report, asked, answered)
	if !hasClock || r.lower.Round(time.Millisecond) != time.Hour-100*time.Millisecond ||
		r.upper-r.lower != 100*time.Millisecond {
		t.Errorf("readingOf() = [%s, %s], %t, want [59m59.9s, 1h], true",
			r.lower, r.upper, hasClock)
	}
	if _, hasClock := readingOf(&peerv1.ReportResponse{}, asked, answered); hasClock {
		t.Error("readingOf(report without ClockUs): hasClock = true, want false")
	}
	for _, year := range []int{1, 1970, 2300, 9999} {
		wrong := time.Date(year, 1, 1, 0, 0, 0, 1000, time.UTC)
		r, _ := readingOf(&peerv1.ReportResponse{ClockUs: wrong.UnixMicro()}, asked, answered)
		r = r.extrapolate(answered.Add(time.Hour))
		if r.upper < r.lower || (r.lower > 0) != (year > 2200) {
			t.Errorf("offset of a clock in year %d = [%s, %s], want an ordered interval with the "+
				"correct sign", year, r.lower, r.upper)
		}
	}
}

// TestIntersectReadings checks that a precise reading narrows a later, less precise reading, unless
// the two are inconsistent.
func TestIntersectReadings(t *testing.T) {
	at := time.Now()
	quick := reading{at, time.Minute, time.Minute + time.Millisecond}
	slow := reading{at.Add(time.Second), time.Minute - time.Second, time.Minute + time.Second}
	if r := slow.intersect(quick); r.upper-r.lower > 10*time.Millisecond {
		t.Errorf("intersect() = [%s, %s], want a width of at most 10ms", r.lower, r.upper)
	}
	set := reading{at.Add(time.Second), time.Hour, time.Hour + time.Second}
	if r := set.intersect(quick); r != set {
		t.Errorf("intersect() after a clock step = [%s, %s], want [%s, %s]",
			r.lower, r.upper, set.lower, set.upper)
	}
}

// TestMajorityTime checks that stepping the local clock between comparisons doesn't affect
// majorityTime.
func TestMajorityTime(t *testing.T) {
	now := time.Now()
	for _, tt := range []struct {
		name        string
		ahead, most time.Duration // peer offsets from the local clock
		set         time.Duration
		want        time.Duration // offset from the local clock before the step
	}{
		{"right", 0, 0, 0, 0},
		{"behind", time.Hour, time.Hour, 0, time.Hour},
		{"ahead", -time.Hour, -time.Hour, 0, -time.Hour},
		{"stepped forward", 0, 0, time.Hour, 0},
		{"stepped back", 0, 0, -time.Hour, 0},
		{"corrected", time.Hour, time.Hour, time.Hour, time.Hour},
	} {
		t.Run(tt.name, func(t *testing.T) {
			readings, voters := exactReadings(now, time.Duration(0), tt.ahead, tt.most)
			c := compareClocks(now, "n1", readings, voters)
			later := now.Add(time.Second)
			got := consent.TimeOf(c.majorityTime(clocktest.MonotonicStoodStill(later, tt.set)))
			if want := consent.TimeOf(later.Add(tt.want)); got < want-2 || got > want+2 {
				t.Errorf("majorityTime() = %s, want %s within 2ms", got, want)
			}
		})
	}
}
