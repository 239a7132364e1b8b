package sidecarcmd

import (
	"cmp"
	"log/slog"

	"github.com/consentd/consentd/cmd/internal/cli"
)

const (
	// minCacheSize is the smallest useful cache, and defaultCacheSize the default without a memory
	// limit.
	minCacheSize, defaultCacheSize cli.ByteSize = 16 << 20, 256 << 20
	// maxCacheSize is a sanity limit that catches typos in --cache-size.
	maxCacheSize cli.ByteSize = 1 << 40

	// heapOverhead is the heap needed for in-flight calls and connections, in addition to the
	// cache. processOverhead adds the off-heap memory.
	heapOverhead    = 64 << 20
	processOverhead = heapOverhead + 16<<20
)

// withGCHeadroom returns the heap that a cache needs, including room for garbage.
func withGCHeadroom(size cli.ByteSize) int64 { return int64(size + size/4) }

// cacheSizer derives the cache size from the process's memory limit.
type cacheSizer struct {
	explicit cli.ByteSize // --cache-size, or 0
	log      *slog.Logger

	limit int64        // the last memory limit; 0 for none
	size  cli.ByteSize // current cache size; 0 before the first update
}

// heapLimit returns the largest heap that the sidecar needs under any memory limit.
func (s *cacheSizer) heapLimit() int64 {
	return withGCHeadroom(cmp.Or(s.explicit, defaultCacheSize)) + heapOverhead
}

// update returns the cache size for the given memory limit (0 for unlimited). It logs when the
// limit changes, and warns if the cache doesn't fit.
func (s *cacheSizer) update(limit int64) (size int64) {
	if s.size != 0 && limit == s.limit {
		return int64(s.size)
	}

	previous := cmp.Or(s.size, defaultCacheSize)
	s.limit = limit
	s.size = cmp.Or(s.explicit, defaultSizeWithin(limit))

	needed := withGCHeadroom(s.size) + processOverhead
	isTooLarge := limit > 0 && needed > limit
	facts := []any{"cache_bytes", int64(s.size), "limit_bytes", limit, "needed_bytes", needed}
	switch {
	case isTooLarge && s.size > minCacheSize:
		s.log.Warn("--cache-size exceeds the memory limit, so the sidecar may be killed once its "+
			"cache fills", append(facts, "hint", "omit --cache-size, or raise the limit")...)
	case isTooLarge:
		s.log.Warn("memory limit is too low even for the smallest --cache-size, so the sidecar "+
			"may be killed under load", append(facts, "hint", "raise the limit")...)
	case s.explicit == 0 && s.size != previous:
		s.log.Info("sized the cache to fit the memory limit", facts...)
	}
	return int64(s.size)
}

// defaultSizeWithin returns the default size under a memory limit, in whole MiB.
func defaultSizeWithin(limit int64) cli.ByteSize {
	if limit == 0 {
		return defaultCacheSize
	}

	const mib = 1 << 20
	// Use 4/5 of the available memory, to leave headroom for garbage (see withGCHeadroom).
	fitting := cli.ByteSize((limit - processOverhead) / 5 * 4 / mib * mib)
	return min(max(fitting, minCacheSize), defaultCacheSize)
}
