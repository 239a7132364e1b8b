package raftlog

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	"github.com/consentd/consentd/internal/durable"
	"github.com/consentd/consentd/internal/test/testcrash"
	"github.com/hashicorp/raft"
)

// crashedLog returns a file system with a log of some entries after a crash, in Pebble's older
// chunk format or its newer one, and the path of its newest file.
func crashedLog(t *testing.T, newer bool, sizes ...int) (fs *testcrash.Disk, path string) {
	t.Helper()
	mem := testcrash.NewDisk()
	open := func() *Store {
		s, err := openLog(mem, func(err error) { t.Error(err) })
		if err != nil {
			t.Fatal(err)
		}
		return s
	}
	s := open()
	if newer { // the first file of a database has the older format
		if err := s.Close(); err != nil {
			t.Fatal(err)
		}
		s = open()
	}
	for i, size := range sizes {
		l := &raft.Log{Index: uint64(i + 1), Term: 1, Data: slices.Repeat([]byte{byte(i)}, size)}
		if err := s.StoreLog(l); err != nil {
			t.Fatal(err)
		}
	}
	crashed := mem.CrashClone(vfs.CrashCloneCfg{})
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	names, err := crashed.List("log")
	if err != nil {
		t.Fatal(err)
	}
	newest := slices.MaxFunc(names, func(a, b string) int {
		x, _ := walNumber(a)
		y, _ := walNumber(b)
		return int(x) - int(y)
	})
	return crashed, "log/" + newest
}

// walPositions returns the positions in a file at which damage or an end may count differently: all
// of each chunk's header, its first and last byte of data, and some in between.
func walPositions(t *testing.T, file []byte, number uint32) (all []int) {
	t.Helper()
	const step = 2003
	for at := 0; at < len(file); {
		size, _ := walChunk(file, at, number)
		if size == 0 {
			size = min(len(file), (at/walBlock+1)*walBlock) - at // padding
		}
		for i := 0; i < size; i++ {
			if i <= walSyncHeader || i%step == 0 || i == size-1 {
				all = append(all, at+i)
			}
		}
		at += size
	}
	return all
}

// lastAfter damages a byte of a file in a copy of the log, opens the log, and returns the last
// index, or the error.
func lastAfter(t *testing.T, fs *testcrash.Disk, path string, at int) (last uint64, err error) {
	t.Helper()
	damaged := fs.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: 0})
	contents, err := durable.ReadFile(damaged, path)
	if err != nil {
		t.Fatal(err)
	}
	contents[at] ^= 0xa5
	f, err := damaged.Create(path, vfs.WriteCategoryUnspecified)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := (&durable.Writer{File: f}).Write(contents); err != nil {
		t.Fatal(err)
	}
	if err := f.Close(); err != nil {
		t.Fatal(err)
	}
	s, err := openLog(damaged, func(error) {})
	if err != nil {
		return 0, err
	}
	last = s.last
	return last, s.Close()
}

// Pebble alone takes most of this damage for the end of its log, and starts without the
// acknowledged entries after it.
func TestDamagedWALIsRefused(t *testing.T) {
	for _, newer := range []bool{false, true} {
		t.Run(fmt.Sprintf("newer form %t", newer), func(t *testing.T) {
			fs, path := crashedLog(t, newer, 100, 40_000, 300, 300, 70_000, 300)
			contents, err := durable.ReadFile(fs, path)
			if err != nil {
				t.Fatal(err)
			}
			number, _ := walNumber(path)
			refused, positions := 0, walPositions(t, contents, number)
			for i := 0; i < len(positions); i += 3 {
				at := positions[i]
				last, err := lastAfter(t, fs, path, at)
				switch {
				case errors.Is(err, errDamagedWAL):
					refused++
				case err != nil:
					t.Errorf("byte %d: %v", at, err)
				case last < 5: // damage to the very last entry looks like a torn end
					t.Errorf("byte %d damaged: the log starts, and ends at %d instead of 6",
						at, last)
				}
			}
			if refused < len(positions)/4 {
				t.Errorf("refused %d times of %d", refused, len(positions)/3)
			}
		})
	}
}

func TestWALEnds(t *testing.T) {
	fs, path := crashedLog(t, true, 100, 40_000, 300)
	contents, err := durable.ReadFile(fs, path)
	if err != nil {
		t.Fatal(err)
	}
	number, _ := walNumber(path)
	if at, damaged := walDamage(contents, number); damaged {
		t.Errorf("a whole file is damaged at %d", at)
	}
	for _, cut := range walPositions(t, contents, number) { // a crash ends a file anywhere
		if at, damaged := walDamage(contents[:cut], number); damaged {
			t.Fatalf("cut at %d, the file is damaged at %d", cut, at)
		}
	}
}

// TestCrashBeforeNewWALIsNoDamage opens a log after a crash, and crashes again when Pebble has
// flushed its old WAL and hasn't yet created a new one.
func TestCrashBeforeNewWALIsNoDamage(t *testing.T) {
	fs, _ := crashedLog(t, true, 100, 300)
	crash := errors.New("crash")
	crashing := errorfs.Wrap(fs, errorfs.InjectorFunc(func(op errorfs.Op) error {
		if _, isWAL := walNumber(op.Path); isWAL && op.Kind == errorfs.OpCreate {
			return crash
		}
		return nil
	}))
	if _, err := openLog(crashing, func(error) {}); !errors.Is(err, crash) {
		t.Fatalf("got %v", err)
	}
	s, err := openLog(fs, func(error) {})
	if err != nil {
		t.Fatal(err)
	}
	wantBounds(t, s, 1, 2)
	if err := s.Close(); err != nil { // waits for Pebble's deletions
		t.Fatal(err)
	}
	names, err := fs.List("log")
	if err != nil {
		t.Fatal(err)
	}
	logs := slices.DeleteFunc(names, func(name string) bool {
		_, isWAL := walNumber(name)
		return !isWAL
	})
	if len(logs) != 1 {
		t.Errorf("got the files %v, want one", logs)
	}
}

func TestMissingWALIsRefused(t *testing.T) {
	fs := vfs.NewMem()
	if err := fs.MkdirAll("log", 0o700); err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"MANIFEST-000001", "000004.sst"} {
		f, err := fs.Create("log/"+name, vfs.WriteCategoryUnspecified)
		if err := errors.Join(err, f.Close()); err != nil {
			t.Fatal(err)
		}
	}
	if err := checkWAL(fs, "log"); !errors.Is(err, errDamagedWAL) ||
		!strings.Contains(err.Error(), ".log file is missing") {
		t.Errorf("got %v", err)
	}
}

func FuzzWALDamage(f *testing.F) {
	f.Add([]byte{}, uint32(1))
	f.Add(make([]byte, 70_000), uint32(2))
	f.Fuzz(func(t *testing.T, file []byte, number uint32) {
		if at, _ := walDamage(file, number); at < 0 {
			t.Errorf("damaged at %d of %d", at, len(file))
		}
	})
}
