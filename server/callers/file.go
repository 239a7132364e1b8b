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

	"github.com/consentd/consentd/internal/logs"
	"github.com/consentd/consentd/internal/pause"
)

// reloadInterval is the time between two looks at the file. New content is used once two looks have
// found it, because the first may find a file that is half written.
const reloadInterval = 400 * time.Millisecond

// Warnings start expiryNotice before a caller's end, and are repeated after expiryInterval.
const (
	expiryNotice   = 14 * 24 * time.Hour
	expiryInterval = 24 * time.Hour
)

// Options configure a File. The zero value works.
type Options struct {
	Logger *slog.Logger     // nil disables logging
	Now    func() time.Time // nil for time.Now
}

// File is a callers file that is read again when it changes. While it can't be used, the last good
// content stays in force. A File is safe for concurrent use.
type File struct {
	path          string
	o             Options
	list          atomic.Pointer[List]
	err           atomic.Pointer[error] // why the current content isn't used; nil if it is
	expiryLimiter *logs.Limiter         // for warnings about callers that expire

	mu      sync.Mutex
	reader  logs.Reader
	changed chan struct{} // closed at the next change
	text    []byte        // last parsed; nil if the last read failed
	found   []byte        // by the last look; nil for no file

	stop    context.CancelFunc
	stopped sync.WaitGroup
}

// Open reads a callers file, and follows its changes until Close. It returns an error with the line
// and a remedy for a file that can't be used.
func Open(path string, o Options) (*File, error) {
	o.Logger = cmp.Or(o.Logger, slog.New(slog.DiscardHandler))
	if o.Now == nil {
		o.Now = time.Now
	}
	ctx, stop := context.WithCancel(context.Background())
	f := &File{
		path: path, o: o, changed: make(chan struct{}), stop: stop,
		expiryLimiter: logs.NewLimiter(expiryInterval, o.Now),
	}
	list, err := f.read(true)
	if err != nil {
		stop()
		return nil, err
	}
	f.list.Store(list)
	f.stopped.Go(func() {
		for pause.For(ctx, reloadInterval) == nil {
			f.reload(false)
		}
	})
	return f, nil
}

// Fixed returns a File that never changes, for callers that aren't in a file.
func Fixed(list *List) *File {
	f := &File{changed: make(chan struct{}), stop: func() {}}
	f.list.Store(list)
	return f
}

// List returns the callers that are in force.
func (f *File) List() *List { return f.list.Load() }

// Changed returns a channel that is closed once List returns another list than before the call.
func (f *File) Changed() <-chan struct{} {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.changed
}

// Err returns why the file's current content isn't in force, or nil if it is.
func (f *File) Err() error {
	if err := f.err.Load(); err != nil {
		return *err
	}
	return nil
}

// Close stops following the file.
func (f *File) Close() {
	f.stop()
	f.stopped.Wait()
}

// read returns the callers in the file, or nil if they haven't changed. It ignores new content that
// the last look hasn't found, unless that is wanted at once.
func (f *File) read(atOnce bool) (*List, error) {
	var text []byte
	var info fs.FileInfo
	var err error
	if !f.reader.Run(f.o.Logger, f.path, func() {
		if text, err = os.ReadFile(f.path); err == nil {
			info, err = os.Stat(f.path)
		}
	}) {
		return nil, f.Err() // the disk hangs
	}
	found := f.found
	if f.found = text; !atOnce && !bytes.Equal(text, found) {
		return nil, f.Err()
	}
	// the modes of files say nothing on Windows
	if err == nil && runtime.GOOS != "windows" && info.Mode().Perm()&writableByAll != 0 {
		err = fmt.Errorf("every user of this machine can write %s (mode %04o), and add callers: "+
			"run 'chmod o-w %s', and check the callers in it", f.path, info.Mode().Perm(), f.path)
	}
	if err != nil {
		f.text = nil
		return nil, fmt.Errorf("invalid callers file: %w", err)
	}
	if f.text != nil && bytes.Equal(text, f.text) { // parsed already
		return nil, f.Err()
	}
	f.text = text
	list, err := Parse(text, f.o.Now())
	if err == nil && list.unset {
		err = errors.New(`the key callers has no value: write "callers: {}" for no callers`)
	}
	if err != nil {
		return nil, fmt.Errorf("invalid callers file %s:\n%w", f.path, err)
	}
	return list, nil
}

// writableByAll is the permission for users who neither own a file nor are in its group.
const writableByAll = 0o002

// Reload reads the file at once, instead of within a second.
func (f *File) Reload() { f.reload(true) }

func (f *File) reload(atOnce bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	now := f.o.Now()
	list, err := f.read(atOnce)
	before := f.Err()
	switch {
	case list != nil:
		f.err.Store(nil)
		f.o.Logger.Info("reloaded the callers file", "file", f.path, "callers", len(list.callers))
		f.replace(list)
	case err != nil && (before == nil || before.Error() != err.Error()): // each is logged once
		f.err.Store(&err)
		f.o.Logger.Error("failed to load the changed callers file, keeping the previous callers",
			"hint", "correct the file; no restart needed", "error", err)
	}
	current := f.list.Load()
	if slices.ContainsFunc(current.callers, func(c *Caller) bool { // that has expired since
		return !current.HasExpired(c) && !c.Expires.IsZero() && !now.Before(c.Expires)
	}) {
		later := *current
		later.asOf = now
		f.replace(&later)
	}
	for _, caller := range current.callers {
		left := caller.Expires.Sub(now)
		if caller.Expires.IsZero() || left > expiryNotice ||
			!f.expiryLimiter.Allow(fmt.Sprint(caller.Name, caller.Expires, left > 0)) {
			continue
		}
		log, text := f.o.Logger.Warn, "caller expires soon"
		if left <= 0 {
			log, text = f.o.Logger.Error, "caller has expired, refusing its calls"
		}
		log(text, "hint", "set a later 'expires' in the callers file, or remove the caller",
			"caller", caller.Name, "expires", caller.Expires)
	}
}

func (f *File) replace(list *List) {
	f.list.Store(list)
	close(f.changed)
	f.changed = make(chan struct{})
}
