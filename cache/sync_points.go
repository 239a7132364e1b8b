//go:build !race

package cache

// syncPointsEnabled reports whether sync points do anything.
const syncPointsEnabled = false

// syncPoints let a test pause a reader or the publisher to force an interleaving. They are no-ops
// except in builds with the race detector.
type syncPoints struct{}

func (syncPoints) at(string) {}
