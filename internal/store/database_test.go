package store

import (
	"errors"
	"strings"
	"testing"

	"github.com/consentd/consentd/internal/lib/durable"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// TestCorruptWALErrorIncludesFileName truncates an older Pebble WAL file in the middle of a record,
// and checks that the error includes the file name. Only the newest WAL file may end with a partial
// record.
func TestCorruptWALErrorIncludesFileName(t *testing.T) {
	t.Parallel()
	o := func(fs vfs.FS) *pebble.Options {
		return ledgerOptions(fs, discardLogger, func(err error) { t.Error(err) })
	}
	fs := vfs.NewMem()
	db, err := OpenDatabase("db", o(fs))
	if err != nil {
		t.Fatal(err)
	}
	if err := db.Set([]byte("key"), make([]byte, 1<<10), pebble.Sync); err != nil {
		t.Fatal(err)
	}
	if err := db.Close(); err != nil {
		t.Fatal(err)
	}
	older := onlyFile(t, fs, "db", "", ".log")
	whole, err := durable.ReadFile(fs, older)
	if err != nil {
		t.Fatal(err)
	}
	writeFile(t, fs, older, whole[:len(whole)/2])
	newer := fs.PathJoin("db", "000099.log")
	writeFile(t, fs, newer, nil)
	if _, err := OpenDatabase("db", o(fs)); err == nil ||
		!strings.HasPrefix(err.Error(), older+" or "+newer+": ") {
		t.Errorf("OpenDatabase() = %v, want an error containing %s", err, older)
	}
}

// onlyFile returns the path of the single file in dir whose name has the given prefix and suffix.
func onlyFile(t *testing.T, fs vfs.FS, dir, prefix, suffix string) (path string) {
	t.Helper()
	names, err := fs.List(dir)
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range names {
		if strings.HasPrefix(name, prefix) && strings.HasSuffix(name, suffix) {
			if path != "" {
				t.Fatalf("found multiple files matching %s*%s in %q, want one",
					prefix, suffix, names)
			}
			path = fs.PathJoin(dir, name)
		}
	}
	return path
}

func writeFile(t *testing.T, fs vfs.FS, path string, contents []byte) {
	t.Helper()
	f, err := fs.Create(path, vfs.WriteCategoryUnspecified)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := f.Write(contents); err != nil {
		t.Fatal(err)
	}
	if err := f.Close(); err != nil {
		t.Fatal(err)
	}
}

// TestComparerMismatchErrorIncludesFileName opens a database whose OPTIONS file specifies another
// version's key comparer, and checks that the error includes the file name.
func TestComparerMismatchErrorIncludesFileName(t *testing.T) {
	t.Parallel()
	fs := vfs.NewMem()
	o := ledgerOptions(fs, discardLogger, func(err error) { t.Error(err) })
	db, err := OpenDatabase("db", o)
	if err != nil {
		t.Fatal(err)
	}
	if err := db.Close(); err != nil {
		t.Fatal(err)
	}
	path := onlyFile(t, fs, "db", "OPTIONS-", "")
	options, err := durable.ReadFile(fs, path)
	if err != nil {
		t.Fatal(err)
	}
	another := strings.ReplaceAll(string(options), comparer.Name, "consentd.ledger.9")
	writeFile(t, fs, path, []byte(another))
	if _, err := OpenDatabase("db", o); !errors.Is(err, ErrFormat) ||
		!strings.Contains(err.Error(), path) {
		t.Errorf("OpenDatabase = %v, want ErrFormat for %s", err, path)
	}
}
