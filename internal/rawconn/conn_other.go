//go:build !linux || race

package rawconn

import "net"

// Wrap returns the connection unchanged. Only Linux has stable raw system calls, and the race
// detector learns from the ordinary ones that a write happens before its read.
func Wrap(c net.Conn) net.Conn { return c }
