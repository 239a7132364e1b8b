package serverstate

import (
	"testing"
	"time"
)

// TestPatience begins with a slow read that had a timeout of 100 ms.
func TestPatience(t *testing.T) {
	const timeout = 100 * time.Millisecond
	nothing := func(*Patience) {}
	fast := func(reads int) func(*Patience) {
		return func(p *Patience) {
			for range reads {
				p.NoteFast()
			}
		}
	}
	fastSlowFast := func(slowAt int) func(*Patience) {
		return func(p *Patience) {
			fast(8)(p)
			p.NoteSlow(at(slowAt), timeout)
			fast(100)(p)
		}
	}

	for name, tt := range map[string]struct {
		then    func(*Patience)
		now     int
		timeout time.Duration
		want    bool
	}{
		"a similar timeout":     {nothing, 5000, timeout * 3 / 2, true},
		"a much longer timeout": {nothing, 1, 2 * timeout, false},
		"expired":               {nothing, 5001, timeout, false},
		"seven fast reads":      {fast(7), 1, timeout, true},
		"eight fast reads":      {fast(8), 1, timeout, false},
		"mixed reads":           {fastSlowFast(4000), 9000, timeout, true},
		"mixed reads expire":    {fastSlowFast(4000), 9001, timeout, false},
		"two separate spells":   {fastSlowFast(5001), 5002, timeout, false},
		"extended": {
			func(p *Patience) { p.NoteSlow(at(4000), timeout) }, 9000, timeout, true,
		},
		"not extended by a short timeout": {
			func(p *Patience) { p.NoteSlow(at(4000), timeout/2) }, 5001, timeout / 2, false,
		},
		"not narrowed by a short timeout": {
			func(p *Patience) { p.NoteSlow(at(4000), timeout/2) }, 4001, timeout, true,
		},
	} {
		p := new(Patience)
		p.NoteSlow(at(0), timeout)
		tt.then(p)
		if got := p.Covers(at(tt.now), tt.timeout); got != tt.want {
			t.Errorf("%s: Covers() = %t, want %t", name, got, tt.want)
		}
	}
}
