package consent

import "time"

// Time is an instant in milliseconds since 1970-01-01 UTC. Zero means none.
type Time int64

// TimeOf returns t rounded down to milliseconds, and zero for the zero time.
func TimeOf(t time.Time) Time {
	if t.IsZero() {
		return 0
	}
	return Time(t.UnixMilli())
}

// Std converts t to a time.Time in UTC. Zero maps to the zero time.Time.
func (t Time) Std() time.Time {
	if t == 0 {
		return time.Time{}
	}
	return time.UnixMilli(int64(t)).UTC()
}

// Abs returns the absolute value of a difference between times.
func (t Time) Abs() Time { return max(t, -t) }

// String returns t in RFC 3339, and "none" for zero.
func (t Time) String() string {
	if t == 0 {
		return "none"
	}
	return t.Std().Format("2006-01-02T15:04:05.999Z07:00")
}
