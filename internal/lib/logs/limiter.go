// Package logs provides log rate limiting, a non-blocking log writer, and a slog adapter for
// Pebble.
package logs

import (
	"context"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"time"
)

// ErrorInterval is the minimum interval between log lines for the same error.
const ErrorInterval = 10 * time.Second

// maxKeys is the maximum number of keys that a Limiter tracks.
const maxKeys = 1024

// Limiter allows one message per key and interval.
type Limiter struct {
	interval time.Duration
	now      func() time.Time

	mu   sync.Mutex
	last map[string]time.Time
}

// NewLimiter returns a Limiter for an interval.
func NewLimiter(interval time.Duration, now func() time.Time) *Limiter {
	return &Limiter{interval: interval, now: now, last: map[string]time.Time{}}
}

// Allow reports whether a key may be logged now. Beyond maxKeys, all new keys share one limit.
func (l *Limiter) Allow(key string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	now := l.now()
	if _, known := l.last[key]; !known && len(l.last) >= maxKeys {
		for other, at := range l.last {
			if now.Sub(at) >= l.interval {
				delete(l.last, other)
			}
		}
		if len(l.last) >= maxKeys {
			key = ""
		}
	}
	if at, known := l.last[key]; known && now.Sub(at) < l.interval {
		return false
	}
	l.last[key] = now
	return true
}

// Stale logs when checks start failing with STALE, and when they recover. Brief outages are logged
// at most once per ErrorInterval. A sustained outage is always logged, because Update is called
// periodically.
type Stale struct {
	message string // text of the warning
	log     *slog.Logger
	now     func() time.Time
	limiter *Limiter

	since    time.Time // when the current outage began; zero if there is none
	isLogged bool      // whether the current outage was logged
}

// NewStale returns a Stale that warns with message.
func NewStale(log *slog.Logger, message string, now func() time.Time) *Stale {
	return &Stale{message: message, log: log, now: now, limiter: NewLimiter(ErrorInterval, now)}
}

// Update logs the start or the end of an outage. Pass a nil error while checks succeed, and
// otherwise the outage's cause and start time. The first start time of an outage is kept, even if
// the rate limit delays its warning.
func (s *Stale) Update(why error, since time.Time) {
	if why == nil {
		if s.isLogged {
			s.log.Info("answering checks again",
				"stale_for", s.now().Sub(s.since).Round(time.Millisecond))
		}
		s.since = time.Time{}
		s.isLogged = false
		return
	}

	if s.since.IsZero() {
		s.since = since
	}
	if !s.isLogged && s.limiter.Allow("") {
		s.isLogged = true
		s.log.Warn(s.message, "since", s.since, "error", why)
	}
}

// remoteWarnInterval is the minimum time between two warnings about a host.
const remoteWarnInterval = time.Minute

// Remote logs at most one warning a minute per remote host, and the others at level debug.
type Remote struct {
	log     *slog.Logger
	limiter *Limiter
}

// NewRemote returns a Remote that writes to log.
func NewRemote(log *slog.Logger) *Remote {
	return &Remote{log: log, limiter: NewLimiter(remoteWarnInterval, time.Now)}
}

// Warn logs a warning about a remote address.
func (r *Remote) Warn(about net.Addr, message string, args ...any) {
	host, _, err := net.SplitHostPort(about.String())
	if err != nil {
		host = about.String()
	}
	level := slog.LevelDebug
	if r.limiter.Allow(host) {
		level = slog.LevelWarn
	}
	r.log.Log(context.Background(), level, message,
		append([]any{"remote", about.String()}, args...)...)
}

// Reader guards periodic reads of a file against a hung disk or mount, where a system call blocks
// and can't be canceled. It isn't safe for concurrent use.
type Reader struct {
	hasRead bool
	running atomic.Bool
}

// Run calls the read function, and reports whether it returned in time. After two seconds, Run logs
// an error and gives up, except on the first call, which keeps waiting. While an abandoned call is
// still blocked, Run returns false immediately.
func (r *Reader) Run(log *slog.Logger, file string, read func()) bool {
	if r.running.Swap(true) {
		return false
	}
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		defer r.running.Store(false)
		read()
	}()
	for wait := 2 * time.Second; ; wait *= 2 {
		select {
		case <-ended:
			r.hasRead = true
			return true
		case <-time.After(wait):
			log.Error("file read is blocked", "file", file, "hint", "repair its disk or mount")
			if r.hasRead {
				return false
			}
		}
	}
}
