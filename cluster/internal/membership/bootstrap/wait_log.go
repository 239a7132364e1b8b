package bootstrap

import (
	"context"
	"log/slog"
	"time"
)

const (
	waitLogInterval = 3 * time.Second // how often to log while waiting
	// waitWarnAfter is how long a wait lasts before it is logged as a warning, because it may
	// require operator action.
	waitWarnAfter = 30 * time.Second
)

// waitLogger logs why a replica is waiting, immediately and then periodically.
type waitLogger struct {
	log      *slog.Logger
	since    time.Time // when the wait began; zero if not waiting
	loggedAt time.Time
}

// waiting logs the reason for a wait, at most once per waitLogInterval.
func (l *waitLogger) waiting(reason string, fields ...any) {
	now := time.Now()
	if l.since.IsZero() {
		l.since = now
	}

	if now.Sub(l.loggedAt) < waitLogInterval {
		return
	}
	l.loggedAt = now

	level := slog.LevelInfo
	if waited := now.Sub(l.since); waited >= waitWarnAfter {
		level = slog.LevelWarn
		fields = append(fields, "waited", waited.Round(time.Second))
	}
	l.log.Log(context.Background(), level, reason, fields...)
}

// endWait logs the end of the current wait for the leader, if there is one.
func (l *waitLogger) endWait() {
	if l.since.IsZero() {
		return
	}
	l.log.Info("in contact with the leader", "waited", time.Since(l.since).Round(time.Second))
	l.since = time.Time{}
}
