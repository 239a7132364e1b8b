package cluster

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/consentd/consentd/cluster/internal/backups"
	"github.com/consentd/consentd/cluster/internal/datadir"
	"github.com/consentd/consentd/internal/lib/wording"
)

// A backup is useless without the pseudonym key, so the key must survive the loss of the data
// directory. Only the file's real location matters, and not the setting that names it.

// CheckKeyLocation returns an error with the remedy if the pseudonym key is inside the data
// directory, or if a new replica would create it there. An empty keyFile selects the default.
func CheckKeyLocation(dataDir, keyFile string) error {
	keyFile = keyPathOrDefault(dataDir, keyFile)
	if warning := keyWarning(dataDir, keyFile); warning != "" {
		return errors.New(warning)
	}

	_, err := os.Lstat(keyFile)
	wouldCreateInside := errors.Is(err, os.ErrNotExist) && isInside(dataDir, keyFile)
	if !wouldCreateInside {
		return nil
	}
	if err := checkNoMovedKey(dataDir, keyFile); err != nil {
		return err
	}

	return errors.New("the pseudonym key must be outside the data directory, or no backup " +
		"can be restored once that is lost: set --pseudonym-key-file to the cluster's key, on a " +
		"persistent disk. A new standalone replica creates that file")
}

// checkNoMovedKey returns an error if a key was moved out of the data directory, as keyWarning
// advises. The link to that key is lost with the data. A replica that then created the missing
// keyFile would pass for a new one, and would allow everybody who has objected.
func checkNoMovedKey(dataDir, keyFile string) error {
	moved, _ := keyPathsBeside(dataDir)
	if len(moved) == 0 {
		return nil
	}

	return fmt.Errorf("%w: %s is missing, but there is a key next to the data directory, so the "+
		"data may be lost: set --pseudonym-key-file to %s. Then mount the data volume, or "+
		"restore a backup. To start over without the opt-outs, move that key elsewhere",
		datadir.ErrKeyUnusable, keyFile, strings.Join(moved, " or "))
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
// no restart. They never overwrite a file, which may be another key.
func keyWarning(dataDir, keyFile string) string {
	if _, err := os.Stat(keyFile); err != nil || !isInside(dataDir, keyFile) {
		return ""
	}

	_, free := keyPathsBeside(dataDir)
	target, where := wording.ShellQuote(free), ", preferably to another persistent disk"

	// The parent of a mount point may be a container's temporary file system, which would take the
	// only key with it. The shell refuses to run these commands until the variable is set.
	if !backups.IsSameDisk(dataDir, filepath.Dir(free)) {
		target = `"${NEW_KEY_FILE:?}"`
		where = ", with NEW_KEY_FILE set to an unused absolute path on another persistent volume"
	}

	return fmt.Sprintf(`the pseudonym key is in the data directory, so no backup can be restored `+
		`once that is lost. Copy the key to another machine, apart from the backups. Then move `+
		`it on the replica's machine%s. The commands may need root:

  mv -n %s %s
  ln -s %[3]s %[2]s

The link would be lost with the data, so set --pseudonym-key-file to the new path at the next `+
		`restart`, where, wording.ShellQuote(realPath(keyFile)), target)
}

// minKeyPaths is the number of paths that keyPathsBeside always examines, because an operator may
// have deleted the keys with lower numbers.
const minKeyPaths = 100

// keyPathsBeside examines the paths for a key that are next to a data directory, and that no other
// replica uses: DIR-pseudonym.key, DIR-pseudonym-2.key, and so on. It returns the paths that exist,
// and the first free path.
func keyPathsBeside(dataDir string) (taken []string, free string) {
	prefix := realPath(dataDir) + "-pseudonym"
	for number := 1; number <= minKeyPaths || free == ""; number++ {
		path := prefix + ".key"
		if number > 1 {
			path = fmt.Sprintf("%s-%d.key", prefix, number)
		}

		if _, err := os.Lstat(path); err == nil {
			taken = append(taken, path)
		} else {
			free = cmp.Or(free, path)
		}
	}
	return taken, free
}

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
