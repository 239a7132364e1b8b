// Package address reads the addresses of servers, so that each means the same to the command line,
// to sidecars and to the SDK.
package address

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"path/filepath"
	"slices"
	"strings"
)

// ErrInvalid is returned for an invalid address.
var ErrInvalid = errors.New("use host:port, unix:///path, dns:///host:port for all addresses of " +
	"a name, or several of them with commas between")

const (
	unixScheme = "unix:"
	dnsScheme  = "dns:///"
)

// Address is a unix socket, or a host with its port.
type Address struct {
	Socket     string // absolute path; empty for a host
	Host, Port string // a server without a host listens on all addresses of its machine
}

// Parse reads one address. A socket's path may be relative, with and without slashes before it.
func Parse(text string) (Address, error) {
	if path, found := strings.CutPrefix(text, unixScheme); found {
		path = strings.TrimPrefix(path, "//")
		absolute, err := filepath.Abs(path)
		if path == "" || err != nil {
			return Address{}, fmt.Errorf("%q has no socket path: %w", text, ErrInvalid)
		}
		return Address{Socket: absolute}, nil
	}
	host, port, err := net.SplitHostPort(strings.TrimPrefix(text, dnsScheme))
	if err != nil || port == "" || strings.Contains(host, "/") {
		return Address{}, fmt.Errorf("%q is not an address: %w", text, ErrInvalid)
	}
	//nolint:noctx // ports have names in a file
	if _, err := net.LookupPort("tcp", port); err != nil {
		return Address{}, fmt.Errorf("%q has no valid port: use a number up to 65535: %w", text,
			ErrInvalid)
	}
	return Address{Host: host, Port: port}, nil
}

// ParseList reads the addresses of one or several servers, with commas between. It returns each
// once. A comma may also end the list.
func ParseList(text string) (list []Address, err error) {
	text = strings.TrimSpace(text)
	for part := range strings.SplitSeq(strings.TrimSuffix(text, ","), ",") {
		a, err := Parse(strings.TrimSpace(part))
		if err != nil {
			return nil, err
		}
		if !slices.Contains(list, a) {
			list = append(list, a)
		}
	}
	return list, nil
}

// IsLocal reports whether only processes on this machine can connect to the address.
func (a Address) IsLocal() bool {
	if a.Socket != "" || a.Host == "localhost" {
		return true
	}
	ip, err := netip.ParseAddr(a.Host)
	return err == nil && ip.IsLoopback()
}

// String returns the address as Parse reads it.
func (a Address) String() string {
	if a.Socket != "" {
		return unixScheme + "//" + a.Socket
	}
	return net.JoinHostPort(a.Host, a.Port)
}
