//go:build unix

package main

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/consentd/consentd/internal/test/clitest"
)

func wantFileType(t *testing.T, path string, want fs.FileMode) {
	t.Helper()
	if info, err := os.Lstat(path); err != nil || info.Mode().Type() != want {
		t.Errorf("%s is no longer of type %s: %v", path, want, err)
	}
}

// newLink returns a symbolic link, and its target, which doesn't exist.
func newLink(t *testing.T) (link, target string) {
	t.Helper()
	link = filepath.Join(clitest.ShortDir(t), "link")
	target = filepath.Join(clitest.ShortDir(t), "target")
	if err := os.Symlink(target, link); err != nil {
		t.Fatal(err)
	}
	return link, target
}

func newPipe(t *testing.T) (path string) {
	t.Helper()
	path = filepath.Join(t.TempDir(), "pipe")
	if err := syscall.Mkfifo(path, 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// TestOutputsKeepLinksAndPipes gives each command that writes a file a link, and a pipe.
func TestOutputsKeepLinksAndPipes(t *testing.T) {
	t.Parallel()
	addr := clitest.StartShop(t)
	list := clitest.WriteFile(t, "list.csv", "email\nanna@example.com\n")

	for name, args := range map[string][]string{
		"segment": {"segment", "crm_storage", "--in", list, "--column", "email", "--out"},
		"backup":  {"cluster", "backup"},
		"key":     {"keys", "new"},
	} {
		t.Run(name, func(t *testing.T) {
			link, target := newLink(t)
			clitest.Must(t, addr, append(args, link)...)
			wantFileType(t, link, fs.ModeSymlink)
			if text, err := os.ReadFile(target); len(text) == 0 {
				t.Errorf("the link's target is empty: %v", err)
			}

			pipe, read := newPipe(t), make(chan []byte, 1)
			go func() {
				text, _ := os.ReadFile(pipe)
				read <- text
			}()
			clitest.Must(t, addr, append(args, pipe)...)
			wantFileType(t, pipe, fs.ModeNamedPipe)
			if !t.Failed() && len(<-read) == 0 {
				t.Error("nothing was written to the pipe")
			}
		})
	}
}

func TestBackupKeepsWhatHasItsTemporaryName(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "backup")
	other := clitest.WriteFile(t, "other", "text")
	if err := os.Symlink(other, path+".part"); err != nil {
		t.Fatal(err)
	}

	got := clitest.Ask(t, clitest.StartShop(t), "cluster", "backup", path)
	if text, _ := os.ReadFile(other); got.Code == 0 || string(text) != "text" {
		t.Errorf("exit code %d, and the other file has %d bytes", got.Code, len(text))
	}
}

func TestCallersFileBehindALink(t *testing.T) {
	t.Parallel()
	link, target := newLink(t)
	got := clitest.Run(t, "caller", "add", "shop", "--role", "check", "--callers", link)
	if text, _ := os.ReadFile(target); !strings.Contains(string(text), "shop") {
		t.Errorf("the target has %q: %+v", text, got)
	}
	wantFileType(t, link, fs.ModeSymlink)
}

func TestServerKeepsLinksAndPipes(t *testing.T) {
	t.Parallel()
	data := filepath.Join(t.TempDir(), "data")
	ready, readyTarget := newLink(t)
	socket, socketTarget := newLink(t)
	p := clitest.Plain.Replica(t, data, "--ready-file", ready, "--listen", "unix://"+socket)
	wantFileType(t, readyTarget, 0)
	wantFileType(t, socketTarget, fs.ModeSocket)
	p.Stop(t)
	wantFileType(t, ready, fs.ModeSymlink)
	wantFileType(t, socket, fs.ModeSymlink)
	if _, err := os.Stat(readyTarget); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("the ready file after the stop: %v", err)
	}

	pipe := newPipe(t)
	clitest.Plain.Replica(t, data, "--ready-file", pipe).Stop(t) // nobody reads the pipe
	p = clitest.Plain.Replica(t, data, "--ready-file", pipe)
	if text, err := os.ReadFile(pipe); !strings.Contains(string(text), `"pid"`) {
		t.Errorf("the pipe gave %q: %v", text, err)
	}
	p.Stop(t)
	wantFileType(t, pipe, fs.ModeNamedPipe)
}
