// Package testcrash provides seeds and simulated power losses for randomized tests.
package testcrash

import (
	"cmp"
	"math/rand/v2"
	"os"
	"strconv"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// Seed returns CONSENTD_SEED, and logs it on failure. The default is 1, and 0 means a random seed.
func Seed(t *testing.T) uint64 {
	t.Helper()
	seed, err := strconv.ParseUint(cmp.Or(os.Getenv("CONSENTD_SEED"), "1"), 10, 64)
	if err != nil {
		t.Fatalf("invalid CONSENTD_SEED: %v", err)
	}
	if seed == 0 {
		seed = rand.Uint64()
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
		UnsyncedDataPercent: percent,
		RNG:                 rand.New(rand.NewPCG(rng.Uint64(), 0)),
	}
}
