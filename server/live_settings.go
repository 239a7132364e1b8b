package server

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"strconv"
	"sync"
	"time"
)

// defaultChange is how long a change of the settings lasts, unless the request says it.
const defaultChange = time.Hour

// liveSettings are the settings that operators change without a restart, as during an incident. The
// settings of the start return by themselves, because nobody remembers to restore them.
type liveSettings struct {
	log            *slog.Logger
	level          *slog.LevelVar
	firstLevel     slog.Level
	firstProfiling bool

	mu        sync.Mutex
	profiling bool
	resets    map[string]*time.Timer // by the names of the changed settings
}

// The names of the settings in a request.
const (
	levelSetting     = "log-level"
	profilingSetting = "pprof"
)

// ServeHTTP answers with the settings. A PUT changes them first.
func (s *liveSettings) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if r.Method == http.MethodPut {
		if err := s.change(r); err != nil {
			http.Error(w, err.Error()+"\nUse for example PUT /debug/settings?log-level=debug&"+
				"pprof=true&for=10m", http.StatusBadRequest)
			return
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	fmt.Fprintf(w, "log-level=%s pprof=%t\n", s.level.Level(), s.profiling)
}

// change applies the values of a request, and keeps the other settings.
func (s *liveSettings) change(r *http.Request) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	level, profiling, lasts := s.level.Level(), s.profiling, defaultChange
	query := r.URL.Query()
	if !query.Has(levelSetting) && !query.Has(profilingSetting) {
		return errors.New("nothing to change")
	}
	for name := range query {
		var err error
		switch value := query.Get(name); name {
		case levelSetting:
			if level.UnmarshalText([]byte(value)) != nil {
				err = errors.New("use debug, info, warn or error")
			}
		case profilingSetting:
			profiling, err = strconv.ParseBool(value)
		case "for":
			if lasts, err = time.ParseDuration(value); lasts <= 0 {
				err = errors.New("it must be a time such as 10m")
			}
		default:
			err = errors.New("there is no such setting")
		}
		if err != nil {
			return fmt.Errorf("%s=%s: %w", name, query.Get(name), err)
		}
	}
	for _, name := range []string{levelSetting, profilingSetting} {
		if query.Has(name) {
			s.resetAfter(lasts, name)
		}
	}
	s.set(level, profiling, "changed settings", "for", lasts, "remote", r.RemoteAddr)
	return nil
}

// resetAfter restores a setting after a time, unless a later request changes it. It needs the lock.
func (s *liveSettings) resetAfter(lasts time.Duration, name string) {
	if earlier := s.resets[name]; earlier != nil {
		earlier.Stop()
	}
	var reset *time.Timer
	reset = time.AfterFunc(lasts, func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		if s.resets[name] != reset { // a later change has replaced it
			return
		}
		level, profiling := s.level.Level(), s.firstProfiling
		if name == levelSetting {
			level, profiling = s.firstLevel, s.profiling
		}
		s.set(level, profiling, "restored a setting of the start", "setting", name)
	})
	s.resets[name] = reset
}

// set is called with the lock. It logs the change at any level.
func (s *liveSettings) set(level slog.Level, profiling bool, message string, args ...any) {
	s.level.Set(level)
	s.profiling = profiling
	_ = logAlways(s.log, message, append(args, "log_level", level, "pprof", profiling)...)
}

// profiles serves profiles while they are on.
func (s *liveSettings) profiles(serve http.HandlerFunc) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		s.mu.Lock()
		on := s.profiling
		s.mu.Unlock()
		if !on {
			http.Error(w, "profiles are off: turn them on with --pprof, or for an hour with PUT "+
				"/debug/settings?pprof=true", http.StatusNotFound)
			return
		}
		serve(w, r)
	})
}

// logAlways logs a line whatever the log's level is, or returns an error if the log didn't take it.
func logAlways(log *slog.Logger, message string, args ...any) error {
	line := slog.NewRecord(time.Now(), slog.LevelInfo, message, 0)
	line.Add(args...)
	return log.Handler().Handle(context.Background(), line)
}
