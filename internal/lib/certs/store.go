package certs

import (
	"log/slog"
	"sync"
	"time"

	"github.com/consentd/consentd/internal/lib/logs"
)

// RefreshInterval is how often callers must refresh a Store and reverify the certificates of open
// connections. It limits how long a connection outlives an expired certificate or a removed CA.
const RefreshInterval = 5 * time.Second

// Expiry warnings start expiryNotice before a certificate expires, or in the last quarter of its
// lifetime if that is shorter. This gives cert-manager, which renews with a third of the lifetime
// left, time to deliver the new files.
const (
	expiryNotice       = 14 * 24 * time.Hour
	expiryShare        = 4
	expiryWarnInterval = 24 * time.Hour // while the certificate is about to expire
	expiredLogInterval = time.Hour      // once the certificate has expired
	reloadWarnInterval = time.Minute
)

// Options configure a Store.
type Options struct {
	Files      Files
	Logger     *slog.Logger
	Now        func() time.Time
	Mutual     bool // the CA must also have signed this certificate
	PrivateKey bool // rejects a world-readable key
}

// Store holds the most recently loaded valid Set. It is safe for concurrent use.
type Store struct {
	o              Options
	expiryLimiter  *logs.Limiter
	expiredLimiter *logs.Limiter
	reloadLimiter  *logs.Limiter

	mu       sync.Mutex
	reader   logs.Reader
	current  *Set
	check    func(*Set) error // additional validation; may be nil
	contents contents         // the raw files of the current set
	err      error            // error from the last reload, if any
}

// Open reads the files for the first time. Its error names the unusable file and the cause.
func Open(o Options) (*Store, error) {
	s := &Store{
		o:              o,
		expiryLimiter:  logs.NewLimiter(expiryWarnInterval, o.Now),
		expiredLimiter: logs.NewLimiter(expiredLogInterval, o.Now),
		reloadLimiter:  logs.NewLimiter(reloadWarnInterval, o.Now),
	}

	var err error
	s.reader.Run(o.Logger, o.Files.Cert, func() {
		s.contents, err = o.Files.read()
		if err != nil {
			return
		}
		s.current, err = load(&o, s.contents)
	})
	return s, err
}

// Current returns the set that is in use.
func (s *Store) Current() *Set {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.current
}

// Err returns the error from the last reload, or nil if it succeeded.
func (s *Store) Err() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.err
}

// Require validates the current set with check, and applies check to every later reload.
func (s *Store) Require(check func(*Set) error) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.check = check
	return check(s.current)
}

// Refresh reloads changed files, and logs a message if the certificate is about to expire or has
// expired.
func (s *Store) Refresh() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.reload()
	expires := s.current.Expires()
	left := expires.Sub(s.o.Now())
	notice := min(expiryNotice, s.current.Lifetime()/expiryShare)
	switch key := expires.String(); {
	case left <= 0 && s.expiredLimiter.Allow(key):
		s.o.Logger.Error("certificate has expired, connections will fail", "hint",
			"replace the file; no restart needed", "file", s.o.Files.Cert, "expires", expires)
	case left > 0 && left <= notice && s.expiryLimiter.Allow(key):
		s.o.Logger.Warn("certificate expires soon", "hint", "replace the file; no restart needed",
			"file", s.o.Files.Cert, "expires", expires)
	}
}

// reload rereads the certificate files. They can't be replaced atomically, so it keeps the old set
// until the new files are consistent.
func (s *Store) reload() {
	var (
		known  = s.contents
		newest contents
		fresh  *Set // nil if the files haven't changed
		err    error
	)
	finished := s.reader.Run(s.o.Logger, s.o.Files.Cert, func() {
		newest, err = s.o.Files.read()
		if err != nil || newest == known {
			return
		}
		fresh, err = load(&s.o, newest)
	})
	if !finished {
		return
	}

	if fresh != nil && s.check != nil {
		err = s.check(fresh)
	}
	s.err = err
	if err != nil {
		if s.reloadLimiter.Allow(err.Error()) {
			s.o.Logger.Warn("failed to load a changed certificate, keeping the previous one",
				"hint", "correct the files; no restart needed", "file", s.o.Files.Cert,
				"error", err)
		}
		return
	}

	if fresh != nil {
		s.current = fresh
		s.contents = newest
		s.o.Logger.Info("reloaded a certificate", "file", s.o.Files.Cert, "expires",
			fresh.Expires())
	}
}
