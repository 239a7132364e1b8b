package sockowner

import (
	"errors"
	"net"

	"golang.org/x/sys/unix"
)

// peerUser returns the user who connected to a Unix socket.
func peerUser(fd int) (int, error) {
	peer, err := unix.GetsockoptXucred(fd, unix.SOL_LOCAL, unix.LOCAL_PEERCRED)
	if err != nil {
		return 0, err
	}
	return int(peer.Uid), nil
}

func lookupTCP(*net.TCPConn) (int, error) { return 0, errors.ErrUnsupported }
