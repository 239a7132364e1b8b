// Package rawconn reads and writes sockets without telling Go's scheduler about the system calls.
//
// In an idle process, the runtime's monitor thread (sysmon) sleeps. An ordinary system call wakes
// it in case the call blocks, and it then polls every 20 µs. That takes a quarter of the CPU time
// of a server or client that handles one request at a time. Calls on non-blocking sockets don't
// need this monitoring. Waiting, deadlines and Close still use Go's poller.
//
// Trade-off: sysmon also preempts goroutines, so after an idle period, preemption doesn't resume
// until the next timer or ordinary system call.
package rawconn

import "net"

// Listener wraps the connections that it accepts.
type Listener struct{ net.Listener }

// Accept implements net.Listener.
func (l Listener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	return Wrap(c), err
}
