package textfile

import (
	"bytes"
	"errors"
	"io"
	"math/rand/v2"
	"slices"
	"testing"
)

func TestSpoolReadsLikeAByteSlice(t *testing.T) {
	const limit = SpoolMemoryBytes
	for _, size := range []int64{0, 100, limit, limit + 5000} {
		content := make([]byte, size)
		rand.NewChaCha8([32]byte{}).Read(content)
		var spool Spool
		t.Cleanup(func() { spool.Close() })
		for chunk := range slices.Chunk(content, 1024) {
			if _, err := spool.Write(chunk); err != nil {
				t.Fatal(err)
			}
		}

		if got, err := io.ReadAll(spool.Reader()); err != nil || !bytes.Equal(got, content) {
			t.Errorf("ReadAll = %d bytes, %v, want the %d written", len(got), err, size)
		}
		for _, offset := range []int64{0, limit - 8, limit - 3, limit, limit + 3, max(0, size-3)} {
			var got, want [8]byte
			n, err := spool.ReadAt(got[:], offset)
			wantN, wantErr := bytes.NewReader(content).ReadAt(want[:], offset)
			if got != want || n != wantN || !errors.Is(err, wantErr) {
				t.Errorf("size %d: ReadAt(%d) = %x, %v, want %x, %v",
					size, offset, got[:n], err, want[:wantN], wantErr)
			}
		}
	}
}
