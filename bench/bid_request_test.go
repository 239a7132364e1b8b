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

// BenchmarkBidRequest compares an ad server's check with a Redis GET over TLS. The clients have a
// token. The Go SDK calls three replicas, and Java and Node call one of them. These two are also
// compared without TLS. Half of the ids have a record, and no alias has one.
//
// It has the requirements of BenchmarkRedis.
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
	redis := startRedis(b, anyCPU, ids, "--tls-port", fmt.Sprint(redisAddress.Port()),
		"--tls-cert-file", files.Cert, "--tls-key-file", files.Key, "--tls-auth-clients", "no")
	redisWithTLS := "rediss://" + redisAddress.String()
	pool := startSecuredPool(b, issue, ids)

	b.Run("go", func(b *testing.B) {
		compareGoBids(launchDriver(b, "go", anyCPU, ids, permission, files.CA), pool, redisWithTLS)
	})

	bidFile := writeBids(b, ids)
	for _, language := range []string{"java", "node"} {
		b.Run(language, func(b *testing.B) {
			d := launchDriver(b, language, anyCPU, ids, "ads", files.CA)
			check := driverCall{Way: "bid", TokenFile: pool.tokenFile, BidFile: bidFile}

			check.URL = "https://" + pool.httpAddress
			b.Run("https", func(b *testing.B) { compareHTTPBids(d.in(b), check, redisWithTLS) })
			check.URL = "http://" + pool.httpAddress
			b.Run("http", func(b *testing.B) { compareHTTPBids(d.in(b), check, redis.tcp) })
		})
	}
}

func compareGoBids(d *driver, pool securedPool, redisURL string) {
	for _, test := range []struct {
		way            string
		callers, calls int
	}{
		{"bid", 1, 500}, {"bid", 64, 4000},
		{"consistent-bid", 1, 200}, {"consistent-bid", 64, 2000},
	} {
		d.b.Run(fmt.Sprintf("%s/callers=%d", test.way, test.callers), func(b *testing.B) {
			check := driverCall{
				Way: test.way, URL: pool.addresses, Callers: test.callers, TokenFile: pool.tokenFile,
			}
			get := driverCall{Way: "redis", URL: redisURL, Callers: test.callers}
			d.in(b).compare("redis", test.calls, check, get)
		})
	}
}

func compareHTTPBids(d *driver, check driverCall, redisURL string) {
	for _, test := range []struct{ callers, calls int }{{64, 4000}, {1, 500}} {
		d.b.Run(fmt.Sprintf("callers=%d", test.callers), func(b *testing.B) {
			check.Callers = test.callers
			get := driverCall{Way: "redis", URL: redisURL, Callers: test.callers}
			d.in(b).compare("redis", test.calls, check, get)

			// A lone caller runs the same client code, which the JIT has now compiled.
			d.warmupTurns = warmupTurns["go"]
		})
	}
}

// writeBids writes the requests of the Go driver to a file, and returns its path. The first line
// has the bidders. Each further line has an id's alias, its TC string, and the number of allowed
// bidders.
func writeBids(b *testing.B, ids []string) string {
	b.Helper()
	visitors := bid.NewVisitors()

	var text strings.Builder
	fmt.Fprintln(&text, strings.Trim(fmt.Sprint(visitors.Allowed(true)), "[]"))
	for i, id := range ids {
		acceptsAll := i%2 == 0
		q := visitors.Question(id, uint64(i), acceptsAll)
		allowed := len(visitors.Allowed(acceptsAll))
		fmt.Fprintln(&text, (*q.AlsoKnownAs)[0], q.Signals.TCString, allowed)
	}
	return writeTemp(b, text.String())
}

func writeTemp(b *testing.B, text string) string {
	b.Helper()
	path := filepath.Join(b.TempDir(), "file")
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		b.Fatal(err)
	}
	return path
}

// securedPool says how to reach the replicas of startSecuredPool.
type securedPool struct {
	addresses   string // for gRPC
	httpAddress string // of the first replica
	tokenFile   string
}

// startSecuredPool starts three replicas with TLS, authentication and the policy for bid requests.
// It writes records for the ids at even indexes.
func startSecuredPool(
	b *testing.B, issue func(name string) *testca.Files, ids []string,
) securedPool {
	b.Helper()
	token := callers.NewToken()
	callersFile := writeTemp(b, "callers: {adserver: {roles: [check, record, policy], "+
		"token_sha256: "+callers.HashToken(token)+"}}")

	replicas := newProcesses(b, 3)
	for _, p := range replicas {
		files := issue(p.Name)
		p.Args = append(p.Args, "--callers", callersFile,
			"--tls-cert", files.Cert, "--tls-key", files.Key,
			"--peer-tls-cert", files.Cert, "--peer-tls-key", files.Key, "--peer-tls-ca", files.CA)
	}
	httpAddress := testnet.FreeAddress(b)
	replicas[0].Args = append(replicas[0].Args, "--http-listen", httpAddress)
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
	return securedPool{
		addresses:   strings.Join(consentdCluster(replicas).addresses(), ","),
		httpAddress: httpAddress,
		tokenFile:   writeTemp(b, token),
	}
}
