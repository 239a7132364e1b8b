//go:build !unix

package fileowner

import "io/fs"

// Of returns -1 for both ids, because new files inherit their permissions from the directory.
func Of(fs.FileInfo) (user, group int) { return -1, -1 }
