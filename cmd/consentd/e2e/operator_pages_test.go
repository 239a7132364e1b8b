package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/testexec"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/internal/test/testnet"
)

// sourceTree is the absolute path of the repository's files: the checkout, or the last release.
type sourceTree string

// pageBlocks returns the command blocks in a documentation page that contain word.
func pageBlocks(t *testing.T, page, word string) []string {
	t.Helper()
	return sourceTree(checkout(t)).pageBlocks(t, page, word)
}

func (s sourceTree) pageBlocks(t *testing.T, page, word string) (blocks []string) {
	t.Helper()
	block := regexp.MustCompile("(?m)(?:^    .*\n)+|^```bash\n(?s:.*?\n)```\n")
	for _, found := range block.FindAllString(s.read(t, page), -1) {
		if strings.Contains(found, word) {
			blocks = append(blocks, regexp.MustCompile("(?m)^(?:    |```.*\n)").ReplaceAllString(found, ""))
		}
	}
	if len(blocks) == 0 {
		t.Fatalf("%s has no command block containing %q", page, word)
	}
	return blocks
}

// checkout returns the root directory of the repository.
func checkout(t *testing.T) string {
	t.Helper()
	folder, err := filepath.Abs("../../..")
	if err != nil {
		t.Fatal(err)
	}
	return folder
}

// readCheckout returns the contents of a file, given its path relative to the repository root.
func readCheckout(t *testing.T, path string) string {
	t.Helper()
	return sourceTree(checkout(t)).read(t, path)
}

func (s sourceTree) read(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(string(s), path))
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// runScript runs a script in a directory, with consentd on the PATH.
func runScript(t *testing.T, folder, script string, env ...string) (output string, err error) {
	t.Helper()
	cmd := clitest.Plain.Command(t)
	bin := filepath.Join(folder, "consentd")
	if err := os.Symlink(cmd.Path, bin); err != nil && !os.IsExist(err) {
		t.Fatal(err)
	}
	shell := testexec.CommandContext(t.Context(), "bash", "-c", "PATH=$PWD:$PATH\n"+script)
	shell.Dir, shell.Env = folder, append(slices.Clip(cmd.Env), env...)
	out, err := shell.CombinedOutput()
	return string(out), err
}

// certificateRecipe returns the shell functions that the docs use to create certificates.
func certificateRecipe(t *testing.T) string {
	t.Helper()
	return pageBlocks(t, "docs/security.md", "openssl")[0]
}

// TestCertificatesOfPages creates certificates with the documented commands and verifies them in
// strict mode, as Python 3.13 and other clients do.
func TestCertificatesOfPages(t *testing.T) {
	t.Parallel()
	lookRuntime(t, "openssl")
	for page, verify := range map[string]string{
		"deploy/README.md": "openssl verify -x509_strict -verify_hostname consentd-2 " +
			"-CAfile ca.pem consentd-2/replica.pem",
		"deploy/kubernetes/operations.md": "for host in consentd consentd-0 consentd.$ns.svc " +
			"consentd-learner-6; " +
			"do openssl verify -x509_strict -verify_hostname $host -CAfile ca.pem tls.pem; done",
		"docs/security.md": "openssl verify -x509_strict -CAfile callers-ca.pem crm.pem",
	} {
		folder := t.TempDir()
		blocks := pageBlocks(t, page, "new_ca ")
		if page == "deploy/README.md" {
			// The certificates have to stay valid if new_ca runs again, as docs/security.md says.
			blocks = append(blocks, "new_ca ca consentd\n")
		}

		for _, block := range blocks {
			commands := regexp.MustCompile(`(?m)^(consentd|kubectl|mkdir -m).*\n`).
				ReplaceAllString(block, "")
			script := "set -e\n" + certificateRecipe(t) + commands + verify
			out, err := runScript(t, folder, script, "ns=privacy")
			if err != nil {
				t.Errorf("certificate commands in %s failed: %v\n%s", page, err, out)
			}
		}
	}
}

// TestCommandsOfOperators runs the commands in the operations docs that need only a single replica
// or a sidecar.
func TestCommandsOfOperators(t *testing.T) {
	t.Parallel()
	lookRuntime(t, "curl")
	folder, api := clitest.ShortDir(t), testnet.FreeAddress(t)
	replica := clitest.Plain.Replica(t, filepath.Join(t.TempDir(), "data"), clitest.SeparateKey(t))
	sidecar := clitest.Plain.Sidecar(t, replica.Addr, "--http-listen", api)
	local := strings.NewReplacer("127.0.0.1:7434", replica.Ops, "127.0.0.1:7446", api,
		"unix:///run/consentd-sidecar/consentd.sock", sidecar.Addr,
		"pprof/profile", "pprof/profile?seconds=1", "curl ", "curl --fail ")
	for _, c := range []struct{ page, word, want string }{
		{"docs/sidecar.md", "consentd check", " NO_CONSENT"},
		{"docs/sidecar.md", "curl", `"allowed":false`},
		{"docs/operating.md", "curl", "log-level=DEBUG pprof=true"},
		{"docs/capacity.md", "records_bytes", "consentd_ledger_bytes"},
		{"docs/backup.md", "cluster inspect", "consentd-2026-11-24.backup"},
		{"docs/cluster.md", "cluster set", "30s"},
	} {
		script := "set -e\n" + local.Replace(pageBlocks(t, c.page, c.word)[0])
		if strings.Contains(script, "consentd check") {
			script = strings.TrimSpace(script) + " || test $? = 3" // the exit code of a denial
		}
		out, err := runScript(t, folder, script, "CONSENTD_ADDR="+replica.Addr)
		if err != nil || !strings.Contains(out, c.want) {
			t.Errorf("%s: script error = %v, want nil and output containing "+
				"%q\nscript:\n%s\noutput:\n%s", c.page, err, c.want, script, out)
		}
	}
}

// TestClusterOnOneMachine starts the three replicas of docs/operating.md on free ports.
func TestClusterOnOneMachine(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	threeFree := func() []string {
		return []string{testnet.FreeAddress(t), testnet.FreeAddress(t), testnet.FreeAddress(t)}
	}
	listen, raft := threeFree(), threeFree()

	local := strings.NewReplacer(
		"127.0.0.1:75${n}3", "${listen[n-1]}",
		"127.0.0.1:75${n}4", "127.0.0.1:0",
		"127.0.0.1:75${n}5", "${raft[n-1]}",
		"127.0.0.1:7513,127.0.0.1:7523,127.0.0.1:7533", strings.Join(listen, ","))
	script := "trap 'kill $(jobs -p); wait' EXIT\n" +
		"listen=(" + strings.Join(listen, " ") + ") raft=(" + strings.Join(raft, " ") + ")\n" +
		local.Replace(pageBlocks(t, "docs/operating.md", "for n in")[0]) + `
until consentd cluster status 2>&1 | grep 'failures tolerated: *1'; do
	kill -0 $! && [ $SECONDS -lt 120 ] || { cat n?.log; exit 1; }
	sleep 0.2
done
` + local.Replace(pageBlocks(t, "docs/operating.md", "policy template")[0]) +
		"[[ $(consentd check anna recommendations/web --fully-consistent) == *DENY* ]]"

	if out, err := runScript(t, t.TempDir(), script, "CONSENTD_ADDR="+listen[0]); err != nil {
		t.Errorf("cluster failed to bootstrap: %v\n%s", err, out)
	}
}

// TestBackupsInObjectStorage runs the scripts in docs/backup.md with a local directory as the
// object store. A failed backup must not leave a file that looks complete.
func TestBackupsInObjectStorage(t *testing.T) {
	t.Parallel()
	lookRuntime(t, "rclone")
	folder, key := clitest.ShortDir(t), clitest.NewKey(t, t.TempDir())
	replica := clitest.Plain.Replica(t, filepath.Join(t.TempDir(), "data"),
		"--pseudonym-key-file", key)
	clitest.Must(t, replica.Addr, "record", "withdraw", clitest.Subject, "newsletter/email")
	empty := clitest.Plain.Start(t, "unix://"+filepath.Join(folder, "empty.sock"), "serve",
		"--data-dir", filepath.Join(t.TempDir(), "data"), "--pseudonym-key-file", key,
		"--listen", "unix://"+filepath.Join(folder, "empty.sock"), "--ops-listen", "127.0.0.1:0")
	empty.WaitReady(t)

	scripts := pageBlocks(t, "docs/backup.md", "rclone")
	backUp := func(addr string) error {
		out, err := runScript(t, folder, strings.ReplaceAll(scripts[0],
			"n1.example.net:7433,n2.example.net:7433", addr),
			"RCLONE_CONFIG_STORE_TYPE=alias", "RCLONE_CONFIG_STORE_REMOTE="+folder)
		t.Log(out)
		return err
	}
	stored := func() []string {
		names, err := filepath.Glob(filepath.Join(folder, "backups", "*.backup"))
		if err != nil {
			t.Fatal(err)
		}
		return names
	}
	if err := backUp(testnet.FreeAddress(t)); err == nil || len(stored()) != 0 {
		t.Errorf("backUp(unreachable replica) = %v and stored %q, want an error and no backups",
			err, stored())
	}
	if err := backUp(replica.Addr); err != nil || len(stored()) != 1 {
		t.Fatalf("backUp() = %v and stored %q, want nil and one backup", err, stored())
	}
	out, err := runScript(t, folder, "set -o pipefail\n"+strings.ReplaceAll(scripts[1],
		"consentd-20261124T120000Z.backup", filepath.Base(stored()[0])), "CONSENTD_ADDR="+empty.Addr,
		"RCLONE_CONFIG_STORE_TYPE=alias", "RCLONE_CONFIG_STORE_REMOTE="+folder)
	if err != nil {
		t.Fatalf("restore script failed: %v\n%s", err, out)
	}
	clitest.CheckWithdrawn(t, empty.Addr, []string{clitest.Subject})
}

// TestMoveToNewKey follows the procedure in docs/security.md for a compromised pseudonym key. The
// second import must carry over an opt-out that the old cluster received after the first import.
func TestMoveToNewKey(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	folder := clitest.ShortDir(t)
	old := clitest.Plain.Replica(t, filepath.Join(t.TempDir(), "data"))
	fresh := clitest.Plain.Replica(t, filepath.Join(t.TempDir(), "data"))
	clitest.GrantSubject(t, old.Addr, "anna@example.com")
	clitest.GrantSubject(t, old.Addr, "bert@example.com")
	people := "email\nanna@example.com\nbert@example.com\n"
	list := filepath.Join(folder, "everybody.csv")
	if err := os.WriteFile(list, []byte(people), 0o600); err != nil {
		t.Fatal(err)
	}
	move := strings.ReplaceAll(pageBlocks(t, "docs/backup.md", "everybody.csv")[0], "NEW:7433",
		fresh.Addr)
	for _, withdrawn := range []string{"anna@example.com", "bert@example.com"} {
		clitest.Must(t, old.Addr, "record", "withdraw", withdrawn, "newsletter/email")
		if out, err := runScript(t, folder, "set -e\n"+move, "CONSENTD_ADDR="+old.Addr); err != nil {
			t.Fatalf("migration script failed: %v\n%s", err, out)
		}
		clitest.CheckWithdrawn(t, fresh.Addr, []string{withdrawn})
	}
}

// TestPrometheusAcceptsPages uses promtool to validate the configuration in
// deploy/monitoring/README.md and the queries in docs/comparing.md.
func TestPrometheusAcceptsPages(t *testing.T) {
	t.Parallel()
	lookRuntime(t, "promtool")
	folder := t.TempDir()

	settings := pageBlocks(t, "deploy/monitoring/README.md", "scrape_configs")[0]
	writeProgram(t, folder, "prometheus.yml", settings)
	writeProgram(t, folder, "alerts.yml", readCheckout(t, "deploy/monitoring/alerts.yml"))
	writeProgram(t, folder, "prometheus.token", "token")

	var rules strings.Builder
	blocks := regexp.MustCompile("(?s)```promql\n(.*?)```")
	for _, block := range blocks.FindAllStringSubmatch(readCheckout(t, "docs/comparing.md"), -1) {
		for query := range strings.Lines(block[1]) {
			fmt.Fprintf(&rules, "{record: query%d, expr: %q},", rules.Len(), query)
		}
	}
	if rules.Len() == 0 {
		t.Fatal("found no PromQL queries in docs/comparing.md")
	}
	writeProgram(t, folder, "queries.yml", "groups: [{name: page, rules: ["+rules.String()+"]}]")

	const script = "promtool check config prometheus.yml && promtool check rules queries.yml"
	if out, err := runScript(t, folder, script); err != nil {
		t.Errorf("promtool check failed: %v\n%s", err, out)
	}
}
