package callers

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/consentd/consentd/internal/lib/ctxsleep"
	"github.com/consentd/consentd/internal/lib/logs"
)

// reloadInterval is the polling interval. New contents are used only after two consecutive reads
// agree, because a read may see a partially written file.
const reloadInterval = 400 * time.Millisecond

// Warnings start expiryNotice before a caller expires, and are repeated after expiryInterval.
const (
	expiryNotice   = 14 * 24 * time.Hour
	expiryInterval = 24 * time.Hour
)

// Options configure a File. The zero value works.
type Options struct {
	Logger *slog.Logger     // nil disables logging
	Now    func() time.Time // nil for time.Now
}

// File is a callers file that is reloaded when it changes. While the file is invalid, the last
// valid contents stay in effect. A File is safe for concurrent use.
type File struct {
	path          string
	options       Options
	list          atomic.Pointer[List]
	err           atomic.Pointer[error] // last load error, or nil
	expiryLimiter *logs.Limiter         // rate-limits expiry warnings

	mu       sync.Mutex
	reader   logs.Reader   // gives up on a read if the disk hangs
	changed  chan struct{} // closed at the next change
	parsed   []byte        // last parsed contents; nil after a failed read
	lastRead []byte        // last read contents; nil if the file was missing

	stop    context.CancelFunc
	stopped sync.WaitGroup
}

// Open reads a callers file, and watches it for changes until Close. If the file is invalid, the
// error includes the line number and a remedy.
func Open(path string, o Options) (*File, error) {
	o.Logger = cmp.Or(o.Logger, slog.New(slog.DiscardHandler))
	if o.Now == nil {
		o.Now = time.Now
	}

	ctx, stop := context.WithCancel(context.Background())
	f := &File{
		path:          path,
		options:       o,
		expiryLimiter: logs.NewLimiter(expiryInterval, o.Now),
		changed:       make(chan struct{}),
		stop:          stop,
	}

	list, err := f.read(true)
	if err != nil {
		stop()
		return nil, err
	}
	f.list.Store(list)

	f.stopped.Go(func() {
		for ctxsleep.For(ctx, reloadInterval) == nil {
			f.reload(false)
		}
	})
	return f, nil
}

// Fixed returns a File backed by a static, in-memory list.
func Fixed(list *List) *File {
	f := &File{changed: make(chan struct{}), stop: func() {}}
	f.list.Store(list)
	return f
}

// List returns the current callers.
func (f *File) List() *List { return f.list.Load() }

// Changed returns a channel that is closed the next time the list changes.
func (f *File) Changed() <-chan struct{} {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.changed
}

// Err returns the error that prevents loading the file's current contents, or nil.
func (f *File) Err() error {
	if err := f.err.Load(); err != nil {
		return *err
	}
	return nil
}

// Close stops watching the file.
func (f *File) Close() {
	f.stop()
	f.stopped.Wait()
}

// read parses the file and returns its callers, or nil and f.Err() if it is unchanged. Unless
// atOnce is set, new contents are accepted only after two consecutive reads agree.
func (f *File) read(atOnce bool) (*List, error) {
	var (
		text []byte
		info fs.FileInfo
		err  error
	)
	finished := f.reader.Run(f.options.Logger, f.path, func() {
		text, info, err = readWithInfo(f.path)
	})
	if !finished {
		// The disk hangs, so treat the file as unchanged.
		return nil, f.Err()
	}

	isSettled := bytes.Equal(text, f.lastRead)
	f.lastRead = text
	if !isSettled && !atOnce {
		return nil, f.Err()
	}

	// After a read error, unchanged contents are parsed again, so that the error is cleared.
	if err := checkUsable(f.path, info, err); err != nil {
		f.parsed = nil
		return nil, fmt.Errorf("invalid callers file: %w", err)
	}
	if f.parsed != nil && bytes.Equal(text, f.parsed) {
		return nil, f.Err()
	}

	f.parsed = text
	list, err := parseComplete(text, f.options.Now())
	if err != nil {
		return nil, fmt.Errorf("invalid callers file %s:\n%w", f.path, err)
	}
	return list, nil
}

func readWithInfo(path string) ([]byte, fs.FileInfo, error) {
	text, err := ReadFile(path)
	if err != nil {
		return text, nil, err
	}

	info, err := os.Stat(path)
	return text, info, err
}

// checkUsable returns readErr, or an error if the file is world-writable.
func checkUsable(path string, info fs.FileInfo, readErr error) error {
	if readErr != nil {
		return readErr
	}

	// File modes are meaningless on Windows.
	mode := info.Mode().Perm()
	if runtime.GOOS != "windows" && mode&writableByAll != 0 {
		return fmt.Errorf("%s is world-writable (mode %04o), so any user can add callers: "+
			"run 'chmod o-w %s', and check the callers in it", path, mode, path)
	}
	return nil
}

// parseComplete is like Parse, but rejects a "callers" key without a value. A truncated file looks
// like that, and would lock out every caller.
func parseComplete(text []byte, now time.Time) (*List, error) {
	list, err := Parse(text, now)
	if err != nil {
		return nil, err
	}
	if list.unset {
		return nil, errors.New(`the key callers has no value: write "callers: {}" for no callers`)
	}
	return list, nil
}

// writableByAll is the world-writable permission bit.
const writableByAll = 0o002

// Reload reloads the file immediately, without waiting for the next poll.
func (f *File) Reload() { f.reload(true) }

// reload applies any file changes and caller expirations since the last call.
func (f *File) reload(atOnce bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	now := f.options.Now()

	list, err := f.read(atOnce)
	switch {
	case err != nil:
		f.noteError(err)
	case list != nil:
		f.err.Store(nil)
		f.options.Logger.Info("reloaded the callers file", "file", f.path,
			"callers", len(list.callers))
		f.replace(list)
	}

	f.applyExpiries(now)
	for _, caller := range f.list.Load().callers {
		f.warnOfExpiry(caller, now)
	}
}

// noteError stores a load error. Each error is logged once.
func (f *File) noteError(err error) {
	if known := f.Err(); known != nil && known.Error() == err.Error() {
		return
	}

	f.err.Store(&err)
	f.options.Logger.Error("failed to load the changed callers file, keeping the previous callers",
		"hint", "correct the file; no restart needed", "error", err)
}

// applyExpiries publishes a new list if a caller has expired since the current list was published.
// That lets authentication skip reading the clock, and notifies the caller's open streams through
// Changed.
func (f *File) applyExpiries(now time.Time) {
	current := f.list.Load()
	hasJustExpired := func(c *Caller) bool { return !current.HasExpired(c) && c.isExpiredAt(now) }
	if !slices.ContainsFunc(current.callers, hasJustExpired) {
		return
	}

	later := *current
	later.asOf = now
	f.replace(&later)
}

// warnOfExpiry logs that a caller expires soon, or has expired.
func (f *File) warnOfExpiry(caller *Caller, now time.Time) {
	left := caller.Expires.Sub(now)
	if caller.Expires.IsZero() || left > expiryNotice {
		return
	}

	// Include the expiry date and state in the rate-limit key, so that a change of either is logged
	// immediately.
	key := fmt.Sprint(caller.Name, caller.Expires, left > 0)
	if !f.expiryLimiter.Allow(key) {
		return
	}

	details := []any{
		"hint", "set a later 'expires' in the callers file, or remove the caller",
		"caller", caller.Name, "expires", caller.Expires,
	}
	if left > 0 {
		f.options.Logger.Warn("caller expires soon", details...)
	} else {
		f.options.Logger.Error("caller has expired, refusing its calls", details...)
	}
}

// replace publishes a list, and closes the channel returned by Changed. f.mu must be held.
func (f *File) replace(list *List) {
	f.list.Store(list)
	close(f.changed)
	f.changed = make(chan struct{})
}
