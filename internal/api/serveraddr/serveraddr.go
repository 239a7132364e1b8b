// Package serveraddr parses server addresses for the CLI, sidecars and the SDK.
package serveraddr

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
	"a name, or a comma-separated list of these")

const (
	unixScheme = "unix:"
	dnsScheme  = "dns:///"
)

// Address is a unix socket, or a host with its port.
type Address struct {
	Socket     string // absolute path; empty for a host
	Host, Port string // an empty Host means listening on all interfaces
}

// Parse parses one address. A socket path may be relative, after either "unix:" or "unix://".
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
	//nolint:noctx // only reads /etc/services
	if _, err := net.LookupPort("tcp", port); err != nil {
		return Address{}, fmt.Errorf("%q has no valid port: use a number up to 65535: %w", text,
			ErrInvalid)
	}
	return Address{Host: host, Port: port}, nil
}

// ParseList parses a comma-separated list of addresses, and removes duplicates. A trailing comma is
// allowed.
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

// String formats the address in the syntax that Parse accepts.
func (a Address) String() string {
	if a.Socket != "" {
		return unixScheme + "//" + a.Socket
	}
	return net.JoinHostPort(a.Host, a.Port)
}
