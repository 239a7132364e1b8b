package event

import (
	"slices"
	"testing"
	"time"

	"github.com/consentd/consentd/consent"
)

func TestClamped(t *testing.T) {
	for _, tt := range []struct{ at, want consent.Time }{
		{0, 100}, {1, 1}, {99, 99}, {100, 100}, {101, 100}, {-5, 100}, {MaxTime + 1, 100},
	} {
		if got := (Event{OccurredAt: tt.at}).Clamped(100).OccurredAt; got != tt.want {
			t.Errorf("Event{OccurredAt: %d}.Clamped(100).OccurredAt = %d, want %d",
				tt.at, got, tt.want)
		}
	}
}

func TestWithPlausibleTime(t *testing.T) {
	const sent consent.Time = 1_700_000_000_000
	first := consent.TimeOf(time.Date(1980, 1, 1, 0, 0, 0, 0, time.UTC))
	for _, tt := range []struct {
		name     string
		at, want consent.Time
	}{
		{"no time", 0, 0},
		{"a time", sent, sent},
		{"the year 1", consent.TimeOf(time.Date(1, 1, 1, 0, 0, 0, 1e6, time.UTC)), 0},
		{"1970", MinTime, 0},
		{"seconds taken for milliseconds", sent / 1000, 0},
		{"the end of 1979", first - 1, 0},
		{"1980", first, first},
		{"the year 9999", MaxTime * 10, MaxTime * 10},
	} {
		t.Run(tt.name, func(t *testing.T) {
			for kind := Granted; kind <= Unlinked; kind++ {
				got := Event{Kind: kind, OccurredAt: tt.at}.WithPlausibleTime()
				want, isUndated := tt.want, tt.at != tt.want && got.MayAllow()
				if isUndated && slices.Contains([]Kind{
					ObjectionLifted, Unsuppressed, Deliverable, Unrestricted}, kind) {
					want, isUndated = first, false // older than any blocking event
				}
				if got.OccurredAt != want || got.Undated != isUndated {
					t.Errorf("%s: WithPlausibleTime() = time %s, undated %t, want %s, %t",
						kind, got.OccurredAt, got.Undated, want, isUndated)
				}
			}
		})
	}
}
