package datadir

import (
	"errors"
	"io/fs"
	"os"
	"slices"
	"strings"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// privateMode is the mode of the directories inside a data directory. It protects their files,
// which Pebble creates readable for everybody, even if the data directory itself is open.
const privateMode = 0o700

// privateFS creates all directories with privateMode.
type privateFS struct{ vfs.FS }

func (p privateFS) MkdirAll(dir string, _ os.FileMode) error {
	return p.FS.MkdirAll(dir, privateMode)
}

func (p privateFS) Unwrap() vfs.FS { return p.FS }

// MakePrivate gives privateMode to the existing directories of the databases. It continues after an
// error, and leaves all other directories alone, such as a volume's lost+found.
func (d *Dir) MakePrivate() error {
	if vfs.Root(d.fs) != vfs.Default {
		return nil // an in-memory file system has no modes
	}

	// A replica that runs as root must not follow a symlink that the directory's owner has planted.
	root, err := os.OpenRoot(d.path)
	if err != nil {
		return err
	}
	defer root.Close() //nolint:errcheck // read-only

	var failures []error
	restrict := func(path string, entry fs.DirEntry, err error) error {
		top, _, _ := strings.Cut(path, "/")
		switch {
		case err != nil:
			failures = append(failures, err)
		case path == "." || !entry.IsDir():
		case slices.Contains(databases, top):
			failures = append(failures, root.Chmod(path, privateMode))
		default:
			return fs.SkipDir
		}
		return nil
	}
	_ = fs.WalkDir(root.FS(), ".", restrict) // restrict collects the errors
	return errors.Join(failures...)
}
