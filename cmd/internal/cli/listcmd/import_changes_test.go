package listcmd

import (
	"strings"
	"testing"

	"github.com/consentd/consentd/internal/test/clitest"
)

// TestDryRunCountsOptOuts previews an import of consents dated July. Anna opted out in May under a
// linked id, Bert objected only to another purpose, and Dora opted out in August.
func TestDryRunCountsOptOuts(t *testing.T) {
	t.Parallel()
	addr := startRecommender(t)
	for _, line := range []string{
		"link customer-1 anna@example.com --at 2024-01-10",
		"withdraw customer-1 newsletter/email --at 2024-05-10",
		"object bert@example.com reco --at 2024-05-10",
		"withdraw dora@example.com newsletter/email --at 2024-08-10",
	} {
		clitest.Must(t, addr, strings.Fields("record "+line)...)
	}

	list := "Email,Subscribed at\n"
	for _, name := range []string{"anna", "bert", "carla", "dora", "anna"} {
		list += name + "@example.com,2024-07-01T10:00:00Z\n"
	}
	args := []string{
		"import", clitest.WriteFile(t, "list.csv", list), "--permission", "newsletter/email",
		"--method", "web_form", "--source", "shop", "--proof", "forms/july", "--dry-run",
	}

	const want = "newsletter/email: 3 people would become allowed; 1 of them had opted out\n"
	if got := clitest.Must(t, addr, args...); !strings.Contains(got, want) {
		t.Errorf("import --dry-run = %q, want it to contain %q", got, want)
	}
}
