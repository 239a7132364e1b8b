package ops

import (
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/url"
	"strconv"
	"sync"
	"time"

	"github.com/consentd/consentd/internal/lib/logs"
)

// defaultChange is the default duration of a setting override.
const defaultChange = time.Hour

// liveSettings holds the settings that operators can change at runtime, such as during an incident.
// Changes revert automatically, because they are easily forgotten.
type liveSettings struct {
	log              *slog.Logger
	level            *slog.LevelVar
	initialLevel     slog.Level
	initialProfiling bool

	mu        sync.Mutex
	profiling bool
	resets    map[string]*time.Timer // keyed by setting name
}

func newLiveSettings(log *slog.Logger, level *slog.LevelVar, profiling bool) *liveSettings {
	return &liveSettings{
		log:              log,
		level:            level,
		initialLevel:     level.Level(),
		initialProfiling: profiling,
		profiling:        profiling,
		resets:           map[string]*time.Timer{},
	}
}

// Query parameter names for the settings.
const (
	levelSetting     = "log-level"
	profilingSetting = "pprof"
)

// ServeHTTP responds with the current settings. A PUT request updates them first.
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

// change applies the settings in r and leaves the others unchanged.
func (s *liveSettings) change(r *http.Request) error {
	s.mu.Lock()
	defer s.mu.Unlock()

	query := r.URL.Query()
	wanted := settingsChange{level: s.level.Level(), profiling: s.profiling, lasts: defaultChange}
	if err := wanted.read(query); err != nil {
		return err
	}

	for _, name := range []string{levelSetting, profilingSetting} {
		if query.Has(name) {
			s.resetAfter(wanted.lasts, name)
		}
	}
	s.set(wanted.level, wanted.profiling, "changed settings",
		"for", wanted.lasts, "remote", r.RemoteAddr)
	return nil
}

// settingsChange holds the requested settings and their duration.
type settingsChange struct {
	level     slog.Level
	profiling bool
	lasts     time.Duration
}

// read updates c from the parameters present in query.
func (c *settingsChange) read(query url.Values) error {
	if !query.Has(levelSetting) && !query.Has(profilingSetting) {
		return errors.New("nothing to change")
	}

	for name := range query {
		value := query.Get(name)
		if err := c.readParameter(name, value); err != nil {
			return fmt.Errorf("%s=%s: %w", name, value, err)
		}
	}
	return nil
}

func (c *settingsChange) readParameter(name, value string) (err error) {
	switch name {
	case levelSetting:
		if c.level.UnmarshalText([]byte(value)) != nil {
			return errors.New("use debug, info, warn or error")
		}
		return nil
	case profilingSetting:
		c.profiling, err = strconv.ParseBool(value)
		return err
	case "for":
		c.lasts, err = time.ParseDuration(value)
		if err != nil || c.lasts <= 0 {
			return errors.New("must be a positive duration, such as 10m")
		}
		return nil
	default:
		return errors.New("unknown setting")
	}
}

// resetAfter restores a setting after a delay, unless it changes again. s.mu must be held.
func (s *liveSettings) resetAfter(lasts time.Duration, name string) {
	if earlier := s.resets[name]; earlier != nil {
		earlier.Stop()
	}

	var reset *time.Timer
	reset = time.AfterFunc(lasts, func() {
		s.mu.Lock()
		defer s.mu.Unlock()

		// A later change may have replaced this timer while it waited for the lock.
		if s.resets[name] == reset {
			s.restore(name)
		}
	})
	s.resets[name] = reset
}

// restore resets the named setting to its initial value. s.mu must be held.
func (s *liveSettings) restore(name string) {
	level := s.level.Level()
	profiling := s.profiling
	if name == levelSetting {
		level = s.initialLevel
	} else {
		profiling = s.initialProfiling
	}
	s.set(level, profiling, "setting reverted to its startup value", "setting", name)
}

// set applies the settings and logs them regardless of the log level. s.mu must be held.
func (s *liveSettings) set(level slog.Level, profiling bool, message string, args ...any) {
	s.level.Set(level)
	s.profiling = profiling
	_ = logs.Always(s.log, message, append(args, "log_level", level, "pprof", profiling)...)
}

// profiles wraps a pprof handler so that it is served only while profiling is enabled.
func (s *liveSettings) profiles(serve http.HandlerFunc) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		s.mu.Lock()
		on := s.profiling
		s.mu.Unlock()

		if !on {
			http.Error(w, "profiling is disabled: enable it with --pprof, or for an hour with "+
				"PUT /debug/settings?pprof=true", http.StatusNotFound)
			return
		}
		serve(w, r)
	})
}
