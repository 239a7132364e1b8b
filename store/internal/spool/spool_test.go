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

// TestSpoolIsAQueue compares a spool with a buffer, under any order of writes and reads.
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
					t.Fatalf("read %x, %v", got, err)
				}
			}

			inMemory := 0
			for _, c := range s.chunks {
				inMemory += len(c.data)
			}
			if inMemory > options.MemoryBytes {
				t.Fatalf("%d bytes are in memory", inMemory)
			}
		}

		s.End()
		if got, err := io.ReadAll(s); err != nil || !bytes.Equal(got, want.Bytes()) {
			t.Fatalf("the rest is %x, %v; want %x", got, err, want.Bytes())
		}
		if files, _ := options.FS.List(options.Dir); len(files) > 0 {
			t.Fatalf("files that were read are left: %v", files)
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
		"Stop": {(*Spool).Stop, ErrStopped},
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
				t.Errorf("after %s: %v, want %v", name, err, tt.want)
			}
		})
	}
}

// TestDiskFailures checks that no failure looks like data, or like the end of the queue.
func TestDiskFailures(t *testing.T) {
	check := func(name string, s *Spool) {
		t.Helper()
		s.End()
		if data, err := s.Next(); err == nil || errors.Is(err, io.EOF) || s.Err() == nil {
			t.Errorf("%s: read %q, %v; Err = %v", name, data, err, s.Err())
		}
	}

	s := New(Options{FS: errorfs.Wrap(vfs.NewMem(), errorfs.ErrInjected), Dir: "spool"})
	s.Add([]byte("data"))
	check("unwritable", s)

	// The second content is "dada" in S2.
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

// TestEndKeepsAFailure ends a spool whose reader has failed, and whose last chunk needs a file.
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
		t.Errorf("after %v: read %q, %v; Err = %v", failure, data, err, s.Err())
	}
}
