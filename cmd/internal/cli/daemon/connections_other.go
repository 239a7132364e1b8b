//go:build !unix

package daemon

import (
	"log/slog"
	"net"
)

func limitConnections(l net.Listener, _ bool, _ *slog.Logger) net.Listener { return l }
