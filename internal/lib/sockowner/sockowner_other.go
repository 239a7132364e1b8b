//go:build !linux && !darwin

package sockowner

import (
	"errors"
	"net"
)

func peerUser(int) (int, error) { return 0, errors.ErrUnsupported }

func lookupTCP(*net.TCPConn) (int, error) { return 0, errors.ErrUnsupported }
