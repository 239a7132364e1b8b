package backups

import (
	"bytes"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"io"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/lib/codec"
	"github.com/google/go-cmp/cmp"
)

var someHead = header{
	madeAt: time.UnixMilli(1_800_000_000_123), epoch: 7, index: 1 << 40, keyCheck: [16]byte{1, 2},
	clusterID: "0190-a cluster",
}

func TestBackupHeadRoundTrip(t *testing.T) {
	got, err := readHeader(bytes.NewReader(someHead.encode()))
	if diff := cmp.Diff(someHead, got, cmp.AllowUnexported(header{})); diff != "" ||
		err != nil {
		t.Errorf("readHeader() error = %v, want nil; mismatch (-want +got):\n%s", err, diff)
	}
}

// FuzzReadBackupHead decodes arbitrary input, with and without a valid checksum. The decoder must
// not panic, and an accepted header must re-encode to the same bytes.
func FuzzReadBackupHead(f *testing.F) {
	f.Add(someHead.encode())
	f.Add([]byte(magic))
	f.Add((&header{}).encode())
	f.Fuzz(func(t *testing.T, text []byte) {
		sealed := binary.BigEndian.AppendUint32(
			bytes.Clone(text), crc32.Checksum(text, codec.Castagnoli),
		)
		for _, file := range [][]byte{text, sealed} {
			head, err := readHeader(bytes.NewReader(file))
			if err != nil && !errors.Is(err, consent.ErrBackup) {
				t.Fatalf("readHeader() = %v, want nil or %v", err, consent.ErrBackup)
			}
			if err == nil && !bytes.HasPrefix(file, head.encode()) {
				t.Fatalf("readHeader(%x) = %+v, want a header that re-encodes to the input",
					file, head)
			}
		}
	})
}

// FuzzUncompressBackup checks that every decoding error is reported as a damaged backup.
func FuzzUncompressBackup(f *testing.F) {
	f.Add(compress(f, []byte(magic)))
	f.Add([]byte(magic))
	f.Add(zstdMagic)
	f.Fuzz(func(t *testing.T, file []byte) {
		const enough = 1 << 20 // guard against decompression bombs
		plain := io.LimitReader(Uncompress(bytes.NewReader(file)), enough)
		_, err := io.Copy(io.Discard, plain)
		if err != nil && !errors.Is(err, consent.ErrBackup) {
			t.Errorf("Uncompress() error = %v, want nil or %v", err, consent.ErrBackup)
		}
	})
}

// TestFailedBackupLeavesNoFile checks that a failed backup leaves no partial file and preserves the
// existing file.
func TestFailedBackupLeavesNoFile(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, "new.backup")
	if err := os.WriteFile(path, []byte("before"), 0o600); err != nil {
		t.Fatal(err)
	}
	broken := errors.New("the replica has gone")
	for name, write := range map[string]func(io.Writer) error{
		"interrupted": func(w io.Writer) error {
			_, err := w.Write([]byte(magic))
			return errors.Join(err, broken)
		},
		"incomplete": func(w io.Writer) error {
			_, err := w.Write(someHead.encode())
			return err
		},
	} {
		if _, err := WriteFile(t.Context(), nil, path, path+".part", write); err == nil {
			t.Errorf("WriteFile(%s backup) succeeded, want an error", name)
		}
		text, err := os.ReadFile(path)
		if names := fileNames(t, dir); len(names) != 1 || string(text) != "before" || err != nil {
			t.Errorf("after an %s backup: files = %q, contents = %q, %v, want only the unchanged "+
				"original", name, names, text, err)
		}
	}
}

func compress(tb testing.TB, plain []byte) []byte {
	tb.Helper()
	var file bytes.Buffer
	w, err := Compress(&file)
	if err != nil {
		tb.Fatal(err)
	}
	if _, err := w.Write(plain); err != nil {
		tb.Fatal(err)
	}
	if err := w.Close(); err != nil {
		tb.Fatal(err)
	}
	return file.Bytes()
}

func fileNames(t *testing.T, dir string) (names []string) {
	t.Helper()
	entries, err := os.ReadDir(dir)
	if err != nil {
		t.Fatal(err)
	}
	for _, entry := range entries {
		names = append(names, entry.Name())
	}
	return names
}

// TestHeaderBelongsToItsStream checks that a mismatched header and stream are rejected, even if
// both have valid checksums.
func TestHeaderBelongsToItsStream(t *testing.T) {
	stream := bytes.NewBuffer(makeBackup(t, 3))
	head, err := readHeader(stream)
	if err != nil {
		t.Fatal(err)
	}
	inspect := func() error {
		_, err := Inspect(bytes.NewReader(append(head.encode(), stream.Bytes()...)), nil)
		return err
	}

	if err := inspect(); err != nil {
		t.Fatal(err)
	}
	head.index++
	if err := inspect(); !errors.Is(err, consent.ErrBackup) {
		t.Errorf("Inspect(mismatched header index) = %v, want %v", err, consent.ErrBackup)
	}
}
