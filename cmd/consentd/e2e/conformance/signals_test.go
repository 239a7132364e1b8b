//go:build unix

//nolint:thelper // the functions for forEachPath are subtests, not helpers
package conformance_test

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/protojson"

	"github.com/consentd/consentd/client"
	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/internal/test/testtcf"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/proto/wire"
)

// adPolicy doesn't register vendor 12 for purposes 3 and 4.
const adPolicy = `
tcf:
  vendor: 755
  consent: [1, 3, 4]
  vendors: {12: {consent: [1]}, 32: {consent: [1, 3, 4]}}
channels: {eu: web, us: web}
purposes:
  recommendations: {bases: [consent], channels: {web: }}
  ads:
    direct_marketing: true
    gpc: objection
    channels:
      eu: {bases: [consent], tcf: [1, 3, 4]}
      us: {bases: [legitimate_interest], assessment: wiki/ads-us, notice_at_collection: true}
`

// bidRequest is a check with signals, and the vendors that it allows.
type bidRequest struct{ permission, signals, want string }

// bidRequests returns a check for each documented form of the signals.
func bidRequests() []bidRequest {
	accepted := testtcf.AcceptAll(time.Now().Add(-48 * time.Hour)).String()
	rejected := testtcf.RejectAll(time.Now().Add(-48 * time.Hour)).String()

	ids := make([]string, 1000)
	for i := range ids {
		ids[i] = strconv.Itoa(65535 - len(ids) + 1 + i)
	}
	mostVendors := strings.Join(ids, ",")

	const maySell = `"gpp": "` + testtcf.MaySell + `", `
	return []bidRequest{
		{"ads/eu", `"tc_string": "` + accepted + `", "vendors": [755, 32]`, "32,755"},
		{"ads/eu", `"vendors": [755, 12, 32, 32], "tc_string": "` + accepted + `"`, "32,755"},
		{"ads/eu", `"tc_string": "` + rejected + `", "vendors": [32]`, ""},
		{"ads/eu", `"tc_string": "` + accepted + `", "vendors": []`, ""},
		{"ads/eu", `"tc_string": "${GDPR_CONSENT},-[-", "vendors": [32]`, ""},
		{"ads/us", maySell + `"vendors": [12]`, "12"},
		{"ads/us", maySell + `"gpp_sid": [], "vendors": [12]`, "12"},
		{"ads/us", maySell + `"gpp_sid": [0], "vendors": [12]`, "12"},
		{"ads/us", maySell + `"gpp_sid": [8, -1], "vendors": [12]`, "12"},
		{"ads/us", maySell + `"gpp_sid": [8], "gpc": true, "vendors": [12]`, ""},
		{"ads/us", maySell + `"gpp_sid": [8], "vendors": [` + mostVendors + `]`, mostVendors},
		{"ads/us", `"gpp": "DBABTA~1YYN", "gpp_sid": [6], "vendors": [12]`, ""},
		{"ads/us", `"gpp": "DBAA", "gpp_sid": [-1], "vendors": [12]`, "12"},
		{"ads/us", `"vendors": [12], "gpp_sid": [-1]`, "12"},
		{"ads/us", `"tc_string": "", "gpp": "", "gpp_sid": [-1], "vendors": [12]`, "12"},
		{"ads/us", `"tc_string": null, "gpp": null, "gpp_sid": null, "vendors": null`, ""},
		{"ads/us", maySell + `"gpc": false, "vendors": [12]`, "12"},
		{"ads/us", maySell + `"gpc": null, "vendors": [12]`, "12"},
		{"ads/us", `"gpp_sid": [-1], "vendors": [0]`, "error INVALID_ARGUMENT"},
		{"unknown", `"gpp_sid": [-1], "vendors": [12]`, "error UNKNOWN_PERMISSION"},
	}
}

// TestSignals checks the allowed vendors of each bid request, and that none leaves the stream.
func TestSignals(t *testing.T) {
	t.Parallel()
	testSignals(t, clitest.Checked)
}

func TestSignalsAtOlderServer(t *testing.T) {
	testlong.SkipUnlessFull(t)
	t.Parallel()
	testSignals(t, clitest.LastRelease)
}

func testSignals(t *testing.T, program clitest.Program) {
	policy := clitest.WriteFile(t, "policy.yaml", adPolicy)
	replica := startReplica(t, program, "--policy", policy)
	forEachPath(t, func(t *testing.T, p path) {
		sidecar := startSidecar(t, program, replica)
		c := p.use(t, sidecar, clientConfig{Timeout: patient})

		for _, bid := range bidRequests() {
			before := sidecar.calls(t, "Check")
			got := c(driverCall{
				Action: "vendors", Subject: anna, Permission: bid.permission,
				Signals: fmt.Appendf(nil, "{%s}", bid.signals),
			})
			if got != bid.want {
				t.Errorf("allowed vendors of {%.200s} = %.200q, want %.200q",
					bid.signals, got, bid.want)
			}
			if singles := sidecar.calls(t, "Check") - before; singles > 0 && p.streams > 0 {
				t.Errorf("{%.200s} took %d single requests, want 0", bid.signals, singles)
			}
		}
	})
}

// allowedVendors makes a "vendors" call with the Go SDK.
func allowedVendors(ctx context.Context, c *client.Client, call driverCall) (string, error) {
	var signals consentv1.Signals
	if err := protojson.Unmarshal(call.Signals, &signals); err != nil {
		return "", err
	}

	answer, err := c.Check(ctx, client.Question{
		Subject: call.Subject, Permission: call.Permission, Signals: wire.SignalsOf(&signals),
	})
	if answer.AllowedVendors == nil {
		return "", err
	}
	ids := strings.Trim(fmt.Sprint(*answer.AllowedVendors), "[]")
	return strings.ReplaceAll(ids, " ", ","), nil
}
