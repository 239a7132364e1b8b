//go:build linux

package bench_test

import (
	"crypto/x509"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/consentd/consentd/bench/internal/bid"
	"github.com/consentd/consentd/client"
	"github.com/consentd/consentd/internal/test/testads"
	"github.com/consentd/consentd/internal/test/testca"
	"github.com/consentd/consentd/internal/test/testnet"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/server/callers"
)

// BenchmarkBidRequest compares an ad server's check with a Redis GET over TLS. The Go SDK calls
// three replicas with TLS and a token. Half of the ids have a record, and no alias has one.
func BenchmarkBidRequest(b *testing.B) {
	if testing.Short() {
		b.Skip("skipping in short mode: starts a cluster")
	}
	redisAddress := netip.MustParseAddrPort(testnet.FreeAddress(b))
	ca := testca.New(b)
	issue := func(name string) *testca.Files {
		return ca.Issue(b, name, func(c *x509.Certificate) {
			c.IPAddresses = []net.IP{redisAddress.Addr().AsSlice()} // all servers share this host
		})
	}

	ids := testads.IDFormats[0].IDs(languageSubjects)
	files := issue("redis")
	startRedis(b, anyCPU, ids, "--tls-port", fmt.Sprint(redisAddress.Port()),
		"--tls-cert-file", files.Cert, "--tls-key-file", files.Key, "--tls-auth-clients", "no")
	pool, tokenFile := startSecuredPool(b, issue, ids)
	d := launchDriver(b, "go", anyCPU, ids, permission, files.CA)

	for _, test := range []struct {
		way            string
		callers, calls int
	}{
		{"bid", 1, 500}, {"bid", 64, 4000},
		{"consistent-bid", 1, 200}, {"consistent-bid", 64, 2000},
	} {
		b.Run(fmt.Sprintf("%s/callers=%d", test.way, test.callers), func(b *testing.B) {
			check := driverCall{
				Way: test.way, URL: pool, Callers: test.callers, TokenFile: tokenFile,
			}
			get := driverCall{
				Way: "redis", URL: "rediss://" + redisAddress.String(), Callers: test.callers,
			}
			d.in(b).compare("redis", test.calls, check, get)
		})
	}
}

// startSecuredPool starts three replicas with TLS, authentication and the policy for bid requests.
// It writes records for the ids at even indexes, and returns the addresses and a token.
func startSecuredPool(
	b *testing.B, issue func(name string) *testca.Files, ids []string,
) (addresses, tokenFile string) {
	b.Helper()
	write := func(text string) string {
		path := filepath.Join(b.TempDir(), "file")
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			b.Fatal(err)
		}
		return path
	}
	token := callers.NewToken()
	callersFile := write("callers: {adserver: {roles: [check, record, policy], token_sha256: " +
		callers.HashToken(token) + "}}")

	replicas := newProcesses(b, 3)
	for _, p := range replicas {
		files := issue(p.Name)
		p.Args = append(p.Args, "--callers", callersFile,
			"--tls-cert", files.Cert, "--tls-key", files.Key,
			"--peer-tls-cert", files.Cert, "--peer-tls-key", files.Key, "--peer-tls-ca", files.CA)
	}
	startAll(replicas)

	// A replica accepts local callers without TLS.
	for _, p := range replicas {
		conn, err := client.Connect(p.address, client.ConnOptions{Token: token})
		if err != nil {
			b.Fatal(err)
		}
		b.Cleanup(func() { _ = conn.Close() })
		p.records = consentv1.NewRecordServiceClient(conn)
		p.policies = consentv1.NewPolicyServiceClient(conn)
	}

	applyPolicy(replicas, bid.Policy("notice: {current: 3, min_material: 0}\npurposes:\n"+
		"  newsletter: {channels: {email: {bases: [consent], double_opt_in: true}}}\n"))
	replicas[0].allowEven(b, ids)
	return strings.Join(consentdCluster(replicas).addresses(), ","), write(token)
}
