package raftlog

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	"github.com/consentd/consentd/internal/lib/durable"
	"github.com/consentd/consentd/internal/test/testcrash"
	"github.com/hashicorp/raft"
)

// crashedLog writes entries of the given sizes and simulates a crash. It returns the file system
// and the path of the newest WAL file. newer selects Pebble's newer chunk format.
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
	if newer { // A database's first WAL file uses the older format.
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

// walPositions returns the offsets at which to corrupt or truncate a WAL file: every chunk header
// byte, the first and last payload byte of each chunk, and a sample in between.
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

// lastAfter corrupts one byte in a copy of the log, opens the copy, and returns its last index.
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
	_, last = s.Bounds()
	return last, s.Close()
}

// Pebble treats most WAL corruption as the end of the log. Without the extra check, it would
// silently drop the acknowledged entries that follow.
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
					t.Errorf("Open() with byte %d corrupted = %v, want nil or errDamagedWAL",
						at, err)
				case last < 5: // A corrupt final entry looks like a torn write.
					t.Errorf("Open() with byte %d corrupted succeeded with last index %d, want at "+
						"least 5", at, last)
				}
			}
			if refused < len(positions)/4 {
				t.Errorf("Open() rejected %d of %d corrupt files, want at least three quarters",
					refused, len(positions)/3)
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
		t.Errorf("walDamage(intact file) = %d, true, want false", at)
	}
	for _, cut := range walPositions(t, contents, number) { // A crash can truncate at any offset.
		if at, damaged := walDamage(contents[:cut], number); damaged {
			t.Fatalf("walDamage(file truncated at %d) = %d, true, want false", cut, at)
		}
	}
}

// TestCrashBeforeNewWALIsNotCorruption crashes during recovery, after Pebble has flushed the old
// WAL but before it creates a new one.
func TestCrashBeforeNewWALIsNotCorruption(t *testing.T) {
	fs, _ := crashedLog(t, true, 100, 300)
	crash := errors.New("crash")
	crashing := errorfs.Wrap(fs, errorfs.InjectorFunc(func(op errorfs.Op) error {
		if _, isWAL := walNumber(op.Path); isWAL && op.Kind == errorfs.OpCreate {
			return crash
		}
		return nil
	}))
	if _, err := openLog(crashing, func(error) {}); !errors.Is(err, crash) {
		t.Fatalf("openLog() = %v, want the injected error", err)
	}
	s, err := openLog(fs, func(error) {})
	if err != nil {
		t.Fatal(err)
	}
	wantBounds(t, s, 1, 2)
	if err := s.Close(); err != nil { // Close waits for obsolete files to be deleted.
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
		t.Errorf("WAL files = %v, want exactly one", logs)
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
		t.Errorf("checkWAL() = %v, want errDamagedWAL reporting a missing .log file", err)
	}
}

func FuzzWALDamage(f *testing.F) {
	f.Add([]byte{}, uint32(1))
	f.Add(make([]byte, 70_000), uint32(2))
	f.Fuzz(func(t *testing.T, file []byte, number uint32) {
		if at, _ := walDamage(file, number); at < 0 {
			t.Errorf("walDamage() = %d for a %d-byte file, want a non-negative offset",
				at, len(file))
		}
	})
}
