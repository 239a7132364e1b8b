// Package testbaseline provides reference benchmarks that don't depend on consentd's code.
// bench/guard normalizes other benchmarks by them.
package testbaseline

import (
	"strconv"
	"testing"
	"time"
)

const size = 1024

// MapHit measures a hit in a small Go map with string keys.
func MapHit(b *testing.B) {
	keys, values := newMap()
	for i := 0; b.Loop(); i++ {
		if !values[keys[i%size]] {
			b.Fatal("map lookup missed, want a hit")
		}
	}
}

// MapHitAndClock is MapHit plus a clock read, whose cost varies the most between machines.
func MapHitAndClock(b *testing.B) {
	keys, values := newMap()
	for i := 0; b.Loop(); i++ {
		if !values[keys[i%size]] || time.Now().IsZero() {
			b.Fatal("map lookup missed, want a hit")
		}
	}
}

func newMap() (keys []string, values map[string]bool) {
	values = make(map[string]bool, size)
	for i := range size {
		keys = append(keys, "customer-"+strconv.Itoa(i))
		values[keys[i]] = true
	}
	return keys, values
}
