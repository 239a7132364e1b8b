//go:build unix

package cli

import "golang.org/x/sys/unix"

// preventCoreDump keeps in-memory records out of core dumps. The limit is 1, because with 0 Linux
// would still pipe the dump to a core_pattern handler.
func preventCoreDump() {
	var limit unix.Rlimit
	if unix.Getrlimit(unix.RLIMIT_CORE, &limit) == nil {
		limit.Cur = min(limit.Max, 1)
		_ = unix.Setrlimit(unix.RLIMIT_CORE, &limit) // a soft limit can always be lowered
	}
}
