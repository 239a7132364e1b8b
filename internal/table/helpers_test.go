package table

import (
	"archive/zip"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"pgregory.net/rapid"
)

// must returns a function that fails the test on an error, and otherwise returns the value.
func must[T any](t rapid.TB) func(T, error) T {
	t.Helper()
	return func(v T, err error) T {
		t.Helper()
		noError(t, err)
		return v
	}
}

func noError(t rapid.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// equal reports a diff if got and want differ.
func equal[T any](t rapid.TB, name string, got, want T) {
	t.Helper()
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("%s: mismatch (-want +got):\n%s", name, diff)
	}
}

// hasText checks that got, an error or a string, contains want.
func hasText(t rapid.TB, name string, got any, want string) {
	t.Helper()
	if text := fmt.Sprint(got); !strings.Contains(text, want) {
		t.Errorf("%s: got %q, want it to contain %q", name, text, want)
	}
}

// writeList writes a file to a temporary directory, and returns its path.
func writeList(t *testing.T, name, content string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), name)
	noError(t, os.WriteFile(path, []byte(content), 0o600))
	return path
}

// packZIP returns a ZIP. The entries alternate between names and contents.
func packZIP(t *testing.T, entries ...string) string {
	t.Helper()
	var packed strings.Builder
	archive := zip.NewWriter(&packed)
	for i := 0; i < len(entries); i += 2 {
		w := must[io.Writer](t)(archive.CreateHeader(&zip.FileHeader{Name: entries[i]}))
		must[int](t)(io.WriteString(w, entries[i+1]))
	}
	noError(t, archive.Close())
	return packed.String()
}

func writeZIP(t *testing.T, entries ...string) string {
	t.Helper()
	return writeList(t, "lists.zip", packZIP(t, entries...))
}

// openList opens the lists at paths, and fails the test on an error.
func openList(t *testing.T, o Options, paths ...string) *Reader {
	t.Helper()

	r := must[*Reader](t)(Open(paths, o))
	t.Cleanup(func() { noError(t, r.Close()) })
	return r
}

// readAll returns the remaining rows.
func readAll(t *testing.T, r *Reader) []Row {
	t.Helper()
	var rows []Row
	row, err := r.Next()
	for ; err == nil; row, err = r.Next() {
		rows = append(rows, row)
	}
	if !errors.Is(err, io.EOF) {
		t.Fatal(err)
	}
	return rows
}

// readList parses text as a list, and returns its rows.
func readList(t *testing.T, o Options, text string) []Row {
	t.Helper()
	return readAll(t, openList(t, o, writeList(t, "list.csv", text)))
}

// openError opens the lists at paths, and returns the error, if any.
func openError(t *testing.T, o Options, paths ...string) error {
	t.Helper()
	r, err := Open(paths, o)
	if err == nil {
		noError(t, r.Close())
	}
	return err
}

func listError(t *testing.T, o Options, list string) error {
	t.Helper()
	return openError(t, o, writeList(t, "list.csv", list))
}

// idsOf returns the trimmed ids of rows, and ! for each unusable row.
func idsOf(rows []Row) string {
	var ids []string
	for _, row := range rows {
		if row.Err != nil {
			row.Subject = "!"
		}
		ids = append(ids, strings.TrimSpace(row.Subject))
	}
	return strings.Join(ids, " ")
}
