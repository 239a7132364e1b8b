package fleet

import (
	"bytes"
	"encoding/binary"
	"slices"
	"testing"

	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/test/watchtest"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

func TestFoldChanges(t *testing.T) {
	const n = foldedBuckets
	for name, test := range map[string]struct{ buckets, want []uint32 }{
		"none":           {nil, nil},
		"low buckets":    {[]uint32{0, 5, n - 1}, []uint32{0, 5, n - 1}},
		"another order":  {[]uint32{7, n + 3, 2 * n}, []uint32{0, 3, 7}},
		"a collision":    {[]uint32{7, n + 7, 2*n + 7}, []uint32{7}},
		"highest bucket": {[]uint32{event.Buckets - 1}, []uint32{n - 1}},
	} {
		got := foldChanges(watchtest.EncodeBuckets(test.buckets))
		if want := watchtest.EncodeBuckets(test.want); !bytes.Equal(got, want) {
			t.Errorf("foldChanges(%s) = %v, want %v", name, got, want)
		}
	}
}

// Folding must not repair a message that a sidecar would reject.
func TestInvalidBucketsStay(t *testing.T) {
	first := slices.Clip(binary.AppendUvarint(nil, foldedBuckets+1))
	for name, encoded := range map[string][]byte{
		"truncated":    append(first, 0x80),
		"duplicate":    append(first, 0),
		"out of range": binary.AppendUvarint(first, event.Buckets-foldedBuckets-1),
		"overflow":     binary.AppendUvarint(first, 1<<64-1),
	} {
		if got := foldChanges(encoded); !bytes.Equal(got, encoded) {
			t.Errorf("%s: foldChanges(%v) = %v, want the input unchanged", name, encoded, got)
		}
	}

	fill := &consentv1.FillResponse{Bucket: event.Buckets}
	if foldFill(fill); fill.GetBucket() != event.Buckets {
		t.Errorf("foldFill() changed an invalid bucket to %d, want it unchanged", fill.GetBucket())
	}
}

// FuzzFoldChanges tests that folding is idempotent for any input.
func FuzzFoldChanges(f *testing.F) {
	f.Add([]byte{0x80})
	f.Add(watchtest.EncodeBuckets([]uint32{7, foldedBuckets + 3, foldedBuckets + 7}))
	f.Fuzz(func(t *testing.T, encoded []byte) {
		once := foldChanges(encoded)
		if twice := foldChanges(once); !bytes.Equal(once, twice) {
			t.Errorf("foldChanges(foldChanges(%v)) = %v, want %v", encoded, twice, once)
		}
	})
}
