package sockowner

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"os"

	"golang.org/x/sys/unix"
)

// peerUser returns the user who connected to a Unix socket.
func peerUser(fd int) (int, error) {
	peer, err := unix.GetsockoptUcred(fd, unix.SOL_SOCKET, unix.SO_PEERCRED)
	if err != nil {
		return 0, err
	}
	return ownIDs().user(peer.Uid)
}

// lookupTCP finds the client's socket with sock_diag(7), which takes constant time. /proc/net/tcp
// would list all sockets of the machine for each lookup, and can skip some while others close.
func lookupTCP(conn *net.TCPConn) (int, error) {
	client, hasClient := conn.RemoteAddr().(*net.TCPAddr)
	server, hasServer := conn.LocalAddr().(*net.TCPAddr)
	if !hasClient || !hasServer {
		return 0, errNoClient
	}

	found, err := query(requestFor(client, server))
	switch {
	case errors.Is(err, unix.ENOENT):
		return 0, explainMissing()
	case errors.Is(err, unix.EAFNOSUPPORT), errors.Is(err, unix.EPROTONOSUPPORT),
		errors.Is(err, os.ErrPermission):
		// The kernel lacks sock_diag, or a sandbox forbids it.
		return 0, errors.ErrUnsupported
	case err != nil:
		return 0, err
	}

	// A closed socket lingers without an inode, and reports root as its owner. Once it is gone, the
	// kernel returns any socket that listens on the client's port.
	if found.Inode == 0 || found.State == unix.BPF_TCP_LISTEN {
		return 0, errNoClient
	}
	return ownIDs().user(found.UID)
}

// explainMissing returns the cause of an ENOENT, which the kernel returns both for a missing socket
// and if it lacks sock_diag for TCP. Only in the second case does it also fail an empty listing.
func explainMissing() error {
	listing := newRequest(unix.AF_INET)
	listing.Header.Flags |= unix.NLM_F_DUMP

	if _, err := query(listing); errors.Is(err, unix.ENOENT) {
		return errors.ErrUnsupported
	}
	return errNoClient
}

// socketID is struct inet_diag_sockid. Ports and addresses are in network byte order.
type socketID struct {
	SourcePort, DestinationPort [2]byte
	Source, Destination         [16]byte
	Interface                   uint32
	Cookie                      uint64
}

// anyCookie is INET_DIAG_NOCOOKIE in both halves of a cookie.
const anyCookie = ^uint64(0)

// request is a netlink message with a struct inet_diag_req_v2.
type request struct {
	Header           unix.NlMsghdr
	Family, Protocol uint8
	_                [2]byte
	States           uint32 // the states that a listing includes
	ID               socketID
}

// socketInfo is struct inet_diag_msg.
type socketInfo struct {
	Family, State uint8
	_             [2]byte
	ID            socketID
	_             [3]uint32
	UID, Inode    uint32
}

func newRequest(family uint8) request {
	return request{
		Header: unix.NlMsghdr{
			Len:   uint32(binary.Size(request{})),
			Type:  unix.SOCK_DIAG_BY_FAMILY,
			Flags: unix.NLM_F_REQUEST,
		},
		Family:   family,
		Protocol: unix.IPPROTO_TCP,
		ID:       socketID{Cookie: anyCookie},
	}
}

// requestFor returns the request for the socket that is connected from source to destination.
func requestFor(source, destination *net.TCPAddr) request {
	// The kernel files an IPv6 socket with IPv4-mapped addresses under its IPv4 addresses.
	r := newRequest(unix.AF_INET)
	from, to := source.IP.To4(), destination.IP.To4()
	if from == nil {
		r.Family = unix.AF_INET6
		from, to = source.IP, destination.IP
	}

	copy(r.ID.Source[:], from)
	copy(r.ID.Destination[:], to)
	binary.BigEndian.PutUint16(r.ID.SourcePort[:], uint16(source.Port))
	binary.BigEndian.PutUint16(r.ID.DestinationPort[:], uint16(destination.Port))
	return r
}

// query sends a request to the kernel, and returns the socket in its response, if there is one.
func query(r request) (socketInfo, error) {
	fd, err := unix.Socket(unix.AF_NETLINK, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC,
		unix.NETLINK_SOCK_DIAG)
	if err != nil {
		return socketInfo{}, fmt.Errorf("opening a netlink socket: %w", err)
	}
	netlink := os.NewFile(uintptr(fd), "netlink")
	defer netlink.Close() //nolint:errcheck // nothing is buffered

	if err := binary.Write(netlink, binary.NativeEndian, r); err != nil {
		return socketInfo{}, err
	}
	response := make([]byte, os.Getpagesize())
	if _, err := netlink.Read(response); err != nil {
		return socketInfo{}, err
	}
	return decode(response)
}

// decode returns the socket or the error in the kernel's response.
func decode(response []byte) (found socketInfo, err error) {
	var header unix.NlMsghdr
	size, err := binary.Decode(response, binary.NativeEndian, &header)
	if err != nil {
		return found, err
	}

	body := response[size:]
	if header.Type == unix.SOCK_DIAG_BY_FAMILY {
		_, err := binary.Decode(body, binary.NativeEndian, &found)
		return found, err
	}

	// NLMSG_ERROR and NLMSG_DONE both begin with a negated errno.
	if errno := -int32(binary.NativeEndian.Uint32(body)); errno != 0 {
		return found, unix.Errno(errno)
	}
	return found, nil
}
