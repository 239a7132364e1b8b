package cli

import (
	"strings"
	"testing"

	"github.com/consentd/consentd/internal/api/serveraddr"
)

// TestUseOfTLS checks which addresses are dialed with TLS. Without credentials TLS is never used,
// because the server may not support it.
func TestUseOfTLS(t *testing.T) {
	token := ClientCredentials{Token: "token"}
	ca := ClientCredentials{}
	ca.files.CA = "ca.pem"
	for _, tt := range []struct {
		addr                string
		withNone, withToken bool
		withCA              bool
	}{
		{"unix:///run/consentd.sock", false, false, false},
		{"unix:///run/consentd.sock,10.0.0.1:7433", false, true, true},
		{"127.0.0.1:7433", false, false, true},
		{"[::1]:7433", false, false, true},
		{"localhost:7433", false, false, true},
		{"10.0.0.1:7433", false, true, true},
		{"consentd.example:7433", false, true, true},
		{"dns:///consentd.example:7433", false, true, true},
		{"localhost.example:7433", false, true, true},
	} {
		servers, err := serveraddr.ParseList(tt.addr)
		if err != nil {
			t.Fatal(err)
		}
		none := ClientCredentials{}
		if none.usesTLS(servers) != tt.withNone || token.usesTLS(servers) != tt.withToken ||
			ca.usesTLS(servers) != tt.withCA {
			t.Errorf("usesTLS(%s) with no credentials, a token, a CA = %t, %t, %t, want %t, %t, %t",
				tt.addr, none.usesTLS(servers), token.usesTLS(servers), ca.usesTLS(servers),
				tt.withNone, tt.withToken, tt.withCA)
		}
	}
}

// After a loss of quorum, gRPC reports the error from an arbitrary replica, which may be down or
// just not ready.
func TestLostQuorumNeedsNoNewServer(t *testing.T) {
	for _, message := range []string{
		"pickfirst: health check failure: connection active but health check failed. " +
			"status=NOT_SERVING",
		"dial tcp 127.0.0.1:7513: connect: connection refused",
	} {
		c := &Context{Addr: "127.0.0.1:7513,127.0.0.1:7523"}
		text := c.unreachableText(message)

		if !strings.Contains(text, "quorum") || strings.Contains(text, "Start a server") {
			t.Errorf("unreachableText(%q) = %q, want a quorum hint and no \"Start a server\"",
				message, text)
		}
	}
}
