package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/internal/test/testnet"
	"github.com/consentd/consentd/internal/test/testrace"
)

// These tests run the documented production commands, with loopback addresses in place of the hosts
// and a temporary directory in place of /etc/consentd.

// productionSite is a directory with the keys, certificates and callers file described in
// deploy/README.md.
type productionSite struct {
	folder  string
	program clitest.Program // runs the servers; the default is clitest.Plain
}

// newProductionSite creates the site's files. The certificates are valid for all addresses in
// addrs.
func newProductionSite(t *testing.T, addrs ...string) productionSite {
	t.Helper()
	lookRuntime(t, "openssl")
	site := productionSite{folder: clitest.ShortDir(t)}

	names := "DNS:$node"
	for _, addr := range addrs {
		host, _, _ := strings.Cut(addr, ":")
		names += ",IP:" + host
	}

	local := strings.NewReplacer(
		"mkdir -m 700 consentd-keys && cd consentd-keys", "",
		"consentd-1 consentd-2 consentd-3", "n1 n2 n3",
		"DNS:$node", names,
	)
	script := local.Replace(pageBlocks(t, "deploy/README.md", "new_ca ")[0])
	site.run(t, certificateRecipe(t)+script)
	return site
}

// run runs a script in the site's directory and returns its output. The exit code for a denial
// isn't treated as a failure.
func (s productionSite) run(t *testing.T, script string) string {
	t.Helper()
	out, err := runScript(t, s.folder, "trap '[ $? = 3 ] || exit 1' ERR\n"+script+"\ntrue")
	if err != nil {
		t.Fatalf("script %q failed: %v\n%s", script, err, out)
	}
	return out
}

// start launches a serve or sidecar command without waiting for readiness. The extra flags are
// added to the documented command, which keeps its timers.
func (s productionSite) start(t *testing.T, command string, more ...string) *clitest.ServerProcess {
	t.Helper()
	args := strings.Fields(command)[1:]

	// The process runs in a different working directory, so make file paths absolute.
	for i, arg := range args {
		if _, err := os.Stat(filepath.Join(s.folder, arg)); err == nil {
			args[i] = filepath.Join(s.folder, arg)
		}
	}
	args = append(args, "--ops-listen", "127.0.0.1:0", clitest.RealTimers)
	if s.program == nil {
		s.program = clitest.Plain
	}
	return s.program.Start(t, "", append(args, more...)...)
}

// serveCommands returns the command of docs/operating.md for a replica at each address.
func serveCommands(t *testing.T, addrs []string) (commands []string) {
	t.Helper()
	_, serve, _ := cutAtCommand(t,
		pageBlocks(t, "docs/operating.md", "--bootstrap-expect")[0], "consentd serve")

	for i, addr := range addrs {
		node, raft := fmt.Sprint("n", i+1), testnet.FreeAddress(t)
		local := strings.NewReplacer(
			"n1.example.net:7433,n2.example.net:7433,n3.example.net:7433", strings.Join(addrs, ","),
			"10.0.0.1:7433", addr, "10.0.0.1:7435", raft, "n1.example.net:7435", raft,
			"--node-id n1", "--node-id="+node, "/var/lib/consentd", t.TempDir(),
			"/etc/consentd/replica", node+"/replica", "/etc/consentd/", "",
		)
		commands = append(commands, local.Replace(serve))
	}
	return commands
}

// sidecarCommands returns the commands of docs/sidecar.md that create a sidecar's token and start
// the sidecar.
func sidecarCommands(t *testing.T, upstream, socket string) (addCaller, sidecar string) {
	t.Helper()
	addCaller, sidecar, _ = cutAtCommand(t,
		pageBlocks(t, "docs/sidecar.md", "--upstream-token-file")[0], "consentd sidecar")
	local := strings.NewReplacer("n1:7433,n2:7433,n3:7433", upstream,
		"unix:///run/consentd-sidecar/consentd.sock", socket, "127.0.0.1:7446", "127.0.0.1:0")
	return addCaller, local.Replace(sidecar)
}

// cutAtCommand splits a script around the named command. The returned command includes its
// continuation lines.
func cutAtCommand(t *testing.T, block, name string) (before, command, after string) {
	t.Helper()
	before, rest, found := strings.Cut(strings.ReplaceAll(block, "\\\n", ""), name)
	if !found {
		t.Fatalf("command %q not found in:\n%s", name, block)
	}
	flags, after, _ := strings.Cut(rest, "\n")
	return before, name + flags, after
}

// TestClusterAndSidecarOfPages bootstraps the cluster from docs/operating.md and queries it through
// the sidecar from docs/sidecar.md.
func TestClusterAndSidecarOfPages(t *testing.T) {
	testrace.Skip(t)
	t.Parallel()
	addrs := []string{testnet.FreeAddress(t), testnet.FreeAddress(t), testnet.FreeAddress(t)}
	site := newProductionSite(t, addrs...)
	socket := "unix://" + filepath.Join(site.folder, "sidecar.sock")
	all := strings.Join(addrs, ",")
	addCaller, sidecar := sidecarCommands(t, all, socket)
	site.run(t, addCaller)

	var replicas []*clitest.ServerProcess
	for _, serve := range serveCommands(t, addrs) {
		replicas = append(replicas, site.start(t, serve))
	}
	for _, replica := range replicas {
		replica.WaitReady(t)
	}

	remote := " --addr " + all + " --ca ca.pem --token-file "
	policy := filepath.Join(checkout(t), "examples", "shop", "policy.yaml")
	site.run(t, "consentd cluster status --wait-healthy"+remote+"operator.token\n"+
		"consentd policy apply "+policy+remote+"operator.token\n"+
		"consentd record withdraw anna@example.com newsletter/email"+remote+"shop.token\n"+
		"consentd record erase ben@example.com"+remote+"shop.token")

	site.start(t, sidecar).WaitReady(t)

	out := site.run(t, "consentd check anna@example.com newsletter/email --addr "+socket)
	if !strings.Contains(out, "WITHDRAWN") {
		t.Errorf("check through the sidecar = %q, want WITHDRAWN", out)
	}
}

// TestCallersOfSecurityPage starts a server as described in docs/security.md, and authenticates to
// it with a token and with a client certificate.
func TestCallersOfSecurityPage(t *testing.T) {
	testrace.Skip(t)
	t.Parallel()
	const page = "docs/security.md"
	addr := testnet.FreeAddress(t)
	site := newProductionSite(t, addr)
	site.run(t, "cp n1/replica.pem api.pem\ncp n1/replica.key api.key\n"+
		"consentd caller add crm --role check --certificate spiffe://shop.example/crm "+
		"--callers callers.yaml")

	local := strings.NewReplacer("10.0.0.1:7433", addr, " --data-dir data", "")
	makeToken, serve, checkByToken := cutAtCommand(t,
		local.Replace(pageBlocks(t, page, "shop-web.token")[0]), "consentd serve")
	makeCertificate, serveWithCA, checkByCertificate := cutAtCommand(t,
		local.Replace(pageBlocks(t, page, "callers-ca.pem")[0]), "consentd serve")
	site.run(t, certificateRecipe(t)+makeToken+makeCertificate)

	if !strings.HasPrefix(serveWithCA, strings.TrimSpace(serve)) {
		t.Fatalf("second serve command = %q, want it to add flags to %q", serveWithCA, serve)
	}
	replica := site.start(t, serveWithCA,
		"--data-dir", t.TempDir(), "--policy", clitest.ShopPolicy)
	replica.WaitReady(t)

	for _, check := range []string{checkByToken, checkByCertificate} {
		if out := site.run(t, check); !strings.Contains(out, "NO_CONSENT") {
			t.Errorf("output of %q = %q, want NO_CONSENT", check, out)
		}
	}
}

// TestBackupOfStoppedReplicaByThePage runs the command of docs/backup.md that reads a data
// directory.
func TestBackupOfStoppedReplicaByThePage(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	site := productionSite{folder: t.TempDir()}
	data, key := filepath.Join(site.folder, "data"), clitest.NewKey(t, site.folder)
	clitest.Plain.Replica(t, data, "--pseudonym-key-file", key).Stop(t)

	local := strings.NewReplacer("/var/lib/consentd", data, "/etc/consentd/", "")
	site.run(t, local.Replace(pageBlocks(t, "docs/backup.md", "--data-dir")[0])+
		"consentd cluster inspect last.backup")
}
