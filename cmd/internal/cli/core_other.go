//go:build !unix

package cli

// preventCoreDump is a no-op on platforms where Go programs don't dump core.
func preventCoreDump() {}
