package benchcmd_test

import (
	"crypto/x509"
	"net"
	"net/netip"
	"path/filepath"
	"testing"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/testca"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/internal/test/testnet"
)

func TestReachPlaintextSidecarFromTLSReplica(t *testing.T) {
	testlong.Skip(t)
	replica := testnet.FreeAddress(t)
	files := testca.New(t).Issue(t, "replica", func(c *x509.Certificate) {
		c.IPAddresses = []net.IP{netip.MustParseAddrPort(replica).Addr().AsSlice()}
	})
	clitest.Plain.ReplicaAt(t, replica, filepath.Join(t.TempDir(), "data"),
		"--tls-cert", files.Cert, "--tls-key", files.Key)
	port := testnet.FreeAddress(t)
	sidecar := clitest.Plain.Sidecar(t, replica, "--upstream-tls-ca", files.CA, "--listen", port)

	got := runBench(t, shortRun("--scenario", "withdraw", "--rate", "50", "--addr", replica,
		"--ca", files.CA, "--reach", sidecar.Addr+","+port+","+replica,
		"--require", "last-allow<10s")...)
	if got.Code != cli.ExitDone {
		t.Errorf("bench --reach = %+v, want success", got)
	}
}
