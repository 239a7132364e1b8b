package localserver

import "syscall"

// attributes puts a process into its own group, and has the kernel kill it when this process ends.
func attributes() *syscall.SysProcAttr {
	return &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
}
