package restore

import (
	"bytes"
	"io"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/consentd/consentd/internal/lib/durable"
	"github.com/consentd/consentd/internal/test/testrapid"
	"pgregory.net/rapid"
)

// bytesOnDisk returns the total size of all files. It also checks that each file is recognizable as
// temporary at startup.
func bytesOnDisk(t *rapid.T, fs vfs.FS) (total int) {
	names, err := fs.List("")
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range names {
		info, err := fs.Stat(name)
		if err != nil || !strings.HasSuffix(name, durable.TemporarySuffix) {
			t.Fatalf("Stat(%q) error = %v, want an existing file with the temporary suffix",
				name, err)
		}
		total += int(info.Size())
	}
	return total
}

// TestSpool verifies that reads return the written data, and that disk usage exceeds the unread
// bytes by at most one segment.
func TestSpool(t *testing.T) {
	testrapid.Check(t, func(t *rapid.T) {
		fs := vfs.NewMem()
		s := NewSpool(fs, "upload")
		s.segmentBytes = rapid.Int64Range(1, 20).Draw(t, "segment")

		var written []byte
		for _, p := range rapid.SliceOf(rapid.SliceOf(rapid.Byte())).Draw(t, "writes") {
			if n, err := s.Write(p); n != len(p) || err != nil {
				t.Fatalf("Write() = %d, %v, want %d, nil", n, err, len(p))
			}
			written = append(written, p...)
		}
		if s.Size() != int64(len(written)) {
			t.Errorf("Size() = %d, want %d", s.Size(), len(written))
		}

		limit := rapid.IntRange(0, len(written)+1).Draw(t, "read")
		read, err := io.ReadAll(io.LimitReader(s, int64(limit)))
		if want := written[:min(limit, len(written))]; err != nil || !bytes.Equal(read, want) {
			t.Fatalf("ReadAll() = %x, %v, want %x", read, err, want)
		}
		unread := len(written) - len(read)
		if got := bytesOnDisk(t, fs); got > unread+int(s.segmentBytes) {
			t.Errorf("disk usage = %d bytes, want at most %d unread bytes plus one segment",
				got, unread)
		}

		if err := s.Close(); err != nil {
			t.Fatal(err)
		}
		if names, err := fs.List(""); len(names) > 0 || err != nil {
			t.Errorf("List() after Close = %q, %v, want no files", names, err)
		}
	})
}
