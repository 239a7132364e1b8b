package clustercmd

import (
	"archive/tar"
	"archive/zip"
	"bytes"
	"compress/gzip"
	"errors"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/testexec"
	"github.com/consentd/consentd/internal/test/testlong"
)

// pack returns a backup in one of the formats of backup jobs.
func pack(t *testing.T, format string, backup []byte) string {
	t.Helper()
	files := fstest.MapFS{"nightly.backup": {Data: backup, Mode: 0o600}}
	var packed bytes.Buffer
	var err error

	switch zipped := gzip.NewWriter(&packed); format {
	case "gzip":
		_, err = zipped.Write(backup)
		err = errors.Join(err, zipped.Close())
	case "tar.gz":
		archive := tar.NewWriter(zipped)
		err = errors.Join(archive.AddFS(files), archive.Close(), zipped.Close())
	default:
		archive := zip.NewWriter(&packed)
		err = errors.Join(archive.AddFS(files), archive.Close())
	}
	if err != nil {
		t.Fatal(err)
	}
	return packed.String()
}

// followAdvice runs the indented line of an error in dir, and returns its output.
func followAdvice(t *testing.T, failed clitest.Result, dir string, stdin io.Reader) []byte {
	t.Helper()
	_, advice, _ := strings.Cut(failed.Stderr, "\n    ")
	advice, _, _ = strings.Cut(advice, "\n")

	shell := testexec.Command("sh", "-c", advice)
	shell.Dir, shell.Stdin = dir, stdin
	output, err := shell.Output()
	if err != nil {
		t.Fatalf("running the advice of %+v: %v", failed, err)
	}
	return output
}

func TestPackedBackup(t *testing.T) {
	testlong.Skip(t)
	if _, err := exec.LookPath("unzip"); err != nil && os.Getenv("CI") == "" {
		t.Skip("unzip isn't installed")
	}
	t.Parallel()
	addr := clitest.StartServer(t)
	backup := []byte(clitest.Must(t, addr, "cluster", "backup", "-"))
	commands := [][]string{{"inspect"}, {"restore"}, {"merge", "--work-dir", t.TempDir()}}

	for format, unpacked := range map[string]string{
		"gzip":   "backup.unpacked",
		"tar.gz": "backup.unpacked/nightly.backup",
		"ZIP":    "backup.unpacked/nightly.backup",
	} {
		packed := pack(t, format, backup)
		path := clitest.WriteFile(t, "Anna's backup of 12:00", packed)

		for _, command := range commands {
			t.Run(format+"/"+command[0], func(t *testing.T) {
				args := append([]string{"cluster", "--addr", addr}, command...)
				dir := t.TempDir()

				failed := clitest.Run(t, append(args, path)...)
				wantOutput(t, failed, cli.ExitFailed, "is a "+format+" file", "BACKUP_UNUSABLE")
				followAdvice(t, failed, dir, nil)
				got, err := os.ReadFile(filepath.Join(dir, unpacked))
				if err != nil || !bytes.Equal(got, backup) {
					t.Errorf("%s has %d bytes, %v, want the backup", unpacked, len(got), err)
				}

				failed = clitest.Call{Args: append(args, "-"), Stdin: packed}.Run(t)
				wantOutput(t, failed, cli.ExitFailed, "the input is a "+format+" file")
				got = followAdvice(t, failed, dir, strings.NewReader(packed))
				if !bytes.Equal(got, backup) {
					t.Errorf("the advised filter wrote %d bytes, want the backup", len(got))
				}
			})
		}
	}
}
