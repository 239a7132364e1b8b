// Package rawconn reads and writes sockets without telling Go's scheduler about the system calls.
//
// In an idle process, the scheduler's monitor thread sleeps. An ordinary system call wakes it, in
// case the call blocks, and the monitor then polls every 20 µs. For a server or client with one
// request at a time, that is a quarter of the CPU time. A call on a non-blocking socket never
// blocks, so it needs no monitor. Waiting, deadlines and Close still use Go's poller.
//
// The monitor also preempts goroutines. So after an idle period, preemption resumes only with the
// process's next timer or ordinary system call.
package rawconn

import "net"

// Listener wraps the connections that it accepts.
type Listener struct{ net.Listener }

// Accept implements net.Listener.
func (l Listener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	return Wrap(c), err
}
