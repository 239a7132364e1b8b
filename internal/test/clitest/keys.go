package clitest

import (
	"path/filepath"
	"testing"
)

// SeparateKey returns the flag that makes a new replica create its pseudonym key outside the data
// directory, as backups require.
func SeparateKey(t *testing.T) (flag string) {
	t.Helper()
	return "--pseudonym-key-file=" + filepath.Join(t.TempDir(), "pseudonym.key")
}
