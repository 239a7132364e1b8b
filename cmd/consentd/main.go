// Consentd is a consent server and its command-line client.
//
// The serve command runs a replica, and the sidecar command runs a near cache. The other commands
// are gRPC clients and implement no legal rules. Data is written to standard output and messages to
// standard error, so they can be redirected separately. See cmd/README.md for the architecture.
package main

import (
	"os"

	"github.com/consentd/consentd/cmd/internal/cli/root"
)

// Set by the linker (see the Makefile).
var (
	version = "devel"
	commit  = "unknown"
)

func main() { os.Exit(root.Main(version, commit)) }
