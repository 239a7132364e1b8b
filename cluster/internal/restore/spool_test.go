package restore

import (
	"bytes"
	"io"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/consentd/consentd/internal/durable"
	"github.com/consentd/consentd/internal/test/testrapid"
	"pgregory.net/rapid"
)

// bytesOnDisk returns the size of all files, which a start must recognize as temporary.
func bytesOnDisk(t *rapid.T, fs vfs.FS) (total int) {
	names, err := fs.List("")
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range names {
		info, err := fs.Stat(name)
		if err != nil || !strings.HasSuffix(name, durable.TemporarySuffix) {
			t.Fatalf("the file %s: %v", name, err)
		}
		total += int(info.Size())
	}
	return total
}

// TestSpool reads what was written, and has at most one segment on disk beyond the unread bytes.
func TestSpool(t *testing.T) {
	testrapid.Check(t, func(t *rapid.T) {
		fs := vfs.NewMem()
		s := NewSpool(fs, "upload")
		s.segmentBytes = rapid.Int64Range(1, 20).Draw(t, "segment")

		var written []byte
		for _, p := range rapid.SliceOf(rapid.SliceOf(rapid.Byte())).Draw(t, "writes") {
			if n, err := s.Write(p); n != len(p) || err != nil {
				t.Fatalf("wrote %d of %d bytes: %v", n, len(p), err)
			}
			written = append(written, p...)
		}
		if s.Size() != int64(len(written)) {
			t.Errorf("size %d, want %d", s.Size(), len(written))
		}

		limit := rapid.IntRange(0, len(written)+1).Draw(t, "read")
		read, err := io.ReadAll(io.LimitReader(s, int64(limit)))
		if want := written[:min(limit, len(written))]; err != nil || !bytes.Equal(read, want) {
			t.Fatalf("read %x, want %x: %v", read, want, err)
		}
		unread := len(written) - len(read)
		if got := bytesOnDisk(t, fs); got > unread+int(s.segmentBytes) {
			t.Errorf("%d bytes on disk for %d unread bytes", got, unread)
		}

		if err := s.Close(); err != nil {
			t.Fatal(err)
		}
		if names, err := fs.List(""); len(names) > 0 || err != nil {
			t.Errorf("left behind: %q, %v", names, err)
		}
	})
}
