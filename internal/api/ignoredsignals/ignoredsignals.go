// Package ignoredsignals counts and logs privacy signals, such as TC strings, that checks ignore
// because the policy doesn't enable them. Replicas, sidecars and the SDK share it.
package ignoredsignals

import (
	"iter"
	"log/slog"
	"maps"
	"sync"
	"sync/atomic"

	"github.com/consentd/consentd/internal/rules/policy"
	"github.com/consentd/consentd/proto/wire"
)

// maxKeys bounds a Counter's memory use, log volume and metric cardinality.
const maxKeys = 1024

// Key identifies an ignored signal by tenant and permission.
type Key struct {
	Tenant, Permission string
	Signal             wire.SignalSet // exactly one signal
}

// Counter counts ignored signals, and logs the first occurrence of each Key. The zero value is
// ready to use. It is safe for concurrent use.
type Counter struct {
	counts atomic.Pointer[map[Key]*atomic.Uint64] // copy-on-write
	adding sync.Mutex

	warnedOfVendors sync.Map // set of tenant names
}

// WarnOfVendors warns once per tenant if the policy uses consent strings, but has no vendor
// registrations. Call it for checks that list vendors.
func (c *Counter) WarnOfVendors(log *slog.Logger, t *policy.Tenant) {
	lacksVendors := t.Policy != nil && t.Policy.TCF != policy.TCF{} && t.Policy.Vendors == nil
	if !lacksVendors {
		return
	}

	// Try Load first, because LoadOrStore allocates.
	if _, isWarned := c.warnedOfVendors.Load(t.Name); isWarned {
		return
	}
	if _, isWarned := c.warnedOfVendors.LoadOrStore(t.Name, nil); !isWarned {
		log.Warn("answers for vendors may be wrong, because the policy lacks their registrations",
			"tenant", t.Name, "key", "tcf.vendors", "remedy", "consentd policy vendors --help")
	}
}

// Add counts the privacy signals that a check ignored. It retains tenant and permission, so pass
// the policy's strings, not the request's, whose memory may be reused.
func (c *Counter) Add(log *slog.Logger, tenant, permission string, ignored wire.SignalSet) {
	kinds := [...]wire.SignalSet{wire.SignalTCString, wire.SignalGPP, wire.SignalGPC}
	for _, signal := range kinds {
		if !ignored.Has(signal) {
			continue
		}

		key := Key{tenant, permission, signal}
		count := c.snapshot()[key]
		if count == nil {
			count = c.addKey(log, key)
		}
		count.Add(1)
	}
}

// All returns the count of each key. Beyond 1,024 keys, tenant and permission are "(other)".
func (c *Counter) All() iter.Seq2[Key, uint64] {
	return func(yield func(Key, uint64) bool) {
		for key, count := range c.snapshot() {
			if !yield(key, count.Load()) {
				return
			}
		}
	}
}

func (c *Counter) snapshot() map[Key]*atomic.Uint64 {
	if known := c.counts.Load(); known != nil {
		return *known
	}
	return nil
}

// addKey is the slow path after a lookup miss. It returns key's counter, and logs the key if it is
// new.
func (c *Counter) addKey(log *slog.Logger, key Key) *atomic.Uint64 {
	c.adding.Lock()
	defer c.adding.Unlock()

	known := c.snapshot()
	if known[key] == nil && len(known) >= maxKeys {
		key.Tenant, key.Permission = "(other)", "(other)"
	}
	if count := known[key]; count != nil {
		return count
	}

	grown := make(map[Key]*atomic.Uint64, len(known)+1)
	maps.Copy(grown, known)
	grown[key] = new(atomic.Uint64)
	c.counts.Store(&grown)

	log.Warn("ignoring a signal, because the policy has no key for it", "tenant", key.Tenant,
		"permission", key.Permission, "signal", key.Signal.String(), "key", MissingKey(key.Signal))
	return grown[key]
}

// MissingKey returns the policy keys that a permission needs in order to use the ignored signals.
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
