//go:build !unix

package testexec

import "os/exec"

// Group has no effect on systems without process groups.
type Group struct{}

// NewGroup returns a Group.
func NewGroup() *Group { return &Group{} }

// Add does nothing.
func (*Group) Add(*exec.Cmd) {}
