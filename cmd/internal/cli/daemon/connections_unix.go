//go:build unix

package daemon

import (
	"errors"
	"io/fs"
	"log/slog"
	"net"
	"syscall"
	"time"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/internal/lib/logs"
)

// reservedDescriptors is the number of file descriptors reserved for files and peer connections,
// capped at half of the limit. Probes may use half of the reserve, since a failed probe gets the
// process killed.
const reservedDescriptors = 1024

// limitedListener rejects connections that would use reserved descriptors.
type limitedListener struct {
	net.Listener
	forProbes bool
	log       *slog.Logger
	warnings  *logs.Limiter
}

func limitConnections(l net.Listener, forProbes bool, log *slog.Logger) net.Listener {
	return &limitedListener{l, forProbes, log, logs.NewLimiter(time.Minute, time.Now)}
}

// Accept implements net.Listener. It retries after errors such as EMFILE, unless the listener is
// closed or its socket file was removed.
func (l *limitedListener) Accept() (net.Conn, error) {
	for {
		conn, err := l.Listener.Accept()
		if errors.Is(err, net.ErrClosed) || errors.Is(err, fs.ErrNotExist) {
			return nil, err
		}

		var limit syscall.Rlimit
		_ = syscall.Getrlimit(syscall.RLIMIT_NOFILE, &limit) // fails only for unknown resources
		kept := min(reservedDescriptors, limit.Cur/2)
		if l.forProbes {
			kept /= 2
		}

		switch {
		case hasDescriptorBelow(conn, limit.Cur-kept):
			return conn, nil
		case err == nil:
			_ = conn.Close() // reject the connection
			err = errors.New("too many client connections")
		default:
			time.Sleep(100 * time.Millisecond)
		}

		if l.warnings.Allow("") {
			l.log.Warn("refusing connections", "address", l.Addr().String(), "error", err,
				"most_connections", busiestClients(int(min(limit.Cur, 1<<20))), "hint", "let these "+
					"clients reuse connections, or raise the limit of open files (LimitNOFILE, ulimit)")
		}
	}
}

// hasDescriptorBelow reports whether conn's file descriptor is below limit. conn may be nil. The
// kernel assigns the lowest free descriptor, so all lower ones are in use.
func hasDescriptorBelow(conn net.Conn, limit uint64) (isBelow bool) {
	socket, ok := conn.(syscall.Conn)
	if !ok {
		return false
	}
	raw, err := socket.SyscallConn()
	if err != nil {
		return false
	}

	_ = raw.Control(func(fd uintptr) { isBelow = uint64(fd) < limit })
	return isBelow
}

// busiestClients returns the three addresses with the most connections.
func busiestClients(descriptors int) []string {
	connections := map[string]int{}
	for fd := range descriptors {
		switch peer, _ := syscall.Getpeername(fd); peer := peer.(type) { // nil for files
		case *syscall.SockaddrInet4:
			connections[net.IP(peer.Addr[:]).String()]++
		case *syscall.SockaddrInet6:
			connections[net.IP(peer.Addr[:]).String()]++
		case *syscall.SockaddrUnix:
			connections["unix sockets"]++
		}
	}
	clients := cli.ByCount(connections)
	return clients[:min(3, len(clients))]
}
