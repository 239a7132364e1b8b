//go:build unix

package e2e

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
	"github.com/consentd/consentd/internal/test/testrace"
)

func wantFileType(t *testing.T, path string, want fs.FileMode) {
	t.Helper()
	if info, err := os.Lstat(path); err != nil || info.Mode().Type() != want {
		t.Errorf("Lstat(%s): want file type %s, got a different type or an error (%v)",
			path, want, err)
	}
}

// newLink creates a dangling symlink and returns the paths of the link and its target.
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

// TestOutputsKeepLinksAndPipes checks that commands write through a symlink or a named pipe instead
// of replacing it.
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
				t.Errorf("ReadFile(symlink target) = 0 bytes, %v, want the command's output", err)
			}

			pipe, read := newPipe(t), make(chan []byte, 1)
			go func() {
				text, _ := os.ReadFile(pipe)
				read <- text
			}()
			clitest.Must(t, addr, append(args, pipe)...)
			wantFileType(t, pipe, fs.ModeNamedPipe)
			if !t.Failed() && len(<-read) == 0 {
				t.Error("read 0 bytes from the pipe, want the command's output")
			}
		})
	}
}

func wantFileText(t *testing.T, path, want string) {
	t.Helper()
	if got, err := os.ReadFile(path); string(got) != want {
		t.Errorf("ReadFile(%s) = %.50q, %v, want %q", path, got, err, want)
	}
}

func TestBackupKeepsAFileNamedPart(t *testing.T) {
	t.Parallel()
	other := clitest.WriteFile(t, "backup.part", "text")
	clitest.Must(t, clitest.StartShop(t), "cluster", "backup", strings.TrimSuffix(other, ".part"))
	wantFileText(t, other, "text")
}

// wantRefusal starts a server and expects it to exit with an error that contains message.
func wantRefusal(t *testing.T, message string, args ...string) {
	t.Helper()
	args = append(args, "--listen", "127.0.0.1:0", "--ops-listen", "127.0.0.1:0")
	got := clitest.Plain.Run(t, nil, args...)
	if got.Code == 0 || !strings.Contains(got.Stderr, message) {
		t.Errorf("consentd %s = %+v, want an error containing %q", args, got, message)
	}
}

func TestReadyFileReplacesNoOtherFile(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	const refusal = "isn't a ready file"
	data := filepath.Join(t.TempDir(), "data")
	key := filepath.Join(data, "pseudonym.key") // created on first start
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

// TestNoKeyIsMadeBehindALink checks that serve doesn't create a key through a dangling symlink,
// which occurs when the key's volume isn't mounted yet.
func TestNoKeyIsMadeBehindALink(t *testing.T) {
	testrace.Skip(t)
	t.Parallel()
	link, _ := newLink(t)
	wantRefusal(t, "link to a missing file",
		"serve", "--data-dir", filepath.Join(t.TempDir(), "data"), "--pseudonym-key-file", link)
}

func TestServerKeepsAFileInPlaceOfItsSocket(t *testing.T) {
	testrace.Skip(t)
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

// TestAnswersFromAPipe passes a named pipe as --answers. The import has questions to write back,
// but the pipe has no reader.
func TestAnswersFromAPipe(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	pipe := newPipe(t)
	go os.WriteFile(pipe, []byte("[]"), 0o600)

	list := clitest.WriteFile(t, "list.csv", "email,status\nanna@example.com,xyzzy\n")
	got := clitest.Plain.Run(t, nil, "import", list, "--permission", "newsletter/email",
		"--answers", pipe, "--addr", clitest.StartShop(t))
	if !strings.Contains(got.Stderr, "waiting for a reader on pipe") {
		t.Errorf("import = %+v, want \"waiting for a reader on pipe\" on stderr", got)
	}
	wantFileType(t, pipe, fs.ModeNamedPipe)
}

func TestCallersFileBehindALink(t *testing.T) {
	t.Parallel()
	link, target := newLink(t)
	got := clitest.Run(t, "caller", "add", "shop", "--role", "check", "--callers", link)
	if text, _ := os.ReadFile(target); !strings.Contains(string(text), "shop") {
		t.Errorf("symlink target = %q, want it to contain the new caller; caller add = %+v",
			text, got)
	}
	wantFileType(t, link, fs.ModeSymlink)
}

func TestServerKeepsLinksAndPipes(t *testing.T) {
	testrace.Skip(t)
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
		t.Errorf("Stat(ready file) after shutdown = %v, want ErrNotExist", err)
	}

	pipe := newPipe(t)
	clitest.Plain.Replica(t, data, "--ready-file", pipe).Stop(t) // the pipe has no reader
	p = clitest.Plain.Replica(t, data, "--ready-file", pipe)
	if text, err := os.ReadFile(pipe); !strings.Contains(string(text), `"pid"`) {
		t.Errorf("ReadFile(pipe) = %q, %v, want JSON with a \"pid\" field", text, err)
	}
	p.Stop(t)
	wantFileType(t, pipe, fs.ModeNamedPipe)
}
