package spool

import (
	"bytes"
	"errors"
	"io"
	"testing"
	"testing/synctest"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	"pgregory.net/rapid"

	"github.com/consentd/consentd/internal/test/testrapid"
)

// TestSpoolIsAQueue checks that a spool behaves like a bytes.Buffer for random writes and reads.
func TestSpoolIsAQueue(t *testing.T) {
	testrapid.Check(t, func(t *rapid.T) {
		options := Options{
			FS: vfs.NewMem(), Dir: "spool",
			ChunkBytes:  rapid.IntRange(1, 20).Draw(t, "chunk"),
			MemoryBytes: rapid.IntRange(0, 50).Draw(t, "memory"),
		}
		s := New(options)
		var want bytes.Buffer

		for range rapid.IntRange(0, 50).Draw(t, "steps") {
			if want.Len() == 0 || rapid.IntRange(0, 2).Draw(t, "step") > 0 {
				data := rapid.SliceOfN(rapid.Byte(), 0, 30).Draw(t, "data")
				want.Write(data)
				s.Add(data)
				clear(data)
			} else {
				got := make([]byte, rapid.IntRange(1, want.Len()).Draw(t, "length"))
				_, err := io.ReadFull(s, got)
				if err != nil || !bytes.Equal(got, want.Next(len(got))) {
					t.Fatalf("ReadFull() = %x, %v, want the next bytes that were added", got, err)
				}
			}

			inMemory := 0
			for _, c := range s.chunks {
				inMemory += len(c.data)
			}
			if inMemory > options.MemoryBytes {
				t.Fatalf("spool holds %d bytes in memory, want at most %d",
					inMemory, options.MemoryBytes)
			}
		}

		s.End()
		if got, err := io.ReadAll(s); err != nil || !bytes.Equal(got, want.Bytes()) {
			t.Fatalf("ReadAll() after End = %x, %v, want %x", got, err, want.Bytes())
		}
		if files, _ := options.FS.List(options.Dir); len(files) > 0 {
			t.Fatalf("files after draining the spool = %v, want none", files)
		}
	})
}

func TestReaderWaits(t *testing.T) {
	for name, tt := range map[string]struct {
		wake func(*Spool)
		want error
	}{
		"Add":  {func(s *Spool) { s.Add([]byte("x")) }, nil},
		"End":  {(*Spool).End, io.EOF},
		"Stop": {(*Spool).Stop, errStopped},
	} {
		synctest.Test(t, func(t *testing.T) {
			s := New(Options{FS: vfs.NewMem(), ChunkBytes: 10, MemoryBytes: 10})
			result := make(chan error)
			go func() {
				_, err := s.Next()
				result <- err
			}()

			synctest.Wait()
			tt.wake(s)
			if err := <-result; !errors.Is(err, tt.want) {
				t.Errorf("Next() after %s = %v, want %v", name, err, tt.want)
			}
		})
	}
}

// TestDiskFailures checks that a disk failure is reported as an error, never as data or EOF.
func TestDiskFailures(t *testing.T) {
	check := func(name string, s *Spool) {
		t.Helper()
		s.End()
		if data, err := s.Next(); err == nil || errors.Is(err, io.EOF) || s.Err() == nil {
			t.Errorf("%s: Next() = %q, %v, Err() = %v, want a disk error from both",
				name, data, err, s.Err())
		}
	}

	s := New(Options{FS: errorfs.Wrap(vfs.NewMem(), errorfs.ErrInjected), Dir: "spool"})
	s.Add([]byte("data"))
	check("unwritable", s)

	// The altered file holds the S2 encoding of "dada".
	for name, content := range map[string]string{"empty": "", "altered": "\x04\x0cdada"} {
		fs := vfs.NewMem()
		s := New(Options{FS: fs, Dir: "spool"})
		s.Add([]byte("data"))
		if err := s.writeFile(1, []byte(content)); err != nil {
			t.Fatal(err)
		}
		check(name, s)
	}
}

// TestEndKeepsAFailure checks that End preserves an earlier read error when it spills the last
// chunk to disk.
func TestEndKeepsAFailure(t *testing.T) {
	fs := vfs.NewMem()
	s := New(Options{FS: fs, Dir: "spool", ChunkBytes: 4})
	s.Add([]byte("lost"))
	s.Add([]byte("end"))
	if err := fs.Remove(s.path(1)); err != nil {
		t.Fatal(err)
	}
	_, failure := s.Next()

	s.End()
	if data, err := s.Next(); failure == nil || !errors.Is(err, failure) || s.Err() == nil {
		t.Errorf("Next() after End = %q, %v, Err() = %v, want the earlier error %v",
			data, err, s.Err(), failure)
	}
}
