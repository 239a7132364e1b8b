// Consentd-sidecar is a standalone binary for 'consentd sidecar'. It is smaller than consentd,
// because it omits the replica and all other commands.
package main

import (
	"os"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/cmd/internal/cli/sidecarcmd"
)

// Set by the linker (see tools/packages).
var version, commit = "devel", "unknown"

func main() { os.Exit(cli.Main(sidecarcmd.NewRoot, cli.NewVersion(version, commit))) }
