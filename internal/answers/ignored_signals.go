package answers

import (
	"iter"
	"log/slog"
	"maps"
	"sync"
	"sync/atomic"

	"github.com/consentd/consentd/proto/wire"
)

// maxIgnoredKeys bounds the memory, the log lines and the series of IgnoredSignals.
const maxIgnoredKeys = 1024

// IgnoredKey identifies a signal that a policy can't use for a permission.
type IgnoredKey struct {
	Tenant, Permission string
	Signal             wire.SignalSet // one kind
}

// IgnoredSignals counts the answers that ignored a signal, and logs the first of each key. The zero
// value is ready, and it is safe for concurrent use.
type IgnoredSignals struct {
	counts atomic.Pointer[map[IgnoredKey]*atomic.Uint64] // copied for each new key
	adding sync.Mutex
}

// Add counts the signals that an answer ignored. The names have to come from the policy, because a
// request's own strings may be reused.
func (c *IgnoredSignals) Add(log *slog.Logger, tenant, permission string, ignored wire.SignalSet) {
	kinds := [...]wire.SignalSet{wire.SignalTCString, wire.SignalGPP, wire.SignalGPC}
	for _, signal := range kinds {
		if !ignored.Has(signal) {
			continue
		}

		key := IgnoredKey{tenant, permission, signal}
		count := c.snapshot()[key]
		if count == nil {
			count = c.addKey(log, key)
		}
		count.Add(1)
	}
}

// All returns the count of each key. Beyond 1,024 keys, tenant and permission are "(other)".
func (c *IgnoredSignals) All() iter.Seq2[IgnoredKey, uint64] {
	return func(yield func(IgnoredKey, uint64) bool) {
		for key, count := range c.snapshot() {
			if !yield(key, count.Load()) {
				return
			}
		}
	}
}

func (c *IgnoredSignals) snapshot() map[IgnoredKey]*atomic.Uint64 {
	if known := c.counts.Load(); known != nil {
		return *known
	}
	return nil
}

// addKey returns the counter for a key that the caller didn't find, and logs a new key.
func (c *IgnoredSignals) addKey(log *slog.Logger, key IgnoredKey) *atomic.Uint64 {
	c.adding.Lock()
	defer c.adding.Unlock()

	known := c.snapshot()
	if known[key] == nil && len(known) >= maxIgnoredKeys {
		key.Tenant, key.Permission = "(other)", "(other)"
	}
	if count := known[key]; count != nil {
		return count
	}

	grown := make(map[IgnoredKey]*atomic.Uint64, len(known)+1)
	maps.Copy(grown, known)
	grown[key] = new(atomic.Uint64)
	c.counts.Store(&grown)

	log.Warn("ignoring a signal, because the policy has no key for it", "tenant", key.Tenant,
		"permission", key.Permission, "signal", key.Signal.String(), "key", MissingKey(key.Signal))
	return grown[key]
}

// MissingKey returns the keys of a policy with which a permission uses some signals.
func MissingKey(ignored wire.SignalSet) string {
	switch {
	case ignored == wire.SignalTCString:
		return "tcf"
	case ignored == wire.SignalGPP:
		return "tcf for Europe, gpc: objection for the US"
	case ignored.Has(wire.SignalTCString):
		return "tcf and gpc: objection"
	default:
		return "gpc: objection"
	}
}
