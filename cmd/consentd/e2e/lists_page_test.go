package e2e

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/testlong"
)

// TestListsPage runs the commands in docs/lists.md, and imports a list using the answers file shown
// there.
func TestListsPage(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	folder := clitest.ShortDir(t)
	addr := "unix://" + filepath.Join(folder, "s.sock")
	clitest.Plain.ReplicaAt(t, addr, t.TempDir())
	for name, text := range map[string]string{
		"subscribers.csv": "Email,Newsletter since\nanna@example.com,2024-03-01\nben@example.com,2024-03-01\n",
		"left.csv":        "Email\nben@example.com\n",
		"own.csv":         "Mail,Agreed\ncleo@example.com,2024-03-01\n",
		"kunden.csv": "E-Mail,Newsletter seit,Bemerkung\ndora@example.com,2024-03-01,Barzahler\n" +
			"emil@example.com,2024-03-01,ist sauer\n",
		"consentd-answers.yaml": pageBlocks(t, "docs/lists.md", "answers:")[0],
	} {
		if err := os.WriteFile(filepath.Join(folder, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	script := "set -e\nconsentd policy template --for newsletter > policy.yaml\n" +
		"consentd policy apply policy.yaml\n" +
		strings.Join(pageBlocks(t, "docs/lists.md", "consentd "), "") +
		"consentd import kunden.csv --permission newsletter/email\ntest -s audited.csv\n"
	if out, err := runScript(t, folder, script, "CONSENTD_ADDR="+addr); err != nil {
		t.Fatalf("commands in docs/lists.md failed: %v\n%s", err, out)
	}
	for name, want := range map[string]string{
		"anna": "ALLOW", "ben": "WITHDRAWN", "cleo": "UNPROVEN", "dora": "UNPROVEN", "emil": "WITHDRAWN",
	} {
		out, _ := runScript(t, folder, "consentd check "+name+"@example.com newsletter/email",
			"CONSENTD_ADDR="+addr) // a denial exits with a nonzero code
		if !strings.Contains(out, want) {
			t.Errorf("check %s = %q, want it to contain %s", name, out, want)
		}
	}
}
