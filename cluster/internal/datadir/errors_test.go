package datadir

import (
	"io/fs"
	"strings"
	"syscall"
	"testing"
)

func TestExplainNamesTheUsersWithAccess(t *testing.T) {
	const want = "run the command as the replica's user or as root"
	denied := &fs.PathError{Op: "open", Path: "data", Err: syscall.EACCES}
	if got := Explain(denied).Error(); !strings.Contains(got, want) {
		t.Errorf("Explain(%v) = %q, want it to contain %q", denied, got, want)
	}
}
