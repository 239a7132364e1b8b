package checkcore

import (
	"testing"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/backend"
)

// TestCacheFor checks that a decision is cached neither past the staleness bound nor past its next
// change, as measured by the clock that is furthest ahead.
func TestCacheFor(t *testing.T) {
	now := time.Now()
	view := backend.View{
		Head: new(backend.Head), FreshAsOf: now.Add(-time.Second), Bound: 3 * time.Second,
		Clocks: &backend.Clocks{At: now, Latest: 500 * time.Millisecond, Agreed: true},
	}
	for _, tt := range []struct {
		name   string
		change time.Duration // offset from now; 0 means no change
		at     time.Duration // response time as an offset from now
		want   time.Duration
		fresh  bool
	}{
		{"no change", 0, 0, 2 * time.Second, true},
		{"a late change", time.Hour, 0, 2 * time.Second, true},
		{"an early change", time.Second, 0, 500 * time.Millisecond, true},
		{"a change that has come by one clock", 400 * time.Millisecond, 0, 0, true},
		{"no change, later", 0, time.Second, time.Second, true},
		{"no change, too late", 0, 2 * time.Second, 0, false},
		{"a late change, too late", time.Hour, 5 * time.Second, 0, false},
	} {
		t.Run(tt.name, func(t *testing.T) {
			var change consent.Time
			if tt.change != 0 {
				change = consent.TimeOf(now.Add(tt.change))
			}
			m, fresh := At(view, now.Add(tt.at))
			got := m.CacheFor(change)
			if got > tt.want || got < tt.want-time.Millisecond || fresh != tt.fresh {
				t.Errorf("CacheFor() = %s with fresh=%t, want %s, %t",
					got, fresh, tt.want, tt.fresh)
			}
		})
	}
}

func TestCacheForUnderLongBound(t *testing.T) {
	now := time.Now()
	view := backend.View{Head: new(backend.Head), FreshAsOf: now, Bound: 30 * time.Second}

	m, fresh := At(view, now.Add(20*time.Second))
	if got := m.CacheFor(0); got != 2*time.Second || !fresh {
		t.Errorf("CacheFor() = %s with fresh=%t, want 2s, true", got, fresh)
	}
}
