package transport

import (
	"crypto/x509"
	"net"
	"net/url"
	"testing"
	"time"

	"github.com/consentd/consentd/server/callers"
	"go.uber.org/goleak"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func must[T any](tb testing.TB) func(T, error) T {
	tb.Helper()
	return func(v T, err error) T {
		tb.Helper()
		if err != nil {
			tb.Fatal(err)
		}
		return v
	}
}

// TestCertificateFollowsTheFile checks that a connection's caller is looked up again when the
// callers file changes.
func TestCertificateFollowsTheFile(t *testing.T) {
	const name = "spiffe://shop.example/crm"
	parse := func(text string) *callers.List {
		return must[*callers.List](t)(callers.Parse([]byte(text), time.Now()))
	}
	conn := &ConnInfo{
		certificate: &x509.Certificate{URIs: []*url.URL{must[*url.URL](t)(url.Parse(name))}},
	}

	if conn.CallerIn(parse(`callers: {crm: {certificate: "`+name+`", roles: [check]}}`)) == nil {
		t.Fatal("CallerIn(list with crm) = nil, want crm")
	}
	if caller := conn.CallerIn(parse("callers: {}")); caller != nil {
		t.Errorf("CallerIn(empty list) = %s, want nil", caller.Name)
	}
}

// TestLocalAddresses checks which addresses count as local and may therefore send a token without
// TLS.
func TestLocalAddresses(t *testing.T) {
	for addr, want := range map[net.Addr]bool{
		&net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)}: true,
		&net.UnixAddr{Net: "unix"}:               true,
		&net.TCPAddr{IP: net.IPv4(192, 0, 2, 1)}: false,
	} {
		if got := (HTTPIdentity{}).IsLocal(addr); got != want {
			t.Errorf("IsLocal(%s %s) = %t, want %t", addr.Network(), addr, got, want)
		}
	}
}
