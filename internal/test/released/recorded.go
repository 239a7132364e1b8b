package released

import (
	"os"
	"path/filepath"
	"slices"
	"testing"
)

// dataDir has a subdirectory for the commit of each release. Its record.sh describes the files.
const dataDir = "cmd/consentd/e2e/testdata/releases"

// Release is a released version of consentd.
type Release struct{ Version, Commit string }

// All has every release, oldest first.
var All = []Release{
	{"0.1.0", "dedfb0e"},
	{"0.2.0", "2dcdb85"},
	{"0.3.0", "d1179e6f"},
	{"0.4.0-pre", "ea9690f1"},
	{"0.4.0", "216d0fa3"},
	{"0.5.0", "3b83cd23"},
	{"0.6.0", "3ba410aa"},
	{"0.7.0", "28c8488a"},
	{"0.8.0", "7b8b8713"},
	{"0.9.0", "8183d46b"},
	{"0.10.0", "147b2e37"},
	{"0.11.0", "53c03285"},
	{"0.12.0", "ac8d4abd"},
	{"0.13.0", "ff4606dd"},
	{"0.14.0", Last},
}

// Before returns the releases that are older than version.
func Before(tb testing.TB, version string) []Release {
	tb.Helper()
	return slices.Clone(All[:index(tb, version)])
}

// File returns the path of a file that was recorded with a release.
func File(tb testing.TB, version, name string) string {
	tb.Helper()
	return filepath.Join(moduleRoot(tb), dataDir, All[index(tb, version)].Commit, name)
}

// Unpack extracts an archive that was recorded with a release, and returns the temporary directory
// with its contents.
func Unpack(tb testing.TB, version, archive string) (dir string) {
	tb.Helper()
	dir = tb.TempDir()
	if _, err := run(tb.Context(), dir, "tar", "-xf", File(tb, version, archive)); err != nil {
		tb.Fatal(err)
	}
	return dir
}

func index(tb testing.TB, version string) int {
	tb.Helper()
	i := slices.IndexFunc(All, func(r Release) bool { return r.Version == version })
	if i < 0 {
		tb.Fatalf("unknown release %q", version)
	}
	return i
}

// moduleRoot returns the nearest directory with a go.mod file. It doesn't ask Git, because the
// recorded data is also in a source archive.
func moduleRoot(tb testing.TB) string {
	tb.Helper()
	dir, err := os.Getwd()
	if err != nil {
		tb.Fatal(err)
	}

	for ; dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		if _, err := os.Stat(filepath.Join(dir, "go.mod")); err == nil {
			return dir
		}
	}
	tb.Fatal("the working directory isn't in a Go module")
	return ""
}
