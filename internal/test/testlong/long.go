// Package testlong keeps slow tests, and tests that need a program other than Go, out of a plain
// go test. The environment variable LONG turns them on:
//
//	go test                 # the quick suite
//	LONG=1 go test          # every test, at full length
//	LONG=1 go test -short   # most tests, at reduced length: the race and nightly runs
//
// Benchmarks ignore LONG, and use [testing.Short].
package testlong

import (
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
)

// Skip skips the test unless LONG is set.
func Skip(tb testing.TB) {
	tb.Helper()
	if !enabled() {
		tb.Skip("slow, or needs another program: set LONG=1")
	}
}

// SkipUnlessFull is like [Skip], but also skips the test with -short.
func SkipUnlessFull(tb testing.TB) {
	tb.Helper()
	if !Full() {
		tb.Skip("slow, or needs another program: set LONG=1, and omit -short")
	}
}

// Full reports whether tests run at full length: LONG is set, and -short isn't.
func Full() bool { return enabled() && !testing.Short() }

func enabled() bool {
	if os.Getenv("LONG") == "" {
		return false
	}
	dependOnModule()
	return true
}

// packageDir is the working directory before any test changes it.
var packageDir, _ = os.Getwd()

// dependOnModule makes any edit in the module invalidate the cached test result. Long tests build
// binaries and run scripts, and go test doesn't see the files that a child process reads. It does
// record the size and modification time of each file in a directory that the test lists.
var dependOnModule = sync.OnceFunc(func() {
	for dir := packageDir; dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		if _, err := os.Stat(filepath.Join(dir, "go.mod")); err == nil {
			listTree(dir)
			return
		}
	}
})

func listTree(root string) {
	_ = filepath.WalkDir(root, func(path string, entry fs.DirEntry, _ error) error {
		name := filepath.Base(path)
		isForeign := strings.HasPrefix(name, ".") || name == "node_modules"
		if path != root && isForeign && entry.IsDir() {
			return filepath.SkipDir
		}
		return nil
	})
}
