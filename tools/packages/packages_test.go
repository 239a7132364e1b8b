package main

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"
)

// built is the directory of packages built for the tests, with one subdirectory per version. Test
// machines mount it at /opt.
var built string

func TestMain(m *testing.M) {
	code, err := runTests(m)
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		code = 1
	}
	os.Exit(code)
}

func runTests(m *testing.M) (code int, err error) {
	if built, err = os.MkdirTemp("", "consentd-built-"); err != nil {
		return 1, err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(built)) }()
	return m.Run(), nil
}

// unavailable skips a test that this machine can't run. Under CI it fails the test instead.
func unavailable(t *testing.T, format string, args ...any) {
	t.Helper()
	if os.Getenv("CI") != "" {
		t.Fatalf(format, args...)
	}
	t.Skipf(format, args...)
}

// build builds the given version's packages for the host architecture, unless they already exist.
func build(t *testing.T, version string) (folder string) {
	t.Helper()
	folder = filepath.Join(built, version)
	if _, err := os.Stat(filepath.Join(folder, "SHA256SUMS")); err != nil {
		buildFrom(t, "../..", folder, version)
	}
	return folder
}

func buildFrom(t *testing.T, root, out, version string) {
	t.Helper()
	if err := run(t.Context(), []string{
		"-root", root, "-out", out, "-version", version,
		"-commit", "0123456789abcdef0123456789abcdef01234567",
		"-time", "1800000000", "-platforms", "linux/" + runtime.GOARCH,
	}); err != nil {
		t.Fatal(err)
	}
}

// TestPackagesAreReproducible checks that a copy of the sources with a different path, file times
// and modes builds identical packages.
func TestPackagesAreReproducible(t *testing.T) {
	first, second := build(t, "v0.2.0"), t.TempDir()
	buildFrom(t, copySources(t), second, "v0.2.0")
	want, got := readFile(t, first, "SHA256SUMS"), readFile(t, second, "SHA256SUMS")
	if lines := strings.Count(want, "\n"); lines != 14 {
		t.Errorf("built %d files for linux, want 14:\n%s", lines, want)
	}
	if got != want {
		t.Errorf("checksums of the second build:\n%swant the first build's:\n%s", got, want)
	}
}

// copySources copies the checkout, excluding git-ignored files.
func copySources(t *testing.T) (copied string) {
	t.Helper()
	copied = t.TempDir()
	list := exec.CommandContext(
		t.Context(), "git", "ls-files", "-z", "--cached", "--others", "--exclude-standard",
	)
	list.Dir = "../.."
	names, err := list.Output()
	if err != nil {
		t.Skipf("test requires a git checkout: git ls-files: %v", err)
	}
	for name := range strings.SplitSeq(strings.TrimSuffix(string(names), "\x00"), "\x00") {
		content, err := os.ReadFile("../../" + name)
		if err != nil {
			continue // deleted file, or symlink to a directory
		}
		path := filepath.Join(copied, name)
		if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, content, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return copied
}

// releasedFile returns a file's content as of release ea9690f1.
func releasedFile(t *testing.T, name string) string {
	t.Helper()
	return fileAt(t, "ea9690f1", name)
}

func fileAt(t *testing.T, release, name string) string {
	t.Helper()
	content, err := exec.CommandContext(
		t.Context(), "git", "-C", "../..", "show", release+":"+name,
	).Output()
	if err != nil {
		t.Skipf("release %s is not available in this clone: %v", release, err)
	}
	return string(content)
}

func readFile(t *testing.T, elements ...string) string {
	t.Helper()
	content, err := os.ReadFile(filepath.Join(elements...))
	if err != nil {
		t.Fatal(err)
	}
	return string(content)
}

// TestPackageVersions converts "git describe" versions, listed oldest first, and checks that dpkg
// sorts the results in the same order.
func TestPackageVersions(t *testing.T) {
	day := time.Date(2027, 1, 2, 3, 4, 5, 0, time.UTC)
	var versions []string
	for _, of := range []struct {
		described string
		time      time.Time
		want      string
	}{
		{"27da1c9", day, "0~20270102030405.27da1c9"},
		{"0a3b5c7-dirty", day.Add(time.Second), "0~20270102030406.0a3b5c7.dirty"},
		{"v0.2.0-rc1", day, "0.2.0~rc1"},
		{"v0.2.0-rc1-3-g27da1c9", day, "0.2.0~rc1+3.g27da1c9"},
		{"v0.2.0", day, "0.2.0"},
		{"v0.2.0-3-g27da1c9", day, "0.2.0+3.g27da1c9"},
		{"v0.2.0-11-g0a3b5c7-dirty", day, "0.2.0+11.g0a3b5c7+dirty"},
		{"0.10.0", day, "0.10.0"},
	} {
		r := &release{version: of.described, time: of.time}
		if got := r.packageVersion(); got != of.want {
			t.Errorf("packageVersion(%s) = %s, want %s", of.described, got, of.want)
		}
		versions = append(versions, of.want)
	}
	dpkg, err := exec.LookPath("dpkg")
	if err != nil {
		unavailable(t, "dpkg is missing, which orders versions")
	}
	for older := range slices.Values(versions[:len(versions)-1]) {
		newer := versions[slices.Index(versions, older)+1]
		if err := exec.CommandContext(
			t.Context(), dpkg, "--compare-versions", older, "lt", newer,
		).Run(); err != nil {
			t.Errorf("dpkg --compare-versions %s lt %s = %v, want success", older, newer, err)
		}
	}
}
