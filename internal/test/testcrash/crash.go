// Package testcrash provides seeds and simulated power losses for randomized tests.
package testcrash

import (
	"math/rand/v2"
	"os"
	"strconv"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// Seed returns CONSENTD_SEED if it is set, and otherwise a random seed that is logged on failure.
func Seed(t *testing.T) uint64 {
	t.Helper()
	seed := uint64(time.Now().UnixNano())
	if given := os.Getenv("CONSENTD_SEED"); given != "" {
		var err error
		if seed, err = strconv.ParseUint(given, 10, 64); err != nil {
			t.Fatalf("CONSENTD_SEED: %v", err)
		}
	}
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("repeat with CONSENTD_SEED=%d", seed)
		}
	})
	return seed
}

// Config returns a random crash configuration, in which 0% to 100% of unsynced data survives.
func Config(rng *rand.Rand) vfs.CrashCloneCfg {
	percent := []int{0, 0, 25, 50, 75, 100}[rng.IntN(6)]
	return vfs.CrashCloneCfg{
		UnsyncedDataPercent: percent, RNG: rand.New(rand.NewPCG(rng.Uint64(), 0)),
	}
}
