package serverstate

import (
	"testing"
	"time"
)

// at returns a time that lies a number of milliseconds after a fixed one.
func at(ms int) time.Time { return time.Unix(1e9, 0).Add(time.Duration(ms) * time.Millisecond) }

// backlogged returns the progress of a server that has fallen behind. Its latency has grown from
// 10 ms to last, and its checks from 100 and 110 ms are unanswered.
func backlogged(last int) *Progress {
	p := new(Progress)
	p.Sent(at(0))
	p.Answered(at(0), at(10))
	p.Sent(at(20))
	p.Answered(at(20), at(20+last))
	p.Sent(at(100))
	p.Sent(at(110))
	return p
}

func TestWhichTimeoutsStartShedding(t *testing.T) {
	for name, tt := range map[string]struct {
		latency, sent, timedOut int
		isPassed, want          bool
	}{
		"in a queue":                 {latency: 40, sent: 100, timedOut: 150, want: true},
		"passed by a later check":    {latency: 40, sent: 100, timedOut: 150, isPassed: true},
		"the last check":             {latency: 40, sent: 110, timedOut: 160},
		"after a prompt answer":      {latency: 20, sent: 100, timedOut: 150},
		"shorter than every latency": {latency: 40, sent: 100, timedOut: 105},
	} {
		p := backlogged(tt.latency)
		if tt.isPassed {
			p.Sent(at(111))
			p.Answered(at(110), at(149))
		}
		p.TimedOut(at(tt.sent), at(tt.timedOut))
		if got := p.IsShedding(at(170)); got != tt.want {
			t.Errorf("%s: IsShedding() = %t, want %t", name, got, tt.want)
		}
	}
}

func TestSheddingEnds(t *testing.T) {
	p := backlogged(40)
	p.TimedOut(at(100), at(150))
	for now, want := range map[int]bool{1149: true, 1150: false, -3_600_000: false} {
		if got := p.IsShedding(at(now)); got != want {
			t.Errorf("IsShedding(%d ms) = %t, want %t", now, got, want)
		}
	}
}

// TestIsBehind asks for a check with 100 ms left, after a timeout at 180 ms.
func TestIsBehind(t *testing.T) {
	type answer struct{ sent, answered int }
	for name, tt := range map[string]struct {
		probe    *answer // a check that was sent after the timeout
		timeouts bool    // another check times out after that answer
		rtt, now int
		want     bool
	}{
		"short queue":           {now: 149},
		"long queue":            {now: 151, want: true},
		"distant server":        {rtt: 60, now: 179},
		"distant and busy":      {rtt: 60, now: 181, want: true},
		"distant upstream":      {probe: &answer{190, 250}, now: 269},
		"busy upstream":         {probe: &answer{190, 250}, now: 271, want: true},
		"after another timeout": {probe: &answer{190, 250}, timeouts: true, now: 269},
	} {
		p := backlogged(40)
		p.TimedOut(at(100), at(180))
		if probe := tt.probe; probe != nil {
			for i := range 3 {
				p.Sent(at(probe.sent + i))
			}
			p.Answered(at(probe.sent), at(probe.answered))
		}
		if tt.timeouts {
			p.TimedOut(at(191), at(271))
		}

		rtt := time.Duration(tt.rtt) * time.Millisecond
		if got := p.IsBehind(at(tt.now), 100*time.Millisecond, rtt); got != tt.want {
			t.Errorf("%s: IsBehind() = %t, want %t", name, got, tt.want)
		}
	}
}

// TestShortTimeoutsShedOnlyShortChecks has one timeout of 50 ms, and then only those of 20 ms.
func TestShortTimeoutsShedOnlyShortChecks(t *testing.T) {
	p := backlogged(40)
	p.TimedOut(at(100), at(150))
	for _, now := range []int{700, 1200} {
		p.Sent(at(now - 20))
		p.Sent(at(now - 10))
		p.TimedOut(at(now-20), at(now))
	}

	for left, want := range map[time.Duration]bool{
		20 * time.Millisecond: true,
		50 * time.Millisecond: false,
	} {
		if got := p.IsShedding(at(1200)) && p.IsBehind(at(1200), left, 0); got != want {
			t.Errorf("a check with %s left is rejected = %t, want %t", left, got, want)
		}
	}
}
