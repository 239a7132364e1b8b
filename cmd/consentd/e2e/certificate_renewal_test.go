package e2e

import (
	"crypto/x509"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"

	"github.com/consentd/consentd/internal/lib/certs"
	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/testca"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/internal/test/testwait"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// TestCertificateRenewalUnderLoad renews a cluster's certificate and sends writes and checks while
// the old certificate expires, which forces the replicas to reconnect. The clients don't retry.
func TestCertificateRenewalUnderLoad(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	ca := testca.New(t)
	nodes := func(c *x509.Certificate) { c.DNSNames = append(c.DNSNames, "n1", "n2", "n3") }
	expiry := time.Now().Add(40 * time.Second)
	files := ca.Issue(t, "consentd", nodes, func(c *x509.Certificate) { c.NotAfter = expiry })

	cluster := clitest.Plain.Cluster(t, 3, "--tls-cert", files.Cert, "--tls-key", files.Key,
		"--peer-tls-cert", files.Cert, "--peer-tls-key", files.Key, "--peer-tls-ca", files.CA)
	ca.IssueInto(t, files, "consentd", nodes)
	sidecar := clitest.Plain.Sidecar(t, strings.Join(cluster.Addrs(), ","),
		"--upstream-tls-ca", files.CA, "--upstream-tls-server-name=consentd")
	testwait.For(t, "the old certificate to be about to expire", func() bool {
		return time.Until(expiry) < time.Second
	})

	var clients sync.WaitGroup
	var done atomic.Bool
	defer clients.Wait()
	defer done.Store(true)
	for client, addr := range append(cluster.Addrs(), sidecar.Addr) {
		conn := clitest.Dial(t, addr)
		clients.Go(func() {
			for n := 0; !done.Load(); n++ {
				if err := withdrawAndCheck(t, conn, fmt.Sprint("user-", client, "-", n)); err != nil {
					t.Errorf("withdrawAndCheck(%s) = %v, want nil", addr, err)
					return
				}
			}
		})
	}

	// Connections are reverified once per refresh interval. Allow extra time to reconnect.
	testwait.For(t, "the old connections to be replaced", func() bool {
		return time.Since(expiry) > certs.RefreshInterval+2*time.Second
	})
	for _, member := range cluster.Members {
		member.WaitMetric(t, "consentd_peer_certificate_lifetime_seconds 7200")
	}
}

func withdrawAndCheck(t *testing.T, conn *grpc.ClientConn, id string) error {
	t.Helper()
	permissions := []string{"newsletter/email"}
	_, err := consentv1.NewRecordServiceClient(conn).WriteEvents(t.Context(),
		&consentv1.WriteEventsRequest{Events: []*consentv1.Event{{
			Subject: id, Kind: consentv1.EventKind_EVENT_KIND_WITHDRAWN,
			Scope: &consentv1.Scope{Permissions: permissions},
		}}})
	if err != nil {
		return err
	}

	_, err = consentv1.NewPermissionServiceClient(conn).Check(t.Context(),
		&consentv1.CheckRequest{Subject: id, Permissions: permissions})
	return err
}
