package store

import (
	"math"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/consentd/consentd/internal/test/testlong"
)

const mebibyte = 1 << 20

func TestCacheSizeFollowsRecordsAndSpareMemory(t *testing.T) {
	t.Parallel()
	s := openStore(t, Options{})
	wantExtra := func(when string, spare, want int) {
		t.Helper()
		if size, err := s.ResizeCache(spare); err != nil || size != cacheBytes+want {
			t.Errorf("%s: ResizeCache(%d) = %d, %v, want %d",
				when, spare, size, err, cacheBytes+want)
		}
	}
	wantExtra("without records", math.MaxInt, 0)

	memory := s.state.Load().memory
	for id := uint64(0); memory.Bytes() < 30*mebibyte; id++ {
		memory.Put(nthKey(id), make([]uint64, 1000))
	}
	wantExtra("without spare memory", 0, 0)
	wantExtra("with little spare memory", 2*mebibyte, mebibyte)
	wantExtra("with ample spare memory", math.MaxInt, 3*mebibyte)
	wantExtra("with too little memory", -2*mebibyte, 2*mebibyte)
	wantExtra("with far too little memory", -100*mebibyte, 0)
}

// TestPebbleCacheGrowsAndShrinks pins the undocumented Pebble behavior that a negative reservation
// grows the block cache.
func TestPebbleCacheGrowsAndShrinks(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	failed := func(err error) { t.Error(err) }
	l, err := openLedger(vfs.NewMem(), "ledger", discardLogger, nil, failed)
	if err != nil {
		t.Fatal(err)
	}
	defer l.release()

	// The values compress well on disk, but the block cache stores them uncompressed.
	const dataBytes, valueBytes = cacheBytes + 8*mebibyte, 4 << 10
	value := make([]byte, valueBytes)
	for id := range uint64(dataBytes / valueBytes) {
		if err := l.db.Set(recordKey(nil, Key{id}), value, pebble.NoSync); err != nil {
			t.Fatal(err)
		}
	}
	if err := l.compact(t.Context()); err != nil {
		t.Fatal(err)
	}
	cachedAfterScan := func() int64 {
		t.Helper()
		if err := scan(l.db, nil, nil, func(_, _ []byte) error { return nil }); err != nil {
			t.Fatal(err)
		}
		return l.db.Metrics().BlockCache.Size
	}

	l.cache.resize(2*dataBytes, 2*dataBytes)
	if cached := cachedAfterScan(); cached < dataBytes {
		t.Errorf("block cache size after growing = %d bytes, want at least %d", cached, dataBytes)
	}
	l.cache.resize(0, 0)
	if cached := cachedAfterScan(); cached > cacheBytes+mebibyte {
		t.Errorf("block cache size after shrinking = %d bytes, want at most %d plus 1 MiB",
			cached, cacheBytes)
	}
}
