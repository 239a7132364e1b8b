//go:build !linux

package localserver

import "syscall"

func attributes() *syscall.SysProcAttr { return &syscall.SysProcAttr{} }
