package servecmd

import (
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/consentd/consentd/internal/test/testpage"
)

// TestMetricsAreDocumented checks that the help text of each replica metric is a sentence, and that
// all metrics mentioned in the operations docs exist.
func TestMetricsAreDocumented(t *testing.T) {
	helps := map[string]string{}
	for name, m := range testpage.Metrics(t, replicaRegistry(t)) {
		helps[name] = m.Help
	}
	for name, help := range helps {
		if strings.HasPrefix(name, "consentd_") && !strings.HasSuffix(help, ".") {
			t.Errorf("help text of %s = %q, want it to end with a period", name, help)
		}
	}
	for _, page := range []string{
		"docs/cluster.md", "docs/operating.md", "docs/capacity.md", "docs/backup.md",
		"docs/repair.md", "docs/security.md", "deploy/monitoring/README.md",
		"deploy/monitoring/reference.md",
	} {
		text, err := os.ReadFile("../../../../" + page)
		if err != nil {
			t.Fatal(err)
		}
		names := regexp.MustCompile(`:?consentd_[a-z_]+`).FindAllString(string(text), -1)
		for _, name := range names {
			if isRecordingRule := name[0] == ':'; isRecordingRule {
				continue
			}
			if _, exists := helps[name]; !exists && name != "consentd_peers_grpc_server_" {
				t.Errorf("%s mentions unknown metric %s", page, name)
			}
		}
	}
}
