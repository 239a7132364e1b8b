package servecmd

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/testca"
	"github.com/consentd/consentd/internal/test/testnet"
)

// The status shows the Raft port, so operators copy it into --addr.
func TestRaftPortInAddr(t *testing.T) {
	t.Parallel()
	own, other := testca.New(t).Issue(t, "n1"), testca.New(t).Issue(t, "n1")
	for port, peerFlags := range map[string][]string{
		"plaintext": nil,
		"TLS": {
			"--peer-tls-cert", own.Cert, "--peer-tls-key", own.Key, "--peer-tls-ca", own.CA,
		},
	} {
		raft := testnet.FreeAddress(t)
		clitest.Plain.Replica(t, filepath.Join(t.TempDir(), "data"), append(peerFlags,
			"--node-id", "n1", "--raft-listen", raft, "--bootstrap-expect", "1")...)

		for _, flags := range [][]string{
			nil,
			{"--ca", own.CA, "--server-name", "n1"},
			{"--ca", own.CA},
			{"--ca", other.CA, "--server-name", "n1"},
		} {
			got := clitest.Ask(t, raft, append([]string{"cluster", "status"}, flags...)...)
			if got.Code != cli.ExitFailed || !strings.Contains(got.Stderr, "not --raft-listen") {
				t.Errorf("cluster status %q at a %s Raft port = %+v, want an error that names "+
					"the port", flags, port, got)
			}
		}
	}
}
