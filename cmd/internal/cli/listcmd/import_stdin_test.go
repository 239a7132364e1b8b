package listcmd

import (
	"archive/zip"
	"bytes"
	"errors"
	"io"
	"os"
	"strings"
	"testing"

	"github.com/consentd/consentd/internal/lib/textfile"
	"github.com/consentd/consentd/internal/test/clitest"
)

func TestKilledImportLeavesNoIDs(t *testing.T) {
	t.Parallel()
	temporary := t.TempDir()
	cmd := clitest.Plain.Command(t,
		"import", "-", "--permission", "reco", "--addr", startTableServer(t))
	cmd.Env = append(cmd.Env, "TMPDIR="+temporary)
	stdin, err := cmd.StdinPipe()
	if err = errors.Join(err, cmd.Start()); err != nil {
		t.Fatal(err)
	}

	// By the time this write returns, the command has read more than the spool can buffer in
	// memory.
	_, err = io.WriteString(stdin, strings.Repeat("u1\n", textfile.SpoolMemoryBytes))
	err = errors.Join(err, cmd.Process.Kill())
	exit := cmd.Wait()
	if err != nil {
		t.Fatalf("failed to feed and kill the import: %v (exit status: %v)", err, exit)
	}

	if left, err := os.ReadDir(temporary); err != nil || len(left) > 0 {
		t.Errorf("ReadDir(TMPDIR) = %v, %v, want no files", left, err)
	}
}

func TestImportZIPFromStdin(t *testing.T) {
	t.Parallel()
	var archive bytes.Buffer
	writer := zip.NewWriter(&archive)
	file, err := writer.Create("table.csv")
	if err != nil {
		t.Fatal(err)
	}
	_, err = io.WriteString(file, "email,consent\nanna@example.com,false\n")
	if err = errors.Join(err, writer.Close()); err != nil {
		t.Fatal(err)
	}

	got := clitest.Call{
		Args:  []string{"import", "-", "--permission", "reco", "--addr", startTableServer(t)},
		Stdin: archive.String(),
	}.Run(t)
	if got.Code != 0 || !strings.Contains(got.Stdout, "1 written") {
		t.Errorf("import = %+v, want 1 written", got)
	}
}
