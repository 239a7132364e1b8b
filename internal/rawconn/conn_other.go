//go:build !linux || race

package rawconn

import "net"

// Wrap returns the connection unchanged. Raw system calls are stable only on Linux, and they would
// hide the ordering of writes and reads from the race detector.
func Wrap(c net.Conn) net.Conn { return c }
