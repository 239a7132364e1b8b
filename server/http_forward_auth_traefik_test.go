//go:build extra

package server

import (
	"os/exec"
	"strings"
	"testing"
)

// TestTraefik runs the Traefik example with the static configuration documented in the example
// file.
func TestTraefik(t *testing.T) {
	if _, err := exec.LookPath("traefik"); err != nil {
		t.Fatal("traefik not found in PATH: install it from conda-forge, as \".ci/run extra\" does")
	}

	proxyExample{
		file:   "traefik.yaml",
		around: "EXAMPLE",
		command: []string{
			"traefik", "--global.checknewversion=false", "--global.sendanonymoususage=false",
			"--entrypoints.web.address=:80", "--entrypoints.consent.address=127.0.0.1:7439",
			"--ping.manualrouting=true", "--providers.file.filename",
		},
		local: func(address, fallback string) []string {
			// The example connects to its fallback on localhost, so only the port is replaced.
			host, port, _ := strings.Cut(fallback, ":")
			return []string{"=:80", "=" + address, ":7439", ":" + port, "shop.example", host}
		},
	}.test(t)
}
