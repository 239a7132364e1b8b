package cluster

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/consentd/consentd/cluster/internal/datadir"
	"github.com/consentd/consentd/internal/lib/wording"
)

// A backup is useless without the pseudonym key, so the key must survive the loss of the data
// directory. Only the file's real location matters, and not the setting that names it.

// CheckKeyLocation returns an error with the remedy if the pseudonym key is inside the data
// directory, or if a new replica would create it there. An empty keyFile selects the default.
func CheckKeyLocation(dataDir, keyFile string) error {
	keyFile = cmp.Or(keyFile, filepath.Join(dataDir, datadir.KeyFile))
	if warning := keyWarning(dataDir, keyFile); warning != "" {
		return errors.New(warning)
	}

	_, err := os.Lstat(keyFile)
	if errors.Is(err, os.ErrNotExist) && isInside(dataDir, keyFile) {
		return fmt.Errorf("the pseudonym key must be outside the data directory, or no backup "+
			"can be restored once that is lost: set --pseudonym-key-file to the cluster's key. A "+
			"new standalone replica creates the file, as with --pseudonym-key-file %s",
			wording.ShellQuote(keyPathBeside(dataDir)))
	}
	return nil
}

// KeyWarning returns the commands that move the pseudonym key, and the reason, while the key is
// inside the data directory. Otherwise it returns an empty string.
func (n *Node) KeyWarning() string {
	if n.options.InMemory {
		return ""
	}
	return keyWarning(n.options.DataDir, n.options.PseudonymKeyFile)
}

// keyWarning implements Node.KeyWarning. Its commands leave a link behind, so that they need
// neither a restart nor a new setting. They never overwrite a file, which may be another key.
func keyWarning(dataDir, keyFile string) string {
	if _, err := os.Stat(keyFile); err != nil || !isInside(dataDir, keyFile) {
		return ""
	}

	return fmt.Sprintf(`the pseudonym key is in the data directory, so no backup can be restored `+
		`once that is lost. Copy the key to another machine, apart from the backups. Then move `+
		`it on the replica's machine, preferably to another persistent disk:

  mv -n %s %s
  ln -s %[2]s %[1]s

Instead of the link, you can restart the replica with --pseudonym-key-file`,
		wording.ShellQuote(realPath(keyFile)), wording.ShellQuote(keyPathBeside(dataDir)))
}

// keyPathBeside returns a path for the key that is outside a data directory, and that no other
// replica uses.
func keyPathBeside(dataDir string) string { return realPath(dataDir) + "-pseudonym.key" }

// isInside reports whether a path leads into a directory.
func isInside(dir, path string) bool {
	relative, err := filepath.Rel(realPath(dir), realPath(path))
	return err == nil && filepath.IsLocal(relative)
}

// realPath returns an absolute path without symbolic links. The file doesn't have to exist.
func realPath(path string) string {
	path = absolutePath(path)
	if resolved, err := filepath.EvalSymlinks(path); err == nil {
		return resolved
	}

	parent := filepath.Dir(path)
	if parent == path {
		return path
	}
	return filepath.Join(realPath(parent), filepath.Base(path))
}
