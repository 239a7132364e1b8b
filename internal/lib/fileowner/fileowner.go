// Package fileowner sets the owner of new files, so that the server's user can read files that an
// operator creates as root.
package fileowner

import (
	"io/fs"
	"os"
	"path/filepath"
)

// Keep copies the owner and group of a replaced file to f.
func Keep(f *os.File, of fs.FileInfo) error {
	now, err := f.Stat()
	if err != nil {
		return err
	}
	user, group := Of(of)
	if ownUser, ownGroup := Of(now); user == ownUser && group == ownGroup {
		return nil
	}
	return f.Chown(user, group)
}

// Inherit gives a new file its directory's group, and its directory's owner if the process runs as
// root. Errors are ignored.
func Inherit(f *os.File) {
	dir, err := os.Stat(filepath.Dir(f.Name()))
	if err != nil {
		return
	}
	user, group := Of(dir)
	if os.Geteuid() != 0 {
		user = -1 // leave the owner unchanged
	}
	_ = f.Chown(user, group)
}
