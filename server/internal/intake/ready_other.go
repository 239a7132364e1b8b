//go:build !linux

package intake

import "net"

// withReadOnReady returns c, because gRPC releases idle read buffers only on Linux.
func withReadOnReady(c *conn) net.Conn { return c }
