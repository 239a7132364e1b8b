//go:build unix

package fileowner

import (
	"io/fs"
	"syscall"
)

// Of returns the ids of a file's owner and group, or -1 if they are unknown.
func Of(file fs.FileInfo) (user, group int) {
	if known, ok := file.Sys().(*syscall.Stat_t); ok {
		return int(known.Uid), int(known.Gid)
	}
	return -1, -1
}
