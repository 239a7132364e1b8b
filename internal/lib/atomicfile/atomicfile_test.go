//go:build unix

package atomicfile

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
	"testing"
)

func must(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

func write(path, text string) error {
	target, err := Resolve(path)
	if err != nil {
		return err
	}
	return target.Write([]byte(text))
}

func wantText(t *testing.T, path, want string) {
	t.Helper()
	if got, err := os.ReadFile(path); err != nil || string(got) != want {
		t.Errorf("ReadFile(%s) = %q, %v, want %q", path, got, err, want)
	}
}

func wantType(t *testing.T, path string, want fs.FileMode) {
	t.Helper()
	if info, err := os.Lstat(path); err != nil || info.Mode().Type() != want {
		t.Errorf("Lstat(%s): want file type %s, got a different type or an error (%v)",
			path, want, err)
	}
}

func TestLinksAreFollowed(t *testing.T) {
	t.Chdir(t.TempDir())
	must(t, os.MkdirAll("a/b", 0o700), os.Symlink("a/b", "folder"),
		os.Symlink("../file", "a/b/up"), os.Symlink("folder/up", "chain"),
		os.Symlink("folder/../file", "through"))

	for _, link := range []string{"folder/up", "chain", "through"} {
		for _, text := range []string{"new", "replaced"} {
			must(t, write(link, text))
			wantText(t, "a/file", text)
		}

		if target, err := Resolve(link); filepath.Dir(target.Path) != "a" {
			t.Errorf("Resolve(%s) = %s, %v, want a path in directory \"a\"", link, target.Path, err)
		}

		must(t, Remove(link), Remove(link))
		wantType(t, link, fs.ModeSymlink)
		if _, err := os.Stat("a/file"); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("Stat(a/file) after Remove(%s) = %v, want ErrNotExist", link, err)
		}
	}
}

func TestPipesAreWrittenTo(t *testing.T) {
	t.Chdir(t.TempDir())
	must(t, syscall.Mkfifo("pipe", 0o600), os.Symlink("pipe", "link"))

	for _, path := range []string{"pipe", "link"} {
		written := make(chan error)
		go func() { written <- write(path, "text") }()
		wantText(t, "pipe", "text")

		must(t, <-written, Remove(path))
		wantType(t, "pipe", fs.ModeNamedPipe)
		wantType(t, "link", fs.ModeSymlink)
	}
}

// TestOpenFilesAreAppendedTo simulates writing to /dev/stdout when the shell has redirected it to a
// log file.
func TestOpenFilesAreAppendedTo(t *testing.T) {
	t.Chdir(t.TempDir())
	must(t, os.WriteFile("log", []byte("old "), 0o600))
	log, err := os.OpenFile("log", os.O_WRONLY|os.O_APPEND, 0)
	must(t, err)
	defer log.Close()
	must(t, os.Symlink(fmt.Sprint("/dev/fd/", log.Fd()), "stdout"))

	must(t, write("stdout", "new"), Remove("stdout"))
	wantText(t, "log", "old new")
	wantType(t, "stdout", fs.ModeSymlink)
}

// TestReadOnlyDescriptorIsNotAStream checks that a read-only descriptor, such as /dev/fd/3 after
// 3<pseudonym.key, is treated as a regular file and not as a stream.
func TestReadOnlyDescriptorIsNotAStream(t *testing.T) {
	t.Chdir(t.TempDir())
	must(t, os.WriteFile("key", []byte("old"), 0o600))
	key, err := os.Open("key")
	must(t, err)
	defer key.Close()

	target, err := Resolve(fmt.Sprint("/dev/fd/", key.Fd()))
	if err != nil || !target.HoldsData() {
		t.Errorf("Resolve(read-only fd) = %+v, %v, want a target that holds data", target, err)
	}
}

func TestRefusedPaths(t *testing.T) {
	t.Chdir(t.TempDir())
	must(t, os.Mkdir("empty", 0o700), os.Symlink("empty", "link"), os.Symlink("loop", "loop"))

	for path, want := range map[string]error{
		"empty": ErrDirectory, "link": ErrDirectory, "loop": syscall.ELOOP,
	} {
		for _, err := range []error{write(path, "text"), Remove(path)} {
			if !errors.Is(err, want) {
				t.Errorf("write or Remove(%s) = %v, want %v", path, err, want)
			}
		}
	}
	wantType(t, "empty", fs.ModeDir)
}

func TestDiscardLeavesTheOldFile(t *testing.T) {
	t.Chdir(t.TempDir())
	must(t, write("file", "old"))
	target, err := Resolve("file")
	must(t, err)
	file, err := target.Create()
	must(t, err)
	_, err = file.WriteString("new")
	must(t, err)

	file.Discard()
	wantText(t, "file", "old")
	if names, _ := filepath.Glob("*"); len(names) != 1 {
		t.Errorf("directory entries after Discard() = %q, want only \"file\"", names)
	}
}
