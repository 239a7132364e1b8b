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
	"github.com/consentd/consentd/internal/test/testlong"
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

func wantFileText(t *testing.T, path, want string) {
	t.Helper()
	if got, err := os.ReadFile(path); string(got) != want {
		t.Errorf("%s has %.50q, want %q: %v", path, got, want, err)
	}
}

func TestBackupKeepsAFileNamedPart(t *testing.T) {
	t.Parallel()
	other := clitest.WriteFile(t, "backup.part", "text")
	clitest.Must(t, clitest.StartShop(t), "cluster", "backup", strings.TrimSuffix(other, ".part"))
	wantFileText(t, other, "text")
}

// wantRefusal starts a server that has to end by itself.
func wantRefusal(t *testing.T, message string, args ...string) {
	t.Helper()
	args = append(args, "--listen", "127.0.0.1:0", "--ops-listen", "127.0.0.1:0")
	got := clitest.Plain.Run(t, nil, args...)
	if got.Code == 0 || !strings.Contains(got.Stderr, message) {
		t.Errorf("%s: %+v, want %q", args, got, message)
	}
}

func TestReadyFileReplacesNoOtherFile(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	const refusal = "isn't a ready file"
	data := filepath.Join(t.TempDir(), "data")
	key := filepath.Join(data, "pseudonym.key") // the first start creates it
	wantRefusal(t, refusal, "serve", "--data-dir", data, "--ready-file", key)

	for _, leftover := range []string{"", `{"listen": ["127.0.0.1:1"], "pid": 7}`} {
		ready := clitest.WriteFile(t, "ready", leftover)
		clitest.Plain.Replica(t, data, "--ready-file", ready).Stop(t)
	}

	link, target := newLink(t)
	const settings = `{"listen": ["127.0.0.1:1"]}`
	if err := os.WriteFile(target, []byte(settings), 0o600); err != nil {
		t.Fatal(err)
	}
	wantRefusal(t, refusal, "serve", "--data-dir", data, "--ready-file", link)
	wantRefusal(t, refusal, "sidecar", "--upstream", clitest.StartShop(t), "--ready-file", target)
	wantFileText(t, target, settings)
}

// TestNoKeyIsMadeBehindALink is the case of a volume with the key that isn't mounted yet.
func TestNoKeyIsMadeBehindALink(t *testing.T) {
	t.Parallel()
	link, _ := newLink(t)
	wantRefusal(t, "link to a missing file",
		"serve", "--data-dir", filepath.Join(t.TempDir(), "data"), "--pseudonym-key-file", link)
}

func TestServerKeepsAFileInPlaceOfItsSocket(t *testing.T) {
	t.Parallel()
	socket := filepath.Join(clitest.ShortDir(t), "socket")
	p := clitest.Plain.Replica(t, filepath.Join(t.TempDir(), "data"), "--listen", "unix://"+socket)
	err := os.WriteFile(socket+".new", []byte("text"), 0o600)
	if err := errors.Join(err, os.Rename(socket+".new", socket)); err != nil {
		t.Fatal(err)
	}

	p.Stop(t)
	wantFileText(t, socket, "text")
}

// TestAnswersFromAPipe has a pipe that nobody reads, although the import has questions to save.
func TestAnswersFromAPipe(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	pipe := newPipe(t)
	go os.WriteFile(pipe, []byte("[]"), 0o600)

	list := clitest.WriteFile(t, "list.csv", "email,status\nanna@example.com,xyzzy\n")
	got := clitest.Plain.Run(t, nil, "import", list, "--permission", "newsletter/email",
		"--answers", pipe, "--addr", clitest.StartShop(t))
	if !strings.Contains(got.Stderr, "waiting for a reader on pipe") {
		t.Errorf("%+v", got)
	}
	wantFileType(t, pipe, fs.ModeNamedPipe)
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
	testlong.Skip(t)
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
