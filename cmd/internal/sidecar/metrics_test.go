package sidecar

import (
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/consentd/consentd/client"
	"github.com/consentd/consentd/consent"
)

// TestNearMetricsAreDocumented checks that docs/sidecar.md lists exactly the cache's metrics.
func TestNearMetricsAreDocumented(t *testing.T) {
	docs, err := os.ReadFile("../../../docs/sidecar.md")
	if err != nil {
		t.Fatal(err)
	}
	known := map[string]bool{"consentd_build_info": true, "consentd_opt_outs_failed_total": true}
	metrics := append(nearMetrics(client.NearStats{}, 0, consent.View{}), upstreamMetrics(false)...)
	for _, m := range metrics {
		known["consentd_"+m.Name] = true
		if !strings.Contains(string(docs), "`consentd_"+m.Name+"`") {
			t.Errorf("metric consentd_%s is missing from docs/sidecar.md", m.Name)
		}
	}
	for _, name := range regexp.MustCompile(`consentd_[a-z_]+`).FindAllString(string(docs), -1) {
		if !known[name] {
			t.Errorf("docs/sidecar.md mentions unknown metric %s", name)
		}
	}
}
